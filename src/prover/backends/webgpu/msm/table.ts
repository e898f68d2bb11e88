/**
 * Precomputes a table of point multiples for an MSM on the GPU. Entry `stored * i + j` is input point i multiplied by
 * 2^(width * passes * j), in the shaders' Montgomery form. `stored`, `width` and `passes` are fields of `TablePlan`.
 */

import { writeInteger } from '../../../../common/core/index.ts';
import { Fq } from '../../../bn254/index.ts';
import { type Gpu, runBounded, type Work } from '../device/index.ts';
import { COORDINATE_PRODUCTS, EXPONENT_BITS, type GroupName, PRODUCTS, partsOf } from '../wgsl/curve.ts';
import type { LimbBits } from '../wgsl/index.ts';
import { COMBINE, combineShader } from '../wgsl/msm.ts';
import { affineShader, denominatorsShader, enterShader, inversesShader } from '../wgsl/multiples.ts';
import { affineBytes, pointBytes, type TablePlan, tableBytes } from './plan.ts';

/** Maximum size in bytes of the temporary buffer that holds the multiples before they are made affine. */
const WORK_BYTES_MAX = 2 ** 26;

/**
 * Returns a GPU buffer with the multiples of `points`, which must be finite affine points in zkey encoding.
 * `productsMax` is the budget of field multiplications per GPU submission. The caller must destroy the buffer.
 */
export async function buildMultiples(
  gpu: Gpu,
  limbBits: LimbBits,
  plan: TablePlan,
  points: Uint8Array,
  productsMax: number,
): Promise<GPUBuffer> {
  const { group, stored } = plan;
  const [enter, combine, denominators, inverses, affine] = await Promise.all([
    gpu.kernel(enterShader(group, limbBits)),
    gpu.kernel(combineShader(group, limbBits)),
    gpu.kernel(denominatorsShader(group, limbBits)),
    gpu.kernel(inversesShader(group, limbBits)),
    gpu.kernel(affineShader(group, limbBits)),
  ]);
  const size = affineBytes(group);
  const chunkSize = Math.min(plan.points, Math.max(1, Math.floor(WORK_BYTES_MAX / (stored * pointBytes(group)))));
  const multiples = gpu.buffer(tableBytes(plan));
  const input = gpu.buffer(chunkSize * pointBytes(group));
  const work = gpu.buffer(chunkSize * stored * pointBytes(group));
  const before = gpu.buffer((chunkSize * stored * size) / 2);
  const products = gpu.buffer((chunkSize * size) / 2);
  const cost = COORDINATE_PRODUCTS[group];
  const spacing = plan.width * plan.passes;
  for (let first = 0; first < plan.points; first += chunkSize) {
    const threads = Math.min(chunkSize, plan.points - first);
    gpu.write(input, withOnes(group, points.subarray(first * size, (first + threads) * size)));
    const works: Work[] = [
      {
        kernel: enter,
        buffers: [input, work],
        threads: threads * 4 * partsOf(group),
        numbers: [stored],
        productsAt: () => 1,
      },
      {
        kernel: combine,
        // The `multiply` operation of `combineShader` does not read its second buffer, so `products` is only a placeholder.
        buffers: [work, products],
        threads,
        numbers: [COMBINE.multiply, 1, stored, spacing],
        productsAt: () => cost * PRODUCTS.doubling * spacing * (stored - 1),
      },
      {
        kernel: denominators,
        buffers: [work, before, products],
        threads,
        numbers: [stored],
        productsAt: () => cost * stored,
      },
      { kernel: inverses, buffers: [products], threads, numbers: [], productsAt: () => cost * 1.5 * EXPONENT_BITS },
      {
        kernel: affine,
        buffers: [work, before, products, multiples],
        threads,
        numbers: [stored, first * stored],
        productsAt: () => cost * 6 * stored,
      },
    ];
    await runBounded(gpu, works, productsMax);
  }
  for (const buffer of [input, work, before, products]) buffer.destroy();
  return multiples;
}

/** Converts each affine point (x, y) to the XYZZ point (x, y, 1, 1). */
function withOnes(group: GroupName, points: Uint8Array): Uint8Array {
  const size = affineBytes(group);
  const all = new Uint8Array(2 * points.length);
  const view = new DataView(all.buffer);
  for (let at = 0; at < points.length; at += size) {
    all.set(points.subarray(at, at + size), 2 * at);
    for (const one of [2 * at + size, 2 * at + (3 * size) / 2]) writeInteger(view, one, (1n << 256n) % Fq.modulus);
  }
  return all;
}
