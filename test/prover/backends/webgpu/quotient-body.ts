/**
 * Runs in the child process of an `onEachGpuAdapter` test. Computes NTTs and quotient scalars on the GPU with narrow
 * and wide limbs.
 */

import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { type Gpu, Scratch, submitBounded } from '../../../../src/prover/backends/webgpu/device/index.ts';
import { GpuQuotient } from '../../../../src/prover/backends/webgpu/quotient/gpu-quotient.ts';
import { Transforms } from '../../../../src/prover/backends/webgpu/quotient/transforms.ts';
import { FORMS, type Limbs } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { openZkey } from '../../../../src/prover/formats/index.ts';

/**
 * Concatenated vectors, each holding the values of a polynomial on a domain of `size` points. The GPU evaluates each
 * polynomial at the odd-indexed points of the domain of twice that size.
 */
export interface VectorsRequest {
  readonly size: number;
  readonly vectors: Uint8Array;
}

export interface ScalarsRequest {
  readonly zkey: Uint8Array;
  /** Concatenated witnesses. A batch of n proofs uses the first n witnesses. */
  readonly witnesses: Uint8Array;
  readonly batches: readonly number[];
}

export interface Request {
  readonly vectors: readonly VectorsRequest[];
  readonly scalars: readonly ScalarsRequest[];
}

export interface Result {
  readonly limbBits: number;
  readonly vectors: readonly Uint8Array[];
  /** Quotient scalars, indexed by proving key and then by batch. */
  readonly scalars: readonly (readonly Uint8Array[])[];
}

export default async (request: Request): Promise<Result[]> => {
  const gpu = await openDawn();
  // A low speed splits the larger dispatches across submissions.
  gpu.productsPerSecond = 400_000;
  const results: Result[] = [];
  for (const { limbs } of [FORMS.narrow, FORMS.wide]) {
    const vectors: Uint8Array[] = [];
    for (const item of request.vectors) vectors.push(await transformed(gpu, limbs, item));
    const scalars: Uint8Array[][] = [];
    for (const item of request.scalars) scalars.push(await scalarsOf(gpu, limbs, item));
    results.push({ limbBits: limbs.bits, vectors, scalars });
  }
  return results;
};

async function transformed(gpu: Gpu, limbs: Limbs, { size, vectors }: VectorsRequest): Promise<Uint8Array> {
  const transforms = await Transforms.create(gpu, limbs, size, 'odd');
  const buffer = gpu.buffer(vectors);
  await submitBounded(gpu, transforms.dispatches(buffer, vectors.length / (32 * size)));
  return await gpu.read(buffer);
}

async function scalarsOf(gpu: Gpu, limbs: Limbs, { zkey, witnesses, batches }: ScalarsRequest): Promise<Uint8Array[]> {
  const quotient = await GpuQuotient.create(gpu, limbs, openZkey(zkey));
  const results: Uint8Array[] = [];
  for (const proofs of batches) {
    const buffers = new Scratch(gpu, 0).take(quotient.scratchSizes(proofs));
    gpu.write(buffers.witnesses, witnesses.subarray(0, buffers.witnesses.size));
    await submitBounded(gpu, quotient.steps(buffers, proofs));
    results.push(await gpu.read(buffers.scalars));
  }
  return results;
}
