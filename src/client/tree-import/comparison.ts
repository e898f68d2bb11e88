/** What the comparisons of leaves and of entries share: the download of a version, the report and its confirmation. */
import { ZkraftError } from '../../common/core/index.ts';
import type { Tree } from '../api-types.ts';
import type { EntryImportOptions, SyncChanges, SyncResult, TreeClient } from '../types.ts';
import { patientCall } from './plan.ts';

/** Maximum number of rows that a report or an error names. */
export const PLACES_MAX = 5;

/** Number of versions that are examined for a removal. */
export const HISTORY_VERSIONS_MAX = 100;

export type RowChange = keyof SyncChanges['places'];

export function changeCounter() {
  const places: Record<RowChange, string[]> = { added: [], changed: [], moved: [], removed: [] };
  const changes = { added: 0, changed: 0, moved: 0, removed: 0, may_restore: false, places };
  function count(change: RowChange, place?: () => string): void {
    changes[change] += 1;
    if (changes[change] <= PLACES_MAX && place) places[change].push(place());
  }
  return { changes, count };
}

/** Yields the first `size` leaves or entries of a version, and reports the progress. */
export async function* download<Row>(
  read: (tree: string, options: object) => AsyncIterable<Row[]>,
  { tree_id, version, size }: Tree,
  options: EntryImportOptions,
): AsyncGenerator<Row[], undefined> {
  if (size === 0) return;
  let done = 0;
  for await (const page of read(tree_id, { ...patientCall(options), version, count: size })) {
    done += page.length;
    options.onCompare?.(done, size);
    yield page;
  }
}

/** Whether a recent version had more leaves. Dropping the last members leaves no removed position that would show it. */
export async function wasShortened(client: TreeClient, tree: Tree, options: EntryImportOptions): Promise<boolean> {
  // Only an update or a truncation makes these differ, and a rollback restores both.
  if (tree.sequence === tree.size) return false;
  const page = { ...patientCall(options), limit: HISTORY_VERSIONS_MAX, cursor: String(tree.version) };
  const { versions } = await client.treeVersions(tree.tree_id, page);
  return versions.some(({ size, sync_base }) => sync_base === undefined && size > tree.size);
}

/** Asks `options.confirm` about changes that do more than add new rows. Rejects with `cancelled` if it declines. */
export async function confirmChanges(changes: SyncChanges, { sync, confirm }: EntryImportOptions): Promise<void> {
  if (changes.may_restore && !confirm) {
    throw new ZkraftError(
      'invalid_request',
      'the source could bring back a removed or replaced member, so nothing was changed',
      {
        field: 'confirm',
        remedy: 'check that the source is current, and pass the option confirm with a function that returns true',
      },
    );
  }
  const altersRows = sync && changes.changed + changes.moved + changes.removed > 0;
  if (!(altersRows || changes.may_restore) || !confirm || (await confirm(changes))) return;
  throw new ZkraftError('cancelled', `the ${sync ? 'sync' : 'import'} was not confirmed, so nothing was changed`);
}

export const syncResult = (changes: SyncChanges, base: Tree): SyncResult => ({
  ...changes,
  previous_version: base.version,
  previous_root: base.root,
});
