/**
 * Unit tests, on a virtual clock, of the scheduling policy, queue scan, deadlines and recovery of
 * leases that exist only in the database.
 */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { reconcileOrphans } from '../../src/coordinator/projection/ownership.ts';
import type { Replica } from '../../src/coordinator/replica.ts';
import {
  createPolicy,
  EvictedTasks,
  HeartbeatTable,
  LeaseTable,
  scanReady,
  type TaskView,
  type WorkerView,
} from '../../src/coordinator/scheduler/index.ts';
import { RELIABILITY } from '../../src/coordinator/scheduler/policy.ts';
import { MARK_LAG_MS, ReadyMarks } from '../../src/coordinator/scheduler/ready-scan.ts';
import type { LeaseRef } from '../../src/coordinator/state/index.ts';
import { type LeasedTask, type ReadyKey, type ReadyTask, readyFromStart } from '../../src/store/index.ts';
import { fc } from '../support/fast-check.ts';
import { SEED } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { type FakeRow, FakeStore } from './fake-store.ts';
import { workerView as worker } from './worker-view.ts';

const DIGEST = 'ab'.repeat(32);
const OTHER = 'cd'.repeat(32);
const AGEING_MS = 30_000;
const policy = createPolicy({ ageingMs: AGEING_MS });

const PROVEN = { reliability: () => RELIABILITY.proven };
const task = (fields: Partial<TaskView> = {}): TaskView => ({
  owner: 'alice',
  circuitDigest: DIGEST,
  cost: { keyBytes: 40, proofBytes: 20 },
  failures: [],
  kind: 'merkle',
  ...fields,
});

const READY_FROM_START = readyFromStart({ owner: 'alice' });

async function* scanAll(store: FakeStore, nowMs: number, pageRows = 256): AsyncGenerator<ReadyTask> {
  const firstPage = await store.readyTasks(READY_FROM_START, pageRows);
  yield* scanReady({ store, rank: policy.rank, nowMs, pageRows, from: READY_FROM_START, firstPage });
}

describe('scheduling policy', () => {
  test('the scheduling policy never chooses a worker that is full, incompatible or short of memory', () => {
    const never = [
      worker('full', { freeSlots: 0 }),
      worker('other-kind', { taskKinds: ['future'] }),
      worker('small', { memoryBytes: 59 }),
      worker('occupied', { freeBytes: 59 }),
      worker('no-room-for-spare', { freeSlots: 0, spareFor: 'alice', running: new Map([[DIGEST, 2]]), freeBytes: 19 }),
      worker('other-protocol', { protocol: WORKER_PROTOCOL + 1 }),
    ];
    assert.equal(policy.choose(task(), never), undefined);
  });

  test("a worker of any release gets tasks if it speaks the coordinator's protocol", () => {
    for (const softwareVersion of ['0.1.0', '1.0.0-rc.1', '1.3.0', '7.0.0', 'nightly']) {
      assert.equal(policy.versionProblem({ softwareVersion, protocol: WORKER_PROTOCOL }), undefined);
      assert.match(
        policy.versionProblem({ softwareVersion, protocol: WORKER_PROTOCOL + 1 })?.join('; ') ?? '',
        /speaks protocol \d+, but .*upgrade the coord/,
      );
    }
  });

  test('the scheduling policy prefers a worker with the circuit cached, and breaks ties by lowest load and then by earliest registration', () => {
    const cached = worker('z', { cachedCircuits: new Set([DIGEST]), freeSlots: 1 });
    assert.equal(policy.choose(task(), [worker('a'), cached])?.id, 'z');
    assert.equal(policy.choose(task({ circuitDigest: OTHER }), [worker('a'), cached])?.id, 'a');
    assert.equal(policy.choose(task(), [worker('b'), worker('a', { freeSlots: 1 })])?.id, 'b');
    assert.equal(policy.choose(task(), [worker('a', { sessionId: 2 }), worker('b')])?.id, 'b');
  });

  test('a retry goes to a proven worker if possible, otherwise to a worker that has not failed the task, otherwise to any worker', () => {
    const [a, b] = [worker('a'), worker('b')];
    const proven = worker('z', PROVEN);
    const choice = (workers: WorkerView[], ...failed: string[]) =>
      policy.choose(
        task({
          failures: failed.map((workerId) => ({ workerId, fault: 'worker', code: 'internal' })),
          isAtRisk: failed.length > 2,
        }),
        workers,
      )?.id;
    assert.equal(choice([a, b, proven]), 'a', 'an earlier proof does not affect the first attempt');
    assert.equal(choice([a, b, proven], 'a'), 'z');
    const busy = { ...proven, freeSlots: 0 };
    assert.equal(choice([a, b, busy], 'a'), 'b', 'the first retry does not wait');
    assert.equal(choice([a, b, busy], 'a', 'c', 'd'), undefined, 'a task at risk waits for the busy proven worker');
    assert.equal(choice([a, b, proven], 'a', 'z'), 'b');
    assert.equal(choice([a, b, proven], 'a', 'b', 'z'), 'a', 'every worker has failed the task');
    assert.equal(choice([a, b], 'b', 'a'), 'b', 'the earliest failure ranks first');
    assert.equal(
      choice([a, { ...proven, protocol: WORKER_PROTOCOL + 1 }], 'a'),
      'a',
      'the proven worker is incompatible',
    );
  });

  test('a fault report is checked by another invitation if possible, and last by the same identity', () => {
    const failures = [
      { workerId: 'a-1', identity: 'a', invitation: 'x', fault: 'input', code: 'invalid_input' },
    ] as const;
    const choice = (...workers: WorkerView[]) => policy.choose(task({ failures }), workers)?.id;
    const sibling = worker('a-2', { identity: 'a', invitation: 'x', ...PROVEN });
    const related = worker('b', { invitation: 'x', ...PROVEN });
    assert.equal(choice(sibling, related, worker('c')), 'c');
    assert.equal(choice(sibling, related, worker('c', { freeSlots: 0 })), undefined);
    assert.equal(choice(sibling, related), 'b');
  });

  test('a lowest-priority task outranks new highest-priority tasks after nine ageing intervals', () => {
    const waited = 9 * AGEING_MS;
    assert.ok(policy.rank(0, 0, waited - 1) < policy.rank(9, waited - 1, waited - 1));
    assert.ok(policy.rank(0, 0, waited + 1) > policy.rank(9, waited + 1, waited + 1));
  });
});

describe('scanReady', () => {
  const NOW = 10_000_000;
  const rows = fc.array(fc.record({ priority: fc.nat(9), ageMs: fc.nat(900_000) }), { maxLength: 120 });

  test('scanReady yields every ready task once, in rank order, for any page size', async () => {
    await fc.assert(
      fc.asyncProperty(rows, fc.integer({ min: 1, max: 40 }), async (list, pageRows) => {
        const store = new FakeStore();
        for (const { priority, ageMs } of list) {
          store.insert({ circuitDigest: DIGEST, priority, createdAt: new Date(NOW - ageMs) });
        }
        const seen: ReadyTask[] = [];
        for await (const row of scanAll(store, NOW, pageRows)) seen.push(row);
        assert.equal(new Set(seen.map((row) => row.id)).size, list.length);
        const ranks = seen.map((row) => policy.rank(row.priority, row.createdAt.getTime(), NOW));
        ranks.forEach((rank, i) => {
          assert.ok(i === 0 || rank <= (ranks[i - 1] ?? 0), `rank ${i}`);
        });
      }),
      { numRuns: 60 },
    );
  });

  test('scanReady finds an old low-priority task with one query, despite a large high-priority backlog', async () => {
    const store = new FakeStore();
    for (let i = 0; i < 3_000; i += 1) {
      store.insert({ circuitDigest: DIGEST, priority: 9, createdAt: new Date(NOW) });
    }
    const old = store.insert({ circuitDigest: DIGEST, priority: 0, createdAt: new Date(0) });
    for await (const row of scanAll(store, NOW)) {
      assert.equal(row.id, old.id);
      break;
    }
    assert.equal(store.reads, 1);
  });

  test('scanReady reads a long backlog in few queries by growing the page size', async () => {
    const store = new FakeStore();
    for (let i = 0; i < 2_000; i += 1) {
      store.insert({ circuitDigest: DIGEST, createdAt: new Date(NOW - i) });
    }
    let seen = 0;
    for await (const _ of scanAll(store, NOW, 16)) seen += 1;
    assert.equal(seen, 2_000);
    assert.ok(store.reads <= 11, `${store.reads} pages`);
  });
});

describe('scheduling simulation', () => {
  interface Running {
    readonly row: FakeRow;
    readonly worker: WorkerView;
    readonly endsMs: number;
  }

  /**
   * Runs one scheduling pass per simulated second, after `arrive` has inserted new tasks. Returns the store and the
   * time in milliseconds that each assigned task waited.
   */
  async function simulate(options: {
    readonly workers: WorkerView[];
    readonly seconds: number;
    readonly arrive: (second: number, store: FakeStore) => void;
    readonly durationMs: () => number;
  }): Promise<{ waits: Map<string, number>; store: FakeStore }> {
    const { workers, seconds, arrive, durationMs } = options;
    const store = new FakeStore();
    const waits = new Map<string, number>();
    let running: Running[] = [];
    for (let second = 0; second < seconds; second += 1) {
      const nowMs = second * 1_000;
      arrive(second, store);
      for (const done of running.filter(({ endsMs }) => endsMs <= nowMs)) {
        done.worker.freeSlots += 1;
        done.row.status = 'completed';
      }
      running = running.filter(({ endsMs }) => endsMs > nowMs);
      let free = workers.reduce((sum, { freeSlots }) => sum + freeSlots, 0);
      if (free === 0) continue;
      for await (const ready of scanAll(store, nowMs)) {
        const chosen = policy.choose(task(), workers);
        if (chosen === undefined) continue;
        chosen.freeSlots -= 1;
        free -= 1;
        assert.ok(chosen.freeSlots >= 0, 'no worker is given more than its slots');
        const row = store.row(ready.id);
        row.status = 'assigned';
        waits.set(row.id, nowMs - ready.createdAt.getTime());
        running.push({ row, worker: chosen, endsMs: nowMs + durationMs() });
        if (free === 0) break;
      }
    }
    return { waits, store };
  }

  const insertAt = (store: FakeStore, second: number, fields: Partial<FakeRow> = {}): FakeRow =>
    store.insert({ circuitDigest: DIGEST, createdAt: new Date(second * 1_000), ...fields });

  test('low-priority tasks do not starve under a constant stream of high-priority tasks', async () => {
    const lowPriority: FakeRow[] = [];
    const { waits } = await simulate({
      workers: [worker('w', { slots: 1, freeSlots: 1 })],
      seconds: 700,
      arrive: (second, fake) => {
        insertAt(fake, second, { priority: 9 });
        if (second === 0) lowPriority.push(insertAt(fake, 0, { priority: 0 }), insertAt(fake, 0, { priority: 4 }));
      },
      durationMs: () => 1_500,
    });
    const [zero = Infinity, four = Infinity] = lowPriority.map((row) => waits.get(row.id));
    assert.ok(four < zero, 'priority 4 ran before priority 0');
    assert.ok(zero <= 700_000, `priority 0 waited ${zero} ms`);
    assert.ok(zero > 5 * AGEING_MS, 'priority 0 waited behind higher priorities');
  });

  test("a random workload completes without exceeding any worker's slots", async () => {
    const random = new SeededRandom(SEED);
    const workers = [worker('a', { slots: 3, freeSlots: 3 }), worker('b', { slots: 1, freeSlots: 1 })];
    const { store, waits } = await simulate({
      workers,
      seconds: 400,
      arrive: (second, fake) => {
        if (second >= 300) return;
        for (let i = random.below(3); i > 0; i -= 1) insertAt(fake, second, { priority: random.below(10) });
      },
      durationMs: () => 500 + random.below(4_000),
    });
    assert.equal(waits.size, store.rows.size);
    assert.ok([...store.rows.values()].every((row) => row.status === 'completed'));
  });
});

describe('LeaseTable', () => {
  const LIMITS = { leaseMs: 30_000, deliveryMs: 5_000, sendsMax: 3, staleMs: 300_000, timeoutMs: 60_000 };
  const lease: LeaseRef = { taskId: 't1', workerId: 'w1', attempt: 1, epoch: 7 };
  const acts = (table: LeaseTable, nowMs: number) =>
    table.sweep(nowMs).map((verdict) => (verdict.kind === 'send' ? 'send' : verdict.code));

  test('LeaseTable requests that an unacknowledged assignment be resent, and expires the lease after three sends', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    table.sent(lease, 0);
    assert.deepEqual(acts(table, 4_999), []);
    assert.deepEqual(acts(table, 5_000), ['send']);
    table.sent(lease, 5_000);
    assert.deepEqual(acts(table, 10_000), ['send']);
    table.sent(lease, 10_000);
    assert.deepEqual(acts(table, 15_000), ['delivery_failed']);
    assert.deepEqual(acts(table, 15_001), [], 'expiry is not proposed again immediately');
    assert.deepEqual(acts(table, 21_000), ['delivery_failed'], 'expiry is proposed again if it was not committed');
  });

  test('LeaseTable expires a lease with delivery_failed if its assignment is never sent', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    assert.deepEqual(acts(table, 5_000), ['send']);
    assert.deepEqual(acts(table, 15_000), ['delivery_failed']);
  });

  test('LeaseTable can postpone the delivery deadline of an assignment, but not beyond the stale task timeout', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    for (let nowMs = 5_000; nowMs < 300_000; nowMs += 5_000) {
      assert.deepEqual(acts(table, nowMs), ['send']);
      table.postponeDelivery(lease, nowMs);
    }
    assert.deepEqual(acts(table, 300_000), ['delivery_failed']);
  });

  test('LeaseTable expires an assigned or running lease that heartbeats no longer renew', () => {
    for (const started of [false, true]) {
      const table = new LeaseTable(LIMITS);
      table.grant(lease, 0);
      table.renew(lease, 1_000);
      if (started) table.started(lease, 1_000);
      assert.deepEqual(acts(table, 30_999), []);
      assert.deepEqual(acts(table, 31_000), ['lease_expired']);
    }
  });

  test('LeaseTable keeps a renewed lease until the task timeout', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    table.started(lease, 1_000);
    for (let nowMs = 2_000; nowMs < 61_000; nowMs += 1_000) {
      table.renew(lease, nowMs);
      assert.deepEqual(acts(table, nowMs), []);
    }
    assert.deepEqual(acts(table, 61_000), ['prover_timeout']);
  });

  test('LeaseTable expires a lease that is renewed but never started', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    for (let nowMs = 1_000; nowMs < 300_000; nowMs += 1_000) {
      table.renew(lease, nowMs);
      assert.deepEqual(acts(table, nowMs), []);
    }
    assert.deepEqual(acts(table, 300_000), ['lease_expired']);
  });

  test('LeaseTable extends delivery and renewal deadlines by the duration of a leader pause', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    table.sent(lease, 0);
    table.extendDeadlines(40_000, 40_000);
    assert.deepEqual(acts(table, 44_999), []);
    assert.deepEqual(acts(table, 45_000), ['send']);
    table.started(lease, 45_000);
    table.extendDeadlines(100_000, 145_000);
    assert.deepEqual(acts(table, 174_999), []);
    assert.deepEqual(acts(table, 175_000), ['lease_expired']);
  });

  test('a leader pause does not extend a lease deadline that was set after the pause', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    table.started(lease, 50_000);
    table.extendDeadlines(50_000, 50_000);
    assert.deepEqual(acts(table, 79_999), []);
    assert.deepEqual(acts(table, 80_000), ['lease_expired']);
  });

  test('LeaseTable resends an assignment once, renews it whole, and expires each lease that remains', () => {
    const table = new LeaseTable(LIMITS);
    const [second, third] = [
      { ...lease, taskId: 't2' },
      { ...lease, taskId: 't3' },
    ];
    for (const each of [lease, second, third]) table.grant(each, 0);
    assert.deepEqual(acts(table, 5_000), ['send']);
    table.renew(lease, 6_000);
    table.end(lease);
    table.renew(lease, 20_000);
    assert.deepEqual(acts(table, 35_999), []);
    assert.deepEqual(
      table.sweep(36_000).map((action) => [action.kind, action.lease]),
      [
        ['expire', second],
        ['expire', third],
      ],
    );
  });

  test('LeaseTable ignores renewals and removals that carry an older lease epoch', () => {
    const table = new LeaseTable(LIMITS);
    table.grant(lease, 0);
    table.renew({ ...lease, epoch: 6 }, 1_000);
    assert.deepEqual(acts(table, 5_000), ['send']);
    table.end({ ...lease, epoch: 6 });
    assert.equal(table.size, 1);
    table.end(lease);
    assert.equal(table.size, 0);
  });
});

test('a silent worker is suspect after half the timeout and dead after the full timeout, excluding leader pauses', () => {
  const watch = new HeartbeatTable(30_000);
  watch.seen('w', 0);
  assert.deepEqual(
    [0, 14_999, 15_000, 29_999, 30_000].map((nowMs) => watch.liveness('w', nowMs)),
    ['active', 'active', 'suspect', 'suspect', 'dead'],
  );
  watch.seen('w', 29_000);
  assert.equal(watch.liveness('w', 30_000), 'active');
  assert.equal(watch.liveness('unknown', 0), 'dead');
  watch.extendDeadlines(40_000, 70_000);
  assert.equal(watch.liveness('w', 70_000), 'active', 'the 40 s pause does not count as silence');
  assert.equal(watch.liveness('w', 99_000), 'dead');
  watch.seen('w', 200_000);
  watch.extendDeadlines(40_000, 200_000);
  assert.equal(watch.liveness('w', 230_000), 'dead', 'a heartbeat after the pause gets no extension');
});

describe('the saved position of the queue scan (ReadyMarks)', () => {
  const task = (second: number, priority = 5): ReadyKey => ({
    owner: 'alice',
    priority,
    createdAt: new Date(second * 1_000),
    id: `00000000-0000-4000-8000-${String(second).padStart(12, '0')}`,
  });
  /** Simulates a scheduling pass that leases all `tasks` except those in `skipped`. */
  const pass = (marks: ReadyMarks, tasks: readonly ReadyKey[], skipped: readonly ReadyKey[] = []): void => {
    marks.begin();
    for (const key of tasks) {
      marks.visit(key);
      if (!skipped.includes(key)) marks.consume(key);
    }
  };
  const startOf = (marks: ReadyMarks, priority = 5) => marks.begin().find((key) => key.priority === priority);
  const FIRST = READY_FROM_START.find(({ priority }) => priority === 5);
  const [a, b, c, d] = [task(10), task(11), task(12), task(60)] as const;

  test('the saved scan position in the task queue advances to the last leased task, separately for each priority', () => {
    const marks = new ReadyMarks({ owner: 'alice' });
    pass(marks, [task(1, 9), a, b, d], [d]);
    assert.deepEqual(startOf(marks), b);
    assert.deepEqual(startOf(marks, 9), task(1, 9));
    assert.deepEqual(
      marks.begin().filter(({ priority }) => priority !== 5 && priority !== 9),
      READY_FROM_START.filter(({ priority }) => priority !== 5 && priority !== 9),
    );
  });

  test('the scan position never advances past a skipped task', () => {
    const marks = new ReadyMarks({ owner: 'alice' });
    pass(marks, [a, b, c, d], [b]);
    assert.deepEqual(startOf(marks), a);
    pass(marks, [b, c, d], [b]);
    assert.deepEqual(startOf(marks), a);
    pass(marks, [b, c, d], [d]);
    assert.deepEqual(startOf(marks), c);
  });

  test('after a priority level is fully scanned, its scan position advances unless the scheduler skipped a task at that level', () => {
    const marks = new ReadyMarks({ owner: 'alice' });
    pass(marks, [d], [d]);
    marks.finish(5);
    marks.finish(9);
    marks.inserted();
    assert.deepEqual(startOf(marks), FIRST);
    assert.deepEqual(startOf(marks, 9)?.createdAt, new Date(60_000 - MARK_LAG_MS));
  });

  test('an insert moves the scan position behind the newest task, so that an insert that commits late is not missed', () => {
    const marks = new ReadyMarks({ owner: 'alice' });
    pass(marks, [a, b, c]);
    assert.deepEqual(startOf(marks), c);
    marks.inserted();
    pass(marks, []);
    assert.deepEqual(startOf(marks), { ...FIRST, createdAt: new Date(12_000 - MARK_LAG_MS) });
    pass(marks, [c, d], [d]);
    marks.inserted();
    assert.deepEqual(startOf(marks), c);
  });

  test('the next scan starts at the head of the queue if the saved position is cleared during a scheduling pass', () => {
    const marks = new ReadyMarks({ owner: 'alice' });
    pass(marks, [a, b, d]);
    marks.begin();
    marks.visit(c);
    marks.clear();
    marks.consume(c);
    assert.deepEqual(startOf(marks), FIRST);
  });
});

const LEASES = 300;

test('reconcileOrphans uses few Raft commits to expire the leases that are in the database but not in the replicated state', async () => {
  const rows = Array.from({ length: LEASES }, (_, i): LeasedTask => {
    const id = `00000000-0000-4000-8000-${String(i).padStart(12, '0')}`;
    return { id, attempt: 1, requestId: `r-${i}` };
  });
  const known = new Set([rows[7]?.id]);
  const ended: string[] = [];
  let commits = 0;
  let commit: Promise<void> | undefined;
  // Proposals made in the same event loop iteration share one commit.
  const propose = async ({ taskId }: { readonly taskId: string }): Promise<void> => {
    ended.push(taskId);
    commit ??= new Promise((resolve) =>
      setImmediate(() => {
        commits += 1;
        commit = undefined;
        resolve();
      }),
    );
    await commit;
  };
  const orphans = await reconcileOrphans({
    replica: { state: { tasks: known }, propose } as unknown as Replica,
    store: {
      leasedTasks: async (after = '', limit) => rows.filter(({ id }) => id > after).slice(0, limit),
    },
    evicted: new EvictedTasks(),
    retry: { attemptsMax: 3, backoffBaseMs: 1, backoffCapMs: 1 },
    logger: silentLogger,
    signal: new AbortController().signal,
  });
  assert.equal(orphans, LEASES - 1);
  assert.deepEqual(
    ended.toSorted(),
    rows.map(({ id }) => id).filter((id) => !known.has(id)),
  );
  assert.ok(commits <= LEASES / 50, `${commits} commits`);
});
