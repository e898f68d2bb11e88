/**
 * Prime-field arithmetic in BigInt, the reference for the WebAssembly and GPU kernels.
 *
 * Operands and results are canonical: 0 <= a < modulus. The functions are not constant-time and BigInts cannot be
 * wiped, so do not use these functions on secrets where an attacker can observe timing.
 */
import { Q, R } from '../../common/core/index.ts';

/** The field operations that the curve and pairing code needs. */
export interface Field<T> {
  readonly zero: T;
  readonly one: T;
  add(a: T, b: T): T;
  sub(a: T, b: T): T;
  neg(a: T): T;
  mul(a: T, b: T): T;
  square(a: T): T;
  /** Throws a RangeError for zero, which has no inverse. */
  inverse(a: T): T;
  equals(a: T, b: T): boolean;
  isZero(a: T): boolean;
}

export interface PrimeField extends Field<bigint> {
  readonly modulus: bigint;
  /** Reduces any integer to a canonical element. */
  create(value: bigint): bigint;
  isCanonical(value: bigint): boolean;
  /** Returns a^exponent. A negative exponent gives a power of the inverse of `a`, and 0^0 is 1. */
  pow(a: bigint, exponent: bigint): bigint;
}

/** Computes base^exponent in any field by square-and-multiply. The exponent must not be negative. */
export function power<T>(F: Pick<Field<T>, 'one' | 'mul' | 'square'>, base: T, exponent: bigint): T {
  if (exponent < 0n) throw new RangeError('power: the exponent must not be negative');
  let result = F.one;
  let square = base;
  for (let rest = exponent; rest > 0n; rest >>= 1n) {
    if (rest & 1n) result = F.mul(result, square);
    if (rest > 1n) square = F.square(square);
  }
  return result;
}

/**
 * Inverts all values with Montgomery's trick: one inversion in total and three multiplications per value. A zero input
 * gives a zero output, so a caller can pass zero for an entry that needs no inverse.
 */
export function batchInverse<T>(F: Field<T>, values: readonly T[]): T[] {
  const prefixes: T[] = new Array(values.length);
  let product = F.one;
  values.forEach((value, i) => {
    prefixes[i] = product;
    if (!F.isZero(value)) product = F.mul(product, value);
  });
  let inverse = F.inverse(product);
  const inverses: T[] = new Array(values.length);
  for (let i = values.length - 1; i >= 0; i--) {
    const value = values[i] as T;
    if (F.isZero(value)) {
      inverses[i] = F.zero;
      continue;
    }
    inverses[i] = F.mul(inverse, prefixes[i] as T);
    inverse = F.mul(inverse, value);
  }
  return inverses;
}

/** Number of leading bits from which `inverseModulo` derives quotients. Sums of such numbers are exact as doubles. */
const LEADING_BITS = 50;

/**
 * Returns the inverse of `a` modulo `modulus`, with which it must share no factor. Uses Lehmer's form of the extended
 * Euclidean algorithm (Knuth, TAOCP 4.5.2, algorithm L), which finds about 14 quotients at a time without BigInts.
 */
export function inverseModulo(a: bigint, modulus: bigint): bigint {
  if (a === 0n) throw new RangeError('zero has no inverse');
  let r0 = modulus;
  let r1 = a % modulus;
  let t0 = 0n;
  let t1 = 1n;
  while (r1 !== 0n) {
    const shift = BigInt(Math.max(0, Math.ceil(Math.log2(Number(r0))) - LEADING_BITS));
    const [m00, m01, m10, m11] = commonSteps(Number(r0 >> shift), Number(r1 >> shift)) ?? [0n, 1n, 1n, -(r0 / r1)];
    [r0, r1] = [m00 * r0 + m01 * r1, m10 * r0 + m11 * r1];
    [t0, t1] = [m00 * t0 + m01 * t1, m10 * t0 + m11 * t1];
  }
  return t0 < 0n ? t0 + modulus : t0;
}

/** Returns the matrix of the Euclidean steps that all pairs with these leading bits have in common, if there are any. */
function commonSteps(leading0: number, leading1: number): readonly [bigint, bigint, bigint, bigint] | undefined {
  let x = leading0;
  let y = leading1;
  let m00 = 1;
  let m01 = 0;
  let m10 = 0;
  let m11 = 1;
  while (y + m10 !== 0 && y + m11 !== 0) {
    const quotient = Math.floor((x + m00) / (y + m10));
    if (quotient !== Math.floor((x + m01) / (y + m11))) break;
    // Swapping by destructuring would be several times slower until V8 has optimized this function.
    const rest = x - quotient * y;
    const m20 = m00 - quotient * m10;
    const m21 = m01 - quotient * m11;
    x = y;
    y = rest;
    m00 = m10;
    m01 = m11;
    m10 = m20;
    m11 = m21;
  }
  return m01 === 0 ? undefined : [BigInt(m00), BigInt(m01), BigInt(m10), BigInt(m11)];
}

function createPrimeField(modulus: bigint): PrimeField {
  const field: PrimeField = {
    modulus,
    zero: 0n,
    one: 1n,
    create(value) {
      const rest = value % modulus;
      return rest < 0n ? rest + modulus : rest;
    },
    isCanonical: (value) => value >= 0n && value < modulus,
    add(a, b) {
      const sum = a + b;
      return sum >= modulus ? sum - modulus : sum;
    },
    sub(a, b) {
      const difference = a - b;
      return difference < 0n ? difference + modulus : difference;
    },
    neg: (a) => (a === 0n ? 0n : modulus - a),
    mul: (a, b) => (a * b) % modulus,
    square: (a) => (a * a) % modulus,
    inverse: (a) => inverseModulo(a, modulus),
    equals: (a, b) => a === b,
    isZero: (a) => a === 0n,
    pow: (a, exponent) =>
      power(field, exponent < 0n ? inverseModulo(a, modulus) : a, exponent < 0n ? -exponent : exponent),
  };
  return field;
}

/** The BN254 base field, used for point coordinates. */
export const Fq = createPrimeField(Q);
/** The BN254 scalar field, used for circuit signals. */
export const Fr = createPrimeField(R);
