/** The geometry of Merkle trees and their paths, which the prover's trees and the client's blocks share. */

export const MERKLE_DEPTH_MAX = 32;
/** Maximum number of leaves in any tree. */
export const TREE_LEAVES_MAX = 2 ** 24;
/** Maximum number of leaves in one append to a stored tree. */
export const APPEND_LEAVES_MAX = 2 ** 18;
/** Maximum number of leaf updates, or of keys that are set or deleted, in one version of a stored tree. */
export const UPDATES_MAX = 4_096;
/** Height of the subtrees in which a tree is stored. */
export const PAGE_HEIGHT = 6;
/** Height of the subtrees in which a tree is hashed in bulk and exported. */
export const BLOCK_HEIGHT = 2 * PAGE_HEIGHT;
export const BLOCK_LEAVES = 2 ** BLOCK_HEIGHT;

/**
 * The rule for hashing a tree that is not full.
 * - `fixed`: positions after the last leaf hold `zeroValue`, as in `@zk-kit/imt` and `fixed-merkle-tree`.
 * - `lean`: a node with one child equals that child, and the depth grows with the size, as in `@zk-kit/lean-imt`.
 * - `sparse`: a key's bits give the position of its entry, as in `@iden3/js-merkletree`. `depth` is the length of a path.
 */
export type TreeShape =
  | { readonly kind: 'fixed'; readonly depth: number; readonly zeroValue: bigint }
  | { readonly kind: 'lean' }
  | { readonly kind: 'sparse'; readonly depth: number };

/** One version of a tree, without its pages. */
export interface TreeState {
  readonly shape: TreeShape;
  /** Number of leaves, including removed leaves, or the number of entries of a sparse tree. */
  readonly size: number;
  /** The root. An empty lean or sparse tree has the root 0. */
  readonly root: bigint;
}

export interface MerklePath {
  readonly root: bigint;
  readonly leaf: bigint;
  readonly leafIndex: number;
  /** The `depth` sibling nodes, from the leaf level up. */
  readonly siblings: readonly bigint[];
}

/** A path read from a tree. The path of a lean tree omits the levels at which there is no sibling. */
export interface TreePath extends MerklePath {
  /** For each sibling, 1 if the sibling is on the left, otherwise 0. */
  readonly pathIndices: readonly number[];
  /** Only for lean trees: the number whose bits are `pathIndices`, least significant first, as in LeanIMT. */
  readonly index?: number;
  /** Value of the tree's unused positions and removed leaves. Omitted if that value is 0. */
  readonly zeroValue?: bigint;
}

/** Returns the number of levels above the leaves. A lean tree with fewer than two leaves has depth 0. */
export const depthOf = ({ shape, size }: Pick<TreeState, 'shape' | 'size'>): number =>
  shape.kind === 'lean' ? 32 - Math.clz32(Math.max(0, size - 1)) : shape.depth;

/** Returns the value of a removed leaf. */
export const zeroValueOf = (shape: TreeShape): bigint => (shape.kind === 'fixed' ? shape.zeroValue : 0n);

/**
 * Returns the number of stored levels. A lean tree is stored at its maximum depth, so that growth needs no special
 * case. The extra levels repeat the root and cost no hashing.
 */
export const storedLevels = (shape: TreeShape): number =>
  shape.kind === 'fixed' ? shape.depth : Math.log2(TREE_LEAVES_MAX);

/** Returns the number of nodes at `height` that cover at least one of `size` leaves. */
export const widthAt = (size: number, height: number): number => Math.ceil(size / 2 ** height);

/** Returns the path of an existing leaf. `zeroRoots` are the roots of a fixed tree's empty subtrees, by height. */
export function pathOf(
  state: TreeState,
  nodeAt: (height: number, index: number) => bigint,
  zeroRoots: readonly bigint[],
  leafIndex: number,
): TreePath {
  const { shape, size, root } = state;
  const siblings: bigint[] = [];
  const pathIndices: number[] = [];
  const depth = depthOf(state);
  for (let height = 0, index = leafIndex, width = size; height < depth; height++, index >>= 1) {
    const isStored = (index ^ 1) < width;
    width = Math.ceil(width / 2);
    if (!isStored && shape.kind === 'lean') continue;
    siblings.push(isStored ? nodeAt(height, index ^ 1) : (zeroRoots[height] as bigint));
    pathIndices.push(index & 1);
  }
  const path = { root, leaf: nodeAt(0, leafIndex), leafIndex, siblings, pathIndices };
  if (shape.kind === 'lean') return { ...path, index: pathIndices.reduceRight((index, bit) => 2 * index + bit, 0) };
  return zeroValueOf(shape) === 0n ? path : { ...path, zeroValue: zeroValueOf(shape) };
}
