/** Runs in the child process of an `onEachGpuAdapter` test. Computes point additions and MSMs on the GPU. */

import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { wordsOf } from '../../../../src/prover/backends/webgpu/device/elements.ts';
import type { Gpu } from '../../../../src/prover/backends/webgpu/device/index.ts';
import { GpuMsm, pointsOf } from '../../../../src/prover/backends/webgpu/msm/gpu-msm.ts';
import { pointBytes } from '../../../../src/prover/backends/webgpu/msm/plan.ts';
import { type GroupName, partsOf } from '../../../../src/prover/backends/webgpu/wgsl/curve.ts';
import type { LimbBits } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { COMBINE, collectShader, combineShader } from '../../../../src/prover/backends/webgpu/wgsl/msm.ts';
import { enterShader } from '../../../../src/prover/backends/webgpu/wgsl/multiples.ts';

export interface MsmRequest {
  readonly sections: readonly Uint8Array[];
  /** Scalars for each element of `sections`. In the GPU buffer, they are preceded by `first` unused scalars. */
  readonly scalars: readonly (readonly bigint[])[];
  readonly first: number;
  readonly batches: readonly number[];
  readonly tableBytesMax?: number;
  readonly pointsMax?: number;
}

export interface Request {
  readonly group: GroupName;
  readonly limbBits: LimbBits;
  /** XYZZ points to add in pairs. */
  readonly pairs: Uint8Array;
  readonly msms: readonly MsmRequest[];
}

export default async ({ group, limbBits, pairs, msms }: Request) => {
  const gpu = await openDawn();
  const added = await addedInPairs(gpu, group, limbBits, pairs);
  const results: Uint8Array[][] = [];
  for (const item of msms) results.push(await computeMsms(gpu, group, limbBits, item));
  return { added, msms: results };
};

/**
 * Adds each pair of points by treating the pair as two MSM buckets and running the bucket reduction, which leaves the
 * sum in the first bucket.
 */
async function addedInPairs(gpu: Gpu, group: GroupName, bits: LimbBits, pairs: Uint8Array): Promise<Uint8Array> {
  const count = pairs.length / pointBytes(group) / 2;
  const [given, points] = [gpu.buffer(pairs), gpu.buffer(pairs.length)];
  const msms = gpu.buffer(pairs.length / 2);
  const elements = 4 * partsOf(group);
  const work = async (shader: typeof enterShader, buffers: GPUBuffer[], threads: number, ...numbers: number[]) => {
    const kernel = await gpu.kernel(shader(group, bits));
    await gpu.run([{ kernel, buffers, threads, numbers: [0, threads, ...numbers] }]);
  };
  await work(enterShader, [given, points], 2 * count * elements, 1);
  await work(combineShader, [points, msms], count, COMBINE.reduce, 1, 2, 0, 1);
  await work(collectShader, [points, msms], count * elements, 2, 0);
  return pointsOf(group, [{ bytes: await gpu.read(msms), passes: 1, width: 1 }], count);
}

async function computeMsms(gpu: Gpu, group: GroupName, bits: LimbBits, request: MsmRequest): Promise<Uint8Array[]> {
  const { sections, first, batches, scalars, ...limits } = request;
  const msms = await GpuMsm.create(gpu, bits, { group, sections, ...limits });
  const given = scalars.map((some, section) => ({
    buffer: gpu.buffer(wordsOf([...new Array<bigint>(first).fill(1n), ...some])),
    first,
    stride: (sections[section] as Uint8Array).length / (pointBytes(group) / 2),
  }));
  const results: Uint8Array[] = [];
  for (const proofs of batches) results.push(await msms.compute(given, proofs));
  msms.destroy();
  return results;
}
