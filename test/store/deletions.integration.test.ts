/** Tests the record of deleted tasks and trees, and what the migration derives for deletions that precede it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from 'pg';
import { type ListQuery, migrate, type Store } from '../../src/store/index.ts';
import { completed, sampleTask } from '../support/store-samples.ts';
import { addFinishedTasks, FIRST_TIME_MS } from './finished-tasks.ts';
import { databasePerTest, HOUR_MS } from './support.ts';

const DAY_MS = 24 * HOUR_MS;
/** The last schema version without the record. */
const UNRECORDED = { to: 8 };

let url: string;
let store: Store;
let client: Client;

databasePerTest((database) => {
  ({ url, store, client } = database);
});

const at = (ms: number): Date => new Date(FIRST_TIME_MS + ms);

async function completeFromMs(query: Partial<ListQuery> = {}, owner = 'anonymous'): Promise<number | undefined> {
  const time = await store.tasks.completeFrom(owner, { limit: 1, ...query });
  return time && time.getTime() - FIRST_TIME_MS;
}

async function remove(table: 'tasks' | 'batches', ms: number): Promise<void> {
  const { rows } = await client.query(`SELECT id FROM ${table} WHERE created_at = $1`, [at(ms)]);
  assert.ok(await store.tasks.deleteFinished('anonymous', rows[0].id, 'request'));
}

test('a deleted task or batch makes only the time ranges that contain it incomplete, and only for its owner', async () => {
  await addFinishedTasks(client, { to: 6, run: 2 }, { ms: `first * ${DAY_MS}` });
  assert.equal(await completeFromMs(), undefined);
  await remove('tasks', 4 * DAY_MS);
  await remove('batches', 2 * DAY_MS);
  for (const [query, expected] of [
    [{}, 4 * DAY_MS + 1],
    [{ createdAfter: at(4 * DAY_MS) }, 4 * DAY_MS + 1],
    [{ createdAfter: at(4 * DAY_MS + 1) }, undefined],
    [{ createdBefore: at(4 * DAY_MS) }, 2 * DAY_MS + 1],
    [{ createdBefore: at(2 * DAY_MS) }, undefined],
    [{ createdAfter: at(2 * DAY_MS + 1), createdBefore: at(4 * DAY_MS) }, undefined],
  ] as const)
    assert.equal(await completeFromMs(query), expected, JSON.stringify(query));
  assert.equal(await completeFromMs({}, 'other'), undefined);
});

test('deletions of one day widen its span in any order, also with the replica role', async () => {
  await addFinishedTasks(client, { to: 10 });
  for (const ms of [5, 7, 3]) await remove('tasks', ms);
  assert.deepEqual([await completeFromMs(), await completeFromMs({ createdBefore: at(4) })], [8, 4]);
  assert.equal(await completeFromMs({ createdBefore: at(3) }), undefined);
  await client.query('BEGIN; SET LOCAL session_replication_role = replica; DELETE FROM tasks; COMMIT');
  assert.equal(await completeFromMs(), 10);
});

test('the spans of old days become one for each owner, which still covers them', async () => {
  const owner = `CASE WHEN first = 0 THEN 'other' ELSE 'anonymous' END`;
  await addFinishedTasks(client, { to: 150, run: 200 }, { owner, ms: `(first - 150)::bigint * ${DAY_MS}` });
  await client.query('DELETE FROM tasks');
  assert.deepEqual([await store.tasks.pruneHistory(DAY_MS), await store.tasks.pruneHistory(DAY_MS)], [true, false]);
  assert.equal((await client.query('TABLE deleted_tasks')).rowCount, 2);
  assert.deepEqual([await completeFromMs(), await completeFromMs({}, 'other')], [1 - DAY_MS, 1 - 150 * DAY_MS]);
  assert.equal(await completeFromMs({ createdBefore: at(-100 * DAY_MS) }), -100 * DAY_MS);
});

test('the migration finds in the daily totals the last day whose tasks have been deleted', async () => {
  await migrate({ connectionString: url }, 'down', UNRECORDED);
  const owner = `(ARRAY['whole', 'pruned', 'midnight'])[first % 3 + 1]`;
  await addFinishedTasks(client, { to: 3 }, { owner });
  await client.query(`BEGIN; SET LOCAL session_replication_role = replica;
    UPDATE tasks SET completed_at = '2026-01-05T23:59:59.999Z'; COMMIT;
    INSERT INTO owner_usage VALUES ('whole', '2026-01-05', 1, 0, 0, 0), ('midnight', '2026-01-06', 1, 0, 0, 0),
      ('pruned', '2026-01-01', 5, 0, 0, 0), ('pruned', '2026-01-02', 0, 0, 1, 0), ('pruned', '2026-01-05', 1, 0, 0, 0),
      ('empty', '2026-01-01', 0, 1, 0, 0)`);
  await migrate({ connectionString: url }, 'up');
  const times = [];
  for (const name of ['whole', 'midnight', 'pruned', 'empty']) times.push(await completeFromMs({}, name));
  assert.deepEqual(times, [undefined, undefined, 2 * DAY_MS, DAY_MS]);
});

test('after the migration, tasks that are submitted on the day of an earlier deletion are complete', async () => {
  const cluster = await store.scheduling.claimCluster('cluster');
  const { task } = await store.tasks.insert(sampleTask('deleted'));
  await store.scheduling.project(cluster, 0, 1, [completed(task.id, 1)]);
  await migrate({ connectionString: url }, 'down', UNRECORDED);
  await store.tasks.deleteFinished(task.owner, task.id, 'request');
  await migrate({ connectionString: url }, 'up');
  const time = await store.tasks.completeFrom(task.owner, { limit: 1 });
  const { rows } = await client.query(`SELECT $1 <= now() + interval '2 ms' AS has_passed`, [time]);
  assert.equal(rows[0].has_passed, true);
});

test("an owner's last 10,000 deleted trees are known, also from before the migration", async () => {
  await migrate({ connectionString: url }, 'down', UNRECORDED);
  await client.query(`INSERT INTO audit (at, actor, action, target, request_id)
    SELECT now() - n * interval '1 s', CASE WHEN n > 10000 THEN 'bob' ELSE 'ann' END, 'tree.delete',
      lpad(n::text, 32, '0')::uuid, 'r' FROM generate_series(1, 10001) AS n`);
  await migrate({ connectionString: url }, 'up');
  const idOf = (n: number): string => `00000000-0000-0000-0000-${String(n).padStart(12, '0')}`;
  await client.query(`INSERT INTO trees (id, owner, public_leaves, prove_transitions, storage_bytes)
    VALUES ('${idOf(0)}', 'ann', false, false, 0); UPDATE trees SET deleted_at = now()`);
  const known = [];
  for (const n of [0, 9_999, 10_000, 10_001]) known.push(await store.tasks.isDeletedTree('ann', idOf(n)));
  assert.deepEqual(known, [true, true, false, false]);
  assert.equal(await store.tasks.isDeletedTree('bob', idOf(10_001)), true);
});
