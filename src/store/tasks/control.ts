/**
 * Operations on existing tasks: cancellation, deletion, and the operator's listings and event histories.
 *
 * A cancellation request marks the task's row and notifies the leader. The task is cancelled only if the leader commits
 * the cancellation to the Raft log before the task finishes.
 */
import { isTerminal, isUuid, type TaskStatus, ZkraftError } from '../../common/index.ts';
import { auditChanged } from '../audit.ts';
import type { Database } from '../database.ts';
import { param, raw, type Sql, sql } from '../sql.ts';
import { type ListPosition, tasksOfPage } from './lists.ts';
import {
  itemsOf,
  SUCCESSORS_COLUMN,
  selectTasks,
  TASK_COLUMNS,
  type TaskColumns,
  type TaskEvent,
  type TaskRow,
  taskRowOf,
} from './rows.ts';

/** Result of a cancellation request. `finished` means that the task was already in a terminal state. */
export interface CancelOutcome {
  readonly task: TaskRow;
  readonly outcome: 'requested' | 'already_requested' | 'finished';
}

/** Filter for an operator's task listing, which covers all owners and is ordered newest first. */
export interface TaskFilter {
  readonly status?: TaskStatus;
  readonly owner?: string;
  readonly requestId?: string;
  /** The last task of the previous page. Only earlier tasks are listed. */
  readonly before?: ListPosition;
  readonly limit: number;
}

export interface TaskHistory {
  readonly task: TaskRow;
  readonly cancelRequestId: string | undefined;
  /** Events in log order. */
  readonly events: readonly TaskEvent[];
}

/** Maximum attempts to cancel or resubmit a task whose row is being changed concurrently. */
export const TRIES_MAX = 8;

const LIST_MAX = 1_000;
/** Safety limit on the events returned for a task. Attempts are limited, so histories are short and need no paging. */
const EVENTS_MAX = 1_000;

interface EventColumns extends Pick<TaskEvent, 'kind' | 'attempt' | 'code' | 'message'> {
  task_id: string;
  log_index: string;
  at: Date;
  worker_id: string | null;
  request_id: string;
}

/** Returns a condition that holds for the rows of `owner`, or for all rows if `owner` is undefined. */
export function isOwnedBy(owner: string | undefined): Sql {
  const name = param(owner);
  return sql`(${name}::text IS NULL OR owner = ${name})`;
}

/** A request to cancel a task or batch, or to resubmit a task. */
export interface ControlRequest {
  readonly id: string;
  /** Required owner of the task or batch, or undefined for any owner. */
  readonly owner: string | undefined;
  /** The name recorded as the requester. */
  readonly by: string;
  readonly requestId: string;
  /** ID of the caller's API key, for the audit log. */
  readonly keyId?: string | undefined;
}

export class TaskControl {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  async requestCancel({ id, owner, by, requestId, keyId }: ControlRequest): Promise<CancelOutcome | undefined> {
    if (!isUuid(id)) return undefined;
    const isTask = sql`id = ${param(id)} AND ${isOwnedBy(owner)}`;
    const cancel = sql<TaskColumns & { requested: boolean }>`
      WITH requested AS (
        UPDATE tasks SET cancel_requested_at = now(), cancel_requested_by = ${by}, cancel_request_id = ${requestId}
        WHERE ${isTask} AND cancel_requested_at IS NULL AND status IN ('pending', 'assigned', 'in_progress')
        RETURNING ${TASK_COLUMNS}
      ), audited AS (${auditChanged(sql`requested`, { actor: by, requestId, keyId }, 'task.cancel')})
      SELECT true AS requested, * FROM requested
      UNION ALL
      SELECT false AS requested, ${TASK_COLUMNS} FROM tasks WHERE ${isTask} AND NOT EXISTS (SELECT FROM requested)`;
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      const [row] = await this.#database.query('requesting cancellation of a task', cancel);
      if (!row) return undefined;
      const task = taskRowOf(row);
      if (row.requested) return { task, outcome: 'requested' };
      if (isTerminal(task.status)) return { task, outcome: 'finished' };
      if (task.cancel_requested_at === null) continue;
      await this.#database.awaitStandby();
      return { task, outcome: 'already_requested' };
    }
    throw concurrentChangeError();
  }

  /** Deletes a finished task or batch. The schema also deletes its items, inputs, events and idempotency keys. */
  async deleteFinished(owner: string, id: string, requestId: string, keyId?: string): Promise<boolean> {
    if (!isUuid(id)) return false;
    const isTarget = sql`id = ${param(id)} AND owner = ${param(owner)}`;
    const deletion = sql`
      WITH task AS (
        DELETE FROM tasks WHERE ${isTarget} AND batch_id IS NULL AND status IN ('completed', 'failed', 'cancelled')
        RETURNING id
      ), batch AS (
        DELETE FROM batches WHERE ${isTarget} AND status <> 'open' RETURNING id
      ), deleted AS (SELECT id FROM task UNION ALL SELECT id FROM batch)
      ${auditChanged(sql`deleted`, { actor: owner, requestId, keyId }, 'task.delete')}
      RETURNING target`;
    return (await this.#database.query('deleting a task', deletion)).length > 0;
  }

  async listTasks(filter: TaskFilter): Promise<readonly TaskRow[]> {
    const { status, owner, requestId, before, limit } = filter;
    if (!Number.isSafeInteger(limit) || limit < 1 || limit > LIST_MAX) {
      throw new ZkraftError('invalid_request', `limit is ${limit}; it must be 1 to ${LIST_MAX}`, { field: 'limit' });
    }
    const wanted = { status: param(status), before: param(before?.created_at) };
    const ofRequest = sql`request_id = ${param(requestId)}`;
    // OFFSET 0 keeps the other conditions out of the subqueries, so the planner must read the tasks by their request.
    const source =
      requestId === undefined
        ? tasksOfPage({ owner, status, after: before, limit })
        : sql`((SELECT * FROM tasks WHERE ${ofRequest} OFFSET 0) UNION ALL (
            SELECT items.* FROM batches, ${itemsOf(sql`batches.id`)}
            WHERE batches.group_key IS NOT NULL AND batches.${ofRequest} AND items.request_id IS NULL OFFSET 0)) AS tasks`;
    const page = sql`
      SELECT * FROM ${source}
      WHERE (${wanted.status}::text IS NULL OR status = ${wanted.status}) AND ${isOwnedBy(owner)}
        AND (${wanted.before}::timestamptz IS NULL OR (created_at, id) < (${wanted.before}, ${before?.id}::uuid))
      ORDER BY created_at DESC, id DESC LIMIT ${limit}`;
    const list = sql<TaskColumns>`${selectTasks(page)} ORDER BY created_at DESC, id DESC`;
    const rows = await this.#database.query('listing tasks', list);
    return rows.map(taskRowOf);
  }

  async taskHistory(id: string): Promise<TaskHistory | undefined> {
    if (!isUuid(id)) return undefined;
    const operation = 'reading the event history of a task';
    const [row] = await this.#database.query(
      operation,
      sql<TaskColumns & { cancel_request_id: string | null }>`
      SELECT ${TASK_COLUMNS}, ${SUCCESSORS_COLUMN}, cancel_request_id FROM tasks WHERE id = ${id}`,
    );
    if (!row) return undefined;
    const events = await this.#database.query(
      operation,
      sql<EventColumns>`
      SELECT task_id, log_index, kind, at, attempt, worker_id, code, message, request_id FROM task_history
      WHERE task_id = ${id} ORDER BY generation, log_index, kind LIMIT ${raw(EVENTS_MAX)}`,
    );
    return {
      task: taskRowOf(row),
      cancelRequestId: row.cancel_request_id ?? undefined,
      events: events.map(eventOf),
    };
  }
}

/**
 * Creates the error for a submission that duplicates a task or batch whose cancellation is pending. A duplicate
 * submission normally returns the existing task or batch, which in this case would probably produce no proof.
 */
export const cancellationPending = (kind: 'task' | 'batch'): ZkraftError =>
  new ZkraftError('cancellation_pending', `an identical ${kind} is being cancelled`, { remedy: 'retry shortly' });

export const concurrentChangeError = (): ZkraftError =>
  new ZkraftError('database_unavailable', 'the task was repeatedly modified during the request', {
    remedy: 'retry the request',
  });

const eventOf = (row: EventColumns): TaskEvent => ({
  taskId: row.task_id,
  logIndex: Number(row.log_index),
  kind: row.kind,
  atMs: row.at.getTime(),
  attempt: row.attempt,
  workerId: row.worker_id,
  code: row.code,
  message: row.message,
  requestId: row.request_id,
});
