/**
 * Chooses the window width and table size for a fixed-base Pippenger MSM.
 *
 * Each scalar is split into windows of `width` bits, and the windows are divided among `passes` passes. All windows of
 * a pass share one set of buckets. For each point P, the table stores the multiples 2^(width * passes * j) * P for j
 * below `stored`. If the table has a multiple for every window, the MSM needs a single pass and no point doublings.
 * Smaller tables need more passes, whose results are combined at the end.
 */
import { COORDINATE_PRODUCTS, type GroupName, PRODUCTS, partsOf } from '../wgsl/curve.ts';

/** Number of bits that the windows must cover: the 253 of a magnitude up to r / 2, and the carry from signed digits. */
const SCALAR_BITS = 254;
const WIDTH_MIN = 2;
/** Wider windows would save a tenth of the additions of the largest keys, but one workgroup scans all buckets of a proof. */
const WIDTH_MAX = 17;
export const ENTRY_BYTES = 4;
/** Maximum number of bucket entries that one thread accumulates. */
export const SLICE_MAX = 64;

const ELEMENT_BYTES = 32;
export const affineBytes = (group: GroupName): number => 2 * partsOf(group) * ELEMENT_BYTES;
/** Returns the size in bytes of a point in XYZZ coordinates (see ../wgsl/curve.ts). */
export const pointBytes = (group: GroupName): number => 2 * affineBytes(group);

export interface TablePlan {
  readonly group: GroupName;
  readonly points: number;
  /** Window width in bits. */
  readonly width: number;
  /** Number of windows per scalar. */
  readonly windows: number;
  readonly passes: number;
  /** Number of stored multiples per point. */
  readonly stored: number;
  /** Number of buckets per pass. */
  readonly buckets: number;
}

export interface TableLimits {
  /** Maximum size in bytes of one storage buffer binding. */
  readonly bindingBytesMax: number;
  readonly tableBytesMax: number;
  /** Maximum size in bytes of one scratch buffer, which is at most `bindingBytesMax`. */
  readonly workBytesMax: number;
}

export const tableBytes = ({ group, points, stored }: TablePlan): number => points * stored * affineBytes(group);

/** Estimates the number of base field multiplications in one MSM whose scalars have no zero digits. */
function productsOf({ group, points, windows, passes, buckets }: TablePlan): number {
  const additions = points * windows * PRODUCTS.mixedAddition + 2 * passes * buckets * PRODUCTS.addition;
  return additions * COORDINATE_PRODUCTS[group];
}

/**
 * Estimates the size in bytes of the largest scratch buffer for one MSM, which holds either the sorted bucket entries
 * or the buckets, with less than as much again for their reduction, and the parts.
 */
const workBytes = ({ group, points, windows, passes, buckets }: TablePlan): number =>
  Math.max(points * windows * ENTRY_BYTES, (2 * passes * buckets + (points * windows) / SLICE_MAX) * pointBytes(group));

/**
 * Returns the maximum number of points per table. The points must fit in one buffer of `bufferBytes` bytes, and
 * their bucket entries must fit in a second buffer of that size. The calculation assumes 20 entries per point (13-bit
 * windows).
 */
export const pointsMax = (group: GroupName, bufferBytes: number): number =>
  Math.floor(bufferBytes / Math.max(affineBytes(group), 20 * ENTRY_BYTES));

/**
 * Among the plans that fit the limits, returns the plan with the fewest multiplications. Throws a `RangeError` if no
 * plan fits. A plan that stores only the points themselves may exceed `tableBytesMax`.
 */
export function planTable(group: GroupName, points: number, limits: TableLimits): TablePlan {
  const plans: TablePlan[] = [];
  for (let width = WIDTH_MIN; width <= WIDTH_MAX; width++) {
    const windows = Math.ceil(SCALAR_BITS / width);
    for (let passes = 1; passes <= windows; passes++) {
      const plan = {
        group,
        points,
        width,
        windows,
        passes,
        stored: Math.ceil(windows / passes),
        buckets: 2 ** (width - 1),
      };
      const bytes = tableBytes(plan);
      const fits =
        bytes <= limits.bindingBytesMax &&
        workBytes(plan) <= limits.workBytesMax &&
        (plan.stored === 1 || bytes <= limits.tableBytesMax);
      if (fits) plans.push(plan);
    }
  }
  const [first, ...others] = plans;
  if (first === undefined)
    throw new RangeError(
      `an MSM of ${points} points needs a GPU buffer that exceeds the limit of ${limits.workBytesMax} bytes`,
    );
  return others.reduce((best, plan) => (productsOf(plan) < productsOf(best) ? plan : best), first);
}
