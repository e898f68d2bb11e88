/** Compares the entries of a source with a version of a sparse tree, and with the changes that led to it. */
import { collision, type SortedEntries } from '../../common/inputs/core.ts';
import type { Tree } from '../api-types.ts';
import type { EntryImportOptions, TreeClient } from '../types.ts';
import { otherImport } from './advice.ts';
import { changeCounter, download, type RowChange } from './comparison.ts';
import { patientCall } from './plan.ts';

/** Most versions of other clients that an import examines in order to continue after them. */
const HISTORY_VERSIONS_MAX = 100;

/**
 * Compares a version of a sparse tree with entries. `missing` has the positions of those that the tree lacks or has with
 * another value. If the tree `keepsOthers`, throws `key_collision` unless its keys and the new ones fit together.
 * Otherwise, `others` has the keys that only the tree has.
 */
export async function diffEntries(
  client: TreeClient,
  tree: Tree,
  entries: SortedEntries,
  keepsOthers: boolean,
  options: EntryImportOptions,
) {
  const { changes, count } = changeCounter();
  const missing = new Uint32Array(entries.size);
  const others: bigint[] = [];
  let next = 0;
  function lacks(change: RowChange): void {
    missing[changes.added + changes.changed] = next;
    count(change, () => entries.locate(next));
  }
  for await (const page of download(client.treeEntries, tree, options)) {
    for (const stored of page) {
      const key = BigInt(stored.key);
      let isInSource = false;
      for (; next < entries.size; next++) {
        const difference = key ^ entries.key(next);
        const lowest = difference & -difference;
        if (keepsOthers && lowest >> BigInt(tree.depth - 1) > 0n) {
          throw collision(`${entries.locate(next)} and of a stored entry`, lowest.toString(2).length - 1, tree.depth);
        }
        // The stored key comes first if it has a 0 in the lowest bit that differs.
        if (difference !== 0n && (key & lowest) === 0n) break;
        isInSource = difference === 0n;
        if (!isInSource) lacks('added');
        else if (entries.value(next) !== BigInt(stored.value)) lacks('changed');
      }
      if (isInSource) continue;
      count('removed');
      if (!keepsOthers) others.push(key);
    }
  }
  for (; next < entries.size; next++) lacks('added');
  return { changes, missing: missing.subarray(0, changes.added + changes.changed), others };
}

/** Returns the positions of the source's keys that a version has set or deleted, or undefined if it is a rollback. */
async function touchedBy(
  client: TreeClient,
  tree: Tree,
  version: number,
  entries: SortedEntries,
  options: EntryImportOptions,
) {
  const { set, delete: deleted = [] } = await client.treeVersion(tree.tree_id, version, patientCall(options));
  return set && [...set.map(({ key }) => key), ...deleted].flatMap((key) => entries.positionOf(BigInt(key)) ?? []);
}

/** Whether the changes between two complete versions have left all keys of the source alone. */
export async function isUndisturbed(
  client: TreeClient,
  before: Tree,
  after: Tree,
  entries: SortedEntries,
  options: EntryImportOptions,
): Promise<boolean> {
  const areComplete = (before.sync_base ?? after.sync_base) === undefined;
  if (!areComplete || after.version - before.version > HISTORY_VERSIONS_MAX) return false;
  for (let version = before.version + 1; version <= after.version; version++) {
    if ((await touchedBy(client, after, version, entries, options))?.length !== 0) return false;
  }
  return true;
}

/** Flags the entries that an unfinished import has set. Rejects with `tree_syncing` if it has made any other change. */
export async function storedSoFar(
  client: TreeClient,
  tree: Tree,
  entries: SortedEntries,
  options: EntryImportOptions,
): Promise<Uint8Array> {
  const isStored = new Uint8Array(entries.size);
  for (let version = (tree.sync_base ?? tree.version) + 1; version <= tree.version; version++) {
    const { set = [], delete: deleted } = await client.treeVersion(tree.tree_id, version, patientCall(options));
    if (deleted?.length) throw otherImport(tree, 'it has deleted keys');
    for (const { key, value } of set) {
      const position = entries.positionOf(BigInt(key));
      if (position === undefined || entries.value(position) !== BigInt(value)) {
        throw otherImport(tree, 'it has set an entry that the source lacks');
      }
      isStored[position] = 1;
    }
  }
  return isStored;
}
