/**
 * Applies and reverts schema migrations, and checks that a database's schema is compatible with this build.
 *
 * Each migration runs in one transaction, which also updates `schema_migrations`. An advisory lock serializes
 * concurrent runs. Editing an applied migration is an error, because databases with the same version would then differ.
 */

import { readdirSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Client, Pool } from 'pg';
import { sha256Hex, ZkraftError } from '../../common/index.ts';
import { clientConfig, type DatabaseOptions } from '../connection.ts';
import { mapPgError } from '../pg-errors.ts';

export type MigrateDirection = 'up' | 'down' | 'status';

export interface MigrationStatus {
  readonly version: number;
  readonly name: string;
  /** Time at which the migration was applied, or undefined for a pending migration. */
  readonly appliedAt: Date | undefined;
}

export interface MigrateResult {
  /** Current schema version of the database, or 0 if no migration is applied. */
  readonly current: number;
  /** Schema version that this build expects. */
  readonly latest: number;
  readonly migrations: readonly MigrationStatus[];
}

export interface MigrateOptions {
  /**
   * Target version. By default, `up` applies all migrations and `down` reverts the latest one. Reverting the first
   * migration requires `to: 0`.
   */
  readonly to?: number;
  /** Directory of the SQL files. Only tests override it. */
  readonly dir?: string;
}

/** The database to migrate, given as a pool, a connection string or individual connection settings. */
export type MigrateTarget = Pool | string | DatabaseOptions;

export interface Queryable {
  query(text: string, values?: unknown[]): Promise<{ rows: unknown[] }>;
}

interface AppliedRow {
  readonly version: number;
  readonly name: string;
  readonly checksum: string;
  readonly applied_at: Date;
  readonly compatible_from: number;
}

/** Advisory lock key. The value is arbitrary, but must be the same in all releases. */
const LOCK_KEY = 7_218_804_151_203n;
const LOCK_WAIT_MS = 120_000;
/**
 * Maximum wait for a table lock per attempt. The value lies between two limits:
 *
 * - It is below the store's default statement timeout, so that queries queued behind the waiting migration do not time
 *   out.
 * - It is above the default `deadlock_timeout`, so that PostgreSQL has time to cancel an autovacuum that holds the
 *   lock.
 */
const TABLE_LOCK_MS = 1_500;
const TABLE_LOCK_RETRY_MS = 2_000;
const LOCK_NOT_AVAILABLE = '55P03';
const TABLE = `CREATE TABLE IF NOT EXISTS schema_migrations (
  version integer PRIMARY KEY CHECK (version >= 1),
  name text NOT NULL,
  checksum text NOT NULL CHECK (char_length(checksum) = 64),
  applied_at timestamptz(3) NOT NULL DEFAULT now(),
  compatible_from integer NOT NULL
)`;
/** First migration of the pre-release builds, whose databases cannot be upgraded. */
const PRERELEASE_MIGRATION = '0001_artifacts';

/**
 * Migrates the database and returns the resulting state. If `direction` is `status`, the database is not changed.
 *
 * Rejects with `migration_failed` (the failed migration is rolled back), `invalid_request` for an unknown target
 * version, `usage` if `down` would revert the first migration without a target, `schema_outdated` for a pre-release
 * database, or `database_unavailable`.
 */
export async function migrate(
  target: MigrateTarget,
  direction: MigrateDirection,
  options: MigrateOptions = {},
): Promise<MigrateResult> {
  const migrations = readMigrations(options.dir);
  checkTo(options.to, migrations.length);
  return withClient(target, async (client) => {
    if (direction === 'status') return resultOf(migrations, await readApplied(client));
    await client.query('SET statement_timeout = 0');
    await client.query(`SET lock_timeout = ${LOCK_WAIT_MS}`);
    await client.query(`SELECT pg_advisory_lock(${LOCK_KEY})`);
    try {
      await client.query(`SET lock_timeout = ${TABLE_LOCK_MS}`);
      await client.query(TABLE);
      const applied = await readApplied(client);
      checkHistory(migrations, direction === 'up' ? withoutCompatible(applied, migrations.length) : applied);
      if (direction === 'up') {
        const to = options.to ?? migrations.length;
        for (const migration of migrations.slice(applied.length, Math.max(to, applied.length))) {
          await runOne(client, migration, 'up');
        }
      } else {
        if (options.to === undefined && applied.length === 1) {
          throw new ZkraftError(
            'usage',
            'reverting the first migration drops all zkraft tables and their data; to confirm, run zkraft admin migrate down --to 0',
            { field: 'to' },
          );
        }
        const to = options.to ?? Math.max(0, applied.length - 1);
        for (const migration of migrations.slice(to, applied.length).toReversed()) {
          await runOne(client, migration, 'down');
        }
      }
      return resultOf(migrations, await readApplied(client));
    } finally {
      await client.query(`SELECT pg_advisory_unlock(${LOCK_KEY})`).catch(() => {
        // Ignore the failure: if the connection was lost, the server releases the lock itself.
      });
    }
  });
}

let buildMigrations: readonly Migration[] | undefined;

/**
 * Checks that this build can use the database, and rejects with `schema_outdated` if not. The database must have all of
 * this build's migrations, unchanged. Later migrations are accepted if they declare compatibility with this build, so
 * that an operator can migrate before a rolling upgrade.
 */
export async function assertSchemaCompatible(client: Queryable): Promise<void> {
  buildMigrations ??= readMigrations();
  const migrations = buildMigrations;
  const applied = await readApplied(client);
  if (applied.length < migrations.length) {
    throw new ZkraftError(
      'schema_outdated',
      `the database schema is version ${applied.length}, but version ${migrations.length} is required: run zkraft admin migrate up`,
    );
  }
  for (const [i, migration] of migrations.entries()) {
    if (applied[i]?.checksum !== migration.checksum) {
      throw new ZkraftError(
        'schema_outdated',
        `migration ${migration.name} in the database differs from the one in this build: use the zkraft version that migrated the database`,
      );
    }
  }
  if (withoutCompatible(applied, migrations.length).length > migrations.length) {
    throw new ZkraftError(
      'schema_outdated',
      `database schema version ${applied.length} is too new for this build, which supports version ${migrations.length}: upgrade zkraft`,
    );
  }
}

/** Returns the schema version, or 0 if no schema exists. Rejects with `schema_outdated` for a pre-release database. */
export async function readSchemaVersion(client: Queryable): Promise<number> {
  const version = (await readApplied(client)).at(-1)?.version;
  // Another application may have created a `schema_migrations` table with text versions. Treat that as no schema.
  return typeof version === 'number' ? version : 0;
}

/**
 * Removes from `applied` the migrations that are newer than this build, whose schema version is `known`. Returns
 * `applied` unchanged if any of those migrations is incompatible with this build.
 */
function withoutCompatible(applied: readonly AppliedRow[], known: number): readonly AppliedRow[] {
  const later = applied.slice(known);
  return later.every((row) => row.compatible_from <= known) ? applied.slice(0, known) : applied;
}

async function withClient<T>(target: MigrateTarget, work: (client: Queryable) => Promise<T>): Promise<T> {
  if (target instanceof Pool) {
    const client = await target.connect().catch((error: unknown) => {
      throw mapPgError(error, 'connecting');
    });
    // Ignore error events, which would crash the process without a listener. The affected query reports the failure.
    client.on('error', () => {});
    try {
      return await work(client);
    } catch (error) {
      throw mapPgError(error, 'migrating');
    } finally {
      // Discard the connection, because its session timeouts were changed.
      client.release(true);
    }
  }
  const options = typeof target === 'string' ? { connectionString: target } : target;
  const client = new Client(clientConfig(options, 'zkraft-migrate'));
  // Ignore error events, which would crash the process without a listener. The affected query reports the failure.
  client.on('error', () => {});
  try {
    await client.connect();
    return await work(client);
  } catch (error) {
    throw mapPgError(error, 'migrating');
  } finally {
    await client.end().catch(() => {});
  }
}

/** Retries `work` after lock timeouts for up to `LOCK_WAIT_MS`, pausing so that blocked queries can proceed. */
async function retryOnLockTimeout<T>(work: () => Promise<T>): Promise<T> {
  const endMs = performance.now() + LOCK_WAIT_MS;
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if ((error as { code?: string }).code !== LOCK_NOT_AVAILABLE || performance.now() > endMs) throw error;
    }
    await sleep(TABLE_LOCK_RETRY_MS);
  }
}

async function runOne(client: Queryable, migration: Migration, direction: 'up' | 'down'): Promise<void> {
  try {
    await retryOnLockTimeout(() => tryOne(client, migration, direction));
  } catch (error) {
    const mapped = mapPgError(error, `running ${migration.name}.${direction}.sql`);
    if (mapped.retryable && mapped.code === 'database_unavailable') throw mapped;
    // Migrations contain no user data, so PostgreSQL's message is safe to show.
    throw new ZkraftError(
      'migration_failed',
      `${migration.name}.${direction}.sql failed and was rolled back: ${(error as Error).message}`,
      { cause: error },
    );
  }
}

async function tryOne(client: Queryable, migration: Migration, direction: 'up' | 'down'): Promise<void> {
  const { version, name, checksum, compatibleFrom } = migration;
  await client.query('BEGIN');
  try {
    await client.query(direction === 'up' ? migration.up : migration.down);
    if (direction === 'up') {
      await client.query(
        'INSERT INTO schema_migrations (version, name, checksum, compatible_from) VALUES ($1, $2, $3, $4)',
        [version, name, checksum, compatibleFrom],
      );
    } else await client.query('DELETE FROM schema_migrations WHERE version = $1', [version]);
    await client.query('COMMIT');
  } catch (error) {
    await client.query('ROLLBACK').catch(() => {});
    throw error;
  }
}

/** Reads the applied migrations. Rejects with `schema_outdated` if a pre-release build created the database. */
async function readApplied(client: Queryable): Promise<readonly AppliedRow[]> {
  try {
    const exists = await client.query(`SELECT to_regclass('schema_migrations') IS NOT NULL AS found`);
    if (!(exists.rows[0] as { found: boolean }).found) return [];
    const rows = (await client.query('SELECT * FROM schema_migrations ORDER BY version')).rows as AppliedRow[];
    if (rows[0]?.name !== PRERELEASE_MIGRATION) return rows;
    throw new ZkraftError(
      'schema_outdated',
      'the database was created by a pre-release version of zkraft and cannot be upgraded; it was not modified. Create an empty database and run zkraft admin migrate up. For zkraft dev and zkraft cluster, use a new data directory (data.dir) instead',
    );
  } catch (error) {
    throw mapPgError(error, 'reading the schema version');
  }
}

function checkHistory(migrations: readonly Migration[], applied: readonly AppliedRow[]): void {
  for (const [i, row] of applied.entries()) {
    const migration = migrations[i];
    if (!migration || migration.name !== row.name) {
      throw new ZkraftError(
        'migration_failed',
        `the database has migration ${row.name}, which is unknown to this build: upgrade zkraft`,
      );
    }
    if (migration.checksum !== row.checksum) {
      throw new ZkraftError(
        'migration_failed',
        `${row.name}.up.sql has changed since it was applied: restore the file, and put the change into a new migration`,
      );
    }
  }
}

function checkTo(to: number | undefined, latest: number): void {
  if (to === undefined || (Number.isSafeInteger(to) && to >= 0 && to <= latest)) return;
  throw new ZkraftError('invalid_request', `the target version is ${to}; it must be an integer from 0 to ${latest}`, {
    field: 'to',
  });
}

function resultOf(migrations: readonly Migration[], applied: readonly AppliedRow[]): MigrateResult {
  return {
    current: applied.length,
    latest: migrations.length,
    migrations: migrations.map(({ version, name }) => ({
      version,
      name,
      appliedAt: applied[version - 1]?.applied_at,
    })),
  };
}

interface Migration {
  readonly version: number;
  /** File name without its suffix, such as `0001_initial_schema`. */
  readonly name: string;
  readonly up: string;
  readonly down: string;
  /** Lower-case hex SHA-256 of the up file. */
  readonly checksum: string;
  /**
   * Schema version of the oldest zkraft build that can still use the database after this migration. The value
   * comes from the line `-- compatible from: N` in the up file, and defaults to `version`.
   */
  readonly compatibleFrom: number;
}

const SQL_DIR = fileURLToPath(new URL('./sql/', import.meta.url));
const COMPATIBLE = /^-- compatible from: (\d{1,4})$/m;
const FILE = /^((\d{4})_[a-z0-9_]+)\.up\.sql$/;

/**
 * Reads the migration files in order. Throws `migration_failed` if there are no files, the numbering has a gap, a down
 * file is missing or a `compatible from` version is out of range.
 */
function readMigrations(dir: string = SQL_DIR): readonly Migration[] {
  const migrations = readdirSync(dir)
    .sort()
    .flatMap((file): Migration[] => {
      const match = FILE.exec(file);
      if (!match?.[1] || !match[2]) return [];
      const up = readFileSync(`${dir}/${file}`, 'utf8');
      return [
        {
          version: Number(match[2]),
          name: match[1],
          up,
          down: readDown(dir, match[1]),
          checksum: sha256Hex(up),
          compatibleFrom: Number(COMPATIBLE.exec(up)?.[1] ?? match[2]),
        },
      ];
    });
  migrations.forEach((migration, i) => {
    if (migration.version !== i + 1) {
      throw new ZkraftError(
        'migration_failed',
        `migrations must be numbered consecutively, but ${migration.name} in ${dir} should have number ${i + 1}`,
      );
    }
    if (migration.compatibleFrom < 1 || migration.compatibleFrom > migration.version) {
      throw new ZkraftError(
        'migration_failed',
        `${migration.name}.up.sql: "compatible from" is ${migration.compatibleFrom}; it must be from 1 to ${migration.version}`,
      );
    }
  });
  if (migrations.length === 0)
    throw new ZkraftError('migration_failed', `found no migrations in ${dir}; reinstall or rebuild zkraft`);
  return migrations;
}

function readDown(dir: string, name: string): string {
  try {
    return readFileSync(`${dir}/${name}.down.sql`, 'utf8');
  } catch (error) {
    throw new ZkraftError(
      'migration_failed',
      `${name}.down.sql is missing or unreadable in ${dir}; every migration needs a down file`,
      { cause: error },
    );
  }
}
