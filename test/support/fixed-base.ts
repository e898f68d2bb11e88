/**
 * Windowed fixed-base scalar multiplication in BigInt, used for key generation.
 *
 * For the base G and window width c, the table holds d * 2^(c * j) * G for every window j and digit d, so a
 * multiplication takes one addition per window and no doublings. A batch of scalars is processed one window at a time
 * and shares one inversion per window. One core computes about 10,000 G1 multiplications per second.
 */
import { batchInverse } from '../../src/prover/bn254/prime-field.ts';
import type { Affine, Curve } from '../../src/prover/bn254/weierstrass.ts';

/** Scalars per batch: enough to amortize the shared inversion, and few enough to stay in the CPU cache. */
const BATCH = 1024;

const SCALAR_BITS = 254;

export interface FixedBase<T> {
  /** Multiplies the base point by each scalar, and returns affine points. Scalars must be in [0, 2^254). */
  multiplyMany(scalars: readonly bigint[]): Affine<T>[];
  /** Like `multiplyMany` for one scalar, but with a single inversion. */
  multiply(scalar: bigint): Affine<T>;
}

/**
 * Returns a window width c, in bits, for multiplying one base point by `products` scalars. The width roughly minimizes
 * (2^c + products) / c, the relative cost of building and using the table.
 */
export function windowBitsFor(products: number): number {
  if (products < 32) return 4;
  if (products < 1024) return 6;
  return products < 16_384 ? 8 : 10;
}

/** Returns ps[i] + qs[i] for all i. The additions of finite points with different x share one field inversion. */
export function addAffineBatch<T>(curve: Curve<T>, ps: readonly Affine<T>[], qs: readonly Affine<T>[]): Affine<T>[] {
  const { F } = curve;
  const runs = ps.map((p, i) => (p && qs[i] ? F.sub(qs[i].x, p.x) : F.zero));
  return batchInverse(F, runs).map((inverse, i) => {
    const [p = null, q = null] = [ps[i], qs[i]];
    if (p === null || q === null || F.isZero(inverse)) return curve.add(p, q);
    const slope = F.mul(F.sub(q.y, p.y), inverse);
    const x = F.sub(F.sub(F.square(slope), p.x), q.x);
    return { x, y: F.sub(F.mul(slope, F.sub(p.x, x)), p.y) };
  });
}

export function createFixedBase<T>(curve: Curve<T>, base: Affine<T>, windowBits: number): FixedBase<T> {
  if (!Number.isInteger(windowBits) || windowBits < 1 || windowBits > 16) {
    throw new RangeError('createFixedBase: windowBits must be an integer from 1 to 16');
  }
  const windows = Math.ceil(SCALAR_BITS / windowBits);
  const digits = 1 << windowBits;

  // units[j] = 2^(windowBits * j) * base, and table[d][j] = d * units[j].
  const units: Affine<T>[] = [];
  let power = curve.toJacobian(base);
  const jacobians = [];
  for (let j = 0; j < windows; j++) {
    jacobians.push(power);
    for (let bit = 0; bit < windowBits; bit++) power = curve.doubleJacobian(power);
  }
  units.push(...curve.toAffineBatch(jacobians));
  const table: Affine<T>[][] = [units.map(() => null), units];
  for (let d = 2; d < digits; d++) table.push(addAffineBatch(curve, table[d - 1] as Affine<T>[], units));

  const mask = BigInt(digits - 1);
  const shift = BigInt(windowBits);
  const multiplyBatch = (scalars: readonly bigint[]): Affine<T>[] => {
    let rest = [...scalars];
    let sums: Affine<T>[] = scalars.map(() => null);
    for (let j = 0; j < windows; j++) {
      const addends = rest.map((k) => (table[Number(k & mask)] as Affine<T>[])[j] as Affine<T>);
      sums = addAffineBatch(curve, sums, addends);
      rest = rest.map((k) => k >> shift);
    }
    return sums;
  };

  return {
    multiply(scalar) {
      const addends = units.map((_, j) => table[Number((scalar >> (shift * BigInt(j))) & mask)]?.[j] as Affine<T>);
      return curve.toAffine(addends.reduce(curve.addMixed, curve.infinity));
    },
    multiplyMany(scalars) {
      const products: Affine<T>[] = [];
      for (let at = 0; at < scalars.length; at += BATCH) {
        const batch = scalars.slice(at, at + BATCH);
        if (batch.some((k) => k < 0n || k >> BigInt(SCALAR_BITS) !== 0n)) {
          throw new RangeError('multiplyMany: every scalar must be in the range [0, 2^254)');
        }
        products.push(...multiplyBatch(batch));
      }
      return products;
    },
  };
}
