/** The priority and the deadline of tasks and batches. Every deadline is compared with the database's clock. */
import { setTimeout as sleep } from 'node:timers/promises';
import { isUuid, ZkraftError } from '../../common/index.ts';
import { auditChanged } from '../audit.ts';
import type { Database } from '../database.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
import type { ControlRequest } from './control.ts';
import { UNSHARE } from './duplicates.ts';
import { inheritedColumn, traceOf } from './rows.ts';

/** A requested deadline: a time, or a delay from now on the database's clock. */
export type Deadline = { readonly at: Date } | { readonly inMs: number };

export interface Terms {
  readonly priority?: number | undefined;
  /** Null means that the task has no deadline. */
  readonly expiresAt?: Date | null | undefined;
}

export interface TermsChange extends Terms, ControlRequest {
  readonly owner: string;
  /** Whether to change only a priority that is lower. */
  readonly onlyRaises?: boolean;
}

/** An unfinished task whose deadline has passed. */
export interface ExpiredTask {
  readonly taskId: string;
  readonly requestId: string;
  readonly traceId?: string | undefined;
  readonly attempt: number;
}

export interface Expiries {
  readonly tasks: readonly ExpiredTask[];
  /** Time until the next deadline, if there is one. */
  readonly nextInMs: number | undefined;
}

const IS_UNFINISHED = sql`status IN ('pending', 'assigned', 'in_progress')`;
export const isInTime = (deadline: Sql): Sql => sql`(${deadline} <= clock_timestamp()) IS NOT TRUE`;
export const IS_IN_TIME = isInTime(sql`expires_at`);
/** Times beyond this one have no RFC 3339 form. */
const TIME_MS_MAX = Date.UTC(10_000, 0) - 1;
/** The delay and the number of attempts to change items that another transaction has locked. */
const LOCKED = { delayMs: 5, retriesMax: 100 };
/** Limits the expired tasks of all owners together. */
const EXPIRED_ROWS_MAX = 512;

/** Returns the time of a deadline. Throws `invalid_request` unless it is in the future, and `upgrade_pending` if no leader could enforce it. */
export async function resolveDeadline(run: Run, deadline: Deadline): Promise<Date> {
  const read = sql<{ now: Date; is_refused: boolean }>`
    SELECT now()::timestamptz(3), EXISTS (SELECT FROM cluster_status WHERE status ->> 'lacks_deadlines' = 'true') AS is_refused`;
  const { now, is_refused: isRefused } = onlyRow(await run(read));
  if (isRefused) {
    throw new ZkraftError('upgrade_pending', 'tasks cannot have deadlines until every coordinator runs this release', {
      remedy: 'omit the deadline, or have the operator upgrade or remove the remaining coordinators',
    });
  }
  const field = 'at' in deadline ? 'expires_at' : 'expires_in';
  const atMs = 'at' in deadline ? deadline.at.getTime() : now.getTime() + deadline.inMs;
  if (atMs > now.getTime() && atMs <= TIME_MS_MAX) return new Date(atMs);
  const problem =
    atMs > TIME_MS_MAX ? 'is after the year 9999' : `has passed: the network's time is ${now.toISOString()}`;
  throw new ZkraftError('invalid_request', `the deadline ${problem}`, {
    field,
    remedy: 'give a deadline in the future, or none',
  });
}

export const chainHasNoDeadline = (): ZkraftError =>
  new ZkraftError(
    'invalid_request',
    'a transition chain cannot have a deadline, because each link is needed for the next',
    {
      field: 'expires_at',
      remedy: 'omit expires_at and expires_in',
    },
  );

/**
 * Updates the unfinished items of a batch for which `isDue` holds, until it holds for none. Locked items are skipped and
 * tried again, because waiting for them could deadlock with the leader's write.
 */
export async function updateItems(run: Run, batchId: string, isDue: Sql, assignments: Sql): Promise<void> {
  const due = sql`FROM tasks WHERE batch_id = ${param(batchId)} AND ${IS_UNFINISHED} AND ${isDue}`;
  for (let retries = 0; retries <= LOCKED.retriesMax; retries++) {
    await run(sql`
      WITH due AS (SELECT id ${due} FOR UPDATE SKIP LOCKED) UPDATE tasks SET ${assignments} FROM due WHERE tasks.id = due.id`);
    const { items } = onlyRow(await run(sql<{ items: number }>`SELECT count(*)::int AS items ${due}`));
    if (items === 0) return;
    await sleep(LOCKED.delayMs);
  }
  throw new ZkraftError('database_unavailable', 'some items of the batch stayed locked by other transactions', {
    remedy: 'retry the request',
  });
}

/**
 * Changes an unfinished single task, or a batch with its unfinished items. Returns false if the owner has no such task or
 * batch, or if its deadline has passed.
 */
export async function changeTerms(database: Database, change: TermsChange): Promise<boolean> {
  const { id, owner, by, requestId, keyId, expiresAt, onlyRaises = false } = change;
  if (!isUuid(id)) return false;
  const run = database.runner('changing a task');
  const given = sql`${param(change.priority)}::smallint`;
  const priority = onlyRaises ? sql`greatest(priority, ${given})` : sql`coalesce(${given}, priority)`;
  const deadline = expiresAt === undefined ? sql`expires_at` : sql`${param(expiresAt)}::timestamptz`;
  const assignments = sql`priority = ${priority}, expires_at = ${deadline}`;
  const differs = sql`(priority, expires_at) IS DISTINCT FROM (${priority}, ${deadline})`;
  const isChangeable = sql`${IS_UNFINISHED} AND ${IS_IN_TIME}`;
  // A successor can have a later deadline than its batch. OFFSET 0 makes the planner read the items by their batch.
  const items = sql`SELECT status, expires_at FROM tasks WHERE batch_id = batches.id OFFSET 0`;
  // The requests that have joined the task agreed on its deadline, and later ones would expect that.
  const update = (table: string, isOpen: Sql) => sql`
    UPDATE ${raw(table)} SET ${assignments} ${expiresAt === undefined ? sql`` : sql`, ${UNSHARE}`}
    WHERE id = ${id} AND owner = ${owner} AND ${isOpen} ${onlyRaises ? sql`AND ${differs}` : sql``}
    RETURNING id`;
  const detail = sql`${JSON.stringify({ priority: change.priority, expires_at: expiresAt })}::jsonb`;
  const [changed] = await run(sql<{ is_batch: boolean }>`
    WITH task AS (${update('tasks', sql`batch_id IS NULL AND ${isChangeable}`)}),
      batch AS (${update('batches', sql`EXISTS (SELECT FROM (${items}) AS items WHERE ${isChangeable})`)}),
      changed AS (SELECT id, false AS is_batch FROM task UNION ALL SELECT id, true FROM batch),
      audited AS (${auditChanged(sql`changed`, { actor: by, requestId, keyId }, 'task.change', detail)})
    SELECT is_batch FROM changed`);
  if (changed === undefined) return false;
  if (changed.is_batch) await updateItems(run, id, sql`${IS_IN_TIME} AND ${differs}`, assignments);
  // The tasks may now lie before the positions from which the leader reads the queue. See `PgSchedulingStore.onInserted`.
  await run(sql`SELECT pg_notify('zkraft_task_inserted', '')`);
  return true;
}

/** The predicate of `tasks_expiring_idx`. */
const IS_EXPIRING = sql`expires_at IS NOT NULL AND ${IS_UNFINISHED}`;
type ExpiryColumns = { id: string | null; attempt: number; request_id: string; traceparent: string | null };

/**
 * Reads up to `limit` expired tasks of each owner, earliest first, and the owners in random order. The lock omits a task whose deadline is being changed.
 * The recursion finds the earliest deadline of each owner.
 */
export async function readExpiries(run: Run, limit: number): Promise<Expiries> {
  const rows = await run(sql<ExpiryColumns & { next_in_ms: number | null }>`
    WITH RECURSIVE earliest (name, due) AS (
      SELECT ''::text COLLATE "C", NULL::timestamptz
      UNION ALL
      SELECT later.* FROM earliest, LATERAL (
        SELECT owner COLLATE "C", expires_at::timestamptz FROM tasks WHERE ${IS_EXPIRING} AND owner COLLATE "C" > name
        ORDER BY owner COLLATE "C", tasks.expires_at LIMIT 1) AS later
    )
    SELECT expired.*, (SELECT date_part('epoch', min(due) - now()) * 1000 FROM earliest) AS next_in_ms
    FROM (SELECT) AS always LEFT JOIN (
      SELECT found.* FROM (SELECT name FROM earliest WHERE due <= now() ORDER BY random()) AS owners, LATERAL (
        SELECT id, attempt, ${inheritedColumn('request_id')}, traceparent FROM tasks
        WHERE ${IS_EXPIRING} AND owner COLLATE "C" = ANY(ARRAY[name]) AND expires_at <= now()
        ORDER BY owner COLLATE "C", expires_at LIMIT ${limit} FOR SHARE SKIP LOCKED) AS found
      LIMIT ${raw(EXPIRED_ROWS_MAX)}) AS expired ON true`);
  const tasks = rows.flatMap(({ id, attempt, request_id: requestId, ...row }) =>
    id === null ? [] : [{ taskId: id, requestId, attempt, ...traceOf(row) }],
  );
  return { tasks, nextInMs: rows[0]?.next_in_ms ?? undefined };
}
