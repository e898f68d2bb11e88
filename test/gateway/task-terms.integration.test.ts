/** Deadlines, changes of priorities, and which requests share a task. */
import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, test } from 'node:test';
import { type Client, createClient, type MerkleTaskRequest } from '../../src/client/index.ts';
import { migrate, readyFromStart } from '../../src/store/index.ts';
import { execute } from '../support/postgres.ts';
import { submit, type TestGateway, testGateway } from './support.ts';

const TREE = { leaves: ['1', '2', '3'], depth: 8 };
const LATER = '2999-01-01T00:00:00.000Z';
const EXPIRED = { status: 'failed', errorCode: 'deadline_exceeded' } as const;

let fixture: TestGateway;
let client: Client;
beforeEach(async () => {
  fixture = await testGateway();
  client = createClient({ url: fixture.gateway.url });
});
afterEach(() => fixture.gateway.close());

const query = (text: string) => execute(fixture.connectionString, text);
/** Moves every deadline of an unfinished task or batch into the past. */
const passDeadlines = () =>
  query(`UPDATE batches SET expires_at = now() - interval '1 s' WHERE expires_at IS NOT NULL;
    UPDATE tasks SET expires_at = now() - interval '1 s' WHERE expires_at IS NOT NULL AND completed_at IS NULL`);
const ready = async () => {
  const { lanes } = await fixture.store.scheduling.readyLanes();
  return await fixture.store.scheduling.readyTasks(lanes.flatMap(readyFromStart), 100);
};

for (const [kind, selection] of [
  ['task', { leaf_index: 1 }],
  ['batch', { leaf_indices: [0, 1] }],
] as const) {
  describe(`the terms of a ${kind}`, () => {
    const send = (fields: object = {}, key?: string) =>
      submit(fixture.gateway.url, { ...TREE, ...selection, ...fields }, key ? { 'idempotency-key': key } : {});
    const idOf = async (fields?: object, key?: string) => (await send(fields, key)).json.task_id as string;
    const priorities = async () => new Set((await ready()).map(({ priority }) => priority));
    async function complete(id: string): Promise<void> {
      if (kind === 'task') return await fixture.finish(id, { status: 'completed' });
      for (const position of [0, 1]) await fixture.finishItem(id, position, { status: 'completed' });
    }

    test('only requests without a key and with equal deadlines share an unfinished one', async () => {
      const sendAll = async () => [
        await idOf({}, 'user-1'),
        await idOf({}, 'user-2'),
        await idOf(),
        await idOf({ expires_at: LATER }),
        await idOf({ expires_at: '2998-01-01T00:00:00Z' }),
      ];
      const ids = await sendAll();
      assert.equal(new Set(ids).size, ids.length);
      assert.deepEqual(await sendAll(), ids);
      await client.cancelTask(ids[0] as string);
      assert.equal((await client.getTask(ids[1] as string)).cancel_requested_at, undefined);
    });

    for (const [title, fields, key] of [
      ['a plain request', {}, undefined],
      ['a request with a key', {}, 'first'],
      ['a request with a deadline', { expires_in: '1h' }, undefined],
    ] as const) {
      test(`any request but a fresh one reuses the proofs of ${title}`, async () => {
        const id = await idOf(fields, key);
        await complete(id);
        assert.deepEqual([await idOf(), await idOf({}, 'second'), await idOf({ expires_at: LATER })], [id, id, id]);
        assert.notEqual(await idOf({ fresh: true }), id);
      });
    }

    test('a repeated request raises the priority, and never lowers it', async () => {
      const id = await idOf({ priority: 2 });
      assert.deepEqual([await idOf({ priority: 9 }), await idOf({ priority: 4 })], [id, id]);
      assert.deepEqual([(await client.getTask(id)).priority, await priorities()], [9, new Set([9])]);
    });

    test('a new deadline must be in the future, but a key returns its task whatever the deadline', async () => {
      const past = { expires_at: '2001-01-01T00:00:00Z' };
      for (const fields of [past, { expires_in: '0s' }, { expires_in: '999999999d' }, { expires_at: 'noon' }]) {
        const { status, json } = await send(fields, 'key');
        assert.deepEqual([status, json.field], [400, Object.keys(fields)[0]]);
      }
      assert.equal((await send({ expires_at: LATER, expires_in: '1s' })).status, 400);
      const id = await idOf({ expires_at: LATER }, 'key');
      assert.equal((await client.getTask(id)).expires_at, LATER);
      await passDeadlines();
      assert.deepEqual([await idOf(past, 'key'), await idOf({}, 'key')], [id, id]);
    });

    test('the leader finds an expired task among the expired ones, and not in the queue', async () => {
      await idOf({ expires_in: '1h' });
      const queued = (await ready()).map(({ id }) => id);
      const before = await fixture.store.scheduling.expiries(10);
      assert.deepEqual([before.tasks, Math.round((before.nextInMs ?? 0) / 600_000)], [[], 6]);
      await passDeadlines();
      const { tasks } = await fixture.store.scheduling.expiries(10);
      assert.deepEqual([tasks.map(({ taskId }) => taskId).sort(), await ready()], [queued.sort(), []]);
    });

    test('it can be changed until its deadline passes, and a new deadline ends its sharing', async () => {
      const id = await idOf({ priority: 5 });
      const termsOf = async () => {
        const { priority, expires_at } = await client.getTask(id);
        const listed = (await client.submissions()).submissions.find((entry) => entry.task_id === id);
        assert.deepEqual([listed?.priority, listed?.expires_at], [priority, expires_at]);
        return [priority, expires_at];
      };
      await client.setTask(id, { priority: 1 });
      assert.deepEqual([await termsOf(), await priorities(), await idOf()], [[1, undefined], new Set([1]), id]);
      await client.setTask(id, { expires_at: LATER });
      assert.deepEqual(await termsOf(), [1, LATER]);
      assert.notEqual(await idOf(), id);
      await client.setTask(id, { expires_at: null });
      assert.deepEqual(
        [await termsOf(), (await fixture.store.scheduling.expiries(1)).nextInMs],
        [[1, undefined], undefined],
      );
      await assert.rejects(client.setTask(id, {}), { code: 'invalid_request' });
      await client.setTask(id, { expires_in: '1h' });
      await passDeadlines();
      await assert.rejects(client.setTask(id, { expires_in: '1h' }), { code: 'task_ended' });
    });

    test('after the migration, no request joins an unfinished one that has a key', async () => {
      const id = await idOf();
      const column = kind === 'task' ? 'task_id' : 'batch_id';
      await query(
        `INSERT INTO idempotency_keys (owner, key, ${column}) SELECT owner, 'old', '${id}' FROM tasks LIMIT 1`,
      );
      await migrate(fixture.connectionString, 'down', { to: 12 });
      await migrate(fixture.connectionString, 'up');
      assert.notEqual(await idOf(), id);
      await complete(id);
      assert.equal(await idOf({}, 'new'), id);
    });
  });
}

describe('the terms of a resubmission', () => {
  const request: MerkleTaskRequest = { ...TREE, leaf_index: 1, priority: 3 };
  const termsOf = async ({ task_id: id }: { task_id: string }) => {
    const { priority, expires_at } = await client.getTask(id);
    return [priority, expires_at];
  };

  test('a successor keeps both terms unless the request gives others, and a repeat raises its priority', async () => {
    const { task_id: id } = await client.submitMerkleTask({ ...request, expires_at: LATER });
    await fixture.finish(id, { status: 'cancelled' });
    const successor = await client.resubmitTask(id);
    assert.deepEqual(await termsOf(successor), [3, LATER]);
    assert.deepEqual(await termsOf(await client.resubmitTask(id, { priority: 9 })), [9, LATER]);
    await fixture.finish(successor.task_id, { status: 'cancelled' });
    assert.deepEqual(await termsOf(await client.resubmitTask(id, { priority: 1, expires_at: null })), [1, undefined]);
  });

  test('an expired task has no fault, and is repeated only with a new deadline or explicitly none', async () => {
    const { task_id: id } = await client.submitMerkleTask({ ...request, expires_in: '1h' });
    await passDeadlines();
    const failures = { excused: 0, recent: [{ workerId: 'w', fault: 'worker', code: 'internal' }] } as const;
    await fixture.finish(id, { ...EXPIRED, failures });
    const { code, fault } = await client.getTask(id);
    assert.deepEqual([code, fault], ['deadline_exceeded', undefined]);
    await assert.rejects(client.resubmitTask(id), { code: 'deadline_required' });
    const outcomes = [];
    for (const selection of [{ taskId: id }, { since: new Date(0) }])
      for await (const step of fixture.store.successors.requeue(selection, { by: 'operator', requestId: 'r' }))
        outcomes.push(...step.map(({ outcome }) => Object(outcome).code));
    assert.deepEqual(outcomes, ['deadline_required']);
    assert.deepEqual(await termsOf(await client.resubmitTask(id, { expires_at: LATER })), [3, LATER]);
  });
});

test("an item's successor has the batch's current terms, and can be changed after the batch's deadline", async () => {
  const { task_id: id } = await client.submitMerkleBatch({ ...TREE, leaf_indices: [0, 1], expires_in: '1h' });
  const items = (await ready()).map((task) => task.id) as [string, string];
  await fixture.finish(items[0], { status: 'failed' });
  await client.setTask(id, { priority: 7, expires_at: LATER });
  const { task_id: successor } = await client.resubmitTask(items[0]);
  const { priority, expires_at } = await client.getTask(successor);
  assert.deepEqual([priority, expires_at], [7, LATER]);
  await assert.rejects(client.setTask(successor, { priority: 1 }), { code: 'invalid_request', field: 'id' });
  await passDeadlines();
  for (const item of [successor, items[1]]) await fixture.finish(item, EXPIRED);
  await client.resubmitTask(items[1], { expires_in: '1h' });
  await client.setTask(id, { priority: 2 });
  assert.deepEqual(
    (await ready()).map((task) => task.priority),
    [2],
  );
});

test('deadlines are refused while the leader reports that it cannot enforce them', async (t) => {
  const { scheduling } = fixture.store;
  const { clusterId } = await scheduling.claimCluster('cluster');
  t.after(() => query('DELETE FROM cluster_status'));
  await scheduling.leaderStatus.publishStatus(clusterId, { term: 1, lacks_deadlines: true, workers: [] } as never);
  const { status, json } = await submit(fixture.gateway.url, { ...TREE, leaf_index: 1, expires_in: '1h' });
  assert.deepEqual([status, json.code], [503, 'upgrade_pending']);
});
