/**
 * Builds the queries for pages of tasks and batches, newest first. Each reads one range of one index, whatever the
 * table statistics say. See "Lists" in docs/design/store.md.
 */
import { LAST_ID, type ListPosition } from './metadata.ts';

/** SQL expressions for the position that a page follows, and for its size. */
export interface PageBounds {
  readonly time: string;
  readonly id: string;
  readonly limit: string;
}

/**
 * Returns the end of a `WHERE` clause, for the newest rows in which `column` equals `value`. The index must end with
 * `(column, created_at, id)`. The equality is written as a range, so that the column stays in the sort key and no other
 * index provides the order. The limit is a subquery, so that the planner never expects to read all rows and sort them.
 */
export const newestWith = (column: string, value: string, { time, id, limit }: PageBounds): string => `
  ${column} >= ${value} AND (${column}, created_at, id) < (${value}, ${time}::timestamptz, ${id}::uuid)
  ORDER BY ${column} DESC, created_at DESC, id DESC LIMIT (SELECT ${limit}::int)`;

/** Appends `value` to the parameters of a statement, and returns its placeholder, such as `$3`. */
export function addParameter(values: unknown[], value: unknown): string {
  values.push(value);
  return `$${values.length}`;
}

export interface TaskPage {
  readonly owner?: string | undefined;
  readonly status?: string | undefined;
  readonly after?: ListPosition | undefined;
  readonly limit: number;
}

/**
 * Returns a relation named `tasks` that contains at least the tasks of the page, in no order, and appends its parameters
 * to `values`.
 */
export function tasksOfPage({ owner, status, after, limit }: TaskPage, values: unknown[]): string {
  if (owner === undefined && status === undefined) return 'tasks';
  const parameter = (value: unknown): string => addParameter(values, value);
  const bounds = {
    time: parameter(after?.createdAt ?? 'infinity'),
    id: parameter(after?.id ?? LAST_ID),
    limit: parameter(limit),
  };
  const newest = (column: string, value: unknown, condition = 'true'): string =>
    `(SELECT * FROM tasks WHERE ${condition} AND ${newestWith(column, parameter(value), bounds)})`;
  if (status === undefined) return `${newest('owner', owner)} AS tasks`;
  if (owner === undefined) return `${newest('status COLLATE "C"', status)} AS tasks`;
  const ranges = ['is_item', 'NOT is_item'].map((kind) =>
    newest('status', status, `owner = ${parameter(owner)} AND ${kind}`),
  );
  return `(${ranges.join(' UNION ALL ')}) AS tasks`;
}
