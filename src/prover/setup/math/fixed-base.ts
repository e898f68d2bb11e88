/**
 * Windowed fixed-base multiplication of a group generator, which computes the points of a new key.
 *
 * For the generator G and window width c, the table holds d * 2^(c * j) * G for every window j and d = 1 .. 2^(c - 1);
 * signed digits (msm/recode.ts) halve the table's size. A multiplication takes one addition per window and no
 * doublings. All scalars of a call are processed one window at a time, so each window is one batch of additions with a
 * shared inversion. Each batch reads only a cache-sized part of the table.
 *
 * The two points of an addition are never equal or opposite, although SlotBatch can handle both cases. The reason is
 * that, in absolute value, the digits below window j represent less than 2^(c * j), and the whole recoded scalar is at
 * most half the group order.
 *
 * The table is public, but scalars, digits and partial sums are secret. The caller must wipe the memory.
 */
import { invariant } from '../../../common/core/index.ts';
import { G1, type G1Point, G2, type G2Point } from '../../bn254/index.ts';
import { BATCH, type Kernels, RECODED_WORDS, WORDS_BYTES } from '../../kernels/index.ts';
import { align, GROUPS, type GroupName, NEGATIVE, pointBytes } from '../../msm/groups.ts';
import { RecodedScalars, recodedScalarsBytes, SCALAR_BITS } from '../../msm/recode.ts';
import { SlotBatch, slotBatchBytes } from '../../msm/slot-batch.ts';
import { writeWords } from '../../polynomials/kernel-memory.ts';
import { PointSlots, pointSlotsBytes } from './point-slots.ts';

/** Maximum number of scalars per `multiplyFixedBase` call, equal to the number of additions that share an inversion. */
export const SLICE_PRODUCTS_MAX = BATCH;

/** Minimum window width in bits. Narrower signed digits cannot represent scalars up to half the group order. */
const WINDOW_BITS_MIN = 3;
/** Maximum window width in bits, chosen so that the G1 table entries for one window fit in a typical L2 cache. */
const WINDOW_BITS_MAX = 14;

export interface FixedBaseShape {
  readonly group: GroupName;
  readonly windowBits: number;
  readonly windows: number;
}

/** A fixed-base table in kernel memory. The descriptor is plain data and can be posted to threads. */
export interface FixedBaseTable extends FixedBaseShape {
  /** Address of the array of points. The point for digit d of window j is at index j * 2^(windowBits - 1) + d - 1. */
  readonly at: number;
}

/**
 * Chooses the window width that minimizes the total number of point additions needed to build the table and then
 * multiply the generator by `products` scalars.
 */
export function planFixedBase(group: GroupName, products: number): FixedBaseShape {
  const shapeOf = (windowBits: number): FixedBaseShape => ({
    group,
    windowBits,
    windows: Math.ceil(SCALAR_BITS / windowBits),
  });
  const cost = (shape: FixedBaseShape): number => shape.windows * (products + digitsOf(shape));
  let best = shapeOf(WINDOW_BITS_MIN);
  for (let windowBits = WINDOW_BITS_MIN + 1; windowBits <= WINDOW_BITS_MAX; windowBits++) {
    if (cost(shapeOf(windowBits)) < cost(best)) best = shapeOf(windowBits);
  }
  return best;
}

/** Returns the number of table entries per window: one for each nonzero magnitude of a signed digit. */
const digitsOf = ({ windowBits }: FixedBaseShape): number => 2 ** (windowBits - 1);
const entriesOf = (shape: FixedBaseShape): number => shape.windows * digitsOf(shape);

/** Returns the size in bytes of a table, including the scratch space for building it. */
export function fixedBaseBytes(kernels: Kernels, shape: FixedBaseShape): number {
  return stagingBytes(kernels) + slotBatchBytes(kernels, GROUPS[shape.group], entriesOf(shape));
}

/** Returns the size in bytes of the scratch space of `writePoint`: one pack, 32 bytes per lane and a reference list. */
const stagingBytes = ({ lanes, packBytes }: Kernels): number => align(packBytes) + align(lanes * WORDS_BYTES) + 64;

/**
 * Builds the generator's table at address `at`, which must be 64-byte aligned and point to `fixedBaseBytes` bytes. The
 * entries for power-of-two digits are computed in BigInt. Every other digit is 2^k + d with d < 2^k, so its entry is
 * the sum of the entries for 2^k and d. These additions are batched across all windows.
 */
export function buildFixedBase(kernels: Kernels, shape: FixedBaseShape, at: number): FixedBaseTable {
  invariant(
    at + fixedBaseBytes(kernels, shape) <= kernels.memory.buffer.byteLength,
    'the fixed-base table must fit in kernel memory',
  );
  const { group, windowBits, windows } = shape;
  const digits = digitsOf(shape);
  const slots = new SlotBatch(kernels, GROUPS[group], entriesOf(shape), at + stagingBytes(kernels));
  const slot = (window: number, digit: number): number => window * digits + digit - 1;

  const powers = powersOfTwo(group, windows * windowBits);
  const bytes = pointBytes(GROUPS[group], kernels.cellBytes);
  const entriesAt = slots.reference(0) * 16;
  for (let window = 0; window < windows; window++) {
    for (let bit = 0; bit < windowBits; bit++) {
      const coordinates = powers[window * windowBits + bit] as readonly bigint[];
      writePoint(kernels, coordinates, entriesAt + slot(window, 2 ** bit) * bytes, at);
    }
  }
  for (let power = 2; power < digits; power *= 2) {
    for (let window = 0; window < windows; window++) {
      for (let digit = 1; digit < power; digit++) {
        const sum = slot(window, power + digit);
        slots.copy(sum, slots.reference(slot(window, digit)));
        slots.add(sum, slots.reference(slot(window, power)));
        if (slots.adds === BATCH) slots.flush();
      }
    }
    slots.flush();
  }
  return { ...shape, at: entriesAt };
}

/**
 * Returns 2^i times the generator of `group`, for 0 <= i < count. Each point is a list of the Fq components of its
 * affine x coordinate, followed by those of y.
 */
function powersOfTwo(group: GroupName, count: number): (readonly bigint[])[] {
  const doublings = <P>(start: P, double: (point: P) => P): P[] => {
    const points: P[] = [];
    for (let point = start; points.length < count; point = double(point)) points.push(point);
    return points;
  };
  if (group === 'g1') {
    const jacobians = doublings(G1.toJacobian(G1.generator), G1.doubleJacobian);
    return G1.toAffineBatch(jacobians).map((point) => {
      const { x, y } = point as NonNullable<G1Point>;
      return [x, y];
    });
  }
  const jacobians = doublings(G2.toJacobian(G2.generator), G2.doubleJacobian);
  return G2.toAffineBatch(jacobians).map((point) => {
    const { x, y } = point as NonNullable<G2Point>;
    return [x.c0, x.c1, y.c0, y.c1];
  });
}

/**
 * Writes a point's coordinates at address `at` in the kernels' representation. `staging` is the address of scratch
 * space, whose size is given by `stagingBytes`.
 */
function writePoint(kernels: Kernels, coordinates: readonly bigint[], at: number, staging: number): void {
  const { exports: kernel, cellBytes, lanes, packBytes, memory } = kernels;
  const words = staging + align(packBytes);
  const list = words + align(lanes * WORDS_BYTES);
  new Uint32Array(memory.buffer, list, lanes).fill(at / 16);
  coordinates.forEach((coordinate, part) => {
    writeWords(memory, words, coordinate);
    kernel.fq_read(staging, words, 0, kernels.element('fq_plain'));
    kernel.fq_scatter(list, part * cellBytes, staging);
  });
}

/** Returns the size in bytes of the scratch space that `multiplyFixedBase` needs for either group. */
export function multiplyWorkBytes(kernels: Kernels): number {
  return align(4 * BATCH) + recodedScalarsBytes(BATCH) + pointSlotsBytes(kernels, 'g2', BATCH);
}

/**
 * Multiplies the generator of the table's group by each scalar. Returns the points in zkey encoding: affine x and y in
 * little-endian Montgomery form with radix 2^256, or zeros for infinity.
 *
 * - `scalarsAt`: the address of the canonical 32-byte little-endian scalars.
 * - `count`: the number of scalars, from 1 to SLICE_PRODUCTS_MAX.
 * - `workAt`: the 64-byte-aligned address of scratch space, whose size is given by `multiplyWorkBytes`.
 */
export function multiplyFixedBase(
  kernels: Kernels,
  table: FixedBaseTable,
  scalarsAt: number,
  count: number,
  workAt: number,
): Uint8Array {
  if (count < 1 || count > SLICE_PRODUCTS_MAX)
    throw new RangeError(`the scalar count must be from 1 to ${SLICE_PRODUCTS_MAX}, got ${count}`);
  invariant(
    workAt + multiplyWorkBytes(kernels) <= kernels.memory.buffer.byteLength,
    'the scratch space for fixed-base multiplication must fit in kernel memory',
  );
  const indices = new Uint32Array(kernels.memory.buffer, workAt, count);
  for (let i = 0; i < count; i++) indices[i] = i;
  const recodedAt = workAt + align(4 * BATCH);
  const layout = { spacingBits: table.windowBits, stored: table.windows, widths: [table.windowBits] };
  const recoded = new RecodedScalars(kernels, layout, BATCH, recodedAt);
  const slots = new PointSlots(kernels, table.group, count, recodedAt + recodedScalarsBytes(BATCH));

  // A scalar's reference is its slot.
  recoded.append({ indicesAt: workAt, points: count }, scalarsAt, 0, 1);
  for (let window = 0; window < table.windows; window++) {
    addWindow(table, window, recoded, slots, pointBytes(GROUPS[table.group], kernels.cellBytes));
    slots.flush();
  }
  return slots.encode(0, count);
}

/**
 * For each recoded scalar, looks up the table point for its digit at position `window`, and
 * schedules the addition of that point to the scalar's slot. Skips zero digits. `bytes` is the size of one table point.
 */
function addWindow(
  table: FixedBaseTable,
  window: number,
  { count, words, references }: RecodedScalars,
  slots: SlotBatch,
  bytes: number,
): void {
  const { windowBits } = table;
  const half = digitsOf(table);
  const mask = 2 * half - 1;
  const bit = window * windowBits;
  const first = bit >>> 5;
  const shift = bit & 31;
  const step = bytes / 16;
  // The window's entries start at digit 1. Compute the reference (address / 16) that an entry for digit 0 would have.
  const reference = table.at / 16 + (window * half - 1) * step;
  for (let i = 0, word = first; i < count; i++, word += RECODED_WORDS) {
    const low = (words[word] as number) >>> shift;
    const high = ((words[word + 1] as number) << 1) << (31 - shift);
    const digit = ((low | high) & mask) - half;
    if (digit === 0) continue;
    const operand = digit > 0 ? reference + digit * step : (reference - digit * step) | NEGATIVE;
    const slot = references[i] as number;
    if (slots.isEmpty(slot)) slots.copy(slot, operand);
    else slots.add(slot, operand);
  }
}
