/**
 * Repeats failed and cancelled tasks: one for its owner (resubmission), or any number for the operator (requeue).
 *
 * Finished tasks are immutable, so each gets a successor, which is a new task with a copy of the input. The successor of
 * an item takes the item's position and reopens its batch. See "Successors" in docs/design/store.md.
 */
import { randomUUID } from 'node:crypto';
import { ERROR_TABLE, isUuid, ZkraftError } from '../../common/index.ts';
import { poolNotFound, poolsServing } from '../admin/pools.ts';
import { unnest } from '../arrays.ts';
import { readinessError } from '../circuits/versions.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
import { AUDIT_BYTES, INPUT_OVERHEAD_BYTES } from '../storage.ts';
import { type ControlRequest, cancellationPending, concurrentChangeError, isOwnedBy, TRIES_MAX } from './control.ts';
import { decryptInput, type EncryptedInput, encryptInput, INPUT_COLUMN, type InputColumns } from './inputs.ts';
import { HAS_STATUS_ENTRY, LAST_ID } from './lists.ts';
import {
  HEX_DIGEST_COLUMN,
  IS_REPLACED,
  inherited,
  inheritedColumn,
  TASK_COLUMNS,
  type TaskColumns,
  type TaskRow,
  taskRowOf,
} from './rows.ts';
import { chainHasNoDeadline, changeTerms, isInTime, type Terms } from './terms.ts';

/** The successor has the original's priority, deadline and pool, unless these options give others. */
export interface ResubmitOptions extends Terms {
  /** With null, the successor names no pool. Like any new task, it then gets that of its circuit. */
  readonly pool?: string | null | undefined;
  /** ID of the caller's API key, for the audit log. */
  readonly keyId?: string | undefined;
  /** The request's W3C `traceparent` header. The successor belongs to that trace. */
  readonly traceparent?: string | undefined;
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

/**
 * A task, the failed and cancelled items of a batch, or the tasks that have failed since a time. The last form omits input
 * faults, tasks whose deadlines have passed, and tasks and batches with a cancellation request. It includes circuit faults, because a worker's wrong
 * limits can look like one, and a circuit that is really broken is suspended again.
 */
export type RequeueSelection =
  | { readonly taskId: string }
  | { readonly batchId: string }
  | { readonly since: Date; readonly owner?: string | undefined };

export interface RequeueOptions extends Pick<ControlRequest, 'by' | 'requestId'> {
  /** Reports the outcomes without changing anything. It decrypts no input, so it does not detect damaged ones. */
  readonly isDryRun?: boolean;
}

export interface RequeueOutcome {
  readonly id: string;
  readonly owner: string;
  /** `duplicate` means that the task already has a successor. An error gives the reason why it cannot have one. */
  readonly outcome: 'created' | 'duplicate' | ZkraftError;
}

interface Successor extends EncryptedInput {
  readonly id: string;
  readonly originalId: string;
}

interface InsertOptions
  extends Pick<ControlRequest, 'by' | 'requestId'>,
    Pick<ResubmitOptions, 'keyId' | 'traceparent' | 'priority' | 'expiresAt' | 'pool'> {
  /** Whether to create a successor even if an identical task exists. */
  readonly fresh?: boolean;
  readonly skipsCancelledBatch?: boolean;
}

/** Limits on the rows and the input bytes of one statement. A larger input is inserted alone. */
const STEP_ROWS_MAX = 500;
const STEP_BYTES_MAX = 4 * 2 ** 20;

/** Returns an expression on `tasks` for a term of its successor. A change of a batch does not reach its finished items. */
const termOf = (name: 'priority' | 'expires_at'): Sql =>
  raw(`CASE WHEN batch_id IS NULL OR resubmitted_from IS NOT NULL THEN ${name}
    ELSE (SELECT batches.${name} FROM batches WHERE batches.id = tasks.batch_id) END`);
const KEEPS_DEADLINE = isInTime(termOf('expires_at'));

/** Returns an expression on `tasks` for the pool of its successor. */
const nextPool = (
  given?: string | null,
): Sql => sql`coalesce(${given === undefined ? sql`tasks.pool` : sql`${given}::text`},
  (SELECT pool FROM circuit_pools WHERE owner = tasks.owner AND circuit_id = tasks.circuit_id))`;
const isUsablePool = (pool: Sql): Sql => sql`(${pool} IS NULL OR ${pool} IN (${poolsServing(sql`tasks.owner`)}))`;

/** The ID of the last task in the line of successors that starts with the task `id`. */
const latestId = (id: string): Sql => sql`(
WITH RECURSIVE line AS (
  SELECT id, 0 AS depth FROM tasks WHERE id = ${id}
  UNION ALL
  SELECT newest.id, depth + 1 FROM line, LATERAL (
    SELECT id FROM (SELECT id, created_at FROM tasks WHERE resubmitted_from = line.id OFFSET 0) AS successor
    ORDER BY created_at DESC LIMIT 1) AS newest
)
SELECT id FROM line ORDER BY depth DESC LIMIT 1)`;

type LatestColumns = Pick<CandidateColumns, 'is_in_time' | 'has_pool'> & {
  storage_bytes: number;
  next_pool: string | null;
};
const findLatest = (id: string, owner?: string, pool?: string | null) => sql<TaskColumns & LatestColumns>`
SELECT ${TASK_COLUMNS}, storage_bytes, ${KEEPS_DEADLINE} AS is_in_time, ${nextPool(pool)} AS next_pool,
  ${isUsablePool(nextPool(pool))} AS has_pool
FROM tasks WHERE id = ${latestId(id)} AND ${isOwnedBy(owner)}`;

/** Finds a task's successor or, with `mayJoin`, an identical task that other requests can share. */
const findDuplicate = (id: Sql, mayJoin: boolean) => sql<TaskColumns>`
SELECT ${TASK_COLUMNS} FROM tasks
WHERE status NOT IN ('failed', 'cancelled') AND (
  resubmitted_from = ${id}
  OR (NOT fresh AND (owner, content_hash) = (SELECT owner, content_hash FROM tasks WHERE id = ${id} AND NOT fresh AND ${mayJoin})))
ORDER BY created_at LIMIT 1`;

/** One statement must be able to delete a batch with all its successors, or retention would stop for every owner. */
const isBatchFull = (id: Sql) => sql<{ is_full: boolean }>`
SELECT (SELECT count(*) FROM tasks WHERE batch_id = ${id}) >= 2 * size + 10 AS is_full FROM batches WHERE id = ${id}`;

/** Reads the tasks `ids` in the given order. OFFSET 0 makes the planner use the primary key. */
const readEach = <Row extends object>(ids: readonly string[], columns: Sql<Row>) => sql<Row>`
SELECT found.* FROM unnest(${ids}::uuid[]) WITH ORDINALITY AS given (id, number),
  LATERAL (SELECT ${columns} FROM tasks WHERE id = given.id OFFSET 0) AS found
ORDER BY number`;

const INPUT_COLUMNS = sql<
  InputColumns & Pick<TaskColumns, 'payload'>
>`id, ${inheritedColumn('payload')}, ${INPUT_COLUMN}`;
const CANDIDATE_COLUMNS = sql<CandidateColumns>`id, owner, batch_id, ${HEX_DIGEST_COLUMN}, input_bytes,
  ${KEEPS_DEADLINE} AS is_in_time, ${isUsablePool(nextPool())} AS has_pool, ${IS_REPLACED} AS is_replaced,
  (SELECT ciphertext IS NOT NULL FROM task_inputs WHERE task_id = tasks.id) AS has_input`;
interface CandidateColumns extends Pick<TaskColumns, 'id' | 'owner' | 'batch_id' | 'circuit_digest'> {
  input_bytes: number;
  is_in_time: boolean;
  /** Whether the successor's pool, if it has one, can serve the owner. */
  has_pool: boolean;
  is_replaced: boolean;
  has_input: boolean | null;
}

const findBatch = (id: Sql) => sql<{ owner: string; is_cancelling: boolean; ids: string[] }>`
SELECT owner, status, status = 'open' AND cancel_requested_at IS NOT NULL AS is_cancelling, ARRAY(
  SELECT id FROM (SELECT id, status, created_at FROM tasks WHERE batch_id = ${id} OFFSET 0) AS items
  WHERE items.status IN ('failed', 'cancelled') ORDER BY items.created_at, items.id) AS ids
FROM batches WHERE id = ${id}`;

type ScanPosition = { id: string; created_at: Date | '-infinity' };
type ScanColumns = ScanPosition & { is_selected: boolean | null };
type ScanFilter = { failedSince: Date; createdUntil: Date; owner: string | undefined };

/**
 * Reads the failed tasks that follow `after`, as one range of one index (see lists.ts). The filter is a column instead of
 * a WHERE clause, so that each statement reads a bounded number of rows.
 */
const scanFailed = (after: ScanPosition, filter: ScanFilter) => sql<ScanColumns>`
SELECT id, created_at, completed_at >= ${filter.failedSince} AND owner = coalesce(${filter.owner}, owner)
  AND failures #>> '{recent,-1,fault}' IS DISTINCT FROM 'input' AND cancel_requested_at IS NULL AND ${KEEPS_DEADLINE}
  AND (SELECT cancel_requested_at FROM batches WHERE id = tasks.batch_id) IS NULL AS is_selected
FROM (
  SELECT * FROM tasks
  WHERE (status COLLATE "C", created_at, id) > ('failed', ${after.created_at}::timestamptz, ${after.id}::uuid)
    AND status COLLATE "C" <= 'failed' AND ${HAS_STATUS_ENTRY}
  ORDER BY status COLLATE "C", created_at, id LIMIT (SELECT ${raw(STEP_ROWS_MAX)})) AS tasks
WHERE created_at <= ${filter.createdUntil} ORDER BY created_at, id`;

/** The originals must be single tasks, or items of one batch. Locking several batches could deadlock with the leader. */
function insertion(successors: readonly Successor[], options: InsertOptions) {
  const { by, keyId, priority, expiresAt } = options;
  const pool = nextPool(options.pool);
  // With another deadline or pool, the hash of the content no longer tells who may join the successor.
  const isUnshared = sql`(${options.fresh === true || expiresAt !== undefined} OR ${pool} IS DISTINCT FROM tasks.pool)`;
  const requestId = param(options.requestId);
  const skipsCancelledBatch = param(options.skipsCancelledBatch ?? false);
  const given = unnest('given', {
    original_id: sql`${successors.map(({ originalId }) => originalId)}::uuid[]`,
    new_id: sql`${successors.map(({ id }) => id)}::uuid[]`,
    ciphertext: sql`${successors.map(({ ciphertext }) => ciphertext)}::bytea[]`,
    remainder: sql`${successors.map(({ remainder }) => remainder)}::bytea[]`,
  });
  return sql<{ resubmitted_from: string }>`
WITH given AS (
  SELECT * FROM ${given}
), created AS (
  INSERT INTO tasks (id, owner, content_hash, fresh, circuit_id, circuit_digest, payload, group_key, trees,
                     priority, request_id, resubmitted_from, link, batch_id, position, input_bytes, storage_bytes, metadata,
                     traceparent, expires_at, proof_hash, pool)
  SELECT new_id, owner, content_hash, fresh OR ${isUnshared}, circuit_id, circuit_digest,
         ${inherited('payload')}, ${inherited('group_key')}, ${inherited('trees')},
         coalesce(${priority}, ${termOf('priority')}), ${requestId}, id, link, batch_id, position, octet_length(ciphertext), storage_bytes, metadata,
         ${options.traceparent}::text, ${expiresAt === undefined ? termOf('expires_at') : sql`${expiresAt}::timestamptz`},
         coalesce(proof_hash, CASE WHEN ${isUnshared} AND NOT fresh THEN content_hash END), ${pool}
  FROM given, LATERAL (SELECT * FROM tasks WHERE id = original_id OFFSET 0) AS tasks
  WHERE status IN ('failed', 'cancelled') AND NOT ${IS_REPLACED}
    -- Wait for a concurrent deletion of the batch, which would otherwise leave the successor behind.
    AND (batch_id IS NULL OR (
      SELECT NOT ${skipsCancelledBatch} OR batches.cancel_requested_at IS NULL
      FROM batches WHERE batches.id = tasks.batch_id FOR KEY SHARE))
  -- Concurrent statements wait for each other's rows, so all use the same order.
  ORDER BY id
  ON CONFLICT DO NOTHING
  RETURNING id, owner, circuit_id, resubmitted_from, batch_id
), replaced AS (
  SELECT batch_id, count(*) AS items,
    count(*) FILTER (WHERE (SELECT status FROM tasks WHERE id = created.resubmitted_from) = 'failed') AS failures
  FROM created WHERE batch_id IS NOT NULL GROUP BY batch_id
), reopened AS (
  -- An identical batch may have been submitted since this one failed, so set fresh to exempt it from deduplication.
  UPDATE batches SET failed = failed - failures, cancelled = cancelled - (items - failures),
    fresh = fresh OR status <> 'open', ended_at = NULL,
    cancel_requested_at = CASE WHEN ${skipsCancelledBatch} THEN cancel_requested_at END
  FROM replaced WHERE id = batch_id
), inputs AS (
  INSERT INTO task_inputs (task_id, owner, ciphertext, remainder)
  SELECT id, owner, ciphertext, remainder FROM created JOIN given ON id = new_id
), audited AS (
  INSERT INTO audit (actor, action, target, request_id, detail)
  SELECT ${by}, 'task.submit', id::text, ${requestId}, jsonb_strip_nulls(
    jsonb_build_object('circuit_id', circuit_id, 'resubmitted_from', resubmitted_from, 'key_id', ${keyId}::text))
  FROM created
)
SELECT resubmitted_from FROM created`;
}

export class TaskSuccessors {
  readonly #database: Database;
  readonly #keyring: Keyring;
  readonly #run: Run;

  constructor(database: Database, keyring: Keyring) {
    this.#database = database;
    this.#keyring = keyring;
    this.#run = database.runner('resubmitting tasks');
  }

  /** Returns the last task in the line of successors of the task `id`, which can be that task itself. */
  async latest(id: string): Promise<TaskRow | undefined> {
    const [row] = isUuid(id) ? await this.#run(findLatest(id)) : [];
    return row && taskRowOf(row);
  }

  /** Implements `TaskStore.resubmit`. */
  async resubmit(
    owner: string,
    id: string,
    requestId: string,
    { admit, ...options }: ResubmitOptions = {},
  ): Promise<ResubmitOutcome | undefined> {
    if (!isUuid(id)) return undefined;
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      const [row] = await this.#run(findLatest(id, owner, options.pool));
      if (!row) return undefined;
      const latest = taskRowOf(row);
      const mayJoin = options.expiresAt === undefined && row.is_in_time && row.next_pool === row.pool;
      const [existing] = isUnsuccessful(latest) ? await this.#run(findDuplicate(param(latest.id), mayJoin)) : [row];
      if (existing) {
        const task = taskRowOf(existing);
        if (task.id === id.toLowerCase()) return { task, outcome: 'rejected' };
        if (isCancelling(task)) throw cancellationPending('task');
        const losesPool = options.pool !== undefined && task.pool !== row.next_pool && task.status !== 'completed';
        if (losesPool) throw otherPool(task.id);
        const { keyId, priority = latest.priority } = options;
        await changeTerms(this.#database, {
          id: task.id,
          owner,
          by: owner,
          requestId,
          keyId,
          priority,
          onlyRaises: true,
        });
        await this.#database.awaitStandby();
        return { task, outcome: 'duplicate' };
      }
      if (options.expiresAt === undefined && !row.is_in_time) throw deadlinePassed();
      if (!row.has_pool) throw poolLost();
      if (options.expiresAt && row.link !== null) throw chainHasNoDeadline();
      const [batch] = row.batch_id ? await this.#run(isBatchFull(param(row.batch_id))) : [];
      if (batch?.is_full) {
        const message = 'the items of this batch have already been repeated as often as it has items, plus 10 times';
        throw new ZkraftError('invalid_request', message, { field: 'id', remedy: 'submit the original request again' });
      }
      const { successors, errors } = await this.#copyInputs([latest.id]);
      const error = errors.get(latest.id) ?? (await readinessError(this.#run, latest.circuit_digest));
      if (error) throw error;
      const [{ id: newId, ciphertext }] = successors as [Successor];
      await admit?.(latest, row.storage_bytes + ciphertext.length + INPUT_OVERHEAD_BYTES + AUDIT_BYTES);
      const created = await this.#insert(successors, { by: owner, requestId, ...options });
      const task = created.size > 0 && (await this.latest(newId));
      if (task) return { task, outcome: 'created' };
    }
    throw concurrentChangeError();
  }

  /**
   * Gives each selected task a successor, regardless of quotas, and yields the outcomes of each step, which may be none.
   * Steps commit separately, so the caller can stop at any time and repeat the call. An unknown ID selects nothing.
   */
  async *requeue(selection: RequeueSelection, options: RequeueOptions): AsyncGenerator<readonly RequeueOutcome[]> {
    if ('taskId' in selection) yield* this.#requeueTask(selection.taskId, options);
    else if ('batchId' in selection) yield* this.#requeueBatch(selection.batchId, options);
    else yield* this.#requeueSince(selection.since, selection.owner, options);
    await this.#database.awaitStandby();
  }

  async *#requeueTask(id: string, options: RequeueOptions): AsyncGenerator<RequeueOutcome[]> {
    const task = await this.latest(id);
    if (task === undefined) return;
    const { owner } = task;
    if (isUnsuccessful(task)) yield* this.#requeuePage([task.id], options);
    else if (task.id === id.toLowerCase()) yield [{ id, owner, outcome: notFailed(`the task is ${task.status}`) }];
    else yield [{ id, owner, outcome: isCancelling(task) ? cancellationPending('task') : 'duplicate' }];
  }

  async *#requeueBatch(id: string, options: RequeueOptions): AsyncGenerator<RequeueOutcome[]> {
    const [batch] = await this.#run(findBatch(param(id)));
    if (batch === undefined) return;
    const { owner, ids } = batch;
    if (batch.is_cancelling) {
      const remedy = 'retry when it has finished';
      yield [
        { id, owner, outcome: new ZkraftError('cancellation_pending', 'the batch is being cancelled', { remedy }) },
      ];
      return;
    }
    if (ids.length === 0) yield [{ id, owner, outcome: notFailed('no item of the batch has failed') }];
    while (ids.length > 0) yield* this.#requeuePage(ids.splice(0, STEP_ROWS_MAX), options);
  }

  async *#requeueSince(
    since: Date,
    owner: string | undefined,
    options: RequeueOptions,
  ): AsyncGenerator<RequeueOutcome[]> {
    // Later tasks are excluded, or the scan would never end on a network that fails the successors too.
    const { now } = onlyRow(await this.#run(sql<{ now: Date }>`SELECT now()::timestamptz(3)`));
    const filter = { failedSince: since, createdUntil: now, owner };
    let after: ScanPosition | undefined = { created_at: '-infinity', id: LAST_ID };
    while (after) {
      const rows: ScanColumns[] = await this.#run(scanFailed(after, filter));
      const ids = rows.filter((row) => row.is_selected).map(({ id }) => id);
      yield* this.#requeuePage(ids, { skipsCancelledBatch: true, ...options });
      after = rows[STEP_ROWS_MAX - 1];
    }
  }

  async *#requeuePage(
    ids: readonly string[],
    options: RequeueOptions & InsertOptions,
  ): AsyncGenerator<RequeueOutcome[]> {
    const rows = ids.length === 0 ? [] : await this.#run(readEach(ids, CANDIDATE_COLUMNS));
    const circuitErrors = new Map<string, ZkraftError | undefined>();
    const erased = inputErased();
    const expired = deadlinePassed();
    const unpooled = poolLost();
    const decided: RequeueOutcome[] = [];
    const eligible: CandidateColumns[] = [];
    for (const row of rows) {
      const digest = row.circuit_digest;
      if (!circuitErrors.has(digest)) circuitErrors.set(digest, await readinessError(this.#run, digest));
      const unprovable = row.has_input ? (row.has_pool ? circuitErrors.get(digest) : unpooled) : erased;
      const obstacle = row.is_in_time ? unprovable : expired;
      const outcome = row.is_replaced ? 'duplicate' : obstacle;
      if (outcome || options.isDryRun) decided.push({ id: row.id, owner: row.owner, outcome: outcome ?? 'created' });
      else eligible.push(row);
    }
    yield decided;
    for (const step of stepsOf(eligible)) {
      const { successors, errors } = await this.#copyInputs(step.map(({ id }) => id));
      const created = await this.#insert(successors, { fresh: true, ...options });
      yield step.map(({ id, owner }) => ({
        id,
        owner,
        outcome: created.has(id) ? 'created' : (errors.get(id) ?? 'duplicate'),
      }));
    }
  }

  /** Encrypts each task's input for a new ID, because a ciphertext is valid for only one task. */
  async #copyInputs(ids: readonly string[]): Promise<{ successors: Successor[]; errors: Map<string, ZkraftError> }> {
    const rows = new Map((await this.#run(readEach(ids, INPUT_COLUMNS))).map((row) => [row.id, row]));
    // Tasks with the same creation time are scheduled in the order of their IDs.
    const newIds = ids.map(() => randomUUID()).sort();
    const successors: Successor[] = [];
    const errors = new Map<string, ZkraftError>();
    for (const [i, originalId] of ids.entries()) {
      const row = rows.get(originalId);
      if (!row?.ciphertext) {
        errors.set(originalId, inputErased());
        continue;
      }
      const key = await this.#keyring.tasks();
      const input = decryptInput(key, row);
      if (input === undefined) {
        await this.#keyring.confirm(key);
        errors.set(originalId, inputLost('data_corrupt', 'is damaged in the database'));
        continue;
      }
      const id = newIds[i] as string;
      successors.push({ id, originalId, ...encryptInput(key, id, { payload: row.payload, input }) });
    }
    return { successors, errors };
  }

  /** Returns the IDs of the originals whose successors were inserted. */
  async #insert(successors: readonly Successor[], options: InsertOptions): Promise<Set<string>> {
    const rows = await this.#run(insertion(successors, options));
    return new Set(rows.map((row) => row.resubmitted_from));
  }
}

/** Splits tasks into steps that each fit in one `insertion`, and keeps their order. */
function* stepsOf(rows: readonly CandidateColumns[]): Generator<CandidateColumns[]> {
  let step: CandidateColumns[] = [];
  let bytes = 0;
  for (const row of rows) {
    if (step[0] && (step[0].batch_id !== row.batch_id || bytes + row.input_bytes > STEP_BYTES_MAX)) {
      yield step;
      step = [];
      bytes = 0;
    }
    step.push(row);
    bytes += row.input_bytes;
  }
  if (step.length > 0) yield step;
}

const isUnsuccessful = ({ status }: TaskRow): boolean => status === 'failed' || status === 'cancelled';
const isCancelling = (task: TaskRow): boolean => task.cancel_requested_at !== null && task.status !== 'completed';

const notFailed = (problem: string): ZkraftError =>
  new ZkraftError('task_not_failed', `${problem}; only a failed or cancelled task can be requeued`);

const deadlinePassed = (): ZkraftError =>
  new ZkraftError('deadline_required', "the task's deadline has passed, so a new task cannot keep it", {
    field: 'expires_at',
    remedy: ERROR_TABLE.deadline_required.remedy,
  });

const poolLost = (): ZkraftError =>
  poolNotFound(
    "the new task's pool",
    "as the task's owner, resubmit it with another pool or none (zkraft tasks resubmit --pool or --no-pool), and check the pool of its circuit",
  );

const otherPool = (successorId: string): ZkraftError =>
  new ZkraftError('invalid_request', `the task was already resubmitted as ${successorId}, with another pool`, {
    field: 'pool',
    remedy: 'cancel that task first, or omit the pool',
  });

const inputLost = (code: 'task_input_erased' | 'data_corrupt', problem: string): ZkraftError =>
  new ZkraftError(code, `the task's private input ${problem}, so the task cannot be resubmitted`, {
    remedy: 'submit the original request again',
  });

const inputErased = (): ZkraftError =>
  inputLost(
    'task_input_erased',
    'was erased after its retention time (server.task_input_retention) or with its stored tree',
  );
