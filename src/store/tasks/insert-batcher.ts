/**
 * Combines concurrent task inserts into one statement, to share the cost of planning, fsync and notification.
 *
 * When idle, the batcher writes a task without waiting for more tasks. Under load, the batcher starts at most one
 * combined statement per `INTERVAL_MS`. If a statement with several tasks is rejected, each task is retried alone, so
 * that one invalid task does not fail the others. If the database is unavailable, all tasks in the statement fail with
 * a retryable error.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../common/index.ts';
import { unnest } from '../arrays.ts';
import type { Database } from '../database.ts';
import { type Run, type Sql, sql } from '../sql.ts';
import { taskRowBytes } from '../storage.ts';
import type { Sharing } from './duplicates.ts';
import type { EncryptedInput } from './inputs.ts';
import type { NewTask } from './submission-types.ts';

/** A task to insert, with its new ID, encrypted input and keyed hashes. The ID is unused if the task is a duplicate. */
export interface EncryptedTask extends EncryptedInput {
  readonly id: string;
  readonly task: Omit<NewTask, 'input' | 'contentHash' | 'requestHash' | 'group'>;
  readonly sharing: Sharing;
  readonly groupKey: Buffer;
}

const INTERVAL_MS = 8;
const ROWS_MAX = 64;
/** Maximum total size of the encrypted inputs in one statement. A task with a larger input is inserted alone. */
const BYTES_MAX = 1024 * 1024;
/**
 * Maximum time that a task may wait to be written. Without this limit, a task could stay queued while one statement
 * after another times out on an unresponsive database.
 */
const WAIT_MS_MAX = 5_000;

/**
 * Name under which `insertion` is prepared, so that each connection parses the statement only once. A cached plan is safe
 * because the best plan does not depend on table sizes.
 */
const NAME = 'insert-tasks';

/**
 * Inserts tasks, their inputs and audit rows. Tasks are inserted in order of owner and content hash to avoid deadlocks
 * between concurrent statements.
 */
const insertion = (tasks: readonly EncryptedTask[]) => sql<{ id: string }>`
WITH given AS (
  SELECT * FROM ${relationOf(tasks)}
), task AS (
  INSERT INTO tasks (id, owner, content_hash, fresh, circuit_id, circuit_digest, payload, group_key, trees,
                     priority, request_id, input_bytes, storage_bytes, metadata, traceparent, expires_at, proof_hash, pool)
  SELECT id, owner, content_hash, fresh, circuit_id, circuit_digest, payload, group_key, trees,
         priority, request_id, octet_length(ciphertext), storage_bytes, metadata, traceparent, expires_at, proof_hash, pool
  FROM given WHERE zkraft_proved_in_tasks(owner, reuse_hash) IS NULL ORDER BY owner, content_hash
  ON CONFLICT (owner, content_hash) WHERE status NOT IN ('failed', 'cancelled') AND NOT fresh DO NOTHING
  RETURNING id, owner, circuit_id, request_id
), inputs AS (
  INSERT INTO task_inputs (task_id, owner, ciphertext, remainder)
  SELECT id, task.owner, ciphertext, remainder FROM task JOIN given USING (id)
), audited AS (
  INSERT INTO audit (actor, action, target, request_id, detail)
  SELECT task.owner, 'task.submit', task.id::text, task.request_id,
         jsonb_strip_nulls(jsonb_build_object('circuit_id', task.circuit_id, 'key_id', given.key_id))
  FROM task JOIN given USING (id)
)
SELECT id FROM task`;

/**
 * Inserts tasks in one statement and returns the IDs that were inserted. The other tasks are duplicates.
 *
 * The gateway never calls the leader. Instead, the statement fires the trigger `tasks_inserted`, which runs
 * `zkraft_add_tasks` in src/store/migrations/sql/0014_pools.up.sql.
 * That function sends each lane's name on the channel `zkraft_task_inserted`. After the commit, the leader receives it
 * through `PgSchedulingStore.onInserted` in src/store/tasks/scheduling.ts.
 */
export async function insertTasks(tasks: readonly EncryptedTask[], run: Run): Promise<ReadonlySet<string>> {
  const rows = await run(insertion(tasks), NAME);
  return new Set(rows.map((row) => row.id));
}

const relationOf = (tasks: readonly EncryptedTask[]): Sql =>
  unnest('row', {
    id: sql`${tasks.map(({ id }) => id)}::uuid[]`,
    owner: sql`${tasks.map(({ task }) => task.owner)}::text[]`,
    content_hash: sql`${tasks.map(({ sharing }) => sharing.contentHash)}::bytea[]`,
    fresh: sql`${tasks.map(({ sharing }) => sharing.isFresh)}::boolean[]`,
    reuse_hash: sql`${tasks.map(({ sharing }) => sharing.reuseHash)}::bytea[]`,
    proof_hash: sql`${tasks.map(({ sharing }) => sharing.proofHash)}::bytea[]`,
    expires_at: sql`${tasks.map(({ task }) => task.expiresAt)}::timestamptz[]`,
    pool: sql`${tasks.map(({ task }) => task.pool)}::text[]`,
    circuit_id: sql`${tasks.map(({ task }) => task.circuitId)}::text[]`,
    circuit_digest: sql`${tasks.map(({ task }) => Buffer.from(task.circuitDigest, 'hex'))}::bytea[]`,
    payload: sql`${tasks.map(({ task }) => JSON.stringify(task.payload))}::jsonb[]`,
    group_key: sql`${tasks.map(({ groupKey }) => groupKey)}::bytea[]`,
    trees: sql`${tasks.map(({ task }) => JSON.stringify(task.trees))}::jsonb[]`,
    priority: sql`${tasks.map(({ task }) => task.priority)}::smallint[]`,
    request_id: sql`${tasks.map(({ task }) => task.requestId)}::text[]`,
    traceparent: sql`${tasks.map(({ task }) => task.traceparent)}::text[]`,
    key_id: sql`${tasks.map(({ task }) => task.keyId)}::text[]`,
    ciphertext: sql`${tasks.map(({ ciphertext }) => ciphertext)}::bytea[]`,
    remainder: sql`${tasks.map(({ remainder }) => remainder)}::bytea[]`,
    storage_bytes: sql`${tasks.map(({ task }) => taskRowBytes(task, task))}::int[]`,
    metadata: sql`${tasks.map(({ task }) => JSON.stringify(task.metadata))}::jsonb[]`,
  });

interface Waiting extends EncryptedTask {
  readonly sinceMs: number;
  readonly settle: (isNew: boolean | Promise<boolean>) => void;
}

export class InsertBatcher {
  readonly #database: Database;
  #waiting: Waiting[] = [];
  #running = false;

  constructor(database: Database) {
    this.#database = database;
  }

  /**
   * Resolves with true if the task was inserted, or false if it is a duplicate. Rejects if the insert fails or the
   * task stays queued for longer than `WAIT_MS_MAX`. The gateway's admission bounds the queue for each owner.
   */
  insert(task: EncryptedTask): Promise<boolean> {
    return new Promise((resolve) => {
      this.#waiting.push({ settle: resolve, sinceMs: performance.now(), ...task });
      if (!this.#running) void this.#run();
    });
  }

  async #run(): Promise<void> {
    this.#running = true;
    // Yield to the event loop, so that all tasks submitted in the current iteration can share the first statement.
    await new Promise(setImmediate);
    while (this.#waiting.length > 0) {
      const startMs = performance.now();
      const batch = this.#take();
      if (batch.length > 0) await this.#write(batch);
      const delayMs = INTERVAL_MS - (performance.now() - startMs);
      if (delayMs > 0) await sleep(delayMs);
    }
    this.#running = false;
  }

  /** Removes the tasks for the next statement from the queue. */
  #take(): Waiting[] {
    this.#rejectExpired();
    let bytes = 0;
    let rows = 0;
    for (const { ciphertext } of this.#waiting) {
      bytes += ciphertext.length;
      const isFull = rows === ROWS_MAX || (rows > 0 && bytes > BYTES_MAX);
      if (isFull) break;
      rows += 1;
    }
    return this.#waiting.splice(0, rows);
  }

  #rejectExpired(): void {
    const beforeMs = performance.now() - WAIT_MS_MAX;
    const inTime = this.#waiting.findIndex(({ sinceMs }) => sinceMs >= beforeMs);
    const expired = this.#waiting.splice(0, inTime === -1 ? this.#waiting.length : inTime);
    for (const { settle } of expired) {
      const message = `the task waited more than ${WAIT_MS_MAX / 1_000} s to be written to PostgreSQL`;
      settle(Promise.reject(new ZkraftError('database_unavailable', message, { remedy: 'retry later' })));
    }
  }

  /** Writes tasks in one statement and settles each task's promise. Never rejects. */
  async #write(batch: readonly Waiting[]): Promise<void> {
    const run = this.#database.runner('inserting tasks');
    try {
      const created = await insertTasks(batch, run);
      for (const { id, settle } of batch) settle(created.has(id));
    } catch (error) {
      const isUnavailable = ZkraftError.from(error).code === 'database_unavailable' && !isConflict(error);
      const retriesAlone = batch.length > 1 && !isUnavailable;
      for (const entry of batch) {
        if (retriesAlone) entry.settle(insertTasks([entry], run).then((created) => created.has(entry.id)));
        else entry.settle(Promise.reject(error));
      }
    }
  }
}

/** Returns whether the error is a deadlock or serialization failure (SQLSTATE class 40) rather than an outage. */
const isConflict = (error: unknown): boolean => error instanceof Error && /^40/.test(Object(error.cause).sqlState);
