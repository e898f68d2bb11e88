/**
 * The rows of the quadratic arithmetic program (QAP) that a proving key encodes.
 *
 * The row layout follows snarkjs. The circuit's constraints come first. They are followed by one row for the constant
 * wire and one for each public wire. In each additional row, matrix A selects that wire, and B and C are zero. The
 * additional rows make the public wires' polynomials linearly independent, so that a proof cannot be adapted to other
 * public signals. See ../formats/zkey.ts for the key's sections.
 */

import { viewOf, writeInteger } from '../../common/core/index.ts';
import {
  COEFFICIENT_BYTES,
  coefficientToStored,
  type R1cs,
  type RowBlock,
  TERM_BYTES,
  usedRows,
  visitTerms,
} from '../formats/index.ts';

/** Returns the QAP domain size: the result of `usedRows` rounded up to a power of two, and at least 2. */
export function domainSizeOf(r1cs: Pick<R1cs, 'constraints' | 'publics'>): number {
  const rows = usedRows(r1cs);
  let size = 2;
  while (size < rows) size *= 2;
  return size;
}

/** Returns the rows that follow the constraints, in the encoding of an r1cs file. */
export function publicRows({ constraints, publics }: Pick<R1cs, 'constraints' | 'publics'>): RowBlock {
  const rowBytes = 3 * 4 + TERM_BYTES;
  const file = new Uint8Array((publics + 1) * rowBytes);
  const view = viewOf(file);
  for (let wire = 0; wire <= publics; wire++) {
    // One term in A, its wire, and the coefficient 1.
    for (const [i, word] of [1, wire, 1].entries()) view.setUint32(wire * rowBytes + 4 * i, word, true);
  }
  const terms = [publics + 1, 0, 0] as const;
  return { file, offset: 0, length: file.length, firstRow: constraints, constraints: publics + 1, terms };
}

/** Encodes the start of the zkey's coefficients section: the number of terms in A and B, with those of `publicRows`. */
export function coefficientCount({ terms, publics }: Pick<R1cs, 'terms' | 'publics'>): Uint8Array {
  const bytes = new Uint8Array(4);
  viewOf(bytes).setUint32(0, terms[0] + terms[1] + publics + 1, true);
  return bytes;
}

/** Encodes the terms of the matrices A and B, row by row, as entries of the zkey's coefficients section. */
export function coefficientEntries(rows: R1cs | RowBlock): Uint8Array {
  const bytes = new Uint8Array((rows.terms[0] + rows.terms[1]) * COEFFICIENT_BYTES);
  const view = viewOf(bytes);
  let at = 0;
  visitTerms(rows, (matrix, row, wire, coefficient) => {
    if (matrix === 2) return;
    view.setUint32(at, matrix, true);
    view.setUint32(at + 4, row, true);
    view.setUint32(at + 8, wire, true);
    writeInteger(view, at + 12, coefficientToStored(coefficient));
    at += COEFFICIENT_BYTES;
  });
  return bytes;
}

/** Encodes the zkey's coefficients section. */
export function coefficientSection(r1cs: R1cs): Uint8Array {
  const { buffer, byteOffset, length } = Buffer.concat([
    coefficientCount(r1cs),
    coefficientEntries(r1cs),
    coefficientEntries(publicRows(r1cs)),
  ]);
  return new Uint8Array(buffer, byteOffset, length);
}
