/**
 * Batched fixed-base multi-scalar multiplication (MSM) on the GPU. For each table of precomputed points, the steps sort the
 * scalars' digits by bucket, add the points to the buckets, and compute the weighted sum of the buckets.
 */
import {
  type Gpu,
  type Kernel,
  largestOf,
  type ScratchBuffers,
  type ScratchSizes,
  type Step,
  type Work,
  wipesOf,
} from '../device/index.ts';
import { COORDINATE_PRODUCTS, type GroupName, PRODUCTS } from '../wgsl/curve.ts';
import { digitsShader, SCAN_THREADS, scanShader } from '../wgsl/digits.ts';
import type { Form } from '../wgsl/index.ts';
import { accumulateShader, COMBINE, combineShader, MERGE_FAN_IN } from '../wgsl/msm.ts';
import { ENTRY_BYTES, planTable, pointBytes, pointsMax, SLICE_MAX, type TablePlan } from './plan.ts';
import { planReduction, type Task } from './reduction.ts';
import { buildTable, finitePoints, type PointArray, type Run } from './table.ts';

export interface FixedPoints {
  readonly group: GroupName;
  /** One MSM spans all the arrays. */
  readonly arrays: readonly PointArray[];
  /** GPU memory budget in bytes for the precomputed multiples of the points. */
  readonly tableBytesMax: number;
  /** Budget in bytes for each scratch buffer of one proof. It is never below the 128 MiB that every adapter allows. */
  readonly workBytesMax?: number;
  /** More points than this are split across several tables. The default depends on `workBytesMax`. */
  readonly pointsMax?: number | undefined;
}

export interface PlannedMsm extends FixedPoints {
  readonly tables: readonly { readonly plan: TablePlan; readonly runs: readonly Run[] }[];
}

/** Canonical 32-byte scalars for one array. That of proof i and point j is element `first + i * stride + j`. */
export interface Scalars {
  readonly buffer: GPUBuffer;
  readonly first: number;
  readonly stride: number;
}

/** The proofs of a call that the GPU computes at once: `proofs` of them, from number `first` on. */
export interface Round {
  readonly first: number;
  readonly proofs: number;
  /** For each proof of the call, the number of proofs before it in its chain, as a u32. See `digitsShader`. */
  readonly chains: GPUBuffer;
  /** Receives the results of the call, in XYZZ coordinates. It must be zero at first. */
  readonly sums: GPUBuffer;
  /** The bytes that each proof has in `sums`. */
  readonly sumsBytes: number;
}

export type MsmScratch = 'counts' | 'entries' | 'points' | 'partBuckets';

/**
 * A thread accumulates at least this many entries, and more once there are `THREADS_TARGET` threads. Longer slices need
 * fewer additions in total, and shorter ones let even a single proof occupy a large GPU.
 */
const SLICE_MIN = 8;
const THREADS_TARGET = 2 ** 17;

interface Table extends Awaited<ReturnType<typeof buildTable>> {
  readonly plan: TablePlan;
  readonly runs: readonly { readonly array: number; readonly points: number }[];
  readonly region: number;
  readonly tasks: GPUBuffer;
  /** For each round of the reduction, the number of its tasks, and the most point operations in one of them. */
  readonly rounds: readonly { readonly count: number; readonly operations: number }[];
}

type Kernels = Readonly<Record<'digits' | 'scan' | 'accumulate' | 'combine', Kernel>>;

/** Divides the finite points evenly among tables, and plans each. Uses no GPU memory. */
export function planMsm(gpu: Gpu, points: FixedPoints): PlannedMsm {
  const { group, arrays, tableBytesMax } = points;
  const { bindingBytesMax } = gpu.report.limits;
  const workBytesMax = Math.min(bindingBytesMax, Math.max(2 ** 27, points.workBytesMax ?? 0));
  const all = arrays.map((array) => finitePoints(group, array));
  const count = all.reduce((sum, { length }) => sum + length, 0);
  const parts = Math.ceil(count / (points.pointsMax ?? pointsMax(group, workBytesMax)));
  const tables = Array.from({ length: parts }, (_, part) => {
    const first = Math.floor((part * count) / parts);
    const end = Math.floor(((part + 1) * count) / parts);
    const runs: Run[] = [];
    let before = 0;
    for (const [array, indices] of all.entries()) {
      runs.push({ array, indices: indices.subarray(Math.max(0, first - before), Math.max(0, end - before)) });
      before += indices.length;
    }
    return {
      plan: planTable(group, end - first, { bindingBytesMax, workBytesMax, tableBytesMax: tableBytesMax / parts }),
      runs,
    };
  });
  return { ...points, tables };
}

export class GpuMsm {
  readonly #kernels: Kernels;
  readonly #tables: readonly Table[];

  static async create(gpu: Gpu, form: Form, planned: PlannedMsm): Promise<GpuMsm> {
    const { group, arrays } = planned;
    const tables: Table[] = [];
    for (const { plan, runs } of planned.tables) {
      const { rounds, region } = planReduction(plan);
      const encoded = (task: Task): number[] => [
        task.target,
        task.source,
        task.stride,
        task.count | (task.doublings << 16),
      ];
      const operationsOf = (most: number, task: Task): number => Math.max(most, task.count * (1 + task.doublings));
      tables.push({
        ...(await buildTable(gpu, form.limbs, plan, arrays, runs)),
        plan,
        runs: runs.map(({ array, indices }) => ({ array, points: indices.length })),
        region,
        tasks: gpu.buffer(Uint32Array.from(rounds.flat().flatMap(encoded))),
        rounds: rounds.map((tasks) => ({ count: tasks.length, operations: tasks.reduce(operationsOf, 0) })),
      });
    }
    const kernels = {
      digits: await gpu.kernel(digitsShader()),
      scan: await gpu.kernel(scanShader()),
      accumulate: await gpu.kernel(accumulateShader(group, form)),
      combine: await gpu.kernel(combineShader(group, form)),
    };
    return new GpuMsm(kernels, tables);
  }

  private constructor(kernels: Kernels, tables: readonly Table[]) {
    this.#kernels = kernels;
    this.#tables = tables;
  }

  /** Returns the sizes of the buffers that a round of up to `proofs` proofs needs. */
  scratchSizes(proofs: number): ScratchSizes<MsmScratch> {
    return largestOf(this.#tables.map((table) => sizesOf(table, proofs)));
  }

  /**
   * Returns the steps that write each proof's MSM to offset `sumAt` of its bytes in `round.sums`, and leave `scratch` zero.
   * `scalars` has one entry per array.
   */
  steps(scratch: ScratchBuffers<MsmScratch>, scalars: readonly Scalars[], round: Round, sumAt: number): Step[] {
    return this.#tables.flatMap((table) => [
      ...this.#sortSteps(table, scratch, scalars, round),
      ...this.#sumSteps(table, scratch, round, sumAt),
      ...wipesOf(scratch, sizesOf(table, round.proofs)),
    ]);
  }

  destroy(): void {
    for (const { multiples, indices, tasks } of this.#tables)
      for (const buffer of [multiples, indices, tasks]) buffer.destroy();
  }

  #sortSteps(table: Table, scratch: ScratchBuffers<MsmScratch>, scalars: readonly Scalars[], round: Round): Work[] {
    const { width, windows, passes, stored, buckets } = table.plan;
    const digits = (scatter: number): Work[] => {
      let end = 0;
      return table.runs.map(({ array, points }) => {
        const { buffer, first, stride } = scalars[array] as Scalars;
        end += points;
        const shape = [width, windows, passes, stored, entriesOf(table)];
        return {
          kernel: this.#kernels.digits,
          buffers: [buffer, table.indices, round.chains, scratch.counts, scratch.entries],
          threads: round.proofs * points,
          numbers: [round.first, points, end - points, first, stride, ...shape, scatter],
          // This kernel is limited by memory. Four digits count as one multiplication.
          productsAt: () => windows / 4,
        };
      });
    };
    const threads = round.proofs * SCAN_THREADS;
    const scan = { kernel: this.#kernels.scan, buffers: [scratch.counts], threads, numbers: [passes * buckets] };
    return [...digits(0), { ...scan, productsAt: () => 1 }, ...digits(1)];
  }

  #sumSteps(table: Table, scratch: ScratchBuffers<MsmScratch>, round: Round, sumAt: number): Work[] {
    const { plan, region } = table;
    const { proofs } = round;
    const cost = COORDINATE_PRODUCTS[plan.group];
    const coordinateBytes = pointBytes(plan.group) / 4;
    const entries = entriesOf(table);
    const length = Math.min(SLICE_MAX, Math.max(SLICE_MIN, Math.ceil((proofs * entries) / THREADS_TARGET)));
    const slices = Math.ceil(entries / length);
    const parts = proofs * slices;
    const buffers = [scratch.points, scratch.partBuckets, table.tasks, round.chains, round.sums];
    const combine = (operation: number, threads: number, additions: number, start = 0, count = 0): Work => ({
      kernel: this.#kernels.combine,
      buffers,
      threads,
      numbers: [
        round.first,
        region,
        proofs * region,
        parts,
        round.sumsBytes / coordinateBytes,
        operation,
        start,
        count,
      ],
      productsAt: () => additions * PRODUCTS.addition * cost,
    });
    const steps: Work[] = [
      {
        kernel: this.#kernels.accumulate,
        buffers: [table.multiples, scratch.entries, scratch.counts, scratch.points, scratch.partBuckets],
        threads: parts,
        numbers: [plan.passes * plan.buckets, entries, region, proofs * region, slices, length],
        productsAt: () => length * PRODUCTS.mixedAddition * cost,
      },
    ];
    for (let size = MERGE_FAN_IN; size <= slices; size *= MERGE_FAN_IN)
      steps.push(combine(COMBINE.merge, Math.floor(parts / size), MERGE_FAN_IN, 0, size / MERGE_FAN_IN));
    steps.push(combine(COMBINE.gather, parts, 2));
    let start = 0;
    for (const { count, operations } of table.rounds) {
      steps.push(combine(COMBINE.reduce, proofs * count, operations, start, count));
      start += count;
    }
    return [...steps, combine(COMBINE.finish, proofs, CHAIN_MAX, region - 1, sumAt / coordinateBytes)];
  }
}

/** The longest chain. Its last proof adds up the results of all, one after another. */
const CHAIN_MAX = 32;

/** Returns the contents of `Round.chains` for runs of related proofs with these lengths. */
export const chainsOf = (lengths: readonly number[]): Uint32Array =>
  Uint32Array.from(lengths.flatMap((length) => Array.from({ length }, (_, i) => i % CHAIN_MAX)));

const entriesOf = ({ plan }: Table): number => plan.points * plan.windows;

function sizesOf(table: Table, proofs: number): ScratchSizes<MsmScratch> {
  const { group, passes, buckets } = table.plan;
  const entries = proofs * entriesOf(table);
  // This bound on the number of slices rises with the number of proofs, although the number itself does not.
  const parts = proofs + Math.ceil(Math.min(entries / SLICE_MIN, Math.max(THREADS_TARGET, entries / SLICE_MAX)));
  return {
    counts: 4 * proofs * passes * buckets,
    entries: ENTRY_BYTES * entries,
    points: (proofs * table.region + parts) * pointBytes(group),
    partBuckets: 4 * parts,
  };
}
