/** Items that inherit from their batch, histories that a row stands for, and events that share a row. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import type { Client } from 'pg';
import { TASK_STATUSES } from '../../src/common/index.ts';
import {
  type ListPosition,
  migrate,
  type NewBatch,
  readyFromStart,
  type Store,
  type TaskEvent,
  type TaskProjection,
} from '../../src/store/index.ts';
import { STREAM_START } from '../../src/store/notifications/events.ts';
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
const ASSIGNED_MS = 1_700_000_000_001;

describe('items', () => {
  let store: Store;
  let client: Client;
  let url: string;
  let cursor = 0;

  databasePerTest(
    async (database) => {
      ({ store, client, url } = database);
      await store.scheduling.claimCluster(CLUSTER.clusterId);
      cursor = 0;
    },
    { waitPollMs: HOUR_MS },
  );

  const column = async (text: string, ...values: unknown[]) =>
    (await client.query({ text, values, rowMode: 'array' })).rows.flat();
  const project = async (rows: readonly TaskProjection[], events: readonly TaskEvent[] = []) => {
    cursor += 1;
    assert.equal(await store.scheduling.project(CLUSTER, cursor - 1, cursor, rows, events), true);
  };
  async function insert(seed: string, size: number, overrides: Partial<NewBatch> = {}) {
    const { id } = (await store.batches.insertBatch(sampleBatch(seed, [...Array(size).keys()], overrides))).batch;
    return { id, items: await column('SELECT id FROM tasks WHERE batch_id = $1 ORDER BY position', id) };
  }
  const lease = (leaseEpoch: number, attempt = 1) => ({ leaseEpoch, attempt, assignedAtMs: ASSIGNED_MS + leaseEpoch });
  const historyOf = async (id: string) =>
    (await store.control.taskHistory(id))?.events.map((event) => `${event.logIndex} ${event.kind} ${event.attempt}`);
  const event = (taskId: string, logIndex: number, kind: string): TaskEvent => {
    const rest = { attempt: 1, workerId: 'worker-1', code: null, message: null, requestId: 'r' };
    return { taskId, logIndex, kind, atMs: ASSIGNED_MS + logIndex, ...rest };
  };

  test('every reader gives an item its own payload and trees, or else those of its batch', async () => {
    const trees = [1, 2].map((version) => ({ id: randomUUID(), version }));
    const given = [sampleContent('a'), { ...sampleContent('b'), trees: trees.slice(1) }, sampleContent('a', 2)];
    const { id, items } = await insert('a', 0, { items: given, trees });
    const payloads = given.map(({ payload }) => payload);
    const expected = payloads.map((payload, i) => [payload, i === 1 ? trees.slice(1) : trees]);
    const ready = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10);
    assert.deepEqual(
      ready.map((task) => [task.payload, task.requestId, task.batchItem]),
      payloads.map((payload, position) => [payload, 'request-a', { batchId: id, position }]),
    );
    await project(items.map((item) => failed(item, 1)));
    const found = await Promise.all(items.map((item) => store.tasks.find('alice', item)));
    const page = await store.batches.batchResults('alice', id, { after: undefined, limit: 10 });
    const successors = [];
    for (const item of items) successors.push((await store.tasks.resubmit('alice', item, 'again'))?.task);
    for (const rows of [found, page?.items, successors])
      assert.deepEqual(
        rows?.map((row) => [row?.payload, row?.trees]),
        expected,
      );
    const again = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10);
    assert.deepEqual(new Set(again.map((task) => task.groupKey)), new Set([ready[0]?.groupKey]));
  });

  test('pages of any size list items, successors and single tasks in the order of time and ID', async () => {
    for (const owner of ['alice', 'bob']) {
      for (const seed of ['a', 'b', 'c']) {
        const { items } = await insert(seed, 4, { owner, order: [2, 0, 3, 1] });
        await project([failed(items[0], cursor + 1), completed(items[1], cursor + 1), assigned(items[2], cursor + 1)]);
        await store.tasks.resubmit(owner, items[0], 'request-a');
        await store.tasks.insert(sampleTask(seed, { owner }));
      }
    }
    // Give many tasks the same time. Only a session that disables the triggers can change a finished task.
    await client.query(`SET session_replication_role = replica;
      UPDATE batches SET created_at = '2026-01-01' WHERE request_id <> 'request-c';
      UPDATE tasks SET created_at = '2026-01-01' WHERE batch_id IS NULL
        OR batch_id IN (SELECT id FROM batches WHERE request_id <> 'request-c')`);
    async function readAll(read: (after?: ListPosition) => Promise<readonly ListPosition[]>): Promise<string[]> {
      const rows: ListPosition[] = [];
      for (let page = await read(); page.length > 0; page = await read(rows.at(-1))) rows.push(...page);
      return rows.map(({ id }) => id);
    }
    const sorted = (condition: string) => column(`SELECT id FROM tasks WHERE ${condition} ORDER BY created_at, id`);
    for (const limit of [1, 3, 100]) {
      for (const status of [undefined, ...TASK_STATUSES]) {
        const expected = await sorted(`owner = 'alice' AND status = ${status ? `'${status}'` : 'status'}`);
        for (const circuitId of [undefined, 'merkle-8']) {
          const query = { status, circuitId, limit };
          const list = (isOldestFirst: boolean) =>
            readAll(async (after) => (await store.tasks.list('alice', { ...query, after, isOldestFirst })).rows);
          assert.deepEqual([await list(true), (await list(false)).reverse()], [expected, expected]);
        }
      }
      for (const [filter, condition] of [
        [{}, 'true'],
        [{ status: 'pending' }, `status = 'pending'`],
        [{ status: 'assigned' }, `status = 'assigned'`],
        [{ status: 'completed' }, `status = 'completed'`],
        [{ status: 'failed' }, `status = 'failed'`],
        [
          { requestId: 'request-a' },
          `coalesce(request_id, (SELECT request_id FROM batches WHERE id = batch_id)) = 'request-a'`,
        ],
      ] as const) {
        const listed = await readAll((before) => store.control.listTasks({ ...filter, before, limit }));
        assert.deepEqual(listed.reverse(), await sorted(condition));
      }
    }
  });

  test('an undisturbed task has a whole history without a stored event, and a lost lease keeps its assignment', async () => {
    const { items } = await insert('a', 3);
    const [undisturbed, retried, upgraded] = items;
    await project([assigned(undisturbed, 1, lease(1)), assigned(retried, 1, lease(1))]);
    await project([assigned(upgraded, 1)], [event(upgraded, 1, 'assigned')]);
    assert.deepEqual(await historyOf(undisturbed), ['1 assigned 1']);
    await project(
      [completed(undisturbed, 2, lease(1)), completed(upgraded, 2, lease(1)), pending(retried, 3, { attempt: 1 })],
      [event(retried, 2, 'started'), event(retried, 3, 'retry_scheduled')],
    );
    await project([completed(retried, 5, lease(4, 2))]);
    assert.deepEqual(await Promise.all(items.map(historyOf)), [
      ['1 assigned 1', '2 completed 1'],
      ['1 assigned 1', '2 started 1', '3 retry_scheduled 1', '4 assigned 2', '5 completed 2'],
      ['1 assigned 1', '2 completed 1'],
    ]);
    assert.deepEqual(await column('SELECT kind FROM task_events WHERE task_id = $1', undisturbed), []);
    assert.deepEqual((await store.control.taskHistory(undisturbed))?.events[0], {
      ...event(undisturbed, 1, 'assigned'),
      requestId: 'request-a',
    });
  });

  test("a row stands for its lease's start, which is stored if the lease is lost or the migration is reverted", async () => {
    const { items } = await insert('a', 3);
    const [slow, quick, lost] = items;
    const started = { ...lease(1), startedAtMs: ASSIGNED_MS + 2 };
    const running = (id: string) => assigned(id, 2, { ...started, status: 'in_progress' });
    const starts = items.map((id) => event(id, 2, 'started'));
    await project([running(slow), completed(quick, 3, started), running(lost)], starts);
    await project([completed(slow, 3, started)]);
    assert.deepEqual(await column('SELECT kind FROM task_events'), []);
    await project([completed(lost, 5, lease(4, 2))], [event(lost, 3, 'retry_scheduled')]);
    const whole = ['1 assigned 1', '2 started 1', '3 completed 1'];
    const retried = ['1 assigned 1', '2 started 1', '3 retry_scheduled 1', '4 assigned 2', '5 completed 2'];
    assert.deepEqual(await Promise.all(items.map(historyOf)), [whole, whole, retried]);
    await migrate(url, 'down', { to: 11 });
    await migrate(url, 'up');
    assert.deepEqual(await Promise.all(items.map(historyOf)), [whole, whole, retried]);
  });

  test('items that complete together have consecutive events, wake their waiters, and a stream resumes after any', async () => {
    const { id, items } = await insert('a', 300);
    const waits = [items[0], items[299]].map((item) => store.tasks.waitTerminal('alice', item, 60_000));
    await store.tasks.find('alice', items[1]);
    await project(items.map((item) => completed(item, 1)).reverse());
    assert.deepEqual(
      (await Promise.all(waits)).map((task) => task?.status),
      ['completed', 'completed'],
    );
    const { events } = store.notifications;
    const all = await events.read('alice', STREAM_START, 1_000);
    assert.deepEqual(
      all.map(({ id, data }) => [Number.parseInt(id, 10), data.task_id, data.position]),
      [...items.map((item, i) => [i + 1, item, i]), [301, id, undefined]],
    );
    for (const count of [1, 127, 128, 129, 299, 300, 301])
      assert.deepEqual(await events.read('alice', all[count - 1]?.id as string, 5), all.slice(count, count + 5));
    assert.equal(await events.head('alice'), all.at(-1)?.id);
    assert.deepEqual(await column('SELECT count(*)::int FROM events'), [4]);
    await client.query('DELETE FROM events WHERE seq < 300');
    await assert.rejects(events.read('alice', STREAM_START, 0), { code: 'events_expired' });
  });

  test('reverting the migration gives each item its own values, history and events, and applying it changes none', async () => {
    const trees = [{ id: randomUUID(), version: 1 }];
    const { items } = await insert('a', 4, { trees });
    await project([
      completed(items[0], 2, lease(1)),
      completed(items[1], 2, lease(1)),
      assigned(items[2], 1, lease(1)),
    ]);
    const read = async () => ({
      histories: await Promise.all(items.map((item) => store.control.taskHistory(item))),
      list: (await store.tasks.list('alice', { limit: 10, treeId: trees[0]?.id })).rows,
      events: await store.notifications.events.read('alice', STREAM_START, 10),
      ready: await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10),
      held: await column('SELECT DISTINCT tree_id FROM task_trees WHERE retained_version = 1'),
    });
    const before = await read();
    assert.deepEqual([before.list.length, before.events.length, before.held.length], [4, 2, 1]);
    await migrate(url, 'down', { to: 10 });
    const steps: number[] = [];
    await migrate(url, 'up', { onProgress: (fraction) => steps.push(fraction) });
    assert.deepEqual(await read(), before);
    assert.ok(steps.length > 1);
    assert.deepEqual(steps, steps.toSorted());
  });
});
