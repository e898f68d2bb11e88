/** Tests that pruning deletes only old, finished records. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Client } from 'pg';
import { type Pruned, prune, type Store } from '../../src/store/index.ts';
import { completed, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { databasePerTest } from './support.ts';

const CLUSTER = { clusterId: 'b0a9c1de-0000-4000-8000-000000000002', generation: 1 };
const DAY_MS = 86_400_000;

describe('prune', () => {
  let url: string;
  let store: Store;
  let client: Client;

  databasePerTest(async (database) => {
    ({ url, store, client } = database);
    await store.scheduling.claimCluster(CLUSTER.clusterId);
  });

  const pruneAfter = (days: number, signal = new AbortController().signal): Promise<Pruned> =>
    prune(
      { connectionString: url },
      { before: new Date(Date.now() - days * DAY_MS), actor: 'operator', requestId: 'r1', signal },
    );
  const count = async (table: string): Promise<number> =>
    (await client.query(`SELECT count(*)::int AS rows FROM ${table}`)).rows[0].rows;
  const insert = async (seed: string) => (await store.tasks.insert(sampleTask(seed))).task.id;
  const endAt = (cursor: number, ids: readonly string[], days: number) => {
    const completedAtMs = Date.now() - days * DAY_MS;
    const rows = ids.map((id) => completed(id, cursor, { startedAtMs: completedAtMs - 1, completedAtMs }));
    return store.scheduling.project(CLUSTER, cursor - 1, cursor, rows);
  };
  /** Moves the creation time of all tasks and batches back by 100 days. */
  const age = async () => {
    await client.query('ALTER TABLE tasks DISABLE TRIGGER tasks_check_update');
    for (const table of ['tasks', 'batches'])
      await client.query(`UPDATE ${table} SET created_at = created_at - interval '100 days'`);
    await client.query('ALTER TABLE tasks ENABLE TRIGGER tasks_check_update');
  };

  test('prune deletes tasks and batches that finished before the cutoff, with their inputs', async () => {
    const old = await insert('old');
    const pending = await insert('pending');
    const recent = await insert('ended lately');
    const { batch: storedBatch } = await store.batches.insertBatch(sampleBatch('batch', [0, 1]));
    const items = (await client.query('SELECT id FROM tasks WHERE batch_id = $1', [storedBatch.id])).rows.map(
      ({ id }) => id,
    );
    await endAt(1, [old, ...items], 95);
    await endAt(2, [recent], 3);
    await age();
    const young = await insert('submitted today');

    assert.deepEqual(await pruneAfter(90), { tasks: 3, batches: 1, auditRows: 0 });
    const { rows } = await client.query('SELECT id FROM tasks ORDER BY created_at, id');
    assert.deepEqual(rows.map(({ id }) => id).sort(), [pending, recent, young].sort());
    assert.deepEqual([await count('task_inputs'), await count('task_events')], [3, 0]);
    const audited = await client.query(`SELECT detail FROM audit WHERE action = 'task.prune'`);
    assert.equal(audited.rows[0].detail.tasks, 3);
    assert.deepEqual(await pruneAfter(90), { tasks: 0, batches: 0, auditRows: 0 });
  });

  test('prune deletes old audit rows about tasks and keeps all others', async () => {
    await insert('one');
    await client.query(
      `INSERT INTO audit (actor, action, target, request_id) VALUES ('ann', 'key.create', 'k1', 'r0')`,
    );
    await client.query('ALTER TABLE audit DISABLE TRIGGER audit_reject_update');
    await client.query(`UPDATE audit SET at = at - interval '100 days'`);
    await insert('two');
    assert.equal((await pruneAfter(90)).auditRows, 1);
    assert.equal(await count(`audit WHERE action = 'task.submit'`), 1);
    assert.equal(await count(`audit WHERE action = 'key.create'`), 1, 'audit rows about API keys should be kept');
  });

  test('rows deleted before a prune is aborted stay deleted, and the next prune finishes the work', async () => {
    await insert('task');
    await store.batches.insertBatch(sampleBatch('batch', [0, 1]));
    const ids = (await client.query('SELECT id FROM tasks')).rows.map(({ id }) => id);
    await endAt(1, ids, 95);
    await age();
    await assert.rejects(pruneAfter(90, AbortSignal.abort(new Error('enough'))));
    assert.equal(await count('tasks'), 1);
    assert.equal((await pruneAfter(90)).tasks, 1);
  });
});
