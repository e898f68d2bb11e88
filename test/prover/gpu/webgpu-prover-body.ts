/**
 * Runs in the child process of an `onEachGpuAdapter` test. Reports whether the `webgpu` and `auto` backends accept the
 * adapter, and the warnings that they emit.
 */
import { chooseBackend } from '../../../src/prover/backends/registry.ts';
import { createProver } from '../../../src/prover/index.ts';

export default async () => {
  const received: string[] = [];
  const prover = await createProver({ backend: 'webgpu', threads: 1, onWarning: (line) => received.push(line) });
  const { gpu, backend } = prover;
  await prover.close();
  const { gpu: real } = await chooseBackend('auto', { onWarning: (line) => received.push(line) });
  const rejection = await real?.run('report', null).catch((error: { code: string }) => error.code);
  await real?.close();
  return { gpu, backend, received, rejection };
};
