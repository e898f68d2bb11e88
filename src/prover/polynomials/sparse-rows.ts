/**
 * Encodes a proving key's matrices A and B as row programs: lists of terms that a kernel interprets to multiply the
 * matrix by the witness (see kernels/qap-kernels.ts).
 *
 * A zkey stores a coefficient v as v * 2^512 in the field Fr. Here each coefficient becomes a cell (a single field
 * element in the kernels' representation). Up to DISTINCT_MAX distinct values are deduplicated.
 * Coefficients of 1 and -1 need no cell and no multiplication, and zeros are dropped.
 *
 * Rows are evaluated in bands, with one row per SIMD lane, and rows with equal term counts share a band to reduce
 * padding. The rows that the setup appends for the public wires are treated like any other row.
 *
 * The key's coefficient section is read twice without being copied: once to count terms and once to encode the terms.
 */

import { Fr } from '../bn254/index.ts';
import { COEFFICIENT_BYTES, checkCoefficients, coefficientToStored, R_WORDS, toWords } from '../formats/index.ts';
import { FIELD_CELL_STRIDE, type Kernels, WORDS_BYTES } from '../kernels/index.ts';
import { wipeMemory } from '../kernels/memory-regions.ts';
import { AddressCounter, aligned, rangeOf, type Share, WHOLE, writeWords } from './kernel-memory.ts';
import { type Domain, elementOffset } from './ntt.ts';

/**
 * A function that returns a key's coefficient entries (44 bytes each) in 4-byte-aligned chunks of whole entries.
 * `SparseRowsBuilder` calls the function twice: once to count the terms and once to encode them.
 */
export type CoefficientChunks = () => Iterable<Uint8Array>;

/** Maximum number of distinct coefficient values that are deduplicated, which bounds the size of the lookup map. */
const DISTINCT_MAX = 65_536;
/** Distance between consecutive stored field elements (cells), in the 16-byte units that the row programs use. */
const REFERENCE_SHIFT = FIELD_CELL_STRIDE / 16;
const SIGN = 1 << 31;

/** The address of a matrix's row program, and the program's length in 32-bit words. */
export interface SparseMatrix {
  readonly program: number;
  readonly words: number;
}

export interface SparseRows {
  readonly matrices: readonly [SparseMatrix, SparseMatrix];
  /** Address of the array of coefficient values, in the kernels' representation. */
  readonly coefficients: number;
  readonly wires: number;
}

/** The layout of an NTT array, whose element i receives the value of matrix row i (see `elementOffset`). */
export type RowLayout = Pick<Domain, 'size' | 'rows' | 'rowSize' | 'rowPacks' | 'packBytes'>;

const ENTRY_WORDS = COEFFICIENT_BYTES / 4;

// Results of `CoefficientCells.indexOf` for the coefficients that need no multiplication.
const ZERO = 0;
const ONE = -1;
const MINUS_ONE = -2;

/** Rows of one matrix whose bands have the same shape. A row with fewer terms is padded. */
interface RowGroup {
  /** Number of terms that need a multiplication. */
  readonly products: number;
  /** Number of terms with coefficient +-1, which need no multiplication. */
  readonly units: number;
  readonly rows: Uint32Array;
}

/** The result of the first pass over the coefficients. It is plain data, so another thread can make the second pass. */
export interface RowCounts {
  readonly cells: number;
  /** For each matrix, the non-empty rows in the order in which the kernel evaluates them. */
  readonly groups: readonly (readonly RowGroup[])[];
}

/**
 * A two-pass builder of row programs: the constructor counts the terms and groups the rows, and `write` encodes the
 * rows.
 */
export class SparseRowsBuilder {
  readonly #domain: RowLayout;
  readonly #wires: number;
  readonly #lanes: number;
  readonly #chunks: CoefficientChunks;
  readonly counts: RowCounts;

  /** `counts` may be those of an earlier builder with the same arguments. */
  constructor(domain: RowLayout, lanes: number, wires: number, chunks: CoefficientChunks, counts?: RowCounts) {
    this.#domain = domain;
    this.#wires = wires;
    this.#lanes = lanes;
    this.#chunks = chunks;
    this.counts = counts ?? this.#count();
  }

  #count(): RowCounts {
    const { size } = this.#domain;
    const terms = new Uint32Array(4 * size);
    const cells = new CoefficientCells();
    this.#forEachTerm(cells, (slot) => {
      terms[slot] = (terms[slot] as number) + 1;
    });
    const groups = [0, 1].map((matrix) =>
      groupRows(terms.subarray(2 * size * matrix, 2 * size * (matrix + 1)), this.#lanes),
    );
    return { cells: cells.count, groups };
  }

  /** One more than the index of the last non-empty row. */
  get rowsEnd(): number {
    return this.counts.groups.flat().reduce((end, { rows }) => Math.max(end, (rows.at(-1) as number) + 1), 0);
  }

  /** Size in bytes of the encoded matrices and their coefficient values, including alignment. */
  get bytes(): number {
    return this.#programWords.reduce((sum, words) => sum + aligned(4 * words), 0) + aligned(this.#cellsBytes);
  }

  /** The length of each matrix's row program. */
  get #programWords(): number[] {
    const lanes = this.#lanes;
    const wordsOf = ({ products, units, rows }: RowGroup): number =>
      Math.ceil(rows.length / lanes) * bandWords(lanes, products, units);
    return this.counts.groups.map((groups) => groups.reduce((sum, group) => sum + wordsOf(group), 0));
  }

  /**
   * Size in bytes of the coefficient array. The array is padded because `#convert` always writes one element per SIMD
   * lane.
   */
  get #cellsBytes(): number {
    return (this.counts.cells + this.#lanes) * FIELD_CELL_STRIDE;
  }

  /**
   * Writes the encoded matrices and their coefficients (`this.bytes` bytes) at address `at`, and returns their
   * addresses. `work` is the address of 3 scratch packs.
   */
  write(kernels: Kernels, at: number, work: number): SparseRows {
    const addresses = new AddressCounter(at);
    const { size } = this.#domain;
    const coefficients = addresses.allocate(this.#cellsBytes);
    wipeMemory(kernels.memory, coefficients, this.#cellsBytes);
    const words = new Uint32Array(kernels.memory.buffer);
    const next = new Uint32Array(4 * size);
    const matrices = this.#programWords.map((length, matrix) => {
      const program = addresses.allocate(4 * length);
      let at = program / 4;
      for (const group of this.counts.groups[matrix] ?? [])
        at = this.#writeBands(words, at, group, next.subarray(2 * size * matrix));
      return { program, words: length };
    });
    const cells = new CoefficientCells((cell, value) =>
      words.set(value, (coefficients + cell * FIELD_CELL_STRIDE) / 4),
    );
    const lanes = this.#lanes;
    this.#forEachTerm(cells, (slot, wire, cell) => {
      const index = next[slot] as number;
      words[index] = (wire * REFERENCE_SHIFT) | (cell === MINUS_ONE ? SIGN : 0);
      if (cell > 0) words[index + lanes] = cell * REFERENCE_SHIFT;
      next[slot] = index + (cell > 0 ? 2 * lanes : lanes);
    });
    this.#convert(kernels, coefficients, work);
    return { matrices: matrices as [SparseMatrix, SparseMatrix], coefficients, wires: this.#wires };
  }

  /**
   * Validates the entries, and calls `visit` for each nonzero term. `slot` is 2 * (matrix * size + row), plus 1 if
   * the term is a unit.
   */
  #forEachTerm(cells: CoefficientCells, visit: (slot: number, wire: number, cell: number) => void): void {
    const domainSize = this.#domain.size;
    const wires = this.#wires;
    const topLimit = R_WORDS[7] as number;
    let first = 0;
    // The words are read as signed integers, because unoptimized code allocates a heap object for each value above 2^31 - 1.
    let entries: Int32Array = new Int32Array();
    const visitEntry = (_: number, i: number): void => {
      const at = i * ENTRY_WORDS;
      const matrix = (entries[at] as number) >>> 0;
      const row = (entries[at + 1] as number) >>> 0;
      const wire = (entries[at + 2] as number) >>> 0;
      const top = (entries[at + ENTRY_WORDS - 1] as number) >>> 0;
      const isClearlyValid = matrix < 2 && row < domainSize && wire < wires && top < topLimit;
      if (!isClearlyValid) {
        const entry = new Uint8Array(entries.buffer, entries.byteOffset + 4 * at, COEFFICIENT_BYTES);
        checkCoefficients(entry, first + i, { domainSize, wires });
      }
      const cell = cells.indexOf(entries, at + 3);
      if (cell !== ZERO) visit(2 * (matrix * domainSize + row) + (cell > 0 ? 0 : 1), wire, cell);
    };
    for (const chunk of this.#chunks()) {
      if (chunk.length % COEFFICIENT_BYTES !== 0)
        throw new RangeError(
          `a coefficient chunk must be a multiple of ${COEFFICIENT_BYTES} bytes, got ${chunk.length}`,
        );
      const count = chunk.length / COEFFICIENT_BYTES;
      entries = new Int32Array(chunk.buffer, chunk.byteOffset, count * ENTRY_WORDS);
      repeat(count, visitEntry);
      first += count;
    }
  }

  /**
   * Writes the bands of a group from `words[start]` on, with padding in place of their terms, and returns the index after
   * them. Writes the indices for each row's first terms to `next`.
   */
  #writeBands(words: Uint32Array, start: number, { products, units, rows }: RowGroup, next: Uint32Array): number {
    const domain = this.#domain;
    const lanes = this.#lanes;
    const length = bandWords(lanes, products, units);
    const firstUnit = length - lanes * units;
    const end = start + Math.ceil(rows.length / lanes) * length;
    // Write one empty band, and copy it. A lane without a row writes its sum to the spare pack after the array, and a
    // product term whose words are zero has the coefficient 0.
    const spare = domain.rows * domain.rowPacks * domain.packBytes;
    const band = words.subarray(start, start + length).fill(0);
    band.set([products, units]);
    band.fill(spare / 8, 2, 2 + lanes);
    band.fill(this.#wires * REFERENCE_SHIFT, firstUnit);
    for (let filled = length; start + filled < end; filled *= 2) {
      words.copyWithin(start + filled, start, Math.min(start + filled, end - filled));
    }
    rows.forEach((row, i) => {
      const lane = start + Math.floor(i / lanes) * length + (i % lanes);
      words[lane + 2] = elementOffset(domain, row) / 8;
      next[2 * row] = lane + 2 + lanes;
      next[2 * row + 1] = lane + firstUnit;
    });
    return end;
  }

  /**
   * Converts the coefficients at address `cells` in place, from the zkey's encoding to the kernels' Montgomery form.
   * `work` is the address of 3 scratch packs.
   */
  #convert(kernels: Kernels, cells: number, work: number): void {
    const { exports: kernel, packBytes, lanes, memory } = kernels;
    const factor = work;
    const pack = work + packBytes;
    const zero = work + 2 * packBytes;
    // The zkey stores a coefficient v as v * 2^512. The Montgomery product of that stored value with the factor 2^-512
    // * R^2, where R is the Montgomery radix, is v * R, the Montgomery form of v.
    writeWords(memory, pack, Fr.inverse(Fr.pow(2n, 512n)));
    kernel.fr_read(factor, pack, 0, kernels.element('fr_plain'));
    kernel.fr_mul(factor, factor, kernels.element('fr_plain'));
    wipeMemory(memory, zero, packBytes);
    kernel.fr_add(factor, factor, zero);
    for (let i = 0; i < this.counts.cells; i += lanes) {
      const at = cells + i * FIELD_CELL_STRIDE;
      kernel.fr_read(pack, at, FIELD_CELL_STRIDE, factor);
      kernel.fr_spread(at, pack);
    }
  }
}

/**
 * Calls `visit` with each index below `count` as its second argument. V8 optimizes a running loop twice, in place and for
 * the next call, which takes longer than the whole pass over a small key. It optimizes a callback only once.
 */
const repeat = (count: number, visit: (_: number, i: number) => void): void => new Uint8Array(count).forEach(visit);

/** Groups the non-empty rows of a matrix by their numbers of terms. `terms` has the two numbers of each row. */
function groupRows(terms: Uint32Array, lanes: number): RowGroup[] {
  const countOf = (row: number, kind: number): number => terms[2 * row + kind] as number;
  const groupOf = (rows: readonly number[]): RowGroup => {
    const most = (kind: number): number => Math.max(...rows.slice(0, lanes).map((row) => countOf(row, kind)));
    return { products: most(0), units: most(1), rows: Uint32Array.from(rows) };
  };
  const groups: RowGroup[] = [];
  const rest: number[] = [];
  for (const rows of rowsByShape(terms).values()) {
    rest.push(...rows.splice(0, rows.length % lanes));
    if (rows.length > 0) groups.push(groupOf(rows));
  }
  // The rows that fill no band of their own share one with rows of a similar shape.
  rest.sort((a, b) => countOf(b, 0) - countOf(a, 0) || countOf(b, 1) - countOf(a, 1));
  for (let i = 0; i < rest.length; i += lanes) groups.push(groupOf(rest.slice(i, i + lanes).sort((a, b) => a - b)));
  return groups;
}

/** Groups the non-empty rows by their shape: their numbers of products and of units. Each list is in ascending order. */
function rowsByShape(terms: Uint32Array): Map<number, number[]> {
  const shapes = new Map<number, number[]>();
  repeat(terms.length / 2, (_, row) => {
    const products = terms[2 * row] as number;
    const units = terms[2 * row + 1] as number;
    // A very long row has a shape of its own.
    const shape = (products | units) >>> 15 === 0 ? (products << 15) | units : 2 ** 30 + row;
    if (shape === 0) return;
    const rows = shapes.get(shape);
    if (rows) rows.push(row);
    else shapes.set(shape, [row]);
  });
  return shapes;
}

/** Returns the length in 32-bit words of a band of rows with the given numbers of terms per row. */
const bandWords = (lanes: number, products: number, units: number): number => 2 + lanes * (1 + 2 * products + units);

/**
 * Assigns each coefficient value an index in the coefficient array. The assignment is deterministic, so the counting
 * and encoding passes of `SparseRowsBuilder` agree. Index 0 is reserved for zero.
 */
class CoefficientCells {
  /**
   * Known values, keyed by their lowest 30 bits. A value whose key is taken by a different value is not deduplicated.
   */
  readonly #known = new Map<number, { readonly words: Int32Array; readonly index: number }>();
  readonly #onNew: ((cell: number, value: Int32Array) => void) | undefined;
  count = 1;

  /** `onNew` receives the words of each value that gets a cell. */
  constructor(onNew?: (cell: number, value: Int32Array) => void) {
    this.#onNew = onNew;
    for (const [value, index] of [
      [0n, ZERO],
      [1n, ONE],
      [Fr.modulus - 1n, MINUS_ONE],
    ] as const) {
      const words = Int32Array.from(toWords(coefficientToStored(value)));
      this.#known.set((words[0] as number) & 0x3fff_ffff, { words, index });
    }
  }

  /**
   * Returns the cell index of the coefficient whose eight words start at `entries[at]`. For the coefficients 0, 1 and
   * -1, returns ZERO, ONE and MINUS_ONE respectively.
   */
  indexOf(entries: Int32Array, at: number): number {
    const key = (entries[at] as number) & 0x3fff_ffff;
    const known = this.#known.get(key);
    if (known !== undefined) {
      const { words, index } = known;
      let equal = 0;
      while (equal < 8 && words[equal] === entries[at + equal]) equal++;
      if (equal === 8) return index;
    }
    return this.#add(key, entries.subarray(at, at + 8));
  }

  #add(key: number, value: Int32Array): number {
    const index = this.count;
    this.count += 1;
    if (!this.#known.has(key) && this.#known.size < DISTINCT_MAX) this.#known.set(key, { words: value.slice(), index });
    this.#onNew?.(index, value);
    return index;
  }
}

/** Returns the number of bytes that `writeWireCells` needs for its output, including padding. */
export const wireCellsBytes = (wires: number, lanes: number): number => (wires + lanes) * FIELD_CELL_STRIDE;

/**
 * Converts the `wires` 32-byte values at address `witness` to the kernels' representation, and writes them at address
 * `cells`. Appends a zero element for the padding terms of short rows to refer to. `work` is the address of one scratch
 * pack. `share` selects a part of the wires, so that threads can divide the work.
 */
export function writeWireCells(
  kernels: Kernels,
  wires: number,
  witness: number,
  cells: number,
  work: number,
  share = WHOLE,
): void {
  const { exports: kernel, lanes, memory } = kernels;
  const plain = kernels.element('fr_plain');
  const fullPacks = Math.floor(wires / lanes);
  const [from, to] = rangeOf(share, fullPacks);
  kernel.fr_cells_n(
    cells + from * lanes * FIELD_CELL_STRIDE,
    witness + from * lanes * WORDS_BYTES,
    plain,
    to - from,
    work,
  );
  if (share.index > 0) return;
  for (let wire = fullPacks * lanes; wire < wires; wire++) {
    kernel.fr_read(work, witness + wire * WORDS_BYTES, 0, plain);
    kernel.fr_spread(cells + wire * FIELD_CELL_STRIDE, work);
  }
  wipeMemory(memory, cells + wires * FIELD_CELL_STRIDE, FIELD_CELL_STRIDE);
}

/**
 * Multiplies `rows.matrices[matrix]` by the vector at address `cells`, and writes the value of each non-empty row to
 * the array at address `target`. The caller must zero that array first. `work` is the address of 3 scratch packs.
 * `share` selects a part of the rows, so that threads can divide the work.
 */
export function evaluateRows(
  kernels: Kernels,
  rows: SparseRows,
  matrix: 0 | 1,
  cells: number,
  target: number,
  work: number,
  share: Share = WHOLE,
): void {
  const { program, words } = rows.matrices[matrix];
  const code = new Uint32Array(kernels.memory.buffer, program, words);
  const skipBand = (at: number): number => at + bandWords(kernels.lanes, code[at] as number, code[at + 1] as number);
  // Give each thread about the same number of program words instead of the same number of rows, because rows have very
  // different numbers of terms.
  const [from, to] = rangeOf(share, words);
  let first = 0;
  while (first < from) first = skipBand(first);
  let bands = 0;
  for (let at = first; at < to; at = skipBand(at)) bands++;
  kernels.exports.fr_qap_rows(program + 4 * first, bands, cells, rows.coefficients, target, work);
}
