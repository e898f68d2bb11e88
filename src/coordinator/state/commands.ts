/**
 * Raft log commands and their encoding: one JSON object per entry, with `kind`, `v` and `nowMs`.
 *
 * JSON is readable during an incident and tolerates unknown fields, and parsing an entry costs far less than syncing
 * the entry to disk. Commands carry every non-deterministic input: the leader's time, IDs, and whether an error is
 * retryable.
 *
 * A node stops on a committed entry that `decodeCommand` rejects, so `Replica` checks every command before proposing it.
 */

import { isRecord, type WorkerLimits } from '../../common/index.ts';
import { FAULTS, type FailureHistory, type Fault, isTaskPayload, type StagesMs } from '../../tasks/index.ts';
import type { Invitation, LeaseRef, RetryRule, TaskSpec, Worker } from './model.ts';

const COMMAND_VERSION = 1;

export interface ChunkItem extends Pick<TaskSpec, 'id' | 'requestId' | 'traceId' | 'payload' | 'inputBytes'> {
  readonly attempt: number;
  readonly failures?: FailureHistory | undefined;
}

/** A verified proof. `proof` and `publicSignals` are in base64. */
export interface ChunkResult extends Pick<LeaseRef, 'taskId' | 'attempt'> {
  readonly proof: string;
  readonly publicSignals: string;
  /** Time that the worker spent on the task, as measured by the leader. Counts towards the owner's usage. */
  readonly provingMs: number;
}

/** A task that need not be in the replicated state. If it is, only `taskId` is used. */
export type StoredTask = {
  readonly taskId: string;
  readonly requestId: string;
  readonly traceId?: string | undefined;
  readonly attempt: number;
};

export type CommandBody =
  | {
      readonly kind: 'worker_added';
      readonly worker: Omit<
        Worker,
        | 'sessionId'
        | 'draining'
        | 'tasksReturned'
        | 'owners'
        | 'pool'
        | 'isPoolOnly'
        | 'processNonce'
        | 'lastEnd'
        | 'credit'
      >;
      /** Leases that the worker claims to hold or has yet to receive. Applying the command expires its other leases. */
      readonly held: readonly LeaseRef[];
      /** Epochs of the assignments all of whose leases count as held. Ignored before `CREDIT_VERSION`. */
      readonly heldEpochs?: readonly number[] | undefined;
      /** Whether the worker presented a certificate from a join. */
      readonly hasJoined?: boolean;
      /** The worker's previous session, if the leader knows that another process opened it. */
      readonly endedSessionId?: number | undefined;
      /** Whether that process shut down while there was no leader to tell. */
      readonly hasStopped?: boolean | undefined;
      readonly processNonce?: string | undefined;
    }
  /** End of a session. `sessionId` is 0 for an ephemeral worker that is not registered. */
  | {
      readonly kind: 'worker_removed';
      readonly workerId: string;
      readonly sessionId: number;
      readonly reason: string;
      /** Whether an ephemeral worker stays joined, because it may not be dead. */
      readonly keepsPlace?: boolean;
      /** Whether an ephemeral worker said that it has shut down. */
      readonly hasLeft?: boolean;
      /** Whether the worker's last heartbeat reported a failed test proof. */
      readonly hasFailedTest?: boolean;
    }
  /** A change in the number of slots that a worker offers. Its leases stay, even if they exceed the new number. */
  | { readonly kind: 'worker_resized'; readonly workerId: string; readonly sessionId: number; readonly slots: number }
  | {
      readonly kind: 'worker_state';
      readonly workerId: string;
      /**
       * The worker's new state. A worker sets `draining` itself, for the rest of its session. The states `drained` and
       * `quarantined` persist even if the worker registers again, and `quarantined` applies to its whole identity. The
       * value `released` clears both, ends an ejection and resets the count of invalid proofs.
       */
      readonly to: 'draining' | 'drained' | 'quarantined' | 'released';
    }
  | {
      readonly kind: 'invitation_created';
      readonly secretHash: string;
      readonly uses: number;
      readonly limits?: WorkerLimits | undefined;
      readonly expiresAtMs: number | null;
      readonly isEphemeral?: boolean | undefined;
      readonly pool?: Invitation['pool'];
    }
  | { readonly kind: 'invitation_cancelled'; readonly secretHash: string }
  | {
      /** Use of an invitation, for a certificate that expires at `expiresAtMs`. */
      readonly kind: 'worker_joined';
      readonly workerId: string;
      readonly keyFingerprint: string;
      readonly secretHash: string;
      readonly expiresAtMs: number;
    }
  | { readonly kind: 'certificate_renewed'; readonly workerId: string; readonly expiresAtMs: number }
  | { readonly kind: 'worker_revoked'; readonly workerId: string }
  | {
      /** Assignment of a chunk: one or more tasks that share a lease epoch and occupy one slot. */
      readonly kind: 'chunk_assigned';
      readonly owner: string;
      readonly isDedicated?: boolean | undefined;
      readonly pool?: string | undefined;
      readonly priority?: number | undefined;
      readonly circuitId: string;
      readonly circuitDigest: string;
      readonly items: readonly ChunkItem[];
      readonly retry: RetryRule;
      readonly workerId: string;
      readonly sessionId: number;
    }
  /** Start of proving, for the task of `lease` and all tasks that were assigned together with that task. */
  | { readonly kind: 'task_started'; readonly lease: LeaseRef }
  /** Completion of one or more tasks of one assignment. Each result produces one event: `completed` or `stale`. */
  | {
      readonly kind: 'task_completed';
      readonly workerId: string;
      readonly epoch: number;
      readonly results: readonly ChunkResult[];
      /** The same for all results. */
      readonly stagesMs?: StagesMs | undefined;
    }
  | {
      readonly kind: 'task_failed';
      readonly lease: LeaseRef;
      readonly code: string;
      readonly message: string;
      readonly fault: Fault;
      readonly retryable: boolean;
      /** Whether the leader rejected the worker's proof as invalid. Each invalid proof counts towards quarantine. */
      readonly badProof: boolean;
    }
  /** Final failure of a leased task whose private input is corrupt or is missing from the database. */
  | { readonly kind: 'input_lost'; readonly lease: LeaseRef }
  | { readonly kind: 'lease_expired'; readonly lease: LeaseRef; readonly code: string; readonly message: string }
  /** Expiry of several leases of one assignment, for the same cause. */
  | {
      readonly kind: 'chunk_expired';
      readonly leases: readonly LeaseRef[];
      readonly code: string;
      readonly message: string;
    }
  /** Return of a task by a worker that is stopping. It uses no attempt, and the worker becomes `draining`. */
  | { readonly kind: 'task_returned'; readonly lease: LeaseRef }
  /**
   * Return of leased tasks to the queue, which uses no attempt. It frees their slot for another owner or, with
   * `isWithdrawn`, keeps them from a shared worker because their owner has just been given dedicated workers.
   */
  | { readonly kind: 'tasks_preempted'; readonly leases: readonly LeaseRef[]; readonly isWithdrawn?: boolean }
  | ({ readonly kind: 'task_cancelled'; readonly reason: string } & StoredTask)
  /** End of unfinished tasks whose deadlines have passed on the database's clock. */
  | { readonly kind: 'tasks_expired'; readonly tasks: readonly StoredTask[] }
  | {
      /** Expiry of a lease that exists in the database but not in the replicated state. */
      readonly kind: 'task_orphaned';
      readonly taskId: string;
      readonly requestId: string;
      readonly traceId?: string | undefined;
      readonly retry: RetryRule;
      readonly attempt: number;
    }
  | { readonly kind: 'projected'; readonly upto: number }
  /** Request to write every task in the replicated state to the database again, after a restore from a backup. */
  | { readonly kind: 'outbox_refilled' }
  /** Upgrade of the replicated state to version `to`, which all coordinators support. */
  | { readonly kind: 'version_raised'; readonly to: number };

export type Command = CommandBody & { readonly nowMs: number };
export type CommandKind = CommandBody['kind'];

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true });

export function encodeCommand(body: CommandBody, nowMs: number): Uint8Array {
  return encoder.encode(JSON.stringify({ v: COMMAND_VERSION, nowMs, ...body }));
}

/** Decodes an entry, or returns undefined if it is not a well-formed command. Never throws. */
export function decodeCommand(data: Uint8Array): Command | undefined {
  let json: unknown;
  try {
    json = JSON.parse(decoder.decode(data));
  } catch {
    return undefined;
  }
  return isRecord(json) && json.v === COMMAND_VERSION && isWellFormed(json, json.nowMs)
    ? (json as unknown as Command)
    : undefined;
}

/** Returns whether `decodeCommand` accepts the encoding of a command. */
export function isWellFormed(body: Fields, nowMs: unknown): boolean {
  const { kind } = body;
  return isCount(nowMs) && isString(kind) && Object.hasOwn(CHECKS, kind) && CHECKS[kind as CommandKind](body);
}

type Fields = Readonly<Record<string, unknown>>;

const isString = (value: unknown): value is string => typeof value === 'string';
const isCount = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0;
const isStringArray = (value: unknown): boolean => Array.isArray(value) && value.every(isString);

const isLease = (value: unknown): boolean =>
  isRecord(value) &&
  isString(value.taskId) &&
  isString(value.workerId) &&
  isCount(value.attempt) &&
  isCount(value.epoch);

const isLeases = (value: unknown): boolean => Array.isArray(value) && value.every(isLease);

const isStoredTask = (value: unknown): boolean =>
  isRecord(value) &&
  isString(value.taskId) &&
  isString(value.requestId) &&
  (value.traceId === undefined || isString(value.traceId)) &&
  isCount(value.attempt);

const isFault = (value: unknown): boolean => FAULTS.some((fault) => fault === value);

const isFailure = (value: unknown): boolean =>
  isRecord(value) &&
  (value.workerId === null || isString(value.workerId)) &&
  isFault(value.fault) &&
  isString(value.code);

const isFailureHistory = (value: unknown): boolean =>
  isRecord(value) && isCount(value.excused) && Array.isArray(value.recent) && value.recent.every(isFailure);

const isChunkItem = (value: unknown): boolean =>
  isRecord(value) &&
  isString(value.id) &&
  isString(value.requestId) &&
  isString(value.traceId ?? '') &&
  isTaskPayload(value.payload) &&
  isCount(value.inputBytes) &&
  (value.failures === undefined || isFailureHistory(value.failures)) &&
  isCount(value.attempt);

const isChunkResult = (value: unknown): boolean =>
  isRecord(value) &&
  isString(value.taskId) &&
  isCount(value.attempt) &&
  isString(value.proof) &&
  isString(value.publicSignals) &&
  isCount(value.provingMs);

const isRule = (value: unknown): boolean =>
  isRecord(value) && isCount(value.attemptsMax) && isCount(value.backoffBaseMs) && isCount(value.backoffCapMs);

const isLimits = (value: unknown): boolean =>
  isRecord(value) &&
  isStringArray(value.owners ?? []) &&
  isString(value.pool ?? '') &&
  isCount(value.slots ?? 1) &&
  value.slots !== 0;

const isPool = (value: unknown): boolean =>
  isRecord(value) && isString(value.name) && [value.slots, value.memoryBytes, value.workersMax].every(isCount);

const WORKER_STATES: readonly unknown[] = ['draining', 'drained', 'quarantined', 'released'];

const CHECKS: Readonly<Record<CommandKind, (fields: Fields) => boolean>> = {
  worker_added: ({ worker, held, heldEpochs = [], processNonce = '' }) =>
    isString(processNonce) &&
    isRecord(worker) &&
    isString(worker.id) &&
    isString(worker.identity) &&
    isString(worker.invitation) &&
    isCount(worker.slots) &&
    isCount(worker.memoryBytes) &&
    isCount(worker.protocol) &&
    isString(worker.softwareVersion) &&
    isStringArray(worker.backends) &&
    isString(worker.kernel ?? '') &&
    isStringArray(worker.cachedCircuits) &&
    isString(worker.host) &&
    isString(worker.keyHash) &&
    isCount(worker.chunkMax) &&
    isStringArray(worker.taskKinds) &&
    isLeases(held) &&
    Array.isArray(heldEpochs) &&
    heldEpochs.every(isCount),
  worker_removed: ({ workerId, sessionId, reason }) => isString(workerId) && isCount(sessionId) && isString(reason),
  worker_resized: ({ workerId, sessionId, slots }) =>
    isString(workerId) && isCount(sessionId) && isCount(slots) && slots !== 0,
  worker_state: ({ workerId, to }) => isString(workerId) && WORKER_STATES.includes(to),
  invitation_created: ({ secretHash, uses, expiresAtMs, limits = {}, pool }) =>
    isString(secretHash) &&
    isLimits(limits) &&
    (pool === undefined || isPool(pool)) &&
    isCount(uses) &&
    (expiresAtMs === null || isCount(expiresAtMs)),
  invitation_cancelled: ({ secretHash }) => isString(secretHash),
  worker_joined: ({ workerId, keyFingerprint, secretHash, expiresAtMs }) =>
    isString(workerId) && isString(keyFingerprint) && isString(secretHash) && isCount(expiresAtMs),
  certificate_renewed: ({ workerId, expiresAtMs }) => isString(workerId) && isCount(expiresAtMs),
  worker_revoked: ({ workerId }) => isString(workerId),
  chunk_assigned: ({
    owner,
    isDedicated = false,
    pool = '',
    priority = 0,
    circuitId,
    circuitDigest,
    items,
    retry,
    workerId,
    sessionId,
  }) =>
    isString(owner) &&
    typeof isDedicated === 'boolean' &&
    isString(pool) &&
    isCount(priority) &&
    isString(circuitId) &&
    isString(circuitDigest) &&
    Array.isArray(items) &&
    items.length > 0 &&
    items.every(isChunkItem) &&
    isRule(retry) &&
    isString(workerId) &&
    isCount(sessionId),
  task_started: ({ lease }) => isLease(lease),
  task_completed: ({ workerId, epoch, results, stagesMs = [] }) =>
    isString(workerId) &&
    isCount(epoch) &&
    Array.isArray(results) &&
    results.every(isChunkResult) &&
    Array.isArray(stagesMs) &&
    stagesMs.every(isCount),
  task_failed: ({ lease, code, message, fault, retryable, badProof }) =>
    isFault(fault) &&
    isLease(lease) &&
    isString(code) &&
    isString(message) &&
    typeof retryable === 'boolean' &&
    typeof badProof === 'boolean',
  task_returned: ({ lease }) => isLease(lease),
  input_lost: ({ lease }) => isLease(lease),
  lease_expired: ({ lease, code, message }) => isLease(lease) && isString(code) && isString(message),
  chunk_expired: ({ leases, code, message }) => isLeases(leases) && isString(code) && isString(message),
  tasks_preempted: ({ leases }) => isLeases(leases),
  task_cancelled: (fields) => isStoredTask(fields) && isString(fields.reason),
  tasks_expired: ({ tasks }) => Array.isArray(tasks) && tasks.every(isStoredTask),
  task_orphaned: (fields) => isStoredTask(fields) && isRule(fields.retry),
  projected: ({ upto }) => isCount(upto),
  outbox_refilled: () => true,
  version_raised: ({ to }) => isCount(to),
};
