/**
 * Deletes old finished tasks and batches with their inputs, events and results, and old audit rows. A transition
 * chain is kept until its tree is deleted.
 *
 * The work is split into small transactions, so that pruning barely delays the services and can be interrupted safely.
 * Gateways run the steps in the background, and `zkraft admin tasks prune` runs them on demand.
 */

import { type ErrorCode, ZkraftError } from '../../common/index.ts';
import { advisoryLockKey } from '../advisory-locks.ts';
import { writeAudit } from '../audit.ts';
import { ago, cutoffTime, DatabaseClock, databaseTime } from '../clock.ts';
import { withConnection } from '../connection.ts';
import type { DatabaseOptions } from '../connection-options.ts';
import { assertSchemaCompatible } from '../migrations/index.ts';
import { param, type Run, raw, type Sql, sql } from '../sql.ts';
import { mergeOldSpans } from '../tasks/deletions.ts';

export interface PruneOptions {
  /** Tasks and batches that finished at least this long ago are deleted. */
  readonly retentionMs: number;
  /** Actor to record in the audit log. */
  readonly actor: string;
  readonly requestId: string;
  readonly signal: AbortSignal;
  /** Called with the running totals after each step. */
  readonly onProgress?: (done: Pruned) => void;
}

/** Numbers of deleted records. */
export interface Pruned {
  readonly tasks: number;
  readonly batches: number;
  readonly auditRows: number;
}

const NOTHING: Pruned = { tasks: 0, batches: 0, auditRows: 0 };

/** Number of rows after which a step stops. A step that deletes batches can exceed it by less than one batch. */
const STEP_ROWS = 100;

/**
 * Deletes the oldest batches, until they have `STEP_ROWS` items in total. A trigger deletes the items in
 * the same statement, so clients never see a partly deleted batch.
 */
const deleteBatches = (before: Sql) => sql<{ size: number }>`
WITH old AS (
  SELECT id, size FROM batches WHERE ended_at <= ${before} AND kept_for IS NULL
  ORDER BY ended_at LIMIT 100 FOR UPDATE SKIP LOCKED
), counted AS (
  SELECT id, sum(size) OVER (ORDER BY size DESC, id) - size AS earlier FROM old
)
DELETE FROM batches WHERE id IN (SELECT id FROM counted WHERE earlier < ${STEP_ROWS}) RETURNING size`;

const deleteTasks = (before: Sql) => sql`
DELETE FROM tasks WHERE id = ANY(ARRAY(
  SELECT id FROM tasks
  WHERE batch_id IS NULL AND status IN ('completed', 'failed', 'cancelled')
    AND coalesce(completed_at, created_at) <= ${before} AND created_at <= ${before}
  ORDER BY coalesce(completed_at, created_at) LIMIT (SELECT ${STEP_ROWS}::int) FOR UPDATE SKIP LOCKED))
RETURNING 1`;

/** Whether an audit row records something that an owner can do. The other rows are the operators', and are few. */
const IS_OWNER_ACTION = sql`split_part(action, '.', 1) IN ('task', 'tree', 'circuit', 'webhook')`;

/**
 * Deletes the old rows among the first `limit` audit rows that meet `condition`. IDs are assumed to increase with time.
 * Rows that a wrong clock has dated in the future are skipped, or they would hold back all others.
 */
const deleteAuditRows = ({ before, condition, limit }: { before: Sql; condition: Sql; limit: number | Sql }) => sql`
DELETE FROM audit WHERE at <= ${before} AND id = ANY(ARRAY(
  SELECT id FROM audit WHERE ${condition} AND at <= now() ORDER BY id LIMIT ${limit}))
RETURNING 1`;

/**
 * Deletes some records of each kind from before the cutoff time, so that a stream of one kind cannot keep the
 * others from expiring. Returns undefined if there are none. Several processes can run steps concurrently.
 */
export async function pruneStep(run: Run, cutoff: Date): Promise<Pruned | undefined> {
  const before = param(cutoff);
  const batches = await run(deleteBatches(before));
  const singleTasks = await run(deleteTasks(before));
  const tasks = batches.reduce((sum, { size }) => sum + size, singleTasks.length);
  const { length: auditRows } = await run(deleteAuditRows({ before, condition: IS_OWNER_ACTION, limit: STEP_ROWS }));
  return tasks + auditRows > 0 ? { tasks, batches: batches.length, auditRows } : undefined;
}

/**
 * Deletes some audit rows of any kind, expired API keys and daily totals that are older than `retentionMs`, and merges
 * the spans of deleted tasks that are as old. Returns whether more may remain. A revoked key stays until it expires,
 * because a restore must be able to keep its revocation.
 */
export async function pruneHistory(run: Run, retentionMs: number): Promise<boolean> {
  const before = ago(param(retentionMs));
  const limit = param(STEP_ROWS);
  const deleteDays = (table: string): Sql => sql`
    DELETE FROM ${raw(table)} WHERE ctid = ANY(ARRAY(
      SELECT ctid FROM ${raw(table)} WHERE day < (${before})::date ORDER BY day LIMIT ${limit}))
    RETURNING 1`;
  const deleted = await run(sql`
    WITH audit_rows AS (${deleteAuditRows({ before, condition: sql`true`, limit })}
    ), keys AS (
      DELETE FROM api_keys WHERE id = ANY(ARRAY(
        SELECT id FROM api_keys WHERE expires_at <= ${before} LIMIT ${limit}))
      RETURNING 1
    ), owner_days AS (${deleteDays('owner_usage')}), worker_days AS (${deleteDays('worker_usage')}),
    circuit_days AS (${deleteDays('circuit_usage')})
    TABLE audit_rows UNION ALL TABLE keys UNION ALL TABLE owner_days UNION ALL TABLE worker_days UNION ALL TABLE circuit_days`);
  const merged = await run(mergeOldSpans(before, limit));
  return deleted.length + merged.length >= STEP_ROWS;
}

/**
 * Deletes old records and returns the counts and the cutoff time. Rejects with `already_running` if another prune is
 * running, and with `clock_skew` if this host's clock differs from the database's. Also rejects on a database error or
 * when `signal` is aborted. Deletions made before a rejection remain committed.
 */
export function prune(target: DatabaseOptions, options: PruneOptions): Promise<Pruned & { readonly before: Date }> {
  return withConnection(target, 'pruning old tasks', async (run) => {
    const { retentionMs, actor, requestId, signal, onProgress } = options;
    await assertSchemaCompatible(run);
    // The lock is released when the connection ends.
    const key = advisoryLockKey('prune');
    const [lock] = await run(sql<{ acquired: boolean }>`SELECT pg_try_advisory_lock(${key}) AS acquired`);
    if (!lock?.acquired)
      throw new ZkraftError('already_running', 'another prune is already running', { remedy: 'wait for it to finish' });
    await new DatabaseClock(() => databaseTime(run)).requireAgreement();
    // The cutoff is fixed, so a later jump of the clock has no effect.
    const before = await cutoffTime(run, retentionMs);
    let done = NOTHING;
    let code: ErrorCode | undefined;
    try {
      for (let step = await pruneStep(run, before); step !== undefined; step = await pruneStep(run, before)) {
        const { tasks, batches, auditRows } = done;
        done = { tasks: tasks + step.tasks, batches: batches + step.batches, auditRows: auditRows + step.auditRows };
        onProgress?.(done);
        signal.throwIfAborted();
      }
    } catch (error) {
      code = ZkraftError.from(error).code;
      throw error;
    } finally {
      await writeAudit(run, { actor, requestId }, 'task.prune', 'all', { before, ...done, code });
    }
    return { ...done, before };
  });
}
