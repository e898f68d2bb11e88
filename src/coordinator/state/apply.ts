/**
 * The state transition function: applies a log entry to the state and returns the resulting events.
 *
 * The function is deterministic and uses no clock, randomness or I/O. It throws only for a malformed or unsupported
 * entry (see versions.ts). A valid command whose preconditions do not hold, such as a report on a stale lease, changes
 * no task or worker. `state.nowMs` is the timestamp of the last applied command, so a wrong clock leaves no trace in it.
 *
 * An event has no effect here. The leader acts on it.
 */

import { backoffMs } from '../../common/core/index.ts';
import { claimsUnprovable, type Fault, type StagesMs } from '../../tasks/index.ts';
import { type ChunkResult, type Command, decodeCommand, type StoredTask } from './commands.ts';
import { countRetries, describeEnd, recordDeath, recordEnd, recordReturn } from './ends.ts';
import { pruneHistory, recordHistory } from './history.ts';
import {
  allowedSlots,
  cancelInvitation,
  countBadWorker,
  createInvitation,
  extendCertificate,
  forgetWorker,
  isForgettable,
  joinWorker,
  limitWorker,
} from './joining.ts';
import {
  type CoordinatorState,
  identityOf,
  isDraining,
  isLive,
  isQuarantined,
  type LeaseRef,
  liveLease,
  loadMaxOf,
  loadOf,
  mayAct,
  mayServe,
  type RejectReason,
  type RetryRule,
  type StateEvent,
  setWorker,
  type Task,
  type TaskError,
  type TaskSpec,
  tasksOf,
  tasksSharingEpoch,
  taskUnder,
  type Worker,
  type WorkerEnd,
} from './model.ts';
import { adoptChartPools } from './pools.ts';
import { ensureStanding } from './standings.ts';
import {
  CREDIT_VERSION,
  checkStateVersion,
  DEATHS_VERSION,
  POOLS_VERSION,
  STATE_VERSIONS,
  type StateVersions,
  TIMINGS_VERSION,
  unreadableError,
} from './versions.ts';

/**
 * Number of invalid proofs at which a worker is quarantined. The limit is greater than 1 in order to tolerate
 * occasional hardware errors.
 */
export const BAD_PROOFS_MAX = 3;
/** Limit on `Worker.credit`. With the 980 tasks that every worker may hold, it gives 16,384. */
const CREDIT_MAX = 15_404;
const MESSAGE_CHARS_MAX = 500;
/** Limit on `FailureHistory.excused`, so that a permanent infrastructure fault eventually fails the task. */
export const EXCUSED_ATTEMPTS_MAX = 20;
const RECENT_FAILURES_MAX = 8;

/**
 * Decodes and applies an entry. Throws without changing the state if the entry is not a valid command in the current
 * state version, or if the entry sets an unsupported state version. A new leader's empty entry produces no events.
 */
export function applyEntry(
  state: CoordinatorState,
  data: Uint8Array,
  index: number,
  { supported, since }: StateVersions = STATE_VERSIONS,
): StateEvent[] {
  if (data.length === 0) {
    state.index = index;
    return [];
  }
  const command = decodeCommand(data);
  if (command === undefined || since(command.kind) > state.version) {
    throw unreadableError(`Raft log entry ${index} contains a command or task payload`);
  }
  if (command.kind === 'version_raised') checkStateVersion(command.to, supported);
  return apply(state, command, index);
}

export function apply(state: CoordinatorState, command: Command, index: number): StateEvent[] {
  const events = decide(state, command, index);
  recordHistory(state, events, index);
  return events;
}

function decide(state: CoordinatorState, command: Command, index: number): StateEvent[] {
  state.index = index;
  state.nowMs = command.nowMs;
  switch (command.kind) {
    case 'worker_added':
      return addWorker(state, command, index);
    case 'worker_removed': {
      const { workerId, sessionId } = command;
      // An ephemeral worker disconnects before it calls `Leave`, so a sweep can remove the session that this command
      // names first. The worker must still lose its place.
      const currentSessionId = state.workers.get(workerId)?.sessionId ?? (command.hasLeft ? sessionId : 0);
      const losesPlace = sessionId === currentSessionId && !command.keepsPlace && isForgettable(state, workerId);
      const removed = removeWorker(state, command, index);
      return losesPlace ? [forgetWorker(state, workerId), ...removed] : removed;
    }
    case 'worker_resized': {
      const worker = state.workers.get(command.workerId);
      if (worker?.sessionId !== command.sessionId) return [];
      worker.slots = allowedSlots(state, worker, command.slots);
      return [{ kind: 'worker_resized', workerId: worker.id }];
    }
    case 'worker_state':
      return changeWorker(state, command, index);
    case 'invitation_created':
      return createInvitation(state, command);
    case 'invitation_cancelled': {
      const workerIds = cancelInvitation(state, command.secretHash);
      return workerIds.flatMap((id) => revoke(state, id, index));
    }
    case 'worker_joined':
      return joinWorker(state, command);
    case 'certificate_renewed':
      return extendCertificate(state, command.workerId, command.expiresAtMs);
    case 'worker_revoked': {
      const secretHash = state.joined.get(command.workerId)?.secretHash;
      if (secretHash === undefined) return [];
      // The worker knows the invitation's secret, and could otherwise join again with another key.
      const invited = cancelInvitation(state, secretHash);
      const ids = new Set([command.workerId, ...invited]);
      return [...ids].flatMap((id) => revoke(state, id, index));
    }
    case 'chunk_assigned':
      return assignChunk(state, command, index);
    case 'task_started':
      return start(state, command.lease, index);
    case 'task_completed': {
      const { workerId, epoch, results } = command;
      const stagesMs = state.version >= TIMINGS_VERSION ? command.stagesMs : undefined;
      return results.map((result) =>
        complete(state, { taskId: result.taskId, workerId, attempt: result.attempt, epoch }, result, stagesMs, index),
      );
    }
    case 'task_failed':
      return fail(state, command, index);
    case 'input_lost': {
      const task = taskUnder(state, command.lease);
      return task === undefined ? [stale(state, command.lease.taskId)] : endLease(state, task, INPUT_LOST, index);
    }
    case 'lease_expired':
      return expire(state, command.lease, command, index);
    case 'chunk_expired':
      return command.leases.flatMap((lease) => expire(state, lease, command, index));
    case 'task_returned':
      return requeue(state, command.lease, RETURNED, index);
    case 'tasks_preempted':
      return command.leases.flatMap((lease) =>
        requeue(state, lease, command.isWithdrawn ? WITHDRAWN : PREEMPTED, index),
      );
    case 'task_cancelled':
      return abandon(state, command, { code: 'task_cancelled', message: plainText(command.reason) }, index);
    case 'tasks_expired':
      return command.tasks.flatMap((task) => abandon(state, task, EXPIRED, index));
    case 'task_orphaned':
      return adoptOrphan(state, command, index);
    case 'projected':
      return prune(state, command.upto);
    case 'outbox_refilled':
      state.outbox.clear();
      for (const id of state.tasks.keys()) state.outbox.set(id, index);
      return [{ kind: 'outbox_refilled', tasks: state.tasks.size }];
    case 'version_raised':
      return raiseVersion(state, command.to);
  }
}

type CommandOf<Kind extends Command['kind']> = Extract<Command, { kind: Kind }>;

function raiseVersion(state: CoordinatorState, to: number): StateEvent[] {
  const from = state.version;
  if (to <= from) return [];
  state.version = to;
  if (from < DEATHS_VERSION) for (const end of state.ends.values()) recordDeath(state, end);
  if (from < POOLS_VERSION && to >= POOLS_VERSION) adoptChartPools(state);
  return [{ kind: 'version_raised', to }];
}

function addWorker(state: CoordinatorState, command: CommandOf<'worker_added'>, index: number): StateEvent[] {
  const worker = limitWorker(state, command.worker);
  const before = state.workers.get(worker.id);
  // The worker may have left or been revoked since the proposal, and would then escape its invitation's limits.
  if (command.hasJoined && !state.joined.has(worker.id)) return [{ kind: 'worker_revoked', workerId: worker.id }];
  // A worker could otherwise exceed its limit on tasks by keeping one long chunk and getting more slots for short ones.
  const isResized = state.joined.get(worker.id)?.limits?.slots !== undefined && before?.chunkMax !== worker.chunkMax;
  const held = new Set(isResized ? [] : command.held.map((lease) => taskUnder(state, lease)));
  const heldEpochs = new Set(isResized || state.version < CREDIT_VERSION ? [] : command.heldEpochs);
  if (before !== undefined && !mayAct(before, worker.keyHash)) return [{ kind: 'worker_refused', workerId: worker.id }];
  const hasRestarted = before !== undefined && before.sessionId === command.endedSessionId;
  const end = hasRestarted ? describeEnd(state, before, command.hasStopped) : undefined;
  const processNonce = state.version >= DEATHS_VERSION ? command.processNonce : undefined;
  const added: Worker = { ...worker, sessionId: index, draining: false, ...(processNonce && { processNonce }) };
  if (before?.credit !== undefined) added.credit = before.credit;
  setWorker(state, worker.id, added);
  const kept: LeaseRef[] = [];
  const epochs = new Set<number>();
  const events: StateEvent[] = [];
  for (const task of tasksOf(state, worker.id)) {
    const lease = liveLease(task);
    const holds = lease !== undefined && (heldEpochs.has(lease.epoch) || held.has(task));
    const hasSlot = holds && (epochs.size < loadMaxOf(state, worker) || epochs.has(lease.epoch));
    if (hasSlot) {
      kept.push(lease);
      epochs.add(lease.epoch);
    } else {
      const message = 'the worker registered again and either did not list this lease or had no slot for it';
      events.push(...endLease(state, task, lostLease(message), index));
    }
  }
  const replacedSessionId = before?.sessionId;
  const restart = end && { end: countRetries(end, events) };
  recordReturn(state, added, before, restart?.end);
  return [
    { kind: 'worker_added', workerId: worker.id, sessionId: index, replacedSessionId, kept, ...restart },
    ...events,
  ];
}

function removeWorker(state: CoordinatorState, command: CommandOf<'worker_removed'>, index: number): StateEvent[] {
  const { workerId, sessionId, reason } = command;
  const worker = state.workers.get(workerId);
  // A removal proposed for an old session must not affect a worker that has since registered again.
  if (worker === undefined || worker.sessionId !== sessionId) return [];
  // The leader rejects the heartbeats of a quarantined worker, so its silence does not show that it has ended.
  const hasEnded = !isQuarantined(state, workerId);
  const described = describeEnd(state, worker, command.hasLeft);
  const events = endSession(state, workerId, reason, index);
  const removal = { kind: 'worker_removed', workerId, sessionId, reason } as const;
  if (!hasEnded) return [removal, ...events];
  const end: WorkerEnd = { ...countRetries(described, events), ...(command.hasFailedTest && { hasFailedTest: true }) };
  recordEnd(state, end);
  return [{ ...removal, end }, ...events];
}

function endSession(state: CoordinatorState, workerId: string, reason: string, index: number): StateEvent[] {
  const events = endAllLeases(state, workerId, `the worker was removed: ${reason}`, index);
  setWorker(state, workerId);
  return events;
}

/** Ends a joined worker's session, if it has one, and deletes every record of the worker except its deaths. */
function revoke(state: CoordinatorState, workerId: string, index: number): StateEvent[] {
  const sessionId = state.workers.get(workerId)?.sessionId;
  state.ends.delete(workerId);
  if (sessionId === undefined) return [forgetWorker(state, workerId)];
  const reason = 'revoked';
  const events = endSession(state, workerId, reason, index);
  return [forgetWorker(state, workerId), { kind: 'worker_removed', workerId, sessionId, reason }, ...events];
}

function changeWorker(
  state: CoordinatorState,
  { workerId, to }: CommandOf<'worker_state'>,
  index: number,
): StateEvent[] {
  const worker = state.workers.get(workerId);
  if (to === 'released') {
    for (const name of [workerId, identityOf(state, workerId)]) state.standings.delete(name);
    return [{ kind: 'worker_changed', workerId, to }];
  }
  if (to === 'quarantined') return quarantine(state, workerId, 'worker quarantined', index);
  if (to === 'drained') {
    ensureStanding(state, workerId).drained = true;
    return [{ kind: 'worker_changed', workerId, to }];
  }
  if (worker === undefined) return [];
  worker.draining = true;
  return [{ kind: 'worker_changed', workerId, to }];
}

/** Quarantines a worker's identity, and ends the leases of all its workers. */
function quarantine(state: CoordinatorState, named: string, message: string, index: number): StateEvent[] {
  const identity = identityOf(state, named);
  ensureStanding(state, identity).quarantined = true;
  // Sort the IDs, because their order in the index differs after a snapshot is loaded.
  return [...(state.identities.get(identity) ?? [named])]
    .sort()
    .flatMap((workerId) => [
      { kind: 'worker_changed', workerId, to: 'quarantined' } as const,
      ...endAllLeases(state, workerId, message, index),
    ]);
}

/**
 * Leases all tasks of a chunk atomically, or rejects the whole chunk. A later scheduling pass can lease the tasks of a
 * rejected chunk.
 */
function assignChunk(state: CoordinatorState, command: CommandOf<'chunk_assigned'>, index: number): StateEvent[] {
  const { owner, isDedicated, pool, circuitId, circuitDigest, items, retry, workerId } = command;
  const [first] = items;
  if (first === undefined) return [];
  const reject = (taskId: string, reason: RejectReason): StateEvent[] => [{ kind: 'rejected', taskId, reason }];
  const reason = rejectionFor(state, command);
  if (reason !== undefined) return reject(first.id, reason);
  const { chunkMax, pool: workerPool } = state.workers.get(workerId) as Worker;
  if (items.length > chunkMax) return reject(first.id, 'chunk_too_large');
  const seen = new Set<string>();
  for (const { id, attempt } of items) {
    if (state.tasks.has(id) || seen.has(id)) return reject(id, 'task_held');
    if (attempt < 1) return reject(id, 'bad_attempt');
    seen.add(id);
  }
  const { priority } = command;
  const terms = { ...(pool && { pool }), ...(priority && state.version >= POOLS_VERSION && { priority }) };
  return items.map(({ id, requestId, traceId, payload, inputBytes, attempt, failures }) => {
    // A spread among the fields would be slow, but a snapshot must have them in this order.
    const spec: TaskSpec = isDedicated
      ? { id, requestId, owner, isDedicated, circuitId, circuitDigest, payload, inputBytes }
      : { id, requestId, owner, circuitId, circuitDigest, payload, inputBytes };
    const task = newTask(Object.assign(spec, traceOf(state, traceId), terms), retry, attempt);
    if (workerPool !== undefined) task.workerPool = workerPool;
    if (failures !== undefined) task.failures = failures;
    return grant(state, task, workerId, index);
  });
}

/** Returns the reason why a worker cannot take an assignment, or undefined if there is no such reason. */
function rejectionFor(state: CoordinatorState, command: CommandOf<'chunk_assigned'>): RejectReason | undefined {
  const { workerId, sessionId } = command;
  const worker = state.workers.get(workerId);
  if (worker === undefined || worker.sessionId !== sessionId) return 'unknown_worker';
  if (!mayServe(worker, command)) return 'owner_not_served';
  if (isQuarantined(state, workerId)) return 'worker_quarantined';
  if (isDraining(state, worker)) return 'worker_draining';
  return loadOf(state, workerId) >= loadMaxOf(state, worker) ? 'no_free_slot' : undefined;
}

function grant(state: CoordinatorState, task: Task, workerId: string, index: number): StateEvent {
  const { id: taskId } = task.spec;
  task.phase = 'assigned';
  task.workerId = workerId;
  task.epoch = index;
  task.assignedAtMs = state.nowMs;
  state.tasks.set(taskId, task);
  holdLease(state, workerId, taskId, index);
  touch(state, taskId, index);
  return { kind: 'assigned', lease: { taskId, workerId, attempt: task.attempt, epoch: index } };
}

function start(state: CoordinatorState, lease: LeaseRef, index: number): StateEvent[] {
  const task = taskUnder(state, lease);
  if (task === undefined) return [stale(state, lease.taskId)];
  if (task.phase === 'in_progress') return [{ kind: 'started', lease }];
  return tasksSharingEpoch(state, lease).map((other) => {
    other.phase = 'in_progress';
    other.startedAtMs = state.nowMs;
    touch(state, other.spec.id, index);
    return { kind: 'started', lease: { ...lease, taskId: other.spec.id, attempt: other.attempt } };
  });
}

/**
 * Completes a task. The task may still be in the `assigned` phase, because workers send no start report for a proof
 * that finishes quickly.
 */
function complete(
  state: CoordinatorState,
  lease: LeaseRef,
  { proof, publicSignals, provingMs }: ChunkResult,
  stagesMs: StagesMs | undefined,
  index: number,
): StateEvent {
  const task = taskUnder(state, lease);
  if (task === undefined) return stale(state, lease.taskId);
  dropLease(state, task);
  addCredit(state, lease.workerId, 1);
  task.phase = 'completed';
  task.startedAtMs ??= task.assignedAtMs;
  task.completedAtMs = state.nowMs;
  task.proof = proof;
  task.publicSignals = publicSignals;
  task.provingMs = provingMs;
  if (stagesMs !== undefined) task.stagesMs = stagesMs;
  task.error = null;
  touch(state, lease.taskId, index);
  return { kind: 'completed', lease, circuitDigest: task.spec.circuitDigest };
}

function expire(state: CoordinatorState, lease: LeaseRef, { code, message }: TaskError, index: number): StateEvent[] {
  const task = taskUnder(state, lease);
  if (task === undefined) return [stale(state, lease.taskId)];
  return endLease(state, task, { code, message, fault: 'worker', retryable: true }, index);
}

function fail(state: CoordinatorState, command: CommandOf<'task_failed'>, index: number): StateEvent[] {
  const { lease, code, message, fault, retryable, badProof } = command;
  const task = taskUnder(state, lease);
  if (task === undefined) return [stale(state, lease.taskId)];
  const events = endLease(state, task, { code, message, fault, retryable }, index, true);
  if (!badProof) return events;
  const standing = ensureStanding(state, identityOf(state, lease.workerId));
  standing.badProofs += 1;
  events.push({ kind: 'bad_proof', workerId: lease.workerId, badProofs: standing.badProofs });
  const isFirstBadProof = standing.badProofs === 1;
  if (isFirstBadProof) {
    const invitation = countBadWorker(state, lease.workerId);
    if (invitation !== undefined) events.push(...quarantine(state, invitation, 'invitation quarantined', index));
  }
  if (standing.badProofs >= BAD_PROOFS_MAX && !standing.quarantined) {
    events.push(
      ...quarantine(state, lease.workerId, 'the worker was quarantined for submitting invalid proofs', index),
    );
  }
  return events;
}

/** Returns a task to the queue as it was before the lease. Its next lease has the same attempt number. */
function requeue(state: CoordinatorState, lease: LeaseRef, reason: typeof PREEMPTED, index: number): StateEvent[] {
  const { taskId } = lease;
  const task = taskUnder(state, lease);
  if (task === undefined) return [stale(state, taskId)];
  const reported = reason === RETURNED;
  if (reported) {
    const worker = state.workers.get(lease.workerId) as Worker;
    worker.draining = true;
    worker.tasksReturned = (worker.tasksReturned ?? 0) + 1;
    addCredit(state, lease.workerId, -1);
  }
  dropLease(state, task);
  task.phase = 'pending';
  task.attempt -= 1;
  task.workerId = null;
  task.epoch = null;
  task.assignedAtMs = null;
  task.startedAtMs = null;
  task.notBeforeMs = state.nowMs;
  task.error = reason;
  touch(state, taskId, index);
  return [
    { kind: 'lease_ended', lease, code: reason.code, reported, ...(reported && { fault: 'infrastructure' }) },
    { kind: 'preempted', taskId },
  ];
}

/** Ends an unfinished task, with or without a lease. It fails if it has `EXPIRED`, and is otherwise cancelled. */
function abandon(state: CoordinatorState, stored: StoredTask, error: TaskError, index: number): StateEvent[] {
  const { taskId, requestId, traceId, attempt } = stored;
  const held = state.tasks.get(taskId);
  const isFinished = held !== undefined && !isLive(held) && held.phase !== 'pending';
  if (isFinished) return [stale(state, taskId)];
  const events: StateEvent[] = [];
  const lease = liveLease(held);
  if (held !== undefined && lease !== undefined) {
    dropLease(state, held);
    events.push({ kind: 'lease_ended', lease, code: error.code, reported: false });
  }
  const task = held ?? newTask({ id: taskId, requestId, ...traceOf(state, traceId) }, NO_RETRY, attempt);
  task.phase = error === EXPIRED ? 'failed' : 'cancelled';
  task.workerId = null;
  task.epoch = null;
  task.notBeforeMs = null;
  task.completedAtMs = state.nowMs;
  task.error = error;
  state.tasks.set(taskId, task);
  touch(state, taskId, index);
  if (error !== EXPIRED) return [...events, { kind: 'cancelled', taskId }];
  return [...events, { kind: 'failed', taskId, attempt: task.attempt, code: error.code }];
}

function adoptOrphan(state: CoordinatorState, command: CommandOf<'task_orphaned'>, index: number): StateEvent[] {
  const { taskId, requestId, traceId, retry, attempt } = command;
  if (state.tasks.has(taskId)) return [{ kind: 'rejected', taskId, reason: 'task_held' }];
  const task = newTask({ id: taskId, requestId, ...traceOf(state, traceId) }, retry, Math.max(1, attempt));
  state.tasks.set(taskId, task);
  touch(state, taskId, index);
  const message = 'the lease exists in the database but not in the replicated state';
  const cause = { code: 'lease_expired', message, fault: 'infrastructure', retryable: true } as const;
  return [settleFailure(task, cause, state)];
}

/**
 * Removes from the outbox the changes up to log index `upto`, which are now in the database. Also removes each affected
 * task from the replicated state, unless the task is still leased.
 */
function prune(state: CoordinatorState, upto: number): StateEvent[] {
  const prunedIndex = Math.min(upto, state.index);
  const evicted: string[] = [];
  for (const [id, changedAt] of state.outbox) {
    if (changedAt > prunedIndex) break;
    state.outbox.delete(id);
    const task = state.tasks.get(id);
    if (task !== undefined && !isLive(task)) {
      state.tasks.delete(id);
      evicted.push(id);
    }
  }
  pruneHistory(state, prunedIndex);
  state.projectedIndex = Math.max(state.projectedIndex, prunedIndex);
  return [{ kind: 'projected', upto: prunedIndex, evicted }];
}

function endLease(state: CoordinatorState, task: Task, cause: Cause, index: number, reported = false): StateEvent[] {
  const lease = liveLease(task);
  if (lease === undefined) return [];
  dropLease(state, task);
  addCredit(state, lease.workerId, -1);
  const message = plainText(cause.message);
  const worker = state.workers.get(lease.workerId);
  const outcome = settleFailure(task, { ...cause, message }, state, worker);
  touch(state, lease.taskId, index);
  return [{ kind: 'lease_ended', lease, code: cause.code, fault: cause.fault, reported }, outcome];
}

function addCredit(state: CoordinatorState, workerId: string, tasks: number): void {
  const worker = state.workers.get(workerId);
  if (worker === undefined || state.version < CREDIT_VERSION) return;
  worker.credit = Math.max(0, Math.min(CREDIT_MAX, (worker.credit ?? 0) + tasks));
}

function endAllLeases(state: CoordinatorState, workerId: string, message: string, index: number): StateEvent[] {
  return tasksOf(state, workerId).flatMap((task) => endLease(state, task, lostLease(message), index));
}

const lostLease = (message: string): Cause => ({
  code: 'lease_expired',
  message,
  fault: 'worker',
  retryable: true,
});

/**
 * Truncates text and replaces control characters with spaces. PostgreSQL rejects text that contains NUL, so one such
 * message would block all later writes of the outbox.
 */
const plainText = (text: string): string => text.slice(0, MESSAGE_CHARS_MAX).replaceAll(/\p{Cc}/gu, ' ');

const NO_RETRY: Task['retry'] = { attemptsMax: 1, backoffBaseMs: 0, backoffCapMs: 0 };

const PREEMPTED = {
  code: 'preempted',
  message: 'the owner held more than its share of the workers while another owner waited; the task will start again',
};

const INPUT_LOST: Cause = {
  code: 'data_corrupt',
  message: "the task's private input is missing from the database or corrupt; submit the task again",
  fault: 'infrastructure',
  retryable: false,
};

const EXPIRED: TaskError = { code: 'deadline_exceeded', message: 'the task was unfinished at its deadline' };

const RETURNED = {
  code: 'shutting_down',
  message: 'the worker is stopping and returned the task, which will start again',
};

const WITHDRAWN = {
  code: 'lease_expired',
  message: 'the task was not sent to the worker, because its owner now has dedicated workers',
};

const traceOf = (state: CoordinatorState, traceId: string | undefined): Pick<TaskSpec, 'traceId'> | undefined =>
  traceId !== undefined && state.version >= TIMINGS_VERSION ? { traceId } : undefined;

function newTask(spec: Task['spec'], retry: Task['retry'], attempt: number): Task {
  return {
    spec,
    retry,
    phase: 'pending',
    attempt,
    workerId: null,
    epoch: null,
    assignedAtMs: null,
    startedAtMs: null,
    completedAtMs: null,
    notBeforeMs: null,
    proof: null,
    publicSignals: null,
    error: null,
  };
}

const stale = (state: CoordinatorState, taskId: string): StateEvent => ({
  kind: 'stale',
  taskId,
  phase: state.tasks.get(taskId)?.phase,
});

/**
 * Records in the outbox that the log entry at `index` changed a task. Any earlier outbox entry for the task is deleted
 * first, so that the outbox stays in log order.
 */
function touch(state: CoordinatorState, taskId: string, index: number): void {
  state.outbox.delete(taskId);
  state.outbox.set(taskId, index);
}

export function holdLease(state: CoordinatorState, workerId: string, taskId: string, epoch: number): void {
  const held = state.leases.get(workerId);
  const chunk = held?.get(epoch);
  if (chunk !== undefined) chunk.add(taskId);
  else state.leases.set(workerId, (held ?? new Map<number, Set<string>>()).set(epoch, new Set([taskId])));
}

function dropLease(state: CoordinatorState, task: Task): void {
  if (task.workerId === null || task.epoch === null) return;
  const held = state.leases.get(task.workerId);
  const chunk = held?.get(task.epoch);
  chunk?.delete(task.spec.id);
  if (chunk?.size === 0) held?.delete(task.epoch);
  if (held?.size === 0) state.leases.delete(task.workerId);
}

interface Cause {
  readonly code: string;
  readonly message: string;
  readonly fault: Fault;
  /**
   * Whether the task may be retried. The state machine does not derive this flag from `code`, because coordinators of
   * different releases could classify the same code differently.
   */
  readonly retryable: boolean;
}

/**
 * Returns the retry delay after attempt number `attempt` has failed. The delay has no jitter, because all nodes must
 * compute the same value.
 */
export function retryDelayMs(rule: RetryRule, attempt: number): number {
  return backoffMs(Math.max(0, attempt - 1), { initialMs: rule.backoffBaseMs, capMs: rule.backoffCapMs });
}

/**
 * Schedules a retry, or fails the task if the error is not retryable or no attempts remain. Every failed attempt ends
 * here, whether the worker reported a failure, the worker was removed, or the lease expired or was orphaned. The caller
 * must already have dropped the lease.
 */
function settleFailure(task: Task, cause: Cause, { nowMs, index }: CoordinatorState, worker?: Worker): StateEvent {
  const taskId = task.spec.id;
  const { attempt } = task;
  const excused = recordFailure(task, cause, index, worker);
  task.epoch = null;
  task.assignedAtMs = null;
  const hasAttemptsLeft = attempt - excused < task.retry.attemptsMax;
  if (cause.retryable && hasAttemptsLeft) {
    task.phase = 'pending';
    task.workerId = null;
    task.startedAtMs = null;
    task.notBeforeMs = claimsUnprovable(cause) ? nowMs : nowMs + retryDelayMs(task.retry, attempt);
    task.error = { code: cause.code, message: cause.message };
    return { kind: 'retry_scheduled', taskId, attempt, notBeforeMs: task.notBeforeMs, code: cause.code };
  }
  task.phase = 'failed';
  task.notBeforeMs = null;
  task.completedAtMs = nowMs;
  task.error = cause.retryable
    ? {
        code: 'attempts_exhausted',
        message: `failed ${attempt} times; last error: ${cause.code}: ${cause.message}`,
      }
    : { code: cause.code, message: cause.message };
  return { kind: 'failed', taskId, attempt, code: task.error.code };
}

/**
 * Adds a failure to the task's history. Returns the number of excused attempts, which do not count towards the attempt
 * limit.
 */
function recordFailure(task: Task, { fault, code }: Cause, index: number, worker: Worker | undefined): number {
  const { workerId, epoch, failures = { excused: 0, recent: [] } } = task;
  const isExcused = fault !== 'worker';
  const excused = Math.min(EXCUSED_ATTEMPTS_MAX, failures.excused + (isExcused ? 1 : 0));
  const others = failures.recent.filter((failure) => failure.workerId !== workerId);
  const holder = worker && { identity: worker.identity, invitation: worker.invitation };
  const failure = {
    workerId,
    ...holder,
    ...(claimsUnprovable({ fault }) && { epoch: epoch ?? 0, index }),
    fault,
    code,
  };
  task.failures = { excused, recent: [...others, failure].slice(-RECENT_FAILURES_MAX) };
  return excused;
}
