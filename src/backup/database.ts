/** Inspects, dumps and restores the database, using pg_dump, pg_restore and psql. */

import { open } from 'node:fs/promises';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { diskFailure, ZkraftError } from '../common/index.ts';
import {
  type AppliedMigration,
  createSchema,
  type DatabaseOptions,
  MAINTENANCE_CONNECTION,
  onlyRow,
  PROBE_CONNECTION,
  type Run,
  raw,
  readCluster,
  readSchemaVersion,
  SCHEMA,
  sql,
  withConnection,
  writeAudit,
} from '../store/index.ts';
import { findPgTool, libpqEnvironment, runPgTool } from './pg-tools.ts';
import { listS3Files, type S3File } from './s3-objects.ts';

/** A description of a database and its server, used to write the backup manifest and to check a restore. */
export interface DatabaseSummary {
  readonly name: string;
  /** PostgreSQL version, for example `18.4`. */
  readonly serverVersion: string;
  readonly serverMajor: number;
  /** Version of the latest applied migration, or 0 if the database has no zkraft schema. */
  readonly schemaVersion: number;
  /** The cluster that owns the database, or undefined if no leader has claimed the database yet. */
  readonly cluster:
    | {
        readonly clusterId: string;
        readonly generation: number;
        /** Index of the last Raft log entry whose changes have been written to the database. */
        readonly cursor: number;
      }
    | undefined;
  /** Task counts by status. */
  readonly tasks: Readonly<Record<string, number>>;
  /** Size of the database on the server's disk. */
  readonly bytes: number;
}

const SERVER = sql<{ name: string; version: number; bytes: string }>`
SELECT current_database() AS name, current_setting('server_version_num')::int AS version,
  pg_database_size(current_database()) AS bytes`;

async function readSummary(run: Run): Promise<DatabaseSummary> {
  const { name, version, bytes } = onlyRow(await run(SERVER));
  const serverMajor = Math.floor(version / 10_000);
  const base = { name, bytes: Number(bytes), serverMajor, serverVersion: `${serverMajor}.${version % 10_000}` };
  const schemaVersion = await readSchemaVersion(run);
  if (schemaVersion === 0) return { ...base, schemaVersion, cluster: undefined, tasks: {} };
  const cluster = await readCluster(run);
  const counts = await run(sql<{ status: string; tasks: string }>`
    SELECT status, count(*) AS tasks FROM tasks GROUP BY status ORDER BY status`);
  const tasks = Object.fromEntries(counts.map((row) => [row.status, Number(row.tasks)]));
  return { ...base, schemaVersion, cluster, tasks };
}

/** Throws `schema_outdated` if the database has no zkraft schema. */
function requireSchema({ name, schemaVersion }: DatabaseSummary): void {
  if (schemaVersion > 0) return;
  throw new ZkraftError('schema_outdated', `database ${name} has no zkraft schema`, {
    field: 'database',
    remedy: 'check DATABASE_URL or database.database, or run zkraft admin migrate up',
  });
}

export interface DumpOptions {
  readonly database: DatabaseOptions;
  /** Output file, written in PostgreSQL's custom format. The file must not exist yet. */
  readonly file: string;
  /** Base environment of pg_dump, to which the connection variables are added. */
  readonly env: NodeJS.ProcessEnv;
  readonly binDir?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Receives the S3 objects to which the dump will refer, before pg_dump starts. It can throw to prevent the dump. */
  readonly onS3Files?: (files: readonly S3File[]) => void;
  /** Progress callback. `databaseBytes` is the size of the database on the server; the dump is usually smaller. */
  readonly onProgress?: (writtenBytes: number, databaseBytes: number) => void;
}

export interface Dump extends DatabaseSummary {
  /** pg_dump version, for example `18.4`. */
  readonly pgDumpVersion: string;
  /** IDs of the master keys that wrap the data keys in the dump. */
  readonly masterKeyIds: readonly string[];
  readonly s3Files: readonly S3File[];
}

/**
 * Dumps zkraft's schema without blocking writers. The returned summary is read from the same snapshot as the dump.
 *
 * Resolves when the file is durable and pg_restore can list its contents. Rejects with `postgres_missing`,
 * `schema_outdated`, `backup_failed`, `disk_full`, `cancelled` or `database_unavailable`.
 */
export async function dumpDatabase(options: DumpOptions): Promise<Dump> {
  const { database, binDir, signal } = options;
  return await withConnection(database, 'dumping the database', async (run, client) => {
    await run(sql`BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY`);
    const { snapshot } = onlyRow(await run(sql<{ snapshot: string }>`SELECT pg_export_snapshot() AS snapshot`));
    const summary = await readSummary(run);
    requireSchema(summary);
    const masterKeys = await run(sql<{ id: string }>`SELECT DISTINCT master_key_id AS id FROM data_keys ORDER BY 1`);
    const s3Files = await listS3Files(run);
    options.onS3Files?.(s3Files);
    const because = `the server is PostgreSQL ${summary.serverVersion}`;
    const tool = await findPgTool('pg_dump', { majorMin: summary.serverMajor, because, binDir });
    signal?.throwIfAborted();
    // The snapshot exists only on the server that exported it.
    const env = libpqEnvironment(database, client, options.env);
    await writeDump({ ...options, env }, tool.path, snapshot, summary.bytes);
    await verifyDump(options, tool.major);
    await run(sql`COMMIT`);
    return { ...summary, s3Files, pgDumpVersion: tool.version, masterKeyIds: masterKeys.map(({ id }) => id) };
  });
}

/**
 * Trees and keys are random bytes, which a dump has in hexadecimal. The lowest level of gzip undoes that encoding almost as well as
 * the default level, which spends most of a backup's time in a search for repetitions.
 */
const COMPRESSION = '--compress=1';

async function writeDump(options: DumpOptions, path: string, snapshot: string, databaseBytes: number): Promise<void> {
  const throwDiskFailure = (error: unknown): never => {
    throw diskFailure(error, options.file, 'backup_failed');
  };
  const file = await open(options.file, 'wx', 0o600).catch(throwDiskFailure);
  try {
    const { child, exited } = runPgTool({
      path,
      args: ['--format=custom', COMPRESSION, '--no-password', `--schema=${SCHEMA}`, `--snapshot=${snapshot}`],
      env: options.env,
      code: 'backup_failed',
      consequence: 'no backup was created',
      signal: options.signal,
    });
    let writtenBytes = 0;
    if (child.stdout === null) throw new ZkraftError('internal', 'the standard output of pg_dump is not a pipe');
    try {
      for await (const chunk of child.stdout as AsyncIterable<Buffer>) {
        await file.writeFile(chunk);
        writtenBytes += chunk.length;
        options.onProgress?.(writtenBytes, databaseBytes);
      }
    } catch (error) {
      child.kill('SIGKILL');
      await exited.catch(() => {});
      options.signal?.throwIfAborted();
      throwDiskFailure(error);
    }
    await exited;
    await file.sync().catch(throwDiskFailure);
  } finally {
    await file.close().catch(throwDiskFailure);
  }
}

/** Checks that pg_restore can read the dump's table of contents. */
async function verifyDump(options: DumpOptions, majorMin: number): Promise<void> {
  const { file, env, binDir, signal } = options;
  const because = `it must verify a dump written by pg_dump ${majorMin}`;
  const { path } = await findPgTool('pg_restore', { majorMin, because, binDir });
  const consequence = 'the new dump could not be verified';
  const { child, exited } = runPgTool({
    path,
    args: ['--list', file],
    env,
    code: 'backup_failed',
    consequence,
    signal,
  });
  child.stdout?.resume();
  await exited;
}

export interface TargetSummary extends DatabaseSummary {
  /** Whether zkraft's schema is absent, or has no tables. Other schemas do not matter. */
  readonly isEmpty: boolean;
  /** Number of zkraft connections to the database, excluding those of backup, restore and pruning. */
  readonly connections: number;
}

/** Inspects the target database of a restore. Rejects with `database_unavailable` if the database cannot be reached. */
export async function inspectTarget(database: DatabaseOptions): Promise<TargetSummary> {
  return await withConnection(database, 'inspecting the target database', async (run) => {
    const [schema] = await run(sql<{ relations: string }>`
      SELECT count(*) AS relations FROM pg_class WHERE relnamespace = to_regnamespace('${raw(SCHEMA)}')`);
    const [activity] = await run(sql<{ connections: string }>`
      SELECT count(*) AS connections FROM pg_stat_activity WHERE datname = current_database()
        AND application_name LIKE 'zkraft%' AND application_name <> ALL(${[MAINTENANCE_CONNECTION, PROBE_CONNECTION]})`);
    return {
      ...(await readSummary(run)),
      isEmpty: Number(schema?.relations) === 0,
      connections: Number(activity?.connections),
    };
  });
}

/** A dump, and what pg_restore needs to read it. */
export interface DumpSource {
  readonly file: string;
  /** Major version of the `pg_dump` that wrote the file. */
  readonly pgDumpMajor: number;
  readonly env: NodeJS.ProcessEnv;
  readonly binDir?: string | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RestoreOptions extends DumpSource {
  readonly database: DatabaseOptions;
  /** Whether to drop the schema's contents, in the transaction that restores the dump. */
  readonly replace: boolean;
  /** Whether that transaction also carries the revoked API keys of the dropped contents over. */
  readonly keepsRevocations?: boolean;
}

/** Finds the programs that can restore a dump from the given major version. Rejects with `postgres_missing`. */
async function findRestoreTools(
  pgDumpMajor: number,
  binDir: string | undefined,
): Promise<Record<'pgRestore' | 'psql', string>> {
  const query = { majorMin: pgDumpMajor, because: `pg_dump ${pgDumpMajor} wrote the dump`, binDir };
  const { path: pgRestore } = await findPgTool('pg_restore', query);
  const { path: psql } = await findPgTool('psql', query);
  return { pgRestore, psql };
}

/** The values of a row by column, in their text form. Control characters remain escaped. */
export type DumpedRow = Readonly<Record<string, string | null>>;

/** Yields the rows of one table in a dump. Rejects with `postgres_missing`, `restore_failed` or `cancelled`. */
export async function* readDumpedRows(
  { file, pgDumpMajor, binDir, env, signal }: DumpSource,
  table: string,
): AsyncGenerator<DumpedRow> {
  const { pgRestore: path } = await findRestoreTools(pgDumpMajor, binDir);
  const args = ['--file=-', '--data-only', `--table=${table}`, file];
  const consequence = 'nothing was restored';
  const { child, exited } = runPgTool({ path, args, env, code: 'restore_failed', consequence, signal });
  let columns: string[] | undefined;
  for await (const line of createInterface({ input: child.stdout as Readable })) {
    if (columns === undefined) columns = /^COPY \S+ \((.*)\) FROM stdin;$/.exec(line)?.[1]?.split(', ');
    else if (line === '\\.') columns = undefined;
    else {
      const values = line.split('\t').map((value) => (value === '\\N' ? null : value.replaceAll('\\\\', '\\')));
      yield Object.fromEntries(columns.map((column, i) => [column, values[i] ?? null]));
    }
  }
  await exited;
}

/**
 * Returns the rows of `schema_migrations` in a dump, in order. The manifest's schema version does not identify a schema,
 * because unreleased builds used the same numbers.
 */
export async function readDumpedMigrations(dump: DumpSource): Promise<AppliedMigration[]> {
  const rows: AppliedMigration[] = [];
  for await (const { version, name, checksum, compatible_from: from } of readDumpedRows(dump, 'schema_migrations')) {
    rows.push({ version: Number(version), name: name ?? '', checksum: checksum ?? '', compatible_from: Number(from) });
  }
  return rows.sort((a, b) => a.version - b.version);
}

const NO_TIMEOUTS = 'SET statement_timeout = 0; SET lock_timeout = 0; SET client_min_messages = warning;';

/** A psql script that saves the revoked API keys in a variable. Unlike a temporary table, that needs no privilege. */
const SAVE_REVOCATIONS = `
LOCK ${SCHEMA}.api_keys;
SELECT coalesce(json_agg(api_keys), '[]') AS revoked_keys FROM ${SCHEMA}.api_keys WHERE revoked_at IS NOT NULL \\gset
`;

/**
 * A psql script that revokes those keys in the restored tables, which can have the schema of any release. It also adds the
 * keys that the dump lacks. Otherwise a later backup, or a new cluster with `auth.first_key_sha256`, could bring them back.
 */
const APPLY_REVOCATIONS = `
SET search_path = ${SCHEMA};
WITH revoked AS (
  INSERT INTO api_keys SELECT * FROM json_populate_recordset(NULL::api_keys, :'revoked_keys')
  ON CONFLICT (hash) DO UPDATE SET revoked_at = excluded.revoked_at WHERE api_keys.revoked_at IS NULL RETURNING *
)
INSERT INTO audit (actor, action, target, request_id, detail)
SELECT 'admin restore', 'key.revoke', id::text, 'restore', jsonb_build_object('name', name) FROM revoked;
`;

/**
 * A psql script that drops the schema's contents, with the objects that can depend on others first. It fails if an object
 * elsewhere depends on one of them.
 */
const DROP_CONTENTS = `
SELECT format('DROP %s IF EXISTS %s', type, string_agg(identity, ', '))
FROM pg_depend, pg_identify_object(classid, objid, 0)
  JOIN unnest('{view, materialized view, table, sequence, function, type}'::text[]) WITH ORDINALITY AS kinds (type, place) USING (type)
WHERE refclassid = 'pg_namespace'::regclass AND refobjid = '${SCHEMA}'::regnamespace
GROUP BY type, place ORDER BY place \\gexec
`;

/**
 * Restores a dump in one transaction and returns a summary of the restored database. Rejects with `restore_failed` if
 * pg_restore or psql fails, or with `cancelled` if `signal` interrupts them.
 */
export async function restoreDatabase(options: RestoreOptions): Promise<DatabaseSummary> {
  const { database, file, pgDumpMajor, replace, keepsRevocations, binDir, signal } = options;
  const tools = await findRestoreTools(pgDumpMajor, binDir);
  const [env, isLimitUnknown] = await withConnection(database, 'preparing the restore', async (run, client) => {
    await createSchema(run);
    const rows = await run(sql<{ is: boolean }>`SELECT current_setting('transaction_timeout', true) IS NULL AS is`);
    return [libpqEnvironment(database, client, options.env), onlyRow(rows).is] as const;
  });
  if (env.PGDATABASE === undefined)
    throw new ZkraftError('config_invalid', 'no database name is configured', { remedy: 'set DATABASE_URL' });
  const consequence = 'the restore was rolled back and the database is unchanged';
  const restore = { env, code: 'restore_failed', consequence, signal } as const;
  const target = ['--no-password', `--dbname=dbname='${env.PGDATABASE.replaceAll(/['\\]/g, '\\$&')}'`];
  const selection = ['--no-owner', '--no-privileges', `--schema=${SCHEMA}`];
  const script = runPgTool({ ...restore, path: tools.pgRestore, args: ['--file=-', ...selection, file] });
  const psql = runPgTool({
    ...restore,
    path: tools.psql,
    args: [...target, '--no-psqlrc', '--quiet', '--set=ON_ERROR_STOP=1'],
    stdin: 'pipe',
  });
  psql.child.stdout?.resume();
  async function* inTransaction(chunks: AsyncIterable<Buffer>): AsyncIterable<Buffer | string> {
    yield `BEGIN; ${NO_TIMEOUTS}\n${keepsRevocations ? SAVE_REVOCATIONS : ''}${replace ? DROP_CONTENTS : ''}`;
    // From version 17 on, pg_restore sets `transaction_timeout`, which an older server rejects. The line is in the first
    // chunk, because pg_restore writes its output in blocks of several kilobytes.
    let hasUnknownLimit = isLimitUnknown;
    for await (const chunk of chunks) {
      yield hasUnknownLimit
        ? Buffer.from(chunk.toString('latin1').replace('SET transaction_timeout = 0;', ''), 'latin1')
        : chunk;
      hasUnknownLimit = false;
    }
    await script.exited;
    yield `${keepsRevocations ? APPLY_REVOCATIONS : ''}COMMIT;\n`;
  }
  // If either program fails, the pipe closes and ends the other. An error of psql is then the cause.
  await pipeline(script.child.stdout as Readable, inTransaction, psql.child.stdin as Writable).catch(() => {});
  await psql.exited;
  await script.exited;
  return await withConnection(database, 'analyzing the restored database', async (run) => {
    // Collect planner statistics. Without them, a coordinator's first queries could time out.
    const tables = await run(sql<{ name: string }>`
      SELECT quote_ident(tablename) AS name FROM pg_tables WHERE schemaname = '${raw(SCHEMA)}'`);
    await run(sql`ANALYZE ${raw(tables.map(({ name }) => name).join(', '))}`);
    return await readSummary(run);
  });
}

/**
 * Gives the database to the cluster `clusterId`, whatever its Raft log contains. The higher generation makes that
 * cluster's writes supersede the restored rows. Does nothing if no cluster has claimed the database.
 */
export async function assignDatabase(database: DatabaseOptions, clusterId: string): Promise<void> {
  await withConnection(database, 'assigning the database to the cluster', (run) =>
    run(sql`UPDATE cluster SET cluster_id = ${clusterId}, generation = generation + 1, cursor = 0`),
  );
}

/** Marks the place in the audit log at which a restore has dropped the rows that were written after the backup. */
export async function auditRestore(database: DatabaseOptions, startedAt: string): Promise<void> {
  const by = { actor: 'admin restore', requestId: 'restore' };
  await withConnection(database, 'recording the restore', (run) =>
    writeAudit(run, by, 'backup.restore', 'database', { backup_started_at: startedAt }),
  );
}
