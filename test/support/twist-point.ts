/** Finds a point that is on the BN254 twist but outside G2, for tests of subgroup checks. */
import { Fq, Fq2, type Fq2Element, G2, type G2Point } from '../../src/prover/bn254/index.ts';

/**
 * Returns the twist point with x = k + u for the smallest possible k >= 1, where u is the imaginary unit of Fq2. The
 * cofactor is so large that an arbitrary twist point is almost certainly outside G2.
 */
export function twistPointOutsideG2(): NonNullable<G2Point> {
  for (let k = 1n; ; k++) {
    const x: Fq2Element = { c0: k, c1: 1n };
    const y = squareRoot(Fq2.add(Fq2.mul(Fq2.square(x), x), G2.b));
    if (y !== undefined) return { x, y };
  }
}

/**
 * Returns a square root of `a` in the form y0 + y1 * u, or undefined if `a` has no root with y0 != 0.
 *
 * Solves y0^2 = (a.c0 +- sqrt(a.c0^2 + a.c1^2)) / 2, and relies on the Fq modulus being 3 mod 4.
 */
function squareRoot(a: Fq2Element): Fq2Element | undefined {
  const root = (v: bigint) => Fq.pow(v, (Fq.modulus + 1n) / 4n);
  const norm = root(Fq.add(Fq.square(a.c0), Fq.square(a.c1)));
  for (const sign of [norm, Fq.neg(norm)]) {
    const y0 = root(Fq.mul(Fq.add(a.c0, sign), Fq.inverse(2n)));
    if (y0 === 0n) continue;
    const y = { c0: y0, c1: Fq.mul(a.c1, Fq.inverse(Fq.mul(2n, y0))) };
    if (Fq2.equals(Fq2.square(y), a)) return y;
  }
  return undefined;
}
