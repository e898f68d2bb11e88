/** The baseline of the batch benchmarks. snarkjs has no batch mode, so each sample is a single proof. */
import { type CircuitInput, MerkleTree } from '../../../src/prover/internal.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { makeSnarkjs } from '../prove/snarkjs.ts';
import { batchOf, externalHashOf, neighbours } from './leaves.ts';

export async function makeSnarkjsBatch(spec: ContenderSpec): Promise<Contender> {
  const { depth, count } = batchOf(spec);
  const tree = await MerkleTree.build({ depth, leaves: neighbours(count, depth), threads: 0 });
  const inputFor = (sample: number): CircuitInput => tree.circuitInput(sample % tree.leafCount, externalHashOf(sample));
  return await makeSnarkjs(spec, inputFor);
}
