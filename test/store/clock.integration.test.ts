/** Tests that retention is in calendar time, and pauses. The database's clock is advanced by moving every stored time back. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { Client } from 'pg';
import { prune, type Store } from '../../src/store/index.ts';
import { gatewayOn } from '../gateway/support.ts';
import { until } from '../support/polling.ts';
import { completed, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { databasePerTest, HOUR_MS } from './support.ts';

const CLUSTER = { clusterId: 'b0a9c1de-0000-4000-8000-000000000003', generation: 1 };
const DAY_MS = 24 * HOUR_MS;
const YEAR_MS = 365 * DAY_MS;

let [url, store, client] = [] as unknown as [string, Store, Client];

databasePerTest(async (database) => {
  ({ url, store, client } = database);
  await store.scheduling.claimCluster(CLUSTER.clusterId);
  // The test changes immutable rows, and inserts rows without their parents.
  await client.query('SET session_replication_role = replica');
});

/** Makes all rows older by `ms`. */
async function age(ms: number): Promise<void> {
  const { rows } = await client.query(`
    SELECT format('UPDATE %I SET %s', table_name, string_agg(format('%1$I = %1$I - interval ''${ms / 1_000} s''', column_name), ','))
    FROM information_schema.columns
    WHERE table_schema = current_schema() AND data_type = 'timestamp with time zone' AND is_updatable = 'YES'
    GROUP BY table_name`);
  for (const { format } of rows) await client.query(format);
}

/** Adds rows that expire to each table. */
async function addRows(name: string): Promise<void> {
  const { task } = await store.tasks.insert(sampleTask(name));
  const { batch } = await store.batches.insertBatch(sampleBatch(name, [0]));
  const [item] = (await client.query('SELECT id FROM tasks WHERE batch_id = $1', [batch.id])).rows;
  const times = { startedAtMs: Date.now(), completedAtMs: Date.now() };
  const rows = [task.id, item.id].map((id) => completed(id, 1, times));
  await store.scheduling.project(CLUSTER, 0, 1, rows);
  await client.query(`
    INSERT INTO uploads (id, owner, digest) VALUES (gen_random_uuid(), '${name}', sha256(''));
    INSERT INTO api_keys (id, name, hash, scopes, expires_at) VALUES (gen_random_uuid(), '${name}', sha256('${name}'), '{read}', now() + interval '1 s');
    INSERT INTO task_statistics VALUES ('${name}', now(), 1, 0, 0, 0);
    INSERT INTO webhooks VALUES ('${task.id}', '${name}', NULL, NULL, '', '{}', '', false, 0);
    INSERT INTO webhook_deliveries (id, webhook_id, owner, body, status, next_attempt_at, finished_at)
    VALUES (gen_random_uuid(), '${task.id}', '${name}', '', 'failed', NULL, now());
    INSERT INTO circuit_registrations (id, owner, circuit_id, actor, request_id, request, validation_hash, status, finished_at)
    VALUES (gen_random_uuid(), '${name}', 'c', '${name}', 'r', '{}', sha256(''), 'cancelled', now());
    INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, retired_at)
    VALUES (sha256('${name}'), '', 'c', '{"circuitId": "c"}', now());
    INSERT INTO trees (id, owner, public_leaves, prove_transitions, version, storage_bytes)
    VALUES ('${task.id}', '${name}', false, false, 1, 9999);
    INSERT INTO tree_versions (tree_id, version, size, member_count, root, change_type, change_count, sequence, needs_proof, pages)
    SELECT '${task.id}', generate_series(0, 1), 0, 0, '', 'append', 0, 0, false, '{}'`);
}

const TABLES = [
  'tasks WHERE batch_id IS NULL',
  'batches',
  'task_inputs',
  `audit WHERE action = 'task.submit'`,
  'uploads',
  'api_keys',
  'task_statistics',
  'webhook_deliveries',
  'circuit_registrations',
  'circuit_versions WHERE has_files',
  'tree_versions WHERE version = 0',
];

const count = async (table: string): Promise<number> => (await client.query(`SELECT FROM ${table}`)).rows.length;

async function tablesWithRows(): Promise<string[]> {
  const tables = [];
  for (const table of TABLES) if ((await count(table)) > 0) tables.push(table);
  return tables;
}

const pruneAfterADay = () =>
  prune({ connectionString: url }, { retentionMs: DAY_MS, actor: 'a', requestId: 'r', signal: AbortSignal.any([]) });

/** Starts a gateway, and returns a function that waits for a whole round of its cleanup. */
async function startCleanup(t: TestContext, time = store.time) {
  const purge = t.mock.method(store.trees, 'purge');
  const gateway = await gatewayOn(store, {
    artifacts: store.artifacts,
    health: { ...store, time },
    'trees.version_retention': DAY_MS,
    treeLimits: { versionsKept: 1 },
    maintenanceIntervalMs: 5,
  });
  const round = async (): Promise<void> => {
    const earlier = purge.mock.callCount();
    await until(() => purge.mock.callCount() > earlier + 1);
  };
  return { round, [Symbol.asyncDispose]: gateway.close };
}

test('the first run after an outage deletes what has expired in calendar time, and nothing else', async (t) => {
  await addRows('ann');
  const afterOutage = async (ms: number): Promise<string[]> => {
    await age(ms);
    await using cleanup = await startCleanup(t);
    await cleanup.round();
    return await tablesWithRows();
  };
  const afterADay = [
    'tasks WHERE batch_id IS NULL',
    'batches',
    `audit WHERE action = 'task.submit'`,
    'api_keys',
    'webhook_deliveries',
  ];
  assert.deepEqual(
    await afterOutage(23 * HOUR_MS),
    TABLES.filter((table) => !table.endsWith('has_files')),
  );
  assert.deepEqual(await afterOutage(3 * HOUR_MS), afterADay);
  assert.deepEqual(await afterOutage(5 * YEAR_MS), []);
});

test('after a shared clock jumps ahead, a gateway deletes nothing by age, but still removes deleted trees', async (t) => {
  await addRows('ann');
  await using cleanup = await startCleanup(t, async () => Date.now());
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 6 * YEAR_MS);
  await cleanup.round();
  await age(6 * YEAR_MS);
  await client.query(`INSERT INTO trees (id, owner, public_leaves, prove_transitions, storage_bytes, deleted_at)
    VALUES (gen_random_uuid(), 'ann', false, false, 0, now())`);
  await cleanup.round();
  assert.deepEqual([await tablesWithRows(), await count('events'), await count('trees')], [TABLES, 3, 1]);
});

test("prune counts calendar time, and refuses to run while its host's clock differs from the database's", async (t) => {
  await addRows('ann');
  await age(25 * HOUR_MS);
  const { now } = Date;
  const wrong = t.mock.method(Date, 'now', () => now() - HOUR_MS);
  await assert.rejects(pruneAfterADay(), { code: 'clock_skew' });
  wrong.mock.restore();
  assert.equal((await pruneAfterADay()).tasks, 2);
});

test('audit rows that are dated in the future do not hold back later rows', async () => {
  await client.query(`
    INSERT INTO audit (at, actor, action, target, request_id)
    SELECT now() + CASE WHEN n <= 200 THEN interval '1 year' ELSE interval '-2 days' END, 'ann', 'task.submit', 't', 'r'
    FROM generate_series(1, 201) AS n`);
  assert.equal((await pruneAfterADay()).auditRows, 1);
});
