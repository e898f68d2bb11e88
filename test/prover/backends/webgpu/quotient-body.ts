/**
 * Runs in the child process of an `onEachGpuAdapter` test. Computes NTTs and quotient scalars on the GPU with 13-bit
 * and 32-bit limbs.
 */

import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { type Gpu, runBounded } from '../../../../src/prover/backends/webgpu/device/index.ts';
import { GpuQuotient, type GpuQuotientOptions } from '../../../../src/prover/backends/webgpu/quotient/gpu-quotient.ts';
import { Transforms } from '../../../../src/prover/backends/webgpu/quotient/transforms.ts';
import { LIMB_FORMS, type LimbBits } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { parseZkey } from '../../../../src/prover/formats/index.ts';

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
  readonly options?: GpuQuotientOptions;
}

export interface Request {
  readonly vectors: readonly VectorsRequest[];
  readonly scalars: readonly ScalarsRequest[];
}

export interface Result {
  readonly limbBits: LimbBits;
  readonly vectors: readonly Uint8Array[];
  /** Quotient scalars, indexed by proving key and then by batch. */
  readonly scalars: readonly (readonly Uint8Array[])[];
}

export default async (request: Request): Promise<Result[]> => {
  const gpu = await openDawn();
  const results: Result[] = [];
  for (const { bits: limbBits } of Object.values(LIMB_FORMS)) {
    const vectors: Uint8Array[] = [];
    for (const item of request.vectors) vectors.push(await transformed(gpu, limbBits, item));
    const scalars: Uint8Array[][] = [];
    for (const item of request.scalars) scalars.push(await scalarsOf(gpu, limbBits, item));
    results.push({ limbBits, vectors, scalars });
  }
  return results;
};

async function transformed(gpu: Gpu, limbBits: LimbBits, { size, vectors }: VectorsRequest): Promise<Uint8Array> {
  // A low limit on multiplications per GPU submission splits the NTT passes of the largest vectors across submissions.
  const productsMax = 20_000;
  const transforms = await Transforms.create(gpu, limbBits, size, 'odd', productsMax);
  const buffer = gpu.buffer(vectors);
  await runBounded(gpu, transforms.dispatches(buffer, vectors.length / (32 * size)), productsMax);
  const content = await gpu.read(buffer);
  buffer.destroy();
  transforms.destroy();
  return content;
}

async function scalarsOf(
  gpu: Gpu,
  limbBits: LimbBits,
  { zkey, witnesses, batches, options }: ScalarsRequest,
): Promise<Uint8Array[]> {
  const key = parseZkey(zkey, { level: 'header' });
  const quotient = await GpuQuotient.create(gpu, limbBits, key, options);
  const results: Uint8Array[] = [];
  for (const proofs of batches) {
    const buffer = gpu.buffer(witnesses.subarray(0, proofs * key.header.wires * 32));
    const scalars = await quotient.compute(buffer, proofs);
    results.push(await gpu.read(scalars));
    for (const item of [buffer, scalars]) item.destroy();
  }
  quotient.destroy();
  return results;
}
