/**
 * Evaluates each wire's QAP polynomials at the setup's secret point tau. The value for a wire is the sum of
 * coefficient * L_i(tau) over the wire's column of the constraint matrix A, B or C, where L_i is the Lagrange
 * polynomial of row i.
 *
 * This module reuses the prover's sparse matrix-vector product (polynomials/sparse-rows.ts), with transposed matrices
 * and the Lagrange values as the vector. A and B come from the key's coefficient section, which includes the rows of
 * the public wires, and C comes from the R1CS.
 */
import { readInteger, viewOf, writeInteger } from '../../../common/core/index.ts';
import { COEFFICIENT_BYTES, coefficientToStored, type R1cs, TERM_BYTES } from '../../formats/index.ts';
import type { Kernels } from '../../kernels/index.ts';
import { wipeMemory } from '../../kernels/memory-regions.ts';
import { aligned, type PackShape } from '../../polynomials/kernel-memory.ts';
import {
  type CoefficientChunks,
  evaluateRows,
  type RowLayout,
  type SparseRows,
  SparseRowsBuilder,
} from '../../polynomials/sparse-rows.ts';

/** Number of matrix entries that are transposed at a time, which bounds the size of the temporary buffer. */
const CHUNK_ENTRIES = 4096;
/** Maximum number of memoized coefficient conversions. Most circuits have few distinct coefficients. */
const DISTINCT_MAX = 65_536;

export type Column = 'a' | 'b' | 'c';

export interface Columns {
  readonly layout: RowLayout;
  readonly ab: SparseRows;
  readonly c: SparseRows;
}

/** Returns the layout of an array with one value per wire: wire i is in lane (i mod lanes) of pack floor(i / lanes). */
export function wireLayout({ lanes, packBytes }: PackShape, wires: number): RowLayout {
  const rows = Math.ceil(wires / lanes);
  return { size: rows * lanes, rows, rowSize: lanes, rowPacks: 1, packBytes };
}

/**
 * Returns the size in bytes of an array with one value per wire, including an extra pack to which unused SIMD lanes
 * write.
 */
export const columnBytes = (shape: PackShape, wires: number): number =>
  aligned((wireLayout(shape, wires).rows + 1) * shape.packBytes);

/** A two-phase builder of the transposed matrices: the constructor computes their size, and `write` encodes them. */
export class ColumnsBuilder {
  readonly #layout: RowLayout;
  readonly #ab: SparseRowsBuilder;
  readonly #c: SparseRowsBuilder;

  /** Scans the matrices. `coefficients` is the key's coefficient section without its leading count. */
  constructor(shape: PackShape, r1cs: R1cs, domainSize: number, coefficients: Uint8Array) {
    this.#layout = wireLayout(shape, r1cs.wires);
    this.#ab = new SparseRowsBuilder(this.#layout, shape.lanes, domainSize, () => transposed(coefficients));
    this.#c = new SparseRowsBuilder(this.#layout, shape.lanes, domainSize, termsOfC(r1cs));
  }

  get bytes(): number {
    return this.#ab.bytes + this.#c.bytes;
  }

  /**
   * Writes the encoded matrices (`this.bytes` bytes) at the 64-byte-aligned address `at`, and returns their addresses.
   * `work` is the address of 3 scratch packs.
   */
  write(kernels: Kernels, at: number, work: number): Columns {
    return {
      layout: this.#layout,
      ab: this.#ab.write(kernels, at, work),
      c: this.#c.write(kernels, at + this.#ab.bytes, work),
    };
  }
}

/**
 * Multiplies the transpose of matrix A, B or C (selected by `column`) by the vector at address `cells`. Writes one
 * value per wire to the array at address `target`, whose size is given by `columnBytes`. `work` is the address of 3
 * scratch packs.
 */
export function evaluateColumn(
  kernels: Kernels,
  columns: Columns,
  column: Column,
  cells: number,
  target: number,
  work: number,
): void {
  const rows = column === 'c' ? columns.c : columns.ab;
  const { layout } = columns;
  wipeMemory(kernels.memory, target, layout.rows * layout.packBytes);
  evaluateRows(kernels, rows, column === 'b' ? 1 : 0, cells, target, work);
}

/** Yields the coefficient entries with row and wire swapped. */
function* transposed(entries: Uint8Array): Generator<Uint8Array> {
  const chunk = new Uint8Array(CHUNK_ENTRIES * COEFFICIENT_BYTES);
  const view = viewOf(chunk);
  for (let at = 0; at < entries.length; at += chunk.length) {
    const part = entries.subarray(at, at + chunk.length);
    chunk.set(part);
    for (let entry = 0; entry < part.length; entry += COEFFICIENT_BYTES) {
      const row = view.getUint32(entry + 4, true);
      view.setUint32(entry + 4, view.getUint32(entry + 8, true), true);
      view.setUint32(entry + 8, row, true);
    }
    yield chunk.subarray(0, part.length);
  }
}

/**
 * Returns a function that yields the terms of the transposed R1CS matrix C, encoded as zkey coefficient entries with
 * matrix index 0.
 */
function termsOfC(r1cs: R1cs): CoefficientChunks {
  const stored = new Map<bigint, bigint>();
  return function* () {
    const chunk = new Uint8Array(CHUNK_ENTRIES * COEFFICIENT_BYTES);
    const rows = viewOf(r1cs.rows);
    const entries = viewOf(chunk);
    let to = 0;
    for (let row = 0, at = 0; row < r1cs.constraints; row++) {
      for (const _ of ['a', 'b']) at += 4 + rows.getUint32(at, true) * TERM_BYTES;
      const end = at + 4 + rows.getUint32(at, true) * TERM_BYTES;
      for (at += 4; at < end; at += TERM_BYTES) {
        const value = readInteger(rows, at + 4);
        let product = stored.get(value);
        if (product === undefined) {
          product = coefficientToStored(value);
          if (stored.size < DISTINCT_MAX) stored.set(value, product);
        }
        entries.setUint32(to + 4, rows.getUint32(at, true), true);
        entries.setUint32(to + 8, row, true);
        writeInteger(entries, to + 12, product);
        to += COEFFICIENT_BYTES;
        if (to < chunk.length) continue;
        yield chunk;
        to = 0;
      }
    }
    if (to > 0) yield chunk.subarray(0, to);
  };
}
