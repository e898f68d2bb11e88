/**
 * Builds the queries for pages of tasks and batches, in the order of their creation. Each reads one range of one index,
 * whatever the table statistics say. See "Lists" in docs/design/store.md.
 */
import { param, type Sql, sql } from '../sql.ts';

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
export type PageBounds = Readonly<Record<'time' | 'id' | 'limit' | 'follows' | 'direction', Sql>>;

export const pageBounds = ({ after, isOldestFirst, limit }: PageQuery): PageBounds => ({
  time: sql`${param(after?.created_at ?? (isOldestFirst ? '-infinity' : 'infinity'))}::timestamptz`,
  id: sql`${param(after?.id ?? LAST_ID)}::uuid`,
  // With a subquery as the limit, the planner never expects to read all rows and sort them.
  limit: sql`(SELECT ${param(limit)}::int)`,
  follows: isOldestFirst ? sql`>` : sql`<`,
  direction: isOldestFirst ? sql`ASC` : sql`DESC`,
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

export interface TaskPage extends PageQuery {
  readonly owner?: string | undefined;
  readonly status?: string | undefined;
}

/** Returns a relation named `tasks` that contains at least the tasks of the page, in no order. */
export function tasksOfPage(page: TaskPage): Sql {
  const { owner, status } = page;
  if (owner === undefined && status === undefined) return sql`tasks`;
  const bounds = pageBounds(page);
  const first = (column: Sql, value: unknown, condition = sql`true`): Sql =>
    sql`(SELECT * FROM tasks WHERE ${condition} AND ${pageWith(column, param(value), bounds)})`;
  if (status === undefined) return sql`${first(sql`owner`, owner)} AS tasks`;
  if (owner === undefined) return sql`${first(sql`status COLLATE "C"`, status)} AS tasks`;
  const items = first(sql`status`, status, sql`owner = ${owner} AND is_item`);
  const singleTasks = first(sql`status`, status, sql`owner = ${owner} AND NOT is_item`);
  return sql`(${items} UNION ALL ${singleTasks}) AS tasks`;
}
