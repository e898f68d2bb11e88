/**
 * Converts `tasks` rows to the store's types. Digests become hex strings, other binary columns become plain
 * `Uint8Array`s, and bigint columns become numbers.
 */
import { isTerminal, type TaskStatus, toHex, traceIdOf } from '../../common/index.ts';
import type { TransitionLink } from '../../prover/internal.ts';
import {
  type FailureHistory,
  type Fault,
  type StagesMs,
  type TaskPayload,
  type Timings,
  timingsOf,
} from '../../tasks/index.ts';
import { sql } from '../sql.ts';
import type { Metadata, TreeReference } from './submission-types.ts';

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
  /** The stages of a completed task. Absent, like `provingMs`, if a leader of 1.0.0-rc.4 or earlier finished the task. */
  readonly timingsMs?: Timings;
  /** What a finished task has added to its owner's usage. */
  readonly provingMs?: number;
  readonly requestId: string;
  /** The W3C trace ID of the submission, if it had one. */
  readonly traceId?: string;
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

/** A task without its result, for listings. */
export type TaskSummary = Omit<TaskRow, 'proof' | 'publicSignals' | 'link' | 'timingsMs' | 'provingMs'>;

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
  readonly traceId?: string;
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

const COMMON_COLUMNS = sql`id, owner, circuit_id, circuit_digest, payload, priority, attempt, request_id, created_at,
  batch_id, position, failures, traceparent`;
interface CommonColumns {
  id: string;
  owner: string;
  circuit_id: string;
  circuit_digest: Buffer;
  payload: TaskPayload;
  priority: number;
  attempt: number;
  request_id: string;
  created_at: Date;
  batch_id: string | null;
  position: number | null;
  failures: FailureHistory | null;
  traceparent: string | null;
}

export const READY_COLUMNS = sql`${COMMON_COLUMNS}, group_key, input_bytes`;
export type ReadyColumns = CommonColumns & { group_key: Buffer; input_bytes: number; is_dedicated: boolean };

export const SUMMARY_COLUMNS = sql`${COMMON_COLUMNS}, trees, status, worker_id, error_code, error_message, started_at,
  completed_at, cancel_requested_at, cancel_requested_by, resubmitted_from, metadata`;
export interface SummaryColumns extends CommonColumns {
  trees: TreeReference[] | null;
  status: TaskStatus;
  worker_id: string | null;
  error_code: string | null;
  error_message: string | null;
  started_at: Date | null;
  completed_at: Date | null;
  cancel_requested_at: Date | null;
  cancel_requested_by: string | null;
  resubmitted_from: string | null;
  metadata: Metadata | null;
}

export const TASK_COLUMNS = sql`${SUMMARY_COLUMNS}, proof, public_signals, link, stages_ms, proving_ms`;
export interface TaskColumns extends SummaryColumns {
  proof: Buffer | null;
  public_signals: Buffer | null;
  link: TransitionLink | null;
  stages_ms: StagesMs | null;
  proving_ms: string | null;
}

/** A column for a query on `tasks`: the successors of a failed or cancelled task. OFFSET 0 selects their index. */
export const SUCCESSORS_COLUMN = sql`CASE WHEN status IN ('failed', 'cancelled') THEN ARRAY(
  SELECT id FROM (SELECT id, created_at FROM tasks successor WHERE resubmitted_from = tasks.id OFFSET 0) AS successors
  ORDER BY created_at, id LIMIT 100) END AS resubmitted_as`;
export type SuccessorsColumn = { resubmitted_as: string[] | null };

/**
 * A condition on `tasks`: whether a successor has taken the task's place. With EXISTS, the planner could read all
 * successors, which it expects to be few.
 */
export const IS_REPLACED = sql`(SELECT count(*) > 0 FROM tasks successor WHERE successor.resubmitted_from = tasks.id)`;
/** A condition on `tasks` that excludes an item of a batch once a successor has taken its position. */
export const IS_CURRENT_ITEM = sql`(tasks.status NOT IN ('failed', 'cancelled') OR NOT ${IS_REPLACED})`;

const plainBytes = (value: Buffer | null): Uint8Array | undefined => (value ? new Uint8Array(value) : undefined);

export function lastFaultOf({ failures }: Pick<CommonColumns, 'failures'>): Pick<TaskRow, 'fault'> {
  const last = failures?.recent.at(-1);
  return last ? { fault: last.fault } : {};
}

export function traceOf({ traceparent }: Pick<CommonColumns, 'traceparent'>): Pick<TaskRow, 'traceId'> | undefined {
  const traceId = traceIdOf(traceparent);
  return traceId === undefined ? undefined : { traceId };
}

export const readyTaskOf = (row: ReadyColumns): ReadyTask => ({
  groupKey: toHex(row.group_key),
  inputBytes: row.input_bytes,
  ...commonFieldsOf(row),
  ...(row.is_dedicated && { isDedicated: true }),
  ...(row.failures !== null && { failures: row.failures }),
});

function commonFieldsOf(row: CommonColumns): Omit<ReadyTask, 'groupKey' | 'inputBytes'> {
  return {
    id: row.id,
    owner: row.owner,
    circuitId: row.circuit_id,
    circuitDigest: toHex(row.circuit_digest),
    payload: row.payload,
    priority: row.priority,
    attempt: row.attempt,
    requestId: row.request_id,
    createdAt: row.created_at,
    ...traceOf(row),
    ...(row.batch_id !== null && { batchItem: { batchId: row.batch_id, position: row.position as number } }),
  };
}

export function taskRowOf(row: TaskColumns): TaskRow {
  return {
    proof: plainBytes(row.proof),
    publicSignals: plainBytes(row.public_signals),
    ...taskSummaryOf(row),
    ...(row.link && { link: row.link }),
    ...(row.stages_ms && { timingsMs: timingsOf(row.stages_ms, Number(row.completed_at) - Number(row.created_at)) }),
    ...(row.proving_ms !== null && isTerminal(row.status) && { provingMs: Number(row.proving_ms) }),
  };
}

export function taskSummaryOf(row: SummaryColumns): TaskSummary {
  return {
    status: row.status,
    ...commonFieldsOf(row),
    ...(row.trees && { trees: row.trees }),
    ...(row.metadata && { metadata: row.metadata }),
    workerId: row.worker_id ?? undefined,
    errorCode: row.error_code ?? undefined,
    errorMessage: row.error_message ?? undefined,
    ...(row.status === 'failed' && lastFaultOf(row)),
    startedAt: row.started_at ?? undefined,
    completedAt: row.completed_at ?? undefined,
    cancelRequestedAt: row.cancel_requested_at ?? undefined,
    cancelRequestedBy: row.cancel_requested_by ?? undefined,
    resubmittedFrom: row.resubmitted_from ?? undefined,
  };
}

/** Adds the successors in `row`, if there are any, to `task`. */
export const withSuccessors = <T extends TaskSummary>(task: T, row: SuccessorsColumn): T =>
  Object.assign(task, row.resubmitted_as && { resubmittedAs: row.resubmitted_as });
