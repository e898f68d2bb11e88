/**
 * Evaluates a Lagrange basis at the secret point tau, as scale * x_i / (tau - x_i) over the coset x_i = s * w^i. Here w
 * is a root of unity of order n, and s is the coset's shift.
 *
 * - With s = 1 and scale = (tau^n - 1) / n, the result is the basis of the domain of size n.
 * - With s^2 = w and scale = (tau^(2n) - 1) / (2n), the result is the basis polynomials of the odd-indexed points of
 *   the domain of size 2n.
 *
 * The divisions share one inversion per SIMD lane, and all secret intermediate values stay in kernel memory.
 */
import { invariant } from '../../../common/core/index.ts';
import { Fr, rootOfUnity, TWO_ADICITY } from '../../bn254/index.ts';
import { type Kernels, WORDS_BYTES } from '../../kernels/index.ts';
import { writePack } from '../../polynomials/kernel-memory.ts';

/**
 * Number of scratch packs that `writeLagrange` needs: 4 for temporaries, 4 for conversions and 17 for the inversion.
 */
export const LAGRANGE_WORK_PACKS = 8 + 17;

export interface Coset {
  /** Number of points in the coset, a power of two. */
  readonly size: number;
  /** The public factor by which the roots of unity are multiplied to obtain the coset's points. */
  readonly shift: bigint;
}

/**
 * Returns the size in packs of the output array of `writeLagrange`, including one extra pack for the batch inversion.
 */
export const lagrangePacks = ({ size }: Coset, lanes: number): number => Math.ceil(size / lanes) + 1;

/**
 * Computes scale * x_i / (tau - x_i) for each point x_i of the coset. These parameters are addresses:
 *
 * - `tau`: a pack with the evaluation point in every lane. That point must not be in the coset.
 * - `scale`: a pack with the scale factor in every lane.
 * - `target`: the output. Value i is in lane (i mod lanes) of pack floor(i / lanes). Unused lanes contain garbage.
 * - `work`: LAGRANGE_WORK_PACKS scratch packs.
 */
export function writeLagrange(
  kernels: Kernels,
  { size, shift }: Coset,
  tau: number,
  scale: number,
  target: number,
  work: number,
): void {
  const { exports: kernel, lanes, packBytes } = kernels;
  const packs = Math.ceil(size / lanes);
  const packAt = (i: number): number => target + i * packBytes;
  const x = work;
  const ratio = work + packBytes;
  const divisor = work + 2 * packBytes;
  const inverse = work + 3 * packBytes;
  const words = work + 4 * packBytes;
  const inversion = work + 8 * packBytes;
  const root = rootOfUnity(size);
  const progression = (first: bigint, step: bigint): void => {
    const starts = Array.from({ length: lanes }, (_, lane) => Fr.mul(first, Fr.pow(root, BigInt(lane))));
    writePack(kernels, x, starts, words);
    writePack(kernels, ratio, [step], words);
  };

  // Forward pass of the batch inversion: store the prefix products of the denominators in the output array.
  progression(shift, Fr.pow(root, BigInt(lanes)));
  writePack(kernels, target, [1n], words);
  for (let i = 0; i < packs; i++) {
    kernel.fr_sub(divisor, tau, x);
    kernel.fr_mul(packAt(i + 1), packAt(i), divisor);
    kernel.fr_mul(x, x, ratio);
  }
  kernel.fr_inverse(inverse, packAt(packs), inversion);
  requireInverses(kernels, inverse, words);

  progression(Fr.mul(shift, Fr.pow(root, BigInt((packs - 1) * lanes))), Fr.pow(root, BigInt(-lanes)));
  for (let i = packs - 1; i >= 0; i--) {
    kernel.fr_mul(packAt(i), packAt(i), inverse);
    kernel.fr_sub(divisor, tau, x);
    kernel.fr_mul(inverse, inverse, divisor);
    kernel.fr_mul(divisor, x, scale);
    kernel.fr_mul(packAt(i), packAt(i), divisor);
    kernel.fr_mul(x, x, ratio);
  }
}

/**
 * Throws if any lane of the inverted product at address `pack` is zero, which means that a denominator was zero.
 * `words` is the address of 32 bytes of scratch space per lane.
 */
function requireInverses({ exports, lanes, memory }: Kernels, pack: number, words: number): void {
  exports.fr_write(words, WORDS_BYTES, pack);
  const view = new Uint8Array(memory.buffer, words, WORDS_BYTES * lanes);
  for (let lane = 0; lane < lanes; lane++) {
    const isZero = view.subarray(WORDS_BYTES * lane, WORDS_BYTES * (lane + 1)).every((byte) => byte === 0);
    invariant(!isZero, 'the secret evaluation point tau must not be a point of the domain');
  }
}

/**
 * Number of scratch packs that `hasTwoPowerOrder` needs. The caller must wipe these packs afterwards if the scalar is
 * secret.
 */
export const ORDER_WORK_PACKS = 2;

/**
 * Returns whether the canonical 32-byte value at address `scalar` is a 2^28-th root of unity. Such a value can be a
 * point of an NTT domain, so the setup cannot use the value as tau. `work` is the address of ORDER_WORK_PACKS scratch
 * packs.
 */
export function hasTwoPowerOrder(kernels: Kernels, scalar: number, work: number): boolean {
  const { exports: kernel, memory, packBytes } = kernels;
  const words = work + packBytes;
  kernel.fr_read(work, scalar, 0, kernels.element('fr_plain'));
  for (let i = 0; i < TWO_ADICITY; i++) kernel.fr_sqr(work, work);
  kernel.fr_write(words, 0, work);
  // Compare in place, so that no copy of the secret leaves kernel memory.
  const bytes = new Uint8Array(memory.buffer, words, WORDS_BYTES);
  let different = 0;
  for (let i = 0; i < WORDS_BYTES; i++) different |= (bytes[i] as number) ^ (i === 0 ? 1 : 0);
  return different === 0;
}
