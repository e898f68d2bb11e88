/**
 * Chooses the window sizes of an MSM and computes its memory requirements.
 *
 * For each point P, a table holds the multiples 2^(spacingBits * j) * P for 0 <= j < `stored`. An MSM splits each block
 * of `spacingBits` scalar bits into `passes` digits. The digits of one pass share a set of buckets, and doublings
 * combine the passes.
 *
 * A small `spacingBits` with a single pass gives the fixed-base method (Brickell, Gordon, McCurley and Wilson 1992,
 * with Yao's buckets). Storing only P itself gives Pippenger's algorithm. The memory budget determines the trade-off
 * between the two methods. An MSM with few terms can use the same table with more passes and fewer buckets.
 */
import { BATCH, type KernelSizes, RECODED_WORDS } from '../kernels/index.ts';
import { align, GROUPS, type GroupName, pointBytes } from './groups.ts';
import { recodedScalarsBytes, SCALAR_BITS } from './recode.ts';
import { slotBatchBytes } from './slot-batch.ts';
import { QUEUE_SLOTS, slotQueueBytes } from './slot-queue.ts';

export interface TableShape {
  readonly group: GroupName;
  readonly spacingBits: number;
  readonly stored: number;
}

/** A table shape, and the number of digits into which an MSM splits each block of `spacingBits` bits. */
export interface MsmShape extends TableShape {
  readonly passes: number;
  /** Number of passes that run side by side, each with its own set of buckets. Default: 1. */
  readonly sets?: number;
}

/** Minimum window width in bits. Narrower signed digits cannot represent scalars up to half the group order. */
const WIDTH_MIN = 3;
/** Maximum window width in bits. Wider windows need so many buckets that cache misses outweigh the saved additions. */
const WIDTH_MAX = 16;
/**
 * A batch adds at most one point to each bucket, so with few buckets most additions wait in a queue, which is slower.
 * Passes with narrow windows therefore run side by side, on up to this many buckets in total.
 */
const SIDE_BY_SIDE_BUCKETS = 8 * BATCH;
/** Cost of one doubling in Horner's rule, relative to a batched addition. Each doubling needs its own inversion. */
const SINGLE_DOUBLING_COST = 30;
/** Overhead per bucket and pass, relative to a batched addition. */
const BUCKET_COST = 1;
/** Cost of examining one scalar, whatever its value, relative to a batched addition. */
export const SCAN_COST = 0.1;

/** Returns the bit widths of the digits that make up a block of `spacingBits` scalar bits, least significant first. */
export function digitWidths({ spacingBits, passes }: MsmShape): number[] {
  return Array.from(
    { length: passes },
    (_, pass) => Math.floor(((pass + 1) * spacingBits) / passes) - Math.floor((pass * spacingBits) / passes),
  );
}

/**
 * Sums `of(width)` over `digitWidths(shape)`. The digits have at most two different widths, so no loop is needed. Speed
 * matters here because planning compares thousands of shapes.
 */
function sumOverDigits({ spacingBits, passes }: MsmShape, of: (width: number) => number): number {
  const narrow = Math.floor(spacingBits / passes);
  const wider = spacingBits % passes;
  return (passes - wider) * of(narrow) + (wider === 0 ? 0 : wider * of(narrow + 1));
}

/**
 * Returns the number of buckets for signed digits of `width` bits: one per nonzero absolute value of a digit in
 * [-2^(width - 1), 2^(width - 1)).
 */
export const bucketsOf = (width: number): number => 1 << (width - 1);

/**
 * Estimates the cost, in point additions, of an MSM of `points` points with full-size scalars. The estimate allows for
 * the fact that a bucket's first point is copied instead of added, and that empty buckets are skipped. The logarithmic
 * term is an empirical correction for MSMs in which most buckets are empty.
 */
export function additionsOf(shape: MsmShape, points: number): number {
  const digits = points * shape.stored;
  const additions = sumOverDigits(shape, (width) => {
    const buckets = bucketsOf(width);
    const occupied = buckets * (1 - Math.exp(-digits / buckets));
    return digits + (occupied > 0 ? occupied * (1 + 0.4 * Math.log2(buckets / occupied)) : 0);
  });
  return additions + shape.spacingBits * SINGLE_DOUBLING_COST;
}

/** Returns the size in bytes of a table's points and their precomputed multiples, without the scalar indices. */
export function tableBytes(kernels: KernelSizes, shape: TableShape, points: number): number {
  return align(points * shape.stored * pointBytes(GROUPS[shape.group], kernels.cellBytes));
}

/** Returns the shape of a table that stores only the points themselves. */
export const plainShape = (group: GroupName): TableShape => ({ group, spacingBits: SCALAR_BITS, stored: 1 });

/** Returns a table's description with the plain shape, to plan an MSM that ignores the table's precomputed multiples. */
export const withoutMultiples = <Table extends TableShape>(table: Table): Table => ({
  ...table,
  ...plainShape(table.group),
});

/**
 * Returns the widest window allowed for a table of `points` entries. The limit reduces the memory that a small table
 * needs for buckets.
 */
const widthMaxOf = (points: number): number => Math.min(WIDTH_MAX, Math.ceil(Math.log2(points + 1) / 2) + 8);

/** Returns the estimate of `additionsOf` plus the cost of initializing the buckets and of their cache misses. */
const costOf = (shape: MsmShape, points: number): number =>
  additionsOf(shape, points) + BUCKET_COST * sumOverDigits(shape, bucketsOf);

/** Chooses the cheapest number of passes over `table` for an MSM with about `scalars` full-size scalars. */
export function planMsm(table: TableShape & { readonly points: number }, scalars: number): MsmShape {
  const { group, spacingBits, stored } = table;
  let best: MsmShape | undefined;
  let bestCost = Number.POSITIVE_INFINITY;
  for (let passes = Math.ceil(spacingBits / widthMaxOf(table.points)); passes * WIDTH_MIN <= spacingBits; passes++) {
    const shape = { group, spacingBits, stored, passes };
    const cost = costOf(shape, scalars);
    if (cost < bestCost) {
      best = shape;
      bestCost = cost;
    }
  }
  if (best === undefined)
    throw new RangeError(`the MSM table spacing must be at least ${WIDTH_MIN} bits, got ${spacingBits}`);
  const bucketsMax = Math.min(SIDE_BY_SIDE_BUCKETS, bucketsOf(widthMaxOf(table.points)));
  const sets = Math.floor(bucketsMax / bucketsOf(Math.ceil(spacingBits / best.passes)));
  return { sets: Math.max(1, Math.min(sets, best.passes)), ...best };
}

/** Returns the `costOf` the MSM that `planMsm` chooses. */
export const plannedCost = (table: TableShape & { readonly points: number }, scalars: number): number =>
  costOf(planMsm(table, scalars), scalars);

/**
 * Chooses the shape with the lowest estimated MSM cost for a table of `points` entries that fits in `budgetBytes`. If
 * no precomputed multiples fit, the shape stores only the points themselves, even if the points exceed the budget.
 */
export function planTable(kernels: KernelSizes, group: GroupName, points: number, budgetBytes: number): MsmShape {
  let best = planMsm({ ...plainShape(group), points }, points);
  for (let spacingBits = WIDTH_MIN; spacingBits < SCALAR_BITS; spacingBits++) {
    const table = { group, spacingBits, stored: Math.ceil(SCALAR_BITS / spacingBits), points };
    if (spacingBits * table.stored > 32 * RECODED_WORDS || tableBytes(kernels, table, points) > budgetBytes) continue;
    const shape = planMsm(table, points);
    if (costOf(shape, points) < costOf(best, points)) best = shape;
  }
  return best;
}

/**
 * Returns a shape with at least as many buckets as any shape that `planMsm` chooses for a table of `points` entries.
 */
export const widestShape = (group: GroupName, points: number): MsmShape => ({
  group,
  spacingBits: widthMaxOf(points),
  stored: 1,
  passes: 1,
});

/**
 * Returns an MSM's number of `buckets` in all sets, and its `total` number of point slots. Besides the buckets, the slots
 * hold the result of the current `BucketMsm.add` call, the running total, and temporary sums of queued points.
 */
export const slotsOf = (shape: MsmShape): { readonly buckets: number; readonly total: number } => {
  const buckets = (shape.sets ?? 1) * bucketsOf(Math.max(...digitWidths(shape)));
  return { buckets, total: 2 + buckets + QUEUE_SLOTS };
};

/** Returns the size in bytes of the scratch space needed by an MSM of at most `points` points. */
export function msmWorkBytes(kernels: KernelSizes, shape: MsmShape, points: number): number {
  const { buckets, total } = slotsOf(shape);
  return (
    recodedScalarsBytes(points) +
    GROUPS.g2.fileBytes +
    slotQueueBytes(buckets + 2) +
    slotBatchBytes(kernels, GROUPS[shape.group], total)
  );
}
