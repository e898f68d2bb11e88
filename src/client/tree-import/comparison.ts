/** What the comparisons of leaves and of entries share: the download of a version, and the report. */
import type { Tree } from '../api-types.ts';
import type { EntryImportOptions, SyncChanges, SyncResult } from '../types.ts';
import { patientCall } from './plan.ts';

/** Maximum number of rows that a report or an error names. */
export const PLACES_MAX = 5;

export type RowChange = keyof SyncChanges['places'];

/** The part of a report that the client's own comparison gives. */
export type RowChanges = Pick<SyncChanges, RowChange | 'places'>;

export function changeCounter() {
  const places: Record<RowChange, string[]> = { added: [], changed: [], moved: [], removed: [] };
  const changes = { added: 0, changed: 0, moved: 0, removed: 0, places };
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

export const syncResult = (changes: SyncChanges, base: Tree): SyncResult => ({
  ...changes,
  previous_version: base.version,
  previous_root: base.root,
});
