/** The records of the table `tasks`. A task is its columns under their own names, with a few fields derived from them. */
import { isTerminal, type TaskStatus, traceIdOf } from '../../common/index.ts';
import type { TransitionLink } from '../../prover/internal.ts';
import {
  type FailureHistory,
  type Fault,
  type StagesMs,
  type TaskPayload,
  type Timings,
  timingsOf,
} from '../../tasks/index.ts';
import { raw, type Sql, sql } from '../sql.ts';
import type { Metadata, TreeReference } from './submission-types.ts';

type Inheritable = 'payload' | 'group_key' | 'trees' | 'request_id';

/** Returns an expression on `tasks` for a value that an item leaves to its batch. See "Items" in docs/design/store.md. */
export const inherited = (name: Inheritable): Sql =>
  raw(`coalesce(tasks.${name}, (SELECT ${name} FROM batches WHERE batches.id = tasks.batch_id))`);
export const inheritedColumn = (name: Inheritable): Sql => sql`${inherited(name)} AS ${raw(name)}`;

/** Returns a lateral relation `items` with the tasks of a batch. The order makes the planner read them by their batch. */
export const itemsOf = (batchId: Sql): Sql =>
  sql`LATERAL (SELECT * FROM tasks WHERE batch_id = ${batchId} ORDER BY position OFFSET 0) AS items`;

export const HEX_DIGEST_COLUMN = sql`encode(circuit_digest, 'hex') AS circuit_digest`;

const summaryColumns = (
  column: typeof inheritedColumn,
): Sql => sql`id, owner, circuit_id, priority, attempt, created_at,
  batch_id, position, failures, ${column('payload')}, ${column('request_id')}, ${column('trees')}, ${HEX_DIGEST_COLUMN},
  traceparent, status, worker_id, error_code, error_message, started_at, completed_at, cancel_requested_at,
  cancel_requested_by, resubmitted_from, metadata, expires_at, pool`;
export const SUMMARY_COLUMNS = summaryColumns(inheritedColumn);
export interface SummaryColumns {
  readonly id: string;
  readonly owner: string;
  readonly circuit_id: string;
  readonly payload: TaskPayload;
  readonly priority: number;
  readonly expires_at: Date | null;
  readonly pool: string | null;
  readonly attempt: number;
  readonly request_id: string;
  readonly created_at: Date;
  readonly batch_id: string | null;
  /** Zero-based position of the item in its batch. Null exactly if `batch_id` is. */
  readonly position: number | null;
  readonly failures: FailureHistory | null;
  readonly traceparent: string | null;
  /** In hexadecimal. */
  readonly circuit_digest: string;
  readonly trees: readonly TreeReference[] | null;
  readonly status: TaskStatus;
  readonly worker_id: string | null;
  readonly error_code: string | null;
  readonly error_message: string | null;
  readonly started_at: Date | null;
  readonly completed_at: Date | null;
  /**
   * Time of the first cancellation request. The task can still complete or fail until the leader commits the
   * cancellation to the Raft log.
   */
  readonly cancel_requested_at: Date | null;
  readonly cancel_requested_by: string | null;
  /** ID of the failed or cancelled task from which this task was resubmitted. */
  readonly resubmitted_from: string | null;
  /** IDs of the successors of a failed or cancelled task, oldest first. Only lookups and lists add `SUCCESSORS_COLUMN`. */
  readonly resubmitted_as?: string[] | null;
  readonly metadata: Metadata | null;
}

const RESULT_COLUMNS = sql`proof, public_signals, link, stages_ms, proving_ms`;
export const TASK_COLUMNS = sql`${SUMMARY_COLUMNS}, ${RESULT_COLUMNS}`;

/** Selects `TASK_COLUMNS` and `SUCCESSORS_COLUMN` for many tasks. It reads an item's batch once, and not for each value. */
export const selectTasks = (page: Sql) => sql<TaskColumns>`
  SELECT ${summaryColumns((name) => raw(`coalesce(${name}, batch_${name}) AS ${name}`))}, ${RESULT_COLUMNS}, ${SUCCESSORS_COLUMN}
  FROM (${page}) AS tasks LEFT JOIN LATERAL (
    SELECT payload, request_id, trees FROM batches WHERE id = tasks.batch_id OFFSET 0
  ) AS batch (batch_payload, batch_request_id, batch_trees) ON true`;

export interface TaskColumns extends SummaryColumns {
  /** Groth16 proof of a completed task, in the 256-byte encoding of worker.proto. */
  readonly proof: Buffer | null;
  /** Concatenated public signals of a completed task, 32 bytes each. */
  readonly public_signals: Buffer | null;
  /** The roots and leaves that a link of a transition chain publishes. */
  readonly link: TransitionLink | null;
  readonly stages_ms: StagesMs | null;
  readonly proving_ms: string | null;
}

/** A task without its result, for listings. */
export interface TaskSummary extends SummaryColumns {
  /**
   * The private input. Only `find`, `waitTerminal`, `list` and `batchResults` return it, and they omit an input that is
   * erased, cannot be decrypted or exceeds about 2 KB. Of a completed task's input, only its kind's remainder is left.
   */
  readonly input?: Uint8Array;
  /** Cause of the last attempt's failure, for a failed task. */
  readonly fault: Fault | undefined;
}

export interface TaskRow extends TaskSummary, TaskColumns {
  /** The W3C trace ID of the submission, if it had one. */
  readonly trace_id: string | undefined;
  /** The stages of a completed task. Absent, like the usage, if a leader of 1.0.0-rc.4 or earlier finished the task. */
  readonly timings_ms: Timings | undefined;
  /** What a finished task has added to its owner's usage. */
  readonly proving_seconds: number | undefined;
  /** Reason why a pending task waits. Only `find` and `waitTerminal` set this field. */
  readonly waiting_reason?: string;
}

/** Returns the cause of the attempt with which a task has failed. No attempt causes an expiry. */
export const faultOf = (
  row: Pick<SummaryColumns, 'error_code' | 'failures'> & { status: string },
): Fault | undefined =>
  row.status === 'failed' && row.error_code !== 'deadline_exceeded' ? row.failures?.recent.at(-1)?.fault : undefined;

export const secondsOf = (ms: string | null): number | undefined => (ms === null ? undefined : Number(ms) / 1_000);

export const taskRowOf = (row: TaskColumns): TaskRow => ({
  fault: faultOf(row),
  trace_id: traceIdOf(row.traceparent),
  timings_ms: row.stages_ms ? timingsOf(row.stages_ms, Number(row.completed_at) - Number(row.created_at)) : undefined,
  proving_seconds: isTerminal(row.status) ? secondsOf(row.proving_ms) : undefined,
  ...row,
});

export function traceOf({ traceparent }: Pick<SummaryColumns, 'traceparent'>): { traceId: string } | undefined {
  const traceId = traceIdOf(traceparent);
  return traceId === undefined ? undefined : { traceId };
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

/** A column for a query on `tasks`: the successors of a failed or cancelled task. OFFSET 0 selects their index. */
export const SUCCESSORS_COLUMN = sql`CASE WHEN status IN ('failed', 'cancelled') THEN ARRAY(
  SELECT id FROM (SELECT id, created_at FROM tasks successor WHERE resubmitted_from = tasks.id OFFSET 0) AS successors
  ORDER BY created_at, id LIMIT 100) END AS resubmitted_as`;

/**
 * A condition on `tasks`: whether a successor has taken the task's place. With EXISTS, the planner could read all
 * successors, which it expects to be few.
 */
export const IS_REPLACED = sql`(SELECT count(*) > 0 FROM tasks successor WHERE successor.resubmitted_from = tasks.id)`;
/** A condition on `tasks` that excludes an item of a batch once a successor has taken its position. */
export const IS_CURRENT_ITEM = sql`(tasks.status NOT IN ('failed', 'cancelled') OR NOT ${IS_REPLACED})`;
