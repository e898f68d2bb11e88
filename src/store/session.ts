/**
 * Makes a PostgreSQL session independent of the defaults of its server, database and role. Each setting that changes
 * what zkraft sends or reads is overridden or refused. docs/guides/deploy.md also lists those that are left alone.
 *
 * Settings are applied by a query instead of startup parameters, which PgBouncer rejects or discards.
 */
import { type ClientBase, escapeIdentifier, escapeLiteral, type QueryResult } from 'pg';
import { ZkraftError } from '../common/index.ts';
import { compile, onlyRow, type Run, raw, type Sql, sql } from './sql.ts';

/** PostgreSQL settings by name. A setting that the server's version does not have is ignored. */
export type Settings = Readonly<Record<string, string | number>>;

/** The PostgreSQL schema that holds all of zkraft's tables and functions. Statements find them through the search path. */
export const SCHEMA = 'zkraft';

/** The settings of every session. None needs a privilege. */
export const SESSION_SETTINGS: Settings = {
  // The text of values. The driver reads a time in any other style as null.
  client_encoding: 'UTF8',
  DateStyle: 'ISO, MDY',
  IntervalStyle: 'postgres',
  // GMT equals UTC, and needs no time zone file.
  TimeZone: 'GMT',
  bytea_output: 'hex',
  extra_float_digits: 1,
  array_nulls: 'on',

  // The meaning of statements.
  search_path: SCHEMA,
  standard_conforming_strings: 'on',
  backslash_quote: 'safe_encoding',
  transform_null_equals: 'off',
  quote_all_identifiers: 'off',
  gin_fuzzy_search_limit: 0,
  default_table_access_method: 'heap',
  restrict_nonsystem_relation_kind: '',
  'plpgsql.extra_errors': 'none',

  // A statement that follows a lock must see what the previous holder of the lock committed.
  default_transaction_isolation: 'read committed',
  default_transaction_deferrable: 'off',

  // A migration or a dump can take long, and a listener is mostly idle. Each pool sets its own limits.
  statement_timeout: 0,
  lock_timeout: 0,
  transaction_timeout: 0,
  idle_in_transaction_session_timeout: 0,
  idle_session_timeout: 0,

  // Compiling a statement, or planning it without its parameters, can make it exceed a pool's time limit.
  jit: 'off',
  plan_cache_mode: 'auto',

  // Only a warning reports that a commit's wait for the standby was interrupted.
  client_min_messages: 'warning',
  // A migration retries on the same connection after a lock timeout.
  exit_on_error: 'off',
  log_parameter_max_length_on_error: 0,
};

/** Makes commits wait for the disk and for any synchronous standby, but keeps the operator's choice of how they wait. */
const SYNCHRONOUS_COMMIT = sql`set_config('synchronous_commit',
  CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN 'on' ELSE current_setting('synchronous_commit') END,
  false)`;

/**
 * Protects one query from the session's defaults. A standby rejects a serializable query, and a search path can hide
 * built-in functions. Nothing outlasts the query, because a pooler may pass the connection to another application.
 */
const OVERRIDE_DEFAULTS = sql`
SET LOCAL statement_timeout = 0; SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL search_path = pg_catalog`;

/** The columns that describe a connection's server. */
export const SERVER_STATE = sql`pg_backend_pid() AS pid, current_setting('transaction_read_only') = 'on' AS read_only`;
export type ServerColumns = { pid: number; read_only: boolean };

const NAMES = sql`session_user AS role, current_database() AS database`;
type NameColumns = { role: string; database: string };

/**
 * Selects one row on a connection that does not have `SESSION_SETTINGS`. `select` cannot have parameters, because it is
 * sent together with other statements. A `timeoutMs` of 0 sets no limit.
 */
export async function selectWithoutSession<Row extends object>(
  client: ClientBase,
  select: Sql<Row>,
  timeoutMs = 0,
): Promise<Row> {
  const query = { ...compile(sql`${OVERRIDE_DEFAULTS}; ${select}`), query_timeout: timeoutMs };
  // The driver returns one result for each statement.
  const results = (await client.query(query)) as unknown as QueryResult<Row>[];
  return results.at(-1)?.rows[0] as Row;
}

/**
 * Applies `SESSION_SETTINGS` and `overrides` in one round trip, and returns `SERVER_STATE`. Rejects with
 * `config_invalid` for a setting that zkraft can neither work with nor override.
 */
export async function startSession(client: ClientBase, overrides: Settings, timeoutMs: number): Promise<ServerColumns> {
  const settings = escapeLiteral(JSON.stringify({ ...SESSION_SETTINGS, ...overrides }));
  const select = sql<ServerColumns & NameColumns & { encoding: string; replication_role: string }>`
    SELECT ${SERVER_STATE}, ${NAMES}, ${SYNCHRONOUS_COMMIT},
      current_setting('server_encoding') AS encoding, current_setting('session_replication_role') AS replication_role,
      (SELECT count(set_config(key, value, false)) FROM json_each_text(${raw(settings)})
       WHERE current_setting(key, true) IS NOT NULL)`;
  const state = await selectWithoutSession(client, select, timeoutMs);
  if (state.encoding !== 'UTF8') {
    const owner = escapeIdentifier(state.role);
    throw refusal(
      `server_encoding is ${state.encoding}, but must be UTF8`,
      `use a new database, created with: CREATE DATABASE zkraft_utf8 OWNER ${owner} ENCODING 'UTF8' LOCALE 'C' TEMPLATE template0`,
    );
  }
  // Only a superuser may change this setting.
  if (state.replication_role === 'replica') {
    throw refusal(
      "session_replication_role is replica, which disables zkraft's triggers and foreign keys",
      `as a superuser, run: ${alterRole(state, 'session_replication_role = origin')}`,
    );
  }
  return state;
}

/**
 * Rejects with `database_unavailable` if `default_transaction_read_only` is on. Operators and managed services use that
 * setting to stop writes, for example when the disk is nearly full, so zkraft does not override it. That state
 * can end by itself, and systemd would not start a service again after `config_invalid`.
 */
export async function assertWritesAllowed(run: Run): Promise<void> {
  const rows = await run(sql<NameColumns & { setting: string }>`
    SELECT ${NAMES}, current_setting('default_transaction_read_only') AS setting`);
  const state = onlyRow(rows);
  if (state.setting === 'off') return;
  const field = 'default_transaction_read_only';
  const alter = alterRole(state, `${field} = off`);
  throw new ZkraftError('database_unavailable', `PostgreSQL's setting ${field} is on, but zkraft must write`, {
    field,
    remedy: `check that the server is the primary and has free disk space. If the setting is not meant for zkraft, run: BEGIN READ WRITE; ${alter}; COMMIT`,
  });
}

/** A default for a role in one database takes precedence over those of the role, the database and the server. */
const alterRole = ({ role, database }: NameColumns, assignment: string): string =>
  `ALTER ROLE ${escapeIdentifier(role)} IN DATABASE ${escapeIdentifier(database)} SET ${assignment}`;

const refusal = (problem: string, remedy: string): ZkraftError =>
  new ZkraftError('config_invalid', `PostgreSQL's setting ${problem}`, { field: 'database', remedy });
