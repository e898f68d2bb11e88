/** Many quick proofs on large hosts, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Replica } from '../../src/coordinator/replica.ts';
import { MINUTE, Network, SECOND } from './simulation/network.ts';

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

test('a run of batches fills its chunks although slots are free, but single tasks and a later batch are spread', () =>
  Network.run(async (network) => {
    const { submit, chunks } = await fleetOf(network, 8);
    const chunksFor = async (count: number, isBatch: boolean): Promise<number> => {
      const tasks = submit(count);
      if (isBatch) for (const { row } of tasks) Object.assign(row, { batchItem: { batchId: 'batch' } });
      await network.finish(tasks, MINUTE);
      return chunks().length;
    };
    for (let i = 0; i < 3; i++) assert.equal(await chunksFor(500, true), 64);
    assert.deepEqual([await chunksFor(60, true), await chunksFor(60, false)], [4, 60]);
    await network.clock.sleep(10 * SECOND);
    assert.equal(await chunksFor(60, true), 60);
  }));

test('the items of a large job are not read again while they are leased', (t) =>
  Network.run(async (network) => {
    const { submit } = await fleetOf(network, 1);
    const reads = t.mock.method(network.store, 'readyTasks');
    const tasks = submit(480);
    await network.clock.sleep(100);
    // Each insert makes the scheduler look back at the rows that it has just leased.
    for (let i = 0; i < 10; i++) {
      tasks.push(...submit(1));
      await network.clock.sleep(30);
    }
    await network.finish(tasks, MINUTE);
    const read = (await Promise.all(reads.mock.calls.map(({ result }) => result))).flat().length;
    assert.ok(read < 1.1 * tasks.length, `${read} reads`);
  }));

test('the database shows every lease of a large job within a second', () =>
  Network.run(async (network) => {
    const { workers, submit } = await fleetOf(network, 1);
    for (const worker of workers) worker.misbehave = () => 'stall';
    const tasks = submit(640);
    await network.clock.sleep(SECOND);
    assert.deepEqual(new Set(tasks.map(({ written }) => written?.status)), new Set(['in_progress']));
  }));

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

test('an owner gets no slots while over two thousand of its proofs await verification', () =>
  Network.run(async (network) => {
    const { submit, chunks } = await fleetOf(network, 4);
    network.validator.proofMs = 10;
    submit(2_600);
    await network.clock.sleep(SECOND);
    chunks();
    const later = submit(10);
    await network.clock.sleep(3 * SECOND);
    assert.deepEqual(chunks(), []);
    await network.finish(later, MINUTE);
  }));

test('the proofs of one report share a command', (t) =>
  Network.run(async (network) => {
    const { workers, submit } = await fleetOf(network, 1);
    for (const worker of workers) worker.misbehave = () => 'stall';
    const tasks = submit(64 * 15);
    await network.clock.sleep(SECOND);
    const proposals = t.mock.method(Replica.prototype, 'propose');
    for (const worker of workers) worker.finishChunks();
    await network.finish(tasks, MINUTE);
    const commands = proposals.mock.calls.map((call) => call.arguments[0]);
    const sizes = commands.filter((command) => command.kind === 'task_completed').map(({ results }) => results.length);
    assert.deepEqual(sizes, Array(64).fill(15));
  }));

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
