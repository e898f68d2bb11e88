/**
 * Converts scalars to signed digits without carries between the digits. A window is the run of w bits that forms one
 * digit. Let H be the integer in which only the top bit of each window is set. Each signed digit of a scalar s is then
 * the corresponding window of s + H, minus 2^(w - 1), so every digit can be read independently.
 *
 * Scalars are first mapped to [-r/2, r/2], where r is the group order, so that values just below r become small
 * negative numbers with few nonzero digits.
 */

import { R } from '../../common/core/index.ts';
import { RECODED_WORDS } from '../kernels/index.ts';

/** Number of bits that the signed digits must cover to represent [-r/2, r/2], where r is the group order. */
export const SCALAR_BITS = 254;
export const SCALAR_WORDS = 8;

const wordsOf = (x: bigint): Uint32Array =>
  Uint32Array.from({ length: RECODED_WORDS }, (_, i) => Number((x >> BigInt(32 * i)) & 0xffff_ffffn));

const HALF_R = wordsOf(R / 2n);
const ORDER = wordsOf(R);
const ORDER_TOP_WORD = ORDER[SCALAR_WORDS - 1] as number;

/**
 * Returns an upper bound on the bit length of the smaller of s and r - s, where r is the group order and s is the
 * canonical scalar in the eight words that start at `scalars[from]`. The result is 0 only if s is 0.
 */
export function magnitudeBits(scalars: Uint32Array, from: number): number {
  // An MSM calls this function several times for each scalar, so the two usual cases need no loop.
  const topWord = scalars[from + SCALAR_WORDS - 1] as number;
  if (topWord !== 0 && topWord !== ORDER_TOP_WORD) return 32 * SCALAR_WORDS - Math.clz32(topWord);
  const lower = (scalars[from + 1] as number) | (scalars[from + 2] as number) | (scalars[from + 3] as number);
  const upper = (scalars[from + 4] as number) | (scalars[from + 5] as number) | (scalars[from + 6] as number);
  if ((lower | upper | topWord) === 0) return 32 - Math.clz32(scalars[from] as number);
  return topWord === 0 ? bitsOf(scalars, from) : bitsBelowOrder(scalars, from);
}

function bitsOf(scalars: Uint32Array, from: number): number {
  let top = SCALAR_WORDS - 1;
  while (top > 0 && scalars[from + top] === 0) top--;
  return 32 * top + 32 - Math.clz32(scalars[from + top] as number);
}

function bitsBelowOrder(scalars: Uint32Array, from: number): number {
  let top = SCALAR_WORDS - 1;
  while (top > 0 && scalars[from + top] === ORDER[top]) top--;
  return 32 * top + 32 - Math.clz32((ORDER[top] as number) - (scalars[from + top] as number));
}

/**
 * The positions of a scalar's digits.
 *
 * - `stored`: the number of blocks into which the scalar is divided.
 * - `spacingBits`: the number of bits per block.
 * - `widths`: the bit widths of the digits within each block, least significant first.
 */
export interface DigitLayout {
  readonly spacingBits: number;
  readonly stored: number;
  readonly widths: readonly number[];
}

export class Recoder {
  readonly #positive: Uint32Array;
  readonly #negative: Uint32Array;

  constructor({ spacingBits, stored, widths }: DigitLayout) {
    let halves = 0n;
    for (let block = 0; block < stored; block++) {
      let bit = block * spacingBits;
      for (const width of widths) {
        halves += 1n << BigInt(bit + width - 1);
        bit += width;
      }
    }
    if (halves >> BigInt(32 * RECODED_WORDS) !== 0n)
      throw new RangeError(`the digit layout exceeds the ${32 * RECODED_WORDS} bits of a recoded scalar`);
    this.#positive = wordsOf(halves);
    this.#negative = wordsOf(halves - R);
  }

  /**
   * Reads the reduced scalar in the eight 32-bit words that start at `scalars[from]`, and writes its signed-digit form
   * to the RECODED_WORDS words that start at `recoded[to]`.
   */
  recode(scalars: Uint32Array, from: number, recoded: Uint32Array, to: number): void {
    let above = SCALAR_WORDS - 1;
    while (above > 0 && scalars[from + above] === HALF_R[above]) above--;
    const negative = (scalars[from + above] as number) > (HALF_R[above] as number);
    const addend = negative ? this.#negative : this.#positive;
    let carry = 0;
    for (let i = 0; i < SCALAR_WORDS; i++) {
      const a = (scalars[from + i] as number) | 0;
      const b = (addend[i] as number) | 0;
      const sum = (a + b + carry) | 0;
      recoded[to + i] = sum;
      // The carry is unpredictable, so compute it without a branch.
      carry = ((a & b) | ((a | b) & ~sum)) >>> 31;
    }
    recoded[to + SCALAR_WORDS] = (addend[SCALAR_WORDS] as number) + carry;
  }
}
