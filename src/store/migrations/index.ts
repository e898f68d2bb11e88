/**
 * Applies and reverts schema migrations, and checks that a database's schema is compatible with this build.
 *
 * Each migration runs in one transaction, which also updates `schema_migrations`. An advisory lock serializes
 * concurrent runs. Editing an applied migration is an error, because databases with the same version would then differ.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../common/index.ts';
import { advisoryLockKey } from '../advisory-locks.ts';
import { withConnection } from '../connection.ts';
import type { DatabaseOptions } from '../connection-options.ts';
import { mapPgError } from '../pg-errors.ts';
import { assertWritesAllowed, SCHEMA } from '../session.ts';
import { onlyRow, type Run, raw, sql } from '../sql.ts';
import { type Migration, readMigrations, stepsOf } from './files.ts';
import { checkOrigin, isReleased, migrationsAfter, UNRELEASED } from './origin.ts';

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
  /** Called before each step, with the share of the steps that are done. An empty database has no steps worth reporting. */
  readonly onProgress?: ((fraction: number, step: string) => void) | undefined;
}

/** A row of `schema_migrations`. */
export interface AppliedMigration {
  readonly version: number;
  readonly name: string;
  readonly checksum: string;
  readonly compatible_from: number;
}

type AppliedRow = AppliedMigration & { readonly applied_at: Date };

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
/** The codes `lock_not_available` and `deadlock_detected`. */
const LOCK_FAILURES: readonly unknown[] = ['55P03', '40P01'];
const SCHEMA_ACCESS = sql<{ found: boolean; role: string; allowed: boolean }>`
SELECT id IS NOT NULL AS found, quote_ident(current_user) AS role,
  coalesce(has_schema_privilege(id, 'CREATE') AND has_schema_privilege(id, 'USAGE'),
    has_database_privilege(current_database(), 'CREATE')) AS allowed
FROM to_regnamespace('${raw(SCHEMA)}') AS id`;
const TABLE = sql`CREATE TABLE IF NOT EXISTS schema_migrations (
  version integer PRIMARY KEY CHECK (version >= 1),
  name text NOT NULL,
  checksum text NOT NULL CHECK (char_length(checksum) = 64),
  applied_at timestamptz(3) NOT NULL DEFAULT now(),
  compatible_from integer NOT NULL
)`;

/**
 * Migrates the database, given as a connection string or as connection parameters, and returns the resulting state. If
 * `direction` is `status`, the database is not changed.
 *
 * Rejects with `migration_failed` (the failed migration is rolled back), `invalid_request` for an unknown target
 * version, `usage` if `down` would revert the first migration without a target, `schema_outdated` for the database of an
 * unreleased build, or `database_unavailable`.
 */
export async function migrate(
  target: string | DatabaseOptions,
  direction: MigrateDirection,
  { to, dir, onProgress }: MigrateOptions = {},
): Promise<MigrateResult> {
  const migrations = readMigrations(dir);
  const latest = versionOf(migrations);
  const isKnownTarget = to === 0 || migrations.some(({ version }) => version === to);
  if (to !== undefined && !isKnownTarget) {
    const message = `the target version is ${to}; it must be 0 or the number of a migration, which zkraft admin migrate status lists`;
    throw new ZkraftError('invalid_request', message, { field: 'to' });
  }
  const database = typeof target === 'string' ? { connectionString: target } : target;
  const work = async (run: Run): Promise<MigrateResult> => {
    if (direction !== 'status') await runMigrations(run, migrations, direction, { to, onProgress });
    const applied = await readApplied(run);
    return {
      current: versionOf(applied),
      latest,
      migrations: migrations.map(({ version, name }, i) => ({ version, name, appliedAt: applied[i]?.applied_at })),
    };
  };
  return await withConnection(database, 'migrating', work, 'zkraft-migrate');
}

/** Takes the advisory lock, which is held until the connection closes, and migrates to version `to`. */
async function runMigrations(
  run: Run,
  migrations: readonly Migration[],
  direction: 'up' | 'down',
  { to, onProgress }: MigrateOptions,
): Promise<void> {
  await run(sql`SET lock_timeout = ${raw(LOCK_WAIT_MS)}`);
  await run(sql`SELECT pg_advisory_lock(${advisoryLockKey('migration')})`);
  await run(sql`SET lock_timeout = ${raw(TABLE_LOCK_MS)}`);
  const applied = await readApplied(run);
  await createSchema(run);
  await run(TABLE);
  // This build cannot revert a migration that it does not have, even a compatible one.
  const conflict = findConflict(migrations, applied, { allowCompatible: direction === 'up' });
  if (conflict !== undefined) throw new ZkraftError('migration_failed', conflict);
  if (direction === 'down' && to === undefined && applied.length === 1) {
    throw new ZkraftError('usage', 'reverting the first migration drops all zkraft tables and their data', {
      field: 'to',
      remedy: 'to confirm, run zkraft admin migrate down --to 0',
    });
  }
  const current = versionOf(applied);
  const between = (after: number, last: number) =>
    migrationsAfter(applied[0], migrations).filter(({ version }) => version > after && version <= last);
  const steps =
    direction === 'up' ? between(current, to ?? versionOf(migrations)) : between(to ?? current - 1, current).reverse();
  for (const [done, migration] of steps.entries()) {
    await runOne(run, migration, direction, (fraction, step) => {
      if (current > 0) onProgress?.((done + fraction) / steps.length, step);
    });
  }
}

/**
 * Creates the empty PostgreSQL schema, unless it exists. Rejects with `config_invalid` if the role may not create it or
 * may not use it, and with `database_unavailable` if the database's transactions are read-only by default.
 */
export async function createSchema(run: Run): Promise<void> {
  await assertWritesAllowed(run);
  // CREATE SCHEMA IF NOT EXISTS would require the privilege even if an administrator has created the schema.
  const { found, allowed, role } = onlyRow(await run(SCHEMA_ACCESS));
  if (!allowed) {
    const remedy = found ? `ALTER SCHEMA ${SCHEMA} OWNER TO` : `CREATE SCHEMA ${SCHEMA} AUTHORIZATION`;
    const message = `the role ${role} may not create the tables of the schema ${SCHEMA}; as the owner of the database, run: ${remedy} ${role}`;
    throw new ZkraftError('config_invalid', message, { field: 'database.user' });
  }
  if (!found) await run(sql`CREATE SCHEMA ${raw(SCHEMA)}`);
}

/** Runs one migration. If it cannot get a lock, pauses so that blocked queries can proceed, and tries again. */
async function runOne(
  run: Run,
  migration: Migration,
  direction: 'up' | 'down',
  onProgress: (fraction: number, step: string) => void,
): Promise<void> {
  const { version, name, checksum, compatibleFrom } = migration;
  const record = {
    up: sql`INSERT INTO schema_migrations (version, name, checksum, compatible_from)
      VALUES (${version}, ${name}, ${checksum}, ${compatibleFrom})`,
    down: sql`DELETE FROM schema_migrations WHERE version >= ${version}`,
  };
  for (const endMs = performance.now() + LOCK_WAIT_MS; ; await sleep(TABLE_LOCK_RETRY_MS)) {
    try {
      await run(sql`BEGIN`);
      const steps = stepsOf(migration[direction]);
      for (const [done, { title, text }] of steps.entries()) {
        onProgress(done / steps.length, title === undefined ? name : `${name}: ${title}`);
        await run(raw(text));
      }
      await run(record[direction]);
      await run(sql`COMMIT`);
      return;
    } catch (error) {
      await run(sql`ROLLBACK`).catch(() => {});
      if (LOCK_FAILURES.includes((error as { code?: string }).code) && performance.now() < endMs) continue;
      const mapped = mapPgError(error, `running ${name}.${direction}.sql`);
      if (mapped.retryable && mapped.code === 'database_unavailable') throw mapped;
      // Migrations contain no user data, so PostgreSQL's message is safe to show.
      const message = `${name}.${direction}.sql failed and was rolled back: ${(error as Error).message}`;
      throw new ZkraftError('migration_failed', message, { cause: error });
    }
  }
}

/**
 * Creates the schema if the database has none, and returns whether that was so. An older schema is left to
 * the operator, because migrating it can stop the services of the previous release.
 */
export async function migrateIfEmpty(run: Run, database: DatabaseOptions): Promise<boolean> {
  const { length } = await readApplied(run);
  if (length === 0) await migrate(database, 'up');
  // The schema may only look older, because another service is still creating it.
  else if (length < buildMigrations().length)
    await run(sql`SELECT pg_advisory_xact_lock(${advisoryLockKey('migration')})`);
  return length === 0;
}

let cachedMigrations: readonly Migration[] | undefined;

function buildMigrations(): readonly Migration[] {
  cachedMigrations ??= readMigrations();
  return cachedMigrations;
}

/**
 * Checks that this build can use the database, and rejects with `schema_outdated` if not. The database must have all of
 * this build's migrations, unchanged. Later migrations are accepted if they declare compatibility with this build, so
 * that an operator can migrate before a rolling upgrade.
 */
export async function assertSchemaCompatible(run: Run): Promise<void> {
  const migrations = buildMigrations();
  const applied = await readApplied(run);
  const current = versionOf(applied);
  const required = versionOf(migrations);
  const problem =
    applied.length < migrations.length
      ? `the database schema is version ${current}, but version ${required} is required: run zkraft admin migrate up`
      : findConflict(migrations, applied, { allowCompatible: true });
  if (problem !== undefined) throw new ZkraftError('schema_outdated', problem);
}

/** Says why this build could neither use nor migrate a database with these migrations, if that is so. */
export function whyUnusable(applied: readonly AppliedMigration[]): string | undefined {
  const [first] = applied;
  if (first === undefined || !isReleased(first, buildMigrations())) return `the database ${UNRELEASED}`;
  return findConflict(buildMigrations(), applied, { allowCompatible: true });
}

/** Returns the schema version, or 0 if no schema exists. Rejects with `schema_outdated` for an unreleased build's. */
export async function readSchemaVersion(run: Run): Promise<number> {
  return versionOf(await readApplied(run));
}

/** Returns the schema version that `migrations` produce, which is 0 if there are none. */
const versionOf = (migrations: readonly { readonly version: number }[]): number => migrations.at(-1)?.version ?? 0;

/** Reads the applied migrations. Rejects with `schema_outdated` if an unreleased build has created the database. */
async function readApplied(run: Run): Promise<readonly AppliedRow[]> {
  const [table] = await run(sql<{ found: boolean }>`SELECT to_regclass('schema_migrations') IS NOT NULL AS found`);
  const applied = table?.found ? await run(sql<AppliedRow>`SELECT * FROM schema_migrations ORDER BY version`) : [];
  await checkOrigin(run, applied, buildMigrations());
  return applied;
}

/**
 * Describes the first applied migration that differs from this build's or that this build does not have, if any. With
 * `allowCompatible`, a later migration that declares compatibility with this build is not a conflict.
 */
function findConflict(
  migrations: readonly Migration[],
  applied: readonly AppliedMigration[],
  { allowCompatible }: { readonly allowCompatible: boolean },
): string | undefined {
  for (const [i, row] of applied.entries()) {
    const migration = migrations[i];
    // `isReleased` has judged the first migration.
    if (i > 0 && migration !== undefined && migration.checksum !== row.checksum) {
      return `the database was migrated with a different ${migration.name}.up.sql: use the zkraft version that migrated the database`;
    }
    if (migration === undefined && !(allowCompatible && row.compatible_from <= versionOf(migrations))) {
      return `the database schema is too new for this build, which does not have migration ${row.name}: upgrade zkraft`;
    }
  }
  return undefined;
}
