/**
 * Plans a sync of leaves. See "Syncs" in docs/design/trees.md.
 *
 * The source and the last complete version determine the result, whatever an interrupted run has stored since. The plan
 * then turns the current version into that result. Versions are compared as arrays of the IDs of a `LeafList`.
 */
import { plural, UPDATES_MAX, ZkraftError } from '../../common/core/index.ts';
import { checkRowLength, FLAG_WORDING, type Wording } from '../../common/inputs/core.ts';
import type { Tree } from '../api-types.ts';
import type { ChangeOptions, ImportOptions, ImportResult, TreeClient } from '../types.ts';
import { hexOf } from '../values.ts';
import { movesMembers, passing, undeclaredRows } from './advice.ts';
import { changeCounter, download, type RowChanges, syncResult } from './comparison.ts';
import { confirmImport, type Writes } from './confirmation.ts';
import { lastComplete, shapeOf } from './destination.ts';
import { EMPTY, type LeafList } from './leaf-list.ts';
import { capacityOf } from './leaf-source.ts';
import { type Plan, runPlan, type Step } from './plan.ts';

/** How an import or a sync sends leaves. */
export interface LeafWriter extends Pick<Plan, 'root' | 'fields' | 'explain'> {
  readonly appendLeavesMax: number;
  append(tree: Tree, lines: readonly string[], change: ChangeOptions): Promise<Tree>;
}

/** The leaves that the tree has after the sync. */
interface Target {
  readonly changes: RowChanges;
  readonly size: number;
  idAt(index: number): number;
}

export async function syncLeaves(
  client: TreeClient,
  first: Tree,
  list: LeafList,
  writer: LeafWriter,
  options: ImportOptions,
): Promise<ImportResult> {
  const { keepPositions, moveMembers, rowLength, wording = FLAG_WORDING } = options;
  const base = await lastComplete(client, first, options);
  const before = await idsOf(client, base, list, options);
  const target = (keepPositions ? keepingPositions : inSourceOrder)(before, list);
  if (target.changes.moved > 0 && !moveMembers) throw movesMembers(target.changes, wording);
  checkRoom(base, target, wording);
  // A member that stays is still the hash of a row of the old length, and with other columns, no position would be kept.
  const length = writer.fields?.row_length;
  if (length !== undefined && (keepPositions || before.some((id) => id >= 0)))
    checkRowLength(base.row_length, length, wording.option(rowLength === undefined ? 'hash-columns' : 'row-length'));
  if (length === undefined && base.row_length !== null && target.changes.added > 0)
    throw undeclaredRows(base.row_length, 'the source', wording);
  const difference = { changes: target.changes, ...writesOf(before, target, list) };
  const { changes, consent } = await confirmImport(client, base, difference, options);

  const current = base === first ? before : await idsOf(client, first, list, options);
  const { updates, kept } = differences(current, target, keepPositions ? base.size : 0);
  const appended = target.size - kept;
  function* steps(): Generator<Step> {
    const imported = list.size - appended;
    for (let at = 0; at < updates.length; at += UPDATES_MAX) {
      const part = updates
        .slice(at, at + UPDATES_MAX)
        .map((leaf_index) => ({ leaf_index, leaf: list.leaf(target.idAt(leaf_index)) }));
      yield {
        rows: part.length,
        imported,
        apply: (tree, change, from, to) => client.updateLeaves(tree.tree_id, part.slice(from, to), change),
      };
    }
    if (kept < first.size)
      yield {
        rows: 1,
        imported,
        apply: (tree, change) => client.truncateTree(tree.tree_id, first.size - kept, change),
      };
    for (let at = kept; at < target.size; ) {
      // Below the size of the last complete version, an append stands for updates, which the caller has confirmed.
      const isUpdate = !keepPositions && at < base.size;
      const end = Math.min(at + writer.appendLeavesMax, target.size, isUpdate ? base.size : target.size);
      const lines = linesOf(target, list, at, end);
      const reuse = isUpdate ? { reuse_positions: true } : undefined;
      yield {
        rows: lines.length,
        imported: imported + end - kept,
        apply: (tree, change, from, to) => writer.append(tree, lines.slice(from, to), { ...change, ...reuse }),
      };
      at = end;
    }
  }
  const tree = await runPlan(client, first, { ...writer, consent, count: list.size, steps: steps() }, options);
  const updatedRows = updates.filter((index) => !keepPositions || target.idAt(index) !== EMPTY).length;
  return { tree, appended, skipped: list.size - appended - updatedRows, sync: syncResult(changes, base) };
}

const linesOf = (target: Target, list: LeafList, from: number, to: number): string[] =>
  Array.from({ length: to - from }, (_, i) => hexOf(list.leaf(target.idAt(from + i))));

/** Returns the leaves that can need consent: new members at the indices of `before`, and all leaves after those. */
function writesOf(before: Int32Array, target: Target, list: LeafList): { hasNewMembers: boolean; writes: Writes[] } {
  const isMember = new Uint8Array(list.size);
  for (const id of before) if (id >= 0) isMember[id] = 1;
  const entering: number[] = [];
  let hasNewMembers = false;
  for (let index = 0; index < target.size; index++) {
    const id = target.idAt(index);
    if (id === EMPTY || isMember[id]) continue;
    isMember[id] = 1;
    hasNewMembers = true;
    if (index < before.length) entering.push(id);
  }
  const size = before.length;
  const updated: Writes = {
    rows: entering.length,
    slice: (from, to) => ({ leaves: entering.slice(from, to).map((id) => hexOf(list.leaf(id))) }),
  };
  const appended: Writes = {
    rows: Math.max(0, target.size - size),
    slice: (from, to) => ({ leaves: linesOf(target, list, size + from, size + to), start: size + from }),
  };
  return { hasNewMembers, writes: [updated, appended] };
}

async function idsOf(client: TreeClient, tree: Tree, list: LeafList, options: ImportOptions): Promise<Int32Array> {
  const ids = new Int32Array(tree.size);
  let index = 0;
  for await (const page of download(client.treeLeaves, tree, options)) {
    for (const leaf of page) ids[index++] = list.idOf(BigInt(leaf));
  }
  return ids;
}

/**
 * Pairs equal leaves of the tree and the list, first those for which `isSame` holds and then members in order. Flags the
 * indices of the tree and the positions of the list that have no partner.
 */
function pair(
  before: Int32Array,
  list: LeafList,
  isSame: (index: number) => boolean,
): Record<'isGone' | 'isNew', Uint8Array> {
  /** By ID, the number of positions of the list that are still unpaired. */
  const spare = new Int32Array(list.size);
  function take(id: number): boolean {
    if (id < 0 || spare[id] === 0) return false;
    (spare[id] as number) -= 1;
    return true;
  }
  for (let position = 0; position < list.size; position++) {
    const id = list.idAt(position);
    if (id !== EMPTY && !isSame(position)) (spare[id] as number) += 1;
  }
  const isGone = new Uint8Array(before.length);
  for (let index = 0; index < before.length; index++) {
    if (!isSame(index) && !take(before[index] as number)) isGone[index] = 1;
  }
  const isNew = new Uint8Array(list.size);
  for (let position = list.size - 1; position >= 0; position--) {
    const id = list.idAt(position);
    if (!isSame(position) && (id === EMPTY || take(id))) isNew[position] = 1;
  }
  return { isGone, isNew };
}

/** The result is the list itself. An old and a new leaf without a partner are one changed row if equally many pairs precede them. */
function inSourceOrder(before: Int32Array, list: LeafList): Target {
  const { changes, count } = changeCounter();
  const { isGone, isNew } = pair(before, list, (index) => before[index] === list.idAt(index));
  for (let i = 0, j = 0; i < before.length || j < list.size; ) {
    const change = isGone[i] ? (isNew[j] ? 'changed' : 'removed') : isNew[j] ? 'added' : 'moved';
    // The source may still have the removed member, which the sync would restore.
    const note = change === 'changed' && before[i] === EMPTY ? ' (its member was removed)' : '';
    if (change !== 'moved' || before[j] !== list.idAt(j))
      count(change, () => `index ${change === 'removed' ? i : j}${note}`);
    if (change !== 'added') i += 1;
    if (change !== 'removed') j += 1;
  }
  return { changes, size: list.size, idAt: (index) => list.idAt(index) };
}

/** The result is the tree without the members that the list lacks, followed by the list's new members. */
function keepingPositions(before: Int32Array, list: LeafList): Target {
  const { changes, count } = changeCounter();
  // Of a duplicate's positions, the lowest stays, because that is the one with which the member was proved.
  const { isGone, isNew } = pair(before, list, () => false);
  for (let index = 0; index < before.length; index++) {
    if (isGone[index] && before[index] !== EMPTY) count('removed', () => `index ${index}`);
  }
  const added = new Int32Array(list.size);
  for (let position = 0; position < list.size; position++) {
    if (!isNew[position] || list.idAt(position) === EMPTY) continue;
    added[changes.added] = list.idAt(position);
    count('added', () => `index ${before.length + changes.added - 1}`);
  }
  const idAt = (index: number) => (isGone[index] ? EMPTY : (before[index] ?? (added[index - before.length] as number)));
  return { changes, size: before.length + changes.added, idAt };
}

function checkRoom(base: Tree, { size, changes }: Target, wording: Wording): void {
  const capacity = capacityOf(shapeOf(base));
  if (size <= capacity) return;
  const problem = `the tree has used ${base.size} of its ${capacity} indices, and a removed one is not used again, so it has no room for ${plural(changes.added, 'new member')}`;
  const remedy = `import the list into a new tree or, to give the members new indices, ${passing('move-members', wording)} instead`;
  throw new ZkraftError('tree_full', problem, { field: 'leaves', remedy });
}

/**
 * Returns the indices to update so that the first `kept` leaves are those of the target. The others are dropped and
 * appended again, which costs less than many updates. No index below `keptMin` is dropped.
 */
function differences(current: Int32Array, target: Target, keptMin: number): { updates: number[]; kept: number } {
  const updates: number[] = [];
  let kept = 0;
  for (; kept < Math.min(current.length, target.size); kept++) {
    if (current[kept] === target.idAt(kept)) continue;
    if (kept >= keptMin && updates.length >= UPDATES_MAX) break;
    updates.push(kept);
  }
  return { updates, kept };
}
