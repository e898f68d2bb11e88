/** Tests the pure decisions that keep one owner from holding the fleet. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { FairQueue, type TaskView, type WorkerView } from '../../src/coordinator/scheduler/index.ts';
import {
  type Contention,
  chooseChunkTails,
  choosePreemption,
  GRACE_MS,
  type Holding,
  OVERDUE_MS,
} from '../../src/coordinator/scheduler/preemption-policy.ts';
import { ReadyReader } from '../../src/coordinator/scheduler/ready-reader.ts';
import { OWNER_RESERVATIONS_MAX, Reservations } from '../../src/coordinator/scheduler/reservations.ts';
import { createState } from '../../src/coordinator/state/index.ts';
import { type ReadyTask, readyFromStart } from '../../src/store/index.ts';

interface Running {
  readonly owner: string;
  readonly on?: string;
  readonly ageMs?: number;
  readonly bytes?: number;
  readonly tasks?: number;
}

/**
 * Describes workers with 100 bytes of memory each. Only the worker `spare` has a spare slot. The assignments are numbered
 * from 0, oldest first.
 */
function fleetOf(slotsById: Record<string, number>, running: readonly Running[], rest: Partial<Contention> = {}) {
  const holdings = running.map(
    ({ owner, on: workerId = 'w', ageMs = OVERDUE_MS, bytes = 1, tasks = 1 }, epoch): Holding => ({
      ...{ owner, workerId, ageMs, circuitDigest: owner, cost: { keyBytes: 0, proofBytes: bytes } },
      leases: Array.from({ length: tasks }, (_, i) => ({ taskId: `${epoch}.${i}`, workerId, attempt: 1, epoch })),
    }),
  );
  const workers = Object.entries(slotsById).map(([id, slots]) => {
    const freeSlots = slots - holdings.filter(({ workerId }) => workerId === id).length;
    return {
      id,
      slots,
      freeSlots,
      loadMax: slots + Number(id === 'spare'),
      memoryBytes: 100,
      isConnected: true,
    } as WorkerView;
  });
  return { workers, holdings, reservations: [], weightOf: () => 1, sparedMs: () => Number.POSITIVE_INFINITY, ...rest };
}

const BOB: TaskView = {
  owner: 'bob',
  kind: 'merkle',
  circuitDigest: 'b',
  cost: { keyBytes: 0, proofBytes: 20 },
  failures: [],
};
const eve = (count: number, fields: Partial<Running> = {}): Running[] =>
  new Array(count).fill({ owner: 'eve', ...fields });
const victimsOf = (...args: Parameters<typeof fleetOf>) =>
  choosePreemption(BOB, fleetOf(...args))?.victims.map(({ leases }) => leases[0]?.epoch);

describe('preemption', () => {
  test('the youngest assignment that has run for the grace period is chosen', () => {
    const ages = [9_000, 8_000, GRACE_MS, GRACE_MS - 1];
    assert.deepEqual(
      victimsOf(
        { w: 4 },
        ages.map((ageMs) => ({ owner: 'eve', ageMs })),
      ),
      [2],
    );
    assert.deepEqual(
      victimsOf(
        { a: 1, b: 1, c: 1 },
        ['a', 'b', 'c'].map((on, i) => ({ owner: 'eve', on, ageMs: 9_000 - i })),
      ),
      [2],
    );
  });

  test("an owner's oldest assignment is never chosen", () => {
    assert.equal(victimsOf({ w: 1 }, eve(1)), undefined);
    assert.equal(victimsOf({ w: 2 }, [{ owner: 'eve' }, { owner: 'carol' }]), undefined);
    // The oldest assignment may be on a worker that the waiting task cannot use.
    assert.deepEqual(victimsOf({ w: 1 }, [{ owner: 'eve', on: 'other' }, { owner: 'eve' }]), [1]);
  });

  test('an owner within its weighted share is not preempted', () => {
    const running = [...eve(2), { owner: 'carol' }, { owner: 'carol' }];
    const weightOf = (owner: string) => (owner === 'carol' ? 2 : 1);
    assert.deepEqual(victimsOf({ w: 4 }, running), [3]);
    assert.deepEqual(victimsOf({ w: 4 }, running, { weightOf }), [1]);
  });

  test('an owner that has a slot gets more only up to its share, and only from overdue assignments', () => {
    assert.deepEqual(victimsOf({ w: 4 }, [...eve(3), { owner: 'bob' }]), [2]);
    assert.equal(victimsOf({ w: 4 }, [...eve(3, { ageMs: OVERDUE_MS - 1 }), { owner: 'bob' }]), undefined);
    assert.equal(victimsOf({ w: 3 }, [...eve(2), { owner: 'bob' }]), undefined);
  });

  test('a spare slot replaces a preemption, if it is free and the task fits in memory', () => {
    assert.deepEqual(victimsOf({ w: 2, spare: 2 }, [...eve(2), ...eve(2, { on: 'spare' })]), []);
    assert.deepEqual(victimsOf({ spare: 2 }, eve(2, { on: 'spare', bytes: 45 })), [1]);
    assert.deepEqual(victimsOf({ spare: 2 }, [...eve(2, { on: 'spare' }), { owner: 'carol', on: 'spare' }]), [1]);
  });

  test('nothing is preempted for a task that fits', () => {
    assert.equal(victimsOf({ w: 2, idle: 1 }, eve(2)), undefined);
  });

  test('an owner that holds few slots but most of the memory is preempted [mutant:memory-share-ignored]', () => {
    const running = ['a', 'b'].map((on) => ({ owner: 'eve', on, bytes: 90 }));
    assert.deepEqual(victimsOf({ a: 8, b: 8 }, running), [1]);
  });

  test('nothing is preempted if the task still would not fit', () => {
    assert.equal(victimsOf({ w: 2 }, [{ owner: 'eve', bytes: 90 }, { owner: 'carol' }]), undefined);
  });

  test('a worker that runs more assignments than it now has slots must be brought below its slots', () => {
    const contention = fleetOf({ w: 4 }, eve(4));
    const workers = contention.workers.map((worker) => ({ ...worker, slots: 3, loadMax: 3 }));
    assert.equal(choosePreemption(BOB, { ...contention, workers })?.victims.length, 2);
  });

  test('a waiting task overtakes a reservation, unless that is all its owner has', () => {
    const reservations = [{ owner: 'eve', workerId: 'w' }];
    assert.deepEqual(victimsOf({ w: 4 }, eve(1), { reservations }), []);
    assert.equal(victimsOf({ w: 4 }, [{ owner: 'carol' }], { reservations }), undefined);
  });

  test("only the first task of an owner's oldest chunk is protected", () => {
    const tailsOf = (ageMs: number) =>
      chooseChunkTails(BOB, fleetOf({ w: 1 }, eve(1, { tasks: 3, ageMs }))).map((tail) =>
        tail.map(({ taskId }) => taskId),
      );
    assert.deepEqual(tailsOf(OVERDUE_MS), [['0.1', '0.2']]);
    assert.deepEqual(tailsOf(OVERDUE_MS - 1), []);
  });
});

test('a running task is charged its time so far, and the charge is settled once', () => {
  const queue = new FairQueue();
  const account = queue.activate({ owner: 'eve' }).account;
  queue.chargeTasks([account], [{ id: 'slow' }, { id: 'lost' }], 100);
  for (const ms of [50, 4_000, 5_000]) for (const id of ['slow', 'lost']) queue.accrue(id, ms);
  assert.equal(account.tag, 10_000);
  queue.settle('slow', 6_000);
  queue.settle('lost', undefined);
  assert.equal(account.tag, 6_100);
});

test('an owner reserves few workers, and none that runs its overdue task [mutant:reservations-unshared]', () => {
  const reservations = new Reservations();
  const { workers } = fleetOf({ a: 1, b: 1 }, []);
  const allowed = (owner: string) => reservations.allowed(owner, workers).map(({ id }) => id);
  reservations.setOverdue([{ owner: 'eve', workerId: 'a' }]);
  assert.deepEqual(allowed('eve'), ['b']);
  for (let i = 0; i < OWNER_RESERVATIONS_MAX; i++) reservations.add({ id: `${i}`, owner: 'eve' } as ReadyTask, `w${i}`);
  assert.deepEqual([allowed('eve'), allowed('bob')], [[], ['a', 'b']]);
});

test('an owner whose queue is slow to read is read alone, and loses its turn [mutant:scan-time-free]', async () => {
  const fair = new FairQueue();
  const accounts = ['eve', 'bob', 'carol'].map((owner) => fair.activate({ owner }).account);
  let nowMs = 0;
  const reader = new ReadyReader({
    replica: { state: createState() },
    fair,
    fleet: { index: { views: () => fleetOf({ w: 4 }, []).workers } } as never,
    now: () => nowMs,
    store: {
      async readyTasks(after) {
        if (after.every(({ owner }) => owner !== 'eve')) return [];
        nowMs += 2_000;
        throw new Error('statement timeout');
      },
    },
  });
  const read = async () => {
    const owners = reader.together(fair.next(3).flatMap(({ lanes }) => [...lanes.values()])).map(({ owner }) => owner);
    await reader
      .readyTasks(
        owners.flatMap((owner) => readyFromStart({ owner })),
        1,
      )
      .catch(() => {});
    return owners.join();
  };
  assert.deepEqual([await read(), await read(), await read(), await read()], ['eve,bob,carol', 'eve', 'bob', 'bob']);
  assert.deepEqual(
    accounts.map(({ tag }) => tag),
    [8_000, 0, 0],
  );
});
