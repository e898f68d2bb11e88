/**
 * A small fixed-base MSM whose base points are the G1 points of a verification key (IC and alpha).
 *
 * An even scalar is made odd by adding the group order r. The scalar is then recoded into 64 odd base-16 digits in
 * [-15, 15] (Joye and Tunstall 2009). No digit is zero, so both SIMD lanes always have a point to add. Each table holds
 * the multiples P, 3P, ..., 15P of a base point P, times a power of 16. Lane 0 reads the even-numbered tables, and lane
 * 1 reads the odd-numbered tables.
 *
 * Each table serves `spacing` consecutive digits, with four doublings between digits. Keys with at most
 * NARROW_BASES_MAX base points use a spacing of 1 and need no doublings. Larger keys use a spacing of 32, which divides
 * the number of tables by 32.
 *
 * The Jacobian addition formulas give Z = 0 for equal or opposite points, and the caller must then recompute the sum in
 * BigInt. For a single base point, Z can become 0 only when the sums of the two lanes are added. To make multiples of
 * different base points collide, an attacker would need the discrete logarithms of those points.
 */
import { R } from '../../common/core/index.ts';
import type { G1Point } from '../bn254/core.ts';
import { POINT_SCRATCH_PACKS } from '../kernels/core.ts';
import type { LaneMemory } from './lane-memory.ts';

const DIGIT_BITS = 4;
const DIGITS = 64;
/** Number of entries per table: the odd multiples P, 3P, ..., 15P of a point P. */
const ODD_MULTIPLES = 8;
/** Maximum number of base points for which each digit position gets its own table. Larger keys use WIDE_SPACING. */
const NARROW_BASES_MAX = 64;
const WIDE_SPACING = 32;

const spacingFor = (bases: number): number => (bases <= NARROW_BASES_MAX ? 1 : WIDE_SPACING);

export const JACOBIAN_PACKS = 3;
/**
 * Number of scratch packs that `fixedBaseMsm` needs: for two table references, an affine point, a copy of the sum with
 * its lanes swapped, the kernels' temporaries, and a scalar.
 */
export const MSM_WORK_PACKS = 1 + 2 + JACOBIAN_PACKS + 6 + 1;
/** Number of additions per batch when building tables. */
const BATCH = 1024;

export interface FixedBases {
  readonly count: number;
  readonly spacing: number;
  readonly at: number;
}

const POINT_CELLS = 2;
const tablesOf = (spacing: number): number => DIGITS / spacing;

/** Returns the size in bytes of the tables of precomputed multiples for `count` base points. */
export function fixedBasesBytes(memory: LaneMemory, count: number): number {
  return count * tablesOf(spacingFor(count)) * ODD_MULTIPLES * POINT_CELLS * memory.cellBytes;
}

/** Returns the size in bytes of the scratch space that `writeFixedBases` needs for `count` base points. */
export function fixedBasesWorkBytes(memory: LaneMemory, count: number): number {
  const twice = fixedBasesBytes(memory, count) / ODD_MULTIPLES;
  const powers = (count + 1) * POINT_CELLS * memory.cellBytes;
  return twice + powers + 8 * BATCH + (POINT_SCRATCH_PACKS + BATCH + 4) * memory.packBytes;
}

/**
 * Writes the tables of multiples of `points` at address `at`, and returns their descriptor. `work` is the address of
 * scratch space, whose size is given by `fixedBasesWorkBytes`.
 */
export function writeFixedBases(
  memory: LaneMemory,
  points: readonly NonNullable<G1Point>[],
  at: number,
  work: number,
): FixedBases {
  const { exports: k, cellBytes } = memory;
  const bytes = POINT_CELLS * cellBytes;
  const spacing = spacingFor(points.length);
  const tables = tablesOf(spacing);
  const row = points.length * tables;
  const allocator = memory.allocator(work);
  const twice = allocator.bytes(row * bytes);
  const powers = allocator.bytes((points.length + 1) * bytes);
  const targets = allocator.bytes(4 * BATCH);
  const operands = allocator.bytes(4 * BATCH);
  const scratch = allocator.packs(2);
  const additions = allocator.end;

  /**
   * Processes two arrays of `count` points, at addresses `first` and `second`, in batches. For each batch, lists the
   * points in `targets` and `operands` respectively, and calls `act` with the batch size. `count` must be even.
   */
  const inBatches = (count: number, first: number, second: number, act: (n: number) => number): void => {
    for (let done = 0; done < count; done += BATCH) {
      const n = Math.min(BATCH, count - done);
      for (let i = 0; i < n; i++) {
        memory.setUint32(targets + 4 * i, (first + (done + i) * bytes) / 16);
        memory.setUint32(operands + 4 * i, (second + (done + i) * bytes) / 16);
      }
      if (act(n) !== 0) throw new RangeError('writeFixedBases: a point is not of order r');
    }
  };
  const double = (n: number): number => k.g1_double(targets, n, additions);

  // Pad to an even number of points, because the kernels process two lanes.
  const padded = points.length + (points.length % 2);
  for (let i = 0; i < padded; i++)
    putPoint(memory, powers + i * bytes, points[i] ?? (points[0] as Finite), scratch, targets);
  for (let j = 0; j < tables; j++) {
    for (let i = 0; i < points.length; i++) memory.copyBytes(at + (i * tables + j) * bytes, powers + i * bytes, bytes);
    if (j === tables - 1) break;
    for (let bit = 0; bit < DIGIT_BITS * spacing; bit++) inBatches(padded, powers, powers, double);
  }
  memory.copyBytes(twice, at, row * bytes);
  inBatches(row, twice, twice, double);
  for (let m = 1; m < ODD_MULTIPLES; m++) {
    const current = at + m * row * bytes;
    memory.copyBytes(current, current - row * bytes, row * bytes);
    inBatches(row, current, twice, (n) => k.g1_accumulate(targets, operands, n, additions));
  }
  return { count: points.length, spacing, at };
}

type Finite = NonNullable<G1Point>;

/**
 * Writes the point (x, y) at address `at` in the kernels' representation. `scratch` and `list` are addresses of scratch
 * space of 2 packs and 8 bytes respectively.
 */
function putPoint(memory: LaneMemory, at: number, { x, y }: Finite, scratch: number, list: number): void {
  memory.setUint32(list, at / 16);
  memory.setUint32(list + 4, at / 16);
  memory.putFq(scratch, x);
  memory.exports.fq_scatter(list, 0, scratch);
  memory.putFq(scratch, y);
  memory.exports.fq_scatter(list, memory.cellBytes, scratch);
}

/**
 * Multiplies base point `from + i` of `bases` by `scalars[i]`, writes the sum over all i to both lanes of the Jacobian
 * point at address `t`, and returns true. If all scalars are zero, writes nothing and returns false.
 *
 * Scalars must be canonical Fr elements. If an addition had equal or opposite operands, the result's Z coordinate is 0
 * and the caller must recompute the sum. `work` is the address of MSM_WORK_PACKS scratch packs.
 */
export function fixedBaseMsm(
  memory: LaneMemory,
  bases: FixedBases,
  from: number,
  scalars: readonly bigint[],
  t: number,
  work: number,
): boolean {
  const { exports: k, packBytes } = memory;
  const allocator = memory.allocator(work);
  const list = allocator.packs(1);
  const q = allocator.packs(2);
  const swapped = allocator.packs(JACOBIAN_PACKS);
  const scratch = allocator.packs(6);
  const digits = allocator.packs(1);
  const tables = tablesOf(bases.spacing);
  const bytes = POINT_CELLS * memory.cellBytes;
  // The outputs of a hash are often bits. Two points with the scalar 1 take one step, one in each lane.
  const ones = scalars.flatMap((s, i) => (s === 1n ? from + i : []));
  const unpaired = ones.length % 2 === 1 ? ones.pop() : undefined;
  const recoded = scalars.flatMap((s, i) =>
    s > 1n || from + i === unpaired ? [{ base: from + i, digits: oddDigits(memory, digits, s) }] : [],
  );

  const reference = (base: number, j: number, digit: number): number => {
    const multiple = (Math.abs(digit) - 1) / 2;
    const at = bases.at + ((multiple * bases.count + base) * tables + j) * bytes;
    return (at / 16 + (digit < 0 ? 0x8000_0000 : 0)) >>> 0;
  };
  let started = false;
  const add = (first: number, second: number): void => {
    memory.setUint32(list, first);
    memory.setUint32(list + 4, second);
    const into = started ? q : t;
    k.fq_gather(into, list, 0);
    k.fq_gather_signed(into + packBytes, list, memory.cellBytes);
    if (started) k.j1_add_affine(t, q, scratch);
    else memory.copy(t + 2 * packBytes, memory.one, 1);
    started = true;
  };
  for (let round = bases.spacing - 1; round >= 0; round--) {
    if (started) for (let bit = 0; bit < DIGIT_BITS; bit++) k.j1_double(t, scratch);
    for (const { base, digits: d } of recoded) {
      const entry = (j: number): number => reference(base, j, d[j * bases.spacing + round] as number);
      for (let j = 0; j < tables; j += 2) add(entry(j), entry(j + 1));
    }
  }
  for (let i = 0; i < ones.length; i += 2)
    add(reference(ones[i] as number, 0, 1), reference(ones[i + 1] as number, 0, 1));
  if (!started) return false;
  for (let i = 0; i < JACOBIAN_PACKS; i++) k.j1_swap(swapped + i * packBytes, t + i * packBytes);
  k.j1_add(t, swapped, scratch);
  return true;
}

/**
 * Returns 64 odd signed base-16 digits for the scalar `s`, least significant first. If `s` is even, the group order is
 * added to `s` first. `words` is the address of 32 bytes of scratch space.
 */
function oddDigits(memory: LaneMemory, words: number, s: bigint): Int8Array {
  memory.putWords(words, s % 2n === 0n ? s + R : s);
  const digits = new Int8Array(DIGITS);
  for (let j = 0; j < DIGITS - 1; j++) {
    const bits = memory.getUint16(words + (j >> 1)) >> (4 * (j % 2));
    digits[j] = ((bits & 31) | 1) - 16;
  }
  digits[DIGITS - 1] = (memory.getUint16(words + 30) >> 12) | 1;
  return digits;
}
