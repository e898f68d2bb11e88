/**
 * The rows of the quadratic arithmetic program (QAP) that a proving key encodes.
 *
 * The row layout follows snarkjs. The circuit's constraints come first. They are followed by one row for the constant
 * wire and one for each public wire. In each additional row, matrix A selects that wire, and B and C are zero. The
 * additional rows make the public wires' polynomials linearly independent, so that a proof cannot be adapted to other
 * public signals. See ../formats/zkey.ts for the key's sections.
 */

import {
  COEFFICIENT_BYTES,
  coefficientToStored,
  type R1cs,
  usedRows,
  viewOf,
  visitTerms,
  writeInteger,
} from '../formats/index.ts';

/** Returns the QAP domain size: the result of `usedRows` rounded up to a power of two, and at least 2. */
export function domainSizeOf(r1cs: Pick<R1cs, 'constraints' | 'publics'>): number {
  const rows = usedRows(r1cs);
  let size = 2;
  while (size < rows) size *= 2;
  return size;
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
