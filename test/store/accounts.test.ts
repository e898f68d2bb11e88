/** Tests that the accounts by worker, pool and circuit agree with the owners' usage, and stay bounded. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from 'pg';
import { DAILY_WORKERS_MAX } from '../../src/store/admin/accounts.ts';
import type { Store, TaskProjection } from '../../src/store/index.ts';
import { assigned, completed, pending, sampleTask } from '../support/store-samples.ts';
import { databasePerTest } from './support.ts';

const CLUSTER = { clusterId: 'cluster', generation: 1 };
const ALWAYS = { from: '2000-01-01', to: '2999-01-01' };
let store: Store;
let client: Client;
let cursor: number;

databasePerTest(async (database) => {
  ({ store, client } = database);
  await store.scheduling.claimCluster(CLUSTER.clusterId);
  cursor = 0;
});

const project = (...rows: TaskProjection[]) => store.scheduling.project(CLUSTER, cursor, ++cursor, rows);
const totals = async (group: 'worker' | 'pool' | 'circuit') =>
  (await store.accounts.totals(group, ALWAYS)).map(Object.values);

test("two owners' circuits with the same ID have separate accounts", async () => {
  for (const owner of ['ann', 'bob']) {
    const circuitDigest = await store.artifacts.blobs.put(Buffer.from(owner));
    await client.query(
      `INSERT INTO circuit_versions (digest, owner, circuit_id, manifest) VALUES (decode($1, 'hex'), $2, 'login', $3)`,
      [circuitDigest, owner, { circuitId: 'login', owner }],
    );
    const { id } = (await store.tasks.insert(sampleTask(owner, { owner, circuitId: 'login', circuitDigest }))).task;
    await project({ ...completed(id, 2), holderId: 'w', provingMs: 1_000 });
  }
  assert.deepEqual(await totals('circuit'), [
    ['ann/login', 1, 0, 1],
    ['bob/login', 1, 0, 1],
  ]);
});

test('each attempt counts once for its worker, pool and circuit, as it does for its owner', async () => {
  const insert = async (seed: string, circuitId: string) =>
    (await store.tasks.insert(sampleTask(seed, { circuitId }))).task.id;
  const [a, b] = [await insert('a', 'one'), await insert('b', 'two')];
  const [big, small] = [{ holderId: 'big', holderPool: 'gpu' }, { holderId: 'small' }];
  const interrupted = [
    { ...pending(a, 2), ...small, provingMs: 1_000, hasFailed: true },
    { ...pending(b, 2), ...big, provingMs: 2_000 },
  ];
  await project(assigned(a, 1), assigned(b, 1));
  await project(...interrupted);
  await project(...interrupted);
  await project({ ...completed(a, 4), ...big, provingMs: 4_000 }, { ...assigned(b, 3), ...big });
  await store.scheduling.addPresence(CLUSTER.clusterId, [{ workerId: 'big', pool: 'gpu', connectedMs: 9_000 }]);
  await store.scheduling.addPresence('another cluster', [{ workerId: 'small', connectedMs: 9_000 }]);
  await client.query('DELETE FROM tasks');

  assert.deepEqual(await totals('worker'), [
    ['big', 1, 0, 6, 9],
    ['small', 0, 1, 1, 0],
  ]);
  assert.deepEqual(await totals('pool'), [
    ['gpu', 1, 0, 6, 9],
    ['(none)', 0, 1, 1, 0],
  ]);
  assert.deepEqual(await totals('circuit'), [
    ['one', 1, 1, 5],
    ['two', 0, 0, 2],
  ]);
  const { proofs, proving_seconds: seconds } = await store.owners.usage('alice', ALWAYS);
  assert.deepEqual([proofs, seconds], [1, 7]);
});

test('the least busy workers that have left are merged within their pools, and old days are pruned', async () => {
  const workers = Array.from({ length: DAILY_WORKERS_MAX + 100 }, (_, i) => ({
    workerId: `w${i}`,
    pool: `p${i % 2}`,
    connectedMs: 1_000 * (i + 1),
  }));
  await store.scheduling.addPresence(CLUSTER.clusterId, workers);
  const byPool = await totals('pool');
  for (let i = 0; i < 2; i++) await store.scheduling.mergeWorkers(['w0']);
  const named = new Map((await totals('worker')).map(([name, ...counts]) => [name, counts.at(-1)]));
  assert.deepEqual(
    [named.size, named.get('w0'), named.has('w99'), named.get('w100'), named.get('(merged)')],
    [DAILY_WORKERS_MAX + 2, 1, false, 101, (100 * 101) / 2 - 1],
  );
  assert.deepEqual(await totals('pool'), byPool);

  await client.query(
    `UPDATE worker_usage SET day = day - 9; INSERT INTO circuit_usage VALUES (current_date - 9, 'c', 1, 0, 1)`,
  );
  while (await store.tasks.pruneHistory(86_400_000));
  assert.deepEqual([await totals('worker'), await totals('circuit')], [[], []]);
});
