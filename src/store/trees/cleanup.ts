/** Removes the rows of deleted trees, in steps of bounded size. */

import type { Database } from '../database.ts';
import { raw, type Sql, sql } from '../sql.ts';
import { itemsOf } from '../tasks/rows.ts';

const STEP_ROWS_MAX = 512;

/** Selects the oldest deleted tree of a random owner. */
const SELECT_DELETED = sql<{ id: string }>`
SELECT id FROM trees WHERE deleted_at IS NOT NULL
ORDER BY md5(owner || now()), deleted_at LIMIT 1 FOR UPDATE SKIP LOCKED`;

const deleteSome = (table: Sql, treeId: string): Sql => sql`
DELETE FROM ${table} WHERE ctid = ANY (ARRAY(
  SELECT ctid FROM ${table} WHERE tree_id = ${treeId} LIMIT ${raw(STEP_ROWS_MAX)} FOR UPDATE SKIP LOCKED)) RETURNING true`;

/**
 * Detaches a bounded number of tasks from a deleted tree, and erases the inputs of those that have finished. The row of a
 * batch stands for the items that inherit its trees, so a step can exceed its limit by less than one batch.
 */
const eraseInputs = (treeId: string): Sql => sql`
WITH found AS (
  SELECT ctid, coalesce((SELECT size FROM batches WHERE id = task_id), 1) AS size FROM task_trees WHERE tree_id = ${treeId}
  LIMIT ${raw(STEP_ROWS_MAX)} FOR UPDATE SKIP LOCKED
), detached AS (
  DELETE FROM task_trees WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM (SELECT ctid, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS earlier FROM found) AS counted
    WHERE earlier < ${raw(STEP_ROWS_MAX)}))
  RETURNING task_id
), erased AS (
  DELETE FROM task_inputs WHERE (ended_at IS NULL) IS FALSE AND task_id = ANY (ARRAY(
    SELECT task_id FROM detached UNION ALL
    SELECT items.id FROM detached, ${itemsOf(sql`task_id`)} WHERE trees IS NULL))
)
SELECT FROM detached LIMIT 1`;

/** Lets a bounded number of a deleted tree's chains expire like other batches. */
const releaseChains = (treeId: string): Sql => sql`
UPDATE batches SET kept_for = NULL
WHERE id = ANY (ARRAY(SELECT id FROM batches WHERE kept_for = ${treeId} LIMIT ${raw(STEP_ROWS_MAX)})) RETURNING true`;

/**
 * Removes some rows of the deleted tree `id`, or of any deleted tree if `id` is omitted. Returns false if no such tree
 * is available.
 */
export function purgeDeleted(database: Database, id?: string): Promise<boolean> {
  return database.transaction('removing a deleted tree', async (run) => {
    const selectById = sql<{ id: string }>`SELECT id FROM trees WHERE deleted_at IS NOT NULL AND id = ${id} FOR UPDATE`;
    const [tree] = await run(id === undefined ? SELECT_DELETED : selectById);
    if (tree === undefined) return false;
    if ((await run(eraseInputs(tree.id))).length > 0) return true;
    if ((await run(releaseChains(tree.id))).length === STEP_ROWS_MAX) return true;
    for (const table of [sql`tree_pages`, sql`tree_versions`, sql`tree_tags`, sql`tree_departures`]) {
      if ((await run(deleteSome(table, tree.id))).length === STEP_ROWS_MAX) return true;
    }
    await run(sql`DELETE FROM trees WHERE id = ${tree.id}`);
    return true;
  });
}
