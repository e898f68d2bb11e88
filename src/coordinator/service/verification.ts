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
import { ELEMENT_BYTES, fromBytesBE, invariant, R } from '../../common/index.ts';
import type { PackedClaim, Prover } from '../../prover/types.ts';
import { kindOf } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { TaskSpec } from '../state/index.ts';
import { VerificationQueue, type VerificationResult } from './verification-queue.ts';

export interface ProofValidatorOptions {
  readonly verifier: Pick<Prover, 'verifyPacked' | 'threads'>;
  readonly catalog: Pick<CircuitCatalog, 'verifying'>;
  readonly metrics: CoordinatorMetrics;
}

/** A proof as submitted by a worker, with the task that it claims to prove. */
export interface SubmittedProof {
  readonly spec: TaskSpec;
  readonly proof: Uint8Array;
  /** Public signals, 32 bytes each, in the circuit's order. */
  readonly signals: readonly Uint8Array[];
}

/** Proofs of one assignment, which therefore have one owner and one circuit. */
export interface SubmittedReport<Proof extends SubmittedProof> {
  readonly workerId: string;
  readonly proofs: readonly Proof[];
  /** Returns whether a proof's verdict is still needed. If not, its verification is skipped. */
  readonly isWanted: (proof: Proof) => boolean;
  /** Receives each proof's verdict as soon as it is known. Must not throw. */
  readonly onVerdict: (proof: Proof, verdict: ProofVerdict) => void;
}

/** `failed` is a coordinator-side failure, such as a full queue, and says nothing about the proof. */
export type ProofVerdict =
  | { readonly kind: 'valid'; readonly claim: PackedClaim }
  | { readonly kind: 'invalid'; readonly reason: string }
  | { readonly kind: 'unwanted' }
  | { readonly kind: 'failed'; readonly error: unknown };

const PROOF_BYTES = 256;
/**
 * A queue that is too small wastes CPU time, because workers resend each proof that is rejected with `overloaded`. One
 * owner's share holds the proofs of 1.6 s at 10,000 proofs a second.
 */
const QUEUE_LIMITS = { queueMax: 16_384, newWorkerMax: 1_024, individualMax: 2_048, waitMs: 25, timeoutMs: 30_000 };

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
   * Validates proofs against their tasks, and resolves when each has had its verdict. Rejects without a verdict if the
   * verification key is unavailable.
   */
  async validate<Proof extends SubmittedProof>(report: SubmittedReport<Proof>): Promise<void> {
    const { catalog, metrics } = this.#options;
    const { workerId, proofs, isWanted, onVerdict } = report;
    if (proofs[0] === undefined) return;
    const startedMs = performance.now();
    const { owner, circuitDigest } = proofs[0].spec;
    const circuit = await catalog.verifying(circuitDigest);
    const queued: Proof[] = [];
    const claims: PackedClaim[] = [];
    for (const proof of proofs) {
      const rejection = check(proof, circuitDigest, circuit.publicSignals);
      if (rejection !== undefined) {
        onVerdict(proof, rejection);
        continue;
      }
      queued.push(proof);
      claims.push({ proof: base64Of([proof.proof]), publicSignals: base64Of(proof.signals) });
    }
    let verified = 0;
    await this.#queue.verify({
      owner,
      circuitDigest,
      verificationKey: circuit.verificationKey,
      workerId,
      claims,
      isWanted: (index) => isWanted(queued[index] as Proof),
      onResult: (index, result) => {
        if (result.kind === 'valid' || result.kind === 'invalid') verified += 1;
        onVerdict(queued[index] as Proof, verdictOf(result, claims[index] as PackedClaim));
      },
    });
    metrics.timeEach('coordinator_verify_seconds', performance.now() - startedMs, verified);
  }
}

/** Returns the verdict on a proof that need not be verified, because its form or its public signals are wrong. */
function check(
  { spec, proof, signals }: SubmittedProof,
  circuitDigest: string,
  names: readonly string[],
): ProofVerdict | undefined {
  if (proof.length !== PROOF_BYTES) return invalid(`the proof has ${proof.length} bytes, expected ${PROOF_BYTES}`);
  if (signals.length !== names.length)
    return invalid(`received ${signals.length} public signals, expected ${names.length}`);
  // A signal of the wrong length is read as the modulus, which the next check rejects.
  const values = signals.map((signal) => (signal.length === ELEMENT_BYTES ? fromBytesBE(signal) : R));
  const position = values.findIndex((value) => value >= R);
  if (position !== -1) return invalid(`public signal ${position} is not a canonical field element`);
  const { payload } = spec;
  try {
    invariant(spec.circuitDigest === circuitDigest, 'the proofs of a report must have one circuit');
    if (!kindOf(payload).matchesSignals(payload, values, names))
      return invalid('a public signal does not match the task');
  } catch (error) {
    return { kind: 'failed', error };
  }
  return undefined;
}

const invalid = (reason: string): ProofVerdict => ({ kind: 'invalid', reason });

function verdictOf(result: VerificationResult, claim: PackedClaim): ProofVerdict {
  if (result.kind === 'valid') return { kind: 'valid', claim };
  return result.kind === 'invalid' ? invalid(result.error?.message ?? 'the proof does not verify') : result;
}

/** Holds a proof or a few signals while they are encoded, because allocating a buffer costs more than the encoding. */
const scratch = Buffer.alloc(1_024);

function base64Of(parts: readonly Uint8Array[]): string {
  let length = 0;
  for (const part of parts) {
    if (length + part.length > scratch.length) return Buffer.concat(parts).toString('base64');
    scratch.set(part, length);
    length += part.length;
  }
  return scratch.toString('base64', 0, length);
}
