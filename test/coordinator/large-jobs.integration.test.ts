/** Many quick proofs on large hosts, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Replica } from '../../src/coordinator/replica.ts';
import { MINUTE, Network, SECOND } from './simulation/network.ts';
import type { SimulatedTask } from './simulation/store.ts';

/** Starts hosts of 64 slots, and lets the leader measure them. `chunks` returns the sizes of their later assignments. */
async function fleetOf(network: Network, hosts: number, proofMs = 45) {
  const circuit = network.circuit(proofMs, 'alice');
  const workers = await network.join(...Array.from({ length: hosts }, () => ({ slots: 64 })));
  await network.clock.sleep(SECOND);
  const submit = (count: number) => network.submit('alice', circuit, count);
  await network.finish(submit(hosts), MINUTE);
  const chunks = () => workers.flatMap(({ assignments }) => assignments.splice(0).map(({ tasks }) => tasks));
  chunks();
  return { workers, submit, chunks };
}

const countWritten = (tasks: readonly SimulatedTask[]): number => tasks.filter(({ written }) => written).length;

for (const [what, proofMs, tasks, chunks] of [
  ['a short queue is spread over idle slots', 45, 60, 60],
  ['slow proofs are spread over all idle slots', 1_000, 200, 200],
  ['a batch of quick proofs is not split into hundreds of assignments', 45, 500, 64],
] as const) {
  test(what, () =>
    Network.run(async (network) => {
      const fleet = await fleetOf(network, 8, proofMs);
      await network.finish(fleet.submit(tasks), MINUTE);
      assert.equal(fleet.chunks().length, chunks);
    }),
  );
}

test('most items of a large job are written once, and are not read again while they are leased', (t) =>
  Network.run(async (network) => {
    const { submit } = await fleetOf(network, 1);
    const [writes, reads] = [t.mock.method(network.store, 'project'), t.mock.method(network.store, 'readyTasks')];
    const tasks = submit(480);
    await network.clock.sleep(100);
    // Each insert makes the scheduler look back at the rows that it has just leased.
    for (let i = 0; i < 10; i++) {
      tasks.push(...submit(1));
      await network.clock.sleep(30);
    }
    await network.finish(tasks, MINUTE);
    const written = writes.mock.calls.flatMap((call) => call.arguments[3]).length;
    const read = (await Promise.all(reads.mock.calls.map(({ result }) => result))).flat().length;
    assert.ok(written < 1.5 * tasks.length && read < 1.1 * tasks.length, `${written} writes and ${read} reads`);
  }));

for (const hasElection of [false, true]) {
  test(`a deferred lease is written ${hasElection ? 'by the next leader' : 'once it has lasted 10 s'}`, () =>
    Network.run(async (network) => {
      const { workers, submit } = await fleetOf(network, 1);
      for (const worker of workers) worker.misbehave = () => 'stall';
      const tasks = submit(640);
      await network.clock.sleep(5 * SECOND);
      const written = countWritten(tasks);
      assert.ok(written >= 64 && written < 128, `${written} leases are written`);
      assert.equal(network.workersWanted(), 1, 'a leased task does not count as pending');
      await (hasElection ? network.elect() : network.clock.sleep(5 * SECOND));
      await network.clock.sleep(2 * SECOND);
      assert.ok(tasks.every(({ written }) => written?.status === 'in_progress'));
    }));
}

test('a leader that cannot keep up says so, wants no more workers, and keeps its chunks full', () =>
  Network.run(async (network) => {
    const { submit, chunks } = await fleetOf(network, 2, 300);
    network.validator.proofMs = 10;
    submit(30_000);
    await network.clock.sleep(15 * SECOND);
    assert.deepEqual([network.symptoms().saturated, network.workersWanted()], ['verification', 2]);
    network.validator.proofMs = 0;
    await network.until(() => network.symptoms().saturated === undefined, MINUTE);
    assert.ok(Number(network.workersWanted()) > 2);
    assert.deepEqual(new Set(chunks()), new Set([15]));
  }));

test('an owner gets no slots while over a thousand of its proofs await verification', () =>
  Network.run(async (network) => {
    const { submit, chunks } = await fleetOf(network, 4);
    network.validator.proofMs = 10;
    submit(1_500);
    await network.clock.sleep(SECOND);
    chunks();
    const later = submit(10);
    await network.clock.sleep(3 * SECOND);
    assert.deepEqual(chunks(), []);
    await network.finish(later, MINUTE);
  }));

for (const [limit, proofMs, largest] of [
  ['256 proofs', 1, 270],
  ['half a second', 9, 60],
] as const) {
  test(`chunks share a commit for up to ${limit}, but only while their owner has a backlog`, (t) =>
    Network.run(async (network) => {
      const { workers, submit } = await fleetOf(network, 1);
      for (const worker of workers) worker.misbehave = () => 'stall';
      const tasks = submit(64 * 15);
      await network.clock.sleep(SECOND);
      const proofsAt = new Map<number, number>();
      const { propose } = Replica.prototype;
      t.mock.method(Replica.prototype, 'propose', function (this: Replica, ...call: Parameters<typeof propose>) {
        const { nowMs } = network.clock;
        if (call[0].kind === 'task_completed') proofsAt.set(nowMs, (proofsAt.get(nowMs) ?? 0) + 1);
        return propose.apply(this, call);
      });
      network.validator.proofMs = proofMs;
      for (const worker of workers) worker.finishChunks();
      await network.finish(tasks, MINUTE);
      const commits = [...proofsAt.values()];
      assert.deepEqual([commits[0], Math.max(...commits)], [largest, largest]);
      assert.deepEqual(new Set(commits.slice(-30)), new Set([15]));
    }));
}

test('the proofs of one report share its proving time, so cancelling one does not make the others free', () =>
  Network.run(async (network) => {
    const { workers, submit } = await fleetOf(network, 1);
    for (const worker of workers) worker.misbehave = () => 'stall';
    const tasks = submit(64 * 15);
    await network.clock.sleep(900);
    for (const worker of workers) worker.finishChunks();
    await network.finish(tasks, MINUTE);
    const times = tasks.map(({ written }) => written?.provingMs ?? 0);
    assert.ok(Math.min(...times) > 30 && Math.max(...times) <= 60, `${Math.min(...times)} to ${Math.max(...times)} ms`);
  }));

test('a worker whose slots grow holds no more leases than a heartbeat can list', () =>
  Network.run(async (network) => {
    const [worker] = await network.join({ slots: 7 });
    const circuit = network.circuit(1, 'alice');
    await network.finish(network.submit('alice', circuit, 1), MINUTE);
    worker.misbehave = () => 'stall';
    network.submit('alice', circuit, 2_000);
    await network.clock.sleep(SECOND);
    Object.assign(worker, { slots: 139 });
    await network.clock.sleep(6 * SECOND);
    const held = worker.assignments.slice(1).reduce((sum, { tasks }) => sum + tasks, 0);
    assert.ok(held > 900 && held <= 980, `${held} leases`);
  }));
