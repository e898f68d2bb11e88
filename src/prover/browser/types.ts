/** The public types of `zkraft/prover/browser`. */
import type { CircuitInput, IntegerLike, KeyPolicy, ProofClaim, ProofLike, VerificationKeyLike } from '../claims.ts';

/**
 * A file: its URL, which may be relative to the page, a `Blob` or its bytes. Bytes must not change until the call has
 * settled. Each call requests a URL with the global `fetch`. The prover recognizes a file that it has already loaded by
 * the HTTP validators of its URL, or else by its contents.
 */
export type BrowserFile = string | URL | Blob | ArrayBufferLike | ArrayBufferView;

export interface BrowserCircuit extends KeyPolicy {
  /** Groth16 proving key over BN254, in snarkjs's .zkey format. */
  readonly zkey: BrowserFile;
  /** Witness calculator compiled by circom 2. `prove` requires it. */
  readonly wasm?: BrowserFile | undefined;
}

export interface BrowserProverOptions {
  /**
   * Number of workers that share the multi-scalar multiplications, from 1 to 32. One more worker computes the witness.
   * Default: the number of cores, but at most 4, or 8 for a key whose domain has more than 2^16 points.
   */
  readonly threads?: number | undefined;
  /**
   * URL of a directory on the page's origin that has a copy of the package's `dist/bundles/browser/prover-worker.js`. The
   * prover uses that file only if the content security policy forbids workers from `blob:` URLs. Default: the directory of
   * this module. Set it if the page has such a policy, and its bundler does not copy the file.
   */
  readonly assetsUrl?: string | URL | undefined;
}

/** Downloading the files, loading the key, or proving. A call skips the phases that it does not need. */
export type BrowserPhase = 'download' | 'load' | 'prove';

export interface BrowserProveOptions {
  /**
   * If this signal is aborted, the work stops and the call rejects with `prover_aborted`. If the workers were busy, the
   * next call starts new ones, and loads its key again.
   */
  readonly signal?: AbortSignal | undefined;
  /** Receives the completed fraction of the current phase, from 0 to 1. If the callback throws, the call fails. */
  readonly onProgress?: ((phase: BrowserPhase, fraction: number) => void) | undefined;
}

/**
 * A Groth16 prover and verifier that computes in Web Workers. Its calls run one at a time, in order, and report
 * failures as `ZkraftError`. It remains usable after any failure.
 * @experimental
 */
export interface BrowserProver {
  /** The largest number of workers that share the multi-scalar multiplications of a proof. */
  readonly threads: number;
  /** The kernel tier: `fma2` needs relaxed SIMD and fused multiply-add, and the slower `int2` only standard SIMD. */
  readonly tier: 'fma2' | 'int2';
  /**
   * Downloads and loads the circuit, and has the browser compile the arithmetic, so that the first proof is
   * nearly as fast as later ones. Call it while the user reads the page. Rejects for the files as `prove` does,
   * except for the faults of a key that the prover looks for only after a failed proof.
   */
  warm(circuit: BrowserCircuit, options?: BrowserProveOptions): Promise<void>;
  /**
   * Creates a proof, and verifies it before returning. The result has snarkjs's JSON encoding. Rejects with:
   * - `file_not_found` if a download fails;
   * - `zkey_invalid`, `key_refused` or `circuit_wasm_invalid` for a damaged, unsafe or mismatched file;
   * - `invalid_input` or `unsatisfied_constraint` for the input;
   * - `out_of_memory`, `prover_crashed`, `prover_timeout` or `prover_aborted`.
   */
  prove(circuit: BrowserCircuit, input: CircuitInput, options?: BrowserProveOptions): Promise<ProofClaim>;
  /** Like `prove`, but from a witness in snarkjs's .wtns format. Rejects with `wtns_invalid` if it does not fit the key. */
  proveWitness(circuit: BrowserCircuit, wtns: BrowserFile, options?: BrowserProveOptions): Promise<ProofClaim>;
  /**
   * Returns whether a proof is valid. Rejects malformed input with `proof_malformed`, `public_signals_malformed` or
   * `vkey_invalid`, and a key that allows forged proofs with `key_refused`, unless `allowInsecureKey` is set.
   */
  verify(
    verificationKey: VerificationKeyLike,
    proof: ProofLike,
    publicSignals: readonly IntegerLike[],
    options?: KeyPolicy,
  ): Promise<boolean>;
  /** Terminates the workers. Unfinished and later calls reject with `shutting_down`. Safe to call repeatedly. */
  close(): Promise<void>;
}
