/**
 * The browser entry point of `zkraft/verifier`. See README.md.
 *
 * This entry point imports no Node modules or packages, even indirectly, and needs no threads, shared memory or special
 * HTTP headers.
 */
import { messageOf, ZkraftError } from '../../common/core/index.ts';
import {
  compileKernelModule,
  createUnsharedMemory,
  fusesMultiplyAdd,
  hasRelaxedSimd,
  instantiateKernels,
  type KernelModule,
  requireKnownAnswers,
  withoutSharing,
} from '../kernels/core.ts';
import { Verifier } from '../pairing/verifier.ts';
import { type KernelFile, kernelFiles } from './kernel-files.ts';
import { readKernelChoice, ThreadlessVerifier } from './proof-verifier.ts';
import type { ProofVerifier, VerifierKernel, VerifierOptions, VerifierTier } from './types.ts';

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
  const choice = readKernelChoice(options);
  const get = kernelFiles(options);
  const reasons: string[] = [];
  for (const tier of tiersFor(choice, reasons)) {
    try {
      const module = await compileKernel(tier, await get(tier));
      reasons.push(`${tier}: known-answer tests passed`);
      return new ThreadlessVerifier(await Verifier.create(module, createUnsharedMemory()), tier, reasons);
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      // Fall back to the integer kernel, `int2`, only if the choice is `auto`. If `int2` fails, no other kernel is
      // left.
      if (choice !== 'auto' || tier === 'int2') throw error;
      reasons.push(`${tier}: ${error.message}`);
    }
  }
  throw new ZkraftError('backend_unavailable', `kernel ${choice} cannot run here: ${reasons.join('; ')}`, {
    field: 'kernel',
    remedy: 'use auto',
  });
}

/**
 * Returns the kernel variants to try, fastest first. If `fma2` is allowed by `choice` but cannot run here, appends the
 * cause to `reasons`.
 */
function tiersFor(choice: VerifierKernel, reasons: string[]): VerifierTier[] {
  if (choice === 'int2') return ['int2'];
  const last: VerifierTier[] = choice === 'auto' ? ['int2'] : [];
  if (!hasRelaxedSimd()) {
    reasons.push('relaxed SIMD: not supported by this JavaScript engine');
    return last;
  }
  if (!fusesMultiplyAdd()) {
    reasons.push('multiply-add: not fused on this processor');
    return last;
  }
  return ['fma2', ...last];
}

async function compileKernel(file: KernelFile, bytes: Uint8Array): Promise<KernelModule> {
  let module: KernelModule;
  try {
    module = await compileKernelModule(file, withoutSharing(bytes));
  } catch (thrown) {
    if (thrown instanceof ZkraftError) throw thrown;
    throw new ZkraftError('backend_unavailable', `failed to compile kernel module ${file}: ${messageOf(thrown)}`, {
      field: 'kernel',
      cause: thrown,
    });
  }
  requireKnownAnswers(await instantiateKernels(module, createUnsharedMemory()));
  return module;
}
