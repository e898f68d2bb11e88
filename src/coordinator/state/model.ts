/**
 * The replicated state: workers, live leases, and changes that are not yet in the database.
 *
 * The state is deliberately small. A task enters the state when the task is leased or cancelled, or when the leader
 * finds that the task is leased only in the database. The task is evicted once it has no live lease and its last change
 * is in PostgreSQL. Binary fields are base64 strings, so commands and snapshots are plain JSON. Times are milliseconds
 * since the Unix epoch on the leader's clock, which can step backwards.
 */
import type { TaskStatus, WorkerLimits, WorkerPool } from '../../common/index.ts';
import type { FailureHistory, Fault, StagesMs, TaskPayload } from '../../tasks/index.ts';

/** State version of a new cluster, and the lowest that this release reads. See versions.ts. */
export const FIRST_STATE_VERSION = 3;

/**
 * A worker's right to prove one task. `epoch` is the index of the log entry that granted the lease. The tasks of a
 * chunk (tasks assigned together) share an epoch, but each task completes, fails or expires individually.
 */
export interface LeaseRef {
  readonly taskId: string;
  readonly workerId: string;
  readonly attempt: number;
  readonly epoch: number;
}

/**
 * The statement to prove. It contains everything that a new leader needs to resend the task, except the private input.
 */
export interface TaskSpec {
  readonly id: string;
  readonly requestId: string;
  /** The W3C trace ID of the submission, if it had one. */
  readonly traceId?: string | undefined;
  readonly owner: string;
  /** Whether the owner had dedicated workers when the scheduler read the task. */
  readonly isDedicated?: boolean | undefined;
  /** The pool whose workers alone may receive the task. */
  readonly pool?: string | undefined;
  /** The priority of the assignment's first task, unless it is 0. */
  readonly priority?: number | undefined;
  readonly circuitId: string;
  /** Hex digest of the circuit's manifest. */
  readonly circuitDigest: string;
  readonly payload: TaskPayload;
  /** Size of the encrypted private input. */
  readonly inputBytes: number;
}

/** The IDs by which a task's log lines are found. */
export type TaskIds = Pick<TaskSpec, 'id' | 'requestId' | 'traceId'>;

/** Returns the log fields that identify a task. */
export const logFieldsOf = ({ id, requestId, traceId }: Pick<TaskIds, 'id'> & Partial<TaskIds>) => ({
  request_id: requestId,
  task_id: id,
  trace_id: traceId,
});

/** Returns whether two tasks can share a log line. A client can give several requests the same ID. */
export const isSameRequest = (a: TaskIds, b: TaskIds | undefined): boolean =>
  a.requestId === b?.requestId && a.traceId === b.traceId;

/** Like `logFieldsOf`, for a task that may be in the state. */
export const logFieldsIn = (state: CoordinatorState, id: string): ReturnType<typeof logFieldsOf> =>
  logFieldsOf(state.tasks.get(id)?.spec ?? { id });

/** Retry limits, fixed by the leader when it leases the task. */
export interface RetryRule {
  readonly attemptsMax: number;
  readonly backoffBaseMs: number;
  readonly backoffCapMs: number;
}

export type TaskPhase = TaskStatus;

export interface TaskError {
  readonly code: string;
  readonly message: string;
}

export interface Task {
  /**
   * The task's specification. Contains only its IDs if the task entered the state without a lease, through
   * `task_cancelled`, `tasks_expired` or `task_orphaned`.
   */
  readonly spec: TaskSpec | TaskIds;
  readonly retry: RetryRule;
  phase: TaskPhase;
  attempt: number;
  /**
   * ID of the worker that holds the lease, or that held the last lease of a completed or failed task. Null if the task
   * is pending or cancelled, or if its last lease existed only in the database.
   */
  workerId: string | null;
  /** The pool of the worker that got the last lease. The worker may be gone when the accounts are written. */
  workerPool?: string;
  epoch: number | null;
  assignedAtMs: number | null;
  startedAtMs: number | null;
  completedAtMs: number | null;
  /** Earliest time for the next attempt. */
  notBeforeMs: number | null;
  /**
   * `proof` holds 256 bytes and `publicSignals` holds 32 bytes per signal. Both fields are base64-encoded, and are null
   * unless the task is completed.
   */
  proof: string | null;
  publicSignals: string | null;
  /** Proving time of a completed task. */
  provingMs?: number;
  /** The stages of a completed task's last attempt. */
  stagesMs?: StagesMs;
  error: TaskError | null;
  /** The history of failed attempts. Absent if no failed attempt is known. */
  failures?: FailureHistory;
}

/** A task with a live lease. */
export interface LiveTask extends Task {
  readonly spec: TaskSpec;
}

export interface Worker {
  readonly id: string;
  /** The name in the worker's certificate, or without mutual TLS, the worker's ID. It is the key of the standing. */
  readonly identity: string;
  /** What admitted the worker: `invitation:ID`, `certificate:NAME` for the operator's CA, or `token:shared`. */
  readonly invitation: string;
  /** Log index of the worker's latest registration. */
  readonly sessionId: number;
  slots: number;
  /** Memory that the worker offers for keys and running proofs. */
  readonly memoryBytes: number;
  /** Number of the worker protocol that the worker speaks. */
  readonly protocol: number;
  readonly softwareVersion: string;
  readonly backends: readonly string[];
  /** The kernel tier that the worker reported when it registered. */
  readonly kernel?: string | undefined;
  /** Hex manifest digests of the circuits that the worker had cached when it registered. */
  readonly cachedCircuits: readonly string[];
  readonly host: string;
  /** Hex SHA-256 of the key with which the worker registered. */
  readonly keyHash: string;
  /** Maximum number of tasks that the worker accepts in one assignment. */
  readonly chunkMax: number;
  /** Kinds of task that the worker can prove. */
  readonly taskKinds: readonly string[];
  /** The owners that the worker's invitation names. Absent for a shared worker. */
  readonly owners?: readonly string[] | undefined;
  /** The pool that the invitation names, and whether the worker receives only its tasks. */
  pool?: string | undefined;
  readonly isPoolOnly?: boolean | undefined;
  /** Whether the worker has said that it is stopping. Its session then receives no further assignments. */
  draining: boolean;
  /** Number of tasks that the worker has returned because it is stopping. Absent if there are none. */
  tasksReturned?: number;
  /**
   * The number of tasks that the worker may hold beyond the first 980. Each accepted proof adds one, and each lease that
   * the worker fails, loses or returns takes one. Absent until it first changes.
   */
  credit?: number;
  /** The random number, in decimal, of the process that opened the session. */
  readonly processNonce?: string;
  /** The last end of a worker that has returned. */
  lastEnd?: Pick<WorkerEnd, 'state' | 'atMs' | 'tasksRetried'>;
}

/** How a worker's last session ended, and its last known details. See ends.ts. */
export interface WorkerEnd extends Pick<Worker, 'id' | 'host' | 'softwareVersion' | 'backends' | 'kernel' | 'slots'> {
  readonly state: 'dead' | 'stopped';
  /** Time at which the leader ended the session. A dead worker had then been silent for up to a heartbeat timeout. */
  readonly atMs: number;
  /** Number of tasks that went back to the queue because the worker ended. */
  readonly tasksRetried: number;
  /** Whether a dead worker had announced its shutdown. */
  readonly wasStopping?: true;
  /** Whether the worker's last heartbeat reported a failed test proof. */
  readonly hasFailedTest?: true;
}

export type WorkerDeath = Pick<WorkerEnd, 'id' | 'atMs' | 'tasksRetried'>;

/**
 * The invalid proofs and restrictions of an identity. They are stored separately from the `Worker` record,
 * so registering again does not clear them. An operator can also restrict a single worker ID.
 */
export interface WorkerStanding {
  badProofs: number;
  quarantined: boolean;
  /** Whether an operator drained the worker. `Worker.draining`, in contrast, is set by the worker itself. */
  drained: boolean;
}

/** Permission for workers to join. A used-up invitation remains until it expires, so that a join can be repeated. */
export interface Invitation {
  usesLeft: number;
  readonly limits?: WorkerLimits | undefined;
  /** Present if the Helm chart made the invitation. Of several for one pool, the newest describes it. */
  readonly pool?: WorkerPool | undefined;
  /** Null if the invitation lasts until it is cancelled. */
  readonly expiresAtMs: number | null;
  /** Present if a worker that leaves is forgotten, and returns its use. */
  readonly ephemeral?: {
    readonly places: number;
    /** The recent times at which one of its workers sent its first invalid proof. */
    badWorkersAtMs: number[];
  };
}

/** A worker that joined with a token. A certificate from the worker CA is accepted only while it has such a record. */
export interface JoinedWorker {
  /** Hex SHA-256 of the worker's public key. */
  readonly keyFingerprint: string;
  /** The key in `CoordinatorState.invitations` of the invitation that the worker used. */
  readonly secretHash: string;
  readonly limits?: WorkerLimits | undefined;
  /** Latest expiry time of the worker's certificates. */
  expiresAtMs: number;
}

export type JoinRejection = 'unknown' | 'expired' | 'used_up' | 'occupied' | 'quarantined' | 'id_taken' | 'full';

/** One event in a task's history. The state retains the record until it is written to the database. */
export interface HistoryRecord {
  readonly taskId: string;
  readonly requestId: string;
  /** Index of the log entry that caused the event. */
  readonly index: number;
  readonly atMs: number;
  readonly kind: 'assigned' | 'started' | 'completed' | 'retry_scheduled' | 'preempted' | 'failed' | 'cancelled';
  readonly attempt: number;
  /** The lease holder at the time of the event, or null if the task was not leased. */
  readonly workerId: string | null;
  readonly code: string | null;
  readonly message: string | null;
}

export interface CoordinatorState {
  /** State version, which determines the valid commands and rules (versions.ts). */
  version: number;
  /** Index of the last applied entry. */
  index: number;
  /** Timestamp of the last applied command, in milliseconds since the Unix epoch. */
  nowMs: number;
  /** Log index up to which all changes are in the database. */
  projectedIndex: number;
  readonly workers: Map<string, Worker>;
  /** The IDs of the registered workers by identity, derived from `workers`. */
  readonly identities: Map<string, Set<string>>;
  /** The ends of workers that are not registered, by worker ID, oldest first. */
  readonly ends: Map<string, WorkerEnd>;
  /** The last deaths, oldest first, whether or not their workers have returned. */
  readonly deaths: WorkerDeath[];
  readonly standings: Map<string, WorkerStanding>;
  /** Invitations by the hex SHA-256 of their secret. */
  readonly invitations: Map<string, Invitation>;
  /** Workers that joined with a token, by worker ID, whether or not they are registered. */
  readonly joined: Map<string, JoinedWorker>;
  readonly tasks: Map<string, Task>;
  /**
   * Tasks with changes that are not yet in the database. Maps each task ID to the log index of the task's latest
   * change, in ascending index order.
   */
  readonly outbox: Map<string, number>;
  /**
   * Task events that are not yet in the database, oldest first. Every task with a record here also has an entry in
   * `outbox`.
   */
  readonly history: HistoryRecord[];
  /** Index of live leases, derived from `tasks`: the IDs of each assignment's tasks, by worker ID and epoch. */
  readonly leases: Map<string, Map<number, Set<string>>>;
}

export function createState(): CoordinatorState {
  return {
    version: FIRST_STATE_VERSION,
    index: 0,
    nowMs: 0,
    projectedIndex: 0,
    workers: new Map(),
    identities: new Map(),
    ends: new Map(),
    deaths: [],
    standings: new Map(),
    invitations: new Map(),
    joined: new Map(),
    tasks: new Map(),
    outbox: new Map(),
    history: [],
    leases: new Map(),
  };
}

/** Returns whether a worker fault in the task's current attempt would fail the task. */
export const isLastAttempt = ({ attempt, failures, retry }: LiveTask): boolean =>
  attempt - (failures?.excused ?? 0) >= retry.attemptsMax;

export const hasExternalProver = ({ backends }: Pick<Worker, 'backends'>): boolean => backends.includes('command');

export const isLive = (task: Task): task is LiveTask => task.phase === 'assigned' || task.phase === 'in_progress';

/**
 * Counts a worker's occupied slots. Tasks that were assigned together occupy one slot until the last of their leases
 * ends.
 */
export const loadOf = (state: CoordinatorState, workerId: string): number => state.leases.get(workerId)?.size ?? 0;

/**
 * Returns the most assignments that a worker can hold. Beside its slots, it has a spare one that the leader can lend to a
 * waiting owner, unless its invitation limits its tasks or it runs an external prover, where the task would only wait.
 */
export const loadMaxOf = (state: CoordinatorState, worker: Pick<Worker, 'id' | 'slots' | 'backends'>): number =>
  worker.slots + Number(state.joined.get(worker.id)?.limits?.slots === undefined && !hasExternalProver(worker));

/** Adds, replaces or, without `worker`, removes a registration. */
export function setWorker(state: CoordinatorState, workerId: string, worker?: Worker): void {
  const before = identityOf(state, workerId);
  const siblings = state.identities.get(before);
  siblings?.delete(workerId);
  if (siblings?.size === 0) state.identities.delete(before);
  if (worker === undefined) {
    state.workers.delete(workerId);
    return;
  }
  state.workers.set(workerId, worker);
  const workerIds = state.identities.get(worker.identity) ?? new Set<string>();
  workerIds.add(workerId);
  state.identities.set(worker.identity, workerIds);
}

/** Returns the identity of a registered worker. Any other name is taken to be an identity. */
export const identityOf = (state: CoordinatorState, workerId: string): string =>
  state.workers.get(workerId)?.identity ?? workerId;

export const isQuarantined = (
  state: CoordinatorState,
  workerId: string,
  identity = identityOf(state, workerId),
): boolean =>
  state.standings.get(identity)?.quarantined === true || state.standings.get(workerId)?.quarantined === true;

/** Returns whether an operator drained the worker or its whole identity. */
export const isDrained = (state: CoordinatorState, workerId: string): boolean =>
  state.standings.get(workerId)?.drained === true || state.standings.get(identityOf(state, workerId))?.drained === true;

/** Returns whether a caller with this key hash may act as the registered worker. */
export const mayAct = (worker: Worker, keyHash: string): boolean => worker.keyHash === keyHash;

/** Returns whether a worker may receive a task. The owners decide who sees an input, and a pool only narrows that. */
export function mayServe(
  worker: Pick<Worker, 'owners' | 'pool' | 'isPoolOnly'>,
  { owner, isDedicated, pool }: Pick<TaskSpec, 'owner' | 'isDedicated' | 'pool'>,
): boolean {
  const servesPool = pool === undefined ? !worker.isPoolOnly : pool === worker.pool;
  return servesPool && (worker.owners?.includes(owner) ?? !isDedicated);
}

/** Returns the pools whose tasks a worker receives. Undefined stands for the tasks that name none. */
export function poolsOfWorker({ pool, isPoolOnly }: Pick<Worker, 'pool' | 'isPoolOnly'>): (string | undefined)[] {
  return pool === undefined || isPoolOnly ? [pool] : [undefined, pool];
}

/** Returns whether a worker takes no new tasks, because it is shutting down or an operator drained it. */
export const isDraining = (state: CoordinatorState, worker: Worker): boolean =>
  worker.draining || isDrained(state, worker.id);

/** Returns the live lease of a task, if it has one. */
export function liveLease(task: Task | undefined): LeaseRef | undefined {
  if (task === undefined || !isLive(task) || task.workerId === null || task.epoch === null) return undefined;
  return { taskId: task.spec.id, workerId: task.workerId, attempt: task.attempt, epoch: task.epoch };
}

export const slotsUsed = (state: CoordinatorState): number =>
  [...state.workers.keys()].reduce((sum, workerId) => sum + loadOf(state, workerId), 0);

/**
 * Returns the tasks that are still leased under the same assignment as the given lease, that is, with the same worker
 * and epoch.
 */
export function tasksSharingEpoch(
  state: CoordinatorState,
  { workerId, epoch }: Pick<LeaseRef, 'workerId' | 'epoch'>,
): LiveTask[] {
  const tasks: LiveTask[] = [];
  for (const id of state.leases.get(workerId)?.get(epoch) ?? []) tasks.push(state.tasks.get(id) as LiveTask);
  return tasks;
}

/** Returns the tasks that are leased to a worker. */
export const tasksOf = (state: CoordinatorState, workerId: string): LiveTask[] =>
  [...(state.leases.get(workerId)?.keys() ?? [])].flatMap((epoch) => tasksSharingEpoch(state, { workerId, epoch }));

/** Returns the epoch, the first task and the number of tasks that are still leased, for each of a worker's assignments. */
export function assignmentsOf(
  state: CoordinatorState,
  workerId: string,
): { epoch: number; spec: TaskSpec; tasks: number }[] {
  const assignments: ReturnType<typeof assignmentsOf> = [];
  state.leases.get(workerId)?.forEach((ids, epoch) => {
    const first = ids.values().next().value as string;
    assignments.push({ epoch, spec: (state.tasks.get(first) as LiveTask).spec, tasks: ids.size });
  });
  return assignments;
}

/** Returns the tasks that are leased to any worker, in the order of their assignments. */
export const leasedTasks = (state: CoordinatorState): LiveTask[] => [...state.tasks.values()].filter(isLive);

export const sameLease = (a: LeaseRef | undefined, b: LeaseRef): boolean =>
  a !== undefined &&
  a.taskId === b.taskId &&
  a.workerId === b.workerId &&
  a.attempt === b.attempt &&
  a.epoch === b.epoch;

/** Returns the task if `lease` is its live lease. */
export function taskUnder(state: CoordinatorState, lease: LeaseRef): LiveTask | undefined {
  const task = state.tasks.get(lease.taskId);
  return sameLease(liveLease(task), lease) ? (task as LiveTask) : undefined;
}

export type RejectReason =
  | 'task_held'
  | 'unknown_worker'
  | 'worker_draining'
  | 'worker_quarantined'
  | 'owner_not_served'
  | 'no_free_slot'
  | 'bad_attempt'
  | 'chunk_too_large';

/** The effect of an applied command. All nodes compute the same events, but only the leader acts on them. */
export type StateEvent =
  | {
      readonly kind: 'worker_added';
      readonly workerId: string;
      readonly sessionId: number;
      readonly replacedSessionId: number | undefined;
      readonly kept: readonly LeaseRef[];
      /** The end of the replaced session, if it belonged to an earlier process of the worker. */
      readonly end?: WorkerEnd;
    }
  /** A rejected registration: the worker ID is already registered with a different key. */
  | { readonly kind: 'worker_refused'; readonly workerId: string }
  | {
      readonly kind: 'worker_removed';
      readonly workerId: string;
      readonly sessionId: number;
      readonly reason: string;
      /** Absent if the worker was revoked or is quarantined, because its process may still run. */
      readonly end?: WorkerEnd;
    }
  | { readonly kind: 'worker_resized'; readonly workerId: string }
  | { readonly kind: 'worker_changed'; readonly workerId: string; readonly to: string }
  | { readonly kind: 'invitation_created' }
  | { readonly kind: 'join_rejected'; readonly reason: JoinRejection }
  /** A join or renewal, for which the leader may now issue a certificate. */
  | { readonly kind: 'certificate_granted'; readonly workerId: string }
  /** A joined worker was revoked or forgotten, so its certificates are no longer accepted. */
  | { readonly kind: 'worker_revoked'; readonly workerId: string }
  | { readonly kind: 'bad_proof'; readonly workerId: string; readonly badProofs: number }
  | { readonly kind: 'assigned'; readonly lease: LeaseRef }
  | { readonly kind: 'rejected'; readonly taskId: string; readonly reason: RejectReason }
  | { readonly kind: 'started'; readonly lease: LeaseRef }
  | { readonly kind: 'completed'; readonly lease: LeaseRef; readonly circuitDigest: string }
  /** A lease that ended without an accepted proof. The next event gives the outcome for the task. */
  | {
      readonly kind: 'lease_ended';
      readonly lease: LeaseRef;
      readonly code: string;
      /** The kind of fault that ended the lease. Absent if the task was cancelled or preempted, or has expired. */
      readonly fault?: Fault;
      /** Whether the worker's own report ended the lease. If so, the leader need not send the worker a cancellation. */
      readonly reported: boolean;
    }
  | {
      readonly kind: 'retry_scheduled';
      readonly taskId: string;
      readonly attempt: number;
      readonly notBeforeMs: number;
      readonly code: string;
    }
  | { readonly kind: 'failed'; readonly taskId: string; readonly attempt: number; readonly code: string }
  | { readonly kind: 'cancelled'; readonly taskId: string }
  | { readonly kind: 'preempted'; readonly taskId: string }
  /** A command that had no effect because its lease or task had already ended. */
  | { readonly kind: 'stale'; readonly taskId: string; readonly phase: TaskPhase | undefined }
  | { readonly kind: 'projected'; readonly upto: number; readonly evicted: readonly string[] }
  | { readonly kind: 'outbox_refilled'; readonly tasks: number }
  | { readonly kind: 'version_raised'; readonly to: number };
