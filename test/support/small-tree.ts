/**
 * A synchronous, fixed-depth Merkle tree for any hash function, for fixtures that must not use the prover's kernels.
 */

import type { Hash2 } from '../../src/prover/bn254/index.ts';
import { checkLeafIndex } from '../../src/prover/circuits/merkle/index.ts';
import type { MerklePath } from '../../src/prover/types.ts';

const zeroRootsOf = new WeakMap<Hash2, bigint[]>();

/**
 * Returns an array whose entry i is the root of an empty subtree of height i, for all i up to at least `height`. The
 * array is cached per hash function.
 */
function zeroRoots(hash: Hash2, height: number): readonly bigint[] {
  const roots = zeroRootsOf.get(hash) ?? [0n];
  zeroRootsOf.set(hash, roots);
  for (let last = roots.at(-1) ?? 0n; roots.length <= height; ) {
    last = hash(last, last);
    roots.push(last);
  }
  return roots;
}

function hashPairs(hash: Hash2, nodes: readonly bigint[]): bigint[] {
  const hashes: bigint[] = [];
  for (let at = 0; at < nodes.length; at += 2) hashes.push(hash(nodes[at] as bigint, nodes[at + 1] as bigint));
  return hashes;
}

/** A Merkle tree that stores every non-empty node, so that reading a path requires no hashing. */
export class SmallMerkleTree {
  readonly depth: number;
  readonly leafCount: number;
  readonly root: bigint;
  /** Non-empty nodes by height, from left to right. */
  readonly #levels: readonly (readonly bigint[])[];
  readonly #zeroRoots: readonly bigint[];

  constructor(hash: Hash2, leaves: readonly bigint[], depth: number) {
    const zeros = zeroRoots(hash, depth);
    const levels: bigint[][] = [[...leaves]];
    let below: readonly bigint[] = leaves;
    for (let height = 1; height <= depth; height++) {
      const padded = below.length % 2 === 0 ? below : [...below, zeros[height - 1] as bigint];
      const nodes = hashPairs(hash, padded);
      levels.push(nodes);
      below = nodes;
    }
    this.depth = depth;
    this.leafCount = leaves.length;
    this.root = below[0] as bigint;
    this.#levels = levels;
    this.#zeroRoots = zeros;
  }

  /** Returns the leaf and its ancestors, excluding the root. Throws `invalid_leaf_index` if there is no such leaf. */
  nodes(leafIndex: number): bigint[] {
    checkLeafIndex(leafIndex, this.leafCount);
    return Array.from(
      { length: this.depth },
      (_, height) => this.#levels[height]?.[Math.floor(leafIndex / 2 ** height)] as bigint,
    );
  }

  /** Returns the authentication path of a leaf. Throws `invalid_leaf_index` if there is no such leaf. */
  path(leafIndex: number): MerklePath {
    checkLeafIndex(leafIndex, this.leafCount);
    const siblings: bigint[] = [];
    let position = leafIndex;
    for (let height = 0; height < this.depth; height++) {
      const sibling = position % 2 === 0 ? position + 1 : position - 1;
      siblings.push(this.#levels[height]?.[sibling] ?? (this.#zeroRoots[height] as bigint));
      position = Math.floor(position / 2);
    }
    return { root: this.root, leaf: this.#levels[0]?.[leafIndex] as bigint, leafIndex, siblings };
  }
}
