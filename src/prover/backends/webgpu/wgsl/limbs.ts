/**
 * The two limb representations of 254-bit field elements.
 *
 * WGSL multiplication returns only the low 32 bits of a product. With 20 limbs of 13 bits, sums of limb products fit in
 * one 32-bit word, as in Mitscha-Baude's carry-free Montgomery multiplication. With 8 limbs of 32 bits, the high word
 * of each limb product is computed from the limbs' 16-bit halves. `../device/tuning.ts` measures which representation
 * is faster on a GPU. Buffers always hold eight little-endian words per element.
 */
export type LimbBits = 13 | 32;

export interface LimbForm {
  readonly bits: LimbBits;
  readonly count: number;
  /** The Montgomery factor, 2^(bits * count). */
  readonly factor: bigint;
}

export const LIMB_FORMS: Readonly<Record<LimbBits, LimbForm>> = {
  13: { bits: 13, count: 20, factor: 1n << 260n },
  32: { bits: 32, count: 8, factor: 1n << 256n },
};

export const limbsOf = ({ bits, count }: LimbForm, value: bigint): number[] =>
  Array.from({ length: count }, (_, i) => Number((value >> BigInt(i * bits)) & ((1n << BigInt(bits)) - 1n)));

export const hex = (word: number): string => `0x${word.toString(16)}u`;

/** Joins the text generated for each index in [0, count). */
export const each = (count: number, text: (i: number) => string, between = ''): string =>
  Array.from({ length: count }, (_, i) => text(i)).join(between);
