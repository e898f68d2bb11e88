/**
 * The interface of a proving backend, which does the arithmetic inside a thread.
 *
 * Each thread has its own backend instance and calls one method at a time. The task handler verifies every proof that a
 * backend returns.
 */

import type { PreparedCircuit } from './wasm/groth16/circuit.ts';
import type { BadProof, UncheckedClaim } from '../claims.ts';
import type { BinaryFile, Groth16Proof, VerificationKey, Witness } from '../formats/index.ts';
import type { BackendName } from '../types.ts';

export type { UncheckedClaim } from '../claims.ts';

export interface ProvingKey {
  /** Digest of the circuit's files, usable as a cache key. */
  readonly digest: string;
  /** The .zkey file. An in-memory file is shared by all threads and must not be modified. */
  readonly zkey: BinaryFile;
  /**
   * For the `wasm` backend: the key as loaded into WebAssembly memory (`circuit`), and the address of the scratch
   * memory used to compute the proof (`areaAt`).
   */
  readonly prepared?: { readonly circuit: PreparedCircuit; readonly areaAt?: number };
}

export interface ProverBackend {
  readonly name: BackendName;
  /** Initializes the backend, and prepares the verification key if one is given. */
  warm(verificationKey?: VerificationKey): Promise<void>;
  /**
   * Creates a proof without verifying it. The witness must have one value per wire of the key. Throws `zkey_invalid`
   * or `key_refused`.
   */
  prove(key: ProvingKey, witness: Witness): Promise<{ proof: Groth16Proof; publicSignals: readonly string[] }>;
  /**
   * Returns whether a proof is valid. The arguments are untrusted JSON values; unacceptable ones cause `vkey_invalid`,
   * `proof_malformed` or `public_signals_malformed`. This method accepts a key that allows forgery, so the caller must
   * first check the key with `admitVerificationKey`.
   */
  verify(verificationKey: unknown, proof: unknown, publicSignals: unknown): Promise<boolean>;
  /**
   * Verifies several proofs and returns the invalid or malformed ones in index order. Throws `vkey_invalid`.
   */
  verifyBatch(verificationKey: unknown, items: readonly UncheckedClaim[]): Promise<BadProof[]>;
}
