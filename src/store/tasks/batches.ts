/**
 * Batch storage. A batch, its items (one task each) and their inputs are inserted in one statement.
 *
 * Pending tasks of equal priority are ordered by creation time and then ID, so item IDs are derived from the batch ID
 * and ascend in the order in which the items should be scheduled. A trigger counts finished items in the batch row; the
 * full counts by status are computed on demand.
 *
 * A transition chain is a batch whose items (links) have their own circuits. A resubmitted item stays in its batch, so
 * the queries below read only the current item at each position.
 */
import { randomUUID } from 'node:crypto';
import {
  BATCH_SIZE_MAX,
  fromHex,
  isTerminal,
  isUuid,
  TASK_STATUSES,
  type TaskStatus,
  type TerminalStatus,
  toHex,
  traceIdOf,
  ZkraftError,
} from '../../common/index.ts';
import type { TaskPayload } from '../../tasks/index.ts';
import { bytesArray, plainArray, textArray, unnest } from '../arrays.ts';
import { auditChanged } from '../audit.ts';
import type { Database } from '../database.ts';
import type { DataKey, Keyring } from '../encryption.ts';
import { ReadBatcher } from '../read-batcher.ts';
import { joinSql, param, type Run, raw, type Sql, sql } from '../sql.ts';
import { taskRowBytes } from '../storage.ts';
import { type BatchProgress, batchProgress, type ProofTimes } from './batch-progress.ts';
import { type CancelOutcome, type ControlRequest, cancellationPending, isOwnedBy } from './control.ts';
import { duplicateId, type Sharing, sharingOf } from './duplicates.ts';
import { claimKey, type KeyClaim, rebindKey, rethrowConfirmed } from './idempotency-keys.ts';
import {
  encryptInput,
  groupKeyOf,
  type InputColumns,
  keyedRequestHash,
  SMALL_INPUT_COLUMN,
  withInputs,
} from './inputs.ts';
import { faultOf, HEX_DIGEST_COLUMN, IS_CURRENT_ITEM, secondsOf, type TaskColumns, type TaskRow } from './rows.ts';
import type { NewBatch } from './submission-types.ts';
import type { TerminalWaiters } from './terminal-waiters.ts';
import { updateItems } from './terms.ts';
import { PREPARATION_COLUMN, type WaitColumns, waitingColumn, waitOf } from './waiting-reasons.ts';

/** Maximum number of links in a transition chain. Any one update of a tree fits, whatever the size of the circuit. */
export const CHAIN_LINKS_MAX = 5_000;
/** Maximum size of the public signals that are read for one page of results. One task has up to 128 KiB. */
const PAGE_SIGNAL_BYTES_MAX = 512 * 1024;

export type BatchStatus = 'pending' | 'in_progress' | TerminalStatus;

/**
 * A batch: one request for several proofs. Each item is an independent task.
 *
 * A batch finishes when all of its items have finished. The final status is `completed` if every item completed,
 * `failed` if any item failed, and `cancelled` otherwise. A successor of an item reopens the batch.
 */
export interface BatchRow
  extends BatchProgress,
    Pick<TaskRow, 'id' | 'owner' | 'circuit_id' | 'circuit_digest' | 'trees' | 'metadata' | 'request_id' | 'trace_id'>,
    Pick<TaskRow, 'created_at' | 'started_at' | 'completed_at' | 'cancel_requested_at' | 'proving_seconds' | 'fault'>,
    Pick<TaskRow, 'priority' | 'expires_at' | 'pool'> {
  /** Payload of the first item. */
  readonly payload: TaskPayload;
  /** The tree version at which a transition chain starts. */
  readonly from_version: number | undefined;
  readonly status: BatchStatus;
  readonly size: number;
  /** Number of items in each status. The counts add up to `size`. */
  readonly counts: Readonly<Record<TaskStatus, number>>;
  /** Highest attempt number of any item. */
  readonly attempt: number;
  /** The first failed item in request order. */
  readonly failure: { readonly position: number; readonly code: string; readonly message: string } | undefined;
}

export interface BatchCancelOutcome {
  readonly batch: BatchRow;
  readonly outcome: CancelOutcome['outcome'];
}

export interface ResultsQuery {
  /** Position of the last item of the previous page, or undefined for the first page. */
  readonly after: number | undefined;
  /** Page size, from 1 to `BATCH_SIZE_MAX`. */
  readonly limit: number;
}

/** The statement and the outcome of a finished item. */
export type ItemResult = ItemColumns & Pick<TaskRow, 'input' | 'fault'>;

export interface ResultsPage {
  /** Finished items in request order, stopping before the first unfinished one. */
  readonly items: readonly ItemResult[];
  readonly size: number;
}

/**
 * Maximum number of attempts to insert a batch. After a conflict with an identical batch, the store looks up that
 * batch. If that batch has failed or been cancelled in the meantime, the store retries the insert.
 */
const TRIES_MAX = 8;

/** Returns an item's value, or undefined if the item can inherit it from its batch. */
const ownValue = (value: string | undefined, shared: string | undefined): string | undefined =>
  value === shared ? undefined : value;

/**
 * Encrypts a batch, and returns the statement that inserts it with its items. The trigger `tasks_inserted` then
 * notifies the leader, which has subscribed with `PgSchedulingStore.onInserted` in src/store/tasks/scheduling.ts.
 */
function insertion(id: string, batch: NewBatch, key: DataKey): Sql {
  const { items, order = [...items.keys()], owner, circuitId, priority, requestId } = batch;
  const { contentHash, isFresh, reuseHash, proofHash } = sharingOf(key, batch);
  const ids: string[] = [];
  for (const [rank, position] of order.entries()) ids[position] = itemId(id, rank);
  const inputs = items.map((item, position) => encryptInput(key, ids[position] as string, item));
  const itemIds = sql`${param(plainArray(ids))}::uuid[]`;
  const ciphertexts = sql`${bytesArray(inputs.map(({ ciphertext }) => ciphertext))}::bytea[]`;
  const remainders = sql`${bytesArray(inputs.map(({ remainder }) => remainder))}::bytea[]`;
  const payloads = items.map(({ payload }) => JSON.stringify(payload));
  const [sharedPayload] = payloads;
  const sharedTrees = JSON.stringify(batch.trees);
  const ownTrees = items.map(({ trees }) => ownValue(JSON.stringify(trees), sharedTrees));
  const itemArrays = {
    id: itemIds,
    payload: sql`${textArray(payloads.map((payload) => ownValue(payload, sharedPayload)))}::text[]`,
    circuit: sql`${textArray(items.map(({ link }) => link?.circuit_id))}::text[]`,
    digest: sql`${bytesArray(items.map(({ circuitDigest }) => (circuitDigest ? fromHex(circuitDigest) : null)))}::bytea[]`,
    link: sql`${textArray(items.map(({ link }) => link && JSON.stringify(link)))}::text[]`,
    input_bytes: sql`${plainArray(inputs.map(({ ciphertext }) => ciphertext.length))}::int[]`,
    storage_bytes: sql`${plainArray(items.map((item) => taskRowBytes(item, batch)))}::int[]`,
    trees: sql`${textArray(ownTrees)}::text[]`,
  };
  return sql`
WITH batch AS (
  INSERT INTO batches (id, owner, content_hash, fresh, circuit_id, circuit_digest, priority, request_id, size,
                       trees, from_version, payload, group_key, expires_at, proof_hash, pool)
  SELECT  ${id}, ${owner}, ${contentHash}, ${isFresh}, ${circuitId}, ${fromHex(batch.circuitDigest)},
          ${priority}, ${requestId}, cardinality(${itemIds}), ${sharedTrees}, ${batch.fromVersion}, ${sharedPayload},
          ${groupKeyOf(key, batch)}, ${batch.expiresAt}, ${proofHash}, ${batch.pool}
  WHERE zkraft_proved_in_batches(${owner}, ${reuseHash}) IS NULL
  ON CONFLICT (owner, content_hash) WHERE status NOT IN ('failed', 'cancelled') AND NOT fresh DO NOTHING
  RETURNING id, owner, circuit_id, circuit_digest, priority, request_id, size, trees, expires_at, pool
), items AS (
  -- Only whole batches are deduplicated, so the items are fresh and have no content hash.
  INSERT INTO tasks (id, batch_id, position, payload, owner, fresh, circuit_id, circuit_digest, priority, trees, link,
                     input_bytes, storage_bytes, metadata, traceparent, expires_at, pool)
  SELECT given.id, batch.id, given.number - 1, given.payload::jsonb, owner, true, coalesce(given.circuit, circuit_id),
         coalesce(given.digest, circuit_digest), priority, given.trees::jsonb, given.link::json,
         given.input_bytes, given.storage_bytes, ${JSON.stringify(batch.metadata)}::jsonb, ${batch.traceparent}::text,
         expires_at, pool
  FROM batch, ${unnest('given', itemArrays, 'number')}
), held AS (
  INSERT INTO task_trees SELECT batch.id, tree.id, min(tree.version)
  FROM batch, jsonb_to_recordset(trees) AS tree (id uuid, version bigint) WHERE ${ownTrees.includes(undefined)} GROUP BY 1, 2
), inputs AS (
  INSERT INTO task_inputs (owner, task_id, ciphertext, remainder)
  SELECT owner, given.* FROM batch, ${unnest('given', { id: itemIds, ciphertext: ciphertexts, remainder: remainders })}
), audited AS (
  INSERT INTO audit (actor, action, target, request_id, detail)
  SELECT owner, 'task.submit', id::text, request_id,
         jsonb_strip_nulls(jsonb_build_object('circuit_id', circuit_id, 'members', size, 'key_id', ${batch.keyId}::text))
  FROM batch
)
SELECT id FROM batch`;
}

const findSame = (owner: string, sharing: Sharing) => sql<{ id: string; is_cancelling: boolean }>`
SELECT id, cancel_requested_at IS NOT NULL AND status = 'open' AND EXISTS (
  SELECT FROM tasks WHERE batch_id = batches.id AND cancel_requested_at IS NOT NULL AND status <> 'completed') AS is_cancelling
FROM batches WHERE id = ${duplicateId('batches', owner, sharing)}`;

/**
 * Returns a relation with the item that has `status` at `position`. OFFSET 0 keeps the condition on the
 * status out of the subquery, so the planner must find the item by its batch.
 */
const itemAt = (position: Sql, status: TaskStatus): Sql => sql`(
  SELECT id, status, position, owner, pool, circuit_digest, worker_id, error_code, error_message, failures, not_before
  FROM tasks WHERE batch_id = batches.id AND position = ${position} OFFSET 0
) AS tasks WHERE status = '${raw(status)}'`;

const ITEM_COUNTS = TASK_STATUSES.map((status) =>
  raw(`count(*) FILTER (WHERE status = '${status}')::int AS count_${status}`),
);

interface BatchColumns
  extends Pick<TaskColumns, 'id' | 'owner' | 'circuit_id' | 'trees' | 'metadata' | 'request_id'>,
    Pick<TaskColumns, 'attempt' | 'created_at' | 'started_at' | 'cancel_requested_at' | 'traceparent' | 'proving_ms'>,
    Pick<TaskColumns, 'position' | 'error_code' | 'error_message' | 'failures' | 'priority' | 'expires_at' | 'pool'>,
    Record<`count_${TaskStatus}`, number>,
    WaitColumns {
  status: 'open' | TerminalStatus;
  circuit_digest: Buffer;
  size: number;
  from_version: string | null;
  ended_at: Date | null;
  last_proof_at: Date | null;
  proof_times: Buffer | null;
  read_at: Date;
}

/**
 * Reads a batch with its item counts by status, the times of its proofs while it is unfinished, and its first pending,
 * assigned and failed items. Among the pending items, one that has been attempted says more about the wait.
 */
const find = (id: string, owner: string | undefined) => sql<BatchColumns>`
SELECT id, owner, status, circuit_id, circuit_digest, trees, request_id, created_at, cancel_requested_at, size, from_version,
  priority, expires_at, pool, ended_at, last_proof_at, counts.*, first_item.*, failure.*, first_pending.*, first_assigned.*, now() AS read_at,
  (SELECT sum(proving_ms) FROM tasks WHERE batch_id = batches.id AND batches.ended_at IS NOT NULL
   HAVING every(proving_ms IS NOT NULL)) AS proving_ms
FROM batches
CROSS JOIN LATERAL (
  SELECT coalesce(payload, batches.payload) AS payload, metadata, traceparent FROM tasks
  WHERE batch_id = batches.id AND position = 0 AND resubmitted_from IS NULL LIMIT 1
) AS first_item
CROSS JOIN LATERAL (
  SELECT ${joinSql(ITEM_COUNTS, ', ')},
         max(attempt) AS attempt, min(started_at) AS started_at,
         coalesce(min(position) FILTER (WHERE error_code IS NOT NULL AND status = 'pending'),
                  min(position) FILTER (WHERE status = 'pending')) AS pending_position,
         min(position) FILTER (WHERE status = 'assigned') AS assigned_position,
         min(position) FILTER (WHERE status = 'failed') AS failed_position,
         string_agg(timestamptz_send(started_at) || timestamptz_send(completed_at), '')
           FILTER (WHERE batches.ended_at IS NULL AND status = 'completed') AS proof_times
  FROM tasks WHERE batch_id = batches.id AND ${IS_CURRENT_ITEM}
) AS counts
LEFT JOIN LATERAL (
  SELECT ${waitingColumn(sql`true`)} FROM ${itemAt(sql`pending_position`, 'pending')} LIMIT 1
) AS first_pending ON true
LEFT JOIN LATERAL (
  SELECT ${PREPARATION_COLUMN} FROM ${itemAt(sql`assigned_position`, 'assigned')} LIMIT 1
) AS first_assigned ON true
LEFT JOIN LATERAL (
  SELECT position, error_code, error_message, failures
  FROM ${itemAt(sql`failed_position`, 'failed')} AND ${IS_CURRENT_ITEM} LIMIT 1
) AS failure ON true
WHERE id = ${id} AND ${isOwnedBy(owner)}`;

interface ItemColumns
  extends Pick<TaskColumns, 'id' | 'owner' | 'status' | 'circuit_id' | 'circuit_digest' | 'payload' | 'trees'>,
    Pick<TaskColumns, 'proof' | 'public_signals' | 'link' | 'error_code' | 'error_message' | 'failures'> {
  readonly batch_id: string;
  readonly position: number;
}

type SharedColumns = Pick<ItemColumns, 'circuit_id' | 'circuit_digest' | 'payload' | 'trees'>;
/** An item whose `SharedColumns` are null where they are those of its batch. */
type OwnColumns = Omit<ItemColumns, keyof SharedColumns | 'owner' | 'batch_id'> & {
  readonly [Name in keyof SharedColumns]: SharedColumns[Name] | null;
};

/** Reads up to `limit` finished items after the position `after`, as far as the first unfinished one. */
function results(id: Sql, after: Sql, limit: number) {
  const last = sql`${after}::int + ${param(limit)}::int`;
  const isInPage = sql`batch_id = ${id} AND position > ${after}`;
  // OFFSET 0 keeps the condition on the status out of the subquery, so the planner must read the items in their order.
  const firstUnfinished = sql`
    SELECT position FROM (SELECT position, status FROM tasks WHERE ${isInPage} AND position <= ${last} ORDER BY position OFFSET 0) AS page
    WHERE status IN ('pending', 'assigned', 'in_progress') LIMIT 1`;
  return sql<OwnColumns & InputColumns>`
SELECT id, status, payload, trees, position, proof, public_signals, link, error_code, error_message, failures,
  CASE WHEN link IS NOT NULL THEN circuit_id END AS circuit_id,
  CASE WHEN link IS NOT NULL THEN encode(circuit_digest, 'hex') END AS circuit_digest, ${SMALL_INPUT_COLUMN}
FROM (
  SELECT *, sum(coalesce(octet_length(public_signals), 0)) OVER (ORDER BY position ROWS UNBOUNDED PRECEDING) AS page_bytes
  FROM tasks WHERE ${isInPage} AND position < coalesce((${firstUnfinished}), ${last} + 1) AND ${IS_CURRENT_ITEM}) AS tasks
WHERE page_bytes <= ${raw(PAGE_SIGNAL_BYTES_MAX)} ORDER BY position`;
}

type ProgressColumns = Pick<BatchColumns, 'owner' | 'status'> & { key: string; item_status: TaskStatus | null };

/** Reads the status of batches, and of one item of each. A key is a batch's ID and the item's position, joined by a slash. */
const progress = (keys: readonly string[]) => sql<ProgressColumns>`
SELECT key, owner, status, (
  SELECT tasks.status FROM tasks
  WHERE batch_id = batches.id AND position = split_part(key, '/', 2)::int AND ${IS_CURRENT_ITEM}
) AS item_status
FROM unnest(${keys}::text[]) AS key
CROSS JOIN LATERAL (SELECT id, owner, status FROM batches WHERE id = split_part(key, '/', 1)::uuid OFFSET 0) AS batches`;
const PROGRESS_KEYS_MAX = 256;

/**
 * Batch operations for the gateway. Methods that take a batch ID return undefined if the owner has no such batch. All
 * methods can reject with `database_unavailable` or `overloaded`.
 */
export class BatchStore {
  readonly #database: Database;
  readonly #keyring: Keyring;
  readonly #waiters: TerminalWaiters;
  readonly #progress: ReadBatcher<ProgressColumns>;

  constructor(database: Database, keyring: Keyring, waiters: TerminalWaiters) {
    this.#database = database;
    this.#keyring = keyring;
    this.#waiters = waiters;
    const read = async (keys: readonly string[]) => {
      const rows = await database.query('waiting for a batch', progress(keys));
      return new Map(rows.map((row) => [row.key, row]));
    };
    this.#progress = new ReadBatcher(read, PROGRESS_KEYS_MAX);
  }

  /** Inserts a batch and its items atomically, or returns the existing batch for a duplicate request. */
  async insertBatch(batch: NewBatch): Promise<{ batch: BatchRow; created: boolean }> {
    const { length } = batch.items;
    const lengthMax = batch.fromVersion === undefined ? BATCH_SIZE_MAX : CHAIN_LINKS_MAX;
    if (length < 1 || length > lengthMax) {
      throw new ZkraftError('invalid_request', `the batch has ${length} items; it must have 1 to ${lengthMax}`);
    }
    const id = batchId();
    const operation = 'inserting a batch';
    const { owner, idempotencyKey: key } = batch;
    const dataKey = await this.#keyring.tasks();
    // Encrypt first. The items' creation time is the start of the transaction, and the leader expects a prompt commit.
    const insert = prepareInsert(id, batch, dataKey);
    const foundId =
      key === undefined
        ? await insert(this.#database.runner(operation))
        : await this.#database
            .transaction(operation, async (runInTransaction) => {
              const requestHash = keyedRequestHash(dataKey, owner, batch.requestHash ?? batch.contentHash);
              const claim: KeyClaim = { owner, key, requestHash, id, column: 'batch_id' };
              const earlierId = await claimKey(claim, runInTransaction);
              if (earlierId !== undefined) return earlierId;
              const storedId = await insert(runInTransaction);
              if (storedId !== id) await rebindKey(claim, storedId, runInTransaction);
              return storedId;
            })
            .catch((error) => rethrowConfirmed(error, this.#keyring, dataKey));
    if (key === undefined && foundId !== id) await this.#database.awaitStandby();
    const found = await this.findBatch(owner, foundId);
    if (!found)
      throw new ZkraftError('database_unavailable', 'the batch was deleted concurrently', {
        remedy: 'retry the request',
      });
    return { batch: found, created: foundId === id };
  }

  /** Returns the existing batch that `batch` duplicates by content, unless that batch is being cancelled. */
  async findSameBatch(batch: NewBatch): Promise<BatchRow | undefined> {
    const { owner, fresh } = batch;
    if (fresh) return undefined;
    const sharing = sharingOf(await this.#keyring.tasks(), batch);
    const [same] = await this.#database.query('looking for a duplicate batch', findSame(owner, sharing));
    if (!same || same.is_cancelling) return undefined;
    await this.#database.awaitStandby();
    return this.findBatch(owner, same.id);
  }

  /** Finds a batch. An undefined `owner` matches any owner. */
  async findBatch(owner: string | undefined, id: string): Promise<BatchRow | undefined> {
    if (!isUuid(id)) return undefined;
    const [row] = await this.#database.query('finding a batch', find(id, owner));
    return row && batchRowOf(row);
  }

  /** Waits until the batch has finished. Returns false if `timeoutMs` elapses first, and true if the owner has no such batch. */
  waitBatch(owner: string, id: string, timeoutMs: number, signal?: AbortSignal): Promise<boolean> {
    return this.#wait(owner, id, 0, (row) => row.status !== 'open', timeoutMs, signal);
  }

  /** Waits like `waitBatch`, but only for the item at `position`. */
  waitItem(owner: string, id: string, position: number, timeoutMs: number, signal?: AbortSignal): Promise<boolean> {
    const isFinished = ({ item_status: status }: ProgressColumns) => status === null || isTerminal(status);
    return this.#wait(owner, id, position, isFinished, timeoutMs, signal);
  }

  /**
   * Waits until a row of `progress` satisfies `isFinished`. Every finished item wakes all waiters of its batch. They share
   * one query, because a query for each would delay all other users of the connection pool.
   */
  async #wait(
    owner: string,
    id: string,
    position: number,
    isFinished: (row: ProgressColumns) => boolean,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<boolean> {
    if (!isUuid(id)) return true;
    const read = async (): Promise<boolean> => {
      const row = await this.#progress.get(`${id}/${position}`);
      return row?.owner !== owner || isFinished(row);
    };
    return await this.#waiters.wait(id.toLowerCase(), timeoutMs, read, (isOver) => isOver, signal);
  }

  async batchResults(owner: string, id: string, query: ResultsQuery): Promise<ResultsPage | undefined> {
    if (!isUuid(id)) return undefined;
    const { after = -1, limit } = query;
    const run = this.#database.runner('reading the results of a batch');
    const readBatch = () =>
      run(sql<SharedColumns & { id: string; size: number }>`
        SELECT id, size, circuit_id, ${HEX_DIGEST_COLUMN}, payload, trees FROM batches WHERE id = ${id} AND owner = ${owner}`);
    const [batch] = await readBatch();
    if (!batch) return undefined;
    const { size } = batch;
    if (after >= size - 1) return { items: [], size };
    const rows = await run(results(param(id), param(after), limit));
    const isDeleted = rows.length === 0 && (await readBatch()).length === 0;
    if (isDeleted) return undefined;
    const items = await withInputs(this.#keyring, rows, (row) =>
      Object.assign(row, {
        owner,
        batch_id: batch.id,
        circuit_id: row.circuit_id ?? batch.circuit_id,
        circuit_digest: row.circuit_digest ?? batch.circuit_digest,
        payload: row.payload ?? batch.payload,
        trees: row.trees ?? batch.trees,
        fault: faultOf(row),
      }),
    );
    return { items, size };
  }

  /** Requests cancellation of all unfinished items. */
  cancelBatch(owner: string, id: string, requestId: string, keyId?: string): Promise<BatchCancelOutcome | undefined> {
    return this.requestCancel({ id, owner, by: owner, requestId, keyId });
  }

  async requestCancel({ id, owner, by, requestId, keyId }: ControlRequest): Promise<BatchCancelOutcome | undefined> {
    const before = await this.findBatch(owner, id);
    if (before === undefined) return undefined;
    if (before.completed_at !== null) return { batch: before, outcome: 'finished' };
    const run = this.#database.runner('requesting cancellation of a batch');
    const [requested] = await run(sql`
      WITH requested AS (
        UPDATE batches SET cancel_requested_at = now()
        WHERE id = ${id} AND cancel_requested_at IS NULL AND status = 'open' RETURNING id
      ) ${auditChanged(sql`requested`, { actor: by, requestId, keyId }, 'task.cancel')} RETURNING id`);
    // Mark the items even if cancellation was already requested, because that request may have been interrupted.
    const marks = sql`cancel_requested_at = now(), cancel_requested_by = ${by}, cancel_request_id = ${requestId}`;
    await updateItems(run, id, sql`cancel_requested_at IS NULL`, marks);
    const batch = (await this.findBatch(owner, id)) ?? before;
    if (requested) return { batch, outcome: 'requested' };
    await this.#database.awaitStandby();
    return { batch, outcome: batch.cancel_requested_at === null ? 'finished' : 'already_requested' };
  }
}

/** Inserts a batch as part of the caller's transaction, and returns its ID or that of an identical batch. */
export const insertBatchWith = (run: Run, batch: NewBatch, taskKey: DataKey): Promise<string> =>
  prepareInsert(batchId(), batch, taskKey)(run);

/** Encrypts a batch. The returned function inserts it unless it is a duplicate, and returns `id` or the existing ID. */
function prepareInsert(id: string, batch: NewBatch, key: DataKey): (run: Run) => Promise<string> {
  const insert = insertion(id, batch, key);
  return async (run) => {
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      const [inserted] = await run(insert);
      if (inserted) return id;
      const [same] = await run(findSame(batch.owner, sharingOf(key, batch)));
      if (same?.is_cancelling) throw cancellationPending('batch');
      if (same) return same.id;
    }
    throw new ZkraftError(
      'database_unavailable',
      'could not store the batch because an identical batch was modified concurrently',
      { remedy: 'retry the request' },
    );
  };
}

/** Generates a batch ID: a UUID with 106 random bits. The last 16 bits of the UUID are reserved for item numbers. */
const batchId = (): string => `${randomUUID().slice(0, -4)}0000`;

const itemId = (id: string, index: number): string => id.slice(0, -4) + (index + 1).toString(16).padStart(4, '0');

/** Decodes pairs of timestamps in PostgreSQL's binary format: microseconds, as big-endian 64-bit integers. */
function proofTimesOf(bytes: Buffer): ProofTimes[] {
  const msAt = (offset: number): number =>
    (bytes.readInt32BE(offset) * 2 ** 32 + bytes.readUInt32BE(offset + 4)) / 1_000;
  const times: ProofTimes[] = [];
  for (let offset = 0; offset < bytes.length; offset += 16)
    times.push({ startMs: msAt(offset), endMs: msAt(offset + 8) });
  return times;
}

function progressOf(row: BatchColumns, counts: BatchRow['counts']): BatchProgress {
  const proofTimes = row.cancel_requested_at === null ? row.proof_times : null;
  const unfinished = counts.pending + counts.assigned + counts.in_progress;
  // An item with a bad input fails at once, so expect proofs only for the share that has succeeded so far.
  const provedShare = counts.completed / Math.max(1, counts.completed + counts.failed);
  return batchProgress({
    proofs: proofTimes ? proofTimesOf(proofTimes) : [],
    remaining: unfinished * provedShare,
    // A worker does not report the start of a quick proof, so the item stays assigned.
    isProving: counts.in_progress > 0 || (counts.assigned > 0 && !row.preparation),
    wait: waitOf(row),
    lastProofAtMs: row.last_proof_at?.getTime(),
    nowMs: row.read_at.getTime(),
  });
}

function batchRowOf(row: BatchColumns): BatchRow {
  const entries = TASK_STATUSES.map((status) => [status, row[`count_${status}`]]);
  const counts = Object.fromEntries(entries) as BatchRow['counts'];
  const { size } = row;
  const started = counts.pending < size || row.attempt > 0;
  const status = row.status === 'open' ? (started ? 'in_progress' : 'pending') : row.status;
  return {
    id: row.id,
    owner: row.owner,
    status,
    size,
    counts,
    circuit_id: row.circuit_id,
    circuit_digest: toHex(row.circuit_digest),
    payload: row.payload,
    trees: row.trees,
    metadata: row.metadata,
    from_version: row.from_version === null ? undefined : Number(row.from_version),
    attempt: row.attempt,
    priority: row.priority,
    expires_at: row.expires_at,
    pool: row.pool,
    fault: faultOf({ ...row, status: 'failed' }),
    failure:
      row.error_code === null
        ? undefined
        : { position: row.position as number, code: row.error_code, message: row.error_message ?? '' },
    request_id: row.request_id,
    trace_id: traceIdOf(row.traceparent),
    proving_seconds: secondsOf(row.proving_ms),
    created_at: row.created_at,
    started_at: row.started_at,
    completed_at: row.ended_at,
    cancel_requested_at: row.cancel_requested_at,
    ...(row.status === 'open' && progressOf(row, counts)),
  };
}
