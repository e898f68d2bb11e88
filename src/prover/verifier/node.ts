/**
 * The Node entry point of `zkraft/verifier`. It selects kernels and reads them from disk as the prover does. If
 * `kernelUrl` or `load` is set, `createVerifier` delegates to the browser entry point.
 */

import { selectKernels } from '../node/index.ts';
import { Verifier } from '../pairing/verifier.ts';
import { createVerifier as createPageVerifier } from './index.ts';
import { readKernelChoice, ThreadlessVerifier } from './proof-verifier.ts';
import type { ProofVerifier, VerifierOptions } from './types.ts';

export * from './index.ts';

/**
 * Creates a Groth16 verifier. Rejects with `backend_unavailable` if the kernel cannot run here, and with
 * `config_invalid` for an invalid option.
 */
export async function createVerifier(options: VerifierOptions = {}): Promise<ProofVerifier> {
  if (options.kernelUrl !== undefined || options.load !== undefined) return await createPageVerifier(options);
  const { kernel, reasons } = await selectKernels(readKernelChoice(options));
  return new ThreadlessVerifier(await Verifier.create(kernel), kernel.name, reasons);
}
