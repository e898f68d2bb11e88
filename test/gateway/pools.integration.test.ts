/** The pool of a submission, of a circuit and of a resubmission, and the route of the accounts. */
import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, test } from 'node:test';
import { type Client, createClient } from '../../src/client/index.ts';
import { untilCachesExpire } from '../../src/gateway/circuits/cache.ts';
import { capacityKey, migrate, readyFromStart } from '../../src/store/index.ts';
import { MISCOUNTED_TASKS } from '../store/task-counts.ts';
import { execute } from '../support/postgres.ts';
import { submit, type TestGateway, testGateway } from './support.ts';

const TREE = { leaves: ['1', '2', '3'], depth: 8 };
const TASK = { ...TREE, leaf_index: 1 };
const FAILED = { status: 'failed', errorCode: 'attempts_exhausted' } as const;

let fixture: TestGateway;
let client: Client;
const query = (text: string) => execute(fixture.connectionString, text);

beforeEach(async () => {
  fixture = await testGateway();
  client = createClient({ url: fixture.gateway.url });
  await query(`TRUNCATE pools, circuit_pools, owners, owner_usage, circuit_usage, worker_usage;
    INSERT INTO pools VALUES ('gpu', true, '{}'), ('cpu', true, '{}'), ('private', false, '{acme}')`);
});
afterEach(() => fixture.gateway.close());

const poolOf = async ({ task_id: id }: { task_id: string }) => (await client.getTask(id)).pool;
async function change(statement: string): Promise<void> {
  await query(statement);
  await untilCachesExpire();
}

for (const [kind, selection, size] of [
  ['task', { leaf_index: 1 }, 1],
  ['batch', { leaf_indices: [0, 1] }, 2],
] as const) {
  describe(`the pool of a ${kind}`, () => {
    const send = (fields: object = {}, key?: string) =>
      submit(fixture.gateway.url, { ...TREE, ...selection, ...fields }, key ? { 'idempotency-key': key } : {});
    const idOf = async (fields?: object, key?: string) => (await send(fields, key)).json.task_id as string;

    test('separates it from equal requests, in the queue, the counts and the lists, until it is proved', async () => {
      const sendAll = async () => [await idOf(), await idOf({ pool: 'gpu' }), await idOf({ pool: 'cpu' })];
      const ids = await sendAll();
      assert.deepEqual([new Set(ids).size, await sendAll()], [3, ids]);
      const { scheduling } = fixture.store;
      const { lanes } = await scheduling.readyLanes();
      assert.deepEqual(
        lanes.map(({ pool }) => pool),
        [undefined, 'cpu', 'gpu'],
      );
      for (const lane of lanes) {
        const ready = await scheduling.readyTasks(readyFromStart(lane), 9);
        assert.deepEqual(
          ready.map(({ pool }) => pool),
          Array(size).fill(lane.pool),
        );
      }
      assert.deepEqual(
        (await scheduling.countPending()).map(({ tasks, ageMs }) => [tasks, ageMs < 5_000]),
        Array(3).fill([size, true]),
      );
      assert.deepEqual(await query(MISCOUNTED_TASKS), []);
      assert.equal((await client.tasks({ status: 'pending' })).tasks.length, 3 * size);

      const [, gpu = ''] = ids;
      if (kind === 'task') await fixture.finish(gpu, { status: 'completed' });
      else for (const position of [0, 1]) await fixture.finishItem(gpu, position, { status: 'completed' });
      assert.deepEqual([await idOf(), await idOf({ pool: 'cpu' }, 'key')], [gpu, gpu]);
    });

    test('is named as the reason for its wait', async () => {
      const id = await idOf({ pool: 'gpu' });
      await query(`SET session_replication_role = replica; -- The version needs no files.
        INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, cost)
        SELECT DISTINCT circuit_digest, '', 'c', '{"circuitId":"c"}'::jsonb, '{"keyBytes":1,"proofBytes":1}'::jsonb FROM tasks
        ON CONFLICT DO NOTHING`);
      const { scheduling } = fixture.store;
      const { clusterId } = await scheduling.claimCluster('cluster');
      await scheduling.leaderStatus.publishStatus(clusterId, { term: 1, workers: [] } as never);
      const reasonWith = async (capacity: Record<string, number>) => {
        await scheduling.publishCapacity(clusterId, { merkle: 2 ** 40, ...capacity }, []);
        return (await client.getTask(id)).waiting_reason ?? '';
      };
      const key = capacityKey('merkle', undefined, 'gpu');
      assert.match(await reasonWith({}), /waits for the pool gpu/);
      assert.match(await reasonWith({ [key]: 1 }), /largest worker of the pool gpu/);
      assert.match(await reasonWith({ [key]: 2 ** 40 }), /free slot of the pool gpu/);
    });

    test('cannot change under an idempotency key, whose task outlasts the pool', async () => {
      const id = await idOf({ pool: 'gpu' }, 'key');
      assert.equal((await send({ pool: 'cpu' }, 'key')).json.code, 'idempotency_conflict');
      await assert.rejects(fixture.store.pools.remove('gpu'), { code: 'pool_in_use' });
      await change(`DELETE FROM pools`);
      assert.equal(await idOf({ pool: 'gpu' }, 'key'), id);
    });
  });
}

test("an unknown pool, another owner's, and a shared one for a dedicated owner give the same error", async () => {
  await change(`INSERT INTO owners (owner, dedicated_workers) VALUES ('anonymous', true)`);
  const errors = new Set<string>();
  for (const pool of ['unknown', 'private', 'gpu']) {
    const { status, json } = await submit(fixture.gateway.url, { ...TASK, pool });
    assert.deepEqual([status, json.code], [404, 'pool_not_found']);
    errors.add(JSON.stringify({ ...json, request_id: '' }));
    await assert.rejects(client.setCircuit('merkle-8', { pool }), { code: 'pool_not_found' });
  }
  assert.equal(errors.size, 1);
  await change(`UPDATE pools SET owners = '{anonymous}'`);
  assert.equal(await poolOf(await client.submitMerkleTask({ ...TASK, pool: 'private' })), 'private');
});

test("a circuit's pool applies at once to its owner's later tasks that name none", async () => {
  const submitted = (fields = {}) => client.submitMerkleTask({ ...TASK, fresh: true, ...fields });
  await fixture.store.pools.setForCircuit('acme', 'merkle-8', 'cpu', { actor: 'acme', requestId: 'r' });
  const earlier = await submitted();
  assert.equal((await client.setCircuit('merkle-8', { pool: 'gpu' })).pool, 'gpu');
  const later = [await submitted(), await submitted({ pool: 'cpu' })];
  assert.deepEqual(await Promise.all([earlier, ...later].map(poolOf)), [undefined, 'gpu', 'cpu']);
  await change(`DELETE FROM pools WHERE name = 'gpu'`);
  await assert.rejects(submitted(), { code: 'pool_not_found', message: /circuits set merkle-8 --no-pool/ });
  await client.setCircuit('merkle-8', { pool: null });
  assert.equal(await poolOf(await submitted()), undefined);
});

test('a resubmission keeps its pool, or is refused, unless it names another', async () => {
  const failed = async (task: { task_id: string }) => {
    await fixture.finish(task.task_id, FAILED);
    return task.task_id;
  };
  const id = await failed(await client.submitMerkleTask({ ...TASK, pool: 'gpu' }));
  const kept = await client.resubmitTask(id);
  assert.equal(await poolOf(kept), 'gpu');
  await assert.rejects(client.resubmitTask(id, { pool: 'cpu' }), { code: 'invalid_request', field: 'pool' });
  await failed(kept);

  await change(`DELETE FROM pools WHERE name = 'gpu'`);
  for (const options of [{}, { pool: 'private' }])
    await assert.rejects(client.resubmitTask(id, options), { code: 'pool_not_found' });
  const outcomes = [];
  for await (const step of fixture.store.successors.requeue({ taskId: id }, { by: 'operator', requestId: 'r' }))
    outcomes.push(...step);
  assert.deepEqual(
    outcomes.map(({ outcome }) => Object(outcome).code),
    ['pool_not_found'],
  );

  const moved = await client.resubmitTask(id, { pool: 'cpu' });
  assert.equal(await poolOf(moved), 'cpu');
  await change(`INSERT INTO pools VALUES ('gpu', true, '{}')`);
  assert.notEqual((await client.submitMerkleTask({ ...TASK, pool: 'gpu' })).task_id, moved.task_id);
  assert.equal(await poolOf(await client.resubmitTask(await failed(moved), { pool: null })), undefined);
});

test('usage from before the accounts has a row of its own, and a period has whole UTC days', async () => {
  const target = { connectionString: fixture.connectionString };
  await migrate(target, 'down', { to: 14 });
  await query(`INSERT INTO owner_usage VALUES ('a', '2020-03-01', 1, 0, 0, 1000), ('b', '2020-03-01', 2, 0, 0, 500),
    ('a', '2020-03-02', 4, 0, 0, 0)`);
  await migrate(target, 'up');
  for (const group_by of ['worker', 'pool', 'circuit'] as const) {
    const { since, until, rows } = await client.networkUsage({
      group_by,
      since: '2020-03-01T12:00Z',
      until: '2020-03-02',
    });
    assert.deepEqual([since, until], ['2020-03-01T00:00:00.000Z', '2020-03-02T00:00:00.000Z']);
    const connected = group_by === 'circuit' ? {} : { connected_seconds: 0 };
    assert.deepEqual(rows, [{ name: '(earlier)', proofs: 3, failed_attempts: 0, proving_seconds: 1.5, ...connected }]);
  }
  const proofsIn = async (period: object) => (await client.networkUsage(period)).rows[0]?.proofs;
  assert.equal(await proofsIn({ until: '2020-03-02T00:01Z' }), 7);
  assert.equal(await proofsIn({ since: '0000-01-01', until: '9999-12-31T23:59Z' }), 7);
  assert.equal(await proofsIn({}), undefined);
  await assert.rejects(proofsIn({ since: '2020-03-01', until: '2020-03-01' }), { field: 'until' });
  await assert.rejects(proofsIn({ since: 'March' }), { field: 'since' });
});
