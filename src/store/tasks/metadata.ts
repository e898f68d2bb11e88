/**
 * Finds tasks by their metadata, at a cost that does not depend on the number of tasks.
 *
 * `metadata_index` has one row for each pair of each task, in the order of the lists. A search reads a limited number of
 * rows for each pair of its filter, and examines the tasks of the rarest pair. See "Metadata" in docs/design/store.md.
 */
import { onlyRow, param, type Run, raw, sql } from '../sql.ts';

/** The caller's own strings on a task. They are not encrypted, and the scheduler does not read them. */
export type Metadata = Readonly<Record<string, string>>;

/** A position in a list that is ordered by creation time and ID. */
export interface ListPosition {
  readonly createdAt: Date;
  readonly id: string;
}

export interface MetadataMatches {
  readonly ids: readonly string[];
  /** The position after which the search must continue. Absent if no older match can exist. */
  readonly next?: ListPosition;
}

export const LAST_ID = 'ffffffff-ffff-ffff-ffff-ffffffffffff';
/** Maximum number of index rows that one search reads for each pair, and of tasks that it examines. */
const SEARCH_ROWS_MAX = 1_000;

/** The column of `metadata_index` that identifies an entry of each list. */
const ID_COLUMNS = { tasks: sql`task_id`, submissions: sql`submission_id` };
/** `tasks` are single tasks and the items of batches. `submissions` are single tasks and whole batches. */
export type TaskList = keyof typeof ID_COLUMNS;

/** Returns the newest entries of an owner's list, after `after`, that have every pair of the non-empty `metadata`. */
export async function searchMetadata(
  run: Run,
  list: TaskList,
  owner: string,
  metadata: Metadata,
  after: ListPosition | undefined,
): Promise<MetadataMatches> {
  const id = ID_COLUMNS[list];
  const pairs = param(JSON.stringify(metadata));
  // The limit is a subquery for the same reason as in `newestWith`.
  const rows = await run(sql<{ found: number; oldest: Date | null; last_id: string | null; ids: string[] }>`
    SELECT found, oldest, ids[found] AS last_id, ARRAY(
      SELECT candidate.id FROM unnest(ids, task_ids) AS candidate (id, task_id)
      WHERE (SELECT metadata FROM tasks WHERE tasks.id = task_id) @> ${pairs})::text[] AS ids
    FROM (
      SELECT newest.* FROM jsonb_each_text(${pairs}::jsonb), LATERAL (
        SELECT count(*)::int AS found, min(created_at) AS oldest, array_agg(id ORDER BY created_at DESC, id DESC) AS ids,
               array_agg(task_id ORDER BY created_at DESC, id DESC) AS task_ids
        FROM (
          SELECT created_at, ${id} AS id, task_id FROM metadata_index
          WHERE tag = zkraft_metadata_tag(${owner}, key, value) AND ${id} IS NOT NULL
            AND (created_at, ${id}) < (${after?.createdAt ?? 'infinity'}::timestamptz, ${after?.id ?? LAST_ID}::uuid)
          ORDER BY created_at DESC, ${id} DESC LIMIT (SELECT ${raw(SEARCH_ROWS_MAX)})) AS entries) AS newest
      ORDER BY found, oldest LIMIT 1) AS rarest`);
  const { found, oldest, last_id, ids } = onlyRow(rows);
  return found === SEARCH_ROWS_MAX && oldest && last_id ? { ids, next: { createdAt: oldest, id: last_id } } : { ids };
}
