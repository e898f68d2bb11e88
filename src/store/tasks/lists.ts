/**
 * Builds the queries for pages of tasks and batches, in the order of their creation. Each reads ranges of fixed indexes,
 * whatever the table statistics say. See "Lists" in docs/design/store.md.
 */
import { param, raw, type Sql, sql } from '../sql.ts';

/** A position in a list that is ordered by creation time and ID. */
export interface ListPosition {
  readonly created_at: Date;
  readonly id: string;
}

export const FIRST_ID = '00000000-0000-0000-0000-000000000000';
export const LAST_ID = 'ffffffff-ffff-ffff-ffff-ffffffffffff';

export interface PageQuery {
  /** The position that the page follows. */
  readonly after?: ListPosition | undefined;
  readonly isOldestFirst?: boolean | undefined;
  readonly limit: number;
}

/** A `PageQuery` as SQL. `follows` is the operator that holds between a later entry and an earlier one. */
export type PageBounds = Readonly<Record<'time' | 'id' | 'limit' | 'follows' | 'direction', Sql>> &
  Pick<PageQuery, 'isOldestFirst'>;

export const pageBounds = ({ after, isOldestFirst, limit }: PageQuery): PageBounds => ({
  time: sql`${param(after?.created_at ?? (isOldestFirst ? '-infinity' : 'infinity'))}::timestamptz`,
  id: sql`${param(after?.id ?? LAST_ID)}::uuid`,
  // With a subquery as the limit, the planner never expects to read all rows and sort them.
  limit: sql`(SELECT ${param(limit)}::int)`,
  follows: isOldestFirst ? sql`>` : sql`<`,
  direction: isOldestFirst ? sql`ASC` : sql`DESC`,
  isOldestFirst,
});

/** Returns the end of a `WHERE` clause, for the rows of a page. `key` is the ID by which the list is ordered. */
export const pageOf = ({ time, id, limit, follows, direction }: PageBounds, key = sql`id`): Sql => sql`
  (created_at, ${key}) ${follows} (${time}, ${id}) ORDER BY created_at ${direction}, ${key} ${direction} LIMIT ${limit}`;

/**
 * Like `pageOf`, for the rows in which `column` equals `value`. The index must end with `(column, created_at, id)`. The
 * equality is written as a range, so that the column stays in the sort key and no other index provides the order.
 */
export const pageWith = (column: Sql, value: Sql, { time, id, limit, follows, direction }: PageBounds): Sql => sql`
  ${value} ${follows}= ${column} AND (${column}, created_at, id) ${follows} (${value}, ${time}, ${id})
  ORDER BY ${column} ${direction}, created_at ${direction}, id ${direction} LIMIT ${limit}`;

/** Builds an expression for `id` with other last 16 bits. Those are 0 in a batch's ID, and number the items in theirs. */
const withLastBits = (id: Sql, digits: '0000' | 'ffff'): Sql =>
  sql`overlay(${id}::text PLACING '${raw(digits)}' FROM 33)::uuid`;

/** The predicate of `tasks_status_idx`. It implies that of `tasks_owner_status_idx`. */
export const HAS_STATUS_ENTRY = sql`(request_id IS NOT NULL OR status IN ('failed', 'cancelled'))`;

/**
 * Returns a query for the first items of a page among those that inherit their request ID, which the indexes by time omit.
 * They are found through their batches. A lateral join keeps the order of the batches, and stops at the limit.
 * `indexPredicate` selects a partial index by ID.
 */
function inheritingItems(
  bounds: PageBounds,
  batchCondition: Sql,
  itemCondition = sql`true`,
  indexPredicate = sql`true`,
): Sql {
  const { time, id, limit, follows, direction, isOldestFirst } = bounds;
  const last = withLastBits(sql`batch.id`, 'ffff');
  const start = sql`CASE WHEN batch.created_at = ${time} THEN ${id} END`;
  const range = isOldestFirst
    ? sql`id > greatest(batch.id, ${start}) AND id <= ${last}`
    : sql`id > batch.id AND id < least(${last}, ${start})`;
  // With a subquery as its limit, the planner reads the batches in the order of an index.
  return sql`(
    SELECT items.* FROM (
      SELECT id, created_at FROM batches
      WHERE group_key IS NOT NULL AND ${batchCondition} AND (created_at, id) ${follows}= (${time}, ${withLastBits(id, '0000')})
      ORDER BY created_at ${direction}, id ${direction} LIMIT (SELECT NULL::int)
    ) AS batch, LATERAL (SELECT * FROM tasks WHERE ${range} AND ${indexPredicate} ORDER BY id ${direction} LIMIT (SELECT NULL::int)) AS items
    WHERE request_id IS NULL AND ${itemCondition} LIMIT ${limit})`;
}

/** Returns a query for at least the tasks of a page, in no order. `condition` can use `owner` and `created_at`. */
export const tasksByTime = (bounds: PageBounds, condition: Sql): Sql => sql`
  (SELECT * FROM tasks WHERE request_id IS NOT NULL AND ${condition} AND ${pageOf(bounds)})
  UNION ALL ${inheritingItems(bounds, condition)}`;

const IS_LEASED = sql`status IN ('assigned', 'in_progress')`;

/** Returns a query for at least those tasks of a page that the indexes by status omit. */
function itemsByStatus(bounds: PageBounds, status: string, ofOwner: Sql | undefined): Sql {
  const ofBatch = (condition: Sql): Sql => (ofOwner ? sql`${ofOwner} AND ${condition}` : condition);
  const hasStatus = sql`status = ${param(status)}`;
  if (status === 'pending') return inheritingItems(bounds, ofBatch(sql`status = 'open'`), hasStatus);
  if (status === 'completed') return inheritingItems(bounds, ofBatch(sql`completed > 0`), hasStatus);
  const canBeLeased = sql`${status}::text IN ('assigned', 'in_progress')`;
  if (ofOwner) return inheritingItems(bounds, ofBatch(sql`status = 'open' AND ${canBeLeased}`), hasStatus, IS_LEASED);
  // The leader limits the number of leases.
  return sql`(SELECT * FROM (SELECT * FROM tasks WHERE ${IS_LEASED} ORDER BY id OFFSET 0) AS leased
    WHERE request_id IS NULL AND ${hasStatus} AND ${canBeLeased} AND ${pageOf(bounds)})`;
}

/** Returns a query for a page of an owner's pending tasks of each pool and priority. The caller merges them into one page. */
const pendingOf = (owner: string, bounds: PageBounds): Sql => sql`
  SELECT found.* FROM (SELECT DISTINCT pool FROM task_counts WHERE owner = ${owner}) AS lane, generate_series(0, 9) AS level, LATERAL (
    SELECT * FROM tasks WHERE status = 'pending' AND owner COLLATE "C" = ${owner} AND coalesce(tasks.pool, '') = lane.pool
      AND priority = level AND ${pageOf(bounds)}) AS found`;

export interface TaskPage extends PageQuery {
  readonly owner?: string | undefined;
  readonly status?: string | undefined;
}

/** Returns a relation named `tasks` that contains at least the tasks of the page, in no order. */
export function tasksOfPage(page: TaskPage): Sql {
  const { owner, status } = page;
  const bounds = pageBounds(page);
  const ofOwner = owner === undefined ? sql`true` : sql`owner = ${param(owner)}`;
  if (status === undefined) return sql`(${tasksByTime(bounds, ofOwner)}) AS tasks`;
  if (owner !== undefined && status === 'pending') return sql`(${pendingOf(owner, bounds)}) AS tasks`;
  const first = (condition: Sql, column = sql`status`): Sql =>
    sql`(SELECT * FROM tasks WHERE ${HAS_STATUS_ENTRY} AND ${condition} AND ${pageWith(column, param(status), bounds)})`;
  const indexed =
    owner === undefined
      ? first(ofOwner, sql`status COLLATE "C"`)
      : sql`${first(sql`${ofOwner} AND is_item`)} UNION ALL ${first(sql`${ofOwner} AND NOT is_item`)}`;
  return sql`(${indexed} UNION ALL ${itemsByStatus(bounds, status, owner === undefined ? undefined : ofOwner)}) AS tasks`;
}
