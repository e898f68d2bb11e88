/** Tests how the scheduler groups tasks into chunks (tasks leased together) and estimates each worker's speed. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { plannedSize } from '../../src/coordinator/scheduler/chunks.ts';
import { ChunkPlan, chunkSize, LookaheadBudget, WorkerSpeeds } from '../../src/coordinator/scheduler/index.ts';
import { RELIABILITY } from '../../src/coordinator/scheduler/policy.ts';
import type { ReadyTask, ScheduledVersion } from '../../src/store/index.ts';
import { workerView } from './worker-view.ts';

const worker = workerView('w1', {
  slots: 1,
  freeSlots: 0,
  chunkMax: 128,
  reliability: () => RELIABILITY.proven,
  loadMax: 2,
});

const row = (id: number, fields: Partial<ReadyTask> = {}): ReadyTask => ({
  id: String(id),
  owner: 'alice',
  circuitId: 'merkle-8',
  circuitDigest: 'ab',
  payload: { kind: 'merkle', root: '1', externalHash: '0' },
  groupKey: 'g',
  inputBytes: 100,
  priority: 0,
  attempt: 0,
  requestId: 'r',
  createdAt: new Date(0),
  ...fields,
});

describe('chunkSize', () => {
  test('chunkSize returns the number of tasks that a worker proves in two seconds, or 4 if the speed of the worker is unknown', () => {
    assert.equal(chunkSize(worker), 4);
    assert.equal(chunkSize(worker, 100), 20);
    assert.equal(chunkSize(worker, 25), 80);
  });

  test('a chunk of a slow circuit grows to 16 tasks, but to at most six seconds of work', () => {
    assert.equal(chunkSize(worker, 300), 16);
    assert.equal(chunkSize(worker, 1_000), 6);
  });

  test('chunkSize returns 1 for a worker that is slow or does not accept chunks', () => {
    assert.equal(chunkSize(worker, 5_000), 1);
    assert.equal(chunkSize({ ...worker, chunkMax: 1 }, 10), 1);
  });

  test("chunkSize respects the worker's chunk limit and the limit on leases per worker", () => {
    assert.equal(chunkSize(worker, 0.01), 128);
    assert.equal(chunkSize({ ...worker, chunkMax: 10 }, 1), 10);
    assert.equal(chunkSize({ ...worker, slots: 64 }, 1), 15);
    assert.equal(chunkSize({ ...worker, slots: 256 }, 1), 3);
  });
});

describe('ChunkPlan', () => {
  const take = (plan: ChunkPlan): string[] => plan.take().map(({ rows }) => rows.map(({ id }) => id).join(' '));

  test('ChunkPlan divides the tasks of a group into consecutive ranges, in proportion to the capacity of each chunk', () => {
    const plan = new ChunkPlan();
    plan.start(row(0), worker, 4);
    plan.start(row(1), worker, 8);
    for (const id of [2, 3, 4, 5]) assert.ok(plan.join(row(id)));
    assert.deepEqual(take(plan), ['0 1', '2 3 4 5']);
  });

  test('a task joins only a chunk that has room and the same group key, priority and circuit [mutant:chunk-spans-owners]', () => {
    const plan = new ChunkPlan();
    plan.start(row(0), worker, 2);
    const rows = [row(1, { groupKey: 'h' }), row(2, { priority: 1 }), row(3, { circuitDigest: 'cd' }), row(4), row(5)];
    for (const next of rows) plan.join(next);
    assert.deepEqual(take(plan), ['0 4']);
  });

  test("a retried task joins a chunk only if the chunk's worker is allowed to run the retry", () => {
    const plan = new ChunkPlan();
    plan.start(row(0), worker, 4);
    plan.start(row(1), { ...worker, id: 'w2' }, 4);
    const allowed = { ...worker, id: 'w3' };
    plan.start(row(2), allowed, 4);
    plan.join(row(3, { attempt: 1 }), () => [allowed]);
    for (const id of [4, 5]) plan.join(row(id));
    assert.deepEqual(take(plan), ['0 1', '2 4', '3 5']);
  });
});

test('LookaheadBudget grows by 1 row per millisecond and by 16 rows per match, and holds 8 to 1,024 rows after a refill', () => {
  const budget = new LookaheadBudget();
  const spend = (): number => {
    let rows = 0;
    for (; !budget.isSpent; rows += 1) budget.skipped();
    return rows;
  };
  const allowed = [0, 1, 101, 1_000_000].map((nowMs) => {
    budget.refill(nowMs);
    return spend();
  });
  budget.matched();
  assert.deepEqual([...allowed, spend()], [1_024, 8, 100, 1_024, 16]);
});

describe('WorkerSpeeds', () => {
  const lease = (epoch: number) => ({ taskId: 't', workerId: 'w1', attempt: 1, epoch });

  test('WorkerSpeeds records the time per proof when the last task of a chunk completes', () => {
    const speeds = new WorkerSpeeds();
    speeds.leased(lease(5), 'c', 2, 1_000);
    speeds.completed(lease(5), 'c', false, 950, 1_900);
    assert.equal(speeds.of('w1', 'c'), undefined);
    speeds.completed(lease(5), 'c', true, 1_050, 2_000);
    assert.deepEqual(
      [speeds.of('w1', 'c'), speeds.of('w1', 'another'), speeds.of('w2', 'c')],
      [500, undefined, undefined],
    );
    speeds.forget('w1');
    assert.equal(speeds.of('w1', 'c'), undefined);
  });

  test("WorkerSpeeds excludes a worker's preparation time from the time per proof, even if the start report arrives late", () => {
    const speeds = new WorkerSpeeds();
    speeds.leased(lease(5), 'c', 2, 1_000);
    speeds.started(lease(5), 9_200);
    speeds.completed(lease(5), 'c', false, 8_500, 9_500);
    speeds.started(lease(5), 9_900);
    speeds.completed(lease(5), 'c', true, 9_000, 10_000);
    assert.equal(speeds.of('w1', 'c'), 500);
  });

  test('while the leader is behind, a single task can only lower a known time', () => {
    let isBehind = true;
    const speeds = new WorkerSpeeds(() => isBehind);
    const measure = (ms: number) => {
      speeds.leased(lease(5), 'c', 1, 0);
      speeds.completed(lease(5), 'c', true, ms, ms);
      return speeds.of('w1', 'c');
    };
    assert.equal(measure(3_000), undefined);
    isBehind = false;
    assert.equal(measure(5_000), 5_000);
    isBehind = true;
    assert.deepEqual([6_000, 45].map(measure), [5_000, 45]);
  });

  test("WorkerSpeeds does not estimate a worker's speed from a lease granted by a previous leader", () => {
    const speeds = new WorkerSpeeds();
    speeds.completed(lease(5), 'c', true, 40, 2_000);
    assert.equal(speeds.of('w1', 'c'), undefined);
    assert.equal(speeds.meter(lease(5), 2_000), undefined);
  });

  test('WorkerSpeeds divides the duration of an assignment among its tasks, without the preparation time', () => {
    const speeds = new WorkerSpeeds();
    speeds.leased(lease(5), 'c', 3, 1_000);
    speeds.started(lease(5), 9_200);
    assert.deepEqual(
      [9_500, 9_500, 9_800].map((nowMs) => speeds.meter(lease(5), nowMs)),
      [500, 0, 300],
    );
  });
});

test('a chunk stays short on one thread, although the worker was fast while one proof had all its threads', () => {
  const sizeFor = (proveMs: number): number => {
    const cost = { measured: true, witnessMs: 0, proveMs, keyBytes: 1, proofBytes: 1 };
    const circuit = { cost, manifest: { publicSignals: [] } } as unknown as ScheduledVersion;
    return plannedSize(row(1), circuit, { ...worker, slots: 64 }, 1_000);
  };
  assert.deepEqual([1_000, 8_000, 30_000].map(sizeFor), [6, 3, 1]);
});

test("credit lengthens a worker's chunks only as far as its tasks' bytes allow", () => {
  const cost = { measured: true, witnessMs: 0, proveMs: 1, keyBytes: 1, proofBytes: 1 };
  const circuit = { cost, manifest: { publicSignals: [] } } as unknown as ScheduledVersion;
  const sizeFor = (freeMiB: number, inputBytes: number): number => {
    const view = { ...worker, slots: 64, tasksMax: 16_384, freeTaskBytes: freeMiB * 2 ** 20 };
    return plannedSize(row(1, { inputBytes }), circuit, view, 1);
  };
  assert.deepEqual([sizeFor(1, 100), sizeFor(0.5, 100), sizeFor(0.5, 16_000), sizeFor(0, 100)], [128, 64, 32, 15]);
});
