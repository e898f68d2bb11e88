/** Inputs shared by the zkraft and snarkjs batch proving benchmarks. */
import { R, sha256Hex, ZkraftError } from '../../../src/common/index.ts';
import { MerkleTree } from '../../../src/prover/index.ts';
import type { ContenderSpec } from '../../harness/contender.ts';

const SCATTERED_LEAVES = 2 ** 20;
/**
 * Step between scattered leaf indices: an odd number near 2^31 divided by the golden ratio. The multiples of the step
 * modulo a power of two visit every index before repeating, and are evenly spread.
 */
const STRIDE = 1_327_217_885;

export function batchOf({ params }: ContenderSpec): { readonly depth: number; readonly count: number } {
  const { depth, batch } = params;
  if (typeof depth !== 'number' || typeof batch !== 'number')
    throw new ZkraftError('internal', 'a batch benchmark requires numeric depth and batch parameters');
  return { depth, count: batch };
}

export const neighbours = (count: number, depth: number): bigint[] =>
  Array.from({ length: Math.min(count, 2 ** depth) }, (_, i) => BigInt(i + 1) ** 40n % R);

/** Returns a full-size external hash that is different for each item of each sample. */
export const externalHashOf = (sample: number, item = 0): bigint => BigInt(`0x${sha256Hex(`${sample} ${item}`)}`) % R;

/** Builds the tree for `bench batch-random`. The build is not timed. */
export const scatteredTree = async (depth: number): Promise<MerkleTree> =>
  await MerkleTree.build({
    depth,
    leaves: Array.from({ length: Math.min(SCATTERED_LEAVES, 2 ** depth) }, (_, i) => BigInt(i + 1) ** 3n),
  });

/** Returns `count` leaf indices spread over the tree, in ascending order. The selection depends on `sample`. */
export function scatteredIndices(tree: MerkleTree, sample: number, count: number): number[] {
  const at = (i: number): number => Number((BigInt(sample * count + i + 1) * BigInt(STRIDE)) % BigInt(tree.leafCount));
  return Array.from({ length: count }, (_, i) => at(i)).sort((a, b) => a - b);
}
