/** Tests the encryption and erasure of task inputs, the keyed hashes, and the deletion of finished tasks. */
import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import type { Client } from 'pg';
import { toHex } from '../../src/common/index.ts';
import {
  type NewTask,
  readyFromStart,
  type Store,
  type TaskEvent,
  type TaskProjection,
} from '../../src/store/index.ts';
import { auditRows } from '../support/postgres.ts';
import { assigned, completed, failed, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { databasePerTest, eventually, HOUR_MS, openTestStore } from './support.ts';

describe('task inputs and deletion', () => {
  let connectionString: string;
  let store: Store;
  let client: Client;

  databasePerTest((database) => {
    ({ url: connectionString, store, client } = database);
  });

  const insert = async (seed: string, more: Partial<NewTask> = {}) =>
    (await store.tasks.insert(sampleTask(seed, more))).task.id;
  const column = async (query: string) => (await client.query({ text: query, rowMode: 'array' })).rows.flat();
  /** Writes the task projections to the store, with one task event for each row. */
  const project = async (...rows: TaskProjection[]) => {
    const cluster = await store.scheduling.claimCluster('cluster');
    const events = rows.map(
      ({ taskId, fenceIndex, status }): TaskEvent => ({
        taskId,
        logIndex: fenceIndex,
        kind: status,
        atMs: 0,
        attempt: 1,
        workerId: null,
        code: null,
        message: null,
        requestId: 'r',
      }),
    );
    assert.equal(await store.scheduling.project(cluster, cluster.cursor, cluster.cursor + 1, rows, events), true);
  };

  test('identical requests of two owners have no stored hash in common, and no hash is stored unkeyed', async () => {
    for (const owner of ['alice', 'bob']) await insert('same', { owner, idempotencyKey: 'k' });
    const hashes = await column(
      'SELECT content_hash, group_key, body_hash FROM tasks JOIN idempotency_keys ON task_id = id',
    );
    assert.equal(new Set([...hashes, sampleTask('same').contentHash].map(toHex)).size, 7);
  });

  test('tasks share a group key only if their owner, circuit and group are equal [mutant:group-crosses-owners]', async () => {
    const variants = [{}, {}, { owner: 'bob' }, { circuitDigest: 'cd'.repeat(32) }, { group: 'other' }];
    const ids = await Promise.all(variants.map((more, i) => insert(`task ${i}`, { group: 'shared', ...more })));
    const ready = await store.scheduling.readyTasks(
      ['alice', 'bob'].flatMap((owner) => readyFromStart({ owner })),
      10,
    );
    const keys = ids.map((id) => (ready.find((task) => task.id === id) ?? assert.fail(id)).groupKey);
    assert.deepEqual(
      keys.map((key) => keys.indexOf(key)),
      [0, 0, 2, 3, 4],
    );
  });

  test('a ciphertext copied from another task is treated as corrupt [mutant:input-not-bound-to-task]', async () => {
    const [intact, damaged] = [await insert('intact'), await insert('damaged')];
    await client.query('UPDATE task_inputs SET ciphertext = (SELECT ciphertext FROM task_inputs WHERE task_id = $1)', [
      intact,
    ]);
    assert.deepEqual(
      [...(await store.scheduling.inputs([intact, damaged, randomUUID()]))],
      [[intact, sampleTask('intact').input]],
    );
    await project(failed(damaged, 1));
    const row = await store.tasks.find('alice', damaged);
    assert.deepEqual([row?.status, row?.input], ['failed', undefined]);
    await assert.rejects(store.tasks.resubmit('alice', damaged, 'r'), { code: 'data_corrupt' });
  });

  test('without the right master key, proofs stay readable, and operations that need an input fail with an encryption key error', async () => {
    const [done, lost] = [await insert('done'), await insert('lost')];
    await project(completed(done, 1), failed(lost, 1));
    for (const [code, encryptionKeys] of [
      ['encryption_key_missing', []],
      ['encryption_key_wrong', [randomBytes(32)]],
    ] as const) {
      const other = await openTestStore({ connectionString, encryptionKeys });
      try {
        const row = await other.tasks.find('alice', done);
        assert.deepEqual([row?.proof, row?.input], [Buffer.from(completed(done, 1).proof ?? []), undefined]);
        assert.equal((await other.tasks.list('alice', { limit: 5 })).rows.length, 2);
        assert.equal((await other.tasks.taskHistory(lost))?.task.status, 'failed');
        await assert.rejects(other.scheduling.inputs([lost]), { code });
        await assert.rejects(other.tasks.resubmit('alice', lost, 'r'), { code });
        await assert.rejects(other.tasks.insert(sampleTask('new')), { code });
      } finally {
        await other.close();
      }
    }
  });

  test('an input is erased only after its task has ended and the retention time has passed', async () => {
    const [old, recent, running] = [await insert('old'), await insert('recent'), await insert('running')];
    await project(failed(old, 1), assigned(running, 1));
    await client.query(`UPDATE task_inputs SET ended_at = ended_at - interval '2 hours'`);
    await project(failed(recent, 2));
    assert.equal(await store.tasks.eraseInputs(HOUR_MS), false);
    assert.deepEqual([...(await store.scheduling.inputs([old, recent, running])).keys()], [recent, running]);
    await assert.rejects(store.tasks.resubmit('alice', old, 'r'), { code: 'task_input_erased' });
  });

  test('completion erases a path or signals, and only the leaf index remains for the retention time [mutant:completed-input-kept]', async () => {
    const signals = { kind: 'circuit', bound: '', digest: '' } as const;
    const [path, circuit, lost] = [
      await insert('path'),
      await insert('signals', { payload: signals }),
      await insert('lost'),
    ];
    await project(completed(path, 1), completed(circuit, 1), failed(lost, 1));
    const copy = (await store.tasks.resubmit('alice', lost, 'r'))?.task.id ?? assert.fail('not resubmitted');
    await project(completed(copy, 2));
    assert.deepEqual(await column('SELECT task_id FROM task_inputs WHERE ciphertext IS NOT NULL'), [lost]);
    assert.deepEqual(new Set(await column('SELECT task_id FROM task_inputs')), new Set([path, lost, copy]));
    assert.deepEqual([...(await store.scheduling.inputs([path, circuit, copy]))], []);
    const leafIndex = sampleTask('path').input.subarray(0, 32);
    for (const id of [path, copy]) assert.deepEqual((await store.tasks.find('alice', id))?.input, leafIndex);
    assert.deepEqual(
      await column(`SELECT 1 FROM task_inputs WHERE position('\\x${toHex(leafIndex)}' IN remainder) > 0`),
      [],
    );
    await store.tasks.eraseInputs(0);
    assert.deepEqual(await column('SELECT 1 FROM task_inputs'), []);
  });

  test("deleteFinished deletes all records of a finished task or batch, but ignores a single batch item and another owner's task", async () => {
    const { batch } = await store.batches.insertBatch(sampleBatch('batch', [0, 1], { idempotencyKey: 'batch' }));
    const [first, second] = await column('SELECT id FROM tasks');
    const task = await insert('task', { idempotencyKey: 'task' });
    await project(completed(first, 1));
    for (const id of [task, batch.id, first]) assert.equal(await store.tasks.deleteFinished('alice', id, 'r'), false);
    await project(completed(task, 2), failed(second, 2));
    for (const id of [task, batch.id]) {
      assert.equal(await store.tasks.deleteFinished('bob', id, 'r'), false);
      assert.equal(await store.tasks.deleteFinished('alice', id, 'r', 'key-1'), true);
    }
    for (const table of ['tasks', 'batches', 'task_inputs', 'task_events', 'idempotency_keys']) {
      assert.deepEqual(await column(`SELECT 1 FROM ${table}`), [], table);
    }
    assert.deepEqual(
      (await auditRows(connectionString, { requestId: 'r' })).map((row) => [
        row.actor,
        row.action,
        row.target,
        row.detail,
      ]),
      [task, batch.id].map((id) => ['alice', 'task.delete', id, { key_id: 'key-1' }]),
    );
  });

  test('the projection succeeds during and after the deletion of one of its tasks [mutant:projection-races-deletion]', async () => {
    const [deleted, kept] = [await insert('deleted'), await insert('kept')];
    await project(completed(deleted, 1));
    await client.query('BEGIN');
    await client.query('DELETE FROM tasks WHERE id = $1', [deleted]);
    let settled = false;
    const projecting = project(failed(deleted, 2), assigned(kept, 2)).finally(() => {
      settled = true;
    });
    const commitOnceProjectionEndsOrBlocks = async () => {
      const blocked = 'SELECT pid FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY(pg_blocking_pids(pid))';
      await eventually(async () => assert.ok(settled || (await column(blocked)).length > 0));
      await client.query('COMMIT');
    };
    await Promise.all([projecting, commitOnceProjectionEndsOrBlocks()]);
    await project(failed(deleted, 3), completed(kept, 3));
    assert.deepEqual(await column('SELECT task_id, kind FROM task_events ORDER BY log_index'), [
      kept,
      'assigned',
      kept,
      'completed',
    ]);
  });
});
