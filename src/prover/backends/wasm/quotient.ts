/**
 * Computes the scalars of a proving key's H points from a witness.
 *
 * Groth16 (eprint 2016/260) needs the polynomial h = (A * B - C) / Z, where A, B and C interpolate the values of the
 * R1CS rows and Z = X^N - 1 for the domain size N. In a snarkjs key, H point i is the G1 generator times L_i(tau) /
 * delta, where L_i is the Lagrange polynomial of odd point i of the doubled domain. Z is the constant -2 at the odd
 * points, and the H points already account for that constant, so the scalars are the values of A * B - C at the odd
 * points:
 *
 * 1. Evaluate A and B on the domain by multiplying the key's two constraint matrices by the witness. The key has no
 *    matrix for C, so the values of C are the pointwise products of the values of A and B.
 * 2. Move each vector to the odd points with an inverse NTT and a coset NTT, six NTTs in total.
 * 3. Compute (A' * B' - N * C') / N^2, because the unnormalized NTTs scaled each vector by N.
 *
 * Here A', B' and C' are the results of step 2. Tau and delta are secrets of the setup. The odd points of the doubled
 * domain are the odd powers of the root of unity of order 2N.
 *
 * A key with folded points needs only four NTTs. Its scalar for domain point i is A_i * D(B)_i + B_i * D(A)_i, where
 * D(p) = X * (dp/dX) / N for a polynomial p (see docs/design/kernels.md). Coefficient k of X * (dp/dX) is k times
 * coefficient k of p, so D takes an inverse NTT, a pointwise multiplication and a forward NTT.
 *
 * The computation consists of QUOTIENT_STAGES, each of which can be divided among threads. The last stage writes the
 * scalars over a vector that is no longer needed, so they take no memory of their own.
 */

import { Fr } from '../../bn254/index.ts';
import type { ZkeyHeader } from '../../formats/index.ts';
import { type Kernels, WORDS_BYTES } from '../../kernels/core.ts';
import { wipeMemory } from '../../kernels/memory-regions.ts';
import {
  AddressCounter,
  aligned,
  copyBytes,
  type PackShape,
  rangeOf,
  type Share,
  WHOLE,
  writePack,
  writePlainPack,
} from '../../polynomials/kernel-memory.ts';
import {
  arrayBytes,
  DOMAIN_WORK_PACKS,
  type Domain,
  type DomainOptions,
  forwardColumns,
  forwardRow,
  inverseColumns,
  inverseRow,
  layOutDomain,
  nttWorkPacks,
  reversedBits,
  rowBytes,
  writeDomain,
} from '../../polynomials/ntt.ts';
import {
  type CoefficientChunks,
  evaluateRows,
  type RowCounts,
  type SparseRows,
  SparseRowsBuilder,
  wireCellsBytes,
  writeWireCells,
} from '../../polynomials/sparse-rows.ts';

/** Addresses of the read-only quotient tables in shared memory. A plan is plain data and can be posted to threads. */
export interface QuotientPlan {
  readonly domain: Domain;
  readonly rows: SparseRows;
  /**
   * Constants for combining the transformed vectors into H scalars. The constants depend on whether the key has folded
   * points.
   */
  readonly join: OddPointsJoin | RowsJoin;
  /** Number of bytes that `computeHScalars` needs, including its result. */
  readonly workBytes: number;
}

interface OddPointsJoin {
  readonly points: 'odd';
  /** Address of the domain size N in Montgomery form, repeated in every SIMD lane. */
  readonly scale: number;
  /** Address of 1 / N^2, where N is the domain size. This value is not in Montgomery form. */
  readonly factor: number;
}

/**
 * Constants for a key with folded points. `ramp` is the address of the factors that `writeRamp` computes for
 * differentiating a polynomial.
 */
interface RowsJoin {
  readonly points: 'rows';
  readonly ramp: number;
}

export interface QuotientOptions extends Pick<DomainOptions, 'rowMax'> {
  /**
   * Whether the key has folded points, which need different scalars (see docs/design/kernels.md). Defaults to false.
   */
  readonly folded?: boolean;
  /** The `counts` of an earlier builder for the same key, which save a pass over the coefficients. */
  readonly counts?: RowCounts | undefined;
}

/** Maximum number of shares into which a stage can be divided. Each share has its own scratch space. */
export const SHARES_MAX = 64;
/** Number of scratch packs per share: enough for an NTT with four SIMD lanes, and for evaluating a matrix. */
const SCRATCH_PACKS = nttWorkPacks(4);
/** Number of packs that the stages between rows process at a time, so that the data stays in the CPU's cache. */
const COLUMN_BLOCK_PACKS = 4096;

/** Returns the size in bytes of the space in which the H scalars of one proof are computed. */
export function quotientWorkBytes(
  shape: PackShape,
  header: Pick<ZkeyHeader, 'domainSize' | 'wires'>,
  isFolded: boolean,
): number {
  return layOutWork(layOutDomain(shape, header.domainSize, 0).domain, shape, header.wires, isFolded, 0).end;
}

/** Returns the size in bytes of the scratch space that `QuotientBuilder.write` needs. */
export const planWorkBytes = ({ packBytes }: PackShape): number => DOMAIN_WORK_PACKS * packBytes;

/**
 * A two-phase builder of a QuotientPlan: the constructor computes the sizes, and `write` fills the allocated memory.
 */
export class QuotientBuilder {
  readonly #shape: PackShape;
  readonly #domainSize: number;
  readonly #options: DomainOptions;
  readonly #folded: boolean;
  readonly #rows: SparseRowsBuilder;
  readonly #domainBytes: number;
  readonly #wires: number;

  /** Scans the key's coefficient entries. Throws `zkey_invalid` if an entry is out of range. */
  constructor(
    shape: PackShape,
    header: Pick<ZkeyHeader, 'domainSize' | 'wires'>,
    coefficients: CoefficientChunks,
    { folded = false, counts, ...options }: QuotientOptions = {},
  ) {
    this.#shape = shape;
    this.#domainSize = header.domainSize;
    this.#wires = header.wires;
    this.#folded = folded;
    this.#options = { ...options, isShifted: !folded };
    const { domain, bytes } = layOutDomain(shape, header.domainSize, 0, this.#options);
    this.#domainBytes = bytes;
    this.#rows = new SparseRowsBuilder(domain, shape.lanes, header.wires, coefficients, counts);
  }

  get counts(): RowCounts {
    return this.#rows.counts;
  }

  /**
   * One more than the index of the last non-empty row of the matrices A and B. If the key has folded points, those
   * points must cover at least this many rows.
   */
  get rowsEnd(): number {
    return this.#rows.rowsEnd;
  }

  /** Size in bytes of the plan's read-only tables. */
  get planBytes(): number {
    return this.#domainBytes + this.#rows.bytes + this.#joinBytes;
  }

  get #joinBytes(): number {
    if (!this.#folded) return 2 * aligned(this.#shape.packBytes);
    return aligned(arrayBytes(layOutDomain(this.#shape, this.#domainSize, 0, this.#options).domain));
  }

  /**
   * Writes the read-only tables (`planBytes` bytes) at the 64-byte-aligned address `at`, and returns the plan that
   * describes them. `work` is the address of `planWorkBytes` bytes of scratch space.
   */
  write(kernels: Kernels, at: number, work: number): QuotientPlan {
    const { domain, bytes } = layOutDomain(this.#shape, this.#domainSize, at, this.#options);
    writeDomain(kernels, domain, work);
    const addresses = new AddressCounter(at + bytes);
    const rows = this.#rows.write(kernels, addresses.allocate(this.#rows.bytes), work);
    const join = this.#folded
      ? writeRowsJoin(kernels, domain, addresses, work)
      : writeOddPointsJoin(kernels, domain, addresses, work);
    return { domain, rows, join, workBytes: layOutWork(domain, this.#shape, this.#wires, this.#folded, 0).end };
  }
}

function writeOddPointsJoin(
  kernels: Kernels,
  { size, packBytes }: Domain,
  addresses: AddressCounter,
  work: number,
): OddPointsJoin {
  const scale = addresses.allocate(packBytes);
  const factor = addresses.allocate(packBytes);
  const n = BigInt(size);
  writePack(kernels, scale, [n], work);
  writePlainPack(kernels, factor, [Fr.inverse(n * n)], work);
  return { points: 'odd', scale, factor };
}

function writeRowsJoin(kernels: Kernels, domain: Domain, addresses: AddressCounter, work: number): RowsJoin {
  const ramp = addresses.allocate(arrayBytes(domain));
  writeRamp(kernels, domain, ramp, work);
  return { points: 'rows', ramp };
}

/** The addresses of the arrays in the scratch space of one proof. */
interface Work {
  /** Holds the vector A, and finally the H scalars. */
  readonly a: number;
  readonly b: number;
  /**
   * Holds the converted witness until the matrices have been evaluated. The array is then reused for the vector C, or
   * for D(A) if the key has folded points (see the file header).
   */
  readonly c: number;
  /** The vector D(B) (see the file header). Only a key with folded points needs this vector. */
  readonly d: number;
  readonly scratch: number;
  readonly end: number;
}

function layOutWork(domain: Domain, shape: PackShape, wires: number, isFolded: boolean, at: number): Work {
  const addresses = new AddressCounter(at);
  // Reserve an extra pack after each array. SIMD lanes that have no matrix row to evaluate write their output there.
  const array = arrayBytes(domain) + shape.packBytes;
  return {
    a: addresses.allocate(array),
    b: addresses.allocate(array),
    c: addresses.allocate(Math.max(array, wireCellsBytes(wires, shape.lanes))),
    d: addresses.allocate(isFolded ? array : 0),
    scratch: addresses.allocate(SHARES_MAX * scratchBytes(shape)),
    end: addresses.end,
  };
}

/** Returns the distance in bytes between the scratch spaces of two shares. The padding avoids false sharing. */
const scratchBytes = ({ packBytes }: PackShape): number => aligned(SCRATCH_PACKS * packBytes) + 128;

/** The steps of computing the H scalars, in order. All shares of a stage must finish before the next stage starts. */
export const QUOTIENT_STAGES = ['convert', 'evaluate', 'inverse-columns', 'rows', 'forward-columns', 'join'] as const;
export type QuotientStage = (typeof QUOTIENT_STAGES)[number];

/**
 * Computes the scalars of the key's H points. The last two parameters are addresses:
 *
 * - `witness`: the input, one canonical 32-byte value per wire.
 * - `work`: `plan.workBytes` bytes. Afterwards they start with one 32-byte scalar per domain point, and all are secret.
 */
export function computeHScalars(kernels: Kernels, plan: QuotientPlan, witness: number, work: number): void {
  for (const stage of QUOTIENT_STAGES) runQuotientStage(kernels, plan, stage, WHOLE, { witness, work });
}

/**
 * Runs one thread's share of one stage of `computeHScalars`. See that function for the meaning of `addresses`.
 * `share.count` must not exceed SHARES_MAX.
 */
export function runQuotientStage(
  kernels: Kernels,
  plan: QuotientPlan,
  stage: QuotientStage,
  share: Share,
  addresses: { readonly witness: number; readonly work: number },
): void {
  const { exports: kernel, memory, packBytes } = kernels;
  const { domain, rows: matrices, join } = plan;
  const isFolded = join.points === 'rows';
  const work = layOutWork(domain, kernels, matrices.wires, isFolded, addresses.work);
  const { a, b, c, d } = work;
  const scratch = work.scratch + share.index * scratchBytes(kernels);
  const transformed = isFolded ? [c, d] : [a, b, c];
  switch (stage) {
    case 'convert': {
      writeWireCells(kernels, matrices.wires, addresses.witness, c, scratch, share);
      const [from, to] = rangeOf(share, domain.rows * domain.rowPacks);
      for (const vector of [a, b]) wipeMemory(memory, vector + from * packBytes, (to - from) * packBytes);
      return;
    }
    case 'evaluate':
      evaluateRows(kernels, matrices, 0, c, a, scratch, share);
      evaluateRows(kernels, matrices, 1, c, b, scratch, share);
      return;
    case 'inverse-columns':
      for (const { first, packs } of columnBlocks(domain, share)) {
        for (let row = 0, offset = first * packBytes; row < domain.rows; row++, offset += rowBytes(domain)) {
          if (isFolded) {
            copyBytes(memory, c + offset, a + offset, packs * packBytes);
            copyBytes(memory, d + offset, b + offset, packs * packBytes);
          } else {
            kernel.fr_mul_n(c + offset, a + offset, b + offset, packs);
          }
        }
        for (const vector of transformed) inverseColumns(kernels, domain, vector + first * packBytes, packs);
      }
      return;
    case 'rows':
      for (let [i, end] = rangeOf(share, transformed.length * domain.rows); i < end; i++) {
        const vector = transformed[Math.floor(i / domain.rows)] as number;
        const row = i % domain.rows;
        const offset = row * rowBytes(domain);
        inverseRow(kernels, domain, vector, row, scratch, isFolded);
        if (isFolded) kernel.fr_mul_n(vector + offset, vector + offset, join.ramp + offset, domain.rowPacks);
        forwardRow(kernels, domain, vector, row, scratch);
      }
      return;
    case 'forward-columns':
      for (const { first, packs } of columnBlocks(domain, share)) {
        for (const vector of transformed) forwardColumns(kernels, domain, vector + first * packBytes, packs);
        // Combine the vectors while they are in the CPU's cache. This frees `a` for the scalars.
        for (let row = 0, offset = first * packBytes; row < domain.rows; row++, offset += rowBytes(domain)) {
          if (isFolded) {
            kernel.fr_mul_n(c + offset, c + offset, b + offset, packs);
            kernel.fr_mul_n(b + offset, a + offset, d + offset, packs);
            // Add the two products with an NTT butterfly, which leaves their reduced sum in `b`.
            kernel.fr_ntt_sum_row_tight(b + offset, c + offset, packs);
          } else {
            kernel.fr_mul_n(b + offset, a + offset, b + offset, packs);
          }
        }
      }
      return;
    case 'join':
      writeScalars(kernels, plan, { ...work, scratch }, share);
  }
}

/** The same range of packs in every row of an NTT array. */
interface ColumnBlock {
  readonly first: number;
  readonly packs: number;
}

function* columnBlocks(domain: Domain, share: Share): Generator<ColumnBlock> {
  const [from, to] = rangeOf(share, domain.rowPacks);
  const width = Math.max(16, COLUMN_BLOCK_PACKS / domain.rows);
  for (let first = from; first < to; first += width) yield { first, packs: Math.min(width, to - first) };
}

/** Writes a share of the H scalars over `a`. `b` holds A' * B', or for a key with folded points the scalars themselves. */
function writeScalars(
  { exports: kernel, memory, packBytes }: Kernels,
  { domain, join }: QuotientPlan,
  { a, b, c, scratch }: Work,
  share: Share,
): void {
  const { rowPacks, rowSize, lanes } = domain;
  for (let [pack, end] = rangeOf(share, domain.rows * rowPacks); pack < end; ) {
    const column = pack % rowPacks;
    const offset = pack * packBytes;
    const scalars = a + (Math.floor(pack / rowPacks) * rowSize + column) * WORDS_BYTES;
    // The kernels write every SIMD lane. If only lane 0 holds data, write to scratch space and copy the first value.
    const packs = lanes > 1 ? Math.min(rowPacks - column, end - pack) : 1;
    const target = lanes > 1 ? scalars : scratch;
    const stride = lanes > 1 ? rowPacks * WORDS_BYTES : WORDS_BYTES;
    if (join.points === 'odd') {
      kernel.fr_ntt_join_row(target, stride, b + offset, c + offset, join.scale, join.factor, packs);
    } else {
      for (let i = 0; i < packs; i++) kernel.fr_write(target + i * WORDS_BYTES, stride, b + offset + i * packBytes);
    }
    if (target === scratch) copyBytes(memory, scalars, scratch, WORDS_BYTES);
    pack += packs;
  }
}

/**
 * Writes the ramp, the array of factors with which a polynomial's coefficients are differentiated, at address `at`. The
 * factor for coefficient k is k / n^2, where n is the domain size. The array has the size and the bit-reversed order of
 * the inverse NTT's output. `work` is the address of two scratch packs.
 */
function writeRamp(kernels: Kernels, domain: Domain, at: number, work: number): void {
  const { exports: kernel, packBytes, lanes, memory } = kernels;
  const { size, rows, rowSize, rowPacks } = domain;
  const factor = work;
  const words = work + packBytes;
  // `fr_read` multiplies each index k by `factor` and divides by the Montgomery radix R. To obtain k / n^2 in
  // Montgomery form, set `factor` to R^2 / n^2. Then add zero, because `fr_add` applies the modular reduction that
  // `fr_read` requires of its factor.
  writePack(kernels, factor, [Fr.inverse(BigInt(size) ** 2n)], words);
  kernel.fr_mul(factor, factor, kernels.element('fr_plain'));
  wipeMemory(memory, words, packBytes);
  kernel.fr_add(factor, factor, words);
  const numbers = new Uint32Array(memory.buffer, words, (lanes * WORDS_BYTES) / 4);
  const bits = Math.log2(size);
  for (let row = 0, to = at; row < rows; row++) {
    for (let pack = 0; pack < rowPacks; pack++, to += packBytes) {
      for (let lane = 0; lane < lanes; lane++) {
        const index = row * rowSize + pack + (lane < domain.lanes ? lane * rowPacks : 0);
        numbers[(lane * WORDS_BYTES) / 4] = reversedBits(index, bits);
      }
      kernel.fr_read(to, words, WORDS_BYTES, factor);
    }
  }
}
