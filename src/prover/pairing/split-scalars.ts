/**
 * Splits a scalar into short parts for an endomorphism, so that the parts can share their doublings.
 *
 * If the endomorphism multiplies a point by lambda, the parts k_i of a scalar k satisfy k = sum of k_i lambda^i in Fr.
 * They are (k, 0, ...) minus a nearby vector of the lattice of parts that sum to zero. A part can be negative.
 */
import { Q, R } from '../../common/core/index.ts';
import { BN_X, COFACTOR_PRIMES, inverseModulo } from '../bn254/core.ts';

const X = BN_X;

/** Bound on the bit length of the results of `splitForG1`. */
export const HALF_BITS = 128;
const SHORT = 2n * X + 1n;
const LONG = 6n * X * X + 2n * X;

/**
 * Splits a canonical Fr element into two odd halves for ENDOMORPHISM_SCALAR (Gallant, Lambert and Vanstone, CRYPTO 2001).
 *
 * The basis of the lattice is (SHORT, -LONG) and (SHORT + LONG, SHORT). LONG is even and SHORT is odd, so the parities of
 * the two coefficients decide those of the halves. Each coefficient is within 1 of the exact one, so a half is at most
 * 2 * SHORT + LONG in magnitude.
 */
export function splitForG1(scalar: bigint): readonly [bigint, bigint] {
  const second = ((scalar * LONG) / R) | 1n;
  const floor = (scalar * SHORT) / R;
  const first = floor + ((floor ^ scalar) & 1n);
  return [scalar - first * SHORT - second * (SHORT + LONG), first * LONG - second * SHORT];
}

/** The parts that `isInG2` applies. Their sum is zero on G2, and on no other point of the twisted curve. */
const SUBGROUP_TEST = [X + 1n, X, X, -2n * X];
/** The basis of the lattice for `twistFrobenius`. The coefficient of a vector is the scalar times `share` / r. */
const G2_BASIS = [
  { vector: SUBGROUP_TEST, share: 2n * X * X + 3n * X + 1n },
  { vector: [2n * X + 1n, -X, -X - 1n, -X], share: 12n * X ** 3n + 8n * X * X + X },
  { vector: [2n * X, 2n * X + 1n, 2n * X + 1n, 2n * X + 1n], share: 6n * X ** 3n + 4n * X * X + X },
  { vector: [X - 1n, 4n * X + 2n, 1n - 2n * X, X - 1n], share: -2n * X * X - X },
];

const addMultiple = (parts: readonly bigint[], times: bigint, vector: readonly bigint[]): bigint[] =>
  parts.map((part, i) => part + times * (vector[i] as bigint));

/**
 * Splits a canonical Fr element into four parts of at most 66 bits for `twistFrobenius` (Galbraith and Scott, eprint
 * 2008/117). The parts stand for the scalar only in G2; see `keepingComponents`.
 */
export function splitForG2(scalar: bigint): bigint[] {
  let parts = [scalar, 0n, 0n, 0n];
  for (const { vector, share } of G2_BASIS) parts = addMultiple(parts, -(scalar * share) / R, vector);
  return parts;
}

const COFACTOR = 2n * Q - R;
const TRACE = Q + 1n - R;
/**
 * The integer by which psi = `twistFrobenius` multiplies a point whose order divides the cofactor. These points form a
 * cyclic group, because no prime divides the cofactor twice. Substituting psi^2 = TRACE * psi - q into
 * psi^4 - psi^2 + 1 = 0 leaves a linear equation, of which this is the solution.
 */
const COFACTOR_EIGENVALUE =
  ((TRACE * TRACE * Q - Q * Q - Q - 1n) *
    inverseModulo(COFACTOR + ((TRACE ** 3n - 2n * TRACE * Q - TRACE) % COFACTOR), COFACTOR)) %
  COFACTOR;

/** Returns an integer by which the parts from `splitForG2` multiply a point's component outside G2. */
export const factorOutsideG2 = (parts: readonly bigint[]): bigint =>
  parts.reduceRight((sum, part) => (sum * COFACTOR_EIGENVALUE + part) % COFACTOR);

/**
 * Returns parts that have the same effect on G2 as `parts`, and that map no other point of the twisted curve into G2.
 *
 * The factor of SUBGROUP_TEST is coprime to the cofactor. Each of the four primes therefore rules out at most one of five
 * consecutive candidates.
 */
export function keepingComponents(parts: readonly bigint[]): readonly bigint[] {
  const factor = factorOutsideG2(parts);
  const removesComponent = COFACTOR_PRIMES.some((prime) => factor % prime === 0n);
  return removesComponent ? keepingComponents(addMultiple(parts, 1n, SUBGROUP_TEST)) : parts;
}
