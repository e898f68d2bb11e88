/** Removes expired tree versions and the rows of deleted trees, in steps of bounded size. */

import { ZkraftError } from '../../common/index.ts';
import { ago, oldestExpired } from '../clock.ts';
import type { Database } from '../database.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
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
 * Builds a query for the first version of tree `t`, among those that one step can remove, at which a contract can be
 * stranded: a chain starts or ends there, but no completed chain starts there. `position` is that end of the chain `c`.
 * Versions before a rollback or a truncation do not count, because no chain can lead from them to the current one.
 */
const firstStranded = (position: Sql): Sql => sql`
SELECT ${position} FROM batches c
WHERE kept_for = t.id AND ${position} <= t.oldest_version + ${raw(STEP_VERSIONS_MAX)}
  AND ${position} >= greatest(t.oldest_version,
    (SELECT max(version) FROM tree_versions WHERE tree_id = t.id AND change_type IN ('rollback', 'truncate')))
  AND NOT EXISTS (SELECT FROM batches WHERE kept_for = t.id AND from_version = ${position} AND completed = size OFFSET 0)`;

/**
 * Builds an expression for the oldest version of tree `t` that is among the newest `versionsKept` versions, is used by an
 * unfinished task, or precedes an unfinished sync or a version that still needs a transition proof. In a tree
 * whose owner submits ranges, those are the versions after a stranded one.
 */
const oldestMax = (versionsKept: Sql): Sql => sql`least(t.version - ${versionsKept} + 1,
  (SELECT sync_base FROM tree_versions WHERE tree_id = t.id AND version = t.version),
  (SELECT min(version) - 1 FROM tree_versions WHERE tree_id = t.id AND needs_proof),
  CASE WHEN t.public_leaves AND NOT t.prove_transitions THEN least(
    (${firstStranded(sql`c.from_version`)} ORDER BY 1 LIMIT 1),
    (${firstStranded(sql`(c.trees #>> '{0,version}')::bigint`)} AND completed = size ORDER BY 1 LIMIT 1)) END,
  (SELECT min(retained_version) FROM task_trees WHERE tree_id = t.id AND retained_version >= t.oldest_version))`;

/** Builds the condition that a version replaced its predecessor at least `versionRetentionMs` ago. */
const hasExpiredPredecessor = ({ versionRetentionMs }: TreeRetention): Sql =>
  sql`created_at <= ${ago(versionRetentionMs)}`;

/** Examines the trees that follow the ID `after`. Owners take turns, so that one owner's trees cannot fill every step. */
async function findPrunable(run: Run, retention: TreeRetention, after: string) {
  const versionsKept = param(retention.versionsKept);
  const rows = await run(sql<{ last: string | null; trees: { id: string; owner: string }[] }>`
    WITH examined AS (
      SELECT *, row_number() OVER (ORDER BY id) AS number FROM trees
      WHERE id > ${after} AND deleted_at IS NULL AND version - oldest_version >= ${versionsKept}
      ORDER BY id LIMIT ${raw(EXAMINED_TREES_MAX)}
    )
    SELECT (SELECT id FROM examined WHERE number = ${raw(EXAMINED_TREES_MAX)}) AS last, ARRAY(
      SELECT json_build_object('id', id, 'owner', owner) FROM examined t
      WHERE CASE
        WHEN (SELECT ${hasExpiredPredecessor(retention)} FROM tree_versions WHERE tree_id = t.id AND version = t.oldest_version + 1)
        THEN oldest_version < ${oldestMax(versionsKept)} END
      ORDER BY row_number() OVER (PARTITION BY owner), random() LIMIT ${raw(STEP_TREES_MAX)}) AS trees`);
  return onlyRow(rows);
}

/** Selects the oldest deleted tree of a random owner. */
const SELECT_DELETED = sql<{ id: string }>`
SELECT id FROM trees WHERE deleted_at IS NOT NULL
ORDER BY md5(owner || now()), deleted_at LIMIT 1 FOR UPDATE SKIP LOCKED`;

/**
 * Removes versions [from, to), the page rows that their successors replaced, and the successors' empty rows, which then hide
 * nothing. A version row that has an idempotency key is only marked as pruned, so that the gateway can recognize a retried
 * request for 24 more hours.
 */
const removeVersions = ({ treeId, from, to }: Record<'treeId' | 'from' | 'to', Sql>): Sql => sql`
WITH pages AS (
  DELETE FROM tree_pages WHERE ctid = ANY (ARRAY(
    SELECT p.ctid FROM tree_versions v, unnest(v.pages) AS written (id), LATERAL (
      SELECT ctid, version, octet_length(content) AS bytes FROM tree_pages
      WHERE tree_id = ${treeId} AND page_id = written.id AND version <= v.version ORDER BY version DESC LIMIT 2
    ) p WHERE v.tree_id = ${treeId} AND v.version > ${from} AND v.version <= ${to} AND (p.version < v.version OR p.bytes = 0)))
  RETURNING octet_length(content) AS bytes
), deleted AS (
  DELETE FROM tree_versions WHERE tree_id = ${treeId} AND version >= ${from} AND version < ${to} AND key_hash IS NULL
), kept AS (
  UPDATE tree_versions SET pruned_at = now(), root_tag = NULL, updates = NULL, pages = '{}'
  WHERE tree_id = ${treeId} AND version >= ${from} AND version < ${to} AND key_hash IS NOT NULL
), freed AS (
  SELECT (SELECT coalesce(sum(bytes), 0) FROM pages)
    + sum(${raw(VERSION_BYTES)} + coalesce(octet_length(updates), 0) + coalesce(octet_length(cursor), 0)
      + coalesce(octet_length(removed_indices), 0)) AS bytes
  FROM tree_versions WHERE tree_id = ${treeId} AND version >= ${from} AND version < ${to}
)
UPDATE trees SET oldest_version = ${to}, storage_bytes = storage_bytes - bytes FROM freed WHERE id = ${treeId}`;

const DELETE_RECORDS = sql`
DELETE FROM tree_versions WHERE ${oldestExpired('tree_versions', 'pruned_at', KEY_RETENTION_MS, STEP_ROWS_MAX)} RETURNING 1`;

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

/** Removes some expired versions and idempotency records. Returns whether more work may remain. */
export async function pruneVersions(database: Database, retention: TreeRetention, sweep: Sweep): Promise<boolean> {
  const operation = 'pruning tree versions';
  const query = database.runner(operation);
  const hasMore = await sweep.advance(async (after) => {
    const { last, trees } = await findPrunable(query, retention, after);
    let hasPruned = false;
    for (const { id, owner } of trees) {
      try {
        await database.transaction(operation, (run) => pruneTree(run, owner, id, retention));
        hasPruned = true;
      } catch (error) {
        // Leave a locked tree for a later step, because all of this gateway's cleanup would wait behind it.
        if (!['tree_busy', 'tree_not_found'].includes(ZkraftError.from(error).code)) throw error;
      }
    }
    return { last, hasMore: hasPruned };
  });
  const records = await query(DELETE_RECORDS);
  return hasMore || records.length >= STEP_ROWS_MAX;
}

async function pruneTree(run: Run, owner: string, id: string, retention: TreeRetention): Promise<void> {
  await lockTree(run, owner, id);
  const successors = await run(sql<{ oldest_version: string; version: string; pages: number; is_due: boolean }>`
    SELECT t.oldest_version, v.* FROM trees t, LATERAL (
      SELECT version, cardinality(pages) AS pages, ${hasExpiredPredecessor(retention)} AS is_due FROM tree_versions
      WHERE tree_id = t.id AND version > t.oldest_version AND version <= ${oldestMax(param(retention.versionsKept))}
      ORDER BY version LIMIT ${raw(STEP_VERSIONS_MAX)}
    ) v WHERE t.id = ${id} ORDER BY v.version`);
  let oldest: string | undefined;
  let pages = 0;
  for (const successor of successors) {
    if (!successor.is_due || pages >= STEP_ROWS_MAX) break;
    oldest = successor.version;
    pages += successor.pages;
  }
  if (oldest === undefined) return;
  await run(removeVersions({ treeId: param(id), from: param(successors[0]?.oldest_version), to: param(oldest) }));
}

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
    for (const table of [sql`tree_pages`, sql`tree_versions`]) {
      if ((await run(deleteSome(table, tree.id))).length === STEP_ROWS_MAX) return true;
    }
    await run(sql`DELETE FROM trees WHERE id = ${tree.id}`);
    return true;
  });
}
