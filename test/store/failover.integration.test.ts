/** The store on a real primary with a standby, through a multi-host URL. */
import assert from 'node:assert/strict';
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, type TestContext, test } from 'node:test';
import { dumpDatabase, restoreDatabase } from '../../src/backup/database.ts';
import { migrate, newApiKey, type Store, withConnection } from '../../src/store/index.ts';
import { ReplicatedPostgres } from '../support/network/replicated-postgres.ts';
import { until } from '../support/polling.ts';
import { execute } from '../support/postgres.ts';
import { sampleBatch, sampleTask } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { eventually, openTestStore } from './support.ts';

const unavailable = { code: 'database_unavailable' };
const WAITING_FOR_STANDBY = `FROM pg_stat_activity WHERE wait_event = 'SyncRep'`;

describe('a primary with a synchronous standby', () => {
  const closed = new AbortController();
  let postgres: ReplicatedPostgres;

  before(async () => {
    const dir = temporaryDirectory('failover');
    chmodSync(dir, 0o755);
    postgres = new ReplicatedPostgres(dir, closed.signal);
    await postgres.start();
    await migrate(postgres.url, 'up');
  });
  after(async () => {
    closed.abort();
    await postgres.kill();
    await postgres.remove();
  });

  const open = async (t: TestContext): Promise<Store> => {
    const store = await openTestStore({ connectionString: postgres.url });
    t.after(() => store.close());
    return store;
  };
  const onPrimary = (sql: string) => execute(postgres.connectionString, sql);
  const commitWaits = () => until(async () => (await onPrimary(`SELECT ${WAITING_FOR_STANDBY}`)).length > 0);

  test('queries, notifications, migrations, dumps and restores move to the promoted standby, and the error until then explains each host', async (t) => {
    const store = await open(t);
    const notified: string[] = [];
    store.scheduling.onInserted((lanes = []) => notified.push(...lanes.map(({ owner }) => owner)));
    const { task } = await store.tasks.insert(sampleTask('before'));
    await postgres.primary.kill();
    await eventually(() =>
      assert.rejects(store.ping(), {
        ...unavailable,
        message: /host 1: the server cannot be reached \(\w+\); host 2: the server is a standby/,
      }),
    );
    await postgres.promote();
    await postgres.rebuildStandby();
    assert.equal((await store.tasks.find('alice', task.id))?.status, 'pending');
    await eventually(async () => {
      await store.tasks.insert(sampleTask('after', { owner: 'bob', fresh: true }));
      assert.ok(notified.includes('bob'));
    });
    // The first host is now a standby, on which this would fail.
    await migrate(postgres.url, 'up');
    const file = join(temporaryDirectory('failover-dump'), 'dump');
    const options = { database: { connectionString: postgres.url }, file, env: process.env };
    const dump = await dumpDatabase(options);
    const restored = await restoreDatabase({
      ...options,
      pgDumpMajor: Number.parseInt(dump.pgDumpVersion, 10),
      replace: true,
    });
    assert.deepEqual(restored.tasks, dump.tasks);
  });

  test('a frozen primary is abandoned, and is not used again when it resumes and still accepts writes [mutant:former-primary-chosen]', async (t) => {
    const store = await open(t);
    await store.ping();
    const frozen = postgres.primary;
    frozen.pause();
    // The test store has no effective timeout, so only the discovery of the new primary can end this query.
    const stuck = assert.rejects(store.ping(), { ...unavailable, message: /another server has become the primary/ });
    await postgres.promote();
    await stuck;
    await store.ping();

    frozen.resume();
    await postgres.primary.stop();
    await eventually(() => assert.rejects(store.ping(), { ...unavailable, message: /is a former primary/ }));
    await postgres.primary.start();
    // A new process has seen neither server, and must choose correctly in either order.
    for (const url of [postgres.url, postgres.url.replace(/@(.*),(.*)\//, '@$2,$1/')]) {
      const { rows } = await withConnection({ connectionString: url }, 'testing', (_, client) =>
        client.query('SHOW data_directory'),
      );
      assert.equal(rows[0].data_directory, postgres.dataDir);
    }
    await postgres.rebuildStandby();
  });

  test('a commit waits for the standby even if the default is local, and fails if the wait is cancelled [mutant:cancelled-wait-acknowledged]', async (t) => {
    await onPrimary('ALTER ROLE zkraft SET synchronous_commit = local');
    const store = await open(t);
    await store.tasks.insert(sampleTask('first'));
    t.after(await postgres.holdReplication());
    for (const more of [{}, { idempotencyKey: 'key' }]) {
      const rejected = assert.rejects(store.tasks.insert(sampleTask('cancelled', { fresh: true, ...more })), {
        ...unavailable,
        message: /standby has not confirmed the commit/,
      });
      await Promise.race([commitWaits(), rejected]);
      await onPrimary(`SELECT pg_cancel_backend(pid) ${WAITING_FOR_STANDBY}`);
      await rejected;
    }
  });

  test('the diagnosis sees that commits wait for the standby', async (t) => {
    const store = await open(t);
    const awaitsStandby = async () => (await store.monitoring.healthFacts(false, true)).awaitsStandby;
    assert.equal(await awaitsStandby(), false);
    const release = await postgres.holdReplication();
    const reported = store.monitoring.report({ role: 'gateway', name: 'g', certificates: [] });
    await until(awaitsStandby, 'the wait is seen').finally(release);
    await reported;
  });

  test('a repeated request is not acknowledged before the standby has the original [mutant:repeat-not-replicated]', async (t) => {
    const store = await open(t);
    const by = { actor: 'test', requestId: 'test' };
    const key = await store.keys.create({ name: 'alice', hash: newApiKey().hash, scopes: ['read'] }, by);
    const { task } = await store.tasks.insert(sampleTask('to cancel'));
    const { batch } = await store.batches.insertBatch(sampleBatch('to cancel', [0]));
    const keyed = sampleTask('keyed', { idempotencyKey: 'repeated' });
    const requests: Record<string, () => Promise<unknown>> = {
      task: () => store.tasks.insert(sampleTask('repeated')),
      'task over quota': () => store.tasks.findSameTask(sampleTask('repeated')),
      'keyed task': () => store.tasks.insert(keyed),
      'keyed task over quota': () => store.tasks.findByIdempotencyKey('alice', 'repeated', keyed.contentHash),
      batch: () => store.batches.insertBatch(sampleBatch('repeated', [0])),
      'batch over quota': () => store.batches.findSameBatch(sampleBatch('repeated', [0])),
      cancellation: () => store.tasks.requestCancel('alice', task.id, 'test'),
      'batch cancellation': () => store.batches.cancelBatch('alice', batch.id, 'test'),
      revocation: () => store.keys.revoke(key.id, by),
      "the leader's cursor": () => store.scheduling.claimCluster('cluster'),
    };
    for (const [name, request] of Object.entries(requests)) {
      await request();
      // The store cannot tell whether the original was replicated, so it must wait in either case.
      const resume = await postgres.holdReplication();
      let isAcknowledged = false;
      const repeated = request().then(() => {
        isAcknowledged = true;
      });
      await until(async () => isAcknowledged || (await onPrimary(`SELECT ${WAITING_FOR_STANDBY}`)).length > 0);
      const wasAcknowledged = isAcknowledged;
      resume();
      assert.equal(wasAcknowledged, false, name);
      await repeated;
    }
  });
});
