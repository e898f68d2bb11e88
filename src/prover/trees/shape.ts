/** The kinds of Merkle tree, their limits, and validation of depths, leaves and leaf indices. */

import {
  byteOrderHint,
  MERKLE_DEPTH_MAX,
  R,
  TREE_LEAVES_MAX,
  type TreeShape,
  ZkraftError,
} from '../../common/core/index.ts';
import { checkTreeKind, SPARSE_DEPTH_DEFAULT, SPARSE_DEPTH_MAX, SPARSE_ENTRIES_MAX } from '../../common/inputs/core.ts';

export { depthOf, type TreeState, zeroValueOf } from '../../common/core/index.ts';
export { MERKLE_DEPTH_MAX, TREE_LEAVES_MAX, type TreeShape };

/** Maximum number of leaves that a request to a gateway may list inline. */
export const MERKLE_LEAVES_MAX = 1000;
/** The depths that circomlib's `SMTVerifier` supports. */
export const SPARSE_DEPTHS = { min: 2, max: SPARSE_DEPTH_MAX, default: SPARSE_DEPTH_DEFAULT } as const;
const FIXED_DEPTHS = { min: 1, max: MERKLE_DEPTH_MAX, default: 20 } as const;

export interface TreeShapeOptions {
  /** Default: `fixed`. */
  readonly kind?: TreeShape['kind'] | undefined;
  /** Depth of a fixed tree (1 to 32, by default 20) or a sparse tree (2 to 254, by default 64). */
  readonly depth?: number | undefined;
  /** Value of the unused positions and removed leaves of a fixed tree. Default: 0. */
  readonly zeroValue?: bigint | undefined;
}

/** Validates the options and applies their defaults. Throws `invalid_depth` or `invalid_request`. */
export function treeShape({ kind = 'fixed', depth, zeroValue = 0n }: TreeShapeOptions = {}): TreeShape {
  const invalid = (field: string, text: string, remedy?: string) =>
    new ZkraftError('invalid_request', text, { field, remedy });
  if (!['fixed', 'lean', 'sparse'].includes(kind)) throw invalid('kind', 'kind must be "fixed", "lean" or "sparse"');
  if (kind !== 'fixed' && zeroValue !== 0n) {
    throw invalid('zero_value', `a ${kind} tree has no padding`, 'omit the zero value');
  }
  if (kind === 'lean') {
    if (depth === undefined) return { kind };
    const text = 'the depth of a lean tree follows from its size';
    throw new ZkraftError('invalid_depth', text, { field: 'depth', remedy: 'omit the depth' });
  }
  if (!isElement(zeroValue)) throw invalid('zero_value', `the zero value must be ${ELEMENT_RANGE}`);
  const depths = kind === 'fixed' ? FIXED_DEPTHS : SPARSE_DEPTHS;
  const chosen = depth ?? depths.default;
  checkDepth(chosen, depths);
  return kind === 'fixed' ? { kind, depth: chosen, zeroValue } : { kind, depth: chosen };
}

/** Returns the maximum number of leaves or entries. */
export function capacityOf(shape: TreeShape): number {
  if (shape.kind === 'sparse') return SPARSE_ENTRIES_MAX;
  return shape.kind === 'fixed' ? Math.min(TREE_LEAVES_MAX, 2 ** shape.depth) : TREE_LEAVES_MAX;
}

/** Throws `invalid_request`, naming `field`, unless the built-in Merkle circuits accept trees of this shape. */
export function checkProvableShape(shape: TreeShape, field: string): asserts shape is TreeShape & { kind: 'fixed' } {
  if (shape.kind === 'fixed' && shape.zeroValue === 0n) return;
  checkTreeKind(shape, 'leaves', field);
  const text =
    shape.kind === 'lean'
      ? 'the built-in Merkle circuits do not accept lean trees, whose paths vary in length'
      : 'the built-in Merkle circuits do not accept a zero value other than 0, because anyone could prove membership of the padding';
  const remedy = 'use a fixed tree whose zero value is 0 or, for membership proofs, your own circuit';
  throw new ZkraftError('invalid_request', `${field}: ${text}`, { field, remedy });
}

/** Throws `invalid_depth` unless `depth` is an integer in a range, by default that of fixed trees. */
export function checkDepth(depth: number, { min, max }: { min: number; max: number } = FIXED_DEPTHS): void {
  if (Number.isInteger(depth) && depth >= min && depth <= max) return;
  const text = `depth is ${depth}; it must be an integer from ${min} to ${max}`;
  throw new ZkraftError('invalid_depth', text, { field: 'depth' });
}

export const ELEMENT_RANGE = "at least 0 and below r, the order of BN254's scalar field";
export const isElement = (value: unknown): boolean => typeof value === 'bigint' && value >= 0n && value < R;

/** Throws `invalid_leaf`, naming `field`, unless `leaf` is an element of the scalar field. */
export function checkLeaf(leaf: bigint, field: string): void {
  if (isElement(leaf)) return;
  const hint = typeof leaf === 'bigint' ? byteOrderHint(leaf) : '';
  throw new ZkraftError('invalid_leaf', `${field} must be ${ELEMENT_RANGE}`, {
    field,
    remedy: hint && `${hint}correct it`,
  });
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
