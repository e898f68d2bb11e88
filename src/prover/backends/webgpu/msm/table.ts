/**
 * Precomputes a table of point multiples for an MSM on the GPU. Entry `stored * i + j` is input point i multiplied by
 * 2^(width * passes * j), in the shaders' Montgomery form. `stored`, `width` and `passes` are fields of `TablePlan`.
 */
import { type BinaryFile, readChunks, readRange } from '../../../formats/index.ts';
import { type Gpu, submitBounded } from '../device/index.ts';
import { COORDINATE_PRODUCTS, type GroupName, PRODUCTS } from '../wgsl/curve.ts';
import type { Limbs } from '../wgsl/index.ts';
import { multiplesShader, tableSteps } from '../wgsl/multiples.ts';
import { affineBytes, pointBytes, type TablePlan, tableBytes } from './plan.ts';

/** An array of `to` affine points in zkey encoding, from byte `offset` of a file. */
export interface PointArray {
  readonly file: BinaryFile;
  readonly offset: number;
  readonly to: number;
}

/** Finite points of one of an MSM's arrays, by their indices in it. */
export interface Run {
  readonly array: number;
  readonly indices: Uint32Array;
}

/** The number of points that are read at a time, which is enough to occupy a large card. */
const CHUNK_POINTS = 2 ** 16;

export function finitePoints(group: GroupName, { file, offset, to }: PointArray): Uint32Array {
  const size = affineBytes(group);
  const finite = new Uint32Array(to);
  let [index, count] = [0, 0];
  for (const chunk of readChunks(file, { offset, length: to * size }, CHUNK_POINTS * size)) {
    for (let at = 0; at < chunk.length; at += size, index++) {
      let byte = at;
      while (byte < at + size && chunk[byte] === 0) byte += 1;
      if (byte === at + size) continue;
      finite[count] = index;
      count += 1;
    }
  }
  return finite.slice(0, count);
}

/** Returns buffers with the multiples of the points of `runs`, and with their indices. The caller must destroy them. */
export async function buildTable(
  gpu: Gpu,
  limbs: Limbs,
  plan: TablePlan,
  arrays: readonly PointArray[],
  runs: readonly Run[],
): Promise<{ readonly multiples: GPUBuffer; readonly indices: GPUBuffer }> {
  const { group, stored, width, passes } = plan;
  const kernel = await gpu.kernel(multiplesShader(group, limbs));
  const size = affineBytes(group);
  const steps = tableSteps(group, stored, width * passes);
  // A chunk's XYZZ multiples take at most half as much memory as the table.
  const fitting = Math.floor(gpu.report.limits.bindingBytesMax / (stored * pointBytes(group)));
  const chunkPoints = Math.min(CHUNK_POINTS, fitting, Math.ceil(plan.points / 4));
  const multiples = gpu.buffer(tableBytes(plan));
  const indices = gpu.buffer(4 * plan.points);
  const program = gpu.buffer(steps);
  const bases = gpu.buffer(Math.min(CHUNK_POINTS, Math.max(...arrays.map(({ to }) => to))) * size);
  const work = gpu.buffer(chunkPoints * stored * pointBytes(group));
  const products = gpu.buffer((chunkPoints * stored * size) / 2);
  let point = 0;
  for (const run of runs) {
    const { file, offset } = arrays[run.array] as PointArray;
    for (let rest = run.indices; rest.length > 0; ) {
      const first = rest[0] as number;
      const chunk = rest.subarray(0, chunkPoints).filter((index) => index < first + CHUNK_POINTS);
      const length = ((chunk.at(-1) as number) + 1 - first) * size;
      gpu.write(bases, readRange(file, { offset: offset + first * size, length }));
      gpu.write(indices, chunk, 4 * point);
      await submitBounded(gpu, [
        {
          kernel,
          buffers: [program, bases, indices, work, products, multiples],
          threads: chunk.length,
          numbers: [point, first, stored, steps.length],
          productsAt: () => COORDINATE_PRODUCTS[group] * (PRODUCTS.doubling * width * passes * stored + steps.length),
        },
      ]);
      point += chunk.length;
      rest = rest.subarray(chunk.length);
    }
  }
  for (const buffer of [program, bases, work, products]) buffer.destroy();
  return { multiples, indices };
}
