/**
 * Multiplies a batch of points by one scalar each, with the method of Gallant, Lambert and Vanstone (GLV, CRYPTO 2001).
 *
 * Multiplying the x coordinate of a point by a cube root of unity in Fq multiplies the point by a cube root of unity
 * lambda in Fr. A scalar k is split into k1 + k2 * lambda with halves of 127 bits, which share their doublings. With
 * signed digits of four bits, a product takes 124 doublings and about 67 additions. All points advance together, so
 * each step is one batch with a shared inversion.
 *
 * A scalar may be secret, so its halves and digits stay in kernel memory, which the caller must wipe, and never become
 * BigInts. The computation is not constant-time: the digits select table entries, and zero digits are skipped.
 */
import { R } from '../../../common/core/index.ts';
import { BN_X, Fq, Fr, G1 } from '../../bn254/index.ts';
import { BATCH, type Kernels } from '../../kernels/index.ts';
import type { GroupName } from '../../msm/groups.ts';
import { PointSlots, pointSlotsBytes } from './point-slots.ts';

// A short basis (A1, B1), (A2, B2) of the pairs (a, b) with a + b * lambda = 0 in Fr. Its determinant is r.
const A1 = 2n * BN_X + 1n;
const B1 = -(6n * BN_X * BN_X + 2n * BN_X);
const A2 = A1 - B1;
const B2 = A1;

let cubeRoot: bigint | undefined;
/** Returns the factor of x that multiplies a point of `group` by lambda. */
function endomorphism(group: GroupName): bigint {
  // The generator of G1 has x = 1.
  cubeRoot ??= G1.multiply(G1.generator, Fr.mul(A1, Fr.inverse(-B1)))?.x as bigint;
  return group === 'g1' ? cubeRoot : Fq.square(cubeRoot);
}

/** Splits an integer into 16-bit limbs, least significant first. The limbs of a negative integer are all negated. */
const limbsOf = (value: bigint): Int32Array =>
  value < 0n
    ? limbsOf(-value).map((limb) => -limb)
    : Int32Array.from({ length: Math.ceil(value.toString(2).length / 16) }, (_, i) =>
        Number(BigInt.asUintN(16, value >> BigInt(16 * i))),
      );

const SCALAR_LIMBS = 16;
const HALF_LIMBS = 8;
const PRODUCT_LIMBS = 32;
/** The coordinates of (k, 0) in the basis are k times these values, divided by 2^256. */
const QUOTIENTS = [B2, -B1].map((b) => limbsOf(((b << 256n) + R / 2n) / R));
/** For each half, the components of the two negated basis vectors. */
const NEGATED_BASIS = [
  [limbsOf(-A1), limbsOf(-A2)],
  [limbsOf(-B1), limbsOf(-B2)],
] as const;

/** Number of table entries per point and half: one for each magnitude of a digit. */
const TABLE = 8;
const DIGITS = 32;
/** Number of slots that `VariableBase` reserves: the products, and the tables of the two halves. */
export const VARIABLE_BASE_SLOTS = (1 + 2 * TABLE) * BATCH;
const SPLIT_BYTES = 8 * PRODUCT_LIMBS + 64 + 2 * SCALAR_LIMBS * BATCH;
const PRODUCTS = Uint32Array.from({ length: BATCH }, (_, i) => i);

export const variableBaseBytes = (kernels: Kernels, group: GroupName, spareSlots: number): number =>
  SPLIT_BYTES + pointSlotsBytes(kernels, group, VARIABLE_BASE_SLOTS + spareSlots);

export class VariableBase {
  /** The first BATCH slots hold the points to multiply. The slots from VARIABLE_BASE_SLOTS on belong to the caller. */
  readonly slots: PointSlots;
  /** The limbs of a sum of products, before their carries are propagated. */
  readonly #columns: Float64Array;
  /** The rounded coordinates of a scalar in the basis. */
  readonly #rounded: readonly Uint16Array[];
  /** For each scalar, the two halves. Each half is increased by 0x88...8, so that a digit is its four bits minus 8. */
  readonly #halves: Uint16Array;

  /** `at` is the 64-byte-aligned address of `variableBaseBytes` bytes. */
  constructor(kernels: Kernels, group: GroupName, spareSlots: number, at: number) {
    const { buffer } = kernels.memory;
    const roundedAt = at + 8 * PRODUCT_LIMBS;
    this.#columns = new Float64Array(buffer, at, PRODUCT_LIMBS);
    this.#rounded = [0, 32].map((offset) => new Uint16Array(buffer, roundedAt + offset, HALF_LIMBS));
    this.#halves = new Uint16Array(buffer, roundedAt + 64, SCALAR_LIMBS * BATCH);
    this.slots = new PointSlots(kernels, group, VARIABLE_BASE_SLOTS + spareSlots, at + SPLIT_BYTES);
  }

  /**
   * Multiplies the points in the first `count` slots (at most BATCH) in place. The points must have order r. `scalars`
   * holds canonical 32-byte little-endian scalars: one for each point, or one for all points.
   */
  multiply(count: number, scalars: Uint8Array): void {
    const { slots } = this;
    const halves = this.#halves;
    const limbs = new Uint16Array(scalars.buffer, scalars.byteOffset, scalars.length / 2);
    for (let at = 0; at < limbs.length; at += SCALAR_LIMBS) this.#split(limbs.subarray(at, at + SCALAR_LIMBS), at);
    const stride = limbs.length === SCALAR_LIMBS ? 0 : SCALAR_LIMBS;

    const products = PRODUCTS.subarray(0, count);
    for (let digit = 1; digit <= TABLE; digit++) {
      const entries = digit * BATCH;
      slots.copyRange(entries, entries - BATCH, count);
      if (digit === 2) slots.doubleEach(products.map((i) => entries + i));
      else if (digit > 2) slots.addRange(entries, 0, count);
      slots.copyRange(entries + TABLE * BATCH, entries, count);
      slots.scaleX(entries + TABLE * BATCH, count, endomorphism(slots.group));
    }
    slots.clear(0, count);
    for (let place = DIGITS - 1; place >= 0; place--) {
      slots.doubleEach(products, 4);
      for (let half = 0; half < 2; half++) {
        for (let i = 0, limb = half * HALF_LIMBS + (place >> 2); i < count; i++, limb += stride) {
          const digit = (((halves[limb] as number) >> (4 * (place & 3))) & 15) - 8;
          if (digit !== 0) slots.accumulate(i, (half * TABLE + Math.abs(digit)) * BATCH + i, digit < 0);
        }
        slots.flush();
      }
    }
  }

  /**
   * Writes the halves of a scalar k to `#halves` from index `to` on. They are (k, 0) minus a nearby lattice point. Each
   * rounded coordinate is off by at most 5/8, so a half is below 0.28 * 2^128 in magnitude, and fits in its digits.
   */
  #split(k: Uint16Array, to: number): void {
    const columns = this.#columns;
    for (let i = 0; i < 2; i++) {
      columns.fill(0)[SCALAR_LIMBS - 1] = 0x8000;
      this.#multiplyAdd(k, QUOTIENTS[i] as Int32Array);
      this.#carry(SCALAR_LIMBS, this.#rounded[i] as Uint16Array, 0);
    }
    for (let half = 0; half < 2; half++) {
      columns.fill(0);
      for (let i = 0; i < HALF_LIMBS; i++) columns[i] = 0x8888 + (half === 0 ? (k[i] as number) : 0);
      for (let i = 0; i < 2; i++)
        this.#multiplyAdd(this.#rounded[i] as Uint16Array, NEGATED_BASIS[half]?.[i] as Int32Array);
      this.#carry(0, this.#halves, to + half * HALF_LIMBS);
    }
  }

  #multiplyAdd(a: Uint16Array, b: Int32Array): void {
    const columns = this.#columns;
    for (let i = 0; i < a.length; i++) {
      for (let j = 0; j < b.length; j++) (columns[i + j] as number) += (a[i] as number) * (b[j] as number);
    }
  }

  /** Propagates the carries of the columns, and writes HALF_LIMBS limbs from limb `first` on to `target[to]` onwards. */
  #carry(first: number, target: Uint16Array, to: number): void {
    for (let i = 0, carry = 0; i < first + HALF_LIMBS; i++) {
      const sum = (this.#columns[i] as number) + carry;
      carry = Math.floor(sum / 0x1_0000);
      if (i >= first) target[to + i - first] = sum - carry * 0x1_0000;
    }
  }
}
