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
    const offer = { slots: 8, chunkMax: 128, memoryBytes: 1, backends: [], cachedCircuits: [], taskKinds: [] };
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

test("one owner's calculator cannot cost a proven worker its trust or the tasks of other owners", () => {
  const c = new Cluster();
  c.prove('a', TRUST_MAX);
  c.payload = { kind: 'circuit' } as TaskPayload;
  const served = () => ['eve', 'bob'].filter((owner) => c.viewOf('a')?.admits(owner));
  for (let i = 0; i < 3; i++) c.refute('a', 'eve');
  assert.deepEqual([c.limitOf('a'), c.viewOf('a')?.isTrusted, served()], ['identity', true, ['bob']]);
  c.refute('a', 'bob');
  assert.deepEqual(
    [c.limitOf('a'), served()],
    [10, ['eve', 'bob']],
    "a second owner's strike is the first general one",
  );
  for (let i = 0; i < 2; i++) c.refute('a', 'eve');
  assert.deepEqual([c.limitOf('a'), served()], ['identity', []]);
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

test('a fully trusted worker can fail only 64 tasks of an owner before the first is refuted', () => {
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
