/** The store behind a real PgBouncer. */
import assert from 'node:assert/strict';
import { createServer } from 'node:net';
import { after, before, describe, type TestContext, test } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import { Connector } from '../../src/store/connection.ts';
import { Database, type PoolLimits } from '../../src/store/database.ts';
import { migrate, withConnection } from '../../src/store/index.ts';
import { raw, sql } from '../../src/store/sql.ts';
import { createTestCa, WITHOUT_OPENSSL } from '../support/certificates.ts';
import { startPgBouncer, WITHOUT_PGBOUNCER } from '../support/pgbouncer.ts';
import { execute, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { sampleTask } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { eventually, HOUR_MS, openTestStore } from './support.ts';

const urlOf = (port: number): string => `postgresql://zkraft:secret@127.0.0.1:${port}/db`;

function openPool(t: TestContext, port: number, limits: Partial<PoolLimits>): Database {
  const usual = { maxConnections: 1, idleConnections: 5, connectionLifetimeMs: HOUR_MS, statementTimeoutMs: HOUR_MS };
  const connector = new Connector({ connectionString: urlOf(port) });
  const pool = new Database(connector, { ...usual, queueMax: 100, applicationName: 'test', ...limits }, silentLogger);
  t.after(() => pool.close());
  return pool;
}

describe('PgBouncer', { skip: WITHOUT_PGBOUNCER }, () => {
  let postgres: TestPostgres;
  let direct: string;
  before(async () => {
    postgres = await startTestPostgres();
    direct = await postgres.createDatabase();
  });
  after(() => postgres?.stop());

  test('with its default settings, migrations, inserts and notifications work, and the timeouts are in force', async (t) => {
    const port = await startPgBouncer(t, await postgres.createDatabase({ migrated: false }));
    await migrate(urlOf(port), 'up');
    const store = await openTestStore({ connectionString: urlOf(port) });
    t.after(() => store.close());
    const notified: string[] = [];
    store.scheduling.onInserted((lanes = []) => notified.push(...lanes.map(({ owner }) => owner)));
    await eventually(async () => {
      await store.tasks.insert(sampleTask('pooled', { fresh: true }));
      assert.ok(notified.includes('alice'));
    });
    const pool = openPool(t, port, { statementTimeoutMs: 77_000 });
    for (const name of ['statement_timeout', 'lock_timeout', 'idle_in_transaction_session_timeout']) {
      assert.deepEqual(await pool.query('testing', sql`SHOW ${raw(name)}`), [{ [name]: '77s' }]);
    }
  });

  test("a busy process does not keep the pooler's server connections from another process", async (t) => {
    const port = await startPgBouncer(t, direct, { default_pool_size: 3 });
    const [busy, other] = [openPool(t, port, { maxConnections: 3 }), openPool(t, port, {})];
    await other.ping();
    const sleep = () => busy.query('testing', sql`SELECT pg_sleep(0.05)`);
    await eventually(async () => {
      const backends = await Promise.all(
        [1, 2, 3].map(() => busy.query('testing', sql<{ pid: number }>`SELECT pg_backend_pid() AS pid, pg_sleep(0.2)`)),
      );
      assert.equal(new Set(backends.map(([row]) => row?.pid)).size, 3);
    });
    let isServed = false;
    const load = [1, 2, 3].map(async () => {
      while (!isServed) await sleep();
    });
    await other.ping().finally(() => {
      isServed = true;
    });
    await Promise.all(load);
  });

  test("an idle process returns all of the pooler's server connections", async (t) => {
    const port = await startPgBouncer(t, direct, { default_pool_size: 3 });
    const idle = openPool(t, port, { maxConnections: 3 });
    const other = openPool(t, port, { maxConnections: 3 });
    for (const pool of [idle, other]) {
      // No transaction ends until all three have a server connection.
      let started = 0;
      const hold = async (): Promise<void> => {
        started += 1;
        await eventually(async () => assert.equal(started, 3));
      };
      await Promise.all([1, 2, 3].map(() => pool.transaction('testing', hold)));
    }
  });

  test('a transaction can outlast the lifetime of its connection, which is then replaced', async (t) => {
    const pool = openPool(t, await startPgBouncer(t, direct), {});
    await pool.transaction('testing', async (run) => {
      await run(sql`SELECT pg_sleep(1.2)`);
      await run(sql`SET statement_timeout = '77s'`);
    });
    assert.deepEqual(await pool.query('testing', sql`SHOW statement_timeout`), [{ statement_timeout: '1h' }]);
  });

  test('transaction and statement mode are rejected with the reason, however server connections are chosen', async (t) => {
    const modes = [
      { pool_mode: 'transaction' },
      { pool_mode: 'transaction', server_round_robin: 1, min_pool_size: 2 },
      { pool_mode: 'transaction', default_pool_size: 1 },
      { pool_mode: 'statement' },
    ] as Record<string, string | number>[];
    const rejection = { code: 'config_invalid', field: 'database.url', message: /set pool_mode = session/ };
    await Promise.all(
      modes.map(async (settings) => {
        const connectionString = urlOf(await startPgBouncer(t, direct, settings));
        await assert.rejects(openTestStore({ connectionString, startsWithoutDatabase: true }), rejection);
        await assert.rejects(migrate(connectionString, 'status'), rejection);
        // The pooler's other clients share its server connections, so no setting may remain on them.
        assert.deepEqual(await execute(connectionString, 'SHOW search_path'), [{ search_path: '"$user", public' }]);
      }),
    );
  });

  test("an error names the pooler's reason", async (t) => {
    const url = urlOf(await startPgBouncer(t, direct));
    const full = urlOf(await startPgBouncer(t, direct, { max_client_conn: 1 }));
    for (const [connectionString, message] of [
      [url.replace('secret', 'wrong'), /authentication failed/],
      [url.replace('/db', '/other'), /does not know the database/],
      [`${url}?statement_timeout=1`, /rejects a startup parameter/],
      [`${url}?sslmode=require`, /does not support TLS/],
      [full, /raise max_client_conn/],
    ] as const) {
      await assert.rejects(migrate(connectionString, 'status'), { code: 'database_unavailable', message });
    }
  });

  test('verify-full checks each host of a URL against its own name', { skip: WITHOUT_OPENSSL }, async (t) => {
    const hasIpv6 = await new Promise((resolve) => {
      const server = createServer().listen(0, '::1', () => server.close(() => resolve(true)));
      server.on('error', () => resolve(false));
    });
    // The certificate names 127.0.0.1, but not the other address.
    const [address, other] = hasIpv6 ? ['::1', '[::1]'] : ['127.0.0.2', '127.0.0.2'];
    t.diagnostic(`the second address is ${address}`);
    const ca = createTestCa(temporaryDirectory('database-ca'), 'ca');
    const port = await startPgBouncer(t, direct, { listen_addr: `127.0.0.1,${address}` }, ca.issue('db'));
    const connect = (hosts: string, mode: string) => {
      const connectionString = `postgresql://zkraft:secret@${hosts}/db?sslmode=${mode}&sslrootcert=${ca.cert}`;
      return withConnection({ connectionString }, 'testing', async (_, { host }) => host);
    };
    assert.equal(await connect(`${other}:${port},127.0.0.1:${port}`, 'verify-ca'), address);
    assert.equal(await connect(`${other}:${port},127.0.0.1:${port}`, 'verify-full'), '127.0.0.1');
    await assert.rejects(connect(`127.0.0.1:1,${other}:${port}`, 'verify-full'), {
      message: /host 1: the server cannot be reached \(ECONNREFUSED\); host 2: the server's TLS certificate/,
    });
  });
});
