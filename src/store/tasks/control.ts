/**
 * Operations on existing tasks: cancellation, deletion, and the operator's listings and event histories.
 *
 * A cancellation request marks the task's row and notifies the leader. The task is cancelled only if the leader commits
 * the cancellation to the Raft log before the task finishes.
 */
import { ZkraftError } from '../../common/index.ts';
import type { Database, Row } from '../database.ts';
import { tasksOfPage } from './lists.ts';
import {
  isTerminal,
  isUuid,
  SUCCESSORS_COLUMN,
  TASK_COLUMNS,
  type TaskEvent,
  type TaskRow,
  type TaskStatus,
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
  readonly before?: { readonly createdAt: Date; readonly id: string };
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

const CANCEL = `
WITH requested AS (
  UPDATE tasks SET cancel_requested_at = now(), cancel_requested_by = $3, cancel_request_id = $4
  WHERE id = $1 AND ($2::text IS NULL OR owner = $2) AND cancel_requested_at IS NULL
    AND status IN ('pending', 'assigned', 'in_progress')
  RETURNING ${TASK_COLUMNS}
)
SELECT true AS requested, ${TASK_COLUMNS} FROM requested
UNION ALL
SELECT false AS requested, ${TASK_COLUMNS} FROM tasks
WHERE id = $1 AND ($2::text IS NULL OR owner = $2) AND NOT EXISTS (SELECT FROM requested)`;

/**
 * Deletes a finished task or batch. Foreign keys and a trigger also delete its items, inputs, events and idempotency keys.
 */
const DELETE = `
WITH task AS (
  DELETE FROM tasks WHERE id = $1 AND owner = $2 AND batch_id IS NULL AND status IN ('completed', 'failed', 'cancelled')
  RETURNING id
), batch AS (
  DELETE FROM batches WHERE id = $1 AND owner = $2 AND status <> 'open' RETURNING id
)
INSERT INTO audit (actor, action, target, request_id, detail)
SELECT $2, 'task.delete', id::text, $3, jsonb_strip_nulls(jsonb_build_object('key_id', $4::text))
FROM (SELECT id FROM task UNION ALL SELECT id FROM batch) AS deleted
RETURNING target`;

const LIST_MAX = 1_000;
/** Safety limit on the events returned for a task. Attempts are limited, so histories are short and need no paging. */
const EVENTS_MAX = 1_000;

const list = (source: string): string => `SELECT ${TASK_COLUMNS}, ${SUCCESSORS_COLUMN} FROM ${source}
WHERE ($2::text IS NULL OR status = $2) AND ($3::text IS NULL OR owner = $3) AND ($4::text IS NULL OR request_id = $4)
  AND ($5::timestamptz IS NULL OR (created_at, id) < ($5, $6::uuid))
ORDER BY created_at DESC, id DESC LIMIT $1`;

/** A request to cancel a task or batch, or to resubmit a task. */
export interface ControlRequest {
  readonly id: string;
  /** Required owner of the task or batch, or undefined for any owner. */
  readonly owner: string | undefined;
  /** The name recorded as the requester. */
  readonly by: string;
  readonly requestId: string;
}

export class TaskControl {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  async requestCancel({ id, owner, by, requestId }: ControlRequest): Promise<CancelOutcome | undefined> {
    if (!isUuid(id)) return undefined;
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      const operation = 'requesting cancellation of a task';
      const [row] = await this.#database.query(operation, CANCEL, [id, owner ?? null, by, requestId]);
      if (!row) return undefined;
      const task = taskRowOf(row);
      if (row.requested === true) return { task, outcome: 'requested' };
      if (isTerminal(task.status)) return { task, outcome: 'finished' };
      if (task.cancelRequestedAt === undefined) continue;
      await this.#database.awaitStandby();
      return { task, outcome: 'already_requested' };
    }
    throw concurrentChangeError();
  }

  async deleteFinished(owner: string, id: string, requestId: string, keyId?: string): Promise<boolean> {
    if (!isUuid(id)) return false;
    return (await this.#database.query('deleting a task', DELETE, [id, owner, requestId, keyId ?? null])).length > 0;
  }

  async listTasks(filter: TaskFilter): Promise<readonly TaskRow[]> {
    const { status, owner, requestId, before, limit } = filter;
    if (!Number.isSafeInteger(limit) || limit < 1 || limit > LIST_MAX) {
      throw new ZkraftError('invalid_request', `limit is ${limit}; it must be 1 to ${LIST_MAX}`, { field: 'limit' });
    }
    const values: unknown[] = [limit, status, owner, requestId, before?.createdAt, before?.id];
    // OFFSET 0 keeps the other conditions out of the subquery, so the planner must read the tasks by their request.
    const source =
      requestId === undefined
        ? tasksOfPage({ owner, status, after: before, limit }, values)
        : '(SELECT * FROM tasks WHERE request_id = $4 OFFSET 0) AS tasks';
    return (await this.#database.query('listing tasks', list(source), values)).map(taskRowOf);
  }

  async taskHistory(id: string): Promise<TaskHistory | undefined> {
    if (!isUuid(id)) return undefined;
    const operation = 'reading the event history of a task';
    const [row] = await this.#database.query(
      operation,
      `SELECT ${TASK_COLUMNS}, ${SUCCESSORS_COLUMN}, cancel_request_id FROM tasks WHERE id = $1`,
      [id],
    );
    if (!row) return undefined;
    const events = await this.#database.query(
      operation,
      `SELECT task_id, log_index, kind, at, attempt, worker_id, code, message, request_id FROM task_events
       WHERE task_id = $1 ORDER BY generation, log_index, kind LIMIT ${EVENTS_MAX}`,
      [id],
    );
    return {
      task: taskRowOf(row),
      cancelRequestId: (row.cancel_request_id as string | null) ?? undefined,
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

const eventOf = (row: Row): TaskEvent => ({
  taskId: row.task_id as string,
  logIndex: Number(row.log_index),
  kind: row.kind as string,
  atMs: (row.at as Date).getTime(),
  attempt: row.attempt as number,
  workerId: row.worker_id as string | null,
  code: row.code as string | null,
  message: row.message as string | null,
  requestId: row.request_id as string,
});
