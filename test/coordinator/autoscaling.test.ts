import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { estimateDemand, NO_POOL, type PresentWorker, type QueuedWork } from '../../src/coordinator/scheduler/index.ts';

type Pool = Parameters<typeof estimateDemand>[1][number];

const SMALL = { keyBytes: 1, proofBytes: 1 };
const LARGE = { keyBytes: 200, proofBytes: 400 };

/** By default, each task occupies a slot for the whole minute. */
const queued = (tasks: number, more: Partial<QueuedWork> = {}): QueuedWork => ({
  owner: 'alice',
  isDedicated: false,
  cost: SMALL,
  proofMs: 60_000,
  tasks,
  ...more,
});
const pool = (name: string, more: Partial<Pool> = {}): Pool => ({
  name,
  slots: 4,
  memoryBytes: 100,
  workersMax: 100,
  offers: [{ pool: name }],
  ...more,
});
const worker = (name: string, assignments: number, more: Partial<PresentWorker> = {}): PresentWorker => ({
  pool: name,
  slots: 4,
  memoryBytes: 100,
  isEligible: true,
  assignments: Array.from({ length: assignments }, () => SMALL),
  ...more,
});

/** Returns the numbers other than 0, with `rest` for the workers outside all pools. */
function wanted(queue: QueuedWork[], pools: Pool[] = [], present: PresentWorker[] = []): Record<string, number> {
  const { workers } = estimateDemand(queue, pools, present);
  assert.deepEqual([...workers.keys()].sort(), [NO_POOL, ...pools.map(({ name }) => name)].sort());
  return Object.fromEntries([...workers].filter(([, n]) => n !== 0).map(([name, n]) => [name || 'rest', n]));
}

describe('estimateDemand', () => {
  it('counts the workers that run the assignments and clear the queue in one minute', () => {
    const busy = [worker(NO_POOL, 4), worker(NO_POOL, 3)];
    assert.deepEqual(wanted([]), {});
    assert.deepEqual(wanted([], [], busy), { rest: 2 }, 'busy workers are wanted even if the queue is empty');
    assert.deepEqual(wanted([queued(600, { proofMs: 1_000 })], [], busy), { rest: 5 }, 'ten more slots');
    assert.deepEqual(wanted([queued(1, { proofMs: 600_000 })]), { rest: 1 }, 'one slow proof can use only one slot');
  });

  it('a spare slot in use asks for no further worker', () => {
    assert.deepEqual(wanted([], [pool('a')], [worker('a', 5)]), { a: 1 });
  });

  it('a pool with work replaces a quarantined worker, and an idle pool lets it go', () => {
    const present = [worker('a', 0, { isEligible: false })];
    assert.deepEqual(wanted([queued(1)], [pool('a')], present), { a: 2 });
    assert.deepEqual(wanted([], [pool('a')], present), {});
  });

  it('an empty pool is sized by its declared slots, and any other by the slots of its workers', () => {
    const pools = [pool('gpu', { slots: 64 })];
    assert.deepEqual(wanted([queued(640)], pools), { gpu: 10 });
    assert.deepEqual(wanted([queued(640)], pools, [worker('gpu', 0, { slots: 80 }), worker(NO_POOL, 0)]), { gpu: 8 });
    assert.deepEqual(wanted([queued(1, { proofMs: 1 })], pools), { gpu: 1 });
  });

  it('a worker counts only the proofs that fit in its memory at once', () => {
    const size = { slots: 64, memoryBytes: 1_000 };
    const running = worker('a', 0, { ...size, assignments: [LARGE, LARGE] });
    assert.deepEqual(wanted([queued(10, { cost: LARGE })], [pool('a', size)], [running]), { a: 6 });
  });

  it('a task goes to the smallest pool that it fits, and to the next only when that is full', () => {
    const pools = [pool('large', { memoryBytes: 600, workersMax: 2 }), pool('small', { workersMax: 3 })];
    assert.deepEqual(wanted([queued(12)], pools), { small: 3 });
    assert.deepEqual(wanted([queued(12)], pools, [worker('small', 4)]), { small: 3, large: 1 });
    assert.deepEqual(wanted([queued(52)], pools), { small: 3, large: 10 }, 'the last pool shows the shortage');
    assert.deepEqual(wanted([queued(1, { cost: LARGE })], pools), { large: 1 });
    assert.deepEqual(wanted([queued(4)], [pool('a'), pool('off', { workersMax: 0, memoryBytes: 2 })]), { a: 1 });
  });

  it("an owner's tasks fill its own pool first, and a dedicated owner's never go to another", () => {
    const pools = [
      pool('shared'),
      pool('acme', { offers: [{ pool: 'acme', owners: ['acme'] }], workersMax: 1, memoryBytes: 500 }),
    ];
    assert.deepEqual(wanted([queued(12)], pools), { shared: 3 });
    assert.deepEqual(wanted([queued(12, { owner: 'acme' })], pools), { acme: 1, shared: 2 });
    assert.deepEqual(wanted([queued(12, { owner: 'acme', isDedicated: true })], pools), { acme: 3 });
    assert.deepEqual(wanted([queued(12, { isDedicated: true })], pools), {});
  });

  it('a task that suits no pool counts for the other shared workers, unless it is too large for all that are present', () => {
    const [queue, pools] = [[queued(2, { cost: LARGE }), queued(1)], [pool('a')]];
    assert.deepEqual(wanted(queue, pools), { a: 1, rest: 2 });
    assert.deepEqual(wanted(queue, pools, [worker(NO_POOL, 0)]), { a: 1 });
    assert.equal(estimateDemand(queue, pools, [worker(NO_POOL, 0)]).queuedMs, 60_000);
  });

  it('a task that names a pool counts only for that pool, and a pool that takes no others counts only those', () => {
    const pools = [pool('cpu'), pool('gpu', { offers: [{ pool: 'gpu', isPoolOnly: true }], workersMax: 1 })];
    assert.deepEqual(wanted([queued(12, { pool: 'gpu' })], pools), { gpu: 3 });
    assert.deepEqual(wanted([queued(800)], pools), { cpu: 200 });
    assert.deepEqual(wanted([queued(12, { pool: 'gpu', isDedicated: true })], pools), {});
  });

  it('a pool that is not autoscaled counts the tasks without a pool only if no other worker could run them', () => {
    const offers = [{ pool: 'acme', owners: ['acme'] }];
    const pools = [pool('acme', { offers, workersMax: 0 }), pool('gpu', { workersMax: 0 })];
    assert.deepEqual(wanted([queued(4), queued(4, { owner: 'acme' })], pools), { rest: 8 });
    assert.deepEqual(wanted([queued(4, { owner: 'acme', isDedicated: true })], pools), { acme: 1 });
  });

  it('fractions that add up to a whole number ask for no further worker', () => {
    const queue = Array.from({ length: 18 }, () => queued(1));
    assert.deepEqual(wanted(queue, [pool('a', { slots: 9 })]), { a: 2 });
  });
});

it('in a saturated network, pending tasks add only a first worker, unless their proofs are slow', () => {
  const wantedFor = (proofMs: number, present: PresentWorker[]) =>
    estimateDemand([queued((40 * 60_000) / proofMs, { proofMs })], [pool('a')], present, true).workers.get('a');
  assert.deepEqual(
    [wantedFor(50, [worker('a', 4)]), wantedFor(50, []), wantedFor(60_000, [worker('a', 4)])],
    [1, 1, 11],
  );
});
