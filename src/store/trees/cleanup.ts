/** Removes expired tree versions and the rows of deleted trees, in steps of bounded size. */

import { ZkraftError } from '../../common/index.ts';
import { ago, oldestExpired } from '../clock.ts';
import type { Database, Row, Run } from '../database.ts';
import { raw } from '../sql.ts';
import type { Sweep } from '../sweep.ts';
import { lockTree } from './lock.ts';
import type { TreeRetention } from './types.ts';

/** Bytes that each version row counts against the quota, in addition to its encrypted updates, cursor and removed indices. */
export const VERSION_BYTES = 256;

const KEY_RETENTION_MS = 24 * 3_600_000;
const EXAMINED_TREES_MAX = 200;
const STEP_TREES_MAX = 16;
const STEP_VERSIONS_MAX = 256;
const STEP_ROWS_MAX = 512;

/**
 * The oldest version of tree `t` that is among the newest $1 versions, is used by an unfinished task, or precedes an
 * unfinished sync or a version that still needs a transition proof.
 */
const OLDEST_MAX = `least(t.version - $1 + 1,
  (SELECT sync_base FROM tree_versions WHERE tree_id = t.id AND version = t.version),
  (SELECT min(version) - 1 FROM tree_versions WHERE tree_id = t.id AND needs_proof),
  (SELECT min(retained_version) FROM task_trees WHERE tree_id = t.id AND retained_version >= t.oldest_version))`;
/** Whether a version replaced its predecessor at least $2 milliseconds ago. */
const HAS_EXPIRED_PREDECESSOR = `created_at <= ${ago(raw('$2'))}`;

/** Examines the trees that follow $3. Owners take turns, so that one owner's trees cannot fill every step. */
const SELECT_PRUNABLE = `
WITH examined AS (
  SELECT *, row_number() OVER (ORDER BY id) AS number FROM trees
  WHERE id > $3 AND deleted_at IS NULL AND version - oldest_version >= $1 ORDER BY id LIMIT ${EXAMINED_TREES_MAX}
)
SELECT (SELECT id FROM examined WHERE number = ${EXAMINED_TREES_MAX}) AS last, ARRAY(
  SELECT json_build_object('id', id, 'owner', owner) FROM examined t
  WHERE CASE WHEN (SELECT ${HAS_EXPIRED_PREDECESSOR} FROM tree_versions WHERE tree_id = t.id AND version = t.oldest_version + 1)
    THEN oldest_version < ${OLDEST_MAX} END
  ORDER BY row_number() OVER (PARTITION BY owner), random() LIMIT ${STEP_TREES_MAX}) AS trees`;
/** Selects the oldest deleted tree of a random owner. */
const SELECT_DELETED = `
SELECT id FROM trees WHERE deleted_at IS NOT NULL
ORDER BY md5(owner || now()), deleted_at LIMIT 1 FOR UPDATE SKIP LOCKED`;
const SELECT_SUCCESSORS = `
SELECT t.oldest_version, v.* FROM trees t, LATERAL (
  SELECT version, cardinality(pages) AS pages, ${HAS_EXPIRED_PREDECESSOR} AS is_due FROM tree_versions
  WHERE tree_id = t.id AND version > t.oldest_version AND version <= ${OLDEST_MAX}
  ORDER BY version LIMIT ${STEP_VERSIONS_MAX}
) v WHERE t.id = $3 ORDER BY v.version`;
/**
 * Removes versions [$2, $3), the page rows that their successors replaced, and the successors' empty rows, which then hide
 * nothing. A version row that has an idempotency key is only marked as pruned, so that the gateway can recognize a retried
 * request for 24 more hours.
 */
const PRUNE = `
WITH pages AS (
  DELETE FROM tree_pages WHERE ctid = ANY (ARRAY(
    SELECT p.ctid FROM tree_versions v, unnest(v.pages) AS written (id), LATERAL (
      SELECT ctid, version, octet_length(content) AS bytes FROM tree_pages
      WHERE tree_id = $1 AND page_id = written.id AND version <= v.version ORDER BY version DESC LIMIT 2
    ) p WHERE v.tree_id = $1 AND v.version > $2 AND v.version <= $3 AND (p.version < v.version OR p.bytes = 0)))
  RETURNING octet_length(content) AS bytes
), deleted AS (
  DELETE FROM tree_versions WHERE tree_id = $1 AND version >= $2 AND version < $3 AND key_hash IS NULL
), kept AS (
  UPDATE tree_versions SET pruned_at = now(), root_tag = NULL, updates = NULL, pages = '{}'
  WHERE tree_id = $1 AND version >= $2 AND version < $3 AND key_hash IS NOT NULL
), freed AS (
  SELECT (SELECT coalesce(sum(bytes), 0) FROM pages)
    + sum(${VERSION_BYTES} + coalesce(octet_length(updates), 0) + coalesce(octet_length(cursor), 0)
      + coalesce(octet_length(removed_indices), 0)) AS bytes
  FROM tree_versions WHERE tree_id = $1 AND version >= $2 AND version < $3
)
UPDATE trees SET oldest_version = $3, storage_bytes = storage_bytes - bytes FROM freed WHERE id = $1`;

const DELETE_RECORDS = `DELETE FROM tree_versions WHERE ${oldestExpired('tree_versions', 'pruned_at', raw('$1'), STEP_ROWS_MAX)} RETURNING 1`;

const deleteSome = (table: string, condition: string, returned = 'true'): string => `
DELETE FROM ${table} WHERE ctid = ANY (ARRAY(
  SELECT ctid FROM ${table} WHERE ${condition} LIMIT ${STEP_ROWS_MAX} FOR UPDATE SKIP LOCKED)) RETURNING ${returned}`;

/** Detaches a bounded number of tasks from the deleted tree $1, and erases the inputs of those that have finished. */
const ERASE_INPUTS = `
WITH detached AS (${deleteSome('task_trees', 'tree_id = $1', '*')}), erased AS (
  DELETE FROM task_inputs WHERE task_id = ANY (ARRAY(SELECT task_id FROM detached WHERE retained_version IS NULL))
)
SELECT FROM detached LIMIT 1`;

/** Removes some expired versions and idempotency records. Returns whether more work may remain. */
export async function pruneVersions(database: Database, retention: TreeRetention, sweep: Sweep): Promise<boolean> {
  const operation = 'pruning tree versions';
  const query = database.runner(operation);
  const limits = [retention.versionsKept, retention.versionRetentionMs];
  const hasMore = await sweep.advance(async (after) => {
    const [{ last, trees }] = (await query(SELECT_PRUNABLE, [...limits, after])) as [Row];
    let hasPruned = false;
    for (const { id, owner } of trees) {
      try {
        await database.transaction(operation, (run) => pruneTree(run, owner, id, limits));
        hasPruned = true;
      } catch (error) {
        // Leave a locked tree for a later step, because all of this gateway's cleanup would wait behind it.
        if (!['tree_busy', 'tree_not_found'].includes(ZkraftError.from(error).code)) throw error;
      }
    }
    return { last, hasMore: hasPruned };
  });
  const records = await query(DELETE_RECORDS, [KEY_RETENTION_MS]);
  return hasMore || records.length >= STEP_ROWS_MAX;
}

async function pruneTree(run: Run, owner: string, id: string, limits: readonly unknown[]): Promise<void> {
  await lockTree(run, owner, id);
  const successors = await run(SELECT_SUCCESSORS, [...limits, id]);
  let oldest: string | undefined;
  let pages = 0;
  for (const successor of successors) {
    if (!successor.is_due || pages >= STEP_ROWS_MAX) break;
    oldest = successor.version;
    pages += successor.pages;
  }
  if (oldest !== undefined) await run(PRUNE, [id, successors[0]?.oldest_version, oldest]);
}

/**
 * Removes some rows of the deleted tree `id`, or of any deleted tree if `id` is omitted. Returns false if no such tree
 * is available.
 */
export function purgeDeleted(database: Database, id?: string): Promise<boolean> {
  return database.transaction('removing a deleted tree', async (run) => {
    const [tree] = await run(
      id === undefined ? SELECT_DELETED : 'SELECT id FROM trees WHERE deleted_at IS NOT NULL AND id = $1 FOR UPDATE',
      id === undefined ? [] : [id],
    );
    if (tree === undefined) return false;
    if ((await run(ERASE_INPUTS, [tree.id])).length > 0) return true;
    for (const table of ['tree_pages', 'tree_versions']) {
      if ((await run(deleteSome(table, 'tree_id = $1'), [tree.id])).length === STEP_ROWS_MAX) return true;
    }
    await run('DELETE FROM trees WHERE id = $1', [tree.id]);
    return true;
  });
}
