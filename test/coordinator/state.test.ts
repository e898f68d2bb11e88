/** Example-based tests of each state machine transition. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { WORKER_LEASES_BASE, WORKER_LEASES_MAX, WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import {
  apply,
  applyEntry,
  BAD_PROOFS_MAX,
  type CommandBody,
  type CoordinatorState,
  CREDIT_VERSION,
  createState,
  DEATHS_VERSION,
  decodeState,
  ENDS_MAX,
  encodeCommand,
  encodeState,
  FIRST_STATE_VERSION,
  isQuarantined,
  type LeaseRef,
  liveLease,
  loadOf,
  recentDeaths,
  retryDelayMs,
  STANDINGS_MAX,
  STATE_VERSION,
  type StateEvent,
  type StateVersions,
  standingOf,
} from '../../src/coordinator/state/index.ts';
import { chunkOf, TASK_IDS } from './commands-arbitrary.ts';
import { completionOf } from './completion.ts';
import { checkInvariants } from './state-invariants.ts';

const [T1 = '', T2 = '', T3 = ''] = TASK_IDS;
const RETRY = { attemptsMax: 3, backoffBaseMs: 1_000, backoffCapMs: 1_500 };

class StateFixture {
  state: CoordinatorState = createState();
  index = 0;
  nowMs = 1_000;

  do(body: CommandBody): StateEvent[] {
    this.index += 1;
    const events = apply(this.state, { ...body, nowMs: this.nowMs }, this.index);
    checkInvariants(this.state);
    return events;
  }

  worker(id: string, slots = 2, held: LeaseRef[] = [], chunkMax = 1, backend = 'snarkjs'): number {
    const worker = {
      id,
      slots,
      protocol: WORKER_PROTOCOL,
      softwareVersion: '0.1.0',
      backends: [backend],
      cachedCircuits: [],
      host: 'h',
    };
    this.do({
      kind: 'worker_added',
      worker: {
        ...worker,
        identity: id,
        invitation: 'token:shared',
        keyHash: `key of ${id}`,
        chunkMax,
        memoryBytes: 2 ** 30,
        taskKinds: ['merkle'],
      },
      held,
    });
    return this.index;
  }

  assign(taskId: string, workerId: string, attempt = 1): StateEvent[] {
    const sessionId = this.state.workers.get(workerId)?.sessionId ?? 0;
    return this.do({ ...chunkOf([taskId], attempt), retry: RETRY, workerId, sessionId });
  }

  lease(taskId: string): LeaseRef {
    const lease = liveLease(this.state.tasks.get(taskId));
    assert.ok(lease !== undefined, `${taskId} is leased`);
    return lease;
  }

  complete(lease: LeaseRef): StateEvent[] {
    return this.do(completionOf(lease));
  }

  fail(lease: LeaseRef, code = 'internal', retryable = true, badProof = false): StateEvent[] {
    return this.do({ kind: 'task_failed', fault: 'worker', lease, code, message: 'm', retryable, badProof });
  }
}

const kinds = (events: readonly StateEvent[]): string[] => events.map((event) => event.kind);

describe('deaths', () => {
  const kill = (c: StateFixture, workerId: string): void =>
    void c.do({ kind: 'worker_removed', workerId, sessionId: c.worker(workerId), reason: 'silent' });
  const idsOf = ({ state }: StateFixture): string[] => recentDeaths(state, state.nowMs).map(({ id }) => id);

  test('an earlier version forgets the end of a worker that returns, and its other deaths outlast the upgrade', () => {
    const c = new StateFixture();
    c.do({ kind: 'version_raised', to: DEATHS_VERSION - 1 });
    for (const id of ['returned', 'dead']) kill(c, id);
    c.worker('returned');
    const worker = c.state.workers.get('returned') ?? assert.fail();
    c.do({ kind: 'worker_added', worker, held: [], endedSessionId: worker.sessionId, processNonce: '1' });
    assert.doesNotMatch(Buffer.from(encodeState(c.state)).toString(), /deaths|lastEnd|processNonce/);
    assert.deepEqual(idsOf(c), ['dead']);
    for (const to of [DEATHS_VERSION, DEATHS_VERSION + 1]) c.do({ kind: 'version_raised', to });
    c.worker('dead');
    assert.deepEqual(idsOf(c), ['dead']);
  });

  test('a crash loop displaces only the oldest deaths, and a snapshot keeps the others and each last end', () => {
    const c = new StateFixture();
    c.do({ kind: 'version_raised', to: DEATHS_VERSION });
    for (const id of ['returned', 'dead']) kill(c, id);
    c.worker('returned');
    c.nowMs += 1;
    for (let i = 1; i < ENDS_MAX; i++) kill(c, 'loop');
    c.state = decodeState(encodeState(c.state));
    c.worker('returned');
    assert.deepEqual(idsOf(c), ['dead', ...Array(ENDS_MAX - 1).fill('loop')]);
    assert.deepEqual([...c.state.ends.keys()], ['dead', 'loop']);
    assert.deepEqual(c.state.workers.get('returned')?.lastEnd, { state: 'dead', atMs: 1_000, tasksRetried: 0 });
  });
});

describe('leases', () => {
  test('the epoch of a lease is the index of the log entry that granted the lease', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    assert.deepEqual(c.lease(T1), { taskId: T1, workerId: 'w1', attempt: 1, epoch: 2 });
    assert.equal(loadOf(c.state, 'w1'), 1);
  });

  test('an assignment is rejected if the task is leased or the worker is full, unknown, draining or quarantined', () => {
    const c = new StateFixture();
    c.worker('w1', 1);
    c.assign(T1, 'w1');
    c.assign(T3, 'w1');
    const reasonOf = (events: StateEvent[]) => (events[0]?.kind === 'rejected' ? events[0].reason : events[0]?.kind);
    assert.equal(reasonOf(c.assign(T2, 'w1')), 'no_free_slot');
    assert.equal(reasonOf(c.assign(T2, 'w9')), 'unknown_worker');
    c.worker('w2');
    assert.equal(reasonOf(c.assign(T1, 'w2')), 'task_held');
    c.do({ kind: 'worker_state', workerId: 'w2', to: 'draining' });
    assert.equal(reasonOf(c.assign(T2, 'w2')), 'worker_draining');
    c.do({ kind: 'worker_state', workerId: 'w2', to: 'quarantined' });
    assert.equal(reasonOf(c.assign(T2, 'w2')), 'worker_quarantined');
    const old = c.state.workers.get('w1')?.sessionId ?? 0;
    c.worker('w1', 4, [c.lease(T1)]);
    const late = { ...chunkOf([T2]), retry: RETRY, workerId: 'w1', sessionId: old };
    assert.equal(reasonOf(c.do(late)), 'unknown_worker');
  });

  test('a task can be completed without having been reported as started', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    assert.deepEqual(kinds(c.complete(c.lease(T1))), ['completed']);
    const task = c.state.tasks.get(T1);
    assert.equal(task?.phase, 'completed');
    assert.equal(task?.startedAtMs, 1_000);
    assert.equal(loadOf(c.state, 'w1'), 0);
  });

  test('a report with the wrong epoch, attempt, worker or task has no effect [mutant:lease-epoch-ignored]', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    const right = c.lease(T1);
    const wrong = [
      { ...right, epoch: 1 },
      { ...right, attempt: 2 },
      { ...right, workerId: 'w2' },
      { ...right, taskId: T2 },
    ];
    for (const lease of wrong) {
      assert.deepEqual(kinds(c.complete(lease)), ['stale']);
      assert.deepEqual(kinds(c.fail(lease)), ['stale']);
      assert.deepEqual(kinds(c.do({ kind: 'task_started', lease })), ['stale']);
      assert.deepEqual(kinds(c.do({ kind: 'lease_expired', lease, code: 'x', message: '' })), ['stale']);
    }
    assert.deepEqual(c.lease(T1), right);
  });

  test('a late failure report does not reopen a completed task', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    const lease = c.lease(T1);
    c.complete(lease);
    assert.deepEqual(c.fail(lease), [{ kind: 'stale', taskId: T1, phase: 'completed' }]);
    assert.deepEqual(kinds(c.complete(lease)), ['stale']);
  });
});

describe('retries', () => {
  test('a failing task is retried with capped backoff and finally fails with attempts_exhausted', () => {
    const c = new StateFixture();
    c.worker('w1');
    for (const [attempt, waitMs] of [
      [1, 1_000],
      [2, 1_500],
    ] as const) {
      c.assign(T1, 'w1', attempt);
      const [ended, outcome] = c.fail(c.lease(T1));
      assert.equal(ended?.kind, 'lease_ended');
      assert.deepEqual(outcome, {
        kind: 'retry_scheduled',
        taskId: T1,
        attempt,
        notBeforeMs: c.nowMs + waitMs,
        code: 'internal',
      });
      c.do({ kind: 'projected', upto: c.index });
      assert.equal(c.state.tasks.size, 0, 'a pending task is evicted once it is projected');
    }
    c.assign(T1, 'w1', 3);
    c.fail(c.lease(T1));
    assert.equal(c.state.tasks.get(T1)?.phase, 'failed');
    assert.equal(c.state.tasks.get(T1)?.error?.code, 'attempts_exhausted');
    assert.match(c.state.tasks.get(T1)?.error?.message ?? '', /3 times.*internal: m/);
  });

  test('a non-retryable error fails the task immediately with that error code', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    c.fail(c.lease(T1), 'wrong_path', false);
    assert.deepEqual(c.state.tasks.get(T1)?.error, { code: 'wrong_path', message: 'm' });
    assert.equal(c.state.tasks.get(T1)?.phase, 'failed');
  });

  test('an attempt counts as failed if the lease expires or exists only in the database, or if the worker is removed or registers again without the lease', () => {
    const causes: ((c: StateFixture) => void)[] = [
      (c) => c.do({ kind: 'lease_expired', lease: c.lease(T1), code: 'delivery_failed', message: 'm' }),
      (c) => c.do({ kind: 'worker_removed', workerId: 'w1', sessionId: 1, reason: 'silent' }),
      (c) => c.worker('w1'),
    ];
    for (const cause of causes) {
      const c = new StateFixture();
      c.worker('w1');
      c.assign(T1, 'w1', 2);
      cause(c);
      assert.equal(c.state.tasks.get(T1)?.phase, 'pending');
      assert.equal(c.state.tasks.get(T1)?.notBeforeMs, c.nowMs + 1_500);
      c.do({ kind: 'projected', upto: c.index });
      if (!c.state.workers.has('w1')) c.worker('w1');
      c.assign(T1, 'w1', 3);
      c.do({ kind: 'lease_expired', lease: c.lease(T1), code: 'lease_expired', message: 'm' });
      assert.equal(c.state.tasks.get(T1)?.phase, 'failed', 'the third attempt was the last');
    }
    const c = new StateFixture();
    c.do({ kind: 'task_orphaned', taskId: T1, requestId: 'r', retry: RETRY, attempt: 1 });
    assert.equal(c.state.tasks.get(T1)?.phase, 'pending');
    // An orphaned lease is an infrastructure fault, so the task gets one extra attempt.
    c.do({ kind: 'task_orphaned', taskId: T2, requestId: 'r', retry: RETRY, attempt: 4 });
    assert.equal(c.state.tasks.get(T2)?.phase, 'failed');
  });

  test('task_orphaned does not affect a task with a live lease', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    const lease = c.lease(T1);
    const events = c.do({ kind: 'task_orphaned', taskId: T1, requestId: 'r', retry: RETRY, attempt: 1 });
    assert.deepEqual(events, [{ kind: 'rejected', taskId: T1, reason: 'task_held' }]);
    assert.deepEqual(c.lease(T1), lease);
    assert.equal(c.complete(lease)[0]?.kind, 'completed');
  });

  test('the retry delay doubles from its base up to its cap', () => {
    const rule = { attemptsMax: 99, backoffBaseMs: 100, backoffCapMs: 1_000 };
    assert.deepEqual(
      [1, 2, 3, 4, 5, 90].map((n) => retryDelayMs(rule, n)),
      [100, 200, 400, 800, 1_000, 1_000],
    );
  });

  test('a failure message is truncated and stripped of control characters', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    const message = `bad\0\n${'x'.repeat(10_000)}`;
    c.do({
      kind: 'task_failed',
      fault: 'worker',
      lease: c.lease(T1),
      code: 'internal',
      message,
      retryable: true,
      badProof: false,
    });
    const kept = c.state.tasks.get(T1)?.error?.message ?? '';
    assert.ok(kept.length <= 500 && !/\p{Cc}/u.test(kept));
  });
});

describe('workers', () => {
  test('a worker that registers again keeps only the leases listed in its new registration', () => {
    const c = new StateFixture();
    c.worker('w1', 3);
    c.assign(T1, 'w1');
    c.assign(T2, 'w1');
    const kept = c.lease(T1);
    c.worker('w1', 3, [kept, { ...kept, taskId: T3 }]);
    assert.deepEqual(c.lease(T1), kept);
    assert.equal(c.state.tasks.get(T2)?.phase, 'pending');
    assert.deepEqual(kinds(c.complete(kept)), ['completed']);
  });

  test('a worker that registers with fewer slots loses the leases that exceed them and its spare slot', () => {
    const c = new StateFixture();
    c.worker('w1', 3);
    for (const id of [T1, T2, T3]) c.assign(id, 'w1');
    c.worker('w1', 1, [c.lease(T1), c.lease(T2), c.lease(T3)]);
    assert.equal(loadOf(c.state, 'w1'), 2);
  });

  test('a worker has one spare slot, unless its invitation limits its slots or it runs an external prover', () => {
    const loads = ['plain', 'limited', 'external'].map((id) => {
      const c = new StateFixture();
      if (id === 'limited')
        c.state.joined.set(id, { keyFingerprint: '', secretHash: '', expiresAtMs: 0, limits: { slots: 2 } });
      c.worker(id, 2, [], 1, id === 'external' ? 'command' : 'wasm');
      for (const taskId of TASK_IDS) c.assign(taskId, id);
      return loadOf(c.state, id);
    });
    assert.deepEqual(loads, [3, 2, 2]);
  });

  test('a worker can change its slots, but keeps its leases and cannot exceed the limit of its invitation', () => {
    const c = new StateFixture();
    const resize = (sessionId: number, slots: number) =>
      c.do({ kind: 'worker_resized', workerId: 'w1', sessionId, slots });
    const first = c.worker('w1', 2);
    resize(first, 5);
    for (const taskId of [T1, T2]) c.assign(taskId, 'w1');
    resize(first - 1, 9);
    assert.equal(c.state.workers.get('w1')?.slots, 5);
    resize(first, 1);
    assert.deepEqual(c.assign(T3, 'w1'), [{ kind: 'rejected', taskId: T3, reason: 'no_free_slot' }]);
    assert.equal(loadOf(c.state, 'w1'), 2);

    c.state.joined.set('w1', { keyFingerprint: '', secretHash: '', expiresAtMs: 0, limits: { slots: 8 } });
    resize(c.worker('w1', 1, [], 4), 8);
    assert.equal(c.state.workers.get('w1')?.slots, 2);
    // With shorter chunks it could have more slots, so it must give up the chunks that it holds.
    c.assign(T3, 'w1');
    c.worker('w1', 1, [c.lease(T3)], 4);
    assert.equal(loadOf(c.state, 'w1'), 1);
    c.worker('w1', 2, [c.lease(T3)], 1);
    assert.equal(loadOf(c.state, 'w1'), 0);
  });

  test('a returned task uses no attempt, and its worker keeps its other leases but gets no more in that session', () => {
    const c = new StateFixture();
    c.worker('w1', 3);
    c.assign(T1, 'w1', RETRY.attemptsMax);
    c.assign(T2, 'w1');
    const lease = c.lease(T1);
    c.do({ kind: 'task_returned', lease });
    const { phase, attempt, failures, notBeforeMs, error } = c.state.tasks.get(T1) ?? assert.fail();
    assert.deepEqual(
      [phase, attempt, failures, notBeforeMs, error?.code],
      ['pending', RETRY.attemptsMax - 1, undefined, c.nowMs, 'shutting_down'],
    );
    assert.deepEqual(c.assign(T3, 'w1'), [{ kind: 'rejected', taskId: T3, reason: 'worker_draining' }]);
    assert.deepEqual(kinds(c.complete(c.lease(T2))), ['completed']);
    c.worker('w1');
    assert.deepEqual(kinds(c.do({ kind: 'task_returned', lease })), ['stale']);
    assert.deepEqual(kinds(c.assign(T3, 'w1')), ['assigned']);
  });

  test('standings are limited in number, and those of quarantined and registered workers stay [mutant:standings-unbounded]', () => {
    const c = new StateFixture();
    c.do({ kind: 'worker_state', workerId: 'banned', to: 'quarantined' });
    for (let i = 0; i < STANDINGS_MAX; i++) {
      const workerId = `w${i}`;
      const sessionId = c.worker(workerId);
      c.assign(T1, workerId);
      c.fail(c.lease(T1), 'proof_invalid', true, true);
      c.do({ kind: 'projected', upto: c.index });
      if (i > 0) c.do({ kind: 'worker_removed', workerId, sessionId, reason: '' });
    }
    assert.equal(c.state.standings.size, STANDINGS_MAX);
    assert.deepEqual([isQuarantined(c.state, 'banned'), standingOf(c.state, 'w0').badProofs], [true, 1]);
  });

  test("a worker_removed command for a worker's earlier session does not remove its current registration", () => {
    const c = new StateFixture();
    const old = c.worker('w1');
    c.worker('w1');
    assert.deepEqual(c.do({ kind: 'worker_removed', workerId: 'w1', sessionId: old, reason: 'silent' }), []);
    assert.ok(c.state.workers.has('w1'));
  });

  test('the third invalid proof, counted across registrations, quarantines a worker and ends its leases', () => {
    const c = new StateFixture();
    for (let n = 1; n <= BAD_PROOFS_MAX; n += 1) {
      const sessionId = c.worker('w1', 2);
      c.assign(T1, 'w1', n);
      if (n === BAD_PROOFS_MAX) c.assign(T2, 'w1');
      c.fail(c.lease(T1), 'proof_invalid', true, true);
      assert.equal(isQuarantined(c.state, 'w1'), n === BAD_PROOFS_MAX);
      c.do({ kind: 'projected', upto: c.index });
      if (n < BAD_PROOFS_MAX) c.do({ kind: 'worker_removed', workerId: 'w1', sessionId, reason: 'gone' });
    }
    assert.equal(loadOf(c.state, 'w1'), 0);
    c.do({ kind: 'worker_state', workerId: 'w1', to: 'draining' });
    assert.ok(isQuarantined(c.state, 'w1'), 'a worker cannot lift its own quarantine');
    c.do({ kind: 'worker_state', workerId: 'w1', to: 'released' });
    assert.ok(!isQuarantined(c.state, 'w1'));
    c.worker('w1');
    assert.equal(kinds(c.assign(T3, 'w1'))[0], 'assigned');
  });
});

describe('the outbox', () => {
  test('the outbox holds the latest change of each task, in log order, until the change is written to the database', () => {
    const c = new StateFixture();
    c.worker('w1', 3);
    c.assign(T1, 'w1');
    c.assign(T2, 'w1');
    c.do({ kind: 'task_started', lease: c.lease(T1) });
    assert.deepEqual(
      [...c.state.outbox],
      [
        [T2, 3],
        [T1, 4],
      ],
    );
    c.do({ kind: 'projected', upto: 3 });
    assert.deepEqual([...c.state.outbox], [[T1, 4]]);
    assert.ok(c.state.tasks.has(T2), 'a leased task stays in the state');
  });

  test('a completed task stays in the replicated state until its last change is written to the database', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    c.complete(c.lease(T1));
    c.do({ kind: 'projected', upto: 2 });
    assert.equal(c.state.tasks.get(T1)?.phase, 'completed');
    assert.deepEqual(c.do({ kind: 'projected', upto: 3 }), [{ kind: 'projected', upto: 3, evicted: [T1] }]);
    assert.equal(c.state.tasks.size, 0);
  });

  test('a "projected" command cannot mark log entries after its own index as written to the database', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.do({ kind: 'projected', upto: 1_000 });
    c.assign(T1, 'w1');
    assert.equal(c.state.outbox.size, 1);
    assert.equal(c.state.projectedIndex, 2);
  });

  test('the outbox_refilled command puts a leased task back in the outbox, even if the task was already written to the database', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    c.do({ kind: 'projected', upto: 2 });
    c.do({ kind: 'outbox_refilled' });
    assert.deepEqual([...c.state.outbox], [[T1, 4]]);
  });
});

test('cancellation ends leased and pending tasks but has no effect on terminal ones', () => {
  const c = new StateFixture();
  c.worker('w1');
  c.assign(T1, 'w1');
  const cancel = (taskId: string) =>
    c.do({ kind: 'task_cancelled', taskId, requestId: 'r', attempt: 0, reason: 'requested' });
  assert.deepEqual(kinds(cancel(T1)), ['lease_ended', 'cancelled']);
  assert.deepEqual(kinds(cancel(T2)), ['cancelled']);
  assert.deepEqual(kinds(cancel(T2)), ['stale']);
  c.assign(T3, 'w1');
  c.complete(c.lease(T3));
  assert.deepEqual(kinds(cancel(T3)), ['stale']);
});

test('of a proof and an expiry, the first in the log decides, and a task expires once', () => {
  const c = new StateFixture();
  c.do({ kind: 'version_raised', to: STATE_VERSION });
  c.worker('w1');
  for (const id of [T1, T2]) c.assign(id, 'w1');
  const late = c.lease(T2);
  c.complete(c.lease(T1));
  const tasks = [T1, T2, T3].map((taskId) => ({ taskId, requestId: 'r', attempt: 0 }));
  assert.deepEqual(kinds(c.do({ kind: 'tasks_expired', tasks })), ['stale', 'lease_ended', 'failed', 'failed']);
  c.complete(late);
  assert.deepEqual(kinds(c.do({ kind: 'tasks_expired', tasks })), ['stale', 'stale', 'stale']);
  assert.deepEqual(
    [T1, T2, T3].map((id) => c.state.tasks.get(id)?.phase),
    ['completed', 'failed', 'failed'],
  );
});

describe('state version', () => {
  const LATER = STATE_VERSION + 1;
  const NEXT: StateVersions = { supported: LATER, since: (kind) => (kind === 'outbox_refilled' ? LATER : 1) };
  const entryOf = (body: CommandBody): Uint8Array => encodeCommand(body, 1_000);
  const expected = {
    code: 'upgrade_needed',
    message: new RegExp(`version ${LATER}, but this release supports up to ${STATE_VERSION}; run the same release`),
  };

  test('the state machine throws upgrade_needed for an entry or snapshot with an unknown task kind', () => {
    const withUnknownKind = (bytes: Uint8Array) =>
      Buffer.from(Buffer.from(bytes).toString().replace('"kind":"merkle"', '"kind":"future"'));
    const c = new StateFixture();
    const entry = entryOf({ ...chunkOf([T1]), retry: RETRY, workerId: 'w1', sessionId: c.worker('w1') });
    assert.throws(() => applyEntry(c.state, withUnknownKind(entry), 2), { code: 'upgrade_needed', message: /entry 2/ });
    assert.deepEqual(kinds(applyEntry(c.state, entry, 2)), ['assigned']);
    assert.throws(() => decodeState(withUnknownKind(encodeState(c.state))), { code: 'upgrade_needed' });
  });

  test('decodeState throws upgrade_needed for a snapshot in an unknown format', () => {
    for (const text of ['\u0001binary', 'null', '[]', `{"version":${STATE_VERSION}}`]) {
      assert.throws(() => decodeState(Buffer.from(text)), { code: 'upgrade_needed', message: /snapshot/ }, text);
    }
  });

  test('the state version only increases, and is stored in snapshots', () => {
    const state = createState();
    const raised = entryOf({ kind: 'version_raised', to: LATER });
    assert.deepEqual(applyEntry(state, raised, 1, NEXT), [{ kind: 'version_raised', to: LATER }]);
    assert.deepEqual(applyEntry(state, raised, 2, NEXT), []);
    assert.deepEqual(applyEntry(state, entryOf({ kind: 'version_raised', to: STATE_VERSION }), 3, NEXT), []);
    assert.equal(decodeState(encodeState(state), LATER).version, LATER);
  });

  test('the state machine throws upgrade_needed and changes nothing if an entry or snapshot has a newer state version than is supported', () => {
    const state = createState();
    const raised = entryOf({ kind: 'version_raised', to: LATER });
    assert.throws(() => applyEntry(state, raised, 1), expected);
    assert.deepEqual(state, createState());
    applyEntry(state, raised, 1, NEXT);
    assert.throws(() => decodeState(encodeState(state)), expected);
  });

  test('a task keeps its trace ID and its stages only from state version 4, which earlier releases refuse', () => {
    for (const version of [3, 4]) {
      const c = new StateFixture();
      c.do({ kind: 'version_raised', to: version });
      const sessionId = c.worker('w1', 1, [], 2);
      c.do({ ...chunkOf([T1, T2]), retry: RETRY, workerId: 'w1', sessionId });
      c.do({ ...completionOf(c.lease(T2)), stagesMs: [1, 2, 3, 4, 5, 6] } as CommandBody);
      c.do({ kind: 'task_cancelled', taskId: T3, requestId: 'r', traceId: 'cd', attempt: 0, reason: '' });
      const { tasks } = decodeState(encodeState(c.state));
      const kept = [tasks.get(T2)?.spec.traceId, tasks.get(T2)?.stagesMs, tasks.get(T3)?.spec.traceId];
      assert.deepEqual(
        kept,
        version === 4 ? ['ab'.repeat(16), [1, 2, 3, 4, 5, 6], 'cd'] : new Array(3).fill(undefined),
      );
    }
  });

  test('the state machine throws log_corrupt if an entry or snapshot has an invalid state version', () => {
    const version = FIRST_STATE_VERSION - 1;
    const expected = { code: 'log_corrupt', message: /invalid version/ };
    assert.throws(() => decodeState(encodeState({ ...createState(), version })), expected);
    assert.throws(() => applyEntry(createState(), entryOf({ kind: 'version_raised', to: version }), 1), expected);
  });

  test('the state machine throws upgrade_needed for a command that was introduced after the current state version', () => {
    const state = createState();
    const refilled = entryOf({ kind: 'outbox_refilled' });
    assert.throws(() => applyEntry(state, refilled, 1, NEXT), { code: 'upgrade_needed' });
    applyEntry(state, entryOf({ kind: 'version_raised', to: LATER }), 2, NEXT);
    assert.deepEqual(applyEntry(state, refilled, 3, NEXT), [{ kind: 'outbox_refilled', tasks: 0 }]);
  });
});

describe('a chunk', () => {
  const chunk = (c: StateFixture, ids: readonly string[], workerId = 'w1', attempt = 1): StateEvent[] => {
    const sessionId = c.state.workers.get(workerId)?.sessionId ?? 0;
    return c.do({ ...chunkOf(ids, attempt), retry: RETRY, workerId, sessionId });
  };
  const withWorker = (slots = 1, chunkMax = 8): StateFixture => {
    const c = new StateFixture();
    c.worker('w1', slots, [], chunkMax);
    return c;
  };

  test('the tasks of a chunk share one lease epoch, and occupy one slot until the last of them ends', () => {
    const c = withWorker();
    assert.deepEqual(kinds(chunk(c, [T1, T2, T3])), ['assigned', 'assigned', 'assigned']);
    assert.deepEqual([c.lease(T1).epoch, c.lease(T3).epoch, loadOf(c.state, 'w1')], [2, 2, 1]);
    c.complete(c.lease(T2));
    c.fail(c.lease(T1));
    assert.equal(loadOf(c.state, 'w1'), 1);
    assert.deepEqual(kinds(chunk(c, ['in the spare slot'])), ['assigned']);
    assert.deepEqual(chunk(c, ['another']), [{ kind: 'rejected', taskId: 'another', reason: 'no_free_slot' }]);
    c.complete(c.lease(T3));
    assert.equal(loadOf(c.state, 'w1'), 1);
  });

  test('a worker earns credit with each proof, and pays with each lease that it wastes but not for a cancelled one', () => {
    const c = withWorker();
    const credit = () => c.state.workers.get('w1')?.credit;
    const prove = (...ids: string[]): void => {
      chunk(c, ids);
      for (const id of ids) c.complete(c.lease(id));
    };
    prove('early');
    assert.equal(credit(), undefined);
    c.do({ kind: 'version_raised', to: CREDIT_VERSION });
    prove(...'abcdefgh');
    chunk(c, [...'ijklmn']);
    c.do({ kind: 'task_cancelled', taskId: 'i', requestId: 'r', attempt: 1, reason: 'requested' });
    assert.equal(credit(), 8);
    c.fail(c.lease('j'));
    c.do({ kind: 'chunk_expired', leases: [c.lease('k'), c.lease('l')], code: 'lease_expired', message: 'm' });
    c.do({ kind: 'task_returned', lease: c.lease('m') });
    c.state = decodeState(encodeState(c.state));
    c.worker('w1', 1, [], 8);
    assert.equal(credit(), 3);
    const worker = c.state.workers.get('w1') ?? assert.fail();
    worker.credit = WORKER_LEASES_MAX - WORKER_LEASES_BASE - 1;
    prove('x', 'y');
    assert.equal(credit(), WORKER_LEASES_MAX - WORKER_LEASES_BASE);
  });

  test('a registration keeps the chunks whose epochs it lists, once all coordinators would', () => {
    const phasesAt = (version: number) => {
      const c = withWorker(2);
      c.do({ kind: 'version_raised', to: version });
      chunk(c, [T1, T2]);
      chunk(c, [T3]);
      const worker = c.state.workers.get('w1') ?? assert.fail();
      c.do({ kind: 'worker_added', worker, held: [], heldEpochs: [c.lease(T1).epoch] });
      return [T1, T2, T3].map((id) => c.state.tasks.get(id)?.phase);
    };
    assert.deepEqual(phasesAt(CREDIT_VERSION), ['assigned', 'assigned', 'pending']);
    assert.deepEqual(phasesAt(CREDIT_VERSION - 1), ['pending', 'pending', 'pending']);
  });

  test('a chunk starts as a unit, but its tasks are cancelled and retried individually', () => {
    const c = withWorker();
    chunk(c, [T1, T2, T3]);
    assert.deepEqual(kinds(c.do({ kind: 'task_started', lease: c.lease(T2) })), ['started', 'started', 'started']);
    assert.deepEqual(kinds(c.do({ kind: 'task_started', lease: c.lease(T1) })), ['started']);
    const cancelled = c.do({ kind: 'task_cancelled', taskId: T1, requestId: 'r', attempt: 1, reason: 'requested' });
    assert.deepEqual(kinds(cancelled), ['lease_ended', 'cancelled']);
    assert.deepEqual(kinds(c.fail(c.lease(T2))), ['lease_ended', 'retry_scheduled']);
    assert.equal(c.state.tasks.get(T3)?.phase, 'in_progress');
  });

  test("a chunk is leased atomically and only within the worker's chunk limit", () => {
    const c = withWorker(2, 2);
    c.assign(T2, 'w1');
    assert.deepEqual(chunk(c, [T1, T2]), [{ kind: 'rejected', taskId: T2, reason: 'task_held' }]);
    assert.deepEqual(chunk(c, [T1, T1]), [{ kind: 'rejected', taskId: T1, reason: 'task_held' }]);
    assert.deepEqual(chunk(c, [T1, T3, 'more']), [{ kind: 'rejected', taskId: T1, reason: 'chunk_too_large' }]);
    assert.equal(c.state.tasks.has(T1), false);
    c.worker('single');
    assert.deepEqual(chunk(c, [T1, T3], 'single'), [{ kind: 'rejected', taskId: T1, reason: 'chunk_too_large' }]);
  });

  test('a worker that registers again keeps only those tasks of its chunk that the new registration lists', () => {
    const c = withWorker();
    chunk(c, [T1, T2, T3]);
    const held = [c.lease(T1), c.lease(T3)];
    c.worker('w1', 1, held);
    assert.deepEqual([c.lease(T1), c.lease(T3)], held);
    assert.equal(c.state.tasks.get(T2)?.phase, 'pending');
  });
});

describe('task event history', () => {
  const historyOf = (c: StateFixture) =>
    c.state.history.map(({ index, kind, attempt, workerId, code }) => [index, kind, attempt, workerId, code]);

  test('an entry that exceeds the limit of the state version drops the oldest records', () => {
    const kept = [CREDIT_VERSION - 1, CREDIT_VERSION].map((to) => {
      const c = new StateFixture();
      c.do({ kind: 'version_raised', to });
      c.worker('a');
      c.assign(T1, 'a');
      const [record = assert.fail()] = c.state.history;
      while (c.state.history.length < 200_000) c.state.history.push(record);
      apply(c.state, { kind: 'task_started', lease: c.lease(T1), nowMs: c.nowMs }, c.index + 1);
      return [c.state.history.length, c.state.history.at(-1)?.kind];
    });
    assert.deepEqual(kept, [
      [50_000, 'started'],
      [200_000, 'started'],
    ]);
  });

  test('the event history records each change once with its worker and error code, and skips commands that have no effect', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    const first = c.lease(T1);
    c.do({ kind: 'task_started', lease: first });
    c.do({ kind: 'task_started', lease: first });
    c.fail(first, 'prover_crashed');
    c.complete(first);
    c.do({ kind: 'task_cancelled', taskId: T1, requestId: 'r', attempt: 1, reason: 'by alice' });
    assert.deepEqual(historyOf(c), [
      [2, 'assigned', 1, 'w1', null],
      [3, 'started', 1, 'w1', null],
      [5, 'retry_scheduled', 1, 'w1', 'prover_crashed'],
      [7, 'cancelled', 1, null, 'task_cancelled'],
    ]);
    assert.equal(c.state.history.at(-1)?.message, 'by alice');
    assert.equal(c.state.history[0]?.requestId, `request of ${T1}`);
  });

  test('task events are included in snapshots, and leave the replicated state once they are written to the database', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    c.assign(T2, 'w1');
    c.complete(c.lease(T1));
    assert.deepEqual(decodeState(encodeState(c.state)), c.state);
    c.do({ kind: 'projected', upto: 2 });
    assert.deepEqual(
      historyOf(c).map(([index]) => index),
      [3, 4],
    );
    c.do({ kind: 'projected', upto: c.index });
    assert.deepEqual(c.state.history, []);
  });
});

describe('a worker drained by an operator', () => {
  test('a drained worker keeps its leases and, even after registering again, gets no new leases until an operator ends the drain', () => {
    const c = new StateFixture();
    c.worker('w1');
    c.assign(T1, 'w1');
    c.do({ kind: 'worker_state', workerId: 'w1', to: 'drained' });
    c.do({ kind: 'worker_state', workerId: 'w1', to: 'draining' });
    assert.equal(loadOf(c.state, 'w1'), 1);
    assert.deepEqual(c.assign(T2, 'w1'), [{ kind: 'rejected', taskId: T2, reason: 'worker_draining' }]);
    c.worker('w1', 2, [c.lease(T1)]);
    assert.deepEqual(c.assign(T2, 'w1'), [{ kind: 'rejected', taskId: T2, reason: 'worker_draining' }]);
    c.complete(c.lease(T1));
    c.do({ kind: 'worker_state', workerId: 'w1', to: 'released' });
    assert.deepEqual(kinds(c.assign(T2, 'w1')), ['assigned']);
  });
});
