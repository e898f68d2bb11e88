/** Tests fair queuing and the worker index. The scheduler runs on a virtual clock, so every result is deterministic. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { Heap } from '../../src/coordinator/scheduler/heap.ts';
import {
  CREDIT_MS_MAX,
  createPolicy,
  FairQueue,
  type TaskView,
  type WorkerView,
} from '../../src/coordinator/scheduler/index.ts';
import { RELIABILITY } from '../../src/coordinator/scheduler/policy.ts';
import { WorkerIndex } from '../../src/coordinator/scheduler/worker-index.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { KEY_BYTES, MINUTE, type Network, PROOF_BYTES, SECOND, scenario, times } from './simulation/network.ts';
import { Owner } from './simulation/owner.ts';

/** More tasks than any scenario finishes. */
const BACKLOG = 5_000;
/** A worker that is too small for a proof of `LARGE`. */
const SMALL = { memoryBytes: KEY_BYTES + PROOF_BYTES };
const LARGE = { proofBytes: 2 * PROOF_BYTES };

/** Asserts that in the next `ms`, the proving time of `a` is within 10% of `expected` times that of `b`. */
async function assertShares(network: Network, a: Owner, b: Owner, ms: number, expected: number): Promise<void> {
  const [aMs, bMs] = [a.provingMs, b.provingMs];
  await network.clock.sleep(ms);
  const ratio = (a.provingMs - aMs) / (b.provingMs - bMs);
  assert.ok(Math.abs(ratio / expected - 1) < 0.1, `${ratio} is not within 10% of ${expected}`);
}

describe('fair queuing', () => {
  scenario(
    "a single task gets the next free slot, despite another owner's urgent backlog [mutant:owners-unfair]",
    async (network) => {
      const workers = await network.join(...times(2, { slots: 2 }));
      new Owner(network, 'a', { priority: 9 }).submit(BACKLOG);
      const b = new Owner(network, 'b', { priority: 0 });
      for (let task = 1; task <= 3; task++) {
        await network.clock.sleep(10 * SECOND);
        for (const { assignments } of workers) assignments.length = 0;
        await network.finish(b.submit(1).tasks, MINUTE);
        const [next] = workers.flatMap(({ assignments }) => assignments).sort((x, y) => x.atMs - y.atMs);
        assert.equal(next?.owner, 'b');
      }
    },
  );

  for (const [title, spec] of [
    ['circuits of very different cost', { proofMs: 3_000, priority: 9 }],
    ['a circuit that claims to be much faster than it is', { proofMs: 500, claimedMs: 20 }],
  ] as const) {
    scenario(`proving time follows the weights with ${title}`, async (network) => {
      await network.join(...times(2, { slots: 2, chunkMax: 16 }));
      const [a, b] = [new Owner(network, 'a', { weight: 3 }), new Owner(network, 'b', spec)];
      await assertShares(network, a.submit(BACKLOG), b.submit(BACKLOG), 200 * SECOND, 3);
    });
  }

  scenario('an owner earns no credit while it is idle', async (network) => {
    await network.join(...times(2, { slots: 2 }));
    const [a, b] = [new Owner(network, 'a').submit(BACKLOG), new Owner(network, 'b').submit(1)];
    await network.clock.sleep(30 * SECOND);
    b.submit(BACKLOG);
    // Let the chunks that were running before b's submission finish.
    await network.clock.sleep(4 * SECOND);
    await assertShares(network, a, b, 50 * SECOND, 1);
  });

  test('an owner whose tasks cannot use the free slots earns only a limited credit', () => {
    const queue = new FairQueue();
    const [stuck, busy] = [queue.activate({ owner: 'stuck' }).account, queue.activate({ owner: 'busy' }).account];
    queue.charge(busy, 1_000_000);
    queue.setAside(stuck);
    queue.serve(busy);
    queue.endPass();
    assert.equal(busy.tag - stuck.tag, CREDIT_MS_MAX);
    queue.serve(busy);
    assert.equal(queue.activate({ owner: 'new' }).account.tag, busy.tag, 'a new owner does not inherit the credit');
  });

  test('a lane that has lost its tasks leaves the backlog without a scan, unless it got more during the query', () => {
    const queue = new FairQueue();
    queue.activate({ owner: 'a', pool: 'emptied' });
    const readAt = queue.sequence;
    queue.activate({ owner: 'b', pool: 'new' });
    queue.reload([{ owner: 'c', pool: 'listed' }], new Map(), readAt);
    assert.deepEqual([queue.waitingPools, queue.isBacklogged('a')], [['new', 'listed'], false]);
  });

  test('an owner that is set aside keeps its turn after a large estimate was refunded', () => {
    const queue = new FairQueue();
    const busy = queue.activate({ owner: 'busy' }).account;
    queue.chargeTasks([busy], [{ id: 'cancelled' }], 1_000_000);
    queue.serve(busy);
    queue.settle('cancelled', 0);
    const waiting = queue.activate({ owner: 'waiting' }).account;
    queue.setAside(waiting);
    queue.charge(busy, 2_000);
    queue.endPass();
    queue.beginPass();
    assert.equal(queue.next(1)[0]?.owner, 'waiting');
  });

  scenario(
    "a task that needs a whole worker is not starved by another owner's small tasks, and does not starve them",
    async (network) => {
      await network.join({ slots: 4, chunkMax: 1, memoryBytes: KEY_BYTES + 4 * PROOF_BYTES });
      const a = new Owner(network, 'a', { proofBytes: 4 * PROOF_BYTES, proofMs: 2_000 });
      const b = new Owner(network, 'b', { proofMs: 700 }).submit(BACKLOG);
      await network.clock.sleep(5 * SECOND);
      await assertShares(network, a.submit(BACKLOG), b, 200 * SECOND, 1);
    },
  );

  scenario('a slot that no task can use causes no queries, and is used once a task fits', async (network) => {
    await network.stopPolling();
    const [small, large] = await network.join({ ...SMALL, chunkMax: 1 }, { chunkMax: 1 });
    for (let i = 0; i < 20; i++) new Owner(network, `large-${i}`, { ...LARGE, proofMs: 20 }).submit(100);
    await network.clock.sleep(SECOND);
    network.store.queries = large.assignments.length = 0;
    await network.clock.sleep(10 * SECOND);
    const [{ queries }, chunks] = [network.store, large.assignments.length];
    // The idle worker sends two heartbeats in this time, and each costs two queries for each owner.
    assert.ok(chunks > 100 && queries <= chunks + 2 * 2 * 20, `${queries} queries for ${chunks} chunks`);
    new Owner(network, 'small').submit(1);
    await network.until(() => small.assignments.length === 1, 100);
  });

  scenario('the other slots stay in use after a worker with an unusable slot leaves', async (network) => {
    const [small] = await network.join({ ...SMALL, slots: 2 }, { slots: 2, chunkMax: 1 });
    const { tasks } = new Owner(network, 'a', { ...LARGE, proofMs: 2_000 }).submit(12);
    await network.clock.sleep(SECOND);
    small.stop(0);
    // One slot would take 24 s.
    await network.finish(tasks, 13 * SECOND);
  });
});

test('Heap returns its lowest items in order after any sequence of changes', () => {
  const random = new SeededRandom(1);
  const heap = new Heap<number>((a, b) => a < b);
  const keys = new Map<number, number>();
  for (let step = 0; step < 2_000; step++) {
    const [item, key, keyMax] = [random.below(60), random.below(20), random.below(25)];
    if (random.below(3) === 0) {
      heap.delete(item);
      keys.delete(item);
    } else {
      heap.set(item, key);
      keys.set(item, key);
    }
    const sorted = [...keys].filter(([, k]) => k <= keyMax).sort(([a, x], [b, y]) => x - y || a - b);
    assert.deepEqual(
      heap.lowest(12, keyMax),
      sorted.slice(0, 12).map(([first]) => first),
    );
  }
});

test("the worker index's shortlist gives the same decisions as the list of all workers", () => {
  const random = new SeededRandom(2);
  const policy = createPolicy({ ageingMs: 30_000 });
  const index = new WorkerIndex(policy);
  const workers = new Map<string, WorkerView>();
  const rare = (oneIn: number): boolean => random.below(oneIn) === 0;
  const circuits = (oneIn: number) => new Set(['x', 'y'].filter(() => rare(oneIn)));
  for (let step = 0; step < 1_500; step++) {
    const [id, isConnected, memoryBytes] = [`w${random.below(300)}`, !rare(10), 100 + random.below(900)];
    const reliability = rare(40) ? RELIABILITY.proven : RELIABILITY.new;
    const view: WorkerView = {
      ...{ id, sessionId: 1, protocol: WORKER_PROTOCOL, softwareVersion: '1.0.0', chunkMax: 1, isReserved: false },
      ...{ tasksMax: 1, freeTaskBytes: 0 },
      ...{ slots: 4, freeSlots: isConnected ? random.below(5) : 0, isConnected, reliability: () => reliability },
      ...{ identity: id, invitation: `certificate:${id}`, loadMax: 5, admits: () => true },
      ...{ memoryBytes, freeBytes: memoryBytes - random.below(90), running: new Map() },
      ...{ taskKinds: rare(5) ? ['circuit'] : ['merkle'], cachedCircuits: circuits(5), loadedCircuits: circuits(30) },
    };
    workers.set(id, view);
    index.set(view);
    const all = [...workers.values()];
    const small: TaskView = {
      owner: 'alice',
      kind: 'merkle',
      circuitDigest: 'x',
      cost: { keyBytes: 5, proofBytes: 5 },
      failures: [],
    };
    assert.equal(policy.choose(small, index.shortlist(small)), policy.choose(small, all));
    assert.ok(index.shortlist(small).length <= 23);
    // For a large task or a retry, the index may choose another worker, but one of the same tier.
    const failed = all.filter(({ reliability }) => reliability() === RELIABILITY.proven).slice(0, random.below(9));
    const failures = failed.map((worker) => ({ workerId: worker.id, fault: 'worker', code: 'internal' }) as const);
    const large = {
      ...small,
      cost: { keyBytes: 500 + random.below(500), proofBytes: 5 },
      failures,
      isAtRisk: failures.length > 2,
    };
    const tierOf = (worker: WorkerView | undefined) => worker && (!large.isAtRisk || worker.reliability());
    // Without a proven worker, a task at risk waits for the oldest worker in the list, so compare only the candidates.
    const pick = (list: WorkerView[]) =>
      large.isAtRisk ? policy.candidates(large, list)[0] : policy.choose(large, list);
    assert.equal(tierOf(pick(index.shortlist(large))), tierOf(pick(all)));
  }
});
