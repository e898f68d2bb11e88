/**
 * PostgreSQL for tests: new databases on the test runner's shared server, or a dedicated server that a test may kill.
 * Without a server, each new database is an embedded one.
 */

import { randomBytes } from 'node:crypto';
import { chmodSync, cpSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { installServer } from '../../src/deploy/postgres-programs.ts';
import { startEmbeddedPostgres, startPrivatePostgres } from '../../src/dev/postgres/index.ts';
import { migrate } from '../../src/store/migrations/index.ts';
import { cachedDirectory, codeDigest } from './fixture-cache.ts';
import { removePrivatePostgres } from './remove-postgres.ts';
import './strict-rows.ts';

export interface TestPostgres {
  /** Creates a database, migrated by default, and returns its connection string. */
  createDatabase(options?: { migrated?: boolean }): Promise<string>;
  /** Lets `createDatabase` empty and reuse an embedded database, which is faster than starting another. */
  release?(connectionString: string): void;
  /** Stops a dedicated server and deletes its data. The shared server keeps running. */
  stop(): Promise<void>;
}

export interface DedicatedPostgres extends TestPostgres {
  /**
   * Returns the connection string of the server's initial database, `zkraft`. The string remains valid after a restart.
   */
  connectionString(): string;
  /** Simulates a crash with SIGKILL. */
  kill(): Promise<void>;
  /** Starts the server again on the same data. */
  restart(): Promise<void>;
  pid(): number;
}

const DIRECTORY_PREFIX = 'zkraft-test-pg-';
const TEMPLATE = 'migrated_template';
const ABANDONED_AFTER_MS = 3_600_000;

/** The directory for embedded databases, if the test runner has chosen them. The runner removes it. */
const EMBEDDED_DIR = process.env.ZKRAFT_TEST_EMBEDDED;

/** The options of a test that needs concurrent transactions, or another feature that the embedded database lacks. */
export const NEEDS_SERVER = { skip: EMBEDDED_DIR !== undefined && `needs a server: ${installServer()}` };

/**
 * Returns the shared server, or starts one if the test runner provides none. Other test files use the shared server at
 * the same time, so a test must not change server settings or affect connections of other databases.
 */
export async function startTestPostgres(): Promise<TestPostgres> {
  if (EMBEDDED_DIR !== undefined) return embeddedDatabases(EMBEDDED_DIR);
  const shared = process.env.ZKRAFT_TEST_POSTGRES;
  if (shared === undefined) return await startDedicatedPostgres();
  return { createDatabase: (options) => createDatabase(shared, options), stop: async () => {} };
}

function embeddedDatabases(root: string): TestPostgres {
  const stops: (() => Promise<void>)[] = [];
  const unused: string[] = [];
  const start = async (): Promise<string> => {
    const dir = mkdtempSync(join(root, 'database-'));
    await putEmbeddedDatabase(dir);
    const { connectionString, stop } = await startEmbeddedPostgres({ dir });
    stops.push(stop);
    return connectionString;
  };
  return {
    createDatabase: async ({ migrated = true } = {}) => {
      const connectionString = unused.pop() ?? (await start());
      await execute(connectionString, 'DROP SCHEMA IF EXISTS zkraft CASCADE');
      if (migrated) await migrate(connectionString, 'up');
      return connectionString;
    },
    release: (connectionString) => unused.push(connectionString),
    stop: async () => void (await Promise.all(stops.map((stop) => stop()))),
  };
}

/** Copies a cached, empty embedded database to `dir`, which saves several seconds of initdb. */
export async function putEmbeddedDatabase(dir: string): Promise<void> {
  const key = [String(startEmbeddedPostgres), await codeDigest('src/dev/postgres/embedded-thread.ts')];
  const template = await cachedDirectory(key, async (dir) => (await startEmbeddedPostgres({ dir })).stop());
  cpSync(template, dir, { recursive: true });
}

/** Starts a server that runs until it is stopped or this process exits. */
export async function startDedicatedPostgres(): Promise<DedicatedPostgres> {
  await removeAbandoned();
  const dir = mkdtempSync(join(tmpdir(), DIRECTORY_PREFIX));
  // Make the directory accessible to all users, because PostgreSQL runs as another user when the tests run as root.
  chmodSync(dir, 0o755);
  let server = await startPrivatePostgres({ dir, durable: false });
  await execute(server.connectionString, `CREATE DATABASE ${TEMPLATE}`);
  await migrate(withDatabase(server.connectionString, TEMPLATE), 'up');
  return {
    connectionString: () => server.connectionString,
    createDatabase: (options) => createDatabase(server.connectionString, options),
    kill: async () => {
      process.kill(server.pid, 'SIGKILL');
      await server.stop();
    },
    restart: async () => {
      await server.stop();
      server = await startPrivatePostgres({ dir, durable: false });
    },
    pid: () => server.pid,
    stop: async () => {
      await server.stop();
      await remove(dir);
    },
  };
}

/**
 * Starts the server that the files of a run share. Autovacuum visits every database in each interval, including the
 * hundreds that finished tests have left, so a run of short tests makes the interval longer than the run.
 */
export async function startSharedPostgres({ hasSlowTests = false }): Promise<DedicatedPostgres> {
  const postgres = await startDedicatedPostgres();
  if (!hasSlowTests) {
    await execute(postgres.connectionString(), "ALTER SYSTEM SET autovacuum_naptime = '1d'");
    await execute(postgres.connectionString(), 'SELECT pg_reload_conf()');
  }
  return postgres;
}

/** Sends SIGKILL to a supervised private server, and waits until its successor accepts queries. */
export async function killPostgres(connectionString: string): Promise<void> {
  const serverPid = async (): Promise<number> => {
    const [row] = await execute(connectionString, "SELECT pg_read_file('postmaster.pid') AS text");
    return Number.parseInt(String(row?.text), 10);
  };
  const killed = await serverPid();
  process.kill(killed, 'SIGKILL');
  for (const endMs = Date.now() + 60_000; (await serverPid().catch(() => killed)) === killed; await sleep(50)) {
    if (Date.now() > endMs) throw new Error('PostgreSQL was not restarted');
  }
}

async function createDatabase(server: string, { migrated = true } = {}): Promise<string> {
  const name = `test_${randomBytes(6).toString('hex')}`;
  await execute(server, `CREATE DATABASE ${name} TEMPLATE ${migrated ? TEMPLATE : 'template0'}`);
  return withDatabase(server, name);
}

interface AuditRow {
  actor: string;
  action: string;
  target: string;
  requestId: string;
  detail: Record<string, unknown>;
}

/** Returns the audit rows with the given target or request ID, oldest first. */
export function auditRows(connectionString: string, by: { target?: string; requestId?: string }): Promise<AuditRow[]> {
  return execute<AuditRow>(
    connectionString,
    'SELECT actor, action, target, request_id AS "requestId", detail FROM audit WHERE target = $1 OR request_id = $2 ORDER BY id',
    [by.target, by.requestId],
  );
}

/** Runs SQL on a new connection and returns the rows. */
export async function execute<Row = Record<string, unknown>>(
  connectionString: string,
  sql: string,
  values: unknown[] = [],
): Promise<Row[]> {
  const client = new Client({ connectionString });
  client.on('error', () => {});
  await client.connect();
  try {
    return (await client.query(sql, values)).rows;
  } finally {
    await client.end();
  }
}

function withDatabase(connectionString: string, database: string): string {
  return connectionString.replace('@/zkraft?', `@/${database}?`);
}

async function remove(dir: string): Promise<void> {
  await removePrivatePostgres(dir);
  rmSync(dir, { recursive: true, force: true });
}

/** Removes data directories left by interrupted test runs, once they have been unmodified for an hour. */
async function removeAbandoned(): Promise<void> {
  for (const entry of readdirSync(tmpdir())) {
    if (!entry.startsWith(DIRECTORY_PREFIX)) continue;
    const dir = join(tmpdir(), entry);
    try {
      if (Date.now() - statSync(dir).mtimeMs >= ABANDONED_AFTER_MS) await remove(dir);
    } catch {
      // Skip a directory that cannot be removed, for example because a running server has locked it.
    }
  }
}
