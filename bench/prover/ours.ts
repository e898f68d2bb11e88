/** Describes the backend and kernel tier that zkraft uses, for the benchmark report. */
import { VERSION } from '../../src/common/index.ts';
import { type KernelChoice, selectKernels } from '../../src/prover/internal.ts';

export async function describeOurs(backend: string, kernel: KernelChoice = 'auto'): Promise<{ name: string }> {
  const tier = backend === 'wasm' ? (await selectKernels(kernel)).kernel.name : backend;
  return { name: `zkraft ${VERSION} (${tier})` };
}
