/**
 * Tests chunks: assignments of several tasks. The tasks share a worker slot, but are reported and revoked individually.
 */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, it } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import type { Lease, TaskAssignment } from '../../src/common/rpc/index.ts';
import type { ProveOptions } from '../../src/prover/types.ts';
import type { Worker } from '../../src/worker/index.ts';
import { FakeClock } from '../support/fake-clock.ts';
import type { FakeCoordinator } from '../support/fake-coordinator.ts';
import {
  assignmentFor,
  type FakeProver,
  fakeProver,
  fakeStatement,
  gate,
  itemFor,
  type StartOverrides,
} from '../support/worker-fixtures.ts';
import { circuit, coordinatorWithCircuit, registeredWorker } from './support.ts';

interface Fixture {
  readonly leader: FakeCoordinator;
  readonly prover: FakeProver;
  readonly worker: Worker;
  /** Lets the proof for this leaf index complete. */
  readonly allow: (leafIndex: number) => void;
}

async function setUp(overrides: Partial<StartOverrides> = {}): Promise<Fixture> {
  const leader = await coordinatorWithCircuit();
  const prover = fakeProver();
  const waiting = new Map<number, () => void>();
  const allowed = new Set<number>();
  prover.onProve = ({ path: { leafIndex } }, { signal }: ProveOptions) =>
    new Promise((resolve, reject) => {
      if (allowed.has(leafIndex)) resolve();
      waiting.set(leafIndex, resolve);
      const stop = (): void => reject(new ZkraftError('prover_aborted', 'aborted'));
      if (signal?.aborted) stop();
      signal?.addEventListener('abort', stop, { once: true });
    });
  const worker = await registeredWorker(leader, { prover, concurrency: 1, ...overrides });
  const allow = (leafIndex: number): void => {
    allowed.add(leafIndex);
    waiting.get(leafIndex)?.();
  };
  return { leader, prover, worker, allow };
}

/** Builds an assignment for leaves 0 to `size` - 1, and the lease of each task. */
function chunkOf(size: number): { assignment: TaskAssignment; leases: Lease[] } {
  const { lease, ...assignment } = assignmentFor('w1', circuit);
  const leases = Array.from({ length: size }, (_, i) => ({ ...lease, taskId: randomUUID(), attempt: i + 1 }));
  const items = leases.map((next, i) =>
    itemFor(next, { ...fakeStatement(circuit.depth, i % 2 ** circuit.depth), externalHash: BigInt(i) }),
  );
  return { assignment: { ...assignment, items }, leases };
}

const cancel = (leader: FakeCoordinator, lease: Lease): void =>
  leader.send({ $case: 'cancellation', value: { lease, reason: 'not wanted' } });
const nth = (leases: readonly Lease[], n: number): Lease => leases[n] as Lease;

describe('chunks', () => {
  it('a worker proves a chunk in one slot, sends one start report and reports a slow proof as it ends', async () => {
    const clock = new FakeClock();
    const { leader, prover, worker, allow } = await setUp({ clock });
    const { assignment, leases } = chunkOf(3);
    leader.assign(assignment);
    await leader.until(() => prover.active > 0, 'proving has started');
    await clock.advance(200);
    await leader.until(() => leader.of('startTask').length === 1, 'the start is reported');
    assert.deepEqual([worker.state().running, worker.state().queued], [1, 0]);
    allow(0);
    await leader.until(
      () => leader.completions.length === 1,
      'the first proof is reported while the others are blocked',
    );
    assert.deepEqual(leader.completions[0]?.lease, nth(leases, 0));
    allow(1);
    allow(2);
    await leader.until(() => leader.completions.length === 3, 'all proofs are reported');
    assert.deepEqual(
      new Set(leader.completions.map(({ lease }) => lease?.taskId)),
      new Set(leases.map((l) => l.taskId)),
    );
    assert.equal(leader.of('startTask').length, 1);
  });

  for (const [title, proofs, reportSizes] of [
    ['quick proofs share a report', 7, [7]],
    ['a report stays within the size limit', 50, [38, 12]],
  ] as const) {
    it(title, async () => {
      const leader = await coordinatorWithCircuit();
      await registeredWorker(leader, { prover: fakeProver(), clock: new FakeClock() });
      leader.assign(chunkOf(proofs).assignment);
      await leader.until(() => leader.completions.length === proofs, 'all proofs are reported');
      assert.deepEqual(leader.reportSizes, reportSizes);
      assert.deepEqual(leader.reportShares[0], [proofs - reportSizes[0], 0]);
    });
  }

  it('slow proofs that end together share a report, which counts the work on later tasks', async () => {
    const clock = new FakeClock();
    const { leader, prover, allow } = await setUp({ clock });
    // The prover starts six of the eight tasks at once.
    const { proveMerkleBatch } = prover;
    prover.proveMerkleBatch = (artifacts, batch, options) => {
      for (let position = 0; position < 6; position++) options?.onItemStart?.(position);
      return proveMerkleBatch(artifacts, batch, options);
    };
    leader.assign(chunkOf(8).assignment);
    await leader.until(() => prover.active > 0, 'proving has started');
    await clock.advance(900);
    for (const leafIndex of [2, 1, 0]) allow(leafIndex);
    await leader.until(() => leader.completions.length === 3, 'three proofs are reported');
    assert.deepEqual([leader.reportSizes, leader.reportShares], [[3], [[3, 0]]]);
    for (const leafIndex of [3, 4, 5, 6, 7]) allow(leafIndex);
  });

  for (const [whose, ownerTag, waitedMs] of [
    ['its owner', 'alice', 300],
    ['no other owner', 'bob', 0],
  ] as const) {
    it(`a report counts, once, how long the chunks of ${whose} have waited for a thread`, async () => {
      const clock = new FakeClock();
      const { leader, prover, allow } = await setUp({ clock });
      leader.assign({ ...chunkOf(2).assignment, ownerTag: 'alice' });
      await leader.until(() => prover.active > 0, 'proving has started');
      const { proveMerkleBatch } = prover;
      const thread = gate();
      let isWaiting = false;
      prover.proveMerkleBatch = async function* (artifacts, batch, options) {
        isWaiting = true;
        await thread.wait(options);
        yield* proveMerkleBatch(artifacts, batch, options);
      };
      leader.assign({ ...chunkOf(2).assignment, ownerTag });
      await leader.until(() => isWaiting, 'the second chunk waits');
      for (const leafIndex of [0, 1]) {
        await clock.advance(300);
        allow(leafIndex);
        await leader.until(() => leader.completions.length > leafIndex, 'the proof is reported');
      }
      assert.deepEqual(leader.reportShares, Array(2).fill([0, waitedMs]));
      thread.open();
    });
  }

  it('a quick proof waits at most 2.5 s for the rest of its chunk', async () => {
    const clock = new FakeClock();
    const { leader, worker, allow } = await setUp({ clock });
    for (const leafIndex of [0, 1]) allow(leafIndex);
    leader.assign(chunkOf(3).assignment);
    await leader.until(() => worker.state().reports_pending === 2, 'two proofs wait');
    await clock.advance(2_500);
    await leader.until(() => leader.completions.length === 2, 'they are reported');
    assert.equal(leader.of('startTask').length, 0);
    await clock.advance(500);
    await leader.until(() => leader.of('startTask').length === 1, 'the start of the stalled chunk is reported');
    allow(2);
  });

  it('a worker sends again only those proofs of a report that the leader could not take', async () => {
    const clock = new FakeClock();
    const { leader, worker } = await setUp({ clock, prover: fakeProver() });
    const faults = [undefined, new ZkraftError('overloaded', 'busy'), new ZkraftError('stale_lease', 'ended')];
    leader.injectFault = (name) => (name === 'reportCompletion' ? faults.shift() : undefined);
    leader.assign(chunkOf(4).assignment);
    await leader.until(() => worker.state().proofs_completed === 2, 'two proofs are accepted');
    await clock.advance(200);
    await leader.until(() => worker.state().reports_pending === 0, 'all proofs are settled');
    assert.deepEqual(leader.completions.slice(4), [leader.completions[1]]);
    assert.equal(worker.state().proofs_completed, 3);
  });

  it('a worker advertises its maximum chunk size and its task kinds when it registers', async () => {
    const { leader } = await setUp();
    const [registration] = leader.of<{ chunkMax: number; taskKinds: string[] }>('registerWorker');
    assert.deepEqual([registration?.chunkMax, registration?.taskKinds], [128, ['merkle', 'circuit', 'transition']]);
  });

  it("a worker fails only the malformed item of a chunk, and proves every other item with that item's external hash", async () => {
    const { leader, allow } = await setUp();
    const { assignment, leases } = chunkOf(3);
    const items = assignment.items.map((item, i) => (i === 0 ? { ...item, input: new Uint8Array(5) } : item));
    for (const leafIndex of [1, 2]) allow(leafIndex);
    leader.assign({ ...assignment, items });
    await leader.until(() => leader.completions.length + leader.failures.length === 3, 'all tasks are reported');
    assert.deepEqual(
      leader.failures.map(({ lease, code }) => [lease, code]),
      [[leases[0], 'invalid_request']],
    );
    assert.deepEqual(
      new Map(leader.completions.map(({ lease, publicSignals }) => [publicSignals[1]?.at(-1), lease])),
      new Map([1, 2].map((i) => [i, leases[i]])),
    );
  });

  it('a worker reports task_skipped for the rest of a chunk after a witness calculator times out', async () => {
    const { leader, prover } = await setUp();
    prover.onProve = () => Promise.reject(new ZkraftError('witness_timeout', 'too slow'));
    leader.assign(chunkOf(3).assignment);
    await leader.until(() => leader.failures.length === 3, 'all tasks are reported');
    assert.deepEqual(leader.failures.map(({ code }) => code).sort(), [
      'task_skipped',
      'task_skipped',
      'witness_timeout',
    ]);
  });

  it('a worker reports preparation_timeout if the circuit does not load in time', async () => {
    const { leader } = await setUp({ loadCircuit: () => new Promise(() => {}) });
    leader.assign({ ...chunkOf(1).assignment, preparationMs: 1n, timeoutMs: 3_600_000n });
    await leader.until(() => leader.failures.length === 1, 'the task is reported');
    assert.equal(leader.failures[0]?.code, 'preparation_timeout');
  });

  it('a failing task does not fail the other tasks in its chunk', async () => {
    const { leader, prover } = await setUp();
    prover.onProve = async ({ path: { leafIndex } }) => {
      if (leafIndex === 1) throw new ZkraftError('wrong_path', 'not in this tree');
    };
    const { assignment, leases } = chunkOf(3);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length + leader.failures.length === 3, 'all tasks are reported');
    const failures = leader.of<{ lease: Lease; code: string }>('reportFailure');
    assert.deepEqual(
      failures.map(({ lease, code }) => [lease, code]),
      [[nth(leases, 1), 'wrong_path']],
    );
  });

  it('a worker sends no result for the cancelled tasks of a chunk, and still proves the remaining task', async () => {
    const { leader, allow, worker } = await setUp();
    const { assignment, leases } = chunkOf(3);
    leader.assign(assignment);
    await leader.until(() => leader.of('startTask').length === 1, 'proving has started');
    cancel(leader, nth(leases, 1));
    cancel(leader, nth(leases, 0));
    await leader.until(
      () => leader.heartbeats.at(-1)?.heldLeases.length === 1,
      'heartbeats list only the remaining lease',
    );
    for (const leafIndex of [0, 1, 2]) allow(leafIndex);
    await leader.until(() => leader.completions.length === 1, 'the remaining tasks are reported');
    await leader.until(() => worker.state().running === 0, 'no task is running');
    assert.deepEqual(
      leader.completions.map(({ lease }) => lease),
      [nth(leases, 2)],
    );
    assert.equal(leader.of('reportFailure').length, 0);
  });

  it("preempting the rest of a chunk does not restart the chunk's first task", async () => {
    const { leader, prover, allow } = await setUp();
    const { onProve } = prover;
    let starts = 0;
    prover.onProve = (...args) => {
      starts += 1;
      return onProve(...args);
    };
    const { assignment, leases } = chunkOf(2);
    leader.assign(assignment);
    await leader.until(() => starts === 1, 'proving has started');
    leader.send({ $case: 'cancellation', value: { lease: nth(leases, 1), reason: 'preempted' } });
    // Outlast the delay after which a cancellation restarts a chunk.
    await new Promise((resolve) => setTimeout(resolve, 800));
    assert.equal(starts, 1);
    allow(0);
    await leader.until(() => leader.completions.length === 1, 'the first proof is reported');
  });

  it('cancelling an endless task lets the rest of its chunk finish [mutant:cancelled-task-keeps-thread]', async () => {
    const { leader, allow } = await setUp();
    const { assignment, leases } = chunkOf(3);
    for (const leafIndex of [0, 2]) allow(leafIndex);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length === 1, 'the first proof is reported');
    cancel(leader, nth(leases, 1));
    await leader.until(() => leader.completions.length === 2, 'the last proof is reported');
    assert.deepEqual(
      [leader.completions.map(({ lease }) => lease), leader.failures],
      [[nth(leases, 0), nth(leases, 2)], []],
    );
  });

  it('cancelling all tasks of a chunk aborts the prover and frees the slot', async () => {
    const { leader, allow, prover } = await setUp();
    const { assignment, leases } = chunkOf(3);
    leader.assign(assignment);
    await leader.until(() => prover.active === 1, 'proving has started');
    for (const lease of leases) cancel(leader, lease);
    await leader.until(() => prover.active === 0, 'the prover was stopped');
    const next = assignmentFor('w1', circuit);
    allow(1);
    leader.assign(next);
    await leader.until(() => leader.completions.length === 1, 'the next task was proved');
    assert.deepEqual(leader.completions[0]?.lease, next.lease);
  });

  it('a worker that receives the same chunk twice acknowledges the duplicate but does not prove it again', async () => {
    // The fake clock never advances, so the worker does not send a delayed acknowledgement of the first assignment.
    const { leader, allow, prover } = await setUp({ clock: new FakeClock() });
    const { assignment } = chunkOf(3);
    leader.assign(assignment);
    await leader.until(() => prover.active === 1, 'proving has started');
    leader.assign(assignment);
    await leader.until(() => leader.of('acknowledgeTask').length === 1, 'the duplicate is acknowledged');
    for (const leafIndex of [0, 1, 2]) allow(leafIndex);
    await leader.until(() => leader.completions.length === 3, 'all proofs are reported');
    assert.equal(prover.statements.length, 3);
  });

  it('a worker that shuts down returns the later tasks of a chunk at once, and finishes the running proof', async () => {
    const clock = new FakeClock();
    const { leader, allow, worker, prover } = await setUp({ clock, 'worker.drain_timeout': 60_000 });
    const { assignment, leases } = chunkOf(4);
    leader.assign(assignment);
    allow(0);
    await leader.until(() => worker.state().reports_pending === 1, 'the first proof waits for the next');
    const closed = worker.close();
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    await leader.until(() => leader.failures.length === 2, 'two tasks are returned');
    assert.match(worker.state().reason ?? '', /waits for 1 running proof .* 60 s/);
    // A chunk that lost tasks to a cancellation would restart within this time.
    await clock.advance(1_000);
    allow(1);
    await closed;
    assert.deepEqual(
      leader.failures.map(({ lease, code }) => [lease, code]),
      leases.slice(2).map((lease) => [lease, 'shutting_down']),
    );
    assert.deepEqual([leader.completions.length, prover.statements.length], [2, 2]);
  });
});
