/**
 * Compares a backup with the database that it replaces, to find the removals and retirements that a restore would undo. See "What a
 * restore must not undo" in docs/design/operations.md. The queries must work with the schema of every release.
 */
import { ZkraftError } from '../common/index.ts';
import { type DatabaseOptions, type Run, sql, withConnection } from '../store/index.ts';
import { type DumpedRow, type DumpSource, readDumpedRows } from './database.ts';

/** The ID of the data key for tasks, which identifies a database and its backups. */
const TASK_KEY_ID = '00000000-0000-0000-0000-000000000000';

const REASONS = {
  removed: 'members have been removed or replaced since the backup',
  entries: 'its entries have changed since the backup',
  created: 'it has entries, and is not in the backup',
  deleted: 'it is in the backup, but no longer in the database',
  unknown: 'it has changed since the backup, and its retained versions do not show how',
} as const;

export interface Losses {
  /** Whether the database's API keys can be read, so that the restore can keep their revocations. */
  readonly keepsRevocations: boolean;
  /**
   * One line for each tree in which the restore can bring back a member or drop an entry, for each circuit version
   * whose retirement it ends, and for each unreadable part.
   */
  readonly undone: readonly string[];
}

interface LiveTree {
  id: string;
  owner: string;
  name: string | null;
  version: string;
  size: number;
  is_sparse: boolean;
}

/** A tree of the backup. A tag is the keyed hash of a root, in the text form of `bytea`. */
interface SavedTree extends Pick<LiveTree, 'id' | 'owner' | 'name' | 'version'> {
  size?: number;
  tag?: string | null | undefined;
  /** The tag of the backup's version that has the number of the live tree's current version. */
  tag_at_live_version?: string | null | undefined;
}

interface Comparison {
  id: string;
  /** Whether the live tree is in a state that the backup's tree has, or once had. */
  is_in_backup: boolean | null;
  /** Whether a version of the live tree has the backup's root, and is retained with all later ones. */
  has_base: boolean;
  /** Whether a version after that one does more than append leaves. */
  has_removals: boolean;
}

/** Finds what the restore of a dump would undo in `database`, which must have a zkraft schema. Changes nothing. */
export async function findLosses(database: DatabaseOptions, dump: DumpSource): Promise<Losses> {
  /** Returns undefined if the tables are damaged, which may be the reason for the restore. */
  const tryReading = <T>(work: (run: Run) => Promise<T>): Promise<T | undefined> =>
    withConnection(database, 'comparing the database with the backup', (run) =>
      work(run).catch((error: { code?: unknown }) => {
        if (isDamage(error)) return undefined;
        throw error;
      }),
    );
  const keys = await tryReading((run) =>
    run(sql`SELECT json_agg(api_keys) FROM api_keys WHERE revoked_at IS NOT NULL`),
  );
  const trees = await tryReading((run) => compareTrees(run, dump));
  const circuits = await tryReading((run) => findRetirements(run, dump));
  return {
    keepsRevocations: keys !== undefined,
    undone: [
      ...(keys ? [] : ['API keys: their table cannot be read, so keys that were revoked since the backup work again']),
      ...(trees ?? ['all trees: their tables cannot be read, so their changes since the backup are unknown']),
      ...(circuits ?? ['all circuits: their table cannot be read, so retired versions may accept tasks again']),
    ],
  };
}

/** Recognizes PostgreSQL's errors for a missing table, column or file, for an I/O error and for corrupt data. */
const isDamage = (error: { code?: unknown }): boolean =>
  !(error instanceof ZkraftError) && /^(42P01|42703|58...|XX...)$/.test(String(error.code));

/** A version may have been retired because its key is no longer trusted. */
async function findRetirements(run: Run, dump: DumpSource): Promise<string[]> {
  const saved: unknown[] = [];
  for await (const row of readDumpedRows(dump, 'circuit_versions')) if (row.retired_at === null) saved.push(row.digest);
  const retired = await run(sql<{ name: string; version: string }>`
    SELECT concat_ws(' of ', circuit_id, nullif(owner, '')) AS name, left(encode(digest, 'hex'), 8) AS version
    FROM circuit_versions WHERE retired_at IS NOT NULL AND digest = ANY (${saved}::text[]::bytea[]) ORDER BY 1, 2`);
  return retired.map(({ name, version }) => `circuit ${name}: version ${version} has been retired since the backup`);
}

async function compareTrees(run: Run, dump: DumpSource): Promise<string[]> {
  const liveRows = await run(sql<LiveTree>`
    SELECT id, owner, name, t.version, coalesce(size, 0) AS size, depth IS NOT NULL AND zero_value IS NULL AS is_sparse
    FROM trees t LEFT JOIN tree_versions v ON tree_id = id AND v.version = t.version WHERE deleted_at IS NULL`);
  const live = new Map(liveRows.map((tree) => [tree.id, tree]));
  const saved = await readSavedTrees(dump, live);
  const lines: string[] = [];
  const report = ({ id, owner, name }: SavedTree, reason: keyof typeof REASONS): void => {
    lines.push(`tree ${name ?? id} of ${owner}: ${REASONS[reason]}`);
  };
  for (const { id, is_in_backup, has_base, has_removals } of await run(compareVersions([...saved.values()]))) {
    const tree = live.get(id) as LiveTree;
    if (is_in_backup) continue;
    if (tree.is_sparse) report(tree, 'entries');
    else if (saved.get(id)?.size === 0) continue;
    else if (!has_base) report(tree, 'unknown');
    else if (has_removals) report(tree, 'removed');
  }
  for (const tree of liveRows) if (tree.is_sparse && tree.size > 0 && !saved.has(tree.id)) report(tree, 'created');
  const absent = [...saved.values()].filter(({ id, size }) => size !== 0 && !live.has(id));
  if (absent.length > 0 && (await isSameDatabase(run, dump))) for (const tree of absent) report(tree, 'deleted');
  return lines.sort();
}

/** Compares roots and not version numbers, because an earlier restore may have caused a number to be used again. */
const compareVersions = (saved: readonly SavedTree[]) => sql<Comparison>`
SELECT id, coalesce(base >= oldest_version, false) AS has_base,
  (SELECT root_tag IN (tag::bytea, tag_at_live_version::bytea) FROM tree_versions
   WHERE tree_id = id AND version = t.version) AS is_in_backup,
  EXISTS (SELECT FROM tree_versions WHERE tree_id = id AND version > base AND CASE change_type
    WHEN 'append' THEN false WHEN 'rollback' THEN to_version < base ELSE change_count > 0 END) AS has_removals
FROM json_to_recordset(${JSON.stringify(saved)}) AS saved (id uuid, tag text, tag_at_live_version text)
JOIN trees t USING (id), LATERAL (SELECT max(version) AS base FROM tree_versions WHERE root_tag = tag::bytea) AS same_root
WHERE deleted_at IS NULL`;

async function readSavedTrees(dump: DumpSource, live: ReadonlyMap<string, LiveTree>): Promise<Map<string, SavedTree>> {
  const saved = new Map<string, SavedTree>();
  for await (const row of readDumpedRows(dump, 'trees')) {
    const { id, owner, name, version, deleted_at } = row as DumpedRow & Omit<LiveTree, 'size' | 'is_sparse'>;
    if (deleted_at === null) saved.set(id, { id, owner, name, version });
  }
  if (saved.size === 0) return saved;
  for await (const { tree_id, version, size, root_tag } of readDumpedRows(dump, 'tree_versions')) {
    const tree = saved.get(tree_id as string);
    if (tree === undefined) continue;
    if (version === tree.version) Object.assign(tree, { size: Number(size), tag: root_tag });
    if (version === live.get(tree.id)?.version) tree.tag_at_live_version = root_tag;
  }
  return saved;
}

/** A deleted tree leaves no row, so its absence means a deletion only in the database from which the backup was made. */
async function isSameDatabase(run: Run, dump: DumpSource): Promise<boolean> {
  let fingerprint: string | null | undefined;
  for await (const row of readDumpedRows(dump, 'data_keys')) if (row.id === TASK_KEY_ID) fingerprint = row.fingerprint;
  const rows = await run(sql`SELECT FROM data_keys WHERE id = ${TASK_KEY_ID} AND fingerprint = ${fingerprint}::bytea`);
  return rows.length > 0;
}
