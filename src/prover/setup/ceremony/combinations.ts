/**
 * Random linear combinations, which check a relation between whole arrays of points with one equation. The weights have
 * 128 bits, so arrays that violate the relation pass with probability at most 2^-128.
 */
import { randomFillSync } from 'node:crypto';
import { Fr, G1, type G1Point } from '../../bn254/index.ts';
import { SCALAR_BYTES, type ZkeyFile } from '../../formats/index.ts';
import { addPoints, g1Of } from '../../msm/index.ts';
import { type PointTerms, pointWorkBytes, transformWorkBytes } from '../math/index.ts';
import type { SetupPool } from '../pool.ts';
import { differencesOf, keyPoints, type Report, sharedBytes } from './files.ts';

// Limits on the number of points per MSM. A larger MSM is cheaper per point, but needs more memory in every thread.
export const MSM_POINTS_MIN = 2 ** 12;
export const MSM_POINTS_MAX = 2 ** 16;

/** Returns `length` scalars in shared memory, of which the first `count` are random weights and the others are zero. */
export function randomWeights(count: number, length = count): Uint8Array {
  const weights = sharedBytes(length * SCALAR_BYTES);
  const words = new Uint32Array(weights.buffer, 0, 8 * count);
  randomFillSync(words);
  for (let i = 0; i < words.length; i++) if (i & 4) words[i] = 0;
  return weights;
}

/** Returns the sum of the G1 terms, each multiplied by the corresponding scalar of `weights`. */
export async function combine(
  pool: SetupPool,
  { source, minus }: PointTerms,
  weights: Uint8Array,
  report?: Report,
): Promise<G1Point> {
  const size = Math.min(
    MSM_POINTS_MAX,
    Math.max(MSM_POINTS_MIN, Math.ceil((source.to - source.from) / pool.concurrency)),
  );
  const calls = differencesOf(source, minus, size).map((terms) => {
    const from = terms.source.from - source.from;
    const to = terms.source.to - source.from;
    return {
      kind: 'weighted-sum',
      ...terms,
      weights: weights.subarray(from * SCALAR_BYTES, to * SCALAR_BYTES),
    } as const;
  });
  return g1Of((await pool.all(calls, pointWorkBytes(pool.kernels, 'g1', size), report)).reduce(addPoints, null));
}

/** Applies `transformScalars` to scalars in shared memory. */
export const transform = (pool: SetupPool, scalars: Uint8Array, kind: 'inverse' | 'coset'): Promise<void> =>
  pool.run(
    { kind: 'transform', scalars, transform: kind },
    transformWorkBytes(pool.kernels, scalars.length / SCALAR_BYTES),
  );

/**
 * Returns the sum of m_k * M_k, where M_k = tau^k * (tau^n - 1) / delta are the key's H points in the monomial basis.
 * With g^2 = w the root of unity of order n, M_k is -2 times the sum of (g w^j)^k * H_j. Overwrites `m`.
 */
export async function combineMonomials(
  pool: SetupPool,
  key: ZkeyFile,
  m: Uint8Array,
  report: Report,
): Promise<G1Point> {
  await transform(pool, m, 'coset');
  return G1.multiply(await combine(pool, { source: keyPoints(key, 'h') }, m, report), Fr.neg(2n));
}
