/** Removes expired tree versions, in steps of bounded size. See "Retention" in docs/design/trees.md. */

import { ZkraftError } from '../../common/index.ts';
import { ago, oldestExpired } from '../clock.ts';
import type { Database } from '../database.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
import type { Sweep } from '../sweep.ts';
import { lockTree } from './lock.ts';
import type { TreeRetention } from './types.ts';

/** Bytes that each version row counts against the quota, in addition to its encrypted updates, cursor and removed indices. */
export const VERSION_BYTES = 256;

const DAY_MS = 24 * 3_600_000;
/** The spare versions of an owner may take this share of its quota, in addition to that quota. */
const SPARE_SHARE = 1 / 4;
const EXAMINED_TREES_MAX = 200;
const STEP_TREES_MAX = 16;
const STEP_VERSIONS_MAX = 256;
const STEP_ROWS_MAX = 512;

/** A condition on a tree. Its versions must stay until its record of departures has been derived from them. */
const IS_PRUNABLE = sql`deleted_at IS NULL AND derived_version IS NULL`;

/** The bytes of the row `v` of `tree_versions`. */
const ROW_BYTES = sql`${raw(VERSION_BYTES)} + coalesce(octet_length(v.updates), 0) + coalesce(octet_length(v.cursor), 0)
  + coalesce(octet_length(v.removed_indices), 0)`;

/** The time for which a replaced version is retained whatever its size. After it, the version is spare. */
const guaranteedMs = ({ versionRetentionMs }: TreeRetention): number => Math.min(DAY_MS, versionRetentionMs);

const spareBytesMax = ({ ownerBytesMax = Number.MAX_SAFE_INTEGER }: TreeRetention): number =>
  Math.ceil(ownerBytesMax * SPARE_SHARE);

/** Builds an expression for the spare bytes that the owner of tree `t` can still have. It can be negative. */
const spareRoom = (retention: TreeRetention): Sql => sql`(
  SELECT ${spareBytesMax(retention)}::bigint - sum(spare_bytes) FROM trees WHERE owner = t.owner AND deleted_at IS NULL)`;

/** Builds an expression for the newest version below `version` that a tag retains, or -1. */
const taggedBelow = (treeId: Sql, version: Sql): Sql =>
  sql`(SELECT coalesce(max(version), -1) FROM tree_tags WHERE tree_id = ${treeId} AND version < ${version})`;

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
 * whose owner submits ranges, those are the versions after a stranded one. Tasks of a tagged version do not count,
 * because a service can have some at all times.
 */
const oldestMax = (versionsKept: Sql): Sql => sql`least(t.version - ${versionsKept} + 1,
  (SELECT sync_base FROM tree_versions WHERE tree_id = t.id AND version = t.version),
  (SELECT min(version) - 1 FROM tree_versions WHERE tree_id = t.id AND needs_proof),
  CASE WHEN t.public_leaves AND NOT t.prove_transitions THEN least(
    (${firstStranded(sql`c.from_version`)} ORDER BY 1 LIMIT 1),
    (${firstStranded(sql`(c.trees #>> '{0,version}')::bigint`)} AND completed = size ORDER BY 1 LIMIT 1)) END,
  (SELECT min(retained_version) FROM task_trees WHERE tree_id = t.id AND retained_version >= t.oldest_version
    AND retained_version <> ALL (ARRAY(SELECT version FROM tree_tags WHERE tree_id = t.id))))`;

/** The oldest version of tree `t` whose spare bytes must be measured. */
const SPARE_END = sql`greatest(t.spare_end, t.oldest_version)`;

/** Builds an expression for the time at which a version of tree `t` was replaced. */
const replacedAt = (version: Sql): Sql =>
  sql`(SELECT created_at FROM tree_versions WHERE tree_id = t.id AND version = ${version} + 1)`;

/** Builds the condition that tree `t` has a version that can become spare. */
const canSpare = (retention: TreeRetention): Sql => sql`CASE
  WHEN ${retention.versionRetentionMs > DAY_MS} AND ${SPARE_END} <= t.version - ${retention.versionsKept}
    AND ${replacedAt(SPARE_END)} <= ${ago(DAY_MS)}
  THEN ${spareRoom(retention)} > 0 END`;

interface TreeKey {
  readonly id: string;
  readonly owner: string;
}

/**
 * Examines the trees that follow the ID `after`. Owners take turns, so that one owner's trees cannot fill every step. Of
 * one owner's trees, that with the oldest version comes first.
 */
async function findPrunable(run: Run, retention: TreeRetention, after: string) {
  const versionsKept = param(retention.versionsKept);
  const rows = await run(sql<{ last: string | null; trees: TreeKey[] }>`
    WITH examined AS (
      SELECT *, ${replacedAt(sql`t.oldest_version`)} AS since, row_number() OVER (ORDER BY id) AS number FROM trees t
      WHERE id > ${after} AND ${IS_PRUNABLE} AND version - oldest_version >= ${versionsKept}
      ORDER BY id LIMIT ${raw(EXAMINED_TREES_MAX)}
    )
    SELECT (SELECT id FROM examined WHERE number = ${raw(EXAMINED_TREES_MAX)}) AS last, ARRAY(
      SELECT json_build_object('id', id, 'owner', owner) FROM examined t
      WHERE ${canSpare(retention)} OR CASE
        WHEN since <= ${ago(retention.versionRetentionMs)} OR (since <= ${ago(DAY_MS)} AND ${spareRoom(retention)} <= 0)
        THEN oldest_version < ${oldestMax(versionsKept)} END
      ORDER BY row_number() OVER (PARTITION BY owner ORDER BY since), random() LIMIT ${raw(STEP_TREES_MAX)}) AS trees`);
  return onlyRow(rows);
}

/** Selects the former tags whose time is up, and whose versions no unfinished task uses. */
const selectReleased = (retention: TreeRetention, condition = sql`true`) => sql<TreeKey & { version: string }>`
SELECT t.id, owner, g.version FROM tree_tags g JOIN trees t ON t.id = tree_id
WHERE released_at <= ${ago(guaranteedMs(retention))} AND ${IS_PRUNABLE} AND ${condition}
  AND NOT EXISTS (SELECT FROM task_trees WHERE tree_id = t.id AND retained_version = g.version OFFSET 0)
ORDER BY released_at LIMIT ${raw(STEP_TREES_MAX)}`;

/**
 * Removes the retained versions in [from, to), where `to` is retained, and the page rows that only they can read.
 *
 * If a tag retains an earlier version, that version keeps its rows, and `to` takes over the lists of written pages, so
 * that its list covers all differences between the two. Otherwise, empty rows hide nothing, and are removed too.
 *
 * A version row that has an idempotency key is only marked as pruned, so that the gateway can recognize a retried request
 * for 24 more hours.
 */
const removeVersions = ({ treeId, from, to }: Record<'treeId' | 'from' | 'to', Sql>): Sql => sql`
WITH tagged AS (SELECT ${taggedBelow(treeId, from)} AS version), span AS (
  SELECT version, pages, ${ROW_BYTES} AS bytes FROM tree_versions v
  WHERE tree_id = ${treeId} AND version BETWEEN ${from} AND ${to} AND pruned_at IS NULL
), pages AS (
  DELETE FROM tree_pages WHERE ctid = ANY (ARRAY(
    SELECT p.ctid FROM (SELECT id, count(*) FROM span, unnest(pages) AS id WHERE version > ${from} GROUP BY id) written,
      tagged, LATERAL (
        SELECT ctid, row_number() OVER (ORDER BY version DESC) AS age, octet_length(content) AS bytes FROM tree_pages
        WHERE tree_id = ${treeId} AND page_id = written.id AND version > tagged.version AND version <= ${to}
        ORDER BY version DESC LIMIT written.count + 1
      ) p WHERE p.age > 1 OR (p.bytes = 0 AND tagged.version < 0)))
  RETURNING octet_length(content) AS bytes
), merged AS (
  UPDATE tree_versions SET pages = ARRAY(SELECT DISTINCT unnest(pages) FROM span)
  WHERE tree_id = ${treeId} AND version = ${to} AND (SELECT version FROM tagged) >= 0
), deleted AS (
  DELETE FROM tree_versions WHERE tree_id = ${treeId} AND version >= ${from} AND version < ${to} AND key_hash IS NULL
), kept AS (
  UPDATE tree_versions SET pruned_at = now(), root_tag = NULL, updates = NULL, pages = '{}'
  WHERE tree_id = ${treeId} AND version >= ${from} AND version < ${to} AND key_hash IS NOT NULL AND pruned_at IS NULL
)
UPDATE trees SET storage_bytes = storage_bytes - (SELECT coalesce(sum(bytes), 0) FROM pages)
  - (SELECT sum(bytes) FROM span WHERE version < ${to})
WHERE id = ${treeId}`;

const DELETE_RECORDS = sql`
DELETE FROM tree_versions WHERE ${oldestExpired('tree_versions', 'pruned_at', DAY_MS, STEP_ROWS_MAX)} RETURNING 1`;

/** Removes some expired versions and idempotency records. Returns whether more work may remain. */
export async function pruneVersions(database: Database, retention: TreeRetention, sweep: Sweep): Promise<boolean> {
  const operation = 'pruning tree versions';
  const query = database.runner(operation);
  /** Runs `work` for each tree under its lock, and returns whether it ran for any. */
  async function forEach<Tree extends TreeKey>(trees: Tree[], work: (run: Run, tree: Tree) => Promise<void>) {
    let hasRun = false;
    for (const tree of trees) {
      try {
        await database.transaction(operation, async (run) => {
          await lockTree(run, tree.owner, tree.id);
          await work(run, tree);
        });
        hasRun = true;
      } catch (error) {
        // Leave a locked tree for a later step, because all of this gateway's cleanup would wait behind it.
        if (!['tree_busy', 'tree_not_found'].includes(ZkraftError.from(error).code)) throw error;
      }
    }
    return hasRun;
  }
  const hasReleased = await forEach(await query(selectReleased(retention)), (run, { id, version }) =>
    dropReleased(run, id, version, retention),
  );
  const hasMore = await sweep.advance(async (after) => {
    const { last, trees } = await findPrunable(query, retention, after);
    const hasMore = await forEach(trees, async (run, { id }) => {
      await pruneTree(run, id, retention);
      await spareVersions(run, id, retention);
    });
    return { last, hasMore };
  });
  const records = await query(DELETE_RECORDS);
  return hasReleased || hasMore || records.length >= STEP_ROWS_MAX;
}

/** A version that has a successor. */
interface Replaced {
  version: string;
  /** The number of pages that the successor wrote, and the time since then. */
  pages: number;
  age_ms: number;
  is_tagged: boolean;
  spare_bytes: string | null;
}

/** Selects the versions of a tree from `start` up to `end`, as many as one step can handle. */
const selectReplaced = (id: string, start: Sql, end: Sql) => sql<Replaced>`
SELECT v.* FROM trees t, LATERAL (
  SELECT version - 1 AS version, cardinality(pages) AS pages, date_part('epoch', now() - created_at) * 1000 AS age_ms,
    EXISTS (SELECT FROM tree_tags WHERE tree_id = t.id AND version = successor.version - 1) AS is_tagged,
    (SELECT spare_bytes FROM tree_versions WHERE tree_id = t.id AND version = successor.version - 1)
  FROM tree_versions successor WHERE tree_id = t.id AND version > ${start} AND version <= ${end}
  ORDER BY successor.version LIMIT ${raw(STEP_VERSIONS_MAX)}
) v WHERE t.id = ${id} ORDER BY v.version`;

/** Returns the first of `versions` that satisfy `isDue`, within the size of one step. */
function firstDue(versions: readonly Replaced[], isDue: (version: Replaced) => boolean): Replaced[] {
  const due: Replaced[] = [];
  let pages = 0;
  for (const version of versions) {
    if (pages >= STEP_ROWS_MAX || !isDue(version)) break;
    due.push(version);
    pages += version.pages;
  }
  return due;
}

/** Advances `oldest_version` past the versions that have expired, or that are past their guaranteed time while there is no room for spare ones. */
async function pruneTree(run: Run, id: string, retention: TreeRetention): Promise<void> {
  const bound = oldestMax(param(retention.versionsKept));
  const versions = await run(selectReplaced(id, sql`t.oldest_version`, bound));
  const { room } = onlyRow(
    await run(sql<{ room: string }>`SELECT ${spareRoom(retention)} AS room FROM trees t WHERE id = ${id}`),
  );
  let spareBytes = 0;
  const due = firstDue(versions, ({ age_ms, spare_bytes }) => {
    const hasRoom = Number(room) + spareBytes > 0;
    const isDue = age_ms >= (hasRoom ? retention.versionRetentionMs : guaranteedMs(retention));
    if (isDue) spareBytes += Number(spare_bytes);
    return isDue;
  });
  if (due.length === 0) return;
  let from = Number(due[0]?.version);
  const end = from + due.length;
  await run(sql`
    UPDATE trees SET oldest_version = ${end}, spare_bytes = spare_bytes - ${spareBytes}, storage_bytes = storage_bytes + ${spareBytes}
    WHERE id = ${id}`);
  for (const to of [...due.filter(({ is_tagged }) => is_tagged).map(({ version }) => Number(version)), end]) {
    if (from < to) await run(removeVersions({ treeId: param(id), from: param(from), to: param(to) }));
    from = to + 1;
  }
}

/**
 * Stops charging the quota for the versions that are past their guaranteed time: for the version's row, and for the page
 * rows that its successor replaced, unless a tag needs them. A version is measured again after such a tag has gone.
 */
async function spareVersions(run: Run, id: string, retention: TreeRetention): Promise<void> {
  if ((await run(sql`SELECT FROM trees t WHERE id = ${id} AND ${canSpare(retention)}`)).length === 0) return;
  const end = sql`t.version - ${retention.versionsKept} + 1`;
  const due = firstDue(await run(selectReplaced(id, SPARE_END, end)), ({ age_ms }) => age_ms >= DAY_MS);
  if (due.length === 0) return;
  const treeId = param(id);
  const from = Number(due[0]?.version);
  await run(sql`
    WITH earlier AS (
      SELECT coalesce(sum(spare_bytes), 0) AS bytes FROM tree_versions
      WHERE tree_id = ${treeId} AND version >= ${from} AND version < ${from + due.length}
    ), spared AS (
      UPDATE tree_versions v SET spare_bytes = least(${spareBytesMax(retention)}::bigint, ${ROW_BYTES} + (
        SELECT coalesce(sum(p.bytes), 0) FROM tree_versions successor, unnest(successor.pages) AS written (id), LATERAL (
          SELECT version, octet_length(content) AS bytes FROM tree_pages
          WHERE tree_id = ${treeId} AND page_id = written.id AND version <= v.version ORDER BY version DESC LIMIT 1
        ) p WHERE successor.tree_id = ${treeId} AND successor.version = v.version + 1
          AND p.version > ${taggedBelow(treeId, sql`successor.version`)}))
      WHERE tree_id = ${treeId} AND version >= ${from} AND version < ${from + due.length} RETURNING spare_bytes
    )
    UPDATE trees SET spare_end = ${from + due.length}, spare_bytes = spare_bytes + bytes, storage_bytes = storage_bytes - bytes
    FROM (SELECT sum(spare_bytes) - (TABLE earlier) AS bytes FROM spared) total WHERE id = ${treeId}`);
}

/** Deletes a former tag, and its version if nothing else retains that. */
async function dropReleased(run: Run, id: string, version: string, retention: TreeRetention): Promise<void> {
  if ((await run(selectReleased(retention, sql`t.id = ${id} AND g.version = ${version}`))).length === 0) return;
  await run(sql`DELETE FROM tree_tags WHERE tree_id = ${id} AND version = ${version} AND tag IS NULL`);
  await run(sql`UPDATE trees SET spare_end = least(spare_end, ${version}) WHERE id = ${id}`);
  // This is the version itself or an earlier one, unless the version is no longer retained.
  const { next } = onlyRow(
    await run(sql<{ next: string }>`
      SELECT least(oldest_version, (SELECT min(version) FROM tree_tags WHERE tree_id = t.id AND version >= ${version})) AS next
      FROM trees t WHERE id = ${id}`),
  );
  if (Number(next) <= Number(version)) return;
  await run(removeVersions({ treeId: param(id), from: param(version), to: param(next) }));
}

/**
 * Deletes the contents of the versions after `syncBase`, and returns the bytes that the tree then counts against the quota.
 * No task or tag can use those versions. The tree must be locked, and get a new version in the same transaction.
 */
export async function abandonSync(run: Run, id: string, syncBase: number): Promise<number> {
  const [treeId, base] = [param(id), param(syncBase)];
  const statement = sql<{ storage_bytes: string }>`
    WITH span AS (
      SELECT version, pages, spare_bytes, octet_length(updates) AS bytes FROM tree_versions WHERE tree_id = ${treeId} AND version >= ${base}
    ), pages AS (
      DELETE FROM tree_pages WHERE ctid = ANY (ARRAY(
        SELECT p.ctid FROM (SELECT DISTINCT unnest(pages) AS id FROM span WHERE version > ${base}) written, LATERAL (
          SELECT ctid FROM tree_pages WHERE tree_id = ${treeId} AND page_id = written.id AND version > ${base} OFFSET 0) p))
      RETURNING octet_length(content) AS bytes
    ), emptied AS (
      UPDATE tree_versions SET is_abandoned = true, pages = '{}', updates = NULL, spare_bytes = NULL
      WHERE tree_id = ${treeId} AND version > ${base}
    ), charged AS (
      UPDATE tree_versions SET spare_bytes = NULL WHERE tree_id = ${treeId} AND version = ${base} AND spare_bytes IS NOT NULL
    )
    UPDATE trees SET spare_end = least(spare_end, ${base}), spare_bytes = trees.spare_bytes - spare,
      storage_bytes = storage_bytes + spare - updates - (SELECT coalesce(sum(bytes), 0) FROM pages)
    FROM (SELECT coalesce(sum(spare_bytes), 0) AS spare, coalesce(sum(bytes) FILTER (WHERE version > ${base}), 0) AS updates FROM span) total
    WHERE id = ${treeId} RETURNING storage_bytes`;
  return Number(onlyRow(await run(statement)).storage_bytes);
}
