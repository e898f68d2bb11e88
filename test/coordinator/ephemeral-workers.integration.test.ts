/** Tests ephemeral invitations with the real state machine and liveness monitor, on a virtual clock. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { invitationName } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { HeartbeatTable, LivenessMonitor } from '../../src/coordinator/scheduler/index.ts';
import {
  applyEntry,
  BAD_PROOFS_MAX,
  type CommandBody,
  createState,
  decodeState,
  ENDS_MAX,
  encodeCommand,
  encodeState,
  isObsolete,
} from '../../src/coordinator/state/index.ts';
import { completionOf } from './completion.ts';

const TIMEOUT_MS = 30_000;
const DAY_MS = 86_400_000;
const secretHash = 'a'.repeat(64);

/** The workers of one ephemeral invitation, and their leader. */
class Pool {
  state = createState();
  nowMs = 0;
  #leader = this.elect();

  constructor(uses: number, expiresAtMs: number | null = null) {
    this.commit({ kind: 'invitation_created', secretHash, uses, expiresAtMs, isEphemeral: true });
  }

  commit(command: CommandBody) {
    return applyEntry(this.state, encodeCommand(command, this.nowMs), this.state.index + 1);
  }

  /** Returns a new leader, which knows only a snapshot. */
  elect() {
    this.state = decodeState(encodeState(this.state));
    const heartbeats = new HeartbeatTable(TIMEOUT_MS);
    const monitor = new LivenessMonitor({
      replica: { state: this.state, propose: async (command: CommandBody) => this.commit(command) },
      ...{ heartbeatTimeoutMs: TIMEOUT_MS, deliveryTimeoutMs: 5_000, reassignTimeoutMs: 10_000 },
      ...{ heartbeats, leases: { sweep: () => [] }, now: () => this.nowMs, logger: silentLogger },
      isPaused: () => false,
    } as never);
    monitor.resetDeadlines();
    return { heartbeats, monitor };
  }

  failOver(): void {
    this.#leader = this.elect();
  }

  /** Lets time pass without any heartbeat. */
  async wait(ms: number): Promise<void> {
    const { monitor } = this.#leader;
    for (const endMs = this.nowMs + ms; this.nowMs <= endMs; await Promise.resolve()) {
      this.nowMs += monitor.intervalMs;
      monitor.sweep();
    }
  }

  /** Returns the reason if the join is rejected. */
  join(workerId: string): string | undefined {
    const expiresAtMs = this.nowMs + 90 * DAY_MS;
    const [event] = this.commit({ kind: 'worker_joined', workerId, keyFingerprint: workerId, secretHash, expiresAtMs });
    return event?.kind === 'join_rejected' ? event.reason : undefined;
  }

  register(id: string): void {
    const worker = {
      ...{ id, identity: id, invitation: 'invitation:a', slots: 1, chunkMax: 1, memoryBytes: 1, host: '', keyHash: '' },
      ...{
        protocol: WORKER_PROTOCOL,
        softwareVersion: '1.0.0',
        backends: [],
        cachedCircuits: [],
        taskKinds: ['merkle'],
      },
    };
    this.commit({ kind: 'worker_added', worker, held: [], hasJoined: true });
    this.#leader.heartbeats.seen(id, this.nowMs);
  }

  assign(workerId: string) {
    const payload = { kind: 'merkle', root: '0', externalHash: '0' } as const;
    const [event] = this.commit({
      ...{ kind: 'chunk_assigned', owner: 'o', circuitId: 'c', circuitDigest: 'd', workerId },
      items: [{ id: `t${this.state.index}`, requestId: '', payload, attempt: 1, inputBytes: 1 }],
      retry: { attemptsMax: 1, backoffBaseMs: 0, backoffCapMs: 0 },
      sessionId: this.#sessionOf(workerId),
    });
    assert.ok(event?.kind === 'assigned');
    return event.lease;
  }

  prove(workerId: string, isValid: boolean): void {
    const lease = this.assign(workerId);
    const failure = { code: 'invalid_proof', message: '', fault: 'worker', retryable: true, badProof: true } as const;
    this.commit(isValid ? completionOf(lease) : { kind: 'task_failed', lease, ...failure });
    this.commit({ kind: 'projected', upto: this.state.index });
  }

  leave(workerId: string, sessionId = this.#sessionOf(workerId)): void {
    this.commit({ kind: 'worker_removed', workerId, sessionId, reason: 'it left', hasLeft: true });
  }

  /** Joins, sends invalid proofs and leaves. Returns the reason if the join is rejected. */
  cheat(workerId: string, proofs = 1): string | undefined {
    const rejection = this.join(workerId);
    if (rejection !== undefined) return rejection;
    this.register(workerId);
    for (let i = 0; i < proofs; i++) this.prove(workerId, false);
    this.leave(workerId);
    return undefined;
  }

  /** The encoded state, without the parts that outlast a worker: the log indexes, the clock and the ended workers. */
  get snapshot(): string {
    return Buffer.from(
      encodeState({ ...this.state, index: 0, nowMs: 0, projectedIndex: 0, ends: new Map() }),
    ).toString();
  }

  #sessionOf(workerId: string): number {
    return this.state.workers.get(workerId)?.sessionId ?? 0;
  }
}

test('20,000 workers that leave, die or never register leave only their ends in the state, also across elections', async () => {
  const pool = new Pool(100);
  const empty = pool.snapshot;
  for (let wave = 0; wave < 200; wave++) {
    const ids = Array.from({ length: 100 }, (_, i) => `pod-${wave}-${i}`);
    for (const id of ids) assert.equal(pool.join(id), undefined);
    assert.equal(pool.join('surplus'), 'occupied');
    for (const id of ids.slice(0, 80)) pool.register(id);
    for (const id of ids.slice(5, 15)) pool.prove(id, true);
    for (const workerId of ids.slice(9, 11)) pool.commit({ kind: 'worker_state', workerId, to: 'drained' });
    for (const id of ids.slice(10, 90)) pool.leave(id);
    await pool.wait(TIMEOUT_MS / 2);
    assert.equal(pool.state.joined.size, 20, 'the silent workers keep their places until the timeout');
    if (wave % 3 === 0) pool.failOver();
    await pool.wait(TIMEOUT_MS);
    assert.equal(pool.snapshot, empty);
  }
  assert.equal(pool.state.ends.size, ENDS_MAX);
  assert.ok(
    [...pool.state.ends.keys()].every((id) => Number(id.split('-')[1]) >= 187),
    'the oldest are dropped',
  );
});

test('a registration and a removal that cross in the log leave the worker either whole or absent', () => {
  const pool = new Pool(1);
  const empty = pool.snapshot;
  pool.join('w');
  pool.register('w');
  pool.leave('w', 0);
  assert.ok(pool.state.joined.has('w'));
  pool.leave('w');
  pool.register('w');
  assert.equal(pool.snapshot, empty);
});

test('a worker that leaves frees its place at once, even if the leader has just ended its session', () => {
  const pool = new Pool(1);
  pool.join('w');
  pool.register('w');
  const sessionId = pool.state.index;
  pool.commit({ kind: 'worker_removed', workerId: 'w', sessionId, reason: 'it shut down', keepsPlace: true });
  pool.leave('w', sessionId);
  assert.equal(pool.join('next'), undefined);
});

test('a worker that leaves has stopped, and a snapshot keeps the ends in their order', () => {
  const pool = new Pool(1);
  for (const id of ['b', 'a', 'c', 'b']) pool.cheat(id, 0);
  pool.failOver();
  const ends = [...pool.state.ends.values()].map(({ id, state }) => `${id} ${state}`);
  assert.deepEqual(ends, ['a stopped', 'c stopped', 'b stopped']);
});

for (const [isStarted, expected] of [
  [false, 'stopped'],
  [true, 'dead'],
] as const) {
  test(`a stopping worker that ends with a task that it has ${isStarted ? '' : 'not '}started is ${expected}`, () => {
    const pool = new Pool(1);
    pool.join('w');
    pool.register('w');
    const sessionId = pool.state.index;
    const lease = pool.assign('w');
    if (isStarted) pool.commit({ kind: 'task_started', lease });
    pool.commit({ kind: 'worker_state', workerId: 'w', to: 'draining' });
    pool.commit({ kind: 'worker_removed', workerId: 'w', sessionId, reason: 'silent' });
    assert.equal(pool.state.ends.get('w')?.state, expected);
  });
}

test('a quarantined worker keeps its place until it is released', async () => {
  const pool = new Pool(1);
  pool.cheat('bad', BAD_PROOFS_MAX);
  await pool.wait(2 * TIMEOUT_MS);
  assert.equal(pool.join('next'), 'occupied');
  pool.commit({ kind: 'worker_state', workerId: 'bad', to: 'released' });
  await pool.wait(TIMEOUT_MS);
  assert.equal(pool.join('next'), undefined);
});

test('a worker that joins again after each invalid proof is stopped, and the other workers continue', () => {
  const pool = new Pool(1_000);
  pool.join('honest');
  for (const id of ['a', 'a', 'b', 'c', 'd']) {
    assert.equal(pool.cheat(id), undefined);
    pool.failOver();
  }
  pool.nowMs += 30 * DAY_MS;
  assert.deepEqual([pool.join('a'), pool.join('e')], ['quarantined', 'quarantined']);
  pool.register('honest');
  pool.prove('honest', true);
  pool.commit({ kind: 'worker_state', workerId: invitationName(secretHash), to: 'released' });
  assert.equal(pool.join('e'), undefined);
});

test('a year with two broken workers a day does not close an invitation', () => {
  const pool = new Pool(1_000);
  for (; pool.nowMs < 365 * DAY_MS; pool.nowMs += DAY_MS / 2)
    assert.equal(pool.cheat(`w${pool.nowMs}`, BAD_PROOFS_MAX), undefined);
});

for (const command of [
  { kind: 'invitation_cancelled', secretHash },
  { kind: 'worker_revoked', workerId: 'running' },
] as const) {
  test(`${command.kind} revokes every worker of the invitation, even after its expiry`, () => {
    const pool = new Pool(4, DAY_MS);
    for (const id of ['running', 'starting']) pool.join(id);
    pool.register('running');
    pool.cheat('bad', BAD_PROOFS_MAX);
    pool.nowMs = DAY_MS;
    assert.equal(pool.join('late'), 'expired');
    assert.ok(!isObsolete(pool.state.invitations.get(secretHash) ?? assert.fail(), pool.nowMs));
    pool.commit({ kind: 'worker_state', workerId: invitationName(secretHash), to: 'quarantined' });
    assert.equal(pool.commit(command).filter(({ kind }) => kind === 'worker_revoked').length, 3);
    assert.equal(pool.snapshot, Buffer.from(encodeState(createState())).toString());
  });
}
