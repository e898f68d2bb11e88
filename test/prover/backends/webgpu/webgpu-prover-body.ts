/**
 * Runs in the child process of an `onEachGpuAdapter` test. Reports the backend and the device of a `webgpu` prover and
 * of a default prover, and the warnings that they emit.
 */
import { createProver } from '../../../../src/prover/index.ts';

export default async () => {
  const warnings: string[] = [];
  const settings = { threads: 1, onWarning: (line: string) => warnings.push(line) };
  await using requested = await createProver({ ...settings, backend: 'webgpu' });
  await using automatic = await createProver(settings);
  const provers = [requested, automatic].map(({ backend, device }) => ({ backend, hasDevice: Boolean(device) }));
  // On a machine with a card, the test's variables hide it.
  return { provers, warnings: warnings.filter((line) => !line.includes('unset VK_DRIVER_FILES')) };
};
