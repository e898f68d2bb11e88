/** Tests retention under a wrong clock. A step of the clock is simulated by moving every stored time the other way. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from 'pg';
import { ClockHistory } from '../../src/store/clock.ts';
import { prune, type Store } from '../../src/store/index.ts';
import { completed, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { databasePerTest, HOUR_MS } from './support.ts';

const CLUSTER = { clusterId: 'b0a9c1de-0000-4000-8000-000000000003', generation: 1 };
const DAY_MS = 24 * HOUR_MS;
const YEAR_MS = 365 * DAY_MS;

let [url, store, client] = [] as unknown as [string, Store, Client];
let [monotonicMs, cursor] = [0, 0];
let history: ClockHistory;
const startProcess = () =>
  new ClockHistory(
    async (text, values = []) => (await client.query(text, [...values])).rows,
    () => monotonicMs,
  );

databasePerTest(async (database) => {
  ({ url, store, client } = database);
  await store.scheduling.claimCluster(CLUSTER.clusterId);
  // The test changes immutable rows, and inserts rows without their parents.
  await client.query('SET session_replication_role = replica');
  [history, cursor] = [startProcess(), 0];
  await history.record();
});

/** Steps the clock forward by `ms`, without a reading. */
async function step(ms: number): Promise<void> {
  const { rows } = await client.query(`
    SELECT format('UPDATE %I SET %s', table_name, string_agg(format('%1$I = %1$I - interval ''${ms / 1_000} s''', column_name), ','))
    FROM information_schema.columns
    WHERE table_schema = current_schema() AND data_type = 'timestamp with time zone' AND table_name <> 'clock_history'
    GROUP BY table_name`);
  for (const { format } of rows) await client.query(format);
  await client.query(`
    CREATE TEMP TABLE moved AS SELECT offset_s - ${ms / 1_000}, steady_at FROM clock_history;
    DELETE FROM clock_history; INSERT INTO clock_history TABLE moved; DROP TABLE moved`);
}

/** Lets time pass while the network runs. */
async function pass(ms: number): Promise<void> {
  monotonicMs += ms;
  await step(ms);
  await history.record();
}

/** Adds rows that expire to each table. */
async function addRows(name: string): Promise<void> {
  const { task } = await store.tasks.insert(sampleTask(name));
  const { batch } = await store.batches.insertBatch(sampleBatch(name, [0]));
  const [item] = (await client.query('SELECT id FROM tasks WHERE batch_id = $1', [batch.id])).rows;
  const times = { startedAtMs: Date.now(), completedAtMs: Date.now() };
  cursor += 1;
  const rows = [task.id, item.id].map((id) => completed(id, cursor, times));
  await store.scheduling.project(CLUSTER, cursor - 1, cursor, rows);
  await client.query(`
    INSERT INTO uploads (id, owner, digest) VALUES (gen_random_uuid(), '${name}', sha256(''));
    INSERT INTO api_keys (id, name, hash, scopes, revoked_at) VALUES (gen_random_uuid(), '${name}', sha256('${name}'), '{read}', now());
    INSERT INTO task_statistics VALUES ('${name}', now(), 1, 0, 0, 0);
    INSERT INTO webhooks VALUES ('${task.id}', '${name}', NULL, '', '{}', '', false, 0);
    INSERT INTO webhook_deliveries (id, webhook_id, owner, body, status, next_attempt_at, finished_at)
    VALUES (gen_random_uuid(), '${task.id}', '${name}', '', 'failed', NULL, now());
    INSERT INTO circuit_registrations (id, owner, circuit_id, actor, request_id, request, validation_hash, status, finished_at)
    VALUES (gen_random_uuid(), '${name}', 'c', '${name}', 'r', '{}', sha256(''), 'cancelled', now());
    INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, retired_at)
    VALUES (sha256('${name}'), '', 'c', '{"circuitId": "c"}', now());
    INSERT INTO trees (id, owner, public_leaves, prove_transitions, version, storage_bytes)
    VALUES ('${task.id}', '${name}', false, false, 1, 9999);
    INSERT INTO tree_versions (tree_id, version, size, root, change_type, change_count, sequence, needs_proof, pages)
    SELECT '${task.id}', generate_series(0, 1), 0, '', 'append', 0, 0, false, '{}'`);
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

/** Runs all cleanup with a retention of about a day, and asserts whether each table still has rows. */
async function assertAfterCleanup(expected: 'kept' | 'deleted'): Promise<void> {
  await store.resetFutureTimes();
  await store.tasks.eraseInputs(DAY_MS);
  await store.tasks.pruneFinished(DAY_MS);
  await prune(
    { connectionString: url },
    { retentionMs: DAY_MS, actor: 'a', requestId: 'r', signal: AbortSignal.any([]) },
  );
  await store.tasks.pruneHistory(DAY_MS);
  await store.uploads.removeUnused();
  await store.notifications.webhooks.prune(DAY_MS);
  await store.artifacts.registrations.prune(DAY_MS);
  await store.artifacts.circuits.releaseFiles(DAY_MS);
  await store.trees.prune({ versionsKept: 1, versionRetentionMs: DAY_MS });
  await store.scheduling.leaderStatus.sampleQueue(CLUSTER.clusterId);
  const actual: Record<string, string> = {};
  for (const table of TABLES)
    actual[table] = (await client.query(`SELECT FROM ${table}`)).rowCount ? 'kept' : 'deleted';
  assert.deepEqual(actual, Object.fromEntries(TABLES.map((table) => [table, expected])));
}

async function assertKeptForADay(): Promise<void> {
  await assertAfterCleanup('kept');
  await pass(23 * HOUR_MS);
  await assertAfterCleanup('kept');
  await pass(3 * HOUR_MS);
  await assertAfterCleanup('deleted');
}

test('a clock that jumps ahead by a year shortens no retention, even if all processes restart [mutant:cleanup-trusts-clock]', async () => {
  await addRows('ann');
  await step(YEAR_MS);
  await assertAfterCleanup('kept');
  await store.notifications.events.prune(DAY_MS);
  assert.equal((await client.query('SELECT FROM events')).rowCount, 3);
  history = startProcess();
  await history.record();
  await assertKeptForADay();
});

for (const [title, errorMs] of [
  ['ahead', YEAR_MS],
  ['behind', -YEAR_MS],
] as const) {
  test(`rows that were written while the clock was a year ${title} are kept for their retention period after the correction`, async () => {
    await step(errorMs);
    await history.record();
    await addRows('ann');
    await step(-errorMs);
    await history.record();
    await assertKeptForADay();
  });
}

test('an outage does not delay the expiry of the rows that are written after it', async () => {
  await step(YEAR_MS);
  history = startProcess();
  await history.record();
  await addRows('ann');
  await assertKeptForADay();
});

test('several processes count the same time once', async () => {
  const other = startProcess();
  await other.record();
  await addRows('ann');
  await step(YEAR_MS);
  await pass(20 * HOUR_MS);
  await other.record();
  await assertAfterCleanup('kept');
});

test('a jump of the clock does not use up the retry period of a delivery', async () => {
  await client.query(
    `INSERT INTO webhook_deliveries (id, webhook_id, owner, body) VALUES (gen_random_uuid(), gen_random_uuid(), 'ann', '')`,
  );
  await step(YEAR_MS);
  await pass(2 * HOUR_MS);
  const [lease] = await store.notifications.queue.lease([], 1, HOUR_MS, DAY_MS);
  assert.equal(Math.round((lease?.ageMs ?? 0) / HOUR_MS), 2);
});
