/** Generates Raft logs that reach every rule of the replicated state, with the digests that this build computes. */
import { invitationName } from '../../src/common/index.ts';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import {
  applyEntry,
  type CommandBody,
  createState,
  ENDS_MAX,
  encodeCommand,
  INVITATIONS_MAX,
  JOINED_WORKERS_MAX,
  type LeaseRef,
  liveLease,
  STANDINGS_MAX,
  STATE_VERSION,
} from '../../src/coordinator/state/index.ts';
import { FAULTS } from '../../src/tasks/index.ts';
import { chunkOf, commandOf } from '../coordinator/commands-arbitrary.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { digestOf, type StateLog } from './data-set.ts';

const DAY_MS = 86_400_000;
const RETRY = { attemptsMax: 3, backoffBaseMs: 100, backoffCapMs: 500 };
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

class Recorder {
  readonly state = createState();
  readonly log: StateLog = [];
  nowMs = 1_000;
  /** Whether each entry gets a digest, which takes time in proportion to the state. */
  hasDigests = true;

  constructor() {
    this.add({ kind: 'version_raised', to: STATE_VERSION });
  }

  /** Appends a command, or a new leader's empty entry. */
  add(body?: CommandBody): void {
    const entry = body ? encodeCommand(body, this.nowMs) : new Uint8Array();
    applyEntry(this.state, entry, this.log.length + 1);
    const text = Buffer.from(entry).toString();
    this.log.push(this.hasDigests ? [text, digestOf(this.state)] : [text]);
  }

  /** Appends many commands, with a digest only after the last. */
  addMany(count: number, add: (i: number) => void): void {
    this.hasDigests = false;
    range(count).forEach(add);
    this.hasDigests = true;
    this.add();
  }

  register(id: string, offer = {}, held: LeaseRef[] = []): void {
    const facts = {
      protocol: WORKER_PROTOCOL,
      softwareVersion: '1.0.0',
      backends: ['wasm'],
      cachedCircuits: [],
      host: 'h',
    };
    const limits = { slots: 1, chunkMax: 1, memoryBytes: 1, taskKinds: ['merkle'] };
    const worker = { id, identity: id, invitation: 'token:shared', keyHash: id, ...facts, ...limits, ...offer };
    this.add({ kind: 'worker_added', worker, held });
  }

  invite(secretHash: string, terms = {}): void {
    this.add({ kind: 'invitation_created', secretHash, uses: 1, expiresAtMs: null, ...terms });
  }

  join(workerId: string, secretHash: string, expiresAtMs = 9 * DAY_MS): void {
    this.add({ kind: 'worker_joined', workerId, secretHash, keyFingerprint: workerId, expiresAtMs });
  }

  /** Assigns new tasks as one chunk, and returns the first lease. */
  assign(workerId: string, count = 1): LeaseRef {
    const ids = range(count).map((i) => `${this.log.length}-${i}`);
    const sessionId = this.state.workers.get(workerId)?.sessionId ?? 0;
    this.add({ ...chunkOf(ids), retry: RETRY, workerId, sessionId });
    return { taskId: ids[0] as string, workerId, attempt: 1, epoch: this.log.length };
  }

  sendInvalidProof(workerId: string): void {
    const cause = { code: 'invalid_proof', message: '', fault: 'worker', retryable: true, badProof: true } as const;
    this.add({ kind: 'task_failed', lease: this.assign(workerId), ...cause });
  }
}

/** Random commands over three workers and six tasks, with every optional field. */
function randomLog(seed: number): StateLog {
  const random = new SeededRandom(seed);
  const recorder = new Recorder();
  const one = <T>(...choices: readonly T[]): T => choices[random.below(choices.length)] as T;
  const rarely = (): boolean => random.below(6) === 0;
  const time = (): number => recorder.nowMs + one(0, 1, 30, 5_000);
  const binding = { bound: '3', digest: 'cd'.repeat(32) };

  function membership(): CommandBody {
    const [workerId, secretHash] = [one('w1', 'w2', 'w3'), one('a', 'b').repeat(64)];
    const limits = one(undefined, { owners: ['alice'] }, { slots: 1 }, { slots: 4 }, { slots: 5, owners: ['bob'] });
    const pool = one(undefined, { name: 'cpu', slots: 2, memoryBytes: 3, workersMax: 4 });
    const terms = { uses: one(1, 2), limits, pool, isEphemeral: one(true, false), expiresAtMs: one(null, time()) };
    const join = { workerId, secretHash, keyFingerprint: one(workerId, workerId, 'other'), expiresAtMs: time() };
    return one<CommandBody>(
      ...range(2).map(() => ({ kind: 'invitation_created', secretHash, ...terms }) as const),
      ...range(5).map(() => ({ kind: 'worker_joined', ...join }) as const),
      { kind: 'certificate_renewed', workerId, expiresAtMs: time() },
      one<CommandBody>({ kind: 'worker_revoked', workerId }, { kind: 'invitation_cancelled', secretHash }),
      { kind: 'worker_state', workerId: one(invitationName(secretHash), 'shared'), to: one('quarantined', 'released') },
      { kind: 'worker_removed', workerId, sessionId: 0, reason: 'left', keepsPlace: rarely() },
    );
  }

  function vary(body: CommandBody): CommandBody {
    switch (body.kind) {
      case 'worker_added': {
        const held = [...recorder.state.tasks.values()].flatMap((task) => liveLease(task) ?? []);
        const worker = { ...body.worker, ...(rarely() && rarely() && { keyHash: 'other' }) };
        const endedSessionId = one(undefined, 1, recorder.state.workers.get(worker.id)?.sessionId);
        const origin = { endedSessionId, hasStopped: rarely(), processNonce: one(undefined, '1', '2') };
        return { ...body, worker, held: one(body.held, held), hasJoined: rarely(), ...origin };
      }
      case 'worker_removed':
        return { ...body, keepsPlace: one(true, false), hasLeft: rarely(), hasFailedTest: rarely() };
      case 'worker_resized':
        return { ...body, slots: one(1, 2, 7) };
      case 'chunk_assigned': {
        const from = one(1, 4);
        const recent = range(one(0, 1, 8)).map((i) => ({
          workerId: `w${from + i}`,
          fault: 'worker' as const,
          code: 'x',
        }));
        const items = [...body.items, ...(rarely() && rarely() ? body.items : [])].map((item) => ({
          ...item,
          payload: one(item.payload, { kind: 'circuit', ...binding }, { kind: 'transition', ...binding }),
          attempt: rarely() ? one(0, 2, 3, 4, 21, 22) : item.attempt,
          failures: one(undefined, { excused: one(0, 1, 19, 20), recent }),
        }));
        return { ...body, items, owner: rarely() ? 'bob' : 'alice', isDedicated: rarely() };
      }
      case 'task_failed':
        return { ...body, fault: one(...FAULTS), badProof: rarely(), message: body.message.repeat(one(1, 60)) };
      case 'tasks_preempted':
        return { ...body, isWithdrawn: one(true, false) };
      case 'task_cancelled':
        return { ...body, reason: 'by\nrequest' };
      default:
        return body;
    }
  }

  for (let step = 0; step < 250; step++) {
    recorder.nowMs += one(0, 1, 10, -1);
    const [action = 0, task = 0, worker = 0, pick = 0, mutation = 0] = [25, 6, 3, 10, 10].map((n) => random.below(n));
    const choices = { action: rarely() ? one(0, 3, 11, 12) : action, task, worker, pick, mutation, nowMs: 0 };
    recorder.add(seed % 2 === 0 && rarely() ? membership() : vary(commandOf(recorder.state, choices)));
  }
  return recorder.log;
}

/** Rules that random commands would rarely reach: those of invitations, and the limits on the state's size. */
const SCRIPTS: readonly ((recorder: Recorder) => void)[] = [
  (r) => {
    r.invite('e', { uses: 20, isEphemeral: true });
    // The first worker is exactly a day old when the fifth fails, and the second is just within a day of the sixth.
    for (const [i, nowMs] of [0, 2, 3, 4, DAY_MS, DAY_MS + 1, DAY_MS + 1].entries()) {
      r.nowMs = nowMs;
      r.join(`w${i}`, 'e');
      r.register(`w${i}`);
      for (let proof = 0; proof <= i % 4; proof++) r.sendInvalidProof(`w${i}`);
    }
    r.add({ kind: 'worker_removed', workerId: 'w2', sessionId: r.state.workers.get('w2')?.sessionId ?? 0, reason: '' });
    r.add({ kind: 'invitation_cancelled', secretHash: 'e' });
  },
  (r) => {
    r.invite('e', { isEphemeral: true, expiresAtMs: 2_000 });
    for (const isRegistered of [true, false]) {
      r.join('w', 'e');
      if (isRegistered) r.register('w');
      const { epoch } = r.assign('w');
      const removal = { kind: 'worker_removed', workerId: 'w', reason: 'left' } as const;
      const sessionId = isRegistered ? epoch - 1 : 0;
      r.add({ ...removal, sessionId: sessionId + 1 });
      r.add({ ...removal, sessionId });
    }
    for (r.nowMs of [2_000, 1_999]) r.join('w', 'e');
    r.register('w');
    r.add({ kind: 'worker_removed', workerId: 'w', sessionId: r.log.length, reason: 'silent', keepsPlace: true });
    r.add({ kind: 'worker_revoked', workerId: 'w' });
  },
  (r) => {
    r.invite('limited', { limits: { slots: 4 } });
    r.join('w', 'limited');
    r.register('w', { slots: 2, chunkMax: 2 });
    const held = [r.assign('w'), r.assign('w')];
    r.register('w', { slots: 2, chunkMax: 2 }, held);
    r.register('w', { slots: 4, chunkMax: 1 }, held);
    for (const id of ['z', 'y']) r.register(id, { identity: 'one', slots: 2, chunkMax: 2 });
    const chunks = range(3).map(() => r.assign('z', 2));
    r.register('z', { identity: 'one' }, [...chunks, ...chunks.map((l) => ({ ...l, taskId: `${l.epoch - 1}-1` }))]);
    r.assign('y');
    r.add({ kind: 'worker_state', workerId: 'z', to: 'quarantined' });
  },
  (r) => {
    r.invite('used', { isEphemeral: true, expiresAtMs: 2_000 });
    r.join('w', 'used');
    r.invite('unused', { isEphemeral: true, expiresAtMs: 2_000 });
    r.invite('used up', { expiresAtMs: 2_000 });
    r.join('v', 'used up');
    r.addMany(INVITATIONS_MAX - 4, (i) => r.invite(`${i}`, { expiresAtMs: [2_000, 2_001, null][i] ?? null }));
    for (r.nowMs of [2_000, 1_999, 2_000, 2_000, 2_000, 2_000]) r.invite(`late ${r.log.length}`);
  },
  (r) => {
    r.invite('many', { uses: 2 * JOINED_WORKERS_MAX });
    r.addMany(JOINED_WORKERS_MAX - 1, (i) => r.join(`${i}`, 'many', 2_000 + i));
    for (r.nowMs of [2_000, 1_999, 2_000, 2_000]) r.join(`late ${r.log.length}`, 'many');
  },
  (r) => {
    const end = (workerId: string): void => {
      r.register(workerId, { kernel: 'avx2' });
      r.add({ kind: 'worker_removed', workerId, sessionId: r.state.index, reason: '' });
    };
    r.addMany(ENDS_MAX - 1, (i) => end(`${i}`));
    for (const id of ['0', 'last', 'late', 'later']) end(id);
  },
  (r) => {
    r.invite('i');
    r.join('joined', 'i');
    for (const id of ['joined', 'registered', 'gone', 'gone too']) {
      r.register(id);
      r.sendInvalidProof(id);
      if (id !== 'registered') r.add({ kind: 'worker_removed', workerId: id, sessionId: r.log.length - 2, reason: '' });
      if (id === 'joined')
        for (const to of ['quarantined', 'drained'] as const) r.add({ kind: 'worker_state', workerId: to, to });
    }
    r.addMany(STANDINGS_MAX - 7, (i) => r.add({ kind: 'worker_state', workerId: `${i}`, to: 'drained' }));
    for (const i of range(4)) r.add({ kind: 'worker_state', workerId: `late ${i}`, to: 'drained' });
  },
  (r) => {
    // Each round adds three history records for each of 128 tasks.
    r.register('w', { chunkMax: 128 });
    r.addMany(131, () => {
      r.add({ kind: 'task_started', lease: r.assign('w', 128) });
      r.register('w', { chunkMax: 128 });
    });
  },
];

export function recordLogs(): StateLog[] {
  const scripted = SCRIPTS.map((script) => {
    const recorder = new Recorder();
    script(recorder);
    return recorder.log;
  });
  return [...range(30).map(randomLog), ...scripted];
}
