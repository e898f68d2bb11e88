/**
 * Evaluates the quadratic arithmetic program (QAP) at the secret point tau to obtain the scalars of a proving key.
 *
 * The row layout follows snarkjs. The circuit's constraints come first. They are followed by one row for the constant
 * wire and one for each public wire. In each additional row, matrix A selects that wire, and B and C are zero. The
 * additional rows make the public wires' polynomials linearly independent, so that a proof cannot be adapted to other
 * public signals. See ../formats/zkey.ts for the key's sections.
 */

import { Fr, lagrangeAt } from '../bn254/index.ts';
import {
  COEFFICIENT_BYTES,
  coefficientToStored,
  type R1cs,
  usedRows,
  viewOf,
  visitTerms,
  writeInteger,
} from '../formats/index.ts';
import type { Trapdoor } from './trapdoor.ts';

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

/** Returns the QAP domain size: the result of `usedRows` rounded up to a power of two, and at least 2. */
export function domainSizeOf(r1cs: Pick<R1cs, 'constraints' | 'publics'>): number {
  const rows = usedRows(r1cs);
  let size = 2;
  while (size < rows) size *= 2;
  return size;
}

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

/**
 * Encodes the zkey's coefficients section, which holds in order:
 * - the total number of terms
 * - the terms of the constraint matrices A and B, row by row
 * - one additional term of A for the constant wire and for each public wire
 */
export function coefficientSection(r1cs: R1cs): Uint8Array {
  const count = r1cs.terms[0] + r1cs.terms[1] + r1cs.publics + 1;
  const bytes = new Uint8Array(4 + count * COEFFICIENT_BYTES);
  const view = viewOf(bytes);
  view.setUint32(0, count, true);
  let at = 4;
  const write = (matrix: number, row: number, wire: number, coefficient: bigint): void => {
    if (matrix === 2) return;
    view.setUint32(at, matrix, true);
    view.setUint32(at + 4, row, true);
    view.setUint32(at + 8, wire, true);
    writeInteger(view, at + 12, coefficientToStored(coefficient));
    at += COEFFICIENT_BYTES;
  };
  visitTerms(r1cs, write);
  for (let s = 0; s <= r1cs.publics; s++) write(0, r1cs.constraints + s, s, 1n);
  return bytes;
}
