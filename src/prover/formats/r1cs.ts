/**
 * Parses .r1cs files, version 1. Specification: iden3/r1csfile, doc/r1cs_bin_format.md. As it requires, the parser
 * ignores sections of unknown types.
 *
 * Each row is a constraint A(w) * B(w) = C(w) on the wire vector w. Wire 0 is the constant 1, followed by outputs,
 * public inputs, private inputs and internal wires. The parser validates all rows but leaves them encoded, because
 * large circuits have millions of rows. `visitTerms` iterates over the encoded terms.
 */
import { R, readInteger, viewOf } from '../../common/core/index.ts';
import { type BinaryFile, type ByteRange, readRange } from './binary-file.ts';
import { type ContainerFormat, locateSections, prefixReader, requireSection, type SectionReader } from './container.ts';
import { isBelow, R_WORDS, SCALAR_BYTES } from './field-bytes.ts';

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

/** The location of consecutive validated rows. A block is plain data and can be posted to threads. */
export interface RowBlock extends ByteRange, Pick<R1cs, 'constraints' | 'terms'> {
  readonly file: BinaryFile;
  readonly firstRow: number;
}

/** A validated .r1cs file whose rows are not in memory. */
export interface R1csFile extends Omit<R1cs, 'rows'> {
  /** All rows, in order. */
  readonly blocks: readonly RowBlock[];
  /** Number of rows that have a term in A or B. The other rows are linear constraints. */
  readonly products: number;
}

/** Matrix index: 0 for A, 1 for B, 2 for C. */
export type Matrix = 0 | 1 | 2;
export type TermVisitor = (matrix: Matrix, row: number, wire: number, coefficient: bigint) => void;

/** Size in bytes of a term: the wire (u32), then the coefficient. A u32 with their number precedes a matrix's terms. */
export const TERM_BYTES = 4 + SCALAR_BYTES;
// A block ends with the row at which it reaches either of these two limits.
const BLOCK_ROWS = 2 ** 14;
const BLOCK_TERMS = 2 ** 17;
/** Number of bytes per read from the file. */
const WINDOW_BYTES = 2 ** 20;
const MATRICES: readonly Matrix[] = [0, 1, 2];

/** Parses and validates an .r1cs file over BN254. The returned `rows` is a view of `bytes`. Throws `r1cs_invalid`. */
export function parseR1cs(bytes: Uint8Array): R1cs {
  const { blocks, products: _, ...r1cs } = openR1cs(bytes);
  const start = blocks[0]?.offset ?? 0;
  return { ...r1cs, rows: bytes.subarray(start, start + blocks.reduce((sum, { length }) => sum + length, 0)) };
}

export type R1csHeader = Omit<R1cs, 'rows' | 'terms'>;

/** Validates an .r1cs file over BN254 of any size, in one pass and with constant memory. Throws `r1cs_invalid`. */
export function openR1cs(file: BinaryFile): R1csFile {
  const header = readR1csHeader(file);
  const sections = locateSections(file, R1CS_FORMAT);
  const reader = prefixReader(file, sections, 2, R1CS_FORMAT);
  const rows = scanRows(file, requireSection(sections, 2, R1CS_FORMAT), header.constraints, header.wires, (reason) =>
    reader.fail(reason),
  );
  return { ...header, ...rows };
}

/** Validates an .r1cs file except its rows, and returns its sizes. Throws `r1cs_invalid`. */
export function readR1csHeader(file: BinaryFile): R1csHeader {
  const sections = locateSections(file, R1CS_FORMAT);
  const readerOf = (id: number): SectionReader => prefixReader(file, sections, id, R1CS_FORMAT);
  const header = readerOf(1);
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
    readerOf(3).fail(`must have 8 bytes for each of the ${wires} wires`);
  }
  for (const id of [4, 5]) {
    if (!sections.has(id)) continue;
    if (readerOf(id).u32() !== 0) {
      readerOf(id).fail('is not empty, but Groth16 does not support custom gates');
    }
  }
  return { wires, outputs, publicInputs, privateInputs, publics: outputs + publicInputs, constraints };
}

/** Validates all rows and divides them into blocks. The cost is bounded by the section size, not by the declared counts. */
function scanRows(
  file: BinaryFile,
  section: ByteRange,
  constraints: number,
  wires: number,
  fail: (reason: string) => never,
): Pick<R1csFile, 'terms' | 'blocks' | 'products'> {
  const end = section.offset + section.length;
  let at = section.offset;
  let windowAt = section.offset;
  let view = viewOf(new Uint8Array());
  /** Consumes `count` bytes and returns their position in `view`. */
  const take = (count: number): number => {
    if (at + count > windowAt + view.byteLength) {
      if (at + count > end) fail(`is truncated by at least ${at + count - end} bytes`);
      windowAt = at;
      view = viewOf(readRange(file, { offset: at, length: Math.min(WINDOW_BYTES, end - at) }));
    }
    at += count;
    return at - count - windowAt;
  };
  const blocks: RowBlock[] = [];
  let products = 0;
  for (let row = 0; row < constraints; ) {
    const offset = at;
    const firstRow = row;
    const terms: [number, number, number] = [0, 0, 0];
    for (; row < constraints && row - firstRow < BLOCK_ROWS && terms[0] + terms[1] + terms[2] < BLOCK_TERMS; row++) {
      const factorTerms = terms[0] + terms[1];
      for (const matrix of MATRICES) {
        const countAt = take(4);
        const count = view.getUint32(countAt, true);
        if (count > (end - at) / TERM_BYTES) fail(`is too short for the ${count} terms declared in row ${row}`);
        terms[matrix] += count;
        for (let i = 0; i < count; i++) {
          const term = take(TERM_BYTES);
          const wire = view.getUint32(term, true);
          if (wire >= wires) fail(`refers to wire ${wire} in row ${row}, but the circuit has ${wires} wires`);
          if (!isBelow(view, term + 4, R_WORDS))
            fail(`has a coefficient in row ${row} that is not below r, the scalar field modulus`);
        }
      }
      if (terms[0] + terms[1] > factorTerms) products++;
    }
    blocks.push({ file, offset, length: at - offset, firstRow, constraints: row - firstRow, terms });
  }
  if (at !== end) fail('has unexpected trailing bytes');
  const total = (matrix: Matrix): number => blocks.reduce((sum, { terms }) => sum + terms[matrix], 0);
  return { terms: [total(0), total(1), total(2)], blocks, products };
}

/**
 * Calls `visit` for every term, row by row. Within a row, the terms of matrix A come first, then those of B and C. A
 * wire may occur more than once in a row.
 */
export function visitTerms(source: R1cs | RowBlock, visit: TermVisitor): void {
  const rows = 'rows' in source ? source.rows : readRange(source.file, source);
  const firstRow = 'rows' in source ? 0 : source.firstRow;
  const view = viewOf(rows);
  let at = 0;
  for (let row = firstRow; row < firstRow + source.constraints; row++) {
    for (const matrix of MATRICES) {
      const end = at + 4 + view.getUint32(at, true) * TERM_BYTES;
      for (at += 4; at < end; at += TERM_BYTES) {
        visit(matrix, row, view.getUint32(at, true), readInteger(view, at + 4));
      }
    }
  }
}
