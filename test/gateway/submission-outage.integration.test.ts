/** Tests that the diagnosis reports an error whenever PostgreSQL would not store a submission. */
import assert from 'node:assert/strict';
import { after, describe, type TestContext, test } from 'node:test';
import { Client as Pg } from 'pg';
import { createClient } from '../../src/client/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { Problem } from '../../src/gateway/diagnosis.ts';
import { HealthChecks } from '../../src/gateway/service-routes.ts';
import type { StoreOptions } from '../../src/store/index.ts';
import type { BlockingSession } from '../../src/store/tasks/trial-submission.ts';
import { createApiKey, openTestStore } from '../store/support.ts';
import { until } from '../support/polling.ts';
import { execute, NEEDS_SERVER, startTestPostgres } from '../support/postgres.ts';
import { gatewayOn } from './support.ts';

const postgres = await startTestPostgres();
after(() => postgres.stop());

/** Starts a gateway on a new database, and opens another session there. */
async function setUp(t: TestContext, options: StoreOptions = {}) {
  const connectionString = await postgres.createDatabase();
  const store = await openTestStore({ connectionString, ...options });
  const gateway = await gatewayOn(store, { authentication: { mode: 'keys', keys: [], lookup: store.keys } });
  const pg = new Pg({ connectionString, application_name: 'report' }).on('error', () => {});
  await pg.connect();
  t.after(async () => {
    await pg.end();
    await gateway.close();
    await store.close();
  });
  const adminKey = await createApiKey(store, 'admin', ['admin']);
  const problemOf = async (apiKey?: string) =>
    (await createClient({ url: gateway.url, apiKey }).health()).problems.find(
      ({ code, severity }) => code === 'submissions_failing' && severity === 'error',
    );
  return { connectionString, store, pg, adminKey, problemOf };
}

describe('an outage of submissions', { ...NEEDS_SERVER, concurrency: 3 }, () => {
  for (const lock of ['tasks', 'owner_storage IN SHARE MODE', 'idempotency_keys IN EXCLUSIVE MODE']) {
    test(`LOCK ${lock} is an error that names the session, and the command ends it`, async (t) => {
      const { connectionString, pg, adminKey, problemOf } = await setUp(t);
      const { rows } = await pg.query('SELECT pg_backend_pid() AS pid');
      await pg.query(`BEGIN; LOCK zkraft.${lock} /* private value */`);
      // Each health check stores a trial submission. On a stalled machine, that can time out before the gateway has found
      // the locking session. The assertions therefore use the response that named it, instead of asking again.
      let problem: Problem | undefined;
      let brief: Problem | undefined;
      await until(async () => {
        [problem, brief] = await Promise.all([problemOf(adminKey), problemOf()]);
        return problem?.command !== undefined;
      }, 'the blocker is found');
      assert.match(problem?.detail ?? '', new RegExp(`PID ${rows[0].pid} .*report.* \\d+ s.* ${lock.split(' ')[0]} `));
      assert.doesNotMatch(JSON.stringify(problem), /private value/);
      assert.deepEqual([brief?.summary, brief?.detail, brief?.command], [problem?.summary, undefined, undefined]);
      await execute(connectionString, problem?.command?.split("'")[1] ?? '');
      await until(async () => (await problemOf()) === undefined, 'the error has ended');
    });
  }

  test('the blocking session is found although the pool has no free connection', async (t) => {
    const { store, pg } = await setUp(t, { maxConnections: 1, statementTimeoutMs: 120_000 });
    await pg.query('BEGIN; LOCK zkraft.tasks IN SHARE MODE');
    const occupant = store.trySubmission(() => {});
    const WAITING = `SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))`;
    await until(async () => (await pg.query(WAITING)).rowCount === 1, 'the only connection waits for the lock');
    const reports: BlockingSession[][] = [];
    // This trial waits for a connection, and may time out.
    const trial = store.trySubmission((sessions) => reports.push(sessions)).catch(() => {});
    await until(() => reports.length > 0, 'the blocking sessions are reported');
    await pg.query('ROLLBACK');
    await Promise.all([occupant, trial]);
    assert.equal(reports[0]?.[0]?.application, 'report');
  });

  test('any error of the insert is reported, and a trial that succeeds leaves no row', async (t) => {
    const { store, pg, adminKey, problemOf } = await setUp(t);
    await pg.query('ALTER TABLE zkraft.task_inputs ADD CONSTRAINT broken CHECK (false)');
    await until(async () => /task_inputs, broken/.test((await problemOf(adminKey))?.detail ?? ''));
    await pg.query('ALTER TABLE zkraft.task_inputs DROP CONSTRAINT broken');
    await store.trySubmission(() => {});
    for (const table of ['tasks', 'batches', 'data_keys', 'idempotency_keys', 'task_counts'])
      assert.equal((await pg.query(`SELECT FROM zkraft.${table}`)).rowCount, 0, table);
  });
});

test('a trial that fails without a blocking session is no outage if a submission was stored meanwhile', async () => {
  for (const isStored of [true, false]) {
    const trySubmission = () => Promise.reject(new ZkraftError('overloaded', 'the pool is busy'));
    const options = { health: { trySubmission }, logger: silentLogger };
    const checks = new HealthChecks(options as never, undefined as never, false);
    const outage = checks.checkSubmissions();
    if (isStored) checks.recordSubmission();
    assert.equal((await outage) === undefined, isStored);
  }
});
