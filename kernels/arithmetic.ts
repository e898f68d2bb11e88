/**
 * The interface through which kernel generators emit field arithmetic. Each SIMD lane holds one field element.
 *
 * An element in memory belongs to one of five classes (`Size`), each with a bound on the element's magnitude:
 *   reduced   a result of `reduce`, a point coordinate or a constant
 *   stored    a result of `mul` whose factors are in the class `reduced` or `stored`
 *   prefix    a partly reduced product in a batch of point additions, such as the running product of its denominators
 *   partial   a larger product in such a batch
 *   wide      an unreduced sum or difference, as written by an NTT stage that skips the reduction
 * Between a load and a store an element may be lazy: a sum or difference without carry propagation, usable as a factor
 * of one product. The generator throws InexactError if a lazy value can exceed its bounds.
 */
import type { Bits, IrBuilder } from './ir.ts';
import type { ConstantPool, Target } from './wat.ts';

export type Size = 'reduced' | 'stored' | 'prefix' | 'partial' | 'wide';

export interface Arithmetic<E> {
  load(pointer: string, size: Size, offset?: number): E;
  /**
   * Stores `element` at `offset` bytes past the address in the kernel parameter named `pointer`. Throws
   * InexactError if the element can exceed the bounds of `size`.
   */
  store(pointer: string, element: E, size: Size, offset?: number): void;
  lazyAdd(a: E, b: E): E;
  lazySub(a: E, b: E): E;
  neg(a: E): E;
  /** Returns `a` with the carries between its limbs propagated. The value does not change. */
  carry(a: E): E;
  reduce(a: E): E;
  mul(a: E, b: E): E;
  square(a: E): E;
  /** Returns the sum of a * b over all `pairs` [a, b], using a single Montgomery reduction. */
  sumOfProducts(pairs: readonly (readonly [E, E])[]): E;
  /**
   * Returns an element made of the two lanes listed in `lanes`: indices 0 and 1 are the lanes of `a`, and indices 2 and
   * 3 are the lanes of `b`.
   */
  shuffle(lanes: readonly [number, number], a: E, b: E): E;
  /** Returns k * a for a small integer k. The result can be unreduced and can have unpropagated carries. */
  times(k: bigint, a: E): E;
  /** Returns a + k * b for a small integer k. The result is not reduced, and its carries are not propagated. */
  plusTimes(a: E, k: bigint, b: E): E;
  /**
   * Prepares the unreduced sum `a` to be stored as a `wide` element. The integer representation reduces `a`, and the
   * floating-point representation returns `a` unchanged.
   */
  loosen(a: E): E;
  /**
   * Returns `a` times the NTT twiddle factor at address `pointer`. With `perLane`, each lane has its own twiddle
   * factor, and consecutive factors are TWIDDLE_BYTES apart.
   */
  mulByTwiddle(a: E, pointer: string, lanes: 'shared' | 'perLane'): E;
  /**
   * Stores each lane of `a` at `address(lane)`, as one of the five 40-byte rows of a precomputed NTT twiddle factor.
   */
  storeTwiddleRow(a: E, address: (lane: 0 | 1) => string): void;
  /** Splits four little-endian 64-bit words into limbs, without converting to Montgomery form. */
  fromWords(words: readonly Bits[]): E;
  /** Converts `a` out of Montgomery form and returns its canonical value as four 64-bit words. */
  toWords(a: E): Bits[];
  /**
   * Returns the canonical value of `product`, a result of `mul`, as four 64-bit words. Unlike `toWords`, this method
   * does not divide by the Montgomery radix.
   */
  productToWords(product: E): Bits[];
}

/**
 * A limb representation of field elements: its sizes, its arithmetic, and its conversions between packs (one element
 * per SIMD lane) and cells (single elements).
 */
export interface Representation<E> {
  /** Size in bytes of a pack (16 bytes per limb). */
  readonly packBytes: number;
  readonly cellBytes: number;
  /** The Montgomery radix R. */
  readonly montgomeryR: bigint;
  arithmetic(ir: IrBuilder, modulus: bigint): Arithmetic<E>;
  /** Returns the limbs of a constant as the 64-bit patterns that are stored in memory. */
  pattern(value: bigint, modulus: bigint): bigint[];
  /**
   * The contents of the five rows of a precomputed NTT twiddle factor. With `powers`, each row holds the factor times a
   * power of two (see `#mulByRows` in fma-arithmetic.ts). With `value`, each row holds the factor itself.
   */
  readonly twiddleRows: 'powers' | 'value';
  /** Generates NAME_gather, NAME_gather_signed, NAME_scatter and NAME_spread, which convert between packs and cells. */
  cellKernels(name: string, modulus: bigint, target: Target, pool: ConstantPool): string[];
}

export function modulo(x: bigint, p: bigint): bigint {
  const rest = x % p;
  return rest < 0n ? rest + p : rest;
}

export const entry = <T>(list: readonly T[], i: number): T => {
  const found = list[i];
  if (found === undefined) throw new RangeError(`index ${i} is out of range for a list of length ${list.length}`);
  return found;
};
