/**
 * Parses .r1cs files, version 1. Specification: iden3/r1csfile, doc/r1cs_bin_format.md.
 *
 * Each row is a constraint A(w) * B(w) = C(w) on the wire vector w. Wire 0 is the constant 1, followed by outputs,
 * public inputs, private inputs and internal wires. The parser validates all rows but leaves them encoded, because
 * large circuits have millions of rows. `visitTerms` iterates over the encoded terms.
 */
import { R } from '../../common/index.ts';
import { type ContainerFormat, readContainer, SectionReader, viewOf } from './container.ts';
import { readInteger, SCALAR_BYTES } from './field-bytes.ts';

export const R1CS_FORMAT: ContainerFormat = {
  magic: 'r1cs',
  version: 1,
  sections: {
    1: 'header',
    2: 'constraints',
    3: 'wire labels',
    4: 'custom gate list',
    5: 'custom gate uses',
  },
  code: 'r1cs_invalid',
};

export interface R1cs {
  readonly wires: number;
  readonly outputs: number;
  readonly publicInputs: number;
  readonly privateInputs: number;
  /** Number of public signals (outputs plus public inputs), excluding wire 0, the constant 1. */
  readonly publics: number;
  readonly constraints: number;
  /** Total number of terms in each of the matrices A, B and C. */
  readonly terms: readonly [a: number, b: number, c: number];
  /** Validated payload of the constraints section. */
  readonly rows: Uint8Array;
}

/** Matrix index: 0 for A, 1 for B, 2 for C. */
export type Matrix = 0 | 1 | 2;
export type TermVisitor = (matrix: Matrix, row: number, wire: number, coefficient: bigint) => void;

const TERM_BYTES = 4 + SCALAR_BYTES;
const MATRICES: readonly Matrix[] = [0, 1, 2];

/** Parses and validates an .r1cs file over BN254. The returned `rows` is a view of `bytes`. Throws `r1cs_invalid`. */
export function parseR1cs(bytes: Uint8Array): R1cs {
  const sections = readContainer(bytes, R1CS_FORMAT);
  const header = new SectionReader(sections, 1, R1CS_FORMAT);
  const scalarBytes = header.u32();
  if (scalarBytes !== SCALAR_BYTES) header.fail(`has field elements of ${scalarBytes} bytes; BN254 has 32`);
  if (readInteger(viewOf(header.take(SCALAR_BYTES)), 0) !== R) {
    header.fail('does not use the BN254 scalar field; compile with --prime bn128');
  }
  const wires = header.u32();
  const outputs = header.u32();
  const publicInputs = header.u32();
  const privateInputs = header.u32();
  header.u64(); // label count, unused
  const constraints = header.u32();
  header.end();
  // This check omits private inputs, because the header also counts eliminated inputs, which have no wire.
  if (1 + outputs + publicInputs > wires) {
    header.fail(`has ${wires} wires, too few for its outputs, its public inputs and the constant 1`);
  }
  if (sections.has(3) && (sections.get(3)?.length ?? 0) !== 8 * wires) {
    new SectionReader(sections, 3, R1CS_FORMAT).fail(`must have 8 bytes for each of the ${wires} wires`);
  }
  for (const id of [4, 5]) {
    if (!sections.has(id)) continue;
    if (new SectionReader(sections, id, R1CS_FORMAT).u32() !== 0) {
      new SectionReader(sections, id, R1CS_FORMAT).fail('is not empty, but Groth16 does not support custom gates');
    }
  }
  const reader = new SectionReader(sections, 2, R1CS_FORMAT);
  const terms = checkRows(reader, constraints, wires);
  return {
    wires,
    outputs,
    publicInputs,
    privateInputs,
    publics: outputs + publicInputs,
    constraints,
    terms,
    rows: reader.bytes,
  };
}

/** Validates all rows and counts their terms. The cost is bounded by the section size, not by the declared counts. */
function checkRows(reader: SectionReader, constraints: number, wires: number): [number, number, number] {
  const counts: [number, number, number] = [0, 0, 0];
  const view = viewOf(reader.bytes);
  for (let row = 0; row < constraints; row++) {
    for (const matrix of MATRICES) {
      const count = reader.u32();
      if (count > reader.remaining / TERM_BYTES)
        reader.fail(`is too short for the ${count} terms declared in row ${row}`);
      counts[matrix] += count;
      for (let i = 0; i < count; i++) {
        const wire = reader.u32();
        if (wire >= wires) reader.fail(`refers to wire ${wire} in row ${row}, but the circuit has ${wires} wires`);
        if (readInteger(view, reader.offset) >= R)
          reader.fail(`has a coefficient in row ${row} that is not below r, the scalar field modulus`);
        reader.take(SCALAR_BYTES);
      }
    }
  }
  reader.end();
  return counts;
}

/**
 * Calls `visit` for every term, row by row. Within a row, the terms of matrix A come first, then those of B and C. A
 * wire may occur more than once in a row.
 */
export function visitTerms(r1cs: R1cs, visit: TermVisitor): void {
  const view = viewOf(r1cs.rows);
  let at = 0;
  for (let row = 0; row < r1cs.constraints; row++) {
    for (const matrix of MATRICES) {
      const end = at + 4 + view.getUint32(at, true) * TERM_BYTES;
      for (at += 4; at < end; at += TERM_BYTES) {
        visit(matrix, row, view.getUint32(at, true), readInteger(view, at + 4));
      }
    }
  }
}
