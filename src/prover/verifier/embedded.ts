/**
 * The entry point of `zkraft/verifier` for applications that are bundled for Node. This file imports .wasm files that
 * the build must embed, so this entry point runs only in its bundled form, dist/bundles/verifier-embedded.cjs.
 */
import fma2 from '../kernels/binaries/fma2.wasm';
import int2 from '../kernels/binaries/int2.wasm';
import { createVerifier as createPageVerifier } from './index.ts';
import type { ProofVerifier, VerifierOptions } from './types.ts';

export * from './index.ts';

/** Creates a Groth16 verifier. Uses the embedded kernel modules unless `kernelUrl` or `load` is set. */
export function createVerifier(options: VerifierOptions = {}): Promise<ProofVerifier> {
  if (options.kernelUrl !== undefined || options.load !== undefined) return createPageVerifier(options);
  return createPageVerifier({ ...options, load: async (file) => (file === 'fma2.wasm' ? fma2 : int2) });
}
