/**
 * Variable-base scalar multiplication in G1 and G2, for blinding proofs and for verifying contributions.
 *
 * The addition formulas give Z = 0 for equal or opposite operands. In that case, the BigInt reference implementation
 * computes the result.
 */

import { Fq2, type Fq2Element, G1, type G1Point, G2, type G2Point } from '../bn254/core.ts';
import { type Kernels, WORDS_BYTES } from '../kernels/core.ts';
import { JACOBIAN_PACKS } from './fixed-bases.ts';
import { BumpAllocator, LaneMemory } from './lane-memory.ts';
import { nonAdjacentForm, windowForm } from './signed-digits.ts';

const WIDTH = 5;
/** Number of precomputed multiples of the input point P: P, 3P, ..., 15P. */
const ODD_MULTIPLES = 2 ** (WIDTH - 2);
/** Number of scratch packs that `j1_add` needs. */
const WORK_PACKS = 6;

/** Returns the size in bytes of the scratch space that `multiplyPoint` or `combineG2` needs. */
export const multiplyPointBytes = ({ packBytes }: Kernels): number =>
  2 * WORDS_BYTES + ((ODD_MULTIPLES + 3) * JACOBIAN_PACKS + WORK_PACKS) * packBytes;

/**
 * Returns scalar * point in G1. The scalar must be a canonical Fr element. `at` is the 16-byte-aligned address of
 * scratch space, whose size is given by `multiplyPointBytes`. The caller must wipe that memory afterwards if the scalar
 * is secret. Both SIMD lanes compute the same value, from the width-5 non-adjacent form of the scalar.
 */
export function multiplyPoint(kernels: Kernels, point: G1Point, scalar: bigint, at: number): G1Point {
  if (point === null || scalar === 0n) return null;
  const memory = new LaneMemory(kernels, at);
  memory.requireUpTo(at + multiplyPointBytes(kernels));
  const { exports: k, packBytes } = memory;
  const allocator = new BumpAllocator(at + 2 * WORDS_BYTES, packBytes);
  const jacobian = (): number => allocator.packs(JACOBIAN_PACKS);
  const multiples = Array.from({ length: ODD_MULTIPLES }, jacobian);
  const twice = jacobian();
  const negative = jacobian();
  const sum = jacobian();
  const work = allocator.packs(WORK_PACKS);

  const [first] = multiples as [number];
  memory.putFq(first, point.x);
  memory.putFq(first + packBytes, point.y);
  memory.copy(first + 2 * packBytes, memory.one, 1);
  memory.copy(twice, first, JACOBIAN_PACKS);
  k.j1_double(twice, work);
  multiples.slice(1).forEach((multiple, i) => {
    memory.copy(multiple, multiples[i] as number, JACOBIAN_PACKS);
    k.j1_add(multiple, twice, work);
  });

  let started = false;
  for (const digit of windowForm(scalar, WIDTH).reverse()) {
    if (started) k.j1_double(sum, work);
    if (digit === 0) continue;
    let operand = multiples[(Math.abs(digit) - 1) / 2] as number;
    if (digit < 0) {
      memory.copy(negative, operand, JACOBIAN_PACKS);
      k.fq_neg(negative + packBytes, negative + packBytes);
      operand = negative;
    }
    if (started) k.j1_add(sum, operand, work);
    else memory.copy(sum, operand, JACOBIAN_PACKS);
    started = true;
  }

  const x = sum;
  const y = sum + packBytes;
  const z = sum + 2 * packBytes;
  if (k.fq_inverse_all(twice, z, work) !== 0) return G1.multiply(point, scalar);
  const inverse = twice;
  const square = twice + packBytes;
  k.fq_sqr(square, inverse);
  k.fq_mul(x, x, square);
  k.fq_mul(square, square, inverse);
  k.fq_mul(y, y, square);
  return { x: memory.getFq2(x).c0, y: memory.getFq2(y).c0 };
}

/** A point of the twisted curve and the non-negative integer by which to multiply it. The integer is not reduced. */
export type G2Term = readonly [point: G2Point, scalar: bigint];

/** Returns scalar * point for any point of the twisted curve and any scalar from 0 up. `at` is as in `multiplyPoint`. */
export const multiplyOnTwist = (kernels: Kernels, point: G2Point, scalar: bigint, at: number): G2Point =>
  combineG2(
    kernels,
    [
      [point, scalar],
      [null, 0n],
    ],
    at,
  );

/**
 * Returns the sum of two terms in G2, sharing the doublings between the terms (Straus's method). `at` is the address of
 * scratch space, with the same requirements as in `multiplyPoint`. The arithmetic reuses the steps of the Miller loop
 * and ignores the lines that those steps compute.
 */
export function combineG2(kernels: Kernels, terms: readonly [G2Term, G2Term], at: number): G2Point {
  const memory = new LaneMemory(kernels, at);
  memory.requireUpTo(at + multiplyPointBytes(kernels));
  const { exports: k, packBytes } = memory;
  const allocator = new BumpAllocator(at + 2 * WORDS_BYTES, packBytes);
  const put = (...values: readonly Fq2Element[]): number => {
    const address = allocator.packs(values.length);
    for (const [i, value] of values.entries()) memory.putFq2(address + i * packBytes, value);
    return address;
  };
  const threeB = put(Fq2.scale(G2.b, 3n));
  const linePoint = put(Fq2.one, Fq2.one, Fq2.one, Fq2.one);
  // The sum is in homogeneous coordinates. The first addition supplies X and Y.
  const sum = put(Fq2.one, Fq2.one, Fq2.one);
  const line = allocator.packs(5);
  const work = allocator.packs(7);
  const operands = terms.flatMap(([point, scalar]) =>
    point === null
      ? []
      : { digits: nonAdjacentForm(scalar), positive: put(point.x, point.y), negative: put(point.x, Fq2.neg(point.y)) },
  );

  let started = false;
  for (let bit = Math.max(0, ...operands.map(({ digits }) => digits.length)) - 1; bit >= 0; bit--) {
    if (started) k.g2_tangent(sum, linePoint, line, threeB, work);
    for (const { digits, positive, negative } of operands) {
      if (!digits[bit]) continue;
      const operand = digits[bit] === 1 ? positive : negative;
      if (started) k.g2_chord(sum, operand, linePoint, line, work);
      else memory.copy(sum, operand, 2);
      started = true;
    }
  }

  const x = sum;
  const y = sum + packBytes;
  const z = sum + 2 * packBytes;
  if (!started || memory.isZero(z)) return G2.add(G2.multiply(...terms[0]), G2.multiply(...terms[1]));
  const inverse = Fq2.inverse(memory.getFq2(z));
  return { x: Fq2.mul(memory.getFq2(x), inverse), y: Fq2.mul(memory.getFq2(y), inverse) };
}
