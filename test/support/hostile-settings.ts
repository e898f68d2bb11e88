/** Databases whose defaults differ from PostgreSQL's in every way that zkraft must tolerate. */
import type { TestContext } from 'node:test';
import { Client } from 'pg';
import { startPgBouncer } from './pgbouncer.ts';
import { until } from './polling.ts';
import { type DedicatedPostgres, execute } from './postgres.ts';

/** The values are written as SHOW prints them. */
export const HOSTILE_SETTINGS = {
  client_encoding: 'LATIN1',
  DateStyle: 'SQL, DMY',
  IntervalStyle: 'sql_standard',
  TimeZone: 'XYZ-13:45',
  bytea_output: 'escape',
  extra_float_digits: '-15',
  array_nulls: 'off',
  search_path: 'public',
  standard_conforming_strings: 'off',
  backslash_quote: 'off',
  transform_null_equals: 'on',
  quote_all_identifiers: 'on',
  gin_fuzzy_search_limit: '1',
  restrict_nonsystem_relation_kind: 'view',
  'plpgsql.extra_errors': 'all',
  default_transaction_isolation: 'serializable',
  default_transaction_deferrable: 'on',
  synchronous_commit: 'off',
  statement_timeout: '5s',
  lock_timeout: '1ms',
  transaction_timeout: '5s',
  idle_in_transaction_session_timeout: '5s',
  idle_session_timeout: '5s',
  jit: 'on',
  plan_cache_mode: 'force_generic_plan',
  client_min_messages: 'error',
  exit_on_error: 'on',
  log_parameter_max_length_on_error: '-1',
};

/** Settings that zkraft leaves alone, because they do not affect it. */
const HARMLESS_SETTINGS = {
  timezone_abbreviations: 'Australia',
  row_security: 'off',
  check_function_bodies: 'off',
  'plpgsql.variable_conflict': 'use_column',
  session_replication_role: 'local',
  xmloption: 'document',
  enable_hashjoin: 'off',
  work_mem: '64kB',
};

export const LEVELS = ['server', 'database', 'role'] as const;

/** Creates an empty database that has the hostile defaults until the test ends, and returns its URL. */
export async function hostileDatabase(
  t: TestContext,
  postgres: DedicatedPostgres,
  level: (typeof LEVELS)[number],
  { isPooled = false } = {},
): Promise<string> {
  const url = await postgres.createDatabase({ migrated: false });
  const admin = await new Client(url).connect();
  const target = { server: 'SYSTEM', database: `DATABASE ${admin.database}`, role: `ROLE ${admin.user}` }[level];
  const reload = async (dateStyle: string): Promise<void> => {
    await admin.query('SELECT pg_reload_conf()');
    await until(async () => (await execute(url, 'SHOW DateStyle'))[0]?.DateStyle === dateStyle);
  };
  await admin.query("LOAD 'plpgsql'; SET idle_session_timeout = 0; SET lock_timeout = 0");
  t.after(async () => {
    await admin.query(`ALTER ${target} RESET ALL`);
    await reload('ISO, MDY');
    await admin.end();
  });
  const { rows: known } = await admin.query('SELECT name FROM pg_settings');
  for (const [name, value] of Object.entries({ ...HOSTILE_SETTINGS, ...HARMLESS_SETTINGS })) {
    if (known.some((row) => row.name === name)) await admin.query(`ALTER ${target} SET ${name} = '${value}'`);
  }
  await reload(HOSTILE_SETTINGS.DateStyle);
  return isPooled ? `postgresql://zkraft:secret@127.0.0.1:${await startPgBouncer(t, url)}/db` : url;
}
