/** Key generation in BigInt, as the oracle for the single-party setup on the kernels. */

import { readInteger, viewOf } from '../../src/common/index.ts';
import { Fr, G1, G2, TWO_ADICITY } from '../../src/prover/bn254/index.ts';
import {
  g1ToMontgomery,
  g2ToMontgomery,
  parseR1cs,
  type R1cs,
  SCALAR_BYTES,
  usedRows,
  visitTerms,
} from '../../src/prover/formats/index.ts';
import { keyCounts, TRAPDOOR_FIELDS } from '../../src/prover/setup/math/index.ts';
import { coefficientSection, domainSizeOf } from '../../src/prover/setup/qap.ts';
import { assembleKey, type SetupResult } from '../../src/prover/setup/single-party.ts';
import { drawTrapdoor, type RandomBytes, TRAPDOOR_BYTES } from '../../src/prover/setup/trapdoor.ts';
import { createFixedBase, windowBitsFor } from './fixed-base.ts';
import { verificationKeyFromZkey } from './key-request.ts';
import { lagrangeAt } from './lagrange.ts';

export type Trapdoor = Readonly<Record<(typeof TRAPDOOR_FIELDS)[number], bigint>>;

/** Generates the key that `singlePartySetup` must generate from the same circuit and random bytes. */
export function referenceSetup(bytes: Uint8Array, randomBytes: RandomBytes): SetupResult {
  const drawn = new Uint8Array(TRAPDOOR_BYTES);
  drawTrapdoor(drawn, randomBytes, () => firstHasTwoPowerOrder(drawn));
  const trapdoor = readTrapdoor(drawn);
  const { alpha, beta, gamma, delta } = trapdoor;
  const r1cs = parseR1cs(bytes);
  const domainSize = domainSizeOf(r1cs);
  const { ic, a, b, c, h, folded } = qapScalars(r1cs, domainSize, trapdoor);
  const g1 = [[alpha, beta, delta], ic, a, b, c, h, folded.c, folded.h].flat();
  const g2 = [beta, gamma, delta, ...b];
  const [coefficients, counts] = [coefficientSection(r1cs), keyCounts(r1cs, domainSize)];
  const zkey = assembleKey(
    bytes,
    { wires: r1cs.wires, publics: r1cs.publics, domainSize, rows: usedRows(r1cs), coefficients, counts },
    {
      g1: g1ToMontgomery(createFixedBase(G1, G1.generator, windowBitsFor(g1.length)).multiplyMany(g1)),
      g2: g2ToMontgomery(createFixedBase(G2, G2.generator, windowBitsFor(g2.length)).multiplyMany(g2)),
    },
  );
  return { zkey, verificationKey: verificationKeyFromZkey(zkey) };
}

export function readTrapdoor(bytes: Uint8Array): Trapdoor {
  const at = (field: keyof Trapdoor) => readInteger(viewOf(bytes), TRAPDOOR_FIELDS.indexOf(field) * SCALAR_BYTES);
  return { tau: at('tau'), alpha: at('alpha'), beta: at('beta'), gamma: at('gamma'), delta: at('delta') };
}

/** Tests whether the multiplicative order of the first scalar in `bytes` divides 2^28. */
export const firstHasTwoPowerOrder = (bytes: Uint8Array): boolean =>
  Fr.pow(readInteger(viewOf(bytes), 0), 1n << BigInt(TWO_ADICITY)) === 1n;

/**
 * The scalars from which the points of each zkey section are computed. `a` and `b` have one entry per wire, and `b` is
 * used for both sections B1 and B2.
 */
export interface QapScalars {
  readonly ic: readonly bigint[];
  readonly a: readonly bigint[];
  readonly b: readonly bigint[];
  readonly c: readonly bigint[];
  readonly h: readonly bigint[];
  /**
   * Scalars for the additional zkey section that lets the prover skip unused rows (see `FoldedPoints`). `c` has one
   * entry per wire, and `h` has one per used row.
   */
  readonly folded: { readonly c: readonly bigint[]; readonly h: readonly bigint[] };
}

/** Evaluates the QAP at the secret point tau. */
export function qapScalars(r1cs: R1cs, domainSize: number, trapdoor: Trapdoor): QapScalars {
  const { tau, alpha, beta, gamma, delta } = trapdoor;
  const lagrange = lagrangeAt(domainSize, tau);
  const atRows = foldedRowValues(lagrange, tau);
  const columns = [0, 1, 2, 3].map(() => new Array<bigint>(r1cs.wires).fill(0n));
  const add = (to: number, wire: number, product: bigint): void => {
    const column = columns[to] as bigint[];
    column[wire] = Fr.create((column[wire] as bigint) + product);
  };
  const accumulate = (matrix: number, row: number, wire: number, coefficient: bigint): void => {
    add(matrix, wire, coefficient * (lagrange[row] as bigint));
    if (matrix === 2) add(3, wire, coefficient * (atRows.products[row] as bigint));
  };
  visitTerms(r1cs, accumulate);
  for (let s = 0; s <= r1cs.publics; s++) accumulate(0, r1cs.constraints + s, s, 1n);

  const [u, v, w, products] = columns as [bigint[], bigint[], bigint[], bigint[]];
  const inverseGamma = Fr.inverse(gamma);
  const inverseDelta = Fr.inverse(delta);
  const overDelta = (x: bigint): bigint => Fr.mul(x, inverseDelta);
  const combined = u.map((ui, i) => Fr.create(beta * ui + alpha * (v[i] as bigint) + (w[i] as bigint)));
  const isPublic = (wire: number): boolean => wire <= r1cs.publics;
  return {
    ic: combined.slice(0, r1cs.publics + 1).map((x) => Fr.mul(x, inverseGamma)),
    a: u,
    b: v,
    c: combined.slice(r1cs.publics + 1).map(overDelta),
    h: lagrangeAt(2 * domainSize, tau)
      .filter((_, i) => i % 2 === 1)
      .map(overDelta),
    folded: {
      c: products.map((x, wire) => overDelta(isPublic(wire) ? x : Fr.add(x, combined[wire] as bigint))),
      h: atRows.crossed.slice(0, usedRows(r1cs)).map(overDelta),
    },
  };
}

/**
 * Computes the weights with which each constraint row i contributes to Z * h(tau), for `FoldedPoints`. Here h is the
 * quotient polynomial, n is the domain size, Z = tau^n - 1, and L_i = lagrange[i].
 *
 * `products[i]` is L_i * (L_i - 1 - Z * (n - 1) / n), the weight of the product of the two factors of constraint i.
 *
 * `crossed[i]` is L_i * Z, the weight of the terms that combine row i with the other rows.
 */
function foldedRowValues(
  lagrange: readonly bigint[],
  tau: bigint,
): { readonly crossed: readonly bigint[]; readonly products: readonly bigint[] } {
  const n = BigInt(lagrange.length);
  const vanishing = Fr.sub(Fr.pow(tau, n), 1n);
  const offset = Fr.add(1n, Fr.mul(vanishing, Fr.mul(n - 1n, Fr.inverse(n))));
  return {
    crossed: lagrange.map((l) => Fr.mul(l, vanishing)),
    products: lagrange.map((l) => Fr.mul(l, Fr.sub(l, offset))),
  };
}
