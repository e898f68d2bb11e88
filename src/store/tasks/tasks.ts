/**
 * Task queries for the gateway: deduplicated inserts, lookups and waiting for results.
 *
 * One atomic statement inserts the task, its input and an audit row, and concurrent submissions are combined into the
 * same statement (insert-batcher.ts). An identical request from the same owner can return an existing task
 * (duplicates.ts). A request with an idempotency key uses its own transaction (idempotency-keys.ts).
 */

import { randomUUID } from 'node:crypto';
import { isTerminal, isUuid, type TaskStatus, TERMINAL_STATUSES, ZkraftError } from '../../common/index.ts';
import { pruneHistory, pruneStep } from '../admin/prune.ts';
import { plainArray } from '../arrays.ts';
import { cutoffTime } from '../clock.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { ReadBatcher } from '../read-batcher.ts';
import { joinSql, onlyRow, param, type Run, type Sql, sql } from '../sql.ts';
import { type CancelOutcome, cancellationPending, type TaskControl, type TaskHistory } from './control.ts';
import { completeFrom, isDeletedTree } from './deletions.ts';
import { duplicateId, type Sharing, sharingOf } from './duplicates.ts';
import { claimKey, findKey, type KeyClaim, rebindKey, rethrowConfirmed } from './idempotency-keys.ts';
import {
  encryptInput,
  eraseInputs,
  groupKeyOf,
  type InputColumns,
  keyedRequestHash,
  SMALL_INPUT_COLUMN,
  withInputs,
} from './inputs.ts';
import { type EncryptedTask, InsertBatcher, insertTasks } from './insert-batcher.ts';
import { type PageQuery, pageBounds, tasksOfPage } from './lists.ts';
import {
  IS_CURRENT_ITEM,
  inherited,
  SUCCESSORS_COLUMN,
  SUMMARY_COLUMNS,
  TASK_COLUMNS,
  type TaskColumns,
  type TaskRow,
  taskRowOf,
} from './rows.ts';
import { type ListPage, type ListQuery, lookAhead, matches, readPage } from './search.ts';
import type { NewTask } from './submission-types.ts';
import type { ResubmitOptions, ResubmitOutcome, TaskSuccessors } from './successors.ts';
import type { TerminalWaiters } from './terminal-waiters.ts';
import { changeTerms, type Deadline, resolveDeadline, type TermsChange } from './terms.ts';
import { PREPARATION_COLUMN, type WaitColumns, waitingColumn, waitOf } from './waiting-reasons.ts';

export interface TaskListQuery extends ListQuery {
  readonly status?: TaskStatus | undefined;
  /** If set, the list contains only the items of this batch, in request order. */
  readonly batchId?: string | undefined;
  /** Whether those include the items that successors have replaced. Other lists always do. */
  readonly withReplaced?: boolean;
  /** Whether to read the proofs, public signals, links, timings and costs. */
  readonly withResults?: boolean;
}

/** The task fields returned on submission. */
export type SubmittedTask = Pick<TaskRow, 'id' | 'owner' | 'status' | 'circuit_id' | 'trees'>;

export interface InsertOutcome {
  readonly task: SubmittedTask;
  /** False if the request duplicated an existing task. */
  readonly created: boolean;
}

/** Size of the results and metadata at which a page of a list ends. One task has up to 128 KiB of public signals. */
const LIST_BYTES_MAX = 512 * 1024;
const SUMMARY_BYTES = sql`coalesce(octet_length(metadata::text), 0) + coalesce(octet_length(error_message), 0)`;
const RESULT_BYTES = sql`${SUMMARY_BYTES} + coalesce(octet_length(public_signals), 0) + coalesce(octet_length(link::text), 0)`;
const COLUMNS_WITHOUT_RESULT = sql`${SUMMARY_COLUMNS},
  NULL AS proof, NULL AS public_signals, NULL AS link, NULL AS stages_ms, NULL AS proving_ms`;
/**
 * Maximum insert attempts. After a conflict with an identical task, the store looks up that task. If that task has
 * failed or been cancelled in the meantime, the store retries the insert.
 */
const TRIES_MAX = 8;

const READ_COLUMNS = sql`${TASK_COLUMNS}, ${SUCCESSORS_COLUMN}, ${SMALL_INPUT_COLUMN},
  ${waitingColumn(sql`status = 'pending'`)}, ${PREPARATION_COLUMN}`;
type ReadColumns = TaskColumns & InputColumns & WaitColumns;
/** Maximum rows per query of the `ReadBatcher`. A row with a proof and an input takes about 2 KB. */
const READ_ROWS_MAX = 256;

const OUTCOME_COLUMNS = sql`id, owner, status, circuit_id, trees`;

const findSame = (owner: string, sharing: Sharing) => sql<SubmittedTask & { is_cancelling: boolean }>`
SELECT ${OUTCOME_COLUMNS}, cancel_requested_at IS NOT NULL AND status <> 'completed' AS is_cancelling FROM tasks
WHERE id = ${duplicateId('tasks', owner, sharing)}`;

/** Reads the tasks of a page, among `ids` if they are given. The task that reaches `bytesMax` is the last. */
function listTasks(owner: string, query: TaskListQuery, ids: readonly string[] | undefined, bytesMax: number) {
  const { status, batchId, after, withReplaced, withResults } = query;
  const { time, id, limit, follows, direction } = pageBounds(query);
  const conditions = [matches(owner, query, { trees: inherited('trees') })];
  if (status !== undefined) conditions.push(sql`status = ${status}`);
  // OFFSET 0 keeps the other conditions out of a subquery, so the planner must read the tasks by their IDs or batch.
  let source: Sql;
  let order = sql`created_at ${direction}, id ${direction}`;
  if (batchId !== undefined) {
    const isListed = withReplaced ? sql`true` : IS_CURRENT_ITEM;
    source = sql`(SELECT * FROM tasks WHERE batch_id = ${batchId} AND ${isListed} OFFSET 0) AS tasks`;
    // A successor has the same position as the item that it replaces.
    order = sql`position, created_at, id`;
    if (after) conditions.push(sql`(${order}) > (SELECT ${order} FROM tasks WHERE id = ${id})`);
  } else {
    source = ids
      ? sql`(SELECT * FROM tasks WHERE id = ANY(${plainArray(ids)}::uuid[]) OFFSET 0) AS tasks`
      : sql`(SELECT * FROM ${tasksOfPage({ ...query, owner })} OFFSET 0) AS tasks`;
    conditions.push(sql`(created_at, id) ${follows} (${time}, ${id})`);
  }
  return sql<TaskColumns & InputColumns & { page_bytes: number }>`
    SELECT ${withResults ? TASK_COLUMNS : COLUMNS_WITHOUT_RESULT}, ${SUCCESSORS_COLUMN}, ${SMALL_INPUT_COLUMN}, page_bytes
    FROM (
      SELECT *, sum(bytes) OVER (ORDER BY ${order} ROWS UNBOUNDED PRECEDING)::int AS page_bytes FROM (
        SELECT *, ${withResults ? RESULT_BYTES : SUMMARY_BYTES} AS bytes FROM ${source}
        WHERE ${joinSql(conditions, ' AND ')} ORDER BY ${order} LIMIT ${limit}) AS page) AS tasks
    WHERE page_bytes - bytes < ${bytesMax} ORDER BY ${order}`;
}

/** Task operations for the gateway. Methods can reject with `database_unavailable` or `overloaded`. */
export class TaskStore {
  readonly #database: Database;
  readonly #keyring: Keyring;
  readonly #batcher: InsertBatcher;
  readonly #reads: ReadBatcher<ReadColumns>;
  readonly #waiters: TerminalWaiters;
  readonly #control: TaskControl;
  readonly #successors: TaskSuccessors;

  constructor(
    database: Database,
    keyring: Keyring,
    waiters: TerminalWaiters,
    control: TaskControl,
    successors: TaskSuccessors,
  ) {
    this.#database = database;
    this.#keyring = keyring;
    this.#batcher = new InsertBatcher(database);
    const read = async (ids: readonly string[]) => {
      const find = sql<ReadColumns>`SELECT ${READ_COLUMNS} FROM tasks WHERE id = ANY(${ids}::uuid[])`;
      const rows = await database.query('finding a task', find);
      return new Map(rows.map((row) => [row.id, row]));
    };
    this.#reads = new ReadBatcher(read, READ_ROWS_MAX);
    this.#waiters = waiters;
    this.#control = control;
    this.#successors = successors;
  }

  /**
   * Inserts a task, or returns its existing duplicate. Can reject with `idempotency_conflict` or
   * `cancellation_pending`.
   */
  async insert(task: NewTask): Promise<InsertOutcome> {
    const dataKey = await this.#keyring.tasks();
    const id = randomUUID();
    const encrypted: EncryptedTask = {
      id,
      task,
      ...encryptInput(dataKey, id, task),
      sharing: sharingOf(dataKey, task),
      groupKey: groupKeyOf(dataKey, task),
    };
    const { owner, idempotencyKey: key } = task;
    const operation = 'inserting a task';
    if (key === undefined) {
      const outcome = await insertOnce(
        encrypted,
        () => this.#batcher.insert(encrypted),
        this.#database.runner(operation),
      );
      if (!outcome.created) await this.#database.awaitStandby();
      return outcome;
    }
    const requestHash = keyedRequestHash(dataKey, owner, task.requestHash ?? task.contentHash);
    const claim: KeyClaim = { owner, key, requestHash, id, column: 'task_id' };
    return this.#database
      .transaction(operation, (run) => insertUnderKey(encrypted, claim, run))
      .catch((error) => rethrowConfirmed(error, this.#keyring, dataKey));
  }

  /** Reads a page of the owner's tasks. The page ends early if its tasks are large. */
  list(owner: string, query: TaskListQuery): Promise<ListPage<TaskRow>> {
    const run = this.#database.runner('listing tasks');
    let bytesLeft = LIST_BYTES_MAX;
    const read = async (page: PageQuery, ids?: readonly string[]): Promise<ListPage<TaskRow>> => {
      const found = await run(listTasks(owner, { ...query, ...page }, ids, bytesLeft));
      const rows = await withInputs(this.#keyring, found, taskRowOf);
      bytesLeft -= found.at(-1)?.page_bytes ?? 0;
      return { rows, next: rows.length === page.limit || bytesLeft <= 0 ? rows.at(-1) : undefined };
    };
    if (query.batchId !== undefined) return lookAhead(query, read);
    const entries = (page: PageQuery) =>
      sql`SELECT id, created_at FROM ${tasksOfPage({ ...page, owner, status: query.status })}`;
    return readPage(run, { name: 'tasks', owner, entries, read }, query);
  }

  /**
   * Returns the time from which a list is complete, if it lacks deleted tasks. Call it after reading the page, so that it
   * sees every deletion that the page has seen.
   */
  async completeFrom(owner: string, query: TaskListQuery): Promise<Date | undefined> {
    // A batch is deleted as a whole.
    if (query.batchId !== undefined) return undefined;
    return await completeFrom(this.#database.runner('looking for deleted tasks'), owner, query);
  }

  /** Returns whether the owner has deleted a tree with this ID. Its tasks can outlive it. */
  async isDeletedTree(owner: string, id: string): Promise<boolean> {
    return isUuid(id) && (await isDeletedTree(this.#database.runner('looking for a deleted tree'), owner, id));
  }

  /**
   * Returns the ID of the task or batch that an idempotency key is bound to, if any. Rejects with
   * `idempotency_conflict` if the key was used for a different request.
   */
  async findByIdempotencyKey(owner: string, key: string, hash: Uint8Array): Promise<string | undefined> {
    const dataKey = await this.#keyring.tasks();
    const requestHash = keyedRequestHash(dataKey, owner, hash);
    const run = this.#database.runner('looking up an idempotency key');
    const id = await findKey({ owner, key, requestHash }, run).catch((error) =>
      rethrowConfirmed(error, this.#keyring, dataKey),
    );
    if (id !== undefined) await this.#database.awaitStandby();
    return id;
  }

  /** Returns the ID of the task or batch that an idempotency key is bound to, whatever its request was. */
  async idOfKey(owner: string, key: string): Promise<string | undefined> {
    const [row] = await this.#database.query(
      'looking up an idempotency key',
      sql<{ id: string }>`
        SELECT coalesce(task_id, batch_id) AS id FROM idempotency_keys WHERE owner = ${owner} AND key = ${key}`,
    );
    if (row !== undefined) await this.#database.awaitStandby();
    return row?.id;
  }

  /** Returns the existing task that `task` duplicates by content, unless that task is being cancelled. */
  async findSameTask(task: NewTask): Promise<SubmittedTask | undefined> {
    if (task.fresh) return undefined;
    const sharing = sharingOf(await this.#keyring.tasks(), task);
    const [same] = await this.#database.query('looking for a duplicate task', findSame(task.owner, sharing));
    if (!same || same.is_cancelling) return undefined;
    await this.#database.awaitStandby();
    return duplicateOutcome(same).task;
  }

  async countPendingOf(owner: string): Promise<number> {
    const count = sql<{ waiting: number }>`
      SELECT coalesce(sum(pending), 0)::int AS waiting FROM task_counts WHERE owner = ${owner}`;
    return onlyRow(await this.#database.query('counting pending tasks', count)).waiting;
  }

  /** Returns the task, or undefined if it does not exist or belongs to another owner. */
  async find(owner: string, id: string): Promise<TaskRow | undefined> {
    if (!isUuid(id)) return undefined;
    // Concurrent calls share one statement.
    const row = await this.#reads.get(id.toLowerCase());
    if (row?.owner !== owner) return undefined;
    const [task] = await withInputs(this.#keyring, [row], foundTaskOf);
    return task;
  }

  /** Returns the time of a deadline. Rejects with `invalid_request` unless it is in the future. */
  resolveDeadline(deadline: Deadline): Promise<Date> {
    return resolveDeadline(this.#database.runner("reading the database's clock"), deadline);
  }

  /** See `changeTerms`. */
  changeTerms(change: TermsChange): Promise<boolean> {
    return changeTerms(this.#database, change);
  }

  /** Records a cancellation request for the leader to process. Returns undefined if the owner has no such task. */
  requestCancel(owner: string, id: string, requestId: string, keyId?: string): Promise<CancelOutcome | undefined> {
    return this.#control.requestCancel({ id, owner, by: owner, requestId, keyId });
  }

  /**
   * Creates a successor of a failed or cancelled task, or of its last successor. The successor of a batch item takes the
   * item's position and reopens the batch. Returns undefined if the owner has no such task. Rejects with
   * `task_input_erased` or `data_corrupt` if the input is no longer available, and with `circuit_suspended` or
   * `circuit_retired` unless the task's circuit version is ready.
   */
  resubmit(
    owner: string,
    id: string,
    requestId: string,
    options?: ResubmitOptions,
  ): Promise<ResubmitOutcome | undefined> {
    return this.#successors.resubmit(owner, id, requestId, options);
  }

  /**
   * Deletes a finished task or batch with its inputs, proofs, events and idempotency keys, and writes an audit row.
   * Returns false, deleting nothing, for an unknown ID, an unfinished task or batch, or an item of a batch.
   */
  deleteFinished(owner: string, id: string, requestId: string, keyId?: string): Promise<boolean> {
    return this.#control.deleteFinished(owner, id, requestId, keyId);
  }

  taskHistory(id: string): Promise<TaskHistory | undefined> {
    return this.#control.taskHistory(id);
  }

  /**
   * Erases a bounded number of inputs whose tasks finished at least `retentionMs` ago. Returns
   * true if more such inputs may remain.
   */
  eraseInputs(retentionMs: number): Promise<boolean> {
    return eraseInputs(this.#database, retentionMs);
  }

  /**
   * Deletes a bounded number of tasks and batches that finished at least `retentionMs` ago, and of owners' audit
   * rows that are as old. Returns true if more may remain.
   */
  async pruneFinished(retentionMs: number): Promise<boolean> {
    const run = this.#database.runner('pruning old tasks');
    const cutoff = await cutoffTime(run, retentionMs);
    const pruned = await pruneStep(run, cutoff);
    return pruned !== undefined;
  }

  /** Deletes some of the operators' audit rows, unusable API keys and daily totals. Returns true if more may remain. */
  pruneHistory(retentionMs: number): Promise<boolean> {
    return pruneHistory(this.#database.runner('pruning the history'), retentionMs);
  }

  /** Waits until the task is terminal or `timeoutMs` elapses, and returns its current row. */
  async waitTerminal(owner: string, id: string, timeoutMs: number, signal?: AbortSignal): Promise<TaskRow | undefined> {
    if (!isUuid(id)) return undefined;
    return this.#waiters.wait(
      id.toLowerCase(),
      timeoutMs,
      () => this.find(owner, id),
      (row) => row === undefined || isTerminal(row.status),
      signal,
    );
  }
}

/**
 * Returns the IDs among `ids` whose waiters should be woken: those of finished tasks and those of all batches. Even an
 * unfinished batch may have new results.
 */
export async function idsToWake(database: Database, ids: readonly string[]): Promise<readonly string[]> {
  const isWanted = sql`id = ANY(${param(ids)}::uuid[])`;
  const poll = sql<{ id: string }>`
    SELECT id FROM tasks WHERE ${isWanted} AND status = ANY(${TERMINAL_STATUSES}) UNION ALL SELECT id FROM batches WHERE ${isWanted}`;
  const rows = await database.query('polling for finished tasks', poll);
  return rows.map((row) => row.id);
}

/** Inserts the task or returns its existing duplicate. `insert` resolves with false if the task is a duplicate. */
async function insertOnce(
  { id, task, sharing }: EncryptedTask,
  insert: () => Promise<boolean>,
  run: Run,
): Promise<InsertOutcome> {
  const { owner, circuitId, trees = null } = task;
  for (let tries = 0; tries < TRIES_MAX; tries++) {
    const isInserted = await insert();
    if (isInserted) return { task: { id, owner, status: 'pending', circuit_id: circuitId, trees }, created: true };
    const [same] = await run(findSame(owner, sharing));
    if (same?.is_cancelling) throw cancellationPending('task');
    if (same) return duplicateOutcome(same);
  }
  throw new ZkraftError(
    'database_unavailable',
    'could not store the task because an identical task was modified concurrently',
    { remedy: 'retry the request' },
  );
}

const foundTaskOf = (row: ReadColumns): TaskRow => ({ waiting_reason: waitOf(row)?.reason, ...taskRowOf(row) });

const duplicateOutcome = ({ id, owner, status, circuit_id, trees }: SubmittedTask): InsertOutcome => ({
  task: { id, owner, status, circuit_id, trees },
  created: false,
});

async function insertUnderKey(task: EncryptedTask, claim: KeyClaim, run: Run): Promise<InsertOutcome> {
  const { id } = task;
  const earlierId = await claimKey(claim, run);
  if (earlierId !== undefined) {
    const [row] = await run(sql<SubmittedTask>`SELECT ${OUTCOME_COLUMNS} FROM tasks WHERE id = ${earlierId}`);
    if (!row)
      throw new ZkraftError('database_unavailable', 'the task for this idempotency key was just deleted', {
        remedy: 'retry the request',
      });
    return duplicateOutcome(row);
  }
  const insert = async (): Promise<boolean> => {
    const insertedIds = await insertTasks([task], run);
    return insertedIds.has(id);
  };
  const outcome = await insertOnce(task, insert, run);
  if (outcome.task.id !== id) await rebindKey(claim, outcome.task.id, run);
  return outcome;
}
