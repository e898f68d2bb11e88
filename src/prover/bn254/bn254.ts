/**
 * Parameters and groups of BN254 (alt_bn128, called "bn128" by snarkjs), as specified in EIP-196 and EIP-197.
 *
 * G1 is y^2 = x^3 + 3 over Fq. Its order r is prime, so every point on the curve is in G1.
 *
 * G2 is the order-r subgroup of the D-type twist y^2 = x^3 + 3/xi over Fq2. The cofactor 2q - r has factors as small as
 * 10069, so points on the twist need a subgroup check, which snarkjs does not always perform.
 */
import { Fq, Fr, power } from './prime-field.ts';
import { Fq2, type Fq2Element, FROBENIUS_GAMMA, XI } from './tower.ts';
import { type Affine, createCurve } from './weierstrass.ts';

/**
 * The parameter x that selects BN254 from the Barreto-Naehrig curve family. The moduli of Fq and Fr are polynomials in
 * x, and the Miller loop iterates over the bits of 6x + 2.
 */
export const BN_X = 4965661367192848881n;

/** The largest k such that 2^k divides r - 1, where r is the modulus of Fr. An NTT domain has at most 2^k points. */
export const TWO_ADICITY = 28;

/** The prime factors of G2's cofactor 2q - r. Each divides it once. */
export const COFACTOR_PRIMES: readonly bigint[] = [
  10069n,
  5864401n,
  1875725156269n,
  197620364512881247228717050342013327560683201906968909n,
];

export type G1Point = Affine<bigint>;
export type G2Point = Affine<Fq2Element>;

export const G1 = createCurve(Fq, 3n, { x: 1n, y: 2n });

export const G2 = createCurve(Fq2, Fq2.mul({ c0: 3n, c1: 0n }, Fq2.inverse(XI)), {
  x: {
    c0: 10857046999023057135944570762232829481370756359578518086990519993285655852781n,
    c1: 11559732032986387107991004021392285783925812861821192530917403151452391805634n,
  },
  y: {
    c0: 8495653923123431417604973247489272438418190587263600148770280649306958101930n,
    c1: 4082367875863433681332203403145435568316851327593401208105741076214120093531n,
  },
});

/**
 * Returns psi(p), where the endomorphism psi maps a point from the twisted curve to the curve over Fq12, applies the
 * Frobenius map, and maps the result back.
 */
export function twistFrobenius(p: G2Point): G2Point {
  if (p === null) return null;
  const gamma = (k: number) => FROBENIUS_GAMMA[k] as Fq2Element;
  return { x: Fq2.mul(Fq2.conjugate(p.x), gamma(2)), y: Fq2.mul(Fq2.conjugate(p.y), gamma(3)) };
}

/**
 * Returns whether `p` is on the twisted curve and in G2. Returns true for the point at infinity.
 *
 * With x = BN_X and psi = `twistFrobenius`, a point P of the twist is in G2 if and only if
 * (x + 1) P + psi(x P) + psi^2(x P) = 2 psi^3(x P) (Dai, Lin, Zhao and Zhou, eprint 2022/348). This test needs a 63-bit
 * multiplication instead of a multiplication by the 254-bit group order. `multiply` may replace that multiplication
 * with a faster one, which must be correct for every point of the twist.
 */
export function isInG2(p: G2Point, multiply = G2.multiply): boolean {
  // The point gamma of most keys is the generator.
  if (G2.equals(p, G2.generator)) return true;
  if (!G2.isOnCurve(p)) return false;
  const xp = multiply(p, BN_X);
  const first = twistFrobenius(xp);
  const second = twistFrobenius(first);
  const minusThird = G2.neg(twistFrobenius(second));
  const terms = [p, xp, first, second, minusThird, minusThird];
  return G2.toAffine(terms.reduce((sum, term) => G2.addMixed(sum, term), G2.infinity)) === null;
}

// This root has order exactly 2^28, because 5 is a quadratic non-residue in Fr. snarkjs uses the same root.
const ROOT_2_28 = power(Fr, 5n, (Fr.modulus - 1n) >> BigInt(TWO_ADICITY));

/** Returns the primitive root of unity of order `size` that snarkjs uses. `size` must be a power of two up to 2^28. */
export function rootOfUnity(size: number): bigint {
  const bits = Math.log2(size);
  if (!Number.isInteger(bits) || bits > TWO_ADICITY) {
    throw new RangeError(`rootOfUnity: ${size} is not a power of two up to 2^${TWO_ADICITY}`);
  }
  return power(Fr, ROOT_2_28, 1n << BigInt(TWO_ADICITY - bits));
}
