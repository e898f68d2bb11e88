/**
 * Arithmetic on the curve y^2 = x^3 + b over any field. bn254.ts instantiates this arithmetic for G1 and G2.
 *
 * An affine point is `{ x, y }`, or `null` for infinity. A Jacobian point (X, Y, Z) has x = X/Z^2 and y = Y/Z^3, with
 * Z = 0 for infinity. Addition handles equal, opposite and infinite operands in both forms. The formulas are
 * add-2007-bl, dbl-2009-l and madd-2007-bl from the Explicit-Formulas Database (short Weierstrass, a = 0).
 */
import { batchInverse, type Field } from './prime-field.ts';

export type Affine<T> = { readonly x: T; readonly y: T } | null;

export interface Jacobian<T> {
  readonly X: T;
  readonly Y: T;
  readonly Z: T;
}

export interface Curve<T> {
  readonly F: Field<T>;
  readonly b: T;
  readonly generator: Affine<T>;
  readonly infinity: Jacobian<T>;
  /** Returns whether p satisfies the curve equation or is infinity. */
  isOnCurve(p: Affine<T>): boolean;
  equals(p: Affine<T>, q: Affine<T>): boolean;
  neg(p: Affine<T>): Affine<T>;
  add(p: Affine<T>, q: Affine<T>): Affine<T>;
  double(p: Affine<T>): Affine<T>;
  /**
   * Returns k * p for any k >= 0. The scalar is not reduced modulo the group order, so callers can use this method to
   * test the order of a point.
   */
  multiply(p: Affine<T>, k: bigint): Affine<T>;
  /**
   * Returns the sum of scalars[i] * points[i], for non-negative scalars, by Pippenger's bucket method (Bernstein et al.,
   * eprint 2012/549, section 4).
   */
  msm(points: readonly Affine<T>[], scalars: readonly bigint[]): Affine<T>;
  toJacobian(p: Affine<T>): Jacobian<T>;
  toAffine(p: Jacobian<T>): Affine<T>;
  /** Converts all points to affine form with a single inversion. */
  toAffineBatch(points: readonly Jacobian<T>[]): Affine<T>[];
  addJacobian(p: Jacobian<T>, q: Jacobian<T>): Jacobian<T>;
  addMixed(p: Jacobian<T>, q: Affine<T>): Jacobian<T>;
  doubleJacobian(p: Jacobian<T>): Jacobian<T>;
}

export function createCurve<T>(F: Field<T>, b: T, generator: { readonly x: T; readonly y: T }): Curve<T> {
  const double = (a: T) => F.add(a, a);
  const triple = (a: T) => F.add(F.add(a, a), a);
  const infinity: Jacobian<T> = { X: F.one, Y: F.one, Z: F.zero };

  const curve: Curve<T> = {
    F,
    b,
    generator,
    infinity,

    isOnCurve: (p) => p === null || F.equals(F.square(p.y), F.add(F.mul(F.square(p.x), p.x), b)),

    equals: (p, q) => (p === null || q === null ? p === q : F.equals(p.x, q.x) && F.equals(p.y, q.y)),

    neg: (p) => (p === null ? null : { x: p.x, y: F.neg(p.y) }),

    add(p, q) {
      if (p === null) return q;
      if (q === null) return p;
      const isTangent = F.equals(p.x, q.x);
      if (isTangent && (!F.equals(p.y, q.y) || F.isZero(p.y))) return null;
      const slope = isTangent
        ? F.mul(triple(F.square(p.x)), F.inverse(double(p.y)))
        : F.mul(F.sub(q.y, p.y), F.inverse(F.sub(q.x, p.x)));
      const x = F.sub(F.sub(F.square(slope), p.x), q.x);
      return { x, y: F.sub(F.mul(slope, F.sub(p.x, x)), p.y) };
    },

    double: (p) => curve.add(p, p),

    multiply(p, k) {
      if (k < 0n) throw new RangeError('multiply: the scalar must not be negative');
      let sum = infinity;
      for (const bit of k.toString(2)) {
        sum = curve.doubleJacobian(sum);
        if (bit === '1') sum = curve.addMixed(sum, p);
      }
      return curve.toAffine(sum);
    },

    msm(points, scalars) {
      if (points.length !== scalars.length) throw new RangeError('msm: points and scalars must have the same length');
      if (scalars.some((k) => k < 0n)) throw new RangeError('msm: a scalar must not be negative');
      const width = Math.max(1, Math.floor(Math.log2(points.length)) - 3);
      const bits = scalars.reduce((all, k) => all | k, 0n).toString(2).length;
      let sum = infinity;
      for (let shift = width * Math.floor((bits - 1) / width); shift >= 0; shift -= width) {
        for (let bit = 0; bit < width; bit++) sum = curve.doubleJacobian(sum);
        const buckets = new Array<Jacobian<T>>(2 ** width).fill(infinity);
        points.forEach((p, i) => {
          const digit = Number(BigInt.asUintN(width, (scalars[i] as bigint) >> BigInt(shift)));
          if (digit > 0) buckets[digit] = curve.addMixed(buckets[digit] as Jacobian<T>, p);
        });
        let running = infinity;
        for (const bucket of buckets.slice(1).reverse()) {
          running = curve.addJacobian(running, bucket);
          sum = curve.addJacobian(sum, running);
        }
      }
      return curve.toAffine(sum);
    },

    toJacobian: (p) => (p === null ? infinity : { X: p.x, Y: p.y, Z: F.one }),

    toAffine: (p) => curve.toAffineBatch([p])[0] as Affine<T>,

    toAffineBatch(points) {
      const inverses = batchInverse(
        F,
        points.map((p) => p.Z),
      );
      return points.map((p, i) => {
        if (F.isZero(p.Z)) return null;
        const inverse = inverses[i] as T;
        const inverse2 = F.square(inverse);
        return { x: F.mul(p.X, inverse2), y: F.mul(p.Y, F.mul(inverse, inverse2)) };
      });
    },

    addJacobian(p, q) {
      if (F.isZero(p.Z)) return q;
      if (F.isZero(q.Z)) return p;
      const pZ2 = F.square(p.Z);
      const qZ2 = F.square(q.Z);
      const u1 = F.mul(p.X, qZ2);
      const u2 = F.mul(q.X, pZ2);
      const s1 = F.mul(F.mul(p.Y, q.Z), qZ2);
      const s2 = F.mul(F.mul(q.Y, p.Z), pZ2);
      const h = F.sub(u2, u1);
      const r = double(F.sub(s2, s1));
      if (F.isZero(h)) return F.isZero(r) ? curve.doubleJacobian(p) : infinity;
      const i = F.square(double(h));
      const j = F.mul(h, i);
      const v = F.mul(u1, i);
      const X = F.sub(F.sub(F.square(r), j), double(v));
      const Y = F.sub(F.mul(r, F.sub(v, X)), double(F.mul(s1, j)));
      const Z = F.mul(double(F.mul(p.Z, q.Z)), h);
      return { X, Y, Z };
    },

    addMixed(p, q) {
      if (q === null) return p;
      if (F.isZero(p.Z)) return curve.toJacobian(q);
      const Z2 = F.square(p.Z);
      const h = F.sub(F.mul(q.x, Z2), p.X);
      const r = double(F.sub(F.mul(F.mul(q.y, p.Z), Z2), p.Y));
      if (F.isZero(h)) return F.isZero(r) ? curve.doubleJacobian(p) : infinity;
      const hh = F.square(h);
      const i = double(double(hh));
      const j = F.mul(h, i);
      const v = F.mul(p.X, i);
      const X = F.sub(F.sub(F.square(r), j), double(v));
      const Y = F.sub(F.mul(r, F.sub(v, X)), double(F.mul(p.Y, j)));
      const Z = double(F.mul(p.Z, h));
      return { X, Y, Z };
    },

    // A point of order two (y = 0) needs no special case: the formula gives Z = 0, which is infinity.
    doubleJacobian(p) {
      const a = F.square(p.X);
      const bb = F.square(p.Y);
      const c = F.square(bb);
      const d = double(F.sub(F.sub(F.square(F.add(p.X, bb)), a), c));
      const e = triple(a);
      const X = F.sub(F.square(e), double(d));
      const Y = F.sub(F.mul(e, F.sub(d, X)), double(double(double(c))));
      const Z = double(F.mul(p.Y, p.Z));
      return { X, Y, Z };
    },
  };
  return curve;
}
