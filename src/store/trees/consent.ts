/** The two rules that need the record: a member returns, and an index gets another member, only with consent. */
import {
  ELEMENT_BYTES,
  fromBytesBE,
  packElements,
  plural,
  toBytesBE,
  UPDATES_MAX,
  ZkraftError,
} from '../../common/index.ts';
import { PAGE_LEAVES, readLeaves, readValues, type SparseEntry, zeroValueOf } from '../../prover/internal.ts';
import type { OpenVersion } from './comparisons.ts';
import type { DepartureRecord } from './departure-record.ts';
import { holds } from './lookup-index.ts';
import { slicesOf } from './pages.ts';
import type { Additions, Affected, ChangeOptions, EntryChange, LeafChange, StoredTree } from './types.ts';

const leafAt = (leaves: Uint8Array, i: number): Uint8Array =>
  leaves.subarray(i * ELEMENT_BYTES, (i + 1) * ELEMENT_BYTES);

/** Returns what a change of `tree` writes. `base` is its last complete version. */
export function additionsOf(change: LeafChange | EntryChange, tree: StoredTree, base: StoredTree): Additions {
  if (change.type === 'entries') return change;
  if (change.type === 'append') return { leaves: change.leaves, indexOf: (position) => tree.size + position };
  const latest = new Map(change.updates.map(({ leafIndex, leaf }) => [leafIndex, leaf]));
  // To the next complete version, an update of a leaf that the sync has appended is part of that append.
  const indices = [...latest.keys()].map((index) => (index < base.size ? undefined : index));
  return { leaves: packElements([...latest.values()]), indexOf: (position) => indices[position] };
}

/** Counts what `additions` would do to the last complete version `base` without having the consent. */
export async function countAffected(
  base: OpenVersion,
  record: DepartureRecord,
  additions: Additions,
  { restoreMembers, reusePositions }: ChangeOptions = {},
): Promise<Affected> {
  const affected = { returning_members: 0, reused_positions: 0 };
  if ('set' in additions) {
    if (!restoreMembers) affected.returning_members = await countReturningEntries(base, record, additions);
    return affected;
  }
  if (!restoreMembers) affected.returning_members = await countReturningLeaves(base, record, additions.leaves);
  if (!reusePositions) affected.reused_positions = await countReused(base, record, additions);
  return affected;
}

/** Throws `change_restores_members` or `change_reuses_positions` unless nothing is affected. The error states both counts. */
export function checkUnaffected({ shape }: StoredTree, affected: Affected): void {
  const { returning_members: returning, reused_positions: reused } = affected;
  const effects = new Map<string, string>();
  const noun = shape.kind === 'sparse' ? plural(returning, 'entry', 'entries') : plural(returning, 'member');
  if (returning > 0) effects.set('restore_members', `bring back ${noun} that had left the tree`);
  if (reused > 0) effects.set('reuse_positions', `fill ${plural(reused, 'index', 'indices')} that held another member`);
  const fields = [...effects.keys()];
  if (fields.length === 0) return;
  throw new ZkraftError(
    returning > 0 ? 'change_restores_members' : 'change_reuses_positions',
    `the change would ${[...effects.values()].join(' and ')}`,
    { field: fields[0], remedy: `if you want that, set ${fields.join(' and ')}`, details: affected },
  );
}

async function countReturningLeaves(base: OpenVersion, record: DepartureRecord, leaves: Uint8Array): Promise<number> {
  let count = 0;
  // A member that has only moved, or has already returned, is in the record too.
  for (const slice of slicesOf(await record.findElements(leaves), UPDATES_MAX)) {
    const members = slice.map((i) => fromBytesBE(leafAt(leaves, i)));
    const positions = new Set(await base.index.find(members, { eachMax: 1 }));
    for (const { length } of positions) if (length === 0) count += 1;
  }
  return count;
}

async function countReturningEntries(
  { tree, pages }: OpenVersion,
  record: DepartureRecord,
  { set, protectValues }: Extract<Additions, { set: unknown }>,
): Promise<number> {
  const formerKeys = new Set(await record.findElements(packElements(set.map(({ key }) => key))));
  const formerEntries = new Set(protectValues ? await record.findEntries(set) : []);
  const positions = [...new Set([...formerKeys, ...formerEntries])];
  const entryAt = (i: number) => set[i] as SparseEntry;
  const keys = positions.map((i) => entryAt(i).key);
  const values = await readValues(tree, keys, pages.readOnce);
  const returns = (i: number, value: bigint | undefined): boolean =>
    value === undefined ? formerKeys.has(i) : formerEntries.has(i) && value !== entryAt(i).value;
  return positions.filter((i, n) => returns(i, values[n])).length;
}

async function countReused(
  { tree, pages }: OpenVersion,
  record: DepartureRecord,
  { leaves, indexOf }: Extract<Additions, { leaves: unknown }>,
): Promise<number> {
  const zero = toBytesBE(zeroValueOf(tree.shape));
  const reused = new Set(await record.findReused(leaves, indexOf));
  // After a truncation within a sync, an append starts among the leaves of the last complete version, which are not yet recorded.
  const start = Math.min(tree.size, indexOf(0) ?? tree.size);
  const end = Math.min(tree.size, start + leaves.length / ELEMENT_BYTES);
  for (let from = start; from < end; from += PAGE_LEAVES ** 2) {
    const old = await readLeaves(tree, from, Math.min(end, from + PAGE_LEAVES ** 2), pages.readOnce);
    for (let i = 0; i < old.length / ELEMENT_BYTES; i++) {
      const position = from - start + i;
      if (holds(old, i, leafAt(leaves, position))) reused.delete(position);
      else if (!holds(old, i, zero)) reused.add(position);
    }
  }
  return [...reused].filter((position) => !holds(leaves, position, zero)).length;
}
