/** How the leader divides the time of assignments among their tasks, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { MINUTE, type Network, SECOND, scenario } from './simulation/network.ts';
import type { SimulatedTask } from './simulation/store.ts';

/** Time for delivering an assignment and committing a report, by which a total can differ from a scenario's pauses. */
const LATENCY_MS = 30;
const NO_STAGES = { queue: 0, download: 0, load: 0, witness: 0, proof: 0, verification: 0 };

/** Starts a worker that reports only what a test tells it to. Unless it is new, the leader knows its speed. */
async function setUp(network: Network, { slots = 1, isNew = false } = {}) {
  const circuit = network.circuit(50, 'alice');
  const [worker] = await network.join({ slots });
  await network.clock.sleep(SECOND);
  if (!isNew) await network.finish(network.submit('alice', circuit, 1), MINUTE);
  worker.misbehave = () => 'stall';
  const assign = async (count: number, owner = 'alice'): Promise<SimulatedTask[]> => {
    const assigned = worker.assignments.length;
    const tasks = network.submit(owner, circuit, count);
    while (worker.assignments.length === assigned) await network.clock.sleep(1);
    return tasks;
  };
  return { worker, assign };
}

/** Asserts the cost of each task of each group. */
async function assertCosts(network: Network, ...groups: (readonly [readonly SimulatedTask[], number])[]) {
  await network.clock.sleep(200);
  for (const [tasks, expectedMs] of groups) {
    const costs = tasks.map(({ written }) => written?.provingMs ?? 0);
    const toleranceMs = 1 + LATENCY_MS / tasks.length;
    const areClose = costs.every((ms) => Math.abs(ms - expectedMs) <= toleranceMs);
    assert.ok(areClose, `the tasks cost ${costs.join(', ')} ms instead of ${expectedMs}`);
  }
}

for (const [title, tasksAhead, gapMs, firstMs, secondMs] of [
  ['proofs that were made side by side cost the same in separate reports', 8, 0, 50, 50],
  ['proofs that were made in turn cost the same in separate reports', 0, 800, 100, 100],
  ["a worker cannot reduce an assignment's total by overstating its work ahead", 2 ** 32 - 1, 800, 50, 150],
] as const) {
  scenario(title, async (network) => {
    const { worker, assign } = await setUp(network);
    const tasks = await assign(16);
    const [first, second] = [tasks.slice(0, 8), tasks.slice(8)];
    await network.clock.sleep(800);
    worker.reportProofs(first, { tasksAhead });
    await network.clock.sleep(gapMs);
    worker.reportProofs(second, { tasksAhead });
    await assertCosts(network, [first, firstMs], [second, secondMs]);
  });
}

for (const [title, otherOwner, proof, chunkMs, otherMs] of [
  ['a chunk that used the thread of a waiting assignment pays for that wait', 'alice', 100, 100, 100],
  ['a chunk that used only its own thread does not pay for the wait of another', 'alice', 50, 50, 500],
  ['a worker cannot move more time than the leader has measured', 'alice', 1e9, 100, 100],
  ["a worker cannot move time between owners' tasks", 'bob', 100, 50, 500],
] as const) {
  scenario(title, async (network) => {
    const { worker, assign } = await setUp(network, { slots: 2 });
    // The other slot is taken meanwhile, so that the eight tasks form one chunk.
    const other = await assign(1, otherOwner);
    const chunk = await assign(8);
    await network.clock.sleep(400);
    worker.reportProofs(chunk, { timings: { ...NO_STAGES, proof }, othersWaitedMs: 1e9 });
    await network.clock.sleep(100);
    worker.reportProofs(other);
    await assertCosts(network, [chunk, chunkMs], [other, otherMs]);
  });
}

for (const [title, isNew, load, firstMs, paidMs] of [
  ["a worker's first proof shares its time with the tasks that follow", true, 0, 300, 100],
  ['a slow first proof passes on only half a second', true, 0, 3_000, 2_500],
  ['a proof that waited for the key passes that time to the tasks that follow', false, 160, 300, 140],
  ['a later proof keeps its time', false, 0, 300, 300],
] as const) {
  scenario(title, async (network) => {
    const { worker, assign } = await setUp(network, { isNew });
    const first = await assign(1);
    const assigning = assign(2);
    await network.clock.sleep(firstMs);
    worker.reportProofs(first, { timings: { ...NO_STAGES, load } });
    const next = await assigning;
    await network.clock.sleep(100);
    worker.reportProofs(next);
    await assertCosts(network, [first, paidMs], [next, (100 + firstMs - paidMs) / 2]);
  });
}

scenario('a first proof keeps its time if no task follows', async (network) => {
  const { worker, assign } = await setUp(network, { isNew: true });
  const only = await assign(1);
  await network.clock.sleep(300);
  worker.reportProofs(only);
  await assertCosts(network, [only, 300]);
});

scenario('a failed task takes only its share of the time of a chunk', async (network) => {
  const { worker, assign } = await setUp(network);
  const [failed, ...proved] = (await assign(4)) as [SimulatedTask, ...SimulatedTask[]];
  await network.clock.sleep(800);
  worker.reportFailure(failed, 'unsatisfied_constraint');
  await network.clock.sleep(5);
  worker.reportProofs(proved);
  await assertCosts(network, [[failed], 200], [proved, 200]);
});

scenario('a task whose witness times out takes the whole time, because the others are returned', async (network) => {
  const { worker, assign } = await setUp(network);
  const [failed, ...returned] = (await assign(4)) as [SimulatedTask, ...SimulatedTask[]];
  await network.clock.sleep(800);
  worker.reportFailure(failed, 'witness_timeout');
  await network.clock.sleep(5);
  for (const task of returned) worker.reportFailure(task, 'task_skipped');
  await assertCosts(network, [[failed], 800]);
});
