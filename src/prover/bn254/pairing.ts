/**
 * The optimal ate pairing e: G1 x G2 -> Fq12 on BN254 (Vercauteren, "Optimal Pairings"; Beuchat et al. 2010).
 *
 * The pairing values are identical to snarkjs's. This implementation is slow, because it uses textbook affine line
 * functions with one inversion per step. The caller must check that the operands are in their groups.
 */
import { BN_X, type G1Point, G2, type G2Point, twistFrobenius } from './bn254.ts';
import { power } from './prime-field.ts';
import { Fq2, type Fq2Element, type Fq6, Fq12, type Fq12Element } from './tower.ts';

type Finite<T> = { readonly x: T; readonly y: T };

const LOOP_BITS = (6n * BN_X + 2n).toString(2).slice(1);

/**
 * Evaluates at p the line with the given slope through the twist point t.
 *
 * The untwisting map is (x, y) -> (x * w^2, y * w^3), so slope m on the twist is m * w on the curve, and the line is
 *   p.y - m * p.x * w + (m * t.x - t.y) * w^3,   with w^3 = v * w.
 * Vertical lines are omitted because the final exponentiation maps them to 1.
 *
 * Here v and w are the elements that generate Fq6 and Fq12 (see tower.ts).
 */
function lineAt(t: Finite<Fq2Element>, slope: Fq2Element, p: Finite<bigint>): Fq12Element {
  return {
    c0: { c0: { c0: p.y, c1: 0n }, c1: Fq2.zero, c2: Fq2.zero },
    c1: { c0: Fq2.neg(Fq2.scale(slope, p.x)), c1: Fq2.sub(Fq2.mul(slope, t.x), t.y), c2: Fq2.zero },
  };
}

/** Returns the slope of the line through `t` and `s` (the tangent if they are equal) and the sum of the two points. */
function lineThrough(t: Finite<Fq2Element>, s: Finite<Fq2Element>): { slope: Fq2Element; sum: Finite<Fq2Element> } {
  const same = Fq2.equals(t.x, s.x);
  if (same && !Fq2.equals(t.y, s.y)) throw new RangeError('the G2 operand of the pairing is not of order r');
  const numerator = same ? Fq2.scale(Fq2.square(t.x), 3n) : Fq2.sub(s.y, t.y);
  const denominator = same ? Fq2.scale(t.y, 2n) : Fq2.sub(s.x, t.x);
  const slope = Fq2.mul(numerator, Fq2.inverse(denominator));
  const x = Fq2.sub(Fq2.sub(Fq2.square(slope), t.x), s.x);
  return { slope, sum: { x, y: Fq2.sub(Fq2.mul(slope, Fq2.sub(t.x, x)), t.y) } };
}

/**
 * Returns the pairing of `p` and `q` before the final exponentiation, or 1 if either point is at infinity. Iterates
 * over the bits of 6 * BN_X + 2, then multiplies by the lines through two Frobenius images of `q`.
 */
export function millerLoop(p: G1Point, q: G2Point): Fq12Element {
  if (p === null || q === null) return Fq12.one;
  let f = Fq12.one;
  let t: Finite<Fq2Element> = q;
  const step = (s: Finite<Fq2Element>): void => {
    const { slope, sum } = lineThrough(t, s);
    f = Fq12.mul(f, lineAt(t, slope, p));
    t = sum;
  };
  for (const bit of LOOP_BITS) {
    f = Fq12.square(f);
    step(t);
    if (bit === '1') step(q);
  }
  const q1 = twistFrobenius(q);
  const q2 = G2.neg(twistFrobenius(q1));
  if (q1 === null || q2 === null) throw new RangeError('millerLoop: the Frobenius map sent a finite point to infinity');
  step(q1);
  step(q2);
  return f;
}

/**
 * Computes f^(m (q^12 - 1) / r) with m = 2x (6x^2 + 3x + 1) (Fuentes-Castaneda, Knapp and Rodriguez-Henriquez, 2011).
 *
 * Any m coprime to r gives a pairing, but verification keys contain the value vk_alphabeta_12, so m must be the value
 * that snarkjs, arkworks and gnark use. The easy part raises to (q^6 - 1)(q^2 + 1), and the hard part to
 * l0 + l1 q + l2 q^2 + l3 q^3 with
 *   l1 = 12x^3 + 6x^2 + 4x,  l0 = l1 + 6x^2 + 2x + 1,  l2 = l1 + 2x,  l3 = l1 - 1.
 *
 * Here f is a result of `millerLoop`, q is the modulus of Fq, r is the group order, and x is BN_X.
 */
export function finalExponentiation(f: Fq12Element): Fq12Element {
  const { mul, square, frobenius, conjugate } = Fq12;
  const easy = mul(conjugate(f), Fq12.inverse(f));
  const g = mul(frobenius(frobenius(easy)), easy);
  // Since g is in the cyclotomic subgroup, the code below can use `conjugate(g)` as the inverse of g.
  const gx = power(Fq12, g, BN_X);
  const gx2 = power(Fq12, gx, BN_X);
  const gx3 = power(Fq12, gx2, BN_X);
  const g2x = square(gx);
  const g6x2 = power(Fq12, gx2, 6n);
  const l1 = mul(mul(power(Fq12, gx3, 12n), g6x2), square(g2x));
  const l0 = mul(mul(l1, g6x2), mul(g2x, g));
  const l2 = mul(l1, g2x);
  const l3 = mul(l1, conjugate(g));
  // Compute l0 * l1^q * l2^(q^2) * l3^(q^3) by Horner's rule. `frobenius` raises to the power q, the modulus of Fq.
  return mul(frobenius(mul(frobenius(mul(frobenius(l3), l2)), l1)), l0);
}

export function pairing(p: G1Point, q: G2Point): Fq12Element {
  return finalExponentiation(millerLoop(p, q));
}

/** Returns whether the product of the pairings of all `pairs` is 1. The pairs share one final exponentiation. */
export function pairingProductIsOne(pairs: readonly (readonly [G1Point, G2Point])[]): boolean {
  const f = pairs.reduce((product, [p, q]) => Fq12.mul(product, millerLoop(p, q)), Fq12.one);
  return Fq12.equals(finalExponentiation(f), Fq12.one);
}

/** Formats a pairing value like snarkjs's vk_alphabeta_12: [[c, c, c], [c, c, c]] with c = [real, imaginary]. */
export function pairingValueToJson(value: Fq12Element): readonly (readonly (readonly [string, string])[])[] {
  const pair = (c: Fq2Element): readonly [string, string] => [c.c0.toString(), c.c1.toString()];
  return [value.c0, value.c1].map((half: typeof Fq6.one) => [pair(half.c0), pair(half.c1), pair(half.c2)]);
}
