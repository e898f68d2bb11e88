/** The baseline of the batch benchmarks. snarkjs has no batch mode, so each sample is a single proof. */
import { type CircuitInput, MerkleTree } from '../../../src/prover/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { makeSnarkjs } from '../prove/snarkjs.ts';
import { batchOf, externalHashOf, neighbours, scatteredIndices, scatteredTree } from './leaves.ts';

export async function makeSnarkjsNeighbours(spec: ContenderSpec): Promise<Contender> {
  const { depth, count } = batchOf(spec);
  const tree = await MerkleTree.build({ depth, leaves: neighbours(count, depth), threads: 0 });
  const inputFor = (sample: number): CircuitInput => tree.circuitInput(sample % tree.leafCount, externalHashOf(sample));
  return await makeSnarkjs(spec, inputFor);
}

export async function makeSnarkjsScattered(spec: ContenderSpec): Promise<Contender> {
  const { depth, count } = batchOf(spec);
  const tree = await scatteredTree(depth);
  const inputFor = (sample: number): CircuitInput =>
    tree.circuitInput(scatteredIndices(tree, sample, count)[0] ?? 0, externalHashOf(sample));
  return await makeSnarkjs(spec, inputFor);
}
