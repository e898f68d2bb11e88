/**
 * A verifier that runs on the caller's thread. It returns the same results as `Prover.verify` and `Prover.verifyBatch`.
 */
import { ZkraftError } from '../../common/core/index.ts';
import {
  BATCH_SLICE,
  type BadProof,
  type ClaimLike,
  type IntegerLike,
  type KeyPolicy,
  type ProofLike,
  type VerificationKeyLike,
} from '../claims.ts';
import { admitVerificationKey } from '../formats/verification-key.ts';
import type { Verifier } from '../pairing/verifier.ts';
import {
  type ProofVerifier,
  VERIFIER_KERNELS,
  type VerifierKernel,
  type VerifierOptions,
  type VerifierTier,
} from './types.ts';

export class ThreadlessVerifier implements ProofVerifier {
  readonly tier: VerifierTier;
  readonly reasons: readonly string[];
  #verifier: Verifier | undefined;

  constructor(verifier: Verifier, tier: VerifierTier, reasons: readonly string[]) {
    this.#verifier = verifier;
    this.tier = tier;
    this.reasons = reasons;
  }

  async verify(
    key: VerificationKeyLike,
    proof: ProofLike,
    publicSignals: readonly IntegerLike[],
    options?: KeyPolicy,
  ): Promise<boolean> {
    const verifier = this.#open();
    const verificationKey = admitVerificationKey(key, options);
    return verifier.verify(verificationKey, proof, publicSignals);
  }

  async verifyBatch(
    key: VerificationKeyLike,
    items: readonly ClaimLike[],
    options?: KeyPolicy,
  ): Promise<readonly BadProof[]> {
    const verificationKey = admitVerificationKey(key, options);
    const invalid: BadProof[] = [];
    // Run at least one iteration, so that an invalid key is rejected even for an empty batch.
    for (let from = 0; from === 0 || from < items.length; from += BATCH_SLICE) {
      if (from > 0) await new Promise((resolve) => setTimeout(resolve));
      const verifier = this.#open();
      const slice = items.slice(from, from + BATCH_SLICE);
      const found = verifier.verifyBatch(verificationKey, slice);
      invalid.push(...found.map((item) => ({ ...item, index: from + item.index, confirmed: true })));
    }
    return invalid;
  }

  close(): void {
    this.#verifier = undefined;
  }

  #open(): Verifier {
    if (this.#verifier) return this.#verifier;
    throw new ZkraftError('shutting_down', 'the verifier was closed', {
      remedy: 'call createVerifier to get a new verifier',
    });
  }
}

/** Returns the `kernel` option. Throws `config_invalid` for an unknown value. */
export function readKernelChoice({ kernel = 'auto' }: VerifierOptions): VerifierKernel {
  if (VERIFIER_KERNELS.includes(kernel)) return kernel;
  throw new ZkraftError(
    'config_invalid',
    `kernel is ${JSON.stringify(kernel)}; it must be one of ${VERIFIER_KERNELS.join(', ')}`,
    { field: 'kernel' },
  );
}
