/**
 * Builds the queries for pages of tasks and batches, newest first. Each reads one range of one index, whatever the
 * table statistics say. See "Lists" in docs/design/store.md.
 */
import { param, type Sql, sql } from '../sql.ts';
import { LAST_ID, type ListPosition } from './metadata.ts';

/** The position that a page follows, and the page's size. */
export type PageBounds = Readonly<Record<'time' | 'id' | 'limit', Sql>>;

export const pageBounds = (after: ListPosition | undefined, limit: number): PageBounds => ({
  time: param(after?.createdAt ?? 'infinity'),
  id: param(after?.id ?? LAST_ID),
  limit: param(limit),
});

/**
 * Returns the end of a `WHERE` clause, for the newest rows in which `column` equals `value`. The index must end with
 * `(column, created_at, id)`. The equality is written as a range, so that the column stays in the sort key and no other
 * index provides the order. The limit is a subquery, so that the planner never expects to read all rows and sort them.
 */
export const newestWith = (column: Sql, value: Sql, { time, id, limit }: PageBounds): Sql => sql`
  ${column} >= ${value} AND (${column}, created_at, id) < (${value}, ${time}::timestamptz, ${id}::uuid)
  ORDER BY ${column} DESC, created_at DESC, id DESC LIMIT (SELECT ${limit}::int)`;

export interface TaskPage {
  readonly owner?: string | undefined;
  readonly status?: string | undefined;
  readonly after?: ListPosition | undefined;
  readonly limit: number;
}

/** Returns a relation named `tasks` that contains at least the tasks of the page, in no order. */
export function tasksOfPage({ owner, status, after, limit }: TaskPage): Sql {
  if (owner === undefined && status === undefined) return sql`tasks`;
  const bounds = pageBounds(after, limit);
  const newest = (column: Sql, value: unknown, condition = sql`true`): Sql =>
    sql`(SELECT * FROM tasks WHERE ${condition} AND ${newestWith(column, param(value), bounds)})`;
  if (status === undefined) return sql`${newest(sql`owner`, owner)} AS tasks`;
  if (owner === undefined) return sql`${newest(sql`status COLLATE "C"`, status)} AS tasks`;
  const items = newest(sql`status`, status, sql`owner = ${owner} AND is_item`);
  const singleTasks = newest(sql`status`, status, sql`owner = ${owner} AND NOT is_item`);
  return sql`(${items} UNION ALL ${singleTasks}) AS tasks`;
}
