/**
 * Converts `tasks` rows to the store's types. Digests become hex strings, other binary columns become plain
 * `Uint8Array`s, and bigint columns become numbers.
 */
import { toHex } from '../../common/index.ts';
import type { TransitionLink } from '../../prover/internal.ts';
import type { FailureHistory, Fault, TaskPayload } from '../../tasks/index.ts';
import type { Row } from '../database.ts';
import type { Metadata } from './metadata.ts';
import type { TreeReference } from './submission-types.ts';
import { waitOf } from './waiting-reasons.ts';

export const TASK_STATUSES = ['pending', 'assigned', 'in_progress', 'completed', 'failed', 'cancelled'] as const;
export type TaskStatus = (typeof TASK_STATUSES)[number];
export const TERMINAL: readonly TaskStatus[] = ['completed', 'failed', 'cancelled'];
export const isTerminal = (status: TaskStatus): boolean => TERMINAL.includes(status);

export interface BatchPosition {
  readonly batchId: string;
  /** Zero-based position of the item in the request. */
  readonly position: number;
}

export interface TaskRow {
  readonly id: string;
  readonly owner: string;
  readonly status: TaskStatus;
  readonly circuitId: string;
  readonly circuitDigest: string;
  readonly payload: TaskPayload;
  /**
   * The private input. Only `find`, `waitTerminal`, `list` and `batchResults` return it, and they omit an input that is
   * erased, cannot be decrypted or exceeds about 2 KB. Of a completed task's input, only its kind's remainder is left.
   */
  readonly input?: Uint8Array;
  readonly trees?: readonly TreeReference[];
  readonly metadata?: Metadata;
  readonly priority: number;
  readonly attempt: number;
  readonly workerId: string | undefined;
  /** Groth16 proof of a completed task, in the 256-byte encoding of worker.proto. */
  readonly proof: Uint8Array | undefined;
  /** Concatenated public signals of a completed task, 32 bytes each. */
  readonly publicSignals: Uint8Array | undefined;
  /** The roots and leaves that a link of a transition chain publishes. */
  readonly link?: TransitionLink;
  readonly errorCode: string | undefined;
  readonly errorMessage: string | undefined;
  /** Cause of the last attempt's failure, for a failed task. */
  readonly fault?: Fault;
  /** Reason why a pending task waits. Only `find` and `waitTerminal` set this field. */
  readonly waitingReason?: string;
  readonly requestId: string;
  readonly createdAt: Date;
  readonly startedAt: Date | undefined;
  readonly completedAt: Date | undefined;
  /**
   * Time of the first cancellation request. The task can still complete or fail until the leader commits the
   * cancellation to the Raft log.
   */
  readonly cancelRequestedAt: Date | undefined;
  readonly cancelRequestedBy: string | undefined;
  /** ID of the failed or cancelled task from which this task was resubmitted. */
  readonly resubmittedFrom: string | undefined;
  /** IDs of the successors of a failed or cancelled task, oldest first. Only lookups and lists set this field. */
  readonly resubmittedAs?: readonly string[];
  readonly batchItem?: BatchPosition;
}

/** A task without its proof and public signals, for listings. */
export type TaskSummary = Omit<TaskRow, 'proof' | 'publicSignals' | 'link'>;

/**
 * The fields that the scheduler needs to lease a task. The input is read later, when the task is sent to a worker.
 */
export interface ReadyTask {
  readonly id: string;
  readonly owner: string;
  readonly circuitId: string;
  readonly circuitDigest: string;
  readonly payload: TaskPayload;
  /** Keyed hash of the owner, circuit and group, in hexadecimal. Tasks with equal keys can share proving work. */
  readonly groupKey: string;
  /** Whether the owner had dedicated workers in the snapshot from which the task was read. */
  readonly isDedicated?: boolean;
  /** Size of the encrypted input. */
  readonly inputBytes: number;
  readonly failures?: FailureHistory | undefined;
  readonly priority: number;
  readonly attempt: number;
  readonly requestId: string;
  readonly createdAt: Date;
  /** The task's batch and position within that batch. Absent for a task outside a batch. */
  readonly batchItem?: BatchPosition;
}

/** An entry in a task's event history. `logIndex` is the index of the Raft log entry that produced the event. */
export interface TaskEvent {
  readonly taskId: string;
  readonly logIndex: number;
  readonly kind: string;
  readonly atMs: number;
  readonly attempt: number;
  readonly workerId: string | null;
  readonly code: string | null;
  readonly message: string | null;
  /** Request ID of the task's submission. */
  readonly requestId: string;
}

const COMMON_COLUMNS =
  'id, owner, circuit_id, circuit_digest, payload, priority, attempt, request_id, created_at, batch_id, position, failures';
export const READY_COLUMNS = `${COMMON_COLUMNS}, group_key, input_bytes`;
export const SUMMARY_COLUMNS = `${COMMON_COLUMNS}, trees, status, worker_id, error_code, error_message, started_at, completed_at, cancel_requested_at, cancel_requested_by, resubmitted_from, metadata`;
export const TASK_COLUMNS = `${SUMMARY_COLUMNS}, proof, public_signals, link`;
/** A column for a query on `tasks`: the successors of a failed or cancelled task. OFFSET 0 selects their index. */
export const SUCCESSORS_COLUMN = `CASE WHEN status IN ('failed', 'cancelled') THEN ARRAY(
  SELECT id FROM (SELECT id, created_at FROM tasks successor WHERE resubmitted_from = tasks.id OFFSET 0) AS successors
  ORDER BY created_at, id LIMIT 100) END AS resubmitted_as`;
/**
 * A condition on `tasks`: whether a successor has taken the task's place. With EXISTS, the planner could read all
 * successors, which it expects to be few.
 */
export const IS_REPLACED = `(SELECT count(*) > 0 FROM tasks successor WHERE successor.resubmitted_from = tasks.id)`;
/** A condition on `tasks` that excludes an item of a batch once a successor has taken its position. */
export const IS_CURRENT_ITEM = `(tasks.status NOT IN ('failed', 'cancelled') OR NOT ${IS_REPLACED})`;

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/i;
export const isUuid = (text: string): boolean => UUID.test(text);

const bytes = (value: unknown): Uint8Array => new Uint8Array(value as Buffer);
export const optional = <T>(value: unknown, read: (value: unknown) => T): T | undefined =>
  value === null || value === undefined ? undefined : read(value);

export const lastFaultOf = ({ failures }: Row): Pick<TaskRow, 'fault'> =>
  failures === null ? {} : { fault: failures.recent.at(-1).fault };

export const readyTaskOf = (row: Row): ReadyTask => ({
  groupKey: toHex(row.group_key as Buffer),
  inputBytes: row.input_bytes,
  ...commonFieldsOf(row),
  ...(row.is_dedicated && { isDedicated: true }),
  ...(row.failures !== null && { failures: row.failures }),
});

function commonFieldsOf(row: Row): Omit<ReadyTask, 'groupKey' | 'inputBytes'> {
  return {
    id: row.id as string,
    owner: row.owner as string,
    circuitId: row.circuit_id as string,
    circuitDigest: toHex(row.circuit_digest as Buffer),
    payload: row.payload,
    priority: row.priority as number,
    attempt: row.attempt as number,
    requestId: row.request_id as string,
    createdAt: row.created_at as Date,
    ...(row.batch_id === null
      ? {}
      : { batchItem: { batchId: row.batch_id as string, position: row.position as number } }),
  };
}

export function taskRowOf(row: Row): TaskRow {
  return {
    proof: optional(row.proof, bytes),
    publicSignals: optional(row.public_signals, bytes),
    ...taskSummaryOf(row),
    ...(row.link && { link: row.link }),
  };
}

export function taskSummaryOf(row: Row): TaskSummary {
  const wait = waitOf(row);
  return {
    status: row.status as TaskStatus,
    ...commonFieldsOf(row),
    ...(row.trees && { trees: row.trees }),
    ...(row.metadata && { metadata: row.metadata }),
    workerId: optional(row.worker_id, String),
    errorCode: optional(row.error_code, String),
    errorMessage: optional(row.error_message, String),
    ...(row.status === 'failed' && lastFaultOf(row)),
    ...(wait && { waitingReason: wait.reason }),
    startedAt: optional(row.started_at, (value) => value as Date),
    completedAt: optional(row.completed_at, (value) => value as Date),
    cancelRequestedAt: optional(row.cancel_requested_at, (value) => value as Date),
    cancelRequestedBy: optional(row.cancel_requested_by, String),
    resubmittedFrom: optional(row.resubmitted_from, String),
    ...(row.resubmitted_as && { resubmittedAs: row.resubmitted_as }),
  };
}
