/** Runs in the child process of an `onEachGpuAdapter` test. Runs the known-answer tests of a form, and returns their number. */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { checkForm } from '../../../../src/prover/backends/webgpu/groth16/known-answers.ts';
import type { FormName } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';

export default async ({ form, isBrief }: { form: FormName; isBrief: boolean }): Promise<number> =>
  await checkForm(await openDawn(), form, isBrief);
