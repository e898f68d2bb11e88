/** Runs honest and hostile workers against a real coordinator, and measures what the hostile ones obtain. */
import { LIMITS } from '../../src/coordinator/options.ts';
import { type FakeWorker, leasesOf } from './fake-worker.ts';
import { type CoordinatorFixture, digestBytes } from './fixture.ts';

/** Restores the limits on new workers that the fixture lifts. */
export const EARNED_TRUST = { initialAllowance: LIMITS.initialAllowance, recallTimeoutMs: LIMITS.recallTimeoutMs };

/** Connects a worker that proves every task at once. */
export async function addHonest(fixture: CoordinatorFixture, id: string, slots = 2): Promise<FakeWorker> {
  const worker = fixture.client(id);
  const { proof, signals } = fixture.proofs;
  worker.onAssignment = (assignment) => {
    for (const lease of leasesOf(assignment)) void worker.complete(lease, proof, signals).catch(() => {});
  };
  return await worker.join(slots, 500, 128);
}

export type Misbehaviour = 'rejects' | 'stalls' | 'registers again';

/** Connects a worker that claims 256 slots and the circuit's key, and proves nothing. */
export async function addHostile(fixture: CoordinatorFixture, id: string, how: Misbehaviour): Promise<FakeWorker> {
  const worker = fixture.client(id);
  worker.loadedCircuits = [digestBytes(fixture.proofs.circuitDigest)];
  const join = () => worker.join(256, 500, 128);
  worker.onAssignment = (assignment) => {
    const leases = leasesOf(assignment);
    if (how === 'stalls') worker.held.push(...leases);
    if (how === 'registers again') void join().catch(() => {});
    for (const lease of how === 'registers again' ? [] : leases) {
      void (how === 'stalls' ? worker.start(lease) : worker.fail(lease, 'overloaded')).catch(() => {});
    }
  };
  await join();
  await worker.heartbeat();
  return worker;
}

export const inputsOf = (workers: readonly FakeWorker[]): Set<string> =>
  new Set(workers.flatMap(({ assignments }) => assignments.flatMap(({ items }) => items.map(({ taskId }) => taskId))));

/**
 * Submits 200 tasks of two owners to hostile workers, connects two honest workers, and waits until all tasks are proved.
 * Returns the number of inputs that the hostile workers received, and the time that the last task took.
 */
export async function harvest(fixture: CoordinatorFixture, hostile: readonly FakeWorker[]) {
  const startMs = performance.now();
  const rows = Array.from({ length: 200 }, (_, i) => {
    const owner = i % 2 === 0 ? 'alice' : 'bob';
    return fixture.submit({ owner, groupKey: owner });
  });
  await fixture.until(() => inputsOf(hostile).size > 0);
  await Promise.all(['honest-1', 'honest-2'].map((id) => addHonest(fixture, id)));
  await fixture.until(() => rows.every(({ status }) => status === 'completed'));
  return { inputs: inputsOf(hostile).size, seconds: (performance.now() - startMs) / 1_000 };
}
