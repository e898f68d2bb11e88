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
import { type SimulatedOwner, Simulation, WORKER_BYTES } from './scheduler-simulation.ts';

const ENDLESS = 1e9;

const owner = (name: string, fields: Partial<SimulatedOwner> = {}): SimulatedOwner => {
  const proofMs = fields.proofMs ?? 200;
  return { name, weight: 1, priority: 0, proofMs, claimedMs: proofMs, proofBytes: 1, ...fields };
};

/** Finishes chunks until `isDone` returns true, and returns their number. */
async function runUntil(simulation: Simulation, isDone: () => boolean): Promise<number> {
  for (let chunks = 0; chunks < 5_000; chunks++) {
    while ((await simulation.schedule()) > 0);
    if (isDone()) return chunks;
    simulation.finishNext();
  }
  return assert.fail(`the condition never held: ${isDone}`);
}

/** Runs for `ms` and returns the ratio of the proving time of owners a and b in that time. */
async function ratioOver(simulation: Simulation, ms: number): Promise<number> {
  const times = () => ['a', 'b'].map((name) => simulation.progressOf(name).provingMs) as [number, number];
  const [[a, b], endMs] = [times(), simulation.nowMs + ms];
  await runUntil(simulation, () => simulation.nowMs >= endMs);
  return (times()[0] - a) / (times()[1] - b);
}

const assertNear = (actual: number, expected: number): void =>
  assert.ok(Math.abs(actual / expected - 1) < 0.1, `${actual} is not within 10% of ${expected}`);

describe('fair queuing', () => {
  const workers = { count: 2, slots: 2, chunkMax: 128 };

  test("a single task gets the next free slot, despite another owner's urgent backlog [mutant:owners-unfair]", async () => {
    const simulation = new Simulation([owner('a', { priority: 9 }), owner('b')], workers);
    simulation.submit('a', ENDLESS);
    for (let task = 1; task <= 3; task++) {
      await ratioOver(simulation, 10_000);
      simulation.submit('b', 1);
      assert.equal(await runUntil(simulation, () => simulation.progressOf('b').leased === task), 1);
    }
  });

  for (const [title, a, b] of [
    ['circuits of very different cost', { weight: 3 }, { proofMs: 3_000, priority: 9 }],
    ['a circuit that claims to be much faster than it is', { weight: 3 }, { proofMs: 500, claimedMs: 20 }],
  ] as const) {
    test(`proving time follows the weights with ${title}`, async () => {
      const simulation = new Simulation([owner('a', a), owner('b', b)], { ...workers, chunkMax: 16 });
      for (const name of ['a', 'b']) simulation.submit(name, ENDLESS);
      assertNear(await ratioOver(simulation, 200_000), 3);
    });
  }

  test('an owner earns no credit while it is idle', async () => {
    const simulation = new Simulation([owner('a'), owner('b')], workers);
    simulation.submit('b', 1);
    simulation.submit('a', ENDLESS);
    await ratioOver(simulation, 30_000);
    simulation.submit('b', ENDLESS);
    // Let the chunks that were running before b's submission finish.
    await ratioOver(simulation, 4_000);
    assertNear(await ratioOver(simulation, 50_000), 1);
  });

  test('an owner whose tasks cannot use the free slots earns only a limited credit', () => {
    const queue = new FairQueue();
    const [stuck, busy] = [queue.activate('stuck'), queue.activate('busy')];
    queue.charge(busy, 1_000_000);
    queue.setAside(stuck);
    queue.serve(busy);
    queue.endPass();
    assert.equal(busy.tag - stuck.tag, CREDIT_MS_MAX);
  });

  test('an owner that is set aside keeps its turn after a large estimate was refunded', () => {
    const queue = new FairQueue();
    const busy = queue.activate('busy');
    queue.chargeTask(busy, 'cancelled', 1_000_000);
    queue.serve(busy);
    queue.settle('cancelled', 0);
    const waiting = queue.activate('waiting');
    queue.setAside(waiting);
    queue.charge(busy, 2_000);
    queue.endPass();
    assert.equal(queue.next(1)[0]?.owner, 'waiting');
  });

  test("a task that needs a whole worker is not starved by another owner's small tasks, and does not starve them", async () => {
    const owners = [owner('a', { proofBytes: WORKER_BYTES - 1, proofMs: 2_000 }), owner('b', { proofMs: 700 })];
    const simulation = new Simulation(owners, { count: 1, slots: 4, chunkMax: 1 });
    simulation.submit('b', ENDLESS);
    await ratioOver(simulation, 5_000);
    simulation.submit('a', ENDLESS);
    assertNear(await ratioOver(simulation, 200_000), 1);
  });

  test('a slot that no task can use causes no queries, and is used once a task fits', async () => {
    const large = Array.from({ length: 20 }, (_, i) => owner(`large-${i}`, { proofBytes: 100, proofMs: 1_000 }));
    const simulation = new Simulation([...large, owner('small')], {
      count: 2,
      slots: 1,
      chunkMax: 1,
      memoryBytes: [50],
    });
    for (const { name } of large) simulation.submit(name, ENDLESS);
    await runUntil(simulation, () => true);
    const { queries } = simulation;
    const chunks = await runUntil(simulation, () => simulation.nowMs >= 10_000);
    assert.ok(simulation.queries - queries <= chunks, `${simulation.queries - queries} queries for ${chunks} chunks`);
    simulation.submit('small', 1);
    assert.equal(await runUntil(simulation, () => simulation.progressOf('small').leased === 1), 0);
  });

  test('the other slots stay in use after a worker with an unusable slot leaves', async () => {
    const simulation = new Simulation([owner('a', { proofBytes: 100 })], {
      ...workers,
      chunkMax: 1,
      memoryBytes: [50],
    });
    simulation.submit('a', ENDLESS);
    await runUntil(simulation, () => true);
    simulation.removeWorker('worker-0');
    assert.equal(await runUntil(simulation, () => simulation.progressOf('a').leased === 12), 10);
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
