/**
 * Operations on existing tasks: cancellation, resubmission, deletion, and the operator's listings and event histories.
 *
 * A cancellation request marks the task's row and notifies the leader. The task is cancelled only if the leader commits
 * the cancellation to the Raft log before the task finishes. Finished tasks are immutable, so resubmission inserts a
 * new task with a copy of the input. Unique indexes ensure that repeated resubmissions do not create duplicate tasks.
 * The copy of a link of a transition chain takes the link's position, because a chain is useless with a link missing.
 */
import { randomUUID } from 'node:crypto';
import { ZkraftError } from '../../common/index.ts';
import { requireReady } from '../circuits/versions.ts';
import type { Database, Row } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { AUDIT_BYTES, INPUT_OVERHEAD_BYTES } from '../storage.ts';
import { decryptInput, type EncryptedInput, encryptInput, INPUT_COLUMN } from './inputs.ts';
import { tasksOfPage } from './lists.ts';
import {
  IS_CURRENT_ITEM,
  isTerminal,
  isUuid,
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

export interface ResubmitOptions {
  /** ID of the caller's API key, for the audit log. */
  readonly keyId?: string | undefined;
  /**
   * An admission check that runs only if a new task is needed, and receives the bytes that the task adds to the owner's
   * storage. If the check rejects, the store creates no task.
   */
  readonly admit?: (original: TaskRow, bytes: number) => Promise<void>;
}

/**
 * Result of a resubmission. `duplicate` means that an unfinished or completed replacement already exists. `rejected`
 * means that the task has neither failed nor been cancelled.
 */
export interface ResubmitOutcome {
  /** The new or existing replacement, or the original task if the request was rejected. */
  readonly task: TaskRow;
  readonly outcome: 'created' | 'duplicate' | 'rejected';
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
  /** IDs of the tasks resubmitted from `task`, oldest first. */
  readonly resubmittedAs: readonly string[];
}

/** Maximum attempts to cancel or resubmit a task whose row is being changed concurrently. */
const TRIES_MAX = 8;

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

const RESUBMIT = `
WITH created AS (
INSERT INTO tasks (id, owner, content_hash, fresh, circuit_id, circuit_digest, payload, group_key, trees,
                   priority, request_id, resubmitted_from, link, batch_id, position, input_bytes, storage_bytes, metadata)
SELECT $3, owner, content_hash, fresh, circuit_id, circuit_digest, payload, group_key, trees,
       priority, $4, id, link, CASE WHEN link IS NOT NULL THEN batch_id END, CASE WHEN link IS NOT NULL THEN position END,
       octet_length($7::bytea), storage_bytes, metadata
FROM tasks WHERE id = $1 AND ($2::text IS NULL OR owner = $2) AND status IN ('failed', 'cancelled')
  -- Wait for a concurrent deletion of the chain, which would otherwise cause a foreign key violation.
  AND (link IS NULL OR EXISTS (SELECT FROM batches WHERE batches.id = tasks.batch_id FOR KEY SHARE))
ON CONFLICT DO NOTHING
RETURNING *
), reopened AS (
  -- An identical chain may have been submitted since this one failed, so set fresh to exempt it from deduplication.
  UPDATE batches SET failed = failed - (original.status = 'failed')::int,
    cancelled = cancelled - (original.status = 'cancelled')::int,
    fresh = batches.fresh OR batches.status <> 'open', ended_at = NULL, cancel_requested_at = NULL
  FROM created, tasks original WHERE batches.id = created.batch_id AND original.id = $1
), inputs AS (
  INSERT INTO task_inputs (task_id, owner, ciphertext, remainder) SELECT id, owner, $7::bytea, $8::bytea FROM created
), audited AS (
  INSERT INTO audit (actor, action, target, request_id, detail)
  SELECT $5, 'task.submit', id::text, request_id,
         jsonb_strip_nulls(jsonb_build_object('circuit_id', circuit_id, 'resubmitted_from', resubmitted_from, 'key_id', $6::text))
  FROM created
)
SELECT ${TASK_COLUMNS} FROM created`;

/**
 * Deletes a finished task or batch. Cascading foreign keys also delete its items, inputs, events and idempotency keys.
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

const FIND = `SELECT ${TASK_COLUMNS}, storage_bytes, ${INPUT_COLUMN} FROM tasks
WHERE id = $1 AND ($2::text IS NULL OR owner = $2)`;

/** Finds the item that now holds the position of the link $1. */
const FIND_CURRENT_LINK = `SELECT ${TASK_COLUMNS}, storage_bytes, ${INPUT_COLUMN} FROM tasks
WHERE (batch_id, position) = (SELECT batch_id, position FROM tasks WHERE id = $1) AND ${IS_CURRENT_ITEM}`;

const FIND_RESUBMISSION = `
SELECT ${TASK_COLUMNS}, cancel_requested_at IS NOT NULL AND status <> 'completed' AS is_cancelling FROM tasks
WHERE status NOT IN ('failed', 'cancelled') AND (
  resubmitted_from = $1
  OR (NOT fresh AND (owner, content_hash) = (SELECT owner, content_hash FROM tasks WHERE id = $1 AND NOT fresh)))
ORDER BY created_at LIMIT 1`;

const LIST_MAX = 1_000;
/** Safety limit on the events returned for a task. Attempts are limited, so histories are short and need no paging. */
const EVENTS_MAX = 1_000;

const list = (source: string): string => `SELECT ${TASK_COLUMNS} FROM ${source}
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
  readonly #keyring: Keyring;

  constructor(database: Database, keyring: Keyring) {
    this.#database = database;
    this.#keyring = keyring;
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

  async resubmit(
    { id, owner, by, requestId }: ControlRequest,
    { keyId, admit }: ResubmitOptions = {},
  ): Promise<ResubmitOutcome | undefined> {
    if (!isUuid(id)) return undefined;
    const operation = 'resubmitting a task';
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      let [row] = await this.#database.query(operation, FIND, [id, owner ?? null]);
      if (row?.link) [row] = await this.#database.query(operation, FIND_CURRENT_LINK, [id]);
      if (!row) return undefined;
      const earlier: TaskRow = taskRowOf(row);
      if (earlier.status !== 'failed' && earlier.status !== 'cancelled') {
        if (earlier.id === id.toLowerCase()) return { task: earlier, outcome: 'rejected' };
        if (earlier.cancelRequestedAt && earlier.status !== 'completed') throw cancellationPending('task');
        await this.#database.awaitStandby();
        return { task: earlier, outcome: 'duplicate' };
      }
      const [existing] = await this.#database.query(operation, FIND_RESUBMISSION, [earlier.id]);
      if (existing?.is_cancelling === true) throw cancellationPending('task');
      if (existing) {
        await this.#database.awaitStandby();
        return { task: taskRowOf(existing), outcome: 'duplicate' };
      }
      const newId = randomUUID();
      const { ciphertext, remainder } = await this.#copyInput(row, newId);
      await requireReady(this.#database.runner(operation), earlier.circuitDigest);
      await admit?.(earlier, row.storage_bytes + ciphertext.length + INPUT_OVERHEAD_BYTES + AUDIT_BYTES);
      const values = [earlier.id, owner ?? null, newId, requestId, by, keyId ?? null, ciphertext, remainder];
      const [created] = await this.#database.query(operation, RESUBMIT, values);
      if (created) return { task: taskRowOf(created), outcome: 'created' };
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
      `SELECT ${TASK_COLUMNS}, cancel_request_id FROM tasks WHERE id = $1`,
      [id],
    );
    if (!row) return undefined;
    const events = await this.#database.query(
      operation,
      `SELECT task_id, log_index, kind, at, attempt, worker_id, code, message, request_id FROM task_events
       WHERE task_id = $1 ORDER BY generation, log_index, kind LIMIT ${EVENTS_MAX}`,
      [id],
    );
    const resubmissions = await this.#database.query(
      operation,
      'SELECT id FROM tasks WHERE resubmitted_from = $1 ORDER BY created_at, id LIMIT 100',
      [id],
    );
    return {
      task: taskRowOf(row),
      cancelRequestId: (row.cancel_request_id as string | null) ?? undefined,
      events: events.map(eventOf),
      resubmittedAs: resubmissions.map(({ id: other }) => other as string),
    };
  }

  /** Encrypts the input in `row` for the task `newId`, because a ciphertext is valid for only one task ID. */
  async #copyInput(row: Row, newId: string): Promise<EncryptedInput> {
    const remedy = 'so the task cannot be resubmitted; submit the original request again';
    if (row.ciphertext === null) {
      throw new ZkraftError(
        'task_input_erased',
        `the task's private input was erased after its retention time (server.task_input_retention) or with its stored tree, ${remedy}`,
      );
    }
    const key = await this.#keyring.tasks();
    const input = decryptInput(key, row);
    if (input !== undefined) return encryptInput(key, newId, { payload: row.payload, input });
    await this.#keyring.confirm(key);
    throw new ZkraftError('data_corrupt', `the task's private input is damaged in the database, ${remedy}`);
  }
}

/**
 * Creates the error for a submission that duplicates a task or batch whose cancellation is pending. A duplicate
 * submission normally returns the existing task or batch, which in this case would probably produce no proof.
 */
export const cancellationPending = (kind: 'task' | 'batch'): ZkraftError =>
  new ZkraftError('cancellation_pending', `an identical ${kind} is being cancelled`, { remedy: 'retry shortly' });

const concurrentChangeError = (): ZkraftError =>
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
