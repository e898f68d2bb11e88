/**
 * Validates workers' results before the leader commits them.
 *
 * A proof's public signals must be canonical field elements, and must equal the expected values wherever the task
 * specifies such values. The proof must verify against those signals and the circuit's published verification key.
 *
 * All curve arithmetic runs in the verifier threads (verification-queue.ts), so the main thread stays free to renew
 * leases. A queued proof is skipped if its lease ends. Quarantine ends all leases of a worker, so that worker's queued
 * proofs are never verified.
 */
import { ELEMENT_BYTES, fromBytesBE, R } from '../../common/index.ts';
import type { PackedClaim, Prover } from '../../prover/types.ts';
import { kindOf } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { TaskSpec } from '../state/index.ts';
import { VerificationQueue } from './verification-queue.ts';

export interface ProofValidatorOptions {
  readonly verifier: Pick<Prover, 'verifyPacked' | 'threads'>;
  readonly catalog: Pick<CircuitCatalog, 'verifying'>;
  readonly metrics: CoordinatorMetrics;
}

/** A proof as submitted by a worker. */
export interface SubmittedProof {
  readonly workerId: string;
  /** Whether further proofs follow in the same report. */
  readonly expectsMore?: boolean;
  readonly proof: Uint8Array;
  /** Public signals, 32 bytes each, in the circuit's order. */
  readonly signals: readonly Uint8Array[];
  /**
   * Returns whether the result is still needed. If not, verification is skipped. Without this callback, verification is
   * never skipped.
   */
  readonly isWanted?: () => boolean;
}

/**
 * The outcome of validating a proof. For a coordinator-side failure, such as a missing verification key, `validate`
 * rejects instead of returning a verdict.
 */
export type ProofVerdict =
  | { readonly ok: true; readonly claim: PackedClaim }
  | { readonly ok: false; readonly reason: string };

const PROOF_BYTES = 256;
/** A queue that is too small wastes CPU time, because workers resend each proof that is rejected with `overloaded`. */
const QUEUE_LIMITS = { queueMax: 4_096, waitMs: 25, timeoutMs: 30_000 };

export class ProofValidator {
  readonly #options: ProofValidatorOptions;
  readonly #queue: VerificationQueue;

  constructor(options: ProofValidatorOptions) {
    this.#options = options;
    const { verifier, metrics } = options;
    const onBatch = (proofs: number): void => metrics.observe('coordinator_verify_batch_proofs', proofs);
    this.#queue = new VerificationQueue({ verifier, onBatch, ...QUEUE_LIMITS });
  }

  /** Number of proofs in the verification queue. */
  get waiting(): number {
    return this.#queue.waiting;
  }

  waitingOf(owner: string): number {
    return this.#queue.waitingOf(owner);
  }

  /**
   * Validates a proof against its task. If `isWanted` returns false, skips verification and resolves with undefined.
   */
  async validate(
    task: TaskSpec,
    { workerId, proof, signals, expectsMore, isWanted = () => true }: SubmittedProof,
  ): Promise<ProofVerdict | undefined> {
    const startedMs = performance.now();
    const { owner, circuitDigest, payload } = task;
    const { verificationKey, publicSignals: names } = await this.#options.catalog.verifying(circuitDigest);
    if (proof.length !== PROOF_BYTES)
      return { ok: false, reason: `the proof has ${proof.length} bytes, expected ${PROOF_BYTES}` };
    if (signals.length !== names.length) {
      return { ok: false, reason: `received ${signals.length} public signals, expected ${names.length}` };
    }
    // A signal of the wrong length is read as the modulus, which the next check rejects.
    const values = signals.map((signal) => (signal.length === ELEMENT_BYTES ? fromBytesBE(signal) : R));
    const invalid = values.findIndex((value) => value >= R);
    if (invalid !== -1) return { ok: false, reason: `public signal ${invalid} is not a canonical field element` };
    if (!kindOf(payload).matchesSignals(payload, values, names)) {
      return { ok: false, reason: 'a public signal does not match the task' };
    }
    const claim = {
      proof: Buffer.from(proof).toString('base64'),
      publicSignals: Buffer.concat(signals).toString('base64'),
    };
    const result = await this.#queue.verify({
      owner,
      circuitDigest,
      verificationKey,
      workerId,
      claim,
      expectsMore,
      isWanted,
    });
    if (result === undefined) return undefined;
    this.#options.metrics.time('coordinator_verify_seconds', performance.now() - startedMs);
    return result.valid
      ? { ok: true, claim }
      : { ok: false, reason: result.error?.message ?? 'the proof does not verify' };
  }
}
