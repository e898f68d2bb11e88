/** Describes the backend and kernel tier that zkraft uses, for the benchmark report. */
import { VERSION } from '../../src/common/index.ts';
import { type KernelChoice, selectKernels } from '../../src/prover/index.ts';
import type { Contender } from '../harness/contender.ts';

/** Returns the name and kernel tier for the report. `standIn` is true if zkraft uses snarkjs, the baseline. */
export async function describeOurs(
  backend: string,
  kernel: KernelChoice = 'auto',
): Promise<Pick<Contender, 'name' | 'tier' | 'standIn'>> {
  const tier = backend === 'wasm' ? (await selectKernels(kernel)).kernel.name : backend;
  return { name: `zkraft ${VERSION} (${backend})`, tier, standIn: backend === 'snarkjs' };
}
