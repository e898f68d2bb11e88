/**
 * The entry point of `zkraft/verifier` for edge runtimes, which forbid compiling WebAssembly from bytes. The platform
 * compiles the imported module at deployment. The build writes that file, so this entry point runs only in its bundled
 * form, dist/bundles/verifier-edge.mjs.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { createUnsharedMemory, instantiateKernels, kernelModuleOf, requireKnownAnswers } from '../kernels/core.ts';
import { Verifier } from '../pairing/verifier.ts';
import int2 from './int2-unshared.wasm?module';
import { readKernelChoice, ThreadlessVerifier } from './proof-verifier.ts';
import type { ProofVerifier, VerifierOptions } from './types.ts';

export * from './index.ts';

/** Creates a Groth16 verifier with the `int2` kernel. The options `kernelUrl` and `load` have no effect. */
export async function createVerifier(options: VerifierOptions = {}): Promise<ProofVerifier> {
  if (readKernelChoice(options) === 'fma2') {
    const message = 'kernel fma2 cannot run in an edge runtime';
    throw new ZkraftError('backend_unavailable', message, { field: 'kernel', remedy: 'use auto' });
  }
  const kernel = kernelModuleOf('int2', int2);
  requireKnownAnswers(await instantiateKernels(kernel, createUnsharedMemory()));
  const reasons = ['int2: known-answer tests passed'];
  return new ThreadlessVerifier(await Verifier.create(kernel, createUnsharedMemory()), 'int2', reasons);
}
