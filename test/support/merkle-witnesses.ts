/** Helpers that compare the built-in Merkle witness generator with circom's witness calculator. */
import assert from 'node:assert/strict';
import { R } from '../../src/common/index.ts';
import type { Hash2 } from '../../src/prover/bn254/index.ts';
import {
  indexBits,
  type MerkleInputs,
  MerkleWitnessGenerator,
  mapMerkleWires,
  merkleInput,
} from '../../src/prover/circuits/merkle/index.ts';
import { encodeWireNames, parseWireNames } from '../../src/prover/circuits/wire-names.ts';
import { encodeWtns } from '../../src/prover/formats/index.ts';
import type { Kernels } from '../../src/prover/kernels/index.ts';
import type { WireMap } from '../../src/prover/types.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { cachedCompile, merkleSource } from './compiled-circuits.ts';
import { allKernels } from './kernels.ts';
import type { SeededRandom } from './seeded-random.ts';
import { SmallMerkleTree } from './small-tree.ts';

export interface CompiledDepth {
  readonly depth: number;
  readonly calculator: WitnessCalculator;
  readonly names: readonly string[];
  readonly map: WireMap;
}

export async function compileDepth(depth: number): Promise<CompiledDepth> {
  const { wasm, symbols } = await cachedCompile(merkleSource(depth));
  const calculator = new WitnessCalculator(wasm);
  const names = parseWireNames(encodeWireNames(symbols, calculator.wires));
  const map = mapMerkleWires(names, depth);
  assert.ok(map, `the circuit of depth ${depth} has an unrecognized wire name`);
  return { depth, calculator, names, map };
}

export interface NamedGenerator {
  readonly name: string;
  readonly generator: MerkleWitnessGenerator;
}

/** Creates a witness generator for each kernel module that the engine supports. */
export async function allGenerators(): Promise<readonly NamedGenerator[]> {
  return await Promise.all(
    (await allKernels()).map(async (kernels: Kernels) => ({
      name: kernels.name,
      generator: await MerkleWitnessGenerator.create(kernels),
    })),
  );
}

/** A statement about one leaf of a tree. */
export interface TreeStatement {
  readonly tree: SmallMerkleTree;
  readonly leaves: readonly bigint[];
  readonly leafIndex: number;
  readonly externalHash: bigint;
}

export function pathOf({ tree, leaves, leafIndex, externalHash }: TreeStatement): MerkleInputs {
  const { root, siblings } = tree.path(leafIndex);
  return {
    root,
    siblings,
    externalHash,
    leaf: leaves[leafIndex] as bigint,
    pathBits: indexBits(leafIndex, tree.depth).map(BigInt),
  };
}

/**
 * Returns statements that cover full and sparse trees, boundary field values, first and last indices, and zero and
 * non-zero external hashes.
 */
export function treeStatements(hash: Hash2, depth: number, random: SeededRandom): TreeStatement[] {
  const leavesMax = Math.min(2 ** depth, 40);
  const below = (max: bigint): bigint => random.bigintBelow(max);
  return [1, 2, leavesMax >> 1, leavesMax].flatMap((count, i) => {
    const leaves = Array.from({ length: Math.max(1, count) }, () => below(R - 1n) + 1n);
    leaves[0] = i % 2 === 0 ? R - 1n : 1n;
    const last = leaves.length - 1;
    if (last > 0) leaves[last] = i % 2 === 0 ? 1n : R - 1n;
    const tree = new SmallMerkleTree(hash, leaves, depth);
    return [...new Set([0, last, last >> 1])].map((leafIndex, j) => ({
      tree,
      leaves,
      leafIndex,
      externalHash: [0n, below(R), R - 1n][(i + j) % 3] as bigint,
    }));
  });
}

/**
 * Asserts that the generator and the calculator produce identical .wtns files. With `generateNext`, the generator may
 * reuse wire values for the tree levels that this Merkle path shares with the previous path.
 */
export function assertMatchesCalculator(
  { calculator, map, depth }: CompiledDepth,
  { name, generator }: NamedGenerator,
  statement: TreeStatement,
  method: 'generate' | 'generateNext' = 'generate',
): void {
  const path = pathOf(statement);
  const generated = generator[method](map, path);
  assert.ok(generated, `${name} generated no witness at depth ${depth}`);
  const input = merkleInput({ ...path, leafIndex: statement.leafIndex, path });
  const expected = encodeWtns(calculator.run(input));
  assert.ok(
    Buffer.from(encodeWtns(generated)).equals(expected),
    `${name}, depth ${depth}, leaf ${statement.leafIndex} of ${statement.leaves.length}`,
  );
}
