/** The rules that compare two versions of a tree: a change adds no duplicate, and a rollback restores no member unasked. */
import { DUPLICATES_LISTED_MAX, plural, UPDATES_MAX, unpackElements, ZkraftError } from '../../common/index.ts';
import { PAGE_LEAVES, type PageId, readLeaves } from '../../prover/internal.ts';
import type { DataKey } from '../encryption.ts';
import type { Run } from '../sql.ts';
import { LookupIndex } from './lookup-index.ts';
import { VersionPages } from './pages.ts';
import type { StoredTree } from './types.ts';

/** A version of a tree, with the means to read it in bounded memory. */
export class OpenVersion {
  readonly tree: StoredTree;
  readonly pages: VersionPages;
  readonly index: LookupIndex;

  constructor(run: Run, key: DataKey, tree: StoredTree, isLocked = false) {
    this.tree = tree;
    this.pages = new VersionPages(run, key, tree, isLocked);
    this.index = new LookupIndex(this.pages, key, tree, this.pages.readOnce);
  }

  async leavesOf(page: PageId): Promise<bigint[]> {
    const from = page * PAGE_LEAVES;
    if (from >= this.tree.size) return [];
    const to = Math.min(this.tree.size, from + PAGE_LEAVES);
    return unpackElements(await readLeaves(this.tree, from, to, this.pages.readOnce), 'leaves');
  }

  /** Returns the positions of a member. A count above `UPDATES_MAX` is not exact. */
  async positionsOf(leaf: bigint): Promise<number[]> {
    return (await this.index.find([leaf], { eachMax: UPDATES_MAX + 1 }))[0] as number[];
  }
}

type Positions = readonly [other: number, written: number];

/**
 * Finds up to `countMax` members that have several positions in `after`, and more than in `before`. `written` lists the
 * pages that may differ.
 */
async function findNewDuplicates(
  before: OpenVersion,
  after: OpenVersion,
  written: readonly PageId[],
  countMax: number,
): Promise<Positions[]> {
  const duplicates = new Map<bigint, Positions>();
  // From the end of the tree, so that the error blames the later position.
  for await (const page of after.index.pagesWithRepeats(written.toSorted((a, b) => b - a))) {
    const old = await before.leavesOf(page);
    const changed = [...(await after.leavesOf(page)).entries()].filter(([i, leaf]) => leaf !== old[i]).reverse();
    const found = await after.index.find(
      changed.map(([, leaf]) => leaf),
      { eachMax: 2 },
    );
    for (const [n, [i, leaf]] of changed.entries()) {
      if (found[n]?.length !== 2 || duplicates.has(leaf)) continue;
      const positions = await after.positionsOf(leaf);
      const hasOnlyMoved = positions.length <= Math.min(UPDATES_MAX, (await before.positionsOf(leaf)).length);
      if (hasOnlyMoved) continue;
      const index = page * PAGE_LEAVES + i;
      duplicates.set(leaf, [positions.find((other) => other !== index) as number, index]);
      if (duplicates.size === countMax) return [...duplicates.values()];
    }
  }
  return [...duplicates.values()];
}

/** Rejects with `duplicate_leaf` if `after` has a new duplicate. The error lists the duplicates only if `showsPositions` is set. */
export async function checkNoNewDuplicate(
  before: OpenVersion,
  after: OpenVersion,
  written: readonly PageId[],
  showsPositions: boolean,
): Promise<void> {
  const [indices, ...others] = await findNewDuplicates(
    before,
    after,
    written,
    showsPositions ? DUPLICATES_LISTED_MAX : 1,
  );
  if (indices === undefined) return;
  const where = showsPositions ? `at index ${indices[0]} and at index ${indices[1]}` : 'twice';
  const isCut = others.length + 1 === DUPLICATES_LISTED_MAX;
  const more =
    others.length > 0
      ? `, and ${isCut ? 'at least ' : ''}${plural(others.length, 'other leaf', 'other leaves')} twice`
      : '';
  throw new ZkraftError('duplicate_leaf', `the tree would have one leaf ${where}${more}, so nothing was changed`, {
    remedy: 'leave that leaf out or, to store it twice, set allow_duplicates',
    details: showsPositions ? { leaf_indices: indices, ...(others.length > 0 && { other_duplicates: others }) } : {},
  });
}

/** Rejects with `rollback_restores_members` if `past` has a member or a duplicate that `present` lacks, or other entries. */
export async function checkRestoresNoMember(
  present: OpenVersion,
  past: OpenVersion,
  written: readonly PageId[],
): Promise<void> {
  if (present.tree.root === past.tree.root && present.tree.size === past.tree.size) return;
  const { version, shape } = past.tree;
  let effect = 'drop the entries that were set since then, and bring back those that were deleted or replaced';
  if (shape.kind !== 'sparse') {
    const count = await past.index.countAbsentFrom(present.index, written);
    if (count === 0 && (await findNewDuplicates(present, past, written, 1)).length === 0) return;
    effect = `bring back ${count > 0 ? plural(count, 'removed or replaced member') : 'a removed duplicate of a member'}`;
  }
  throw new ZkraftError('rollback_restores_members', `a rollback to version ${version} would ${effect}`, {
    field: 'restore_members',
    remedy: 'if you want that, set restore_members',
  });
}
