/** Reads what triggers have recorded about deleted tasks and trees. See "Erasure and deletion" in docs/design/store.md. */
import { onlyRow, param, type Run, type Sql, sql } from '../sql.ts';
import type { ListQuery } from './search.ts';

/**
 * Returns the earliest time from which the query's time range has lost none of the owner's tasks, or undefined if it has
 * lost none at all. A list that has the oldest task first is judged from its cursor, because its reader has the earlier
 * tasks. The record has one span for each day, so a range that lies between two deleted tasks of a day counts as incomplete.
 */
export async function completeFrom(run: Run, owner: string, query: ListQuery): Promise<Date | undefined> {
  const cursorTime = query.isOldestFirst ? query.after?.created_at : undefined;
  const start = sql`greatest(${param(query.createdAfter ?? '-infinity')}::timestamptz, ${param(cursorTime)}::timestamptz)`;
  const end = sql`${param(query.createdBefore ?? 'infinity')}::timestamptz`;
  const { time } = onlyRow(
    await run(sql<{ time: Date | null }>`
      SELECT max(least(last_created_at + interval '1 millisecond', ${end})) AS time FROM deleted_tasks
      WHERE owner = ${owner} AND last_created_at >= ${start} AND greatest(first_created_at, ${start}) < ${end}`),
  );
  return time ?? undefined;
}

export async function isDeletedTree(run: Run, owner: string, id: string): Promise<boolean> {
  return (await run(sql`SELECT FROM deleted_trees WHERE id = ${id} AND owner = ${owner}`)).length > 0;
}

/** Merges up to `limit` spans of the days before `before` into one span for each owner. Returns a row for each of them. */
export const mergeOldSpans = (before: Sql, limit: Sql): Sql => sql`
WITH old AS (
  DELETE FROM deleted_tasks WHERE ctid = ANY(ARRAY(
    SELECT ctid FROM deleted_tasks WHERE day > '-infinity' AND day < (${before})::date
    ORDER BY day LIMIT ${limit} FOR UPDATE SKIP LOCKED))
  RETURNING *
), merged AS (
  INSERT INTO deleted_tasks AS known
  SELECT owner, '-infinity', '-infinity', max(last_created_at) FROM old GROUP BY owner ORDER BY owner
  ON CONFLICT (owner, day) DO UPDATE SET last_created_at = greatest(known.last_created_at, excluded.last_created_at)
)
SELECT FROM old`;
