/** Batch fixtures: leaf index sequences in typical and adversarial orders, and their witnesses. */

import { poseidon2Reference } from '../../src/prover/bn254/index.ts';
import { merkleInput } from '../../src/prover/circuits/merkle/index.ts';
import { encodeWtns } from '../../src/prover/formats/index.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { cachedCompile, cachedSetup, merkleSource } from './compiled-circuits.ts';
import type { SeededRandom } from './seeded-random.ts';
import { SmallMerkleTree } from './small-tree.ts';

export interface LeafBatch {
  readonly name: string;
  readonly leafIndices: readonly number[];
}

/** Returns four batches of `count` indices into a tree with `leaves` leaves. */
export function leafBatches(random: SeededRandom, leaves: number, count: number): LeafBatch[] {
  const each = (indexOf: (i: number) => number): number[] => Array.from({ length: count }, (_, i) => indexOf(i));
  return [
    { name: 'in index order', leafIndices: each((i) => i % leaves) },
    { name: 'in random order, with repeats', leafIndices: each(() => random.below(leaves)) },
    { name: 'with one leaf repeated', leafIndices: each(() => leaves - 1) },
    { name: 'alternating between the first and last leaf', leafIndices: each((i) => (i % 2 === 0 ? 0 : leaves - 1)) },
  ];
}

export interface LeafCircuit {
  readonly zkey: Uint8Array;
  /** Returns the .wtns file for a leaf. */
  witness(leafIndex: number): Uint8Array;
}

/** Returns the Merkle circuit's proving key, and the witness that circom's calculator computes for each leaf. */
export async function leafCircuit(leaves: readonly bigint[], depth: number, externalHash = 0n): Promise<LeafCircuit> {
  const { r1cs, wasm } = await cachedCompile(merkleSource(depth));
  const tree = new SmallMerkleTree(poseidon2Reference, leaves, depth);
  const program = new WitnessCalculator(wasm);
  const witnesses = leaves.map((leaf, leafIndex) =>
    encodeWtns(program.run(merkleInput({ leaf, leafIndex, externalHash, path: tree.path(leafIndex) }))),
  );
  const { zkey } = await cachedSetup(r1cs);
  return { zkey, witness: (leafIndex) => witnesses[leafIndex] as Uint8Array };
}
