/** The public types of `zkraft/verifier`, shared by the browser and Node entry points. */

import type { BadProof, ClaimLike, IntegerLike, KeyPolicy, ProofLike, VerificationKeyLike } from '../claims.ts';

export const VERIFIER_KERNELS = ['auto', 'fma2', 'int2'] as const;
export type VerifierKernel = (typeof VERIFIER_KERNELS)[number];
/** A kernel tier: `fma2` uses fused multiply-add on f64 lanes, and `int2` needs only standard WebAssembly SIMD. */
export type VerifierTier = Exclude<VerifierKernel, 'auto'>;

export interface VerifierOptions {
  /**
   * The kernel tier. The default, `auto`, uses `fma2` if it is supported and passes its tests, and otherwise `int2`.
   */
  readonly kernel?: VerifierKernel;
  /** URL of the directory that serves the .wasm files. Defaults to their location in the package. */
  readonly kernelUrl?: string | URL;
  /**
   * A custom loader for kernel modules, called with a file name such as `int2.wasm`. This option takes
   * precedence over `kernelUrl`.
   */
  readonly load?: (file: string) => Promise<Uint8Array | ArrayBuffer>;
}

export interface ProofVerifier {
  readonly tier: VerifierTier;
  /** Human-readable log of the tier selection. */
  readonly reasons: readonly string[];
  /**
   * Verifies a proof. All arguments use snarkjs's JSON encoding. Rejects with `proof_malformed`,
   * `public_signals_malformed` or `vkey_invalid` for malformed input. Rejects with `key_refused` if the key allows
   * forgery (delta = +-gamma), unless `allowInsecureKey` is set. The verifier prepares each key on first use and caches
   * the 32 most recently used keys.
   */
  verify(
    verificationKey: VerificationKeyLike,
    proof: ProofLike,
    publicSignals: readonly IntegerLike[],
    options?: KeyPolicy,
  ): Promise<boolean>;
  /**
   * Verifies many proofs for one key and returns the invalid items in index order. Yields to the event loop after every
   * 64 items. If the key is invalid, the promise rejects with the same errors as `verify`.
   */
  verifyBatch(
    verificationKey: VerificationKeyLike,
    items: readonly ClaimLike[],
    options?: KeyPolicy,
  ): Promise<readonly BadProof[]>;
  /** Releases the memory and cached keys. Later verifications reject with `shutting_down`. Safe to call repeatedly. */
  close(): void;
}
