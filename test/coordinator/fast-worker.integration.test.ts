/** One worker that holds thousands of tasks, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { Replica } from '../../src/coordinator/replica.ts';
import { NEW_WORKER_ITEMS_MAX } from '../../src/coordinator/scheduler/policy.ts';
import { CallLimits, type LeaderContext } from '../../src/coordinator/service/index.ts';
import { CREDIT_VERSION, liveLease, tasksOf } from '../../src/coordinator/state/index.ts';
import type { ScheduledVersion } from '../../src/store/index.ts';
import { type FastWorkerSpec, startFastWorker, submitValid } from './simulation/fast-worker.ts';
import { MINUTE, Network, SECOND, scenario } from './simulation/network.ts';
import type { SimulatedTask } from './simulation/store.ts';

/** With 16 threads, a GPU of this speed asks for 56 slots: one for each thread, and chunks of 128 for a second of work. */
const GPU = { proofsPerSecond: 5_000, roundTripMs: 500, slots: 56 };

const completed = (tasks: readonly SimulatedTask[]): number =>
  tasks.filter(({ written }) => written?.status === 'completed').length;

/** Runs a scenario with the worker, after it has been given a backlog. */
function withBacklog(
  count: number,
  run: (network: Network, fixture: { worker: FastWorker; tasks: SimulatedTask[]; held: () => number }) => Promise<void>,
  spec: FastWorkerSpec = GPU,
): Promise<void> {
  return Network.run(async (network) => {
    const worker = await startFastWorker(network, spec);
    const tasks = submitValid(network, network.circuit(20, 'alice'), count);
    try {
      await run(network, { worker, tasks, held: () => tasksOf(network.state, worker.id).length });
    } finally {
      worker.kill();
      await network.clock.sleep(SECOND);
    }
  });
}
type FastWorker = Awaited<ReturnType<typeof startFastWorker>>;

test('a worker that proves 5,000 tasks a second with half a second of latency reaches 90% of its rate', (t) =>
  withBacklog(32_000, async (network, { tasks }) => {
    await network.until(() => completed(tasks) >= 10_000, 15 * SECOND);
    const before = completed(tasks);
    await network.clock.sleep(3 * SECOND);
    const rate = (completed(tasks) - before) / 3;
    t.diagnostic(`${rate} proofs a second`);
    assert.ok(rate >= 0.9 * GPU.proofsPerSecond, `${rate} proofs a second`);
  }));

test('a killed worker that holds thousands of tasks loses none, and each costs one attempt', () =>
  withBacklog(6_000, async (network, { worker, tasks, held }) => {
    await network.until(() => held() > 2_500, MINUTE);
    worker.kill();
    await network.clock.sleep(SECOND);
    const lost = held();
    const [other] = await network.join({ slots: 64, slowdown: 0.01 });
    await network.finish(tasks, 5 * MINUTE);
    assert.ok(lost > 2_000 && other.proofs >= lost, `${lost} tasks were held`);
    assert.equal(tasks.filter(({ written }) => written?.attempt === 2).length, lost);
  }));

test('a worker keeps thousands of leases through an election, and proves each task once', () =>
  withBacklog(6_000, async (network, { tasks, held }) => {
    await network.until(() => held() > 2_500, MINUTE);
    const ended = network.watchEvents('lease_ended');
    await network.elect();
    await network.finish(tasks, MINUTE);
    assert.deepEqual(ended, []);
  }));

test('a worker that stalls keeps thousands of tasks only until their usual deadline, and loses its credit', (t) =>
  withBacklog(6_000, async (network, { worker, held }) => {
    await network.until(() => held() > 2_500, MINUTE);
    worker.stall();
    await network.clock.sleep(3 * SECOND);
    const stalled = new Set(tasksOf(network.state, worker.id));
    const stillHeld = () => tasksOf(network.state, worker.id).filter((task) => stalled.has(task)).length;
    await network.clock.sleep(50 * SECOND);
    assert.equal(stillHeld(), stalled.size, 'heartbeats renew every lease');
    const proposals = t.mock.method(Replica.prototype, 'propose');
    await network.clock.sleep(12 * SECOND);
    assert.equal(stillHeld(), 0);
    assert.ok(held() <= 980, `${held()} leases`);
    assert.ok(proposals.mock.callCount() < stalled.size / 4, `${proposals.mock.callCount()} entries`);
  }));

test('a heartbeat tells a worker which tasks of its chunks have ended', () =>
  withBacklog(1_000, async (network, { worker, tasks, held }) => {
    await network.until(() => completed(tasks) > 100, MINUTE);
    worker.stall();
    await network.clock.sleep(2 * SECOND);
    const leased = tasksOf(network.state, worker.id).map(({ spec }) => spec.id);
    const cancelled = leased.filter((_, i) => i % 2 === 0).slice(0, 40);
    for (const id of cancelled) network.store.cancel(network.store.tasks.get(id) as SimulatedTask);
    await network.clock.sleep(15 * SECOND);
    assert.ok(cancelled.length > 0 && held() === leased.length - cancelled.length);
    assert.deepEqual(
      worker
        .heldLeases()
        .map(({ taskId }) => taskId)
        .sort(),
      leased.filter((id) => !cancelled.includes(id)).sort(),
    );
  }));

test('a task that a worker drops from a chunk expires, and is proved on its second attempt', () =>
  withBacklog(500, async (network, { worker, tasks }) => {
    await network.until(() => completed(tasks) > 0, MINUTE);
    while (worker.heldLeases().length < 200) await network.clock.sleep(1);
    const lease = worker.heldLeases()[150] ?? assert.fail();
    worker.drop(lease);
    await network.finish(tasks, MINUTE);
    const retried = tasks.filter(({ written }) => written?.attempt === 2).map(({ row }) => row.id);
    assert.deepEqual(retried, [lease.taskId]);
  }));

test("the late proofs of thousands of ended leases do not use up a worker's calls", (t) =>
  withBacklog(8_000, async (network, { worker, held }) => {
    await network.until(() => held() > 3_500, MINUTE);
    const checks = t.mock.method(CallLimits.prototype, 'check');
    const leases = tasksOf(network.state, worker.id).flatMap((task) => liveLease(task) ?? []);
    await (network.leader as unknown as LeaderContext).replica.propose({ kind: 'tasks_preempted', leases });
    await network.clock.sleep(2 * SECOND);
    assert.equal(checks.mock.calls.filter(({ error }) => error !== undefined).length, 0);
  }));

/** Returns the most tasks that the worker holds until all are proved. */
async function mostHeld(network: Network, tasks: readonly SimulatedTask[], held: () => number): Promise<number> {
  let most = 0;
  network.clock.every(50, () => (most = Math.max(most, held())));
  await network.finish(tasks, MINUTE);
  return most;
}

test("no credit lifts an invitation's limit on tasks", () =>
  withBacklog(
    4_000,
    async (network, { tasks, held }) => {
      const most = await mostHeld(network, tasks, held);
      assert.ok(most > 1_100 && most <= 1_200, `${most} leases`);
    },
    { ...GPU, limits: { slots: 1_200 } },
  ));

test('until all coordinators support credit, a worker holds 980 tasks and keeps them through an election', () =>
  withBacklog(3_000, async (network, { tasks, held }) => {
    network.state.version = CREDIT_VERSION - 1;
    mock.method(Replica.prototype, 'raiseVersion', async () => false);
    const ended = network.watchEvents('lease_ended');
    const most = mostHeld(network, tasks, held);
    await network.until(() => held() > 900, MINUTE);
    await network.elect();
    assert.ok((await most) <= 980, `${await most} leases`);
    assert.deepEqual(ended, []);
  }));

test('a worker that lists its leases one by one holds 980 tasks, whatever it has proved', () =>
  Network.run(async (network) => {
    const [worker] = await network.join({ slots: 64 });
    const tasks = network.submit('alice', network.circuit(10, 'alice'), 3_000);
    const most = await mostHeld(network, tasks, () => tasksOf(network.state, worker.id).length);
    assert.ok(most > 900 && most <= 980, `${most} leases`);
  }));

/** Submits quick proofs as the items of a batch. */
function submitItems(network: Network, circuit: ScheduledVersion, count: number): SimulatedTask[] {
  const tasks = network.submit('alice', circuit, count);
  for (const [position, { row }] of tasks.entries()) Object.assign(row, { batchItem: { batchId: 'b', position } });
  return tasks;
}

scenario(
  'a new worker gets a few quick items until its first proof, but other tasks for all slots',
  async (network) => {
    const [worker] = await network.join({ slots: 64, memoryBytes: 2 ** 40, misbehave: () => 'stall' });
    await network.clock.sleep(SECOND);
    const items = submitItems(network, network.circuit(20), 500);
    await network.clock.sleep(SECOND);
    assert.equal(tasksOf(network.state, worker.id).length, NEW_WORKER_ITEMS_MAX);
    submitItems(network, network.circuit(5_000), 20);
    await network.clock.sleep(SECOND);
    assert.equal(tasksOf(network.state, worker.id).length, NEW_WORKER_ITEMS_MAX + 20);
    worker.reportProofs(items.slice(0, 1), {});
    await network.clock.sleep(SECOND);
    assert.ok(tasksOf(network.state, worker.id).length > 64);
  },
);

scenario(
  "an unmeasured worker's chunks are as short as an unmeasured cost requires, however fast the fleet is",
  async (network) => {
    const circuit = network.circuit(20, 'alice');
    Object.assign(circuit.cost, { measured: false });
    const [slow] = await network.join({ slots: 1 });
    await network.finish(network.submit('alice', network.circuit(30, 'alice'), 1), MINUTE);
    slow.misbehave = () => 'stall';
    const blocker = network.submit('alice', network.circuit(40, 'alice'), 1);
    await network.until(() => tasksOf(network.state, slow.id).length === 1, MINUTE);
    await network.join({ slots: 8, slowdown: 0.1 });
    const items = submitItems(network, circuit, 20_000);
    await network.until(() => completed(items) > 2_000, MINUTE);
    slow.reportProofs(blocker, {});
    await network.clock.sleep(200);
    assert.equal(tasksOf(network.state, slow.id).length, 4);
  },
);

scenario('a new worker that has failed an invalid item gets further items for all slots', async (network) => {
  const [worker] = await network.join({ slots: 64, memoryBytes: 2 ** 40 });
  worker.misbehave = () => (worker.assignments.length > 1 ? 'stall' : 'unsatisfied_constraint');
  await network.clock.sleep(SECOND);
  submitItems(network, network.circuit(20, 'alice'), 500);
  await network.clock.sleep(SECOND);
  assert.equal(tasksOf(network.state, worker.id).length, 64);
});
