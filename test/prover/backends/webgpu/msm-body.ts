/** Runs in the child process of an `onEachGpuAdapter` test. Computes MSMs on the GPU. */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { computeMsms } from '../../../../src/prover/backends/webgpu/groth16/known-answers.ts';
import type { FixedPoints } from '../../../../src/prover/backends/webgpu/msm/gpu-msm.ts';
import { FORMS, type FormName } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';

export interface MsmRequest {
  readonly points: FixedPoints;
  readonly scalars: readonly (readonly bigint[])[];
  readonly chains: readonly number[];
}

export default async ({ form, msms }: { form: FormName; msms: readonly MsmRequest[] }): Promise<Uint8Array[][]> => {
  const gpu = await openDawn();
  const results: Uint8Array[][] = [];
  for (const { points, scalars, chains } of msms)
    results.push(await gpu.operation(() => computeMsms(gpu, FORMS[form], points, scalars, chains)));
  return results;
};
