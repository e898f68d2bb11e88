/** The kinds of Merkle tree, their limits, and validation of depths, leaves and leaf indices. */
import { R, ZkraftError } from '../../common/core.ts';
import type { TreeShape } from '../types.ts';

export type { TreeShape };

export const MERKLE_DEPTH_MAX = 32;
/** Maximum number of leaves that a request to a gateway may list inline. */
export const MERKLE_LEAVES_MAX = 1000;
/** Maximum number of leaves in any tree. */
export const TREE_LEAVES_MAX = 2 ** 24;
const SHAPE_DEPTH_DEFAULT = 20;

export interface TreeShapeOptions {
  /** Default: `fixed`. */
  readonly kind?: TreeShape['kind'] | undefined;
  /** Depth of a fixed tree, 1 to 32. Default: 20. */
  readonly depth?: number | undefined;
  /** Value of the unused positions and removed leaves of a fixed tree. Default: 0. */
  readonly zeroValue?: bigint | undefined;
}

/** One version of a tree, without its pages. */
export interface TreeState {
  readonly shape: TreeShape;
  /** Number of leaves, including removed leaves. */
  readonly size: number;
  /** The root. An empty lean tree has the root 0. */
  readonly root: bigint;
}

/** Validates the options and applies their defaults. Throws `invalid_depth` or `invalid_request`. */
export function treeShape({ kind = 'fixed', depth, zeroValue = 0n }: TreeShapeOptions = {}): TreeShape {
  const invalid = (field: string, text: string) => new ZkraftError('invalid_request', text, { field });
  if (kind === 'lean') {
    if (zeroValue !== 0n) throw invalid('zero_value', 'a lean tree has no padding; omit the zero value');
    if (depth === undefined) return { kind };
    const text = 'the depth of a lean tree follows from its size; omit the depth';
    throw new ZkraftError('invalid_depth', text, { field: 'depth' });
  }
  if (kind !== 'fixed') throw invalid('kind', 'kind must be "fixed" or "lean"');
  if (!isElement(zeroValue)) throw invalid('zero_value', `the zero value must be ${ELEMENT_RANGE}`);
  if (depth !== undefined) checkDepth(depth);
  return { kind, depth: depth ?? SHAPE_DEPTH_DEFAULT, zeroValue };
}

/** Returns the number of levels above the leaves. A lean tree with fewer than two leaves has depth 0. */
export const depthOf = ({ shape, size }: Pick<TreeState, 'shape' | 'size'>): number =>
  shape.kind === 'fixed' ? shape.depth : 32 - Math.clz32(Math.max(0, size - 1));

/** Returns the maximum number of leaves. */
export const capacityOf = (shape: TreeShape): number =>
  shape.kind === 'fixed' ? Math.min(TREE_LEAVES_MAX, 2 ** shape.depth) : TREE_LEAVES_MAX;

/** Returns the value of a removed leaf. */
export const zeroValueOf = (shape: TreeShape): bigint => (shape.kind === 'fixed' ? shape.zeroValue : 0n);

/** Throws `invalid_request`, naming `field`, unless the built-in Merkle circuits accept trees of this shape. */
export function checkProvableShape(shape: TreeShape, field: string): asserts shape is TreeShape & { kind: 'fixed' } {
  if (shape.kind === 'fixed' && shape.zeroValue === 0n) return;
  const text =
    shape.kind === 'lean'
      ? 'the built-in Merkle circuits do not accept lean trees, whose paths vary in length'
      : 'the built-in Merkle circuits do not accept a zero value other than 0, because anyone could prove membership of the padding';
  const remedy = 'use a fixed tree whose zero value is 0 or, for membership proofs, your own circuit';
  throw new ZkraftError('invalid_request', `${field}: ${text}; ${remedy}`, { field });
}

/** Throws `invalid_depth` unless `depth` is an integer from 1 to 32. */
export function checkDepth(depth: number): void {
  if (Number.isInteger(depth) && depth >= 1 && depth <= MERKLE_DEPTH_MAX) return;
  const text = `depth is ${depth}; it must be an integer from 1 to ${MERKLE_DEPTH_MAX}`;
  throw new ZkraftError('invalid_depth', text, { field: 'depth' });
}

export const ELEMENT_RANGE = "at least 0 and below r, the order of BN254's scalar field";
export const isElement = (value: unknown): boolean => typeof value === 'bigint' && value >= 0n && value < R;

/** Throws `invalid_leaf`, naming `field`, unless `leaf` is an element of the scalar field. */
export function checkLeaf(leaf: bigint, field: string): void {
  if (!isElement(leaf)) throw new ZkraftError('invalid_leaf', `${field} must be ${ELEMENT_RANGE}`, { field });
}

/** Throws `invalid_leaf_index` unless there is a leaf at `leafIndex`. The message omits the index, which is private. */
export function checkLeafIndex(leafIndex: number, leafCount: number, field = 'leaf_index'): void {
  if (Number.isInteger(leafIndex) && leafIndex >= 0 && leafIndex < leafCount) return;
  const rule =
    leafCount === 0
      ? 'the tree is empty, so append leaves first'
      : `with ${leafCount} leaves it must be from 0 to ${leafCount - 1}`;
  throw new ZkraftError('invalid_leaf_index', `${field} is out of range; ${rule}`, { field });
}
