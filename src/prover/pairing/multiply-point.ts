/**
 * Variable-base scalar multiplication in G1 and G2, for blinding proofs and for subgroup checks.
 *
 * The kernels' addition formulas give Z = 0 for equal or opposite operands. In that case, the BigInt reference
 * implementation computes the result. A point that is not on its curve gives a meaningless result, but no error.
 */

import {
  Fq,
  Fq2,
  type Fq2Element,
  FROBENIUS_GAMMA,
  G1,
  type G1Point,
  G2,
  type G2Point,
  twistFrobenius,
} from '../bn254/core.ts';
import { type Kernels, WORDS_BYTES } from '../kernels/core.ts';
import { JACOBIAN_PACKS } from './fixed-bases.ts';
import { BumpAllocator, LaneMemory } from './lane-memory.ts';
import { CUBE_ROOT } from './prepared-key.ts';
import { windowForm } from './signed-digits.ts';
import { HALF_BITS, splitForG1 } from './split-scalars.ts';

/** A digit in G1 is odd and stands for four bits, so it needs the multiples P, 3P, ..., 15P. */
const G1_DIGIT_BITS = 4;
const G1_MULTIPLES = 8;
/** Widths of the non-adjacent form in G2. A width of w needs 2^(w - 2) odd multiples. */
const WIDTH_MIN = 4;
const WIDTH_MAX = 7;
const MULTIPLES_MAX = 2 ** (WIDTH_MAX - 2);
/** Maximum number of parts of a scalar in G2. */
const PARTS = 4;
const WORK_PACKS = 6;
const G2_TABLE_PACKS = PARTS * MULTIPLES_MAX * JACOBIAN_PACKS;
/** The tables and the prefix products, and room for the few single points and temporaries. */
const SCRATCH_PACKS = 2 * G2_TABLE_PACKS + (JACOBIAN_PACKS + 2) * G1_MULTIPLES + MULTIPLES_MAX + 24;

/** Returns the size in bytes of the scratch space of a `PointMultiplier`. */
export const multiplyPointBytes = ({ packBytes }: Kernels): number => SCRATCH_PACKS * packBytes;

/** The kernels for Jacobian points of one group. A pack holds a coordinate of two points in G1, or of one in G2. */
interface JacobianGroup {
  /** Address of the coordinate 1. */
  readonly one: number;
  mul(z: number, x: number, y: number): void;
  /** Inverts the coordinate at address x in place. Returns false if it is zero for any point. */
  invert(x: number): boolean;
  double(t: number, work: number): void;
  addAffine(t: number, q: number, work: number): void;
}

/** A point P of the twisted curve, with the odd multiples of P, psi(P), ..., where psi is `twistFrobenius`. */
export interface TwistTable {
  readonly point: G2Point;
  readonly width: number;
  /** Address of the multiples, or undefined if the kernels could not compute them. */
  readonly at: number | undefined;
}

/** The sum of parts[i] * psi^i(P), for the point P of a table and up to four integers. */
export type TwistTerm = readonly [table: TwistTable, parts: readonly bigint[]];

export class PointMultiplier {
  readonly #memory: LaneMemory;
  readonly #g1: JacobianGroup;
  readonly #g2: JacobianGroup;
  readonly #work: number;
  readonly #sum: number;
  readonly #operand: number;
  /** Address of the two factors by which psi multiplies the conjugated coordinates. */
  readonly #frobenius: number;
  readonly #prefixes: number;
  /** Address of a list of two references to cells. */
  readonly #list: number;
  readonly #g1Multiples: number;
  readonly #g1Cells: number;
  readonly #g2Tables: readonly [number, number];

  /**
   * `at` is the 16-byte-aligned address of `multiplyPointBytes` bytes of scratch space. The caller must wipe that memory
   * afterwards if a scalar or a point is secret.
   */
  constructor(kernels: Kernels, at: number) {
    const memory = new LaneMemory(kernels, at);
    const { exports: k, packBytes } = memory;
    memory.requireUpTo(at + multiplyPointBytes(kernels));
    const allocator = new BumpAllocator(at + 2 * WORDS_BYTES, packBytes);
    const work = allocator.packs(WORK_PACKS);
    const norm = allocator.packs(1);
    const one = allocator.packs(1);
    this.#memory = memory;
    this.#work = work;
    this.#sum = allocator.packs(JACOBIAN_PACKS);
    this.#operand = allocator.packs(JACOBIAN_PACKS);
    this.#frobenius = allocator.packs(2);
    this.#prefixes = allocator.packs(MULTIPLES_MAX + 1);
    this.#list = allocator.packs(1);
    this.#g1Multiples = allocator.packs(JACOBIAN_PACKS * G1_MULTIPLES);
    this.#g1Cells = allocator.packs(2 * G1_MULTIPLES);
    this.#g2Tables = [allocator.packs(G2_TABLE_PACKS), allocator.packs(G2_TABLE_PACKS)];
    memory.putFq2(one, Fq2.one);
    memory.putFq2(this.#frobenius, FROBENIUS_GAMMA[2] as Fq2Element);
    memory.putFq2(this.#frobenius + packBytes, FROBENIUS_GAMMA[3] as Fq2Element);

    const invertLanes = (x: number): boolean => k.fq_inverse_all(x, x, work) === 0;
    const invertFq2 = (x: number): boolean => {
      k.f2_norm(norm, x);
      const isInvertible = invertLanes(norm);
      k.f2_conjugate(x, x);
      k.j1_redmul(x, x, norm);
      return isInvertible;
    };
    this.#g1 = {
      one: memory.one,
      mul: k.j1_redmul,
      invert: invertLanes,
      double: k.j1_double,
      addAffine: k.j1_add_affine,
    };
    this.#g2 = { one, mul: k.f2_mul, invert: invertFq2, double: k.j2_double, addAffine: k.j2_add_affine };
  }

  /**
   * Returns first * point and second * point in G1, for canonical Fr elements. Each SIMD lane computes one product from
   * the two halves of its scalar. No digit is zero, so both lanes always have a point to add.
   */
  multiplyG1(point: G1Point, first: bigint, second: bigint): readonly [G1Point, G1Point] {
    if (point === null) return [null, null];
    const memory = this.#memory;
    const isComputed = this.#writeG1Cells(point) && this.#sumG1Cells(splitForG1(first), splitForG1(second));
    if (!isComputed) return [G1.multiply(point, first), G1.multiply(point, second)];
    const x = memory.getFq2(this.#sum);
    const y = memory.getFq2(this.#sum + memory.packBytes);
    return [
      { x: x.c0, y: y.c0 },
      { x: x.c1, y: y.c1 },
    ];
  }

  /**
   * Computes the table of any point of the twisted curve. It replaces the previous table in the same `slot`. `uses` is the
   * number of terms that will have the table, and decides its size.
   */
  tableOf(point: G2Point, slot: 0 | 1, uses = 1): TwistTable {
    const memory = this.#memory;
    const { exports: k, packBytes } = memory;
    // A table of twice the size pays from about three times as many uses.
    const width = Math.min(WIDTH_MAX, WIDTH_MIN + Math.floor(Math.log(uses) / Math.log(3)));
    if (point === null) return { point, width, at: undefined };
    const at = this.#g2Tables[slot];
    const multiples = 2 ** (width - 2);
    memory.putFq2(at, point.x);
    memory.putFq2(at + packBytes, point.y);
    if (!this.#writeOddMultiples(this.#g2, at, multiples)) return { point, width, at: undefined };
    for (let i = multiples; i < PARTS * multiples; i++) {
      for (let offset = 0; offset <= packBytes; offset += packBytes) {
        const image = this.#pointAt(at, i) + offset;
        k.f2_conjugate(image, this.#pointAt(at, i - multiples) + offset);
        k.f2_mul(image, image, this.#frobenius + offset);
      }
    }
    return { point, width, at };
  }

  /** Returns the sum of the terms, whose parts all share their doublings (Straus's method). It is exact outside G2 too. */
  sumOnTwist(...terms: readonly TwistTerm[]): G2Point {
    const memory = this.#memory;
    const isComputed = terms.every(([table]) => table.at !== undefined) && this.#sumTables(terms);
    if (!isComputed) return terms.map(referenceValue).reduce(G2.add, null);
    return { x: memory.getFq2(this.#sum), y: memory.getFq2(this.#sum + memory.packBytes) };
  }

  #pointAt(points: number, index: number): number {
    return points + index * JACOBIAN_PACKS * this.#memory.packBytes;
  }

  /** Stores the odd multiples of `point` (half 0) and of its image under the endomorphism (half 1) as cells. */
  #writeG1Cells({ x, y }: NonNullable<G1Point>): boolean {
    const memory = this.#memory;
    const { exports: k, packBytes, cellBytes } = memory;
    memory.putFq2(this.#g1Multiples, { c0: x, c1: Fq.mul(x, CUBE_ROOT) });
    memory.putFq(this.#g1Multiples + packBytes, y);
    if (!this.#writeOddMultiples(this.#g1, this.#g1Multiples, G1_MULTIPLES)) return false;
    for (let i = 0; i < G1_MULTIPLES; i++) {
      const multiple = this.#pointAt(this.#g1Multiples, i);
      memory.setUint32(this.#list, this.#g1Reference(0, 2 * i + 1));
      memory.setUint32(this.#list + 4, this.#g1Reference(1, 2 * i + 1));
      k.fq_scatter(this.#list, 0, multiple);
      k.fq_scatter(this.#list, cellBytes, multiple + packBytes);
    }
    return true;
  }

  /** Returns the signed reference to the cells of an odd multiple. */
  #g1Reference(half: number, digit: number): number {
    const index = half * G1_MULTIPLES + (Math.abs(digit) >> 1);
    return ((this.#g1Cells + 2 * index * this.#memory.cellBytes) >>> 4) | (digit < 0 ? 1 << 31 : 0);
  }

  /** Computes the affine product for the halves of each lane. Returns false if the formulas failed. */
  #sumG1Cells(firstHalves: readonly bigint[], secondHalves: readonly bigint[]): boolean {
    const memory = this.#memory;
    const { exports: k, packBytes, cellBytes } = memory;
    const sum = this.#sum;
    const first = oddDigits(firstHalves);
    const second = oddDigits(secondHalves);
    const places = HALF_BITS / G1_DIGIT_BITS;
    for (let place = 0; place < places; place++) {
      if (place > 0) for (let bit = 0; bit < G1_DIGIT_BITS; bit++) k.j1_double(sum, this.#work);
      for (let half = 0; half < 2; half++) {
        const isFirst = place === 0 && half === 0;
        const into = isFirst ? sum : this.#operand;
        memory.setUint32(this.#list, this.#g1Reference(half, first[half * places + place] as number));
        memory.setUint32(this.#list + 4, this.#g1Reference(half, second[half * places + place] as number));
        k.fq_gather(into, this.#list, 0);
        k.fq_gather_signed(into + packBytes, this.#list, cellBytes);
        if (isFirst) memory.copy(sum + 2 * packBytes, memory.one, 1);
        else k.j1_add_affine(sum, into, this.#work);
      }
    }
    return this.#normalize(this.#g1, sum, 1);
  }

  /** Computes the affine sum of terms whose tables are in memory. Returns false if the formulas failed. */
  #sumTables(terms: readonly TwistTerm[]): boolean {
    const memory = this.#memory;
    const { exports: k, packBytes } = memory;
    const sum = this.#sum;
    const rows: { readonly multiples: number; readonly digits: readonly number[] }[] = [];
    for (const [{ at, width }, parts] of terms) {
      parts.forEach((part, i) => {
        rows.push({ multiples: this.#pointAt(at as number, i << (width - 2)), digits: windowForm(part, width) });
      });
    }
    let isStarted = false;
    for (let bit = Math.max(...rows.map(({ digits }) => digits.length)) - 1; bit >= 0; bit--) {
      if (isStarted) k.j2_double(sum, this.#work);
      for (const { multiples, digits } of rows) {
        const digit = bit < digits.length ? (digits[bit] as number) : 0;
        if (digit === 0) continue;
        const x = this.#pointAt(multiples, Math.abs(digit) >> 1);
        const y = x + packBytes;
        // Negating the entry twice is faster than copying it.
        if (digit < 0) k.f2_neg(y, y);
        if (isStarted) k.j2_add_affine(sum, x, this.#work);
        else this.#copyAffine(this.#g2, sum, x);
        if (digit < 0) k.f2_neg(y, y);
        isStarted = true;
      }
    }
    return isStarted && this.#normalize(this.#g2, sum, 1);
  }

  #copyAffine(group: JacobianGroup, jacobian: number, affine: number): void {
    this.#memory.copy(jacobian, affine, 2);
    this.#memory.copy(jacobian + 2 * this.#memory.packBytes, group.one, 1);
  }

  /** Extends the affine point P at address `at` to the affine P, 3P, 5P, ... Returns false if the formulas failed. */
  #writeOddMultiples(group: JacobianGroup, at: number, count: number): boolean {
    const twice = this.#operand;
    this.#copyAffine(group, twice, at);
    this.#memory.copy(at, twice, JACOBIAN_PACKS);
    group.double(twice, this.#work);
    if (!this.#normalize(group, twice, 1)) return false;
    for (let i = 1; i < count; i++) {
      this.#memory.copy(this.#pointAt(at, i), this.#pointAt(at, i - 1), JACOBIAN_PACKS);
      group.addAffine(this.#pointAt(at, i), twice, this.#work);
    }
    return this.#normalize(group, this.#pointAt(at, 1), count - 1);
  }

  /** Makes X and Y of `count` Jacobian points affine, with one inversion. Returns false if any Z is zero. */
  #normalize({ one, mul, invert }: JacobianGroup, at: number, count: number): boolean {
    const { packBytes } = this.#memory;
    const prefix = (i: number): number => (i === 0 ? one : this.#prefixes + i * packBytes);
    for (let i = 0; i < count; i++) mul(prefix(i + 1), prefix(i), this.#pointAt(at, i) + 2 * packBytes);
    const total = prefix(count);
    if (!invert(total)) return false;
    const inverse = this.#work;
    const power = this.#work + packBytes;
    for (let i = count - 1; i >= 0; i--) {
      const x = this.#pointAt(at, i);
      mul(inverse, total, prefix(i));
      mul(total, total, x + 2 * packBytes);
      mul(power, inverse, inverse);
      mul(x, x, power);
      mul(power, power, inverse);
      mul(x + packBytes, x + packBytes, power);
    }
    return true;
  }
}

const HALF_MAX = (1n << BigInt(HALF_BITS)) - 1n;

/**
 * Returns the odd base-16 digits in [-15, 15] of each odd half in turn, most significant first. If (half + HALF_MAX) / 2 has the
 * digits n_j, then the half has the digits 2 n_j - 15.
 */
function oddDigits(halves: readonly bigint[]): number[] {
  const digits: number[] = [];
  for (const half of halves) {
    const text = ((half + HALF_MAX) >> 1n).toString(16).padStart(HALF_BITS / G1_DIGIT_BITS, '0');
    for (let i = 0; i < text.length; i++) {
      const code = text.charCodeAt(i);
      // The codes of the letters a to f have bit 6 set, and end in 1 to 6.
      digits.push(2 * ((code & 15) + 9 * (code >> 6)) - 15);
    }
  }
  return digits;
}

function referenceValue([{ point }, parts]: TwistTerm): G2Point {
  const times = (part: bigint): G2Point => (part < 0n ? G2.neg(times(-part)) : G2.multiply(point, part));
  return parts.reduceRight<G2Point>((sum, part) => G2.add(twistFrobenius(sum), times(part)), null);
}

/** Returns scalar * point for any point of the twisted curve and any integer. `at` is as for a `PointMultiplier`. */
export function multiplyOnTwist(kernels: Kernels, point: G2Point, scalar: bigint, at: number): G2Point {
  const multiplier = new PointMultiplier(kernels, at);
  return multiplier.sumOnTwist([multiplier.tableOf(point, 0), [scalar]]);
}
