/** Removes the rows of deleted trees, in steps of bounded size. */

import type { Database } from '../database.ts';
import { raw, type Sql, sql } from '../sql.ts';

const STEP_ROWS_MAX = 512;

/** Selects the oldest deleted tree of a random owner. */
const SELECT_DELETED = sql<{ id: string }>`
SELECT id FROM trees WHERE deleted_at IS NOT NULL
ORDER BY md5(owner || now()), deleted_at LIMIT 1 FOR UPDATE SKIP LOCKED`;

const deleteSome = (table: Sql, treeId: string, returned = sql`true`): Sql => sql`
DELETE FROM ${table} WHERE ctid = ANY (ARRAY(
  SELECT ctid FROM ${table} WHERE tree_id = ${treeId} LIMIT ${raw(STEP_ROWS_MAX)} FOR UPDATE SKIP LOCKED)) RETURNING ${returned}`;

/** Detaches a bounded number of tasks from a deleted tree, and erases the inputs of those that have finished. */
const eraseInputs = (treeId: string): Sql => sql`
WITH detached AS (${deleteSome(sql`task_trees`, treeId, sql`*`)}), erased AS (
  DELETE FROM task_inputs WHERE task_id = ANY (ARRAY(SELECT task_id FROM detached WHERE retained_version IS NULL))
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
