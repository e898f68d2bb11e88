/**
 * The GPU dispatches and scratch buffers for an MSM over one table of precomputed points. The dispatches sort the
 * scalars' digits by bucket, add the points to the buckets, and compute the weighted sum of the buckets.
 */
import type { Gpu, Kernel, Work } from '../device/index.ts';
import { COORDINATE_PRODUCTS, type GroupName, PRODUCTS, partsOf } from '../wgsl/curve.ts';
import { digitsShader, SCAN_THREADS, scanShader } from '../wgsl/digits.ts';
import type { LimbBits } from '../wgsl/index.ts';
import { accumulateShader, COMBINE, collectShader, combineShader } from '../wgsl/msm.ts';
import { pointBytes, SLICE_MAX, type TablePlan } from './plan.ts';

const SHADERS = {
  digits: () => digitsShader(),
  scan: () => scanShader(),
  accumulate: accumulateShader,
  combine: combineShader,
  collect: collectShader,
} as const;

export type MsmKernels = Readonly<Record<keyof typeof SHADERS, Kernel>>;

export async function compileMsmKernels(gpu: Gpu, group: GroupName, bits: LimbBits): Promise<MsmKernels> {
  const compiled = Object.entries(SHADERS).map(async ([name, shader]) => [name, await gpu.kernel(shader(group, bits))]);
  return Object.fromEntries(await Promise.all(compiled)) as MsmKernels;
}

/**
 * Lower limit on the number of sorted bucket entries allotted to each thread. A higher limit reduces the total number
 * of additions. A lower limit creates more threads, so that even a single proof can keep a large GPU busy.
 */
const SLICE_MIN = 8;
const THREADS_TARGET = 2 ** 16;
/**
 * In one round, a thread combines up to `GATHER_FAN_IN` partial sums. In one round of bucket reduction, a thread
 * combines up to `REDUCE_FAN_IN` buckets. Higher values give fewer but longer rounds.
 */
const GATHER_FAN_IN = 8;
const REDUCE_FAN_IN = 8;

/** Zero-initialized scratch buffers for the MSMs of several proofs. */
export class MsmScratch {
  readonly proofs: number;
  readonly sums: GPUBuffer;
  readonly counts: GPUBuffer;
  readonly entries: GPUBuffer;
  /** The buckets, followed by each thread's partial sum. */
  readonly points: GPUBuffer;
  readonly partBuckets: GPUBuffer;
  /**
   * Number of sorted bucket entries that each thread accumulates. `slices` is the resulting number of threads per set
   * of buckets. Each thread produces one partial sum, and there is one set per proof and pass.
   */
  readonly slice: number;
  readonly slices: number;

  constructor(gpu: Gpu, { group, points, stored, passes, buckets }: TablePlan, proofs: number) {
    const sets = proofs * passes;
    const entries = points * stored;
    this.proofs = proofs;
    this.slice = Math.min(SLICE_MAX, Math.max(SLICE_MIN, Math.floor((sets * entries) / THREADS_TARGET)));
    this.slices = Math.ceil(entries / this.slice);
    const bytes = pointBytes(group);
    this.sums = gpu.buffer(sets * bytes);
    this.counts = gpu.buffer(sets * buckets * 4);
    this.entries = gpu.buffer(sets * entries * 4);
    this.points = gpu.buffer(sets * (buckets + this.slices) * bytes);
    this.partBuckets = gpu.buffer(sets * this.slices * 4);
  }

  get buffers(): readonly GPUBuffer[] {
    return [this.sums, this.counts, this.entries, this.points, this.partBuckets];
  }
}

/** Location, in a GPU buffer, of the scalars for a contiguous range of an MSM table's points. */
export interface ScalarRun {
  readonly scalars: GPUBuffer;
  /**
   * Index in `scalars` at which the first proof's scalars start. The scalars of consecutive proofs start `stride`
   * elements apart.
   */
  readonly first: number;
  readonly stride: number;
  /** Index of the range's first point in the table. */
  readonly point: number;
  readonly points: number;
}

export function msmDispatches(
  kernels: MsmKernels,
  plan: TablePlan,
  table: { readonly multiples: GPUBuffer; readonly indices: GPUBuffer },
  work: MsmScratch,
  runs: readonly ScalarRun[],
  proofs: number,
): Work[] {
  const { group, width, windows, passes, stored, buckets } = plan;
  const sets = proofs * passes;
  const entries = plan.points * stored;
  const cost = COORDINATE_PRODUCTS[group];
  const digits = (scatter: number): Work[] =>
    runs.map(({ scalars, first, stride, point, points }) => ({
      kernel: kernels.digits,
      buffers: [scalars, table.indices, work.counts, work.entries],
      threads: proofs * points,
      numbers: [points, point, first, stride, width, windows, passes, stored, buckets, entries, scatter],
      // This kernel is memory-bound and does no field multiplications. To estimate its running time, count four
      // extracted digits as one multiplication.
      productsAt: () => windows / 4,
    }));
  return [
    ...digits(0),
    {
      kernel: kernels.scan,
      buffers: [work.counts],
      threads: sets * SCAN_THREADS,
      numbers: [buckets],
      productsAt: () => 1,
    },
    ...digits(1),
    {
      kernel: kernels.accumulate,
      buffers: [table.multiples, work.entries, work.counts, work.points, work.partBuckets],
      threads: sets * work.slices,
      numbers: [buckets, entries, work.slices, work.slice, sets * buckets],
      productsAt: () => work.slice * PRODUCTS.mixedAddition * cost,
    },
    ...gatherSteps(kernels, plan, work, sets),
    ...reduceSteps(kernels, plan, work, sets),
    {
      kernel: kernels.collect,
      buffers: [work.points, work.sums],
      threads: sets * 4 * partsOf(group),
      numbers: [buckets, Math.min(REDUCE_FAN_IN, buckets) - 1],
      productsAt: () => 1,
    },
  ];
}

/**
 * Returns the dispatches that add the threads' partial sums to their buckets. `sets` is the number of bucket arrays,
 * one per proof and pass. Each dispatch divides the number of remaining partial sums by `GATHER_FAN_IN`, rounding up.
 */
function gatherSteps({ combine }: MsmKernels, { group, buckets }: TablePlan, work: MsmScratch, sets: number): Work[] {
  const steps: Work[] = [];
  for (let distance = 1, slices = Number.POSITIVE_INFINITY; slices > 1; distance *= GATHER_FAN_IN) {
    slices = Math.ceil(work.slices / (distance * GATHER_FAN_IN));
    steps.push({
      kernel: combine,
      buffers: [work.points, work.partBuckets],
      threads: sets * slices,
      numbers: [COMBINE.gather, distance, GATHER_FAN_IN, 0, 0, 0, sets * buckets, work.slices, slices],
      productsAt: () => GATHER_FAN_IN * PRODUCTS.addition * COORDINATE_PRODUCTS[group],
    });
  }
  return steps;
}

function reduceSteps({ combine }: MsmKernels, { group, buckets }: TablePlan, work: MsmScratch, sets: number): Work[] {
  const steps: Work[] = [];
  const weights = Math.min(REDUCE_FAN_IN, buckets) - 1;
  for (let distance = 1; distance < buckets; ) {
    const length = Math.min(REDUCE_FAN_IN, buckets / distance);
    const isLast = distance * length === buckets;
    steps.push({
      kernel: combine,
      buffers: [work.points, work.partBuckets],
      threads: (sets * buckets) / (distance * length),
      numbers: [COMBINE.reduce, distance, length, Math.log2(distance), weights, isLast ? 1 : 0],
      productsAt: () => 3 * length * PRODUCTS.addition * COORDINATE_PRODUCTS[group],
    });
    distance *= length;
  }
  return steps;
}
