/** The rules of trust in the state machine, and the allowances that follow from them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Allowances, createPolicy, Fleet } from '../../src/coordinator/scheduler/index.ts';
import {
  apply,
  type CommandBody,
  createState,
  DOUBTS_MAX,
  decodeState,
  encodeState,
  FIRST_PAUSE_MS,
  type LeaseRef,
  STANDINGS_MAX,
  standingOf,
  TRUST_MAX,
  type Worker,
} from '../../src/coordinator/state/index.ts';
import type { TaskPayload } from '../../src/tasks/index.ts';
import { chunkOf } from './commands-arbitrary.ts';

const RETRY = { attemptsMax: 5, backoffBaseMs: 0, backoffCapMs: 0 };

/** A state machine with the workers `a` and `b`, each from its own invitation. */
class Cluster {
  readonly state = createState();
  nowMs = 1e12;
  isSuspended = false;
  /** Replaces the payload of the tasks that are leased. */
  payload: TaskPayload | undefined;
  #tasks = 0;

  constructor() {
    for (const id of ['a', 'b']) this.register(id);
  }

  do(body: CommandBody) {
    const { state, nowMs } = this;
    const events = apply(state, { ...body, nowMs }, state.index + 1);
    apply(state, { kind: 'projected', upto: state.index, nowMs }, state.index + 1);
    return events;
  }

  register(id: string, invitation = `invitation:${id}`): void {
    const offer = { slots: 8, chunkMax: 128, memoryBytes: 1, backends: [], cachedCircuits: [], taskKinds: ['merkle'] };
    const worker = { ...offer, id, identity: id, invitation, softwareVersion: '', host: '', keyHash: '' };
    this.do({ kind: 'worker_added', worker, held: [] });
  }

  worker(id: string): Worker {
    return this.state.workers.get(id) as Worker;
  }

  /** Leases new tasks, or retries the tasks of earlier leases, as one chunk. */
  lease(workerId: string, tasks: number | readonly LeaseRef[] = 1, owner = 'alice'): LeaseRef[] {
    const isNew = typeof tasks === 'number';
    const chunk = chunkOf(
      isNew ? Array.from({ length: tasks }, () => `t${this.#tasks++}`) : tasks.map((l) => l.taskId),
    );
    const failures = isNew ? undefined : { excused: 0, recent: [] };
    const items = chunk.items.map((item) => ({ ...item, payload: this.payload ?? item.payload, failures }));
    const { sessionId } = this.worker(workerId);
    const events = this.do({ ...chunk, items, owner, retry: RETRY, workerId, sessionId });
    return events.map((event) => (event.kind === 'assigned' ? event.lease : assert.fail(event.kind)));
  }

  prove(workerId: string, tasks: number | readonly LeaseRef[] = 1, owner = 'alice'): void {
    for (const lease of this.lease(workerId, tasks, owner))
      this.do({ kind: 'task_completed', lease, proof: '', publicSignals: '' });
  }

  fail(leases: readonly LeaseRef[], retryable = true): readonly LeaseRef[] {
    const cause = { code: 'overloaded', message: '', fault: 'infrastructure', retryable, badProof: false } as const;
    for (const lease of leases) this.do({ kind: 'task_failed', lease, ...cause });
    return leases;
  }

  /** Lets a worker fail a chunk that `b` then proves. */
  refute(workerId: string, owner = 'alice'): void {
    this.prove('b', this.fail(this.lease(workerId, 1, owner)), owner);
  }

  /** Returns the allowances as a new leader would compute them from a snapshot. */
  get allowances(): Allowances {
    const allowances = new Allowances({
      replica: { state: decodeState(encodeState(this.state)) },
      catalog: { cached: () => ({ isSuspended: this.isSuspended }) as never },
      initialAllowance: 4,
      wallNow: () => this.nowMs,
    });
    for (const id of this.state.workers.keys()) allowances.update(id);
    allowances.countDoubts();
    return allowances;
  }

  /** Returns the scheduler's view of a worker, if the worker is eligible. */
  viewOf(id: string) {
    const fleet = new Fleet({
      replica: { state: this.state },
      catalog: { cached: () => undefined },
      policy: createPolicy({ ageingMs: 1, softwareVersion: '' }),
      channel: { isOpen: () => true },
      heartbeats: { liveness: () => 'active' },
      reconnectMs: 1,
      initialAllowance: 4,
      wallNow: () => this.nowMs,
      now: () => 0,
    });
    fleet.refresh();
    return fleet.index.get(id);
  }

  /** Returns those of `owners` whose new tasks the scheduler may give to a worker. */
  served(id: string, owners = ['eve', 'bob']): string[] {
    const task = { kind: 'merkle', circuitDigest: '', cost: { keyBytes: 0, proofBytes: 0 }, failures: [] };
    return owners.filter((owner) => this.viewOf(id)?.admits({ ...task, owner }));
  }

  recall(leases: readonly LeaseRef[]): readonly LeaseRef[] {
    for (const lease of leases) this.do({ kind: 'lease_expired', lease, code: '', message: '', isRecall: true });
    return leases;
  }

  /** Returns a worker's allowance, or the kind of its pause. */
  limitOf(id: string) {
    return this.allowances.pauseOf(this.worker(id)) ?? this.allowances.of(this.worker(id));
  }
}

test('a trusted worker that starts to fail loses most of its allowance with each strike, and is paused at the third', () => {
  const c = new Cluster();
  c.prove('a', TRUST_MAX);
  assert.equal(c.limitOf('a'), Number.POSITIVE_INFINITY);
  for (const expected of [10, 5, 'identity']) {
    c.refute('a');
    assert.equal(c.limitOf('a'), expected);
  }
});

for (const history of ['trusted', 'unproven', 'restarted']) {
  test(`one owner's calculator cannot cost a worker that is ${history} its allowance or the tasks of other owners`, () => {
    const c = new Cluster();
    c.register('sibling', 'invitation:a');
    if (history !== 'unproven') c.prove('a', TRUST_MAX);
    if (history === 'restarted') c.refute('a');
    const allowance = c.limitOf('a');
    c.payload = { kind: 'circuit' } as TaskPayload;
    for (let i = 0; i < 5; i++) c.refute('a', 'eve');
    assert.deepEqual([c.limitOf('a'), c.allowances.of(c.worker('a')), c.served('a')], ['owner', allowance, ['bob']]);
    assert.deepEqual(c.served('sibling'), history === 'unproven' ? ['bob'] : ['eve', 'bob']);
  });
}

test("a crash counts only against the owner of a registered circuit, even if it cost another owner's task", () => {
  const c = new Cluster();
  c.prove('a', TRUST_MAX);
  const innocent = c.lease('a', 1, 'bob');
  c.payload = { kind: 'circuit' } as TaskPayload;
  const crashing = c.lease('a', 1, 'eve');
  c.register('a');
  c.prove('b', crashing, 'eve');
  c.payload = undefined;
  c.prove('b', innocent, 'bob');
  const { trust, authors = [] } = standingOf(c.state, 'a');
  assert.deepEqual([trust, authors.map(({ owner, strikes }) => [owner, strikes])], [TRUST_MAX, [['eve', 1]]]);
});

test('a worker that fails the circuits of more than four owners is paused for all owners', () => {
  const c = new Cluster();
  c.payload = { kind: 'circuit' } as TaskPayload;
  for (let i = 0; i < 7; i++) c.refute('a', `owner-${i}`);
  assert.equal(c.limitOf('a'), 'identity');
});

test('preempted and cancelled tasks are no strikes, but an unproven worker sees only 6 of one owner and 8 in all', () => {
  const c = new Cluster();
  for (const { taskId } of c.lease('a', 6, 'eve'))
    c.do({ kind: 'task_cancelled', taskId, requestId: '', attempt: 1, reason: '' });
  assert.deepEqual(c.served('a'), ['bob']);
  c.do({ kind: 'tasks_preempted', leases: c.lease('a', 2, 'bob') });
  assert.deepEqual([c.served('a'), c.limitOf('a')], [[], 4]);
  c.do({ kind: 'worker_state', workerId: 'b', to: 'drained' });
  assert.deepEqual(c.served('a'), ['eve', 'bob'], 'no other worker can take the tasks');
  c.do({ kind: 'worker_state', workerId: 'b', to: 'released' });
  c.nowMs += FIRST_PAUSE_MS;
  assert.deepEqual(c.served('a'), ['eve', 'bob'], 'the worker is not starved');
});

test("an owner's bad inputs do not use up the inputs that an unproven worker may see", () => {
  const c = new Cluster();
  const bad = c.fail(c.lease('a', 6, 'eve'));
  const failures = { excused: 0, recent: [{ workerId: 'a', identity: 'a', fault: 'input', code: '' }] } as const;
  const confirming = c.lease('b', bad, 'eve');
  for (const task of c.state.tasks.values()) task.failures = failures;
  c.fail(confirming, false);
  assert.deepEqual(c.served('a'), ['eve', 'bob']);
});

test('a proof under a recalled lease completes a task that waits in the queue, and is no strike', () => {
  const c = new Cluster();
  const [lease] = c.recall(c.lease('a')) as [LeaseRef];
  assert.deepEqual([c.state.tasks.size, c.viewOf('a')?.freeSlots], [0, 3]);
  const state = decodeState(encodeState(c.state));
  apply(state, { kind: 'task_completed', lease, proof: 'p', publicSignals: '', nowMs: c.nowMs }, state.index + 1);
  const { phase, proof } = state.tasks.get(lease.taskId) ?? {};
  assert.deepEqual([phase, proof, state.recalled.size, state.doubts.size], ['completed', 'p', 0, 0]);
});

test('a proof under a recalled lease counts its attempt, even if a restored database has forgotten it', () => {
  const c = new Cluster();
  const [lease] = c.recall(c.lease('a')) as [LeaseRef];
  c.do({ kind: 'tasks_preempted', leases: c.lease('b', [lease]) });
  const { state, nowMs } = c;
  apply(state, { kind: 'task_completed', lease, proof: 'p', publicSignals: '', nowMs }, state.index + 1);
  assert.equal(state.tasks.get(lease.taskId)?.attempt, 1);
});

test('after another worker has proved its task, a recalled lease is a strike only if it expires', () => {
  const ends = {
    proof: (lease: LeaseRef) => ({ kind: 'task_completed', lease, proof: '', publicSignals: '' }) as const,
    preemption: (lease: LeaseRef) => ({ kind: 'tasks_preempted', leases: [lease] }) as const,
    expiry: (lease: LeaseRef) => ({ kind: 'lease_expired', lease, code: '', message: '' }) as const,
  };
  const outcomes = Object.values(ends).map((end) => {
    const c = new Cluster();
    const leases = c.recall(c.lease('a'));
    c.prove('b', leases);
    assert.equal(c.do(end(leases[0] as LeaseRef))[0]?.kind, 'recall_ended');
    const { trust, strikes } = standingOf(c.state, 'a');
    return `trust ${trust}, strikes ${strikes}`;
  });
  assert.deepEqual(outcomes, ['trust 1, strikes 0', 'trust 0, strikes 0', 'trust 0, strikes 1']);
});

test('a pause expires, leaves an allowance of one task, and is four times as long after the next strike', () => {
  const c = new Cluster();
  for (let i = 0; i < 3; i++) c.refute('a');
  for (const lengthMs of [FIRST_PAUSE_MS, 4 * FIRST_PAUSE_MS]) {
    c.nowMs += lengthMs - 1;
    assert.equal(c.limitOf('a'), 'identity');
    c.nowMs += 1;
    assert.equal(c.limitOf('a'), 1);
    c.refute('a');
  }
  c.nowMs -= 100 * 86_400_000;
  assert.equal(c.limitOf('a'), 1, 'a pause that began while the clock was ahead ends when the clock is corrected');
});

test('a restart is one strike, and strikes are cleared once the worker has proved as many tasks as it lost', () => {
  const c = new Cluster();
  c.prove('a', TRUST_MAX);
  const lost = [c.lease('a', 10), c.lease('a', 10), c.lease('a', 10), c.lease('a', 10)];
  for (const chunk of lost.slice(0, 3)) c.fail(chunk);
  c.register('a');
  for (const chunk of lost) c.prove('b', chunk);
  c.prove('a', 39);
  assert.equal(standingOf(c.state, 'a').strikes, 1);
  c.prove('a');
  assert.equal(standingOf(c.state, 'a').strikes, 0);
});

test('a failure does not count if a task of the same chunk turns out to be bad [mutant:input-fault-blamed]', () => {
  const c = new Cluster();
  const [bad, ...skipped] = c.fail(c.lease('a', 3)) as [LeaseRef];
  c.prove('b', skipped);
  c.fail(c.lease('b', [bad]), false);
  assert.deepEqual([c.limitOf('a'), c.state.doubts.size], [4, 0]);
});

test('a failure does not count if the task is cancelled, or if the same identity proves it', () => {
  const c = new Cluster();
  const [{ taskId }] = c.fail(c.lease('a')) as [LeaseRef];
  c.do({ kind: 'task_cancelled', taskId, requestId: '', attempt: 1, reason: '' });
  c.prove('a', c.fail(c.lease('a')));
  assert.deepEqual([standingOf(c.state, 'a').strikes, c.state.doubts.size], [0, 0]);
});

test("failed tasks that await another result keep out their owner's new tasks, but not other owners'", () => {
  const c = new Cluster();
  const admitted = () => ['alice', 'bob', 'carol'].filter((owner) => c.allowances.admits(c.worker('a'), owner));
  c.fail(c.lease('a', 4));
  assert.deepEqual(admitted(), ['bob', 'carol']);
  c.fail(c.lease('a', 2, 'bob'));
  assert.deepEqual(admitted(), []);
  c.isSuspended = true;
  assert.equal(admitted().length, 3, 'the tasks of a suspended circuit cannot end');
});

test("one owner's failed and running tasks together leave half of an allowance to another owner", () => {
  const c = new Cluster();
  c.register('sibling', 'invitation:a');
  c.lease('sibling', c.fail(c.lease('a', 2, 'eve')), 'eve');
  assert.equal(c.allowances.admits(c.worker('a'), 'bob'), true);
  c.fail(c.lease('a', 1, 'bob'));
  c.lease('a', 1, 'bob');
  assert.equal(c.allowances.admits(c.worker('a'), 'bob'), false);
});

test('a fully trusted worker can fail only 64 tasks of an owner before the first is refuted [mutant:doubts-uncounted]', () => {
  const c = new Cluster();
  c.prove('a', TRUST_MAX);
  c.fail(c.lease('a', 63));
  assert.equal(c.allowances.admits(c.worker('a'), 'alice'), true);
  c.fail(c.lease('a'));
  assert.equal(c.allowances.admits(c.worker('a'), 'alice'), false);
});

test("new IDs do not renew an invitation's allowance, but time and a release do", () => {
  for (const end of ['time', 'release']) {
    const c = new Cluster();
    for (const id of ['x1', 'x2', 'x3', 'x4', 'x5', 'honest']) c.register(id, 'token:shared');
    for (const id of ['x1', 'x2', 'x3', 'x4', 'x5']) c.refute(id);
    assert.equal(c.limitOf('honest'), 'invitation');
    if (end === 'time') c.nowMs += FIRST_PAUSE_MS;
    else c.do({ kind: 'worker_state', workerId: 'honest', to: 'released' });
    assert.deepEqual([c.limitOf('honest'), c.allowances.room(c.worker('honest'))], [4, 4]);
  }
});

test('standings and doubts are limited in number, and a quarantine is never evicted [mutant:standings-unbounded]', () => {
  const c = new Cluster();
  c.do({ kind: 'worker_state', workerId: 'banned', to: 'quarantined' });
  c.prove('b');
  for (let i = 0; i < STANDINGS_MAX; i++) {
    const workerId = `w${i}`;
    c.register(workerId);
    c.prove(workerId);
    c.lease(workerId);
    c.do({ kind: 'worker_removed', workerId, sessionId: c.worker(workerId).sessionId, reason: '' });
  }
  assert.deepEqual([c.state.standings.size, c.state.doubts.size], [STANDINGS_MAX, DOUBTS_MAX]);
  assert.deepEqual([standingOf(c.state, 'banned').quarantined, standingOf(c.state, 'b').trust], [true, 1]);
});
