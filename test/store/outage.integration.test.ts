/** When PostgreSQL is killed, paused or unreachable, the store returns coded errors, never hangs, and recovers. */
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Client } from 'pg';
import type { ZkraftError } from '../../src/common/index.ts';
import { migrate, type Store } from '../../src/store/index.ts';
import { mapPgError } from '../../src/store/pg-errors.ts';
import { send } from '../support/network/process.ts';
import { type DedicatedPostgres, startDedicatedPostgres } from '../support/postgres.ts';
import { completed, sampleTask } from '../support/store-samples.ts';
import { eventually, HOUR_MS, openTestStore } from './support.ts';

const CLUSTER = { clusterId: 'outage', generation: 1 };
const unavailable = { code: 'database_unavailable' };

describe('database outages', () => {
  let postgres: DedicatedPostgres;
  let url: string;
  let store: Store;

  before(async () => {
    postgres = await startDedicatedPostgres();
    url = await postgres.createDatabase();
    store = await openTestStore({ connectionString: url, waitPollMs: 200 });
    await store.scheduling.claimCluster(CLUSTER.clusterId);
  });
  after(async () => {
    await store?.close();
    await postgres?.stop();
  });

  test('store calls fail while PostgreSQL is down, but tasks, open waitTerminal calls and subscriptions survive the PostgreSQL restart', async () => {
    const { task } = await store.tasks.insert(sampleTask('survivor'));
    let notifications = 0;
    const stop = store.scheduling.onInserted(() => {
      notifications += 1;
    });
    const waiting = store.tasks.waitTerminal('alice', task.id, HOUR_MS);
    // Make sure that the first read of `waitTerminal` finishes before the outage. The store serves that read and this
    // `find` call with one query.
    await store.tasks.find('alice', task.id);

    await postgres.kill();
    await assert.rejects(store.ping(), unavailable);
    await assert.rejects(store.tasks.find('alice', task.id), unavailable);
    await assert.rejects(store.tasks.insert(sampleTask('lost')), unavailable);
    await assert.rejects(store.tasks.insert(sampleTask('lost', { idempotencyKey: 'k' })), unavailable);
    await assert.rejects(store.scheduling.project(CLUSTER, 0, 1, []), unavailable);
    await assert.rejects(store.tasks.waitTerminal('alice', task.id, 5_000), unavailable);
    await assert.rejects(store.artifacts.blobs.has('00'.repeat(32)), unavailable);
    await assert.rejects(migrate(url, 'status'), unavailable);
    const beforeRestart = notifications;

    await postgres.restart();
    await eventually(() => store.ping());
    assert.equal((await store.tasks.find('alice', task.id))?.status, 'pending');
    assert.equal(await store.scheduling.project(CLUSTER, 0, 1, [completed(task.id, 1)]), true);
    assert.equal((await waiting)?.status, 'completed');
    // When its LISTEN connection reopens, the store calls each subscriber once.
    await eventually(async () => assert.ok(notifications > beforeRestart));
    const afterRestart = notifications;
    await store.tasks.insert(sampleTask('after'));
    await eventually(async () => assert.ok(notifications > afterRestart));
    stop();
  });

  test('a query times out while PostgreSQL is paused and succeeds after PostgreSQL resumes', async (t) => {
    const limited = await openTestStore({ connectionString: url, statementTimeoutMs: 500 });
    const client = new Client({ connectionString: url });
    t.after(() => Promise.all([limited.close(), client.end()]));
    await client.connect();
    const { rows } = await client.query("SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend'");
    const pids = [postgres.pid(), ...rows.map((row) => row.pid as number)];
    for (const pid of pids) send(pid, 'SIGSTOP');
    try {
      await assert.rejects(limited.ping(), { ...unavailable, message: /query timed out/ });
    } finally {
      for (const pid of pids) send(pid, 'SIGCONT');
    }
    await eventually(() => limited.ping());
  });

  test('with startsWithoutDatabase, a store opens during an outage and checks or creates the schema once PostgreSQL is back', async () => {
    const other = await postgres.createDatabase({ migrated: false });
    const fresh = await postgres.createDatabase({ migrated: false });
    await postgres.kill();
    const [service, lost] = await Promise.all(
      [url, other].map((connectionString) =>
        openTestStore({ connectionString, startsWithoutDatabase: true, connectTimeoutMs: HOUR_MS }),
      ),
    );
    assert.ok(service && lost);
    const founder = await openTestStore({ connectionString: fresh, startsWithoutDatabase: true, createsSchema: true });
    await assert.rejects(service.ping(), unavailable);
    await postgres.restart();
    await eventually(() => service.ping());
    await eventually(() => assert.rejects(lost.ping(), { code: 'schema_outdated', message: /migrate up/ }));
    await migrate(other, 'up');
    await lost.ping();
    await eventually(() => founder.ping());
    await Promise.all([service.close(), lost.close(), founder.close()]);
  });

  test('openStore fails if the configured database does not exist, even with startsWithoutDatabase', async () => {
    const wrong = new URL(url.replace('@/', '@localhost/'));
    wrong.pathname = '/no_such_database';
    const connectionString = wrong.href.replace('@localhost/', '@/');
    await assert.rejects(openTestStore({ connectionString, startsWithoutDatabase: true }), {
      ...unavailable,
      field: 'database.database',
    });
  });

  test('ping and insert fail with database_unavailable if the database is read-only', async () => {
    const client = new Client({ connectionString: url });
    await client.connect();
    const name = new URL(url.replace('@/', '@localhost/')).pathname.slice(1);
    const freshStore = () => openTestStore({ connectionString: url });
    await client.query(`ALTER DATABASE "${name}" SET default_transaction_read_only = on`);
    const readOnly = await freshStore();
    await assert.rejects(readOnly.ping(), { ...unavailable, message: /is read-only/ });
    for (const more of [{}, { idempotencyKey: 'read-only' }]) {
      await assert.rejects(readOnly.tasks.insert(sampleTask('nowhere', more)), {
        ...unavailable,
        message: /is read-only/,
      });
    }
    await client.query('SET default_transaction_read_only = off');
    await client.query(`ALTER DATABASE "${name}" RESET default_transaction_read_only`);
    await client.end();
    await readOnly.close();
  });

  test('store.project times out while another connection locks the cluster row, and succeeds once the lock is released', async (t) => {
    const limited = await openTestStore({ connectionString: url, statementTimeoutMs: 500 });
    t.after(() => limited.close());
    const { task } = await store.tasks.insert(sampleTask('locked'));
    const client = new Client({ connectionString: url });
    await client.connect();
    await client.query('BEGIN');
    await client.query('SELECT 1 FROM cluster FOR UPDATE');
    await assert.rejects(limited.scheduling.project(CLUSTER, 1, 2, [completed(task.id, 2)]), unavailable);
    await client.query('ROLLBACK');
    await client.end();
    await eventually(async () =>
      assert.equal(await limited.scheduling.project(CLUSTER, 1, 2, [completed(task.id, 2)]), true),
    );
  });

  test('queries beyond the connection queue limit are rejected as overloaded', async () => {
    const narrow = await openTestStore({ connectionString: url, maxConnections: 1, queueMax: 3 });
    const results = await Promise.allSettled(Array.from({ length: 20 }, () => narrow.ping()));
    const codes = results.map((result) => (result.status === 'rejected' ? result.reason.code : 'served'));
    assert.ok(codes.includes('served'));
    assert.ok(codes.includes('overloaded'));
    assert.deepEqual([...new Set(codes)].toSorted(), ['overloaded', 'served']);
    await narrow.close();
  });
});

describe('database error messages', () => {
  const secret = 'hunter2-secret';

  test('the error for an unreachable database omits the password, user and address', async () => {
    const options = { host: '127.0.0.1', port: 1, user: 'someone', database: 'x', password: secret };
    for (const attempt of [
      () => openTestStore({ ...options, connectTimeoutMs: 300 }),
      () => openTestStore({ connectionString: `postgresql://someone:${secret}@127.0.0.1:1/x`, connectTimeoutMs: 0 }),
      () => migrate({ ...options }, 'up'),
    ]) {
      const error = await attempt().then(
        () => assert.fail('expected the connection to fail'),
        (thrown: unknown) => thrown as ZkraftError,
      );
      assert.equal(error.code, 'database_unavailable');
      assert.doesNotMatch(allText(error), /hunter2|someone|127\.0\.0\.1/);
    }
  });

  test('an invalid database URL or TLS mode fails with config_invalid, and the error does not reveal the password', async () => {
    for (const connectionString of [
      `mysql://someone:${secret}@db/x`,
      `postgresql://someone:${secret}@db:notaport/x`,
      `postgresql://someone:${secret}@db/x?sslmode=perhaps`,
      `postgresql://someone:${secret}@db/x?sslmode=verify-full&sslrootcert=/nowhere/ca.pem`,
    ]) {
      const error = await openTestStore({ connectionString }).then(
        () => assert.fail('expected the URL to be rejected'),
        (thrown: unknown) => thrown as ZkraftError,
      );
      assert.equal(error.code, 'config_invalid', connectionString);
      assert.doesNotMatch(allText(error), /hunter2/);
    }
    await assert.rejects(openTestStore({ host: 'db', sslMode: 'prefer' }), {
      code: 'config_invalid',
      field: 'database.ssl_mode',
    });
  });

  test('mapPgError keeps the constraint name and removes row contents', () => {
    const thrown = Object.assign(new Error('new row violates check constraint'), {
      code: '23514',
      detail: 'Failing row contains (secret-leaf)',
      where: 'secret-leaf',
      table: 'tasks',
      constraint: 'tasks_result_check',
    });
    const error = mapPgError(thrown, 'testing');
    assert.equal(error.code, 'internal');
    assert.match(error.message, /tasks_result_check/);
    assert.doesNotMatch(allText(error), /secret-leaf/);
  });
});

function allText(error: ZkraftError): string {
  const { cause } = error as { cause?: Error };
  return [error.message, error.stack, cause?.message, cause?.stack, JSON.stringify(cause), cause?.cause].join('\n');
}
