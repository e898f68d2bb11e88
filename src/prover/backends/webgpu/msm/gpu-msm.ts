/** Batched fixed-base multi-scalar multiplication (MSM) on the GPU. */

import { readInteger, viewOf } from '../../../../common/core/index.ts';
import { type Affine, type Curve, Fq, type Fq2Element, G1, G2, type Jacobian } from '../../../bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery } from '../../../formats/index.ts';
import { type Gpu, productsPerSubmission, runBounded } from '../device/index.ts';
import type { GroupName } from '../wgsl/curve.ts';
import type { LimbBits } from '../wgsl/index.ts';
import { compileMsmKernels, type MsmKernels, MsmScratch, msmDispatches } from './dispatches.ts';
import { affineBytes, planTable, pointBytes, pointsMax, type TablePlan, workBytes } from './plan.ts';
import { buildMultiples } from './table.ts';

export interface FixedPoints {
  readonly group: GroupName;
  /** Arrays of affine points in zkey encoding. One MSM spans all the arrays. */
  readonly sections: readonly Uint8Array[];
  /** GPU memory budget in bytes for the precomputed multiples of the points. Default 512 MiB. */
  readonly tableBytesMax?: number;
  /**
   * Maximum number of base points per precomputed table. More points are split across several tables. The default
   * depends on the GPU's buffer binding limit.
   */
  readonly pointsMax?: number;
  /** Field multiplications per second from `tune`, used to size GPU submissions. The default is conservative. */
  readonly productsPerSecond?: number;
}

/**
 * The scalars for one array in `FixedPoints.sections`, as canonical 32-byte values. The scalar for proof i and point j
 * is element `first + i * stride + j` of the buffer.
 */
export interface Scalars {
  readonly buffer: GPUBuffer;
  /** Offset of the first scalar, in elements. Default 0. */
  readonly first?: number;
  readonly stride: number;
}

const TABLE_BYTES_MAX = 2 ** 29;
/**
 * Target size in bytes of the largest scratch buffer. A batch that needs more is split into chunks of at least one
 * proof.
 */
const WORK_BYTES_MAX = 2 ** 26;

/** The indices of selected points within one array in `FixedPoints.sections`. */
interface Run {
  readonly section: number;
  readonly indices: Uint32Array;
}

interface Table {
  readonly plan: TablePlan;
  readonly runs: readonly Run[];
  readonly multiples: GPUBuffer;
  readonly indices: GPUBuffer;
}

interface Parts {
  readonly group: GroupName;
  readonly kernels: MsmKernels;
  readonly tables: readonly Table[];
  readonly bindingBytesMax: number;
  readonly productsMax: number;
}

/** Divides the finite points among tables, and plans each. Uses no GPU memory. */
export function planTables(gpu: Gpu, points: FixedPoints): Pick<Table, 'plan' | 'runs'>[] {
  const { group, sections, tableBytesMax = TABLE_BYTES_MAX } = points;
  const { bindingBytesMax } = gpu.report.limits;
  const all = sections.map((bytes, section): Run => ({ section, indices: finitePoints(bytes, affineBytes(group)) }));
  const count = all.reduce((sum, { indices }) => sum + indices.length, 0);
  // If several tables are needed, split the points evenly among them. All tables have the same memory budget, so a
  // table with more points would have room for fewer precomputed multiples per point.
  const parts = Math.ceil(count / (points.pointsMax ?? pointsMax(group, bindingBytesMax)));
  return Array.from({ length: parts }, (_, part) => {
    const first = Math.floor((part * count) / parts);
    const end = Math.floor(((part + 1) * count) / parts);
    const plan = planTable(group, end - first, { bindingBytesMax, tableBytesMax: tableBytesMax / parts });
    return { plan, runs: runsBetween(all, first, end) };
  });
}

export class GpuMsm {
  readonly #gpu: Gpu;
  readonly #state: Parts;

  static async create(gpu: Gpu, limbBits: LimbBits, points: FixedPoints): Promise<GpuMsm> {
    const { group, sections } = points;
    const { bindingBytesMax } = gpu.report.limits;
    const productsMax = productsPerSubmission(points.productsPerSecond);
    const tables: Table[] = [];
    for (const { plan, runs } of planTables(gpu, points)) {
      const bases = pointsOfRuns(sections, runs, affineBytes(group));
      const multiples = await buildMultiples(gpu, limbBits, plan, bases, productsMax);
      tables.push({ plan, runs, multiples, indices: gpu.buffer(new Uint8Array(concatenated(runs).buffer)) });
    }
    return new GpuMsm(gpu, {
      group,
      kernels: await compileMsmKernels(gpu, group, limbBits),
      tables,
      bindingBytesMax,
      productsMax,
    });
  }

  private constructor(gpu: Gpu, state: Parts) {
    this.#gpu = gpu;
    this.#state = state;
  }

  /**
   * Computes `proofs` MSMs. `scalars` has one entry per array in `FixedPoints.sections`. Returns one affine point per
   * proof, in zkey encoding.
   */
  async compute(scalars: readonly Scalars[], proofs: number, signal?: AbortSignal): Promise<Uint8Array> {
    const sums: PassSums[] = [];
    for (const table of this.#state.tables) sums.push(await this.#computeTable(table, scalars, proofs, signal));
    return pointsOf(this.#state.group, sums, proofs);
  }

  destroy(): void {
    for (const { multiples, indices } of this.#state.tables) {
      multiples.destroy();
      indices.destroy();
    }
  }

  async #computeTable(
    table: Table,
    scalars: readonly Scalars[],
    proofs: number,
    signal: AbortSignal | undefined,
  ): Promise<PassSums> {
    const gpu = this.#gpu;
    const { plan } = table;
    const { kernels, productsMax, bindingBytesMax } = this.#state;
    const { passes, width, group } = plan;
    const chunkSize = Math.min(
      proofs,
      Math.max(1, Math.floor(Math.min(WORK_BYTES_MAX, bindingBytesMax) / workBytes(plan))),
    );
    const sumBytes = passes * pointBytes(group);
    const bytes = new Uint8Array(proofs * sumBytes);
    const work = new MsmScratch(gpu, plan, chunkSize);
    try {
      for (let first = 0; first < proofs; first += chunkSize) {
        const count = Math.min(chunkSize, proofs - first);
        if (first > 0) gpu.wipe(work.buffers);
        let point = 0;
        const runs = table.runs.map(({ section, indices }) => {
          const { buffer, first: firstScalar = 0, stride } = scalars[section] as Scalars;
          const run = { scalars: buffer, first: firstScalar + first * stride, stride, point, points: indices.length };
          point += indices.length;
          return run;
        });
        const readSums = async () => bytes.set(await gpu.read(work.sums, 0, count * sumBytes), first * sumBytes);
        await runBounded(gpu, msmDispatches(kernels, plan, table, work, runs, count), productsMax, signal, readSums);
      }
    } finally {
      // Zero the scratch buffers before freeing them, because their contents are derived from the private witnesses.
      gpu.wipe(work.buffers);
      for (const buffer of work.buffers) buffer.destroy();
    }
    return { bytes, passes, width };
  }
}

function finitePoints(section: Uint8Array, size: number): Uint32Array {
  const words = new Uint32Array(new Uint8Array(section).buffer);
  const finite = new Uint32Array(section.length / size);
  let count = 0;
  for (let i = 0; i < finite.length; i++) {
    for (let word = (i * size) / 4; word < ((i + 1) * size) / 4; word++) {
      if (words[word] === 0) continue;
      finite[count] = i;
      count += 1;
      break;
    }
  }
  return finite.slice(0, count);
}

/** Treats the point indices in `all` as one list, and returns those at positions [first, end), grouped by section. */
function runsBetween(all: readonly Run[], first: number, end: number): Run[] {
  const runs: Run[] = [];
  let before = 0;
  for (const { section, indices } of all) {
    const chunk = indices.subarray(Math.max(0, first - before), Math.max(0, end - before));
    if (chunk.length > 0) runs.push({ section, indices: chunk });
    before += indices.length;
  }
  return runs;
}

function concatenated(runs: readonly Run[]): Uint32Array {
  const all = new Uint32Array(runs.reduce((sum, { indices }) => sum + indices.length, 0));
  let at = 0;
  for (const { indices } of runs) {
    all.set(indices, at);
    at += indices.length;
  }
  return all;
}

function pointsOfRuns(sections: readonly Uint8Array[], runs: readonly Run[], size: number): Uint8Array {
  const points = new Uint8Array(size * runs.reduce((sum, { indices }) => sum + indices.length, 0));
  let at = 0;
  for (const { section, indices } of runs) {
    const bytes = sections[section] as Uint8Array;
    for (const index of indices) {
      points.set(bytes.subarray(index * size, (index + 1) * size), at);
      at += size;
    }
  }
  return points;
}

/**
 * The partial MSM results of one table: one point in XYZZ coordinates for each proof and pass (see plan.ts). Each
 * proof's points start with its least significant pass.
 */
export interface PassSums {
  readonly bytes: Uint8Array;
  readonly passes: number;
  /** Window width in bits. Each pass's result has 2^width times the weight of the previous pass's result. */
  readonly width: number;
}

const FACTOR_INVERSE = Fq.inverse((1n << 256n) % Fq.modulus);

/**
 * Combines the results of all passes and tables on the CPU, and returns one affine point per proof in zkey encoding.
 */
export function pointsOf(group: GroupName, tables: readonly PassSums[], proofs: number): Uint8Array {
  const element = (view: DataView, at: number): bigint => Fq.mul(readInteger(view, at), FACTOR_INVERSE);
  if (group === 'g1') return g1ToMontgomery(totals(G1, group, tables, proofs, element));
  const pair = (view: DataView, at: number): Fq2Element => ({ c0: element(view, at), c1: element(view, at + 32) });
  return g2ToMontgomery(totals(G2, group, tables, proofs, pair));
}

function totals<T>(
  curve: Curve<T>,
  group: GroupName,
  tables: readonly PassSums[],
  proofs: number,
  coordinate: (view: DataView, at: number) => T,
): Affine<T>[] {
  const { F } = curve;
  const size = pointBytes(group);
  const point = (view: DataView, at: number): Jacobian<T> => {
    const coordinateBytes = size / 4;
    const x = coordinate(view, at);
    const y = coordinate(view, at + coordinateBytes);
    const zz = coordinate(view, at + 2 * coordinateBytes);
    const zzz = coordinate(view, at + 3 * coordinateBytes);
    // Convert the point (x / zz, y / zzz) to Jacobian coordinates with Z = zz. Because zzz^2 = zz^3, the same point is
    // (x * zz / Z^2, y * zzz / Z^3).
    return { X: F.mul(x, zz), Y: F.mul(y, zzz), Z: zz };
  };
  const sumOf = ({ bytes, passes, width }: PassSums, proof: number): Jacobian<T> => {
    const view = viewOf(bytes);
    let sum = curve.infinity;
    for (let pass = passes - 1; pass >= 0; pass--) {
      for (let bit = 0; bit < width && pass < passes - 1; bit++) sum = curve.doubleJacobian(sum);
      sum = curve.addJacobian(sum, point(view, (proof * passes + pass) * size));
    }
    return sum;
  };
  return curve.toAffineBatch(
    Array.from({ length: proofs }, (_, proof) =>
      tables.map((table) => sumOf(table, proof)).reduce(curve.addJacobian, curve.infinity),
    ),
  );
}
