/**
 * What a representation of field elements provides. WGSL multiplication returns only the low 32 bits of a product, and
 * narrow-limbs.ts and wide-limbs.ts are two ways around that.
 *
 * In a buffer, an element is always `Words`: a signed 256-bit integer, little-endian. In registers, it is an `F`.
 */
export type FieldName = 'fr' | 'fq';

export interface Limbs {
  readonly bits: number;
  readonly count: number;
  /** The Montgomery factor, 2^(bits * count). */
  readonly factor: bigint;
  /** WGSL for `struct F`, `unpack`, `pack`, and `carry`, which makes a sum fit to be multiplied. */
  readonly types: string;
  /**
   * Generates these functions for the modulus p, with the field's name as their prefix:
   * - `product(a, b, d)`: a * b / factor - d. Fq also has `square(a, d)`, and `dot(a0, b0, a1, b1, d)` for two products.
   * - `plus`, `minus`: a sum, which may need `carry`.
   * - `settle`: a congruent element that is as small as a product.
   * - `canonical`: the words of the congruent integer in [0, p).
   * - `is_zero`: whether an element is congruent to 0.
   */
  field(name: FieldName, p: bigint): string;
  /** Returns the operands that give the largest intermediate values in a product. */
  extremes(p: bigint): bigint[];
}

export const hex = (word: number): string => `0x${word.toString(16)}u`;

/** Joins the text generated for each index in [0, count). */
export const each = (count: number, text: (i: number) => string, between = ''): string =>
  Array.from({ length: count }, (_, i) => text(i)).join(between);

/** Returns the first `count` digits of a non-negative value in base 2^bits. */
export const digitsOf = (value: bigint, bits: number, count: number): number[] =>
  Array.from({ length: count }, (_, i) => Number(BigInt.asUintN(bits, value >> BigInt(i * bits))));

/** Two vectors instead of an array, so that a card loads an element with two instructions instead of eight. */
export const WORDS = 'struct Words { low: vec4u, high: vec4u }';
/** Returns the WGSL for word k of the `Words` named `words`. */
export const wordOf = (words: string, k: number): string => `${words}.${k < 4 ? 'low' : 'high'}.${'xyzw'[k % 4]}`;
/** Returns the WGSL for the `Words` whose word k is `word(k)`. */
export const wordsFrom = (word: (k: number) => string): string =>
  `Words(vec4u(${each(4, word, ', ')}), vec4u(${each(4, (k) => word(k + 4), ', ')}))`;
export const wordsLiteral = (value: bigint): string => wordsFrom((k) => hex(digitsOf(value, 32, 8)[k] as number));

/** Returns the WGSL for a u32 whose low `bits` bits are those of the `Words` named `w` from bit `first` on. */
export function bitsAt(first: number, bits: number): string {
  const [word, shift] = [first >> 5, first & 31];
  const low = `(${wordOf('w', word)} >> ${shift}u)`;
  return shift + bits <= 32 || word === 7 ? low : `(${low} | (${wordOf('w', word + 1)} << ${32 - shift}u))`;
}

/** Returns the WGSL for the `Words` with the u32 digits `digit(i)` in base 2^bits. */
export const joinedDigits = (bits: number, count: number, digit: (i: number) => string): string =>
  wordsFrom((k) =>
    Array.from({ length: count }, (_, i) => ({ i, shift: bits * i - 32 * k }))
      .filter(({ shift }) => shift > -bits && shift < 32)
      .map(({ i, shift }) => (shift < 0 ? `(${digit(i)} >> ${-shift}u)` : `(${digit(i)} << ${shift}u)`))
      .join(' | '),
  );

/** Computes -1 / p mod 2^bits by Newton's iteration, which doubles the number of correct bits in each step. */
export function negativeInverse(p: bigint, bits: number): number {
  let x = 1n;
  for (let correctBits = 1; correctBits < bits; correctBits *= 2) x = BigInt.asUintN(bits, x * (2n - p * x));
  return Number(BigInt.asUintN(bits, -x));
}
