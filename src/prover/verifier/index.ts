/**
 * The browser entry point of `zkraft/verifier`. See README.md.
 *
 * This entry point imports no Node modules or packages, even indirectly, and needs no threads, shared memory or special
 * HTTP headers.
 */
import { createUnsharedMemory, instantiateKernels, requireKnownAnswers } from '../kernels/core.ts';
import { Verifier } from '../pairing/verifier.ts';
import { kernelFiles } from './kernel-files.ts';
import { readKernelChoice, ThreadlessVerifier } from './proof-verifier.ts';
import { selectKernel } from './select-kernel.ts';
import type { ProofVerifier, VerifierOptions } from './types.ts';

export type { Groth16Proof, VerificationKey } from '../../common/core/index.ts';
export { type ErrorCode, type ErrorDetails, ZkraftError } from '../../common/core/index.ts';
export * from '../circuits/transition/core.ts';
export type {
  BadProof,
  ClaimLike,
  IntegerLike,
  KeyPolicy,
  ProofClaim,
  ProofLike,
  VerificationKeyLike,
} from '../claims.ts';
export type { ProofVerifier, VerifierKernel, VerifierOptions, VerifierTier } from './types.ts';

/**
 * Creates a Groth16 verifier. Downloads a kernel module (0.7 MB; 0.2 MB compressed) and runs its known-answer
 * tests. Rejects with `backend_unavailable` if loading or testing fails, and with `config_invalid` for an invalid
 * option.
 *
 * @example
 * const verifier = await createVerifier();
 * const isValid = await verifier.verify(verificationKey, proof, publicSignals);
 */
export async function createVerifier(options: VerifierOptions = {}): Promise<ProofVerifier> {
  const { module, reasons } = await selectKernel(readKernelChoice(options), kernelFiles(options), async (candidate) =>
    requireKnownAnswers(await instantiateKernels(candidate, createUnsharedMemory())),
  );
  return new ThreadlessVerifier(await Verifier.create(module, createUnsharedMemory()), module.name, reasons);
}
