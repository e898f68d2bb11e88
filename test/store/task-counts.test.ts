/** Tests the maintained counts of unfinished tasks, and the queue samples that follow from them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from 'pg';
import type { Store, TaskProjection } from '../../src/store/index.ts';
import { NEEDS_SERVER } from '../support/postgres.ts';
import { assigned, completed, pending, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { databasePerTest } from './support.ts';
import { MISCOUNTED_TASKS } from './task-counts.ts';

const CLUSTER = { clusterId: 'cluster', generation: 1 };
let store: Store;
let client: Client;
let cursor: number;

databasePerTest(async (database) => {
  ({ store, client } = database);
  await store.scheduling.claimCluster(CLUSTER.clusterId);
  cursor = 0;
});

const insert = async (seed: string, owner = 'alice') => (await store.tasks.insert(sampleTask(seed, { owner }))).task.id;
const project = (...rows: TaskProjection[]) => store.scheduling.project(CLUSTER, cursor, ++cursor, rows);
const sample = () => store.monitoring.sampleQueue(CLUSTER.clusterId);
const rowsOf = async (text: string) => (await client.query({ text, rowMode: 'array' })).rows;
const counts = () => rowsOf('SELECT owner, pending, running FROM task_counts ORDER BY 1, 2');

test('the counts follow every change of a task, and a sample holds until the counts change', async () => {
  const [a, b, c] = [await insert('a'), await insert('b'), await insert('c', 'bob')];
  await store.batches.insertBatch(sampleBatch('batch', [0, 1, 2]));
  await project(assigned(a, 1), assigned(b, 1), assigned(c, 1));
  await project(pending(a, 2), completed(c, 2));
  await sample();
  assert.deepEqual(await counts(), [['alice', 4, 1]]);

  await client.query(`UPDATE queue_samples SET bucket = bucket - interval '20 minutes'`);
  await sample();
  assert.deepEqual(
    await rowsOf(`SELECT DISTINCT owner FROM queue_samples WHERE bucket > now() - interval '10 minutes'`),
    [['']],
  );
  const { points } = await store.monitoring.statistics('alice', 10, 90);
  assert.deepEqual(
    points.flatMap((point) => (point.pending === null ? [] : [point.pending, point.running])),
    [4, 1],
  );

  const age = async () => (await store.scheduling.countPending())[0]?.ageMs;
  await client.query(`UPDATE tasks SET created_at = now() + interval '1 hour' WHERE status = 'pending'`);
  assert.ok(Number(await age()) < 0, 'recent tasks have their exact age');
  await client.query(`UPDATE tasks SET created_at = now() - interval '1 hour' WHERE id = $1`, [a]);
  assert.equal(await age(), 5_000);

  await client.query('DELETE FROM batches');
  await client.query('SET session_replication_role = replica; DELETE FROM tasks WHERE worker_id IS NOT NULL');
  assert.deepEqual(await counts(), [['alice', 1, 0]]);
});

test(
  'an open transaction blocks neither other writers of its counts nor the sample, which merges the rows later',
  NEEDS_SERVER,
  async () => {
    const [a, b] = [await insert('a'), await insert('b')];
    await client.query('BEGIN');
    await client.query('DELETE FROM tasks WHERE id = $1', [a]);
    await project(assigned(b, 1));
    await insert('c');
    await sample();
    await client.query('COMMIT');
    assert.equal((await counts()).length, 2);
    assert.deepEqual(await rowsOf(MISCOUNTED_TASKS), []);
    await sample();
    assert.deepEqual(await counts(), [['alice', 1, 1]]);
  },
);
