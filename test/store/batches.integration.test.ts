/** Batch storage in PostgreSQL: atomic inserts, item counts, result order and cancellation. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from 'pg';
import { sha256 } from '../../src/common/index.ts';
import { Database } from '../../src/store/database.ts';
import { type NewBatch, readyFromStart, type Store, type TaskProjection } from '../../src/store/index.ts';
import {
  assigned,
  completed,
  failed,
  pending,
  sampleBatch,
  sampleContent,
  sampleTask,
} from '../support/store-samples.ts';
import { databasePerTest, HOUR_MS } from './support.ts';

const CLUSTER = { clusterId: 'b0a9c1de-0000-4000-8000-000000000001', generation: 1 };
/** A wait of `HOUR_MS` must end by a wake-up. This limit fails the test if none comes. */
const MUST_WAKE = { timeout: 60_000 };

describe('batches', () => {
  let store: Store;
  let client: Client;
  let cursor = 0;

  databasePerTest(
    async (database) => {
      ({ store, client } = database);
      await store.scheduling.claimCluster(CLUSTER.clusterId);
      cursor = 0;
    },
    { waitPollMs: 100 },
  );

  const project = async (...rows: readonly TaskProjection[]) => {
    cursor += 1;
    const fenced = rows.map((row) => ({ ...row, fenceIndex: cursor }));
    assert.equal(await store.scheduling.project(CLUSTER, cursor - 1, cursor, fenced), true);
  };
  const insert = async (seed: string, leafIndices: readonly number[], overrides: Partial<NewBatch> = {}) =>
    (await store.batches.insertBatch(sampleBatch(seed, leafIndices, overrides))).batch.id;
  /** Returns the IDs of a batch's items in request order. */
  const itemsOf = async (id: string): Promise<string[]> =>
    (await client.query('SELECT id FROM tasks WHERE batch_id = $1 ORDER BY position', [id])).rows.map((row) => row.id);
  const item = (ids: readonly string[], position: number): string => {
    const id = ids[position];
    assert.ok(id);
    return id;
  };
  const page = (id: string, after: number | undefined, limit = 100) =>
    store.batches.batchResults('alice', id, { after, limit });

  test('one write finishes the items of several batches and owners, and a deletion leaves none of their rows', async () => {
    const trees = [{ id: randomUUID(), version: 1 }];
    const ids = [await insert('a', [1, 2], { trees }), await insert('b', [1, 2, 3], { trees, owner: 'bob' })];
    const [a = [], b = []] = await Promise.all(ids.map(itemsOf));
    const errorMessage = 'arrêté: "{NULL,\\}" 🙂';
    const completedAtMs = 1_800_000_000_789;
    await project(completed(item(b, 0), 0));
    await project(
      completed(item(a, 0), 0),
      failed(item(a, 1), 0, { errorMessage, completedAtMs }),
      completed(item(b, 1), 0),
    );
    const rows = async (text: string) => (await client.query({ text, rowMode: 'array' })).rows;
    assert.deepEqual(await rows('SELECT completed, failed, ended_at FROM batches ORDER BY owner'), [
      [1, 1, new Date(completedAtMs)],
      [2, 0, null],
    ]);
    assert.equal((await page(item(ids, 0), 0))?.items[0]?.error_message, errorMessage);
    assert.equal(
      (await rows('SELECT owner, seq, subject FROM events ORDER BY 1, 2')).join(' '),
      'alice,1,item alice,2,item alice,3,batch bob,1,item bob,2,item',
    );
    await client.query(`DELETE FROM batches WHERE owner = 'alice'`);
    assert.deepEqual((await rows('SELECT id FROM tasks ORDER BY 1')).flat(), b);
    assert.deepEqual((await rows('SELECT task_id FROM task_inputs ORDER BY 1')).flat(), b);
    assert.deepEqual((await rows('SELECT task_id FROM task_trees')).flat(), ids.slice(1));
  });

  test('readyTasks reports the input size of batch items, single tasks and resubmitted tasks', async () => {
    await insert('sized', [1, 2]);
    await store.tasks.insert(sampleTask('single'));
    const { id } = (await store.tasks.insert(sampleTask('resubmitted'))).task;
    await project(failed(id, 0));
    await store.tasks.resubmit('alice', id, 'r');
    const ready = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10);
    const { rows } = await client.query(
      'SELECT task_id, octet_length(ciphertext) AS bytes FROM task_inputs WHERE task_id <> $1',
      [id],
    );
    assert.equal(rows.length, 4);
    assert.deepEqual(
      new Map(ready.map((task) => [task.id, task.inputBytes])),
      new Map(rows.map((row) => [row.task_id, row.bytes])),
    );
  });

  test('readyTasks returns the items of a new batch in request order, whatever their leaf indices', async () => {
    const { batch, created } = await store.batches.insertBatch(sampleBatch('new', [7, 3, 3, 199, 0]));
    assert.equal(created, true);
    assert.deepEqual([batch.status, batch.size, batch.counts.pending, batch.attempt], ['pending', 5, 5, 0]);
    const ready = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10);
    assert.deepEqual(
      ready.map(({ batchItem }) => batchItem),
      [0, 1, 2, 3, 4].map((position) => ({ batchId: batch.id, position })),
    );
    assert.equal(await store.batches.findBatch('bob', batch.id), undefined);
  });

  test('a batch can have 1,000 items', async () => {
    const id = await insert(
      'thousand',
      Array.from({ length: 1_000 }, (_, i) => i % 200),
    );
    assert.equal(new Set(await itemsOf(id)).size, 1_000);
  });

  test('concurrent identical requests create one batch, and the same request creates a new batch after the first batch fails', async () => {
    const outcomes = await Promise.all(
      Array.from({ length: 20 }, () => store.batches.insertBatch(sampleBatch('same', [1, 2]))),
    );
    assert.equal(new Set(outcomes.map(({ batch }) => batch.id)).size, 1);
    assert.equal(outcomes.filter(({ created }) => created).length, 1);
    const id = await insert('same', [1, 2]);
    const ids = await itemsOf(id);
    await project(completed(item(ids, 0), 1), failed(item(ids, 1), 1));
    assert.notEqual(await insert('same', [1, 2]), id);
  });

  test("reusing a batch's idempotency key returns that batch for the same request, and fails with idempotency_conflict for a different request", async () => {
    const key = { idempotencyKey: 'order-17' };
    const id = await insert('keyed', [1], key);
    assert.equal(await insert('keyed', [1], key), id);
    await assert.rejects(insert('another', [1], { ...key, contentHash: sha256('another') }), {
      code: 'idempotency_conflict',
    });
    await assert.rejects(store.tasks.insert(sampleTask('a task', key)), { code: 'idempotency_conflict' });
  });

  test('a key whose request cannot be compared returns its batch for any batch, but not for a task', async () => {
    const key = { idempotencyKey: 'order-18' };
    const id = await insert('keyed', [1], key);
    await client.query('UPDATE idempotency_keys SET body_hash = NULL');
    assert.equal(await insert('another', [1], { ...key, contentHash: sha256('another') }), id);
    await assert.rejects(store.tasks.insert(sampleTask('a task', key)), { code: 'idempotency_conflict' });
  });

  test('a batch completes when its last item completes, and waitBatch then returns', MUST_WAKE, async () => {
    const id = await insert('whole', [5, 6]);
    const ids = await itemsOf(id);
    assert.equal(await store.batches.waitBatch('bob', id, HOUR_MS), true);
    const waiting = store.batches.waitBatch('alice', id, HOUR_MS).then(() => store.batches.findBatch('alice', id));
    await project(assigned(item(ids, 0), 1));
    assert.equal((await store.batches.findBatch('alice', id))?.status, 'in_progress');
    await project(completed(item(ids, 0), 1));
    assert.equal((await store.batches.findBatch('alice', id))?.completed_at, null);
    await project(completed(item(ids, 1), 1));
    const batch = await waiting;
    assert.deepEqual([batch?.status, batch?.counts.completed], ['completed', 2]);
    assert.ok(batch?.completed_at);
  });

  test(
    'the waiters that an item wakes share a query, and each returns only for its own batch or item',
    MUST_WAKE,
    async (t) => {
      const ids = [await insert('one', [1, 2, 3]), await insert('other', [1, 2])];
      const [one = '', other = ''] = ids;
      const [ofOne = [], ofOther = []] = await Promise.all(ids.map(itemsOf));
      const query = t.mock.method(Database.prototype, 'query');
      const reads = () => query.mock.calls.filter((call) => call.arguments[0] === 'waiting for a batch').length;
      const ended = new Set<string>();
      const waits = (name: string, wait: () => Promise<unknown>) =>
        Promise.all(Array.from({ length: 100 }, () => wait().then(() => ended.add(name))));
      const wholeOne = waits('one', () => store.batches.waitBatch('alice', one.toUpperCase(), HOUR_MS));
      const wholeOther = waits('other', () => store.batches.waitBatch('alice', other, HOUR_MS));
      const first = waits('first', () => store.batches.waitItem('alice', one, 0, HOUR_MS));
      const second = waits('second', () => store.batches.waitItem('alice', one, 1, HOUR_MS));

      assert.equal(await store.batches.waitItem('alice', one, 1, 0), false);
      query.mock.resetCalls();
      await project(completed(item(ofOne, 1), 0));
      await second;
      assert.ok(reads() < 100, `${reads()} queries for 300 woken waiters`);
      assert.deepEqual([...ended], ['second']);
      await project(...ofOther.map((id) => completed(id, 0)));
      await wholeOther;
      assert.deepEqual([...ended], ['second', 'other']);
      await project(completed(item(ofOne, 0), 0), completed(item(ofOne, 2), 0));
      await Promise.all([first, wholeOne]);
    },
  );

  test('a batch says that the worker of its first assigned item is downloading the circuit', async () => {
    const id = await insert('downloading', [5, 6]);
    const itemId = item(await itemsOf(id), 1);
    await project(assigned(itemId, 1));
    const row = (await store.tasks.find('alice', itemId)) ?? assert.fail();
    const workerId = row.worker_id ?? '';
    const preparations = { [`${workerId}/${row.circuit_digest}`]: { workerId, downloadedBytes: 1, totalBytes: 2 } };
    const leader = { role: 'coordinator', name: 'c1', certificates: [], isLeader: true, preparations } as const;
    await store.scheduling.leaderStatus.report(leader, CLUSTER.clusterId);
    assert.match((await store.batches.findBatch('alice', id))?.waiting_reason ?? '', /downloading .*1 B of 2 B/);
  });

  test("a batch has an estimate or a waiting reason, although the leader's clock is wrong", async () => {
    const id = await insert('advancing', [1, 2, 3, 4, 5, 6]);
    const ids = await itemsOf(id);
    await client.query(
      `SET session_replication_role = replica; -- The version needs no files.
       INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, cost)
       SELECT circuit_digest, '', 'c', '{"circuitId":"c"}', '{"keyBytes":1,"proofBytes":1}' FROM batches;
       INSERT INTO cluster_status (generation, term, status) VALUES (1, 1, '{}')`,
    );
    await store.scheduling.publishCapacity(CLUSTER.clusterId, { merkle: 2 }, []);
    const progress = async () => {
      await client.query('UPDATE cluster_status SET updated_at = now()');
      const batch = await store.batches.findBatch('alice', id);
      return [batch?.estimate?.proofsPerSecond, batch?.waiting_reason].join('');
    };
    const times = { startedAtMs: 1_700_000_000_000, completedAtMs: 1_700_000_000_500 };
    assert.match(await progress(), /^the task is queued/);
    await project(assigned(item(ids, 4), 0));
    assert.equal(await progress(), '');
    await project(completed(item(ids, 4), 0, times));
    assert.equal(await progress(), '2');

    await store.scheduling.publishCapacity(CLUSTER.clusterId, {}, []);
    assert.match(await progress(), /^no worker/);
    await store.scheduling.publishCapacity(CLUSTER.clusterId, { merkle: 2 }, []);
    await client.query(`UPDATE batches SET last_proof_at = now() - interval '1 minute'`);
    await project(failed(item(ids, 1), 0, times), pending(item(ids, 3), 0, { errorCode: 'preempted' }));
    assert.match(await progress(), /^the task was preempted/);

    await project(completed(item(ids, 3), 0, times));
    assert.equal(await progress(), '4');
    await store.batches.cancelBatch('alice', id, 'r');
    assert.equal(await progress(), '');
  });

  test('a batch reports a failed item immediately, but the batch status becomes "failed" only when all items have finished', async () => {
    const id = await insert('one bad', [5, 6, 7]);
    const ids = await itemsOf(id);
    await project(failed(item(ids, 1), 1), completed(item(ids, 2), 1));
    const meanwhile = await store.batches.findBatch('alice', id);
    assert.deepEqual([meanwhile?.status, meanwhile?.failure?.position], ['in_progress', 1]);
    await project(completed(item(ids, 0), 1));
    const batch = await store.batches.findBatch('alice', id);
    assert.deepEqual(
      [batch?.status, batch?.failure?.position, batch?.failure?.code],
      ['failed', 1, 'attempts_exhausted'],
    );
  });

  test('batch results are paginated in request order and stop at the first unfinished item', MUST_WAKE, async () => {
    const id = await insert('results', [9, 8, 7, 6]);
    const ids = await itemsOf(id);
    await project(completed(item(ids, 0), 1), completed(item(ids, 1), 1), completed(item(ids, 3), 1));
    const first = await page(id, undefined, 1);
    assert.deepEqual(
      first?.items.map(({ input, position }) => [input, position]),
      [[sampleContent('results', 9).input.subarray(0, 32), 0]],
    );
    assert.deepEqual(
      (await page(id, 0))?.items.map(({ input }) => input),
      [sampleContent('results', 8).input.subarray(0, 32)],
    );
    assert.deepEqual(await page(id, 1), { items: [], size: 4 });
    const waiting = store.batches.waitItem('alice', id, 2, HOUR_MS).then(() => page(id, 1));
    await sleep(50);
    await project(failed(item(ids, 2), 1));
    assert.deepEqual(
      (await waiting)?.items.map(({ status }) => status),
      ['failed', 'completed'],
    );
    assert.deepEqual(await page(id, 3), { items: [], size: 4 });
    assert.equal(await store.batches.batchResults('bob', id, { after: undefined, limit: 1 }), undefined);
  });

  test('a page of results reads at most 512 KiB of public signals', async () => {
    const id = await insert('wide', [1, 2, 3, 4, 5, 6]);
    const publicSignals = new Uint8Array(4096 * 32);
    await project(...(await itemsOf(id)).map((each) => ({ ...completed(each, 1), publicSignals })));
    assert.deepEqual([(await page(id, undefined))?.items.length, (await page(id, 3))?.items.length], [4, 2]);
  });

  test('cancelBatch requests cancellation of every unfinished item, even while other items are being completed', async () => {
    const id = await insert(
      'cancel',
      Array.from({ length: 100 }, (_, i) => i),
    );
    const ids = await itemsOf(id);
    const [requested] = await Promise.all([
      store.batches.cancelBatch('alice', id, 'r'),
      project(...ids.slice(0, 50).map((itemId) => completed(itemId, 1))),
    ]);
    assert.equal(requested?.outcome, 'requested');
    assert.equal((await store.batches.cancelBatch('alice', id, 'r'))?.outcome, 'already_requested');
    const { rows } = await client.query(
      `SELECT count(*)::int AS open FROM tasks WHERE status = 'pending' AND cancel_requested_at IS NULL`,
    );
    assert.equal(rows[0].open, 0);
    assert.equal((await store.scheduling.cancelRequests({}, 200)).length, 50);
    const cancelled = (itemId: string): TaskProjection => ({ ...failed(itemId, 1), status: 'cancelled' });
    await project(...ids.slice(50).map(cancelled));
    const late = await store.batches.cancelBatch('alice', id, 'r');
    assert.deepEqual([late?.outcome, late?.batch.status, late?.batch.counts.completed], ['finished', 'cancelled', 50]);
    assert.equal(await store.batches.cancelBatch('bob', id, 'r'), undefined);
  });

  test("an operator can cancel any owner's batch, and each item records who requested the cancellation", async () => {
    const id = await insert('by an operator', [1, 2]);
    const requested = await store.batches.requestCancel({ id, owner: undefined, by: 'operator ann', requestId: 'r' });
    assert.deepEqual([requested?.outcome, requested?.batch.owner], ['requested', 'alice']);
    for (const itemId of await itemsOf(id)) {
      assert.equal((await store.tasks.taskHistory(itemId))?.task.cancel_requested_by, 'operator ann');
    }
    assert.equal(
      await store.batches.requestCancel({ id: randomUUID(), owner: undefined, by: 'operator ann', requestId: 'r' }),
      undefined,
    );
  });

  test('a failed batch item is resubmitted into its batch', async () => {
    const id = await insert('again', [1]);
    const ids = await itemsOf(id);
    await project(failed(item(ids, 0), 1));
    const again = await store.tasks.resubmit('alice', item(ids, 0), 'r');
    assert.deepEqual([again?.outcome, again?.task.batch_id, again?.task.position], ['created', id, 0]);
  });

  test('the schema rejects inconsistent batch counts and missing or duplicate item positions', async () => {
    const id = await insert('schema', [1, 2]);
    for (const [change, constraint] of [
      ['UPDATE batches SET completed = 3', 'batches_count_check'],
      ['UPDATE batches SET completed = 2', 'batches_ended_at_check'],
      ['UPDATE tasks SET position = NULL', 'tasks_batch_item_check'],
      ['UPDATE tasks SET position = 0', 'tasks_batch_position_key'],
    ] as const) {
      await assert.rejects(client.query(change), { constraint }, change);
    }
    assert.equal((await store.batches.findBatch('alice', id))?.status, 'pending');
  });
});
