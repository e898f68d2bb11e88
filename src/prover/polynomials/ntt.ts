/**
 * In-place number-theoretic transforms (NTTs) over N points (a power of two), and their shared read-only tables.
 *
 * Layout of an array:
 * - The N elements form C rows of M columns. Element r * M + j is in row r, column j.
 * - By default M is at most ROW_MAX, so that a row fits in a CPU core's cache and the tables stay small.
 * - A pack holds one element in each of L SIMD lanes. Lane l of a row's pack p holds column p + l * M / L, so only the
 *   log2(L) stages that pair the most distant columns of a row combine different lanes.
 * - Rows of fewer than L^2 elements use only lane 0.
 *
 * The inverse NTT uses decimation in frequency and produces bit-reversed order, which the forward NTT consumes using
 * decimation in time, so no permutation is needed. Neither transform divides by N, so callers include that division in
 * a later multiplication.
 *
 * Let w_n be the root of unity of order n, and g = w_2N the coset shift. A stage that combines elements h apart uses
 * these twiddle factors:
 *   inverse   W_h[j] = w_2h^-j          within and between rows
 *   coset     V_h[j] = w_4h^(1 + 2 j)   within rows; this includes the shift, since g^(N / 2 h) = w_4h
 *   rows      U_h[r] = w_2h^r           between rows in the forward NTT
 * Without the shift, g = 1 and V_h[j] = w_2h^j. A scaling step separates the stages within rows from the stages between
 * rows (Bailey's four-step method). Each row corresponds to the coefficients whose indices have the same remainder k
 * modulo C. Column j of that row is multiplied by w_N^(-j k) in the inverse NTT and by (g w_N^j)^k in the forward NTT.
 *
 * A twiddle factor t is stored as the five multiples t * 2^(51 * (i + 1)), i = 0 .. 4; see `mulByRows` in
 * kernels/fma-arithmetic.ts.
 */

import { Fr, rootOfUnity } from '../bn254/index.ts';
import { type KernelExports, type Kernels, TWIDDLE_BYTES, TWIDDLE_ROWS } from '../kernels/index.ts';
import { AddressCounter, copyBytes, type PackShape, writePack, writePlainPack } from './kernel-memory.ts';

/** Default maximum number of elements per row of an NTT array, chosen so that a row fits in a CPU core's cache. */
const ROW_MAX = 8192;

/**
 * Returns the default row size. A single row needs no scaling. Otherwise short rows are faster, because their twiddle
 * factors also stay in the cache, until the many rows slow down the stages between them.
 */
const rowSizeOf = (size: number): number => (size <= ROW_MAX ? size : Math.min(ROW_MAX, Math.max(2048, size / 64)));

const TWIDDLE_DIGIT = 1n << 51n;

export interface Domain {
  readonly size: number;
  /** Number of SIMD lanes that hold data: the kernels' lane count L, or 1 if a row has fewer than L^2 elements. */
  readonly lanes: number;
  /** Number of rows into which an NTT array is divided. Each row has `rowSize` elements. */
  readonly rows: number;
  readonly rowSize: number;
  readonly rowPacks: number;
  readonly packBytes: number;
  /**
   * Whether the forward NTT evaluates on the odd coset (the odd powers of the root of unity of order 2 * `size`)
   * instead of on the domain itself.
   */
  readonly isShifted: boolean;
  /**
   * Address of the twiddle factors of the inverse NTT. In each twiddle table, the factors of the stage that combines
   * elements h apart start at byte offset TWIDDLE_BYTES * (h - 1).
   */
  readonly inverse: number;
  readonly coset: number;
  readonly betweenRows: number;
  /**
   * Address of the factors by which the inverse NTT scales each row. The factors of a row form a geometric progression,
   * stored as two packs per row: the first term and the ratio.
   */
  readonly inverseScales: number;
  readonly cosetScales: number;
}

export interface DomainOptions {
  /** Maximum number of elements per row of an NTT array, a power of two. The default is at most ROW_MAX. */
  readonly rowMax?: number;
  /** Whether the forward NTT evaluates on a coset of the domain (see `Domain.isShifted`). Defaults to true. */
  readonly isShifted?: boolean;
}

/**
 * Lays out the NTT tables for a domain of `size` points, starting at address `at`. Returns the domain's descriptor and
 * the total size of the tables in bytes. `writeDomain` fills the tables.
 */
export function layOutDomain(
  shape: PackShape,
  size: number,
  at: number,
  options: DomainOptions = {},
): { readonly domain: Domain; readonly bytes: number } {
  const bits = Math.log2(size);
  if (!Number.isInteger(bits) || bits < 1)
    throw new RangeError(`the domain size must be a power of two and at least 2, got ${size}`);
  const rowSize = Math.min(size, options.rowMax ?? rowSizeOf(size));
  const lanes = rowSize >= shape.lanes ** 2 ? shape.lanes : 1;
  const rows = size / rowSize;
  const addresses = new AddressCounter(at);
  const scales = rows > 1 ? 2 * rows * shape.packBytes : 0;
  const domain: Domain = {
    size,
    lanes,
    rows,
    rowSize,
    rowPacks: rowSize / lanes,
    packBytes: shape.packBytes,
    isShifted: options.isShifted ?? true,
    // The inverse NTT uses this table both within and between rows, so the table must cover the larger dimension.
    inverse: addresses.allocate((Math.max(rowSize, rows) - 1) * TWIDDLE_BYTES),
    coset: addresses.allocate((rowSize - 1) * TWIDDLE_BYTES),
    betweenRows: addresses.allocate((rows - 1) * TWIDDLE_BYTES),
    inverseScales: addresses.allocate(scales),
    cosetScales: addresses.allocate(scales),
  };
  return { domain, bytes: addresses.end - at };
}

/** Number of scratch packs that `writeDomain` needs. */
export const DOMAIN_WORK_PACKS = TWIDDLE_ROWS + 3;

export function writeDomain(kernels: Kernels, domain: Domain, work: number): void {
  const { size, rows, rowSize, rowPacks, packBytes, isShifted } = domain;
  const words = work + (DOMAIN_WORK_PACKS - 1) * packBytes;
  for (let i = 0; i < TWIDDLE_ROWS; i++) {
    writePlainPack(kernels, work + i * packBytes, [TWIDDLE_DIGIT ** BigInt(i + 1)], words);
  }
  const table = (at: number, largest: number, start: (h: number) => bigint, ratio: (h: number) => bigint): void => {
    for (let h = 1; h <= largest; h *= 2) {
      writeTwiddles(kernels, at + TWIDDLE_BYTES * (h - 1), start(h), ratio(h), h, work);
    }
  };
  const one = (): bigint => 1n;
  table(domain.inverse, Math.max(rowSize, rows) / 2, one, (h) => Fr.inverse(rootOfUnity(2 * h)));
  table(
    domain.coset,
    rowSize / 2,
    (h) => (isShifted ? rootOfUnity(4 * h) : 1n),
    (h) => rootOfUnity(2 * h),
  );
  table(domain.betweenRows, rows / 2, one, (h) => rootOfUnity(2 * h));

  if (rows === 1) return;
  const shift = isShifted ? rootOfUnity(2 * size) : 1n;
  const root = rootOfUnity(size);
  const inverseRoot = Fr.inverse(root);
  const bits = Math.log2(rows);
  for (let row = 0; row < rows; row++) {
    const k = BigInt(reversedBits(row, bits));
    for (const [at, first, ratio] of [
      [domain.inverseScales, 1n, Fr.pow(inverseRoot, k)],
      [domain.cosetScales, Fr.pow(shift, k), Fr.pow(root, k)],
    ] as const) {
      const starts = Array.from({ length: domain.lanes }, (_, lane) =>
        Fr.mul(first, Fr.pow(ratio, BigInt(lane * rowPacks))),
      );
      writePack(kernels, at + 2 * row * packBytes, starts, words);
      writePack(kernels, at + (2 * row + 1) * packBytes, [ratio], words);
    }
  }
}

export function reversedBits(value: number, bits: number): number {
  let reversed = 0;
  for (let bit = 0; bit < bits; bit++) reversed = 2 * reversed + ((value >>> bit) & 1);
  return reversed;
}

/**
 * Writes the twiddle factors start * ratio^j, for 0 <= j < count, at address `at`. `work` is the address of
 * DOMAIN_WORK_PACKS scratch packs, of which the first five must contain 2^51, 2^102, ..., 2^255.
 */
function writeTwiddles(kernels: Kernels, at: number, start: bigint, ratio: bigint, count: number, work: number): void {
  const { exports: kernel, packBytes, lanes } = kernels;
  const value = work + 5 * packBytes;
  const step = work + 6 * packBytes;
  const words = work + 7 * packBytes;
  // If there are fewer twiddle factors than SIMD lanes, compute one factor at a time, with the same value in all lanes.
  const run = count >= lanes ? count / lanes : count;
  const stride = count >= lanes ? run * TWIDDLE_BYTES : 0;
  const starts =
    stride === 0 ? [start] : Array.from({ length: lanes }, (_, l) => Fr.mul(start, Fr.pow(ratio, BigInt(l * run))));
  writePack(kernels, value, starts, words);
  writePack(kernels, step, [ratio], words);
  kernel.fr_ntt_twiddles(at, stride, value, step, work, run);
}

/** Returns the byte offset of element i within an NTT array: the offset of its pack plus that of its lane. */
export function elementOffset(
  { rowSize, rowPacks, packBytes }: Pick<Domain, 'rowSize' | 'rowPacks' | 'packBytes'>,
  i: number,
): number {
  const column = i % rowSize;
  const pack = ((i - column) / rowSize) * rowPacks + (column % rowPacks);
  return pack * packBytes + 8 * Math.floor(column / rowPacks);
}

export const rowBytes = (domain: Domain): number => domain.rowPacks * domain.packBytes;
export const arrayBytes = (domain: Domain): number => domain.rows * rowBytes(domain);

/** Returns the number of scratch packs that an NTT needs to transpose one block of lanes x lanes elements. */
export const nttWorkPacks = (lanes: number): number => lanes;

/** One variant of the NTT stage kernels. "Tight" kernels apply modular reduction to their sums; "loose" ones do not. */
interface Stages {
  readonly difRow: KernelExports['fr_ntt_dif_row_tight'];
  readonly ditRow: KernelExports['fr_ntt_dit_row_tight'];
  readonly sumRow: KernelExports['fr_ntt_sum_row_tight'];
  readonly difStage: KernelExports['fr_ntt_dif_stage_tight'];
  readonly ditStage: KernelExports['fr_ntt_dit_stage_tight'];
}

/**
 * Selects the kernels for each NTT stage. The selector alternates between tight kernels, which apply modular reduction
 * to their sums, and loose kernels, which do not. Alternating saves about half of the reductions.
 */
class StageSelector {
  readonly #tight: Stages;
  readonly #loose: Stages;
  wide = true;

  constructor(kernel: KernelExports) {
    this.#tight = {
      difRow: kernel.fr_ntt_dif_row_tight,
      ditRow: kernel.fr_ntt_dit_row_tight,
      sumRow: kernel.fr_ntt_sum_row_tight,
      difStage: kernel.fr_ntt_dif_stage_tight,
      ditStage: kernel.fr_ntt_dit_stage_tight,
    };
    this.#loose = {
      difRow: kernel.fr_ntt_dif_row_loose,
      ditRow: kernel.fr_ntt_dit_row_loose,
      sumRow: kernel.fr_ntt_sum_row_loose,
      difStage: kernel.fr_ntt_dif_stage_loose,
      ditStage: kernel.fr_ntt_dit_stage_loose,
    };
  }

  next(mustReduce: boolean): Stages {
    if (this.wide || mustReduce) {
      this.wide = false;
      return this.#tight;
    }
    this.wide = true;
    return this.#loose;
  }
}

const twiddle = (table: number, half: number, j = 0): number => table + TWIDDLE_BYTES * (half - 1 + j);

/**
 * Transforms the array at address `at` in place, from a polynomial's values on the domain to its coefficients
 * multiplied by the domain size, in bit-reversed order. Set `reduced` to apply modular reduction to the output, as
 * `fr_mul` requires of its operands. `work` is the address of `nttWorkPacks` scratch packs.
 */
export function inverseNtt(
  kernels: Kernels,
  domain: Domain,
  at: number,
  work: number,
  { reduced = false }: { readonly reduced?: boolean } = {},
): void {
  inverseColumns(kernels, domain, at, domain.rowPacks);
  for (let row = 0; row < domain.rows; row++) inverseRow(kernels, domain, at, row, work, reduced);
}

/**
 * Runs the first step of the inverse NTT, the stages between rows, on `packs` consecutive packs of every row. `at` is
 * the address of the first of these packs in row 0.
 */
export function inverseColumns(kernels: Kernels, domain: Domain, at: number, packs: number): void {
  const stages = new StageSelector(kernels.exports);
  for (let half = domain.rows / 2; half >= 1; half /= 2) {
    const { sumRow, difRow } = stages.next(false);
    eachPairOfRows(domain, at, half, (x, y, j) => {
      if (j === 0) sumRow(x, y, packs);
      else difRow(x, y, twiddle(domain.inverse, half, j), packs);
    });
  }
}

/** Runs the second step of the inverse NTT on one row of the array at address `at`. */
export function inverseRow(
  kernels: Kernels,
  domain: Domain,
  at: number,
  row: number,
  work: number,
  reduced: boolean,
): void {
  const { rowPacks, lanes, inverse } = domain;
  const rowAt = at + row * rowBytes(domain);
  const stages = new StageSelector(kernels.exports);
  if (row > 0) scaleRow(kernels, domain, rowAt, domain.inverseScales, row, work);
  if (lanes > 1) {
    crossLanes(kernels.exports.fr_ntt_dif_cross, domain, inverse, rowAt, work);
    stages.wide = false;
  }
  for (let half = rowPacks / 2; half >= 1; half /= 2) {
    stages.next(reduced && half === 1).difStage(rowAt, twiddle(inverse, half), half, rowPacks / (2 * half));
  }
}

/** Runs the first step of the forward NTT on one row of the array at address `at`. */
export function forwardRow(kernels: Kernels, domain: Domain, at: number, row: number, work: number): void {
  const { rowPacks, lanes, coset } = domain;
  const rowAt = at + row * rowBytes(domain);
  const stages = new StageSelector(kernels.exports);
  for (let half = 1; half < rowPacks; half *= 2) {
    const last = lanes === 1 && 2 * half === rowPacks;
    stages.next(last).ditStage(rowAt, twiddle(coset, half), half, rowPacks / (2 * half));
  }
  if (lanes > 1) crossLanes(kernels.exports.fr_ntt_dit_cross, domain, coset, rowAt, work);
  if (row > 0) scaleRow(kernels, domain, rowAt, domain.cosetScales, row, work);
}

/**
 * Runs the second step of the forward NTT, the stages between rows, on `packs` consecutive packs of every row. `at` is
 * the address of the first of these packs in row 0.
 */
export function forwardColumns(kernels: Kernels, domain: Domain, at: number, packs: number): void {
  const stages = new StageSelector(kernels.exports);
  for (let half = 1; half < domain.rows; half *= 2) {
    const { sumRow, ditRow } = stages.next(2 * half === domain.rows);
    eachPairOfRows(domain, at, half, (x, y, j) => {
      if (j === 0) sumRow(x, y, packs);
      else ditRow(x, y, twiddle(domain.betweenRows, half, j), packs);
    });
  }
}

/**
 * Runs the NTT stage that combines elements from different SIMD lanes, in place on one row.
 *
 * - `cross`: the kernel to call.
 * - `table`: the address of the twiddle factors.
 * - `at`: the address of the row.
 * - `work`: the address of scratch space.
 */
function crossLanes(
  cross: KernelExports['fr_ntt_dif_cross'],
  { rowSize, rowPacks, lanes }: Domain,
  table: number,
  at: number,
  work: number,
): void {
  cross(at, twiddle(table, rowSize / 2), rowPacks / lanes, work);
}

/**
 * Calls `visit` for each pair of rows that are `half` rows apart in an NTT stage, with the addresses of the two rows
 * and the index of their twiddle factor. `at` is the address of row 0.
 */
function eachPairOfRows(
  domain: Domain,
  at: number,
  half: number,
  visit: (x: number, y: number, j: number) => void,
): void {
  const bytes = rowBytes(domain);
  for (let block = 0; block < domain.rows; block += 2 * half) {
    for (let j = 0; j < half; j++) visit(at + (block + j) * bytes, at + (block + j + half) * bytes, j);
  }
}

function scaleRow(kernels: Kernels, domain: Domain, at: number, scales: number, row: number, work: number): void {
  const { packBytes, rowPacks } = domain;
  copyBytes(kernels.memory, work, scales + 2 * row * packBytes, packBytes);
  kernels.exports.fr_ntt_scale_row(at, work, scales + (2 * row + 1) * packBytes, rowPacks);
}
