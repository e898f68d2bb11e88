/** The members of a tree, which are its leaves other than the zero value: finding them by leaf or by row. */
import {
  checkRowLength,
  fromBytesBE,
  packElements,
  plural,
  UPDATES_MAX,
  unpackElements,
  ZkraftError,
  zeroLeafError,
} from '../../common/index.ts';
import {
  type LeafUpdate,
  PAGE_LEAVES,
  type PageReader,
  readLeaves,
  type TreeHasher,
  zeroValueOf,
} from '../../prover/internal.ts';
import type { LookupIndex, SearchLimits } from './lookup-index.ts';
import type { MemberRequest, StoredTree } from './types.ts';

/** Returns the leaf that each request names. The leaf of a row is its Poseidon hash. */
export async function memberLeaves(members: readonly MemberRequest[], hasher: TreeHasher): Promise<bigint[]> {
  const rows = members.filter((member) => 'row' in member);
  const hashes = new Map<MemberRequest, bigint | undefined>();
  for (const length of new Set(rows.map(({ row }) => row.length))) {
    const group = rows.filter(({ row }) => row.length === length);
    const packed = await hasher.hashRows(packElements(group.flatMap(({ row }) => row)), length);
    for (const [i, leaf] of unpackElements(packed, 'leaves').entries()) hashes.set(group[i] as MemberRequest, leaf);
  }
  return members.map((member) => ('leaf' in member ? member.leaf : (hashes.get(member) as bigint)));
}

/**
 * Searches a version for members. Returns a function that gives the positions of one of them in ascending order, or
 * throws `invalid_leaf` for a row of the wrong length, or `leaf_not_found`. The error for the zero value has the code `zeroCode`.
 */
export async function findMembers(
  tree: StoredTree,
  index: LookupIndex,
  members: readonly MemberRequest[],
  hasher: TreeHasher,
  limits: SearchLimits,
  zeroCode: 'leaf_not_found' | 'invalid_leaf' = 'leaf_not_found',
): Promise<(member: MemberRequest) => readonly [number, ...number[]]> {
  const found = await index.find(await memberLeaves(members, hasher), limits);
  const positionsOf = new Map(members.map((member, i) => [member, found[i]]));
  return (member) => {
    if ('row' in member) checkRowLength(tree.rowLength, member.row.length, member.field);
    else if (member.leaf === zeroValueOf(tree.shape)) throw zeroLeafError(member.field, zeroCode);
    const positions = positionsOf.get(member);
    if (positions?.length) return positions as [number, ...number[]];
    throw notAMember(tree, member);
  };
}

function notAMember({ version, rowLength }: StoredTree, member: MemberRequest): ZkraftError {
  const { field } = member;
  let remedy = 'check the value, or select a version that has it';
  if ('row' in member && rowLength !== null) {
    remedy = 'check the values and their order, or select a version that has it';
  } else if ('row' in member) {
    remedy =
      'the tree has no row_length, so its leaves may not be hashes of rows: name the member by its leaf, or check the values';
  } else if (rowLength !== null) {
    const values = plural(rowLength, 'value');
    remedy = `each leaf of this tree is the hash of a row of ${values}: name the member by its row, or ${remedy}`;
  }
  return new ZkraftError('leaf_not_found', `${field} is not in version ${version} of the tree`, { field, remedy });
}

/** Returns the updates that remove members from all their positions, in ascending order. */
export async function removalUpdates(
  tree: StoredTree,
  index: LookupIndex,
  members: readonly MemberRequest[],
  hasher: TreeHasher,
): Promise<LeafUpdate[]> {
  // One position more than an update can have shows that the removal is too large.
  const limit = UPDATES_MAX + 1;
  const positionsOf = await findMembers(tree, index, members, hasher, { eachMax: limit, totalMax: limit });
  // A member that is named twice has one list.
  const positions = [...new Set(members.map(positionsOf))].flat().sort((a, b) => a - b);
  if (positions.length > UPDATES_MAX) {
    throw new ZkraftError('invalid_request', `the members in remove have more than ${UPDATES_MAX} positions`, {
      field: 'remove',
      remedy:
        'remove fewer members at once; if one member has that many, first remove the leaf_indices of its lookup by index',
    });
  }
  return positions.map((leafIndex) => ({ leafIndex, leaf: zeroValueOf(tree.shape) }));
}

export interface Replacements {
  /** The positions that an update cleared although they held no member. */
  readonly emptyIndices: number[];
  /** The lowest `UPDATES_MAX` positions at which the members remain that it replaced and did not write elsewhere. */
  readonly remainingIndices: number[];
}

/** Compares the version `before`, whose pages `read` keeps, with the `index` of the version that `updates` created. */
export async function replacementsOf(
  before: StoredTree,
  read: PageReader,
  index: LookupIndex,
  updates: readonly LeafUpdate[],
): Promise<Replacements> {
  const zero = zeroValueOf(before.shape);
  const latest = new Map(updates.map(({ leafIndex, leaf }) => [leafIndex, leaf]));
  const written = new Set([...latest.values()].map(String));
  const emptyIndices: number[] = [];
  const replaced: bigint[] = [];
  await read([...new Set([...latest.keys()].map((leafIndex) => Math.floor(leafIndex / PAGE_LEAVES)))]);
  for (const [leafIndex, leaf] of latest) {
    const old = fromBytesBE(await readLeaves(before, leafIndex, leafIndex + 1, read));
    if (old === zero && leaf === zero) emptyIndices.push(leafIndex);
    if (!written.has(String(old))) replaced.push(old);
  }
  const found = await index.find(replaced, { eachMax: UPDATES_MAX, totalMax: UPDATES_MAX });
  const ascending = (indices: number[]) => indices.sort((a, b) => a - b).slice(0, UPDATES_MAX);
  return { emptyIndices: ascending(emptyIndices), remainingIndices: ascending([...new Set(found)].flat()) };
}
