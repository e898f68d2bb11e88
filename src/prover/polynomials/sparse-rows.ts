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
import { COEFFICIENT_BYTES, checkCoefficients, coefficientToStored, toWords } from '../formats/index.ts';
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
const SIGN = 0x8000_0000;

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

/** The result of the first pass over the coefficients. It is plain data, so another thread can make the second pass. */
export interface RowCounts {
  /** Number of terms that need a multiplication, by matrix and row. */
  readonly products: Uint32Array;
  /** Number of terms with coefficient +-1, which need no multiplication, by matrix and row. */
  readonly units: Uint32Array;
  readonly cells: number;
  /** For each matrix, the indices of the non-empty rows in the order in which the kernel evaluates them. */
  readonly orders: readonly Uint32Array[];
  readonly programWords: readonly number[];
}

/**
 * A two-pass builder of row programs: the constructor counts the terms and sorts the rows, and `write` encodes the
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
    const terms = { products: new Uint32Array(2 * size), units: new Uint32Array(2 * size) };
    const cells = new CoefficientCells();
    for (const entries of this.#checkedChunks()) countTerms(terms, size, entries, cells);
    const matrices = [0, 1].map((matrix) => termsOf(terms, size, matrix));
    const orders = matrices.map(orderRows);
    const programWords = matrices.map((matrix, i) => programLength(matrix, orders[i] as Uint32Array, this.#lanes));
    return { ...terms, cells: cells.count, orders, programWords };
  }

  /** One more than the index of the last non-empty row. */
  get rowsEnd(): number {
    return this.counts.orders.reduce((end, order) => order.reduce((most, row) => Math.max(most, row + 1), end), 0);
  }

  /** Size in bytes of the encoded matrices and their coefficient values, including alignment. */
  get bytes(): number {
    return this.counts.programWords.reduce((sum, words) => sum + aligned(4 * words), 0) + aligned(this.#cellsBytes);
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
    const programs = this.counts.programWords.map((words) => addresses.allocate(4 * words));
    const words = new Uint32Array(kernels.memory.buffer);

    // For each matrix and row, `nextProduct` is the index in `words` for the next term that needs a multiplication.
    // `nextUnit` is the index for the next term with coefficient +-1.
    const nextProduct = new Uint32Array(2 * size);
    const nextUnit = new Uint32Array(2 * size);
    for (const [matrix, program] of programs.entries()) {
      // A product term of zeros has the coefficient 0, and so serves as padding.
      wipeMemory(kernels.memory, program, 4 * (this.counts.programWords[matrix] as number));
      this.#writeBands(words, program / 4, matrix, termsOf({ products: nextProduct, units: nextUnit }, size, matrix));
    }

    const cells = new CoefficientCells();
    const lanes = this.#lanes;
    const encodeTerms = (entries: Uint32Array): void => {
      for (let at = 0; at < entries.length; at += ENTRY_WORDS) {
        const index = (entries[at] as number) * size + (entries[at + 1] as number);
        const wire = (entries[at + 2] as number) * REFERENCE_SHIFT;
        const firstUnused = cells.count;
        const cell = cells.indexOf(entries, at + 3);
        if (cell > 0) {
          // Store the raw 32 bytes in a new cell. `#convert` converts them in place below.
          if (cell === firstUnused)
            words.set(entries.subarray(at + 3, at + ENTRY_WORDS), (coefficients + cell * FIELD_CELL_STRIDE) / 4);
          const next = nextProduct[index] as number;
          words[next] = wire;
          words[next + lanes] = cell * REFERENCE_SHIFT;
          nextProduct[index] = next + 2 * lanes;
        } else if (cell !== ZERO) {
          const next = nextUnit[index] as number;
          words[next] = cell === MINUS_ONE ? wire | SIGN : wire;
          nextUnit[index] = next + lanes;
        }
      }
    };
    for (const entries of this.#checkedChunks()) encodeTerms(entries);
    this.#convert(kernels, coefficients, work);
    return {
      matrices: [
        { program: programs[0] as number, words: this.counts.programWords[0] as number },
        { program: programs[1] as number, words: this.counts.programWords[1] as number },
      ],
      coefficients,
      wires: this.#wires,
    };
  }

  /** Writes the headers and the unit padding of a matrix's bands from `words[start]` on, and each row's first indices to `next`. */
  #writeBands(words: Uint32Array, start: number, matrix: number, next: TermCounts): void {
    const domain = this.#domain;
    const lanes = this.#lanes;
    const order = this.counts.orders[matrix] as Uint32Array;
    const terms = termsOf(this.counts, domain.size, matrix);
    const zeroCell = this.#wires * REFERENCE_SHIFT;
    // A lane without a row writes its sum to the spare pack after the array.
    const spare = domain.rows * domain.rowPacks * domain.packBytes;
    for (let i = 0, at = start; i < order.length; i += lanes) {
      const products = bandTerms(terms.products, order, i, lanes);
      const units = bandTerms(terms.units, order, i, lanes);
      const firstProduct = at + 2 + lanes;
      const firstUnit = firstProduct + 2 * lanes * products;
      words[at] = products;
      words[at + 1] = units;
      for (let lane = 0; lane < lanes; lane++) {
        let filled = 0;
        let target = spare;
        if (i + lane < order.length) {
          const row = order[i + lane] as number;
          next.products[row] = firstProduct + lane;
          next.units[row] = firstUnit + lane;
          filled = terms.units[row] as number;
          target = elementOffset(domain, row);
        }
        words[at + 2 + lane] = target / 8;
        for (; filled < units; filled++) words[firstUnit + filled * lanes + lane] = zeroCell;
      }
      at = firstUnit + units * lanes;
    }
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

  /**
   * Yields the coefficient entries as 32-bit words. Validates the entries first, because their row and wire indices are
   * used to compute addresses.
   */
  *#checkedChunks(): Generator<Uint32Array> {
    let first = 0;
    for (const chunk of this.#chunks()) {
      if (chunk.length % COEFFICIENT_BYTES !== 0)
        throw new RangeError(
          `a coefficient chunk must be a multiple of ${COEFFICIENT_BYTES} bytes, got ${chunk.length}`,
        );
      checkCoefficients(chunk, first, { domainSize: this.#domain.size, wires: this.#wires });
      first += chunk.length / COEFFICIENT_BYTES;
      yield new Uint32Array(chunk.buffer, chunk.byteOffset, chunk.length / 4);
    }
  }
}

type TermCounts = Pick<RowCounts, 'products' | 'units'>;

function countTerms(
  { products, units }: TermCounts,
  size: number,
  entries: Uint32Array,
  cells: CoefficientCells,
): void {
  for (let at = 0; at < entries.length; at += ENTRY_WORDS) {
    const index = (entries[at] as number) * size + (entries[at + 1] as number);
    const cell = cells.indexOf(entries, at + 3);
    const counts = cell > 0 ? products : units;
    if (cell !== ZERO) counts[index] = (counts[index] as number) + 1;
  }
}

/** Returns the counts of one matrix, which has `size` rows. */
const termsOf = ({ products, units }: TermCounts, size: number, matrix: number): TermCounts => ({
  products: products.subarray(matrix * size, (matrix + 1) * size),
  units: units.subarray(matrix * size, (matrix + 1) * size),
});

/** Returns the non-empty rows of a matrix, ordered by decreasing term counts with a counting sort. */
function orderRows({ products, units }: TermCounts): Uint32Array {
  const buckets = new Map<number, number[]>();
  for (let row = 0; row < products.length; row++) {
    // The sort key clamps each count to 15 bits. Longer rows may be sorted imperfectly, which only adds padding.
    const key = (Math.min(products[row] as number, 0x7fff) << 15) | Math.min(units[row] as number, 0x7fff);
    if (key === 0) continue;
    const rows = buckets.get(key);
    if (rows) rows.push(row);
    else buckets.set(key, [row]);
  }
  const order = new Uint32Array([...buckets.values()].reduce((sum, rows) => sum + rows.length, 0));
  let next = 0;
  for (const [, rows] of [...buckets].sort(([a], [b]) => b - a)) {
    order.set(rows, next);
    next += rows.length;
  }
  return order;
}

/** Returns the largest count among the rows of the band that starts at `order[i]`. Shorter rows are padded to it. */
function bandTerms(counts: Uint32Array, order: Uint32Array, i: number, lanes: number): number {
  let most = 0;
  for (let j = i; j < i + lanes && j < order.length; j++) most = Math.max(most, counts[order[j] as number] as number);
  return most;
}

/** Returns the length in 32-bit words of a matrix's row program. */
function programLength({ products, units }: TermCounts, order: Uint32Array, lanes: number): number {
  let words = 0;
  for (let i = 0; i < order.length; i += lanes) {
    words += bandWords(lanes, bandTerms(products, order, i, lanes), bandTerms(units, order, i, lanes));
  }
  return words;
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
  readonly #known = new Map<number, { readonly words: Uint32Array; readonly index: number }>();
  count = 1;

  constructor() {
    for (const [value, index] of [
      [0n, ZERO],
      [1n, ONE],
      [Fr.modulus - 1n, MINUS_ONE],
    ] as const) {
      const words = toWords(coefficientToStored(value));
      this.#known.set((words[0] as number) & 0x3fff_ffff, { words, index });
    }
  }

  /**
   * Returns the cell index of the coefficient whose eight words start at `entries[at]`. For the coefficients 0, 1 and
   * -1, returns ZERO, ONE and MINUS_ONE respectively.
   */
  indexOf(entries: Uint32Array, at: number): number {
    const key = (entries[at] as number) & 0x3fff_ffff;
    const known = this.#known.get(key);
    if (known !== undefined) {
      let equal = 0;
      while (equal < 8 && known.words[equal] === entries[at + equal]) equal++;
      if (equal === 8) return known.index;
    } else if (this.#known.size < DISTINCT_MAX) {
      this.#known.set(key, { words: entries.slice(at, at + 8), index: this.count });
    }
    const index = this.count;
    this.count += 1;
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
