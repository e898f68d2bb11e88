/**
 * Converts scalars to signed digits without carries between the digits. A window is the run of w bits that forms one
 * digit. Let H be the integer in which only the top bit of each window is set. Each signed digit of a scalar s is then
 * the corresponding window of s + H, minus 2^(w - 1), so every digit can be read independently.
 *
 * Scalars are first mapped to [-r/2, r/2], where r is the group order, so that values just below r become small
 * negative numbers with few nonzero digits.
 */

import { R } from '../../common/core/index.ts';
import { type Kernels, RECODED_WORDS } from '../kernels/index.ts';
import { align } from './groups.ts';

/** Number of bits that the signed digits must cover to represent [-r/2, r/2], where r is the group order. */
export const SCALAR_BITS = 254;
export const SCALAR_WORDS = 8;

const wordsOf = (x: bigint): Uint32Array =>
  Uint32Array.from({ length: RECODED_WORDS }, (_, i) => Number((x >> BigInt(32 * i)) & 0xffff_ffffn));

const ORDER = wordsOf(R);
const ORDER_TOP_WORD = ORDER[SCALAR_WORDS - 1] as number;

/**
 * Returns an upper bound on the bit length of the smaller of s and r - s, where r is the group order and s is the
 * canonical scalar in the eight words that start at `scalars[from]`. The result is 0 only if s is 0.
 */
export function magnitudeBits(scalars: Uint32Array, from: number): number {
  // Planning an MSM calls this function for each scalar, so the two usual cases need no loop.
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

/** Returns H, the integer in which only the top bit of each window is set. */
function halvesOf({ spacingBits, stored, widths }: DigitLayout): bigint {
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
  return halves;
}

const RECODED_BYTES = 4 * RECODED_WORDS;

/** Returns the size in bytes of a `RecodedScalars` for up to `capacity` scalars. */
export const recodedScalarsBytes = (capacity: number): number =>
  align(2 * RECODED_BYTES) + align(capacity * RECODED_BYTES) + align(4 * capacity) + align(capacity);

/** A list of nonzero scalars in signed-digit form, in kernel memory. */
export class RecodedScalars {
  /** Number of scalars in the list. Set it to 0 to empty the list. */
  count = 0;
  /** RECODED_WORDS words for each scalar. */
  readonly words: Uint32Array;
  /** For each scalar, the number by which `append` identifies its entry. */
  readonly references: Uint32Array;
  /** For each scalar, an upper bound on the bit position at which a nonzero digit can start. */
  readonly lastBits: Uint8Array;
  readonly #kernels: Kernels;
  readonly #addendsAt: number;

  /** `at` is the 16-byte-aligned address of `recodedScalarsBytes(capacity)` bytes. */
  constructor(kernels: Kernels, layout: DigitLayout, capacity: number, at: number) {
    const { buffer } = kernels.memory;
    const halves = halvesOf(layout);
    new Uint32Array(buffer, at, 2 * RECODED_WORDS).set([...wordsOf(halves), ...wordsOf(halves - R)]);
    this.#kernels = kernels;
    this.#addendsAt = at;
    this.words = new Uint32Array(buffer, at + align(2 * RECODED_BYTES), capacity * RECODED_WORDS);
    this.references = new Uint32Array(buffer, this.words.byteOffset + align(capacity * RECODED_BYTES), capacity);
    this.lastBits = new Uint8Array(buffer, this.references.byteOffset + align(4 * capacity), capacity);
  }

  /**
   * Appends the nonzero scalars of `points` entries, for which the list must have room. `indicesAt` is as in a
   * `PointTable`, and `scalarsAt` is the address of the canonical scalars. Entry i gets the reference `first` + i * `step`.
   */
  append(
    { indicesAt, points }: { readonly indicesAt: number; readonly points: number },
    scalarsAt: number,
    first: number,
    step: number,
  ): void {
    // Generated by `recodeKernel` in kernels/msm-kernels.ts.
    // biome-ignore format: The lines group the arguments as the kernel's documentation does.
    this.count = this.#kernels.exports.msm_recode(
      indicesAt, points, scalarsAt,
      first, step,
      this.#addendsAt,
      this.words.byteOffset, this.references.byteOffset, this.lastBits.byteOffset, this.count,
    );
  }
}
