/** Tests pools of workers, and what the leader accounts to them, on the scheduler's virtual clock. */
import assert from 'node:assert/strict';
import { sha256Hex } from '../../src/common/index.ts';
import { MINUTE, type Network, SECOND, scenario, times } from './simulation/network.ts';
import { Owner } from './simulation/owner.ts';
import type { SimulatedTask } from './simulation/store.ts';
import type { WorkerSpec } from './simulation/worker.ts';

/** More tasks than any scenario finishes, and than a pass skips. */
const BACKLOG = 5_000;

const inPool = (pool: string, limits: WorkerSpec['limits'] = {}): WorkerSpec => ({
  chunkMax: 4,
  invitation: JSON.stringify([pool, limits]),
  limits: { pool, ...limits },
});
const onlyIn = (pool: string): WorkerSpec => inPool(pool, { isPoolOnly: true });
const provers = (tasks: readonly SimulatedTask[]) => [...new Set(tasks.map(({ written }) => written?.workerId))].sort();
const invite = (network: Network, pool: string) => network.admit(`absent-${pool}`, onlyIn(pool));

function assertRatio(a: Owner, b: Owner, expected: number): void {
  const ratio = a.provingMs / b.provingMs;
  assert.ok(Math.abs(ratio / expected - 1) < 0.1, `${a.name} got ${ratio} times as much as ${b.name}`);
}

scenario('each task runs only where it may, also after an election [mutant:pool-ignored]', async (network) => {
  await network.join({ chunkMax: 4 }, inPool('cpu'), onlyIn('gpu'));
  const circuit = network.circuit(200);
  const [any = [], cpu = [], gpu = []] = [undefined, 'cpu', 'gpu'].map((pool) =>
    network.submit('a', circuit, 100, 0, pool),
  );
  await network.clock.sleep(5 * SECOND);
  await network.elect();
  await network.finish([...any, ...cpu, ...gpu], 2 * MINUTE);
  assert.deepEqual([any, cpu, gpu].map(provers), [['worker-0', 'worker-1'], ['worker-1'], ['worker-2']]);
  assert.deepEqual(new Set(gpu.map(({ written }) => written?.holderPool)), new Set(['gpu']));
});

scenario('a pool gives no worker the tasks of an owner that it may not serve', async (network) => {
  await network.join(inPool('gpu'), inPool('gpu', { owners: ['team'] }));
  const [team, other] = [new Owner(network, 'team', { isDedicated: true }), new Owner(network, 'other')];
  for (const owner of [team, other]) owner.submit(BACKLOG, 'gpu');
  await network.clock.sleep(10 * SECOND);
  assert.deepEqual([team.workers, other.workers], [[1], [0]]);
});

scenario("tasks that wait for an empty pool cost their owner's other tasks no time and no query", async (network) => {
  await invite(network, 'gpu');
  await network.stopPolling();
  await network.join(...times(2));
  const circuit = network.circuit(200);
  const waiting = network.submit('a', circuit, BACKLOG, 0, 'gpu');
  await network.clock.sleep(20 * SECOND);
  assert.equal(network.store.queries, 0);
  assert.ok(Number(network.workersWanted('gpu')) > 0);
  assert.equal(network.workersWanted(), 0);
  assert.deepEqual(
    network.symptoms().unschedulable?.map(({ pool }) => pool),
    ['gpu'],
  );
  await network.finish(network.submit('a', circuit, 4), SECOND);
  await network.join(onlyIn('gpu'));
  await network.finish(waiting.slice(0, 4), 5 * SECOND);
});

scenario('weights hold in a pool that takes only its own tasks, and its time costs no other share', async (network) => {
  await network.join(...times(2, { chunkMax: 4 }), ...times(8, onlyIn('gpu')));
  const [a, b] = [new Owner(network, 'a', { weight: 3 }), new Owner(network, 'b')];
  const [aElsewhere, c] = [new Owner(network, 'a', { weight: 3 }), new Owner(network, 'c')];
  for (const owner of [a, b]) owner.submit(BACKLOG, 'gpu');
  for (const owner of [aElsewhere, c]) owner.submit(BACKLOG);
  await network.clock.sleep(100 * SECOND);
  assertRatio(a, b, 3);
  assertRatio(aElsewhere, c, 3);
});

for (const bulkOwner of ['b', 'a']) {
  scenario(`weights hold in a shared pool while ${bulkOwner} fills the other workers`, async (network) => {
    await network.join(...times(8, { slots: 2, chunkMax: 1 }), { ...inPool('gpu'), chunkMax: 1 });
    const [a, c] = [
      new Owner(network, 'a', { proofMs: SECOND }),
      new Owner(network, 'c', { proofMs: SECOND, weight: 3 }),
    ];
    for (const owner of [a, c]) owner.submit(BACKLOG, 'gpu');
    await network.clock.sleep(SECOND);
    new Owner(network, bulkOwner, { proofMs: SECOND }).submit(BACKLOG);
    await network.clock.sleep(200 * SECOND);
    assertRatio(c, a, 3);
  });
}

scenario("an owner's tasks without a pool keep their place where all workers are in the pool", async (network) => {
  await network.join(...times(2, inPool('all')));
  const [first, later] = [new Owner(network, 'a').submit(100), new Owner(network, 'a')];
  await network.clock.sleep(SECOND);
  later.submit(BACKLOG, 'all');
  new Owner(network, 'b').submit(BACKLOG, 'all');
  await network.finish(first.tasks, 30 * SECOND);
  assert.ok(later.completed < 10, `${later.completed} later tasks went first`);
});

scenario('naming a pool gives an owner no larger share of its workers', async (network) => {
  await network.join(...times(2, inPool('x')), ...times(2, inPool('y')));
  const [a, b] = [new Owner(network, 'a'), new Owner(network, 'b')];
  a.submit(BACKLOG, 'x').submit(BACKLOG, 'y').submit(BACKLOG);
  b.submit(BACKLOG);
  await network.clock.sleep(100 * SECOND);
  assertRatio(a, b, 1);
});

scenario('idle shared workers do not let one owner take all of a pool that is limited to two', async (network) => {
  await network.join(...times(2), ...times(2, inPool('gpu', { owners: ['a', 'b'] })));
  const [a, b] = [new Owner(network, 'a').submit(BACKLOG, 'gpu'), new Owner(network, 'b').submit(BACKLOG, 'gpu')];
  await network.clock.sleep(60 * SECOND);
  assertRatio(a, b, 1);
});

scenario("an owner's tasks for an empty pool do not keep its others from a spare slot", async (network) => {
  await invite(network, 'gpu');
  await network.join({});
  new Owner(network, 'slow', { proofMs: 5 * MINUTE }).submit(2);
  await network.clock.sleep(5 * SECOND);
  const circuit = network.circuit(200);
  network.submit('a', circuit, 100, 0, 'gpu');
  await network.finish(network.submit('a', circuit, 1), 10 * SECOND);
});

scenario('a pool lasts without its invitation and workers until it is removed, and not before', async (network) => {
  const { workerRequests: leader } = network.store;
  await invite(network, 'gpu');
  const remove = () => leader.send('remove_pool', { name: 'gpu' });
  await network.clock.sleep(10 * SECOND);
  await assert.rejects(remove(), { code: 'pool_in_use' });
  const [invitation] = await leader.send('invitations', {});
  await leader.send('uninvite', { invitationId: invitation?.id ?? '' });
  await assert.rejects(remove(), { code: 'pool_in_use' });
  await leader.send('revoke', { workerId: 'absent-gpu' });
  await network.elect();
  await network.clock.sleep(SECOND);
  assert.deepEqual((await network.publishedStatus()).pools, [
    { name: 'gpu', workers: 0, slots: 0, used: 0, pending: 0, workers_wanted: 0 },
  ]);
  await remove();
  assert.equal(network.workersWanted('gpu'), undefined);
  await assert.rejects(remove(), { code: 'pool_not_found' });
});

scenario("a dedicated owner's tasks raise the series of its autoscaled pool from zero", async (network) => {
  const invitation = { secretHash: sha256Hex('team'), uses: 9, expiresAtMs: null, isEphemeral: true };
  await network.propose({ kind: 'invitation_created', ...invitation, limits: { pool: 'team', owners: ['team'] } });
  new Owner(network, 'team', { isDedicated: true, proofMs: MINUTE }).submit(3);
  await network.clock.sleep(5 * SECOND);
  assert.deepEqual([network.workersWanted('team'), network.workersWanted()], [3, 0]);
});

scenario("a dedicated owner's tasks raise the series of a pool that has lost its invitations", async (network) => {
  await invite(network, 'team');
  await network.clock.sleep(SECOND);
  const { workerRequests: leader } = network.store;
  for (const { id } of await leader.send('invitations', {})) await leader.send('uninvite', { invitationId: id });
  await leader.send('revoke', { workerId: 'absent-team' });
  new Owner(network, 'team', { isDedicated: true, proofMs: MINUTE }).submit(3, 'team');
  await network.clock.sleep(5 * SECOND);
  assert.equal(network.workersWanted('team'), 3);
});

scenario("an operator's invitation for a pool of the Helm chart takes nothing from its series", async (network) => {
  const created = { kind: 'invitation_created', uses: 9, expiresAtMs: null, isEphemeral: true } as const;
  const pool = { name: 'p', slots: 2, memoryBytes: 2 ** 40, workersMax: 9 };
  await network.propose({ ...created, secretHash: sha256Hex('chart'), limits: { pool: 'p' }, pool });
  const limits = { pool: 'p', owners: ['b'], isPoolOnly: true };
  await network.propose({ ...created, secretHash: sha256Hex('own'), limits });
  new Owner(network, 'a', { proofMs: MINUTE }).submit(4, 'p').submit(4);
  new Owner(network, 'b', { isDedicated: true, proofMs: MINUTE }).submit(2, 'p');
  await network.clock.sleep(5 * SECOND);
  assert.deepEqual([network.workersWanted('p'), network.workersWanted()], [5, 0]);
});

scenario("a worker's connected time is stored when it leaves, and an election loses little of it", async (network) => {
  const [brief, lasting] = await network.join({}, {});
  await network.clock.sleep(5 * SECOND);
  brief.stop(0);
  await network.clock.sleep(2 * SECOND);
  assert.equal(Math.round(Number(network.store.connectedMs.get(brief.id)) / (5 * SECOND)), 1);
  await network.elect();
  await network.clock.sleep(MINUTE + SECOND);
  assert.ok(Math.abs(Number(network.store.connectedMs.get(lasting.id)) - 67 * SECOND) <= 2 * SECOND);
});

scenario(
  'a cancelled and a failed attempt are charged to their worker, and only the second counts as failed',
  async (network) => {
    const [worker] = await network.join(inPool('gpu'));
    const [bad] = network.submit('a', network.circuit(200, 'a'), 1, 100) as [SimulatedTask];
    await network.finish([bad], 5 * SECOND);
    const [slow] = network.submit('a', network.circuit(MINUTE), 1) as [SimulatedTask];
    await network.clock.sleep(10 * SECOND);
    network.store.cancel(slow);
    await network.until(() => slow.written?.status === 'cancelled', 10 * SECOND);
    assert.deepEqual(
      [bad, slow].map(({ written }) => [written?.workerId, written?.holderId, written?.holderPool, written?.hasFailed]),
      [true, false].map((hasFailed) => [worker.id, worker.id, 'gpu', hasFailed]),
    );
    assert.ok(Number(slow.written?.provingMs) > 3 * SECOND);
  },
);
