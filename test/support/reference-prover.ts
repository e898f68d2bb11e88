/**
 * A BigInt Groth16 prover (eprint 2016/260, section 3.2), used as a test oracle. For the witness w and the blinding
 * factors r and s, which the caller supplies, the proof is:
 *
 *   A = r * A0, where A0 = alpha + sum(w_i * A_i)             (G1)
 *   B = (beta + sum(w_i * B_i) + s * delta) / r               (G2)
 *   C = sum(w_i * C_i) + sum(h_j * H_j) + s * A0              (G1)
 *
 * The other symbols are:
 * - alpha, beta, delta, A_i, B_i, C_i and H_j: points of the proving key.
 * - h_j: the values of a * b - c, for the QAP polynomials a, b and c, at the odd-indexed points of the evaluation
 *   domain of twice the size.
 *
 * The H points of a snarkjs key encode the Lagrange basis at the odd-indexed points, divided by delta, so no
 * polynomial division is needed. The values of c on the original domain are computed as a * b, so a witness that
 * violates a constraint yields an invalid proof instead of an error.
 *
 * The blinding is the rerandomization of eprint 2020/811. A real prover must sample r and s securely for every proof:
 * known or reused values leak information about the witness.
 */

import type { Groth16Proof } from '../../src/common/index.ts';
import { invariant, readInteger, viewOf, ZkraftError } from '../../src/common/index.ts';
import { G1, type G1Point, G2, type G2Point, rootOfUnity } from '../../src/prover/bn254/bn254.ts';
import { g1ToJson, g2ToJson } from '../../src/prover/bn254/decimal-points.ts';
import { Fr } from '../../src/prover/bn254/prime-field.ts';
import {
  COEFFICIENT_BYTES,
  coefficientToStored,
  G1_BYTES,
  G2_BYTES,
  readG1Montgomery,
  readG2Montgomery,
  SCALAR_BYTES,
} from '../../src/prover/formats/field-bytes.ts';
import type { Witness } from '../../src/prover/formats/wtns.ts';
import type { Zkey } from '../../src/prover/formats/zkey.ts';

/** Multiplying by this factor reverses `coefficientToStored`. */
const STORED_ONE_INVERSE = Fr.inverse(coefficientToStored(1n));

/** The blinding factors of a proof, as canonical Fr elements. The values r = 1 and s = 0 disable blinding. */
export interface Blinding {
  readonly r: bigint;
  readonly s: bigint;
}

export interface ReferenceProof {
  readonly proof: Groth16Proof;
  readonly publicSignals: readonly string[];
}

/**
 * Computes a proof for `witness`. `zkey` must have been parsed at validation level 'coefficients' or higher, and its
 * domain must have at most 2^27 points. Throws `wtns_invalid` if the witness and the key have different wire counts. A
 * depth-20 Merkle proof takes about 10 s.
 */
export function proveGroth16Reference(zkey: Zkey, witness: Witness, blinding: Blinding): ReferenceProof {
  const { header, sections } = zkey;
  if (witness.wires !== header.wires) {
    throw new ZkraftError(
      'wtns_invalid',
      `the witness has ${witness.wires} wires, but the proving key has ${header.wires}; use files from the same circuit`,
      { field: 'wtns' },
    );
  }
  const { r, s } = blinding;
  if (!Fr.isCanonical(r) || !Fr.isCanonical(s))
    throw new RangeError('proveGroth16Reference: r and s must be canonical Fr elements');
  const w = wireValues(witness);
  const g1 = (bytes: Uint8Array, scalars: readonly bigint[]): G1Point => G1.msm(g1Points(bytes), scalars);

  const unblindedA = sumG1(header.alpha1, g1(sections.a, w));
  const a = G1.multiply(unblindedA, r);
  const shiftedB = [G2.msm(g2Points(sections.b2), w), G2.multiply(header.delta2, s)].reduce(G2.add, header.beta2);
  const b = G2.multiply(shiftedB, Fr.inverse(r));
  const c = sumG1(
    g1(sections.c, w.slice(header.publics + 1)),
    g1(sections.h, quotientScalars(zkey, w)),
    G1.multiply(unblindedA, s),
  );
  // With a valid key and random blinding factors, the probability of a point at infinity is negligible.
  invariant(a !== null && b !== null && c !== null, 'no part of a proof is the point at infinity');
  return {
    proof: { pi_a: g1ToJson(a), pi_b: g2ToJson(b), pi_c: g1ToJson(c), protocol: 'groth16', curve: 'bn128' },
    publicSignals: w.slice(1, header.publics + 1).map(String),
  };
}

const sumG1 = (...points: readonly G1Point[]): G1Point => points.reduce<G1Point>(G1.add, null);

/**
 * Returns the scalars for the key's H points. These are the values of a * b - c, for the QAP polynomials a, b and c of
 * the witness `w`, at the odd-indexed points of the domain of twice the size.
 */
export function quotientScalars(zkey: Zkey, w: readonly bigint[]): bigint[] {
  const { a, b } = rowValues(zkey, w);
  const c = a.map((value, row) => Fr.mul(value, b[row] as bigint));
  const [aOdd, bOdd, cOdd] = [a, b, c].map(toOddPointsReference) as [bigint[], bigint[], bigint[]];
  return aOdd.map((value, i) => Fr.sub(Fr.mul(value, bOdd[i] as bigint), cOdd[i] as bigint));
}

/** Returns the products of the constraint matrices A and B with the witness `w`, padded to the domain size. */
export function rowValues({ header, sections }: Zkey, w: readonly bigint[]): { a: bigint[]; b: bigint[] } {
  const rows = [0, 1].map(() => new Array<bigint>(header.domainSize).fill(0n)) as [bigint[], bigint[]];
  const view = viewOf(sections.coefficients);
  const count = view.getUint32(0, true);
  for (let i = 0, at = 4; i < count; i++, at += COEFFICIENT_BYTES) {
    const matrix = rows[view.getUint32(at, true)] as bigint[];
    const row = view.getUint32(at + 4, true);
    const wire = w[view.getUint32(at + 8, true)] as bigint;
    const coefficient = Fr.mul(readInteger(view, at + 12), STORED_ONE_INVERSE);
    matrix[row] = Fr.add(matrix[row] as bigint, Fr.mul(coefficient, wire));
  }
  return { a: rows[0], b: rows[1] };
}

function wireValues({ wires, values }: Witness): bigint[] {
  const view = viewOf(values);
  return Array.from({ length: wires }, (_, wire) => readInteger(view, wire * SCALAR_BYTES));
}

function g1Points(bytes: Uint8Array): G1Point[] {
  const view = viewOf(bytes);
  return Array.from({ length: bytes.length / G1_BYTES }, (_, i) => canonical(readG1Montgomery(view, i * G1_BYTES)));
}

function g2Points(bytes: Uint8Array): G2Point[] {
  const view = viewOf(bytes);
  return Array.from({ length: bytes.length / G2_BYTES }, (_, i) => canonical(readG2Montgomery(view, i * G2_BYTES)));
}

function canonical<T>(point: T | undefined): T {
  if (point !== undefined) return point;
  throw new ZkraftError('zkey_invalid', 'the proving key has a point with a coordinate that is not below q', {
    field: 'zkey',
  });
}

/**
 * The number-theoretic transform (NTT) over Fr in BigInt, both by definition and by radix-2 Cooley-Tukey.
 *
 * Inputs and outputs are in natural order. With w = `rootOfUnity(size)`, value_i is the sum over j of
 * coefficient_j * w^(i * j).
 */

/**
 * Evaluates a polynomial with n coefficients at the n-th roots of unity, using O(n^2) multiplications. The size n must
 * be a power of two.
 */
export function nttByDefinition(coefficients: readonly bigint[]): bigint[] {
  const w = rootOfUnity(coefficients.length);
  return coefficients.map((_, i) => {
    const x = Fr.pow(w, BigInt(i));
    return coefficients.reduceRight((sum, coefficient) => Fr.add(Fr.mul(sum, x), coefficient), 0n);
  });
}

/** Computes the same result as `nttByDefinition` with O(n log n) multiplications. */
export function nttReference(coefficients: readonly bigint[]): bigint[] {
  return transform(coefficients, rootOfUnity(coefficients.length));
}

/**
 * Computes the inverse NTT, which recovers a polynomial's n coefficients from its values at the n-th roots of unity.
 */
export function inverseNttReference(values: readonly bigint[]): bigint[] {
  const scale = Fr.inverse(BigInt(values.length));
  return transform(values, Fr.inverse(rootOfUnity(values.length))).map((sum) => Fr.mul(sum, scale));
}

/**
 * Converts a polynomial's values on the n-point domain to its values on the odd-indexed points of the 2n-point domain,
 * as `quotientScalars` requires. The size n must be at most 2^27.
 */
export function toOddPointsReference(values: readonly bigint[]): bigint[] {
  const shift = rootOfUnity(2 * values.length);
  let power = 1n;
  const shifted = inverseNttReference(values).map((coefficient) => {
    const product = Fr.mul(coefficient, power);
    power = Fr.mul(power, shift);
    return product;
  });
  return nttReference(shifted);
}

/** Computes the NTT recursively, using f(x) = even(x^2) + x * odd(x^2) and w^(n/2) = -1. */
function transform(coefficients: readonly bigint[], w: bigint): bigint[] {
  const size = coefficients.length;
  if (size === 1) return [...coefficients];
  const square = Fr.square(w);
  const even = transform(
    coefficients.filter((_, i) => i % 2 === 0),
    square,
  );
  const odd = transform(
    coefficients.filter((_, i) => i % 2 === 1),
    square,
  );
  const half = size / 2;
  const values: bigint[] = new Array(size);
  let power = 1n;
  for (let i = 0; i < half; i++) {
    const product = Fr.mul(power, odd[i] as bigint);
    values[i] = Fr.add(even[i] as bigint, product);
    values[i + half] = Fr.sub(even[i] as bigint, product);
    power = Fr.mul(power, w);
  }
  return values;
}
