/**
 * A reference Merkle tree whose nodes are computed by third-party libraries. Lean trees use `@zk-kit/lean-imt`. Fixed
 * trees use both `@zk-kit/imt` and `fixed-merkle-tree`. All trees use the Poseidon hash from circomlibjs.
 */
import assert from 'node:assert/strict';
import { IMT } from '@zk-kit/imt';
import { LeanIMT } from '@zk-kit/lean-imt';
import { MerkleTree as FixedMerkleTree } from 'fixed-merkle-tree';
import type { LeafUpdate, TreePath, TreeShape } from '../../src/prover/internal.ts';
import { oraclePoseidon } from './merkle-circuits.ts';

type Hash = (left: bigint, right: bigint) => bigint;

interface Library {
  root(): bigint;
  depth(): number;
  update(leafIndex: number, leaf: bigint): void;
  path(leafIndex: number): TreePath;
}

/** Cached hashes, keyed by left input and then by right input. The cache makes rebuilding a tree cheap. */
const hashes = new Map<bigint, Map<bigint, bigint>>();

export class ReferenceTree {
  readonly shape: TreeShape;
  readonly #hash: Hash;
  #leaves: bigint[];
  #built: Library | undefined;

  static async create(shape: TreeShape, leaves: readonly bigint[] = []): Promise<ReferenceTree> {
    const poseidon = await oraclePoseidon();
    return new ReferenceTree(shape, leaves, (left, right) => {
      const byRight = hashes.get(left) ?? new Map<bigint, bigint>();
      if (!byRight.has(right)) hashes.set(left, byRight.set(right, poseidon(left, right)));
      return byRight.get(right) as bigint;
    });
  }

  private constructor(shape: TreeShape, leaves: readonly bigint[], hash: Hash) {
    this.shape = shape;
    this.#leaves = [...leaves];
    this.#hash = hash;
  }

  get leaves(): readonly bigint[] {
    return this.#leaves;
  }

  get size(): number {
    return this.#leaves.length;
  }

  get depth(): number {
    return this.#library.depth();
  }

  get root(): bigint {
    return this.#library.root();
  }

  path(leafIndex: number): TreePath {
    return this.#library.path(leafIndex);
  }

  append(leaves: readonly bigint[]): void {
    this.#leaves = this.#leaves.concat(leaves);
    this.#built = undefined;
  }

  update(updates: readonly LeafUpdate[]): void {
    for (const { leafIndex, leaf } of updates) {
      this.#library.update(leafIndex, leaf);
      this.#leaves[leafIndex] = leaf;
    }
  }

  /** Returns an independent copy of the current version. */
  snapshot(): ReferenceTree {
    return new ReferenceTree(this.shape, this.#leaves, this.#hash);
  }

  get #library(): Library {
    const { shape } = this;
    this.#built ??=
      shape.kind === 'fixed'
        ? fixedLibraries(this.#hash, this.#leaves, shape.depth, shape.zeroValue)
        : leanLibrary(this.#hash, this.#leaves);
    return this.#built;
  }
}

function leanLibrary(hash: Hash, leaves: bigint[]): Library {
  const tree = new LeanIMT<bigint>(hash, leaves);
  return {
    root: () => tree.root ?? 0n,
    depth: () => tree.depth,
    update: (leafIndex, leaf) => tree.update(leafIndex, leaf),
    path(leafIndex) {
      const { root, leaf, siblings, index } = tree.generateProof(leafIndex);
      const pathIndices = Array.from(siblings, (_, i) => (index >> i) & 1);
      return { root, leaf, leafIndex, siblings, pathIndices, index };
    },
  };
}

/** Wraps the two libraries for fixed trees, and asserts that they agree on each root and path. */
function fixedLibraries(hash: Hash, leaves: bigint[], depth: number, zeroValue: bigint): Library {
  const imt = new IMT(([left, right]: unknown[]) => hash(left as bigint, right as bigint), depth, zeroValue, 2, [
    ...leaves,
  ]);
  // fixed-merkle-tree treats nodes as opaque values, but its types allow only strings and numbers.
  const fixed = new FixedMerkleTree(depth, leaves as never, {
    hashFunction: hash as never,
    zeroElement: zeroValue as never,
  });
  return {
    root() {
      assert.equal(fixed.root, imt.root);
      return BigInt(imt.root);
    },
    depth: () => imt.depth,
    update(leafIndex, leaf) {
      if (leaf === zeroValue) imt.delete(leafIndex);
      else imt.update(leafIndex, leaf);
      fixed.update(leafIndex, leaf as never);
    },
    path(leafIndex) {
      const { root, leaf, siblings, pathIndices } = imt.createProof(leafIndex);
      const other = fixed.path(leafIndex);
      assert.deepEqual([other.pathRoot, other.pathElements, other.pathIndices], [root, siblings.flat(), pathIndices]);
      return {
        root,
        leaf,
        leafIndex,
        siblings: siblings.flat(),
        pathIndices,
        ...(zeroValue === 0n ? {} : { zeroValue }),
      };
    },
  };
}
