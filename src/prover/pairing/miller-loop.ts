/**
 * The multi-pair Miller loop of the optimal ate pairing, in which all pairs share one squaring per step (Vercauteren,
 * "Optimal Pairings"; Granger and Smart, eprint 2006/172).
 *
 *   f = prod over pairs of f_(6x+2, Q)(P) l_(T, psi(Q))(P) l_(T', -psi^2(Q))(P),   T = [6x+2] Q
 *
 * - P in G1 and Q in G2 are the points of a pair.
 * - The curve parameter x is BN_X.
 * - The function f_(n, Q) is the Miller function, and l_(U, V) is the line through U and V.
 * - The map psi is `twistFrobenius`, and T' = T + psi(Q).
 *
 * Factors in proper subfields are ignored, because the final exponentiation removes them. The loop uses the
 * non-adjacent form (NAF) of 6x + 2, which has 22 nonzero digits; the binary form has 37.
 *
 * For a fixed Q from the verification key, the lines are precomputed and normalized to a first coefficient of 1, so
 * multiplying f by a line costs 12 Fq2 products. A variable Q from a proof uses homogeneous coordinates, and
 * multiplying f by one of its lines costs 18 Fq2 products. The loop's final point also shows whether Q is in G2; see
 * `isInSubgroup`.
 */
import { BN_X, Fq2, type Fq2Element, G2 } from '../bn254/core.ts';
import type { LaneMemory } from './lane-memory.ts';
import { nonAdjacentForm } from './signed-digits.ts';
import type { Fq12Lanes } from './tower.ts';

/** The signed binary digits (non-adjacent form) of 6 * BN_X + 2, most significant first, without the leading 1. */
const DIGITS = nonAdjacentForm(6n * BN_X + 2n)
  .reverse()
  .slice(1);
/**
 * Number of lines that the Miller loop evaluates per pair of points: a tangent for each entry of DIGITS, a chord for
 * each nonzero entry, and two final chords.
 */
export const LINES = DIGITS.length + DIGITS.filter((digit) => digit !== 0).length + 2;
/** Number of packs per precomputed line. A line with slope m through the point (x, y) is stored as -m and m * x - y. */
export const FIXED_LINE_PACKS = 2;
export const MILLER_WORK_PACKS = 12;

/**
 * Computes the Miller loop's tangent and chord lines for the point Q of `pair`, and writes them in order at address `at`.
 * Q must be in G2, so that no line is vertical, and `preparePair` must have run. `work` is the address of 2 scratch packs.
 */
export function writeFixedLines(tower: Fq12Lanes, at: number, pair: VariablePair, work: number): void {
  const { exports: k, packBytes } = tower.memory;
  const [x, y, slope, other] = [pair.t, pair.t + packBytes, work, work + packBytes];
  let line = at;
  /** Writes the line through T with the slope `slope` / `other`, and adds the line's point at address `s` to T. */
  const step = (s: number): void => {
    const offset = line + packBytes;
    tower.inverseFq2(other, other);
    k.f2_mul(slope, slope, other);
    k.f2_neg(line, slope);
    k.f2_mul(offset, slope, x);
    k.f2_sub(offset, offset, y);
    k.f2_sqr(other, slope);
    k.f2_sub(other, other, s);
    k.f2_sub(x, other, x);
    k.f2_mul(other, slope, x);
    k.f2_sub(y, offset, other);
    line += FIXED_LINE_PACKS * packBytes;
  };
  const tangent = (): void => {
    k.f2_sqr(other, x);
    k.f2_double(slope, other);
    k.f2_add(slope, slope, other);
    k.f2_double(other, y);
    step(pair.t);
  };
  const chord = (which: number): void => {
    const s = pair.q + 2 * which * packBytes;
    k.f2_sub(slope, s + packBytes, y);
    k.f2_sub(other, s, x);
    step(s);
  };
  tower.memory.copy(pair.t, pair.q, 2);
  for (const digit of DIGITS) {
    tangent();
    if (digit !== 0) chord(digit > 0 ? 0 : 1);
  }
  chord(2);
  chord(3);
}

/**
 * A pairing input whose G2 point is fixed: the addresses of that point's precomputed lines, and of the G1 point in the
 * form (x / y, 1 / y).
 */
export interface FixedPair {
  readonly lines: number;
  readonly point: number;
}

/**
 * Number of packs per pairing input (P, Q) whose G2 point Q comes from a proof. The layout is:
 *
 * - 10 packs: the affine points Q, -Q, psi(Q), -psi^2(Q) and -psi^3(Q), where psi is `twistFrobenius`.
 * - 3 packs: the Miller loop's running point T.
 * - 4 packs: the G1 point P = (x, y) in the form (-2y, 3x, y, -x).
 */
export const VARIABLE_PAIR_PACKS = 17;
export interface VariablePair {
  readonly q: number;
  readonly t: number;
  readonly point: number;
}

export function variablePairAt(memory: LaneMemory, at: number): VariablePair {
  return { q: at, t: at + 10 * memory.packBytes, point: at + 13 * memory.packBytes };
}

/**
 * Number of packs for the constants of the twisted curve y^2 = x^3 + b: the value 3 * b, and the two factors by which
 * `twistFrobenius` multiplies the coordinates.
 */
export const TWIST_CONSTANT_PACKS = 3;
export function writeTwistConstants(memory: LaneMemory, at: number, gamma: readonly Fq2Element[]): void {
  [Fq2.scale(G2.b, 3n), gamma[2], gamma[3]].forEach((c, i) => {
    memory.putFq2(at + i * memory.packBytes, c as Fq2Element);
  });
}

/**
 * Reads the affine point Q at address `pair.q`, and stores -Q, psi(Q), -psi^2(Q) and -psi^3(Q) after Q, where psi is
 * `twistFrobenius`. `constants` is the address of the output of `writeTwistConstants`.
 */
export function preparePair(memory: LaneMemory, pair: VariablePair, constants: number): void {
  const { exports: k, packBytes } = memory;
  const affine = (i: number): number => pair.q + 2 * i * packBytes;
  const gamma2 = constants + packBytes;
  const gamma3 = constants + 2 * packBytes;
  const frobenius = (to: number, from: number): void => {
    k.f2_conjugate(to, from);
    k.f2_mul(to, to, gamma2);
    k.f2_conjugate(to + packBytes, from + packBytes);
    k.f2_mul(to + packBytes, to + packBytes, gamma3);
  };
  const negate = (p: number): void => k.f2_neg(p + packBytes, p + packBytes);
  memory.copy(affine(1), affine(0), 2);
  negate(affine(1));
  frobenius(affine(2), affine(0));
  frobenius(affine(3), affine(2));
  frobenius(affine(4), affine(3));
  negate(affine(3));
  negate(affine(4));
}

/**
 * Multiplies the Miller loop values of all `variable` and `fixed` pairs, without the final exponentiation. The caller
 * must have run `putVariablePoint` and `preparePair` for each variable pair. These parameters are addresses:
 *
 * - `constants`: the output of `writeTwistConstants`.
 * - `f`: the Fq12 element that receives the product.
 * - `g`: a scratch Fq12 element.
 * - `work`: MILLER_WORK_PACKS scratch packs.
 */
export function millerLoop(
  tower: Fq12Lanes,
  variable: readonly VariablePair[],
  fixed: readonly FixedPair[],
  constants: number,
  f: number,
  g: number,
  work: number,
): void {
  const { memory } = tower;
  const { exports: k, packBytes } = memory;
  const line = work;
  const steps = work + 5 * packBytes;
  let current = f;
  let other = g;
  const swap = (): void => {
    [current, other] = [other, current];
  };
  let lines = 0;
  const fixedLines = (): void => {
    for (const pair of fixed) {
      k.f12_fixed_line(other, current, pair.lines + lines * packBytes, pair.point, line);
      swap();
    }
    lines += FIXED_LINE_PACKS;
  };
  const chords = (which: number): void => {
    for (const { t, q, point } of variable) {
      k.g2_chord(t, q + 2 * which * packBytes, point, line, steps);
      k.f12_line(other, current, line);
      swap();
    }
    fixedLines();
  };

  for (const { t, q } of variable) {
    memory.copy(t, q, 2);
    memory.putFq2(t + 2 * packBytes, Fq2.one);
  }
  tower.setOne(current);
  for (const [i, digit] of DIGITS.entries()) {
    if (i > 0) {
      tower.square(other, current);
      swap();
    }
    for (const { t, point } of variable) {
      k.g2_tangent(t, point, line, constants, steps);
      k.f12_line(other, current, line);
      swap();
    }
    fixedLines();
    if (digit !== 0) chords(digit > 0 ? 0 : 1);
  }
  chords(2);
  chords(3);
  if (current !== f) tower.copy(f, current);
}

/**
 * Returns whether the point Q of `pair`, which is on the twisted curve, is in the subgroup G2. `work` is the address of
 * one scratch pack. Call this function after `millerLoop`, which leaves T = (6x + 2 + psi - psi^2) Q at address
 * `pair.t`, where x is BN_X and psi is `twistFrobenius`. Q is in G2 if and only if T = -psi^3(Q).
 *
 * Proof: let q be the base field modulus, r the order of G2, and t the trace of Frobenius. On G2, psi is multiplication
 * by q, and r divides 6x + 2 + q - q^2 + q^3. Conversely, psi^2 - t * psi + q = 0 on the entire twist, so a point
 * annihilated by 6x + 2 + psi - psi^2 + psi^3 is annihilated by that element's norm N in Z[psi]. The twist has
 * r * (2q - r) points and gcd(N, r * (2q - r)) = r, which a test verifies. Dai, Lin, Zhao and Zhou (eprint 2022/348)
 * use this method with a different element of Z[psi].
 *
 * A point of small order can hit an exceptional case of the addition formulas. The Z coordinate of T is then 0, and the
 * point is rejected. A point of order r never hits such a case, because no intermediate multiplier is +-1, +-q or +-q^2
 * modulo r.
 */
export function isInSubgroup(memory: LaneMemory, pair: VariablePair, work: number): boolean {
  const { exports: k, packBytes } = memory;
  const expected = pair.q + 8 * packBytes;
  const z = pair.t + 2 * packBytes;
  if (memory.isZero(z)) return false;
  return [0, 1].every((i) => {
    k.f2_mul(work, expected + i * packBytes, z);
    k.f2_sub(work, work, pair.t + i * packBytes);
    return memory.isZero(work);
  });
}
