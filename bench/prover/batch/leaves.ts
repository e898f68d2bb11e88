/** Inputs shared by the zkraft and snarkjs batch proving benchmarks. */
import { R, sha256Hex, ZkraftError } from '../../../src/common/index.ts';
import type { ContenderSpec } from '../contender.ts';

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
