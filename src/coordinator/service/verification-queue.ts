/**
 * Queues proofs for the verifier threads and combines them into batches.
 *
 * Batch verification more than halves the cost per proof, so up to 64 queued proofs with the same verification key are
 * verified together. If proofs arrive less than `waitMs` apart, they wait up to `waitMs` for a batch to fill.
 *
 * Invalid proofs are expensive. Locating one invalid proof in a batch costs as much as one or two extra batch
 * verifications, and the cost rises to seven or eight batch verifications if all proofs are invalid. Up to four invalid
 * proofs per batch are then confirmed by the BigInt verifier, at 80 ms each. These rules limit the effect on honest
 * workers:
 *
 * - A worker's credit is the number of its valid proofs since its last invalid one, up to 64. The worker can have at
 *   most that many proofs in running batches, and can cause at most one batch per thread to fail before the credit is
 *   reset.
 * - Proofs from workers without credit are verified individually, on one thread at a time, alternating with batches.
 * - A proof is verified again individually if its rejection is unconfirmed (`BadProof.confirmed` is false) or if
 *   verifying its batch threw an error. A proof that crashes a thread therefore causes no other proof to fail.
 * - One worker can queue at most a quarter of `queueMax`. Its number of leases is no bound, because it can end a lease
 *   whose proof is queued and get another. Such proofs are dropped when their turn comes, or when the queue is full.
 *
 * An owner's circuits decide what its valid proofs cost. Each owner is therefore charged the measured time of its proofs,
 * including the preparation of their key, and the owner with the lowest charge goes next. Owners also share the queue.
 *
 * Credit is not replicated: after a failover every worker starts with zero credit.
 */
import { LRUCache } from 'lru-cache';
import type { VerificationKey } from '../../common/index.ts';
import { SharedResource, ZkraftError } from '../../common/index.ts';
import { BATCH_SLICE, type BadProof, type PackedClaim, type Prover } from '../../prover/internal.ts';

export interface QueuedProof {
  readonly owner: string;
  /** Digest of the pinned manifest, which identifies the verification key. */
  readonly circuitDigest: string;
  readonly verificationKey: VerificationKey;
  readonly workerId: string;
  readonly claim: PackedClaim;
  /** Whether further proofs follow in the same report, so that even the first waits for a batch to fill. */
  readonly expectsMore?: boolean | undefined;
  /** Returns false if the result is no longer needed. */
  readonly isWanted: () => boolean;
}

/**
 * The result of verifying one proof, or undefined if the proof was skipped because `isWanted` returned false. `error`
 * is set for a malformed proof.
 */
export type VerificationResult = { readonly valid: boolean; readonly error?: ZkraftError } | undefined;

export interface VerificationQueueOptions {
  readonly verifier: Pick<Prover, 'verifyPacked' | 'threads'>;
  /** Maximum number of one owner's queued proofs. All owners together can queue twice as many. */
  readonly queueMax: number;
  /** Maximum time that a proof waits for its batch to fill while a thread is idle. */
  readonly waitMs: number;
  /** Timeout for verifying one batch. */
  readonly timeoutMs: number;
  /** Callback that receives the size of each batch when it is dispatched. */
  readonly onBatch?: (proofs: number) => void;
}

/**
 * Limit on the cost of making room in a full queue. The queue makes room by scanning for proofs whose result is no
 * longer needed. A queue of n proofs is scanned only after n / CHECKS_PER_REJECTION arriving proofs have found no room,
 * so each rejection costs about CHECKS_PER_REJECTION calls of `isWanted`.
 */
const CHECKS_PER_REJECTION = 64;
/**
 * Maximum number of workers whose credit (count of consecutive valid proofs) is cached. A worker that is evicted from
 * the cache starts again with zero credit.
 */
const CREDITS_MAX = 10_000;

interface Entry extends QueuedProof {
  /** Time at which the proof stops waiting for its batch to fill. */
  readonly dueMs: number;
  readonly resolve: (result: VerificationResult) => void;
  readonly reject: (error: unknown) => void;
  /**
   * Whether the proof must be verified individually, because batch verification did not establish whether this proof is
   * valid.
   */
  individual: boolean;
}

export class VerificationQueue {
  readonly #options: VerificationQueueOptions;
  readonly #slots: number;
  readonly #waitMs: number;
  #waiting: Entry[] = [];
  /**
   * Credit by worker ID: the number of valid proofs since the worker's last invalid one, capped at the maximum batch
   * size. Workers with zero credit have no entry.
   */
  readonly #credits = new LRUCache<string, number>({ max: CREDITS_MAX });
  readonly #inFlight = new Tally();
  readonly #waitingOf = new Tally();
  readonly #places: SharedResource;
  /** The verification time by which each owner is ahead of the owner that was last served. Zero is not stored. */
  readonly #chargedMs = new Map<string, number>();
  /**
   * Number of arriving proofs that exceeded a queue limit since the queue was last scanned for proofs whose result is
   * no longer needed.
   */
  #overflows = 0;
  /** Arrival time of the previous proof. */
  #lastMs = Number.NEGATIVE_INFINITY;
  #running = 0;
  #individualIsRunning = false;
  #individualWasLast = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: VerificationQueueOptions) {
    this.#options = options;
    this.#slots = Math.max(1, options.verifier.threads);
    this.#waitMs = options.waitMs;
    this.#places = new SharedResource({ total: 2 * options.queueMax, unit: 'queued proofs' });
  }

  get waiting(): number {
    return this.#waiting.length;
  }

  waitingOf(owner: string): number {
    return this.#places.heldBy(owner);
  }

  /**
   * Queues a proof and resolves with its result.
   *
   * Rejects with `overloaded` if the owner's share is full or this worker has a quarter of `queueMax`. Once any worker
   * has credit, a worker without credit also gets `overloaded` while proofs awaiting individual verification fill half
   * of `queueMax`. Also rejects with the verifier's errors, and with `internal` if the task's public signals or
   * verification key are malformed. A rejected promise never means that the proof is invalid.
   */
  verify(proof: QueuedProof): Promise<VerificationResult> {
    const overload = this.#overloadError(proof);
    if (overload) return Promise.reject(overload);
    return new Promise((resolve, reject) => {
      const nowMs = performance.now();
      const mayFillBatch = proof.expectsMore || nowMs - this.#lastMs < this.#waitMs;
      const dueMs = mayFillBatch ? nowMs + this.#waitMs : nowMs;
      this.#lastMs = nowMs;
      const { owner, circuitDigest, verificationKey, workerId, claim, isWanted } = proof;
      this.#waiting.push({
        owner,
        circuitDigest,
        verificationKey,
        workerId,
        claim,
        isWanted,
        dueMs,
        resolve,
        reject,
        individual: false,
      });
      this.#count(proof, 1);
      this.#dispatch();
    });
  }

  #overloadError({ owner, workerId }: QueuedProof): ZkraftError | undefined {
    const { queueMax } = this.#options;
    const workerMax = Math.max(1, Math.floor(queueMax / 4));
    // Reject a proof from a worker without credit (no record of consecutive valid proofs) if proofs awaiting individual
    // verification fill half the queue. Skip this limit while no worker has credit, as is the case under a new leader.
    const exceedsNoCreditLimit = (): boolean =>
      this.#credits.size > 0 &&
      this.#creditOf(workerId) === 0 &&
      this.#waiting.length >= queueMax / 2 &&
      this.#waiting.filter((entry) => this.#isIndividual(entry)).length >= queueMax / 2;
    const full = (): boolean =>
      !this.#places.hasRoom(owner) || this.#waitingOf.count(workerId) >= workerMax || exceedsNoCreditLimit();
    if (!full()) return undefined;
    this.#overflows += 1;
    const isScanDue = this.#overflows * CHECKS_PER_REJECTION >= this.#waiting.length;
    if (isScanDue) this.#dropUnwanted();
    if (!full()) return undefined;
    const isWorkerLimit = this.#waitingOf.count(workerId) >= workerMax;
    const waiting = isWorkerLimit ? `${workerMax} proofs from this worker` : `${this.#waiting.length} proofs`;
    return new ZkraftError('overloaded', `verification queue limit reached (${waiting} waiting)`, {
      remedy: 'retry later',
    });
  }

  #count({ owner, workerId }: QueuedProof, change: number): void {
    this.#waitingOf.add(workerId, change);
    this.#places.count(owner, change);
  }

  #dropUnwanted(): void {
    this.#overflows = 0;
    this.#take(this.#waiting.filter((entry) => !entry.isWanted()));
  }

  /**
   * Removes `entries` from the queue and returns those whose result is still needed. Resolves the others with
   * undefined.
   */
  #take(entries: readonly Entry[]): readonly Entry[] {
    const taken = new Set(entries);
    this.#waiting = this.#waiting.filter((entry) => !taken.has(entry));
    const wanted: Entry[] = [];
    for (const entry of entries) {
      this.#count(entry, -1);
      if (entry.isWanted()) wanted.push(entry);
      else entry.resolve(undefined);
    }
    return wanted;
  }

  #dispatch(): void {
    clearTimeout(this.#timer);
    while (this.#running < this.#slots && this.#waiting.length > 0) {
      const next = this.#next();
      if (next === undefined) return;
      if (typeof next === 'number') {
        this.#timer = setTimeout(() => this.#dispatch(), next);
        return;
      }
      const wanted = this.#take(next);
      if (wanted.length > 0) void this.#run(wanted);
    }
  }

  /**
   * Returns the proofs to dispatch now, or the milliseconds to wait for a batch to fill. Returns undefined if a running
   * verification must finish first.
   */
  #next(): readonly Entry[] | number | undefined {
    const waiting = this.#inTurns();
    const individual = this.#individualIsRunning ? undefined : waiting.find((entry) => this.#isIndividual(entry));
    if (individual !== undefined && !this.#individualWasLast) return [individual];
    const batch = this.#batch(waiting);
    if (batch.length === 0) return individual && [individual];
    // Wait no longer than the oldest proof may, even if another owner goes first.
    const isInArrivalOrder = waiting === this.#waiting;
    const [oldest] = isInArrivalOrder ? batch : this.#batch(this.#waiting);
    const leftMs = (oldest as Entry).dueMs - performance.now();
    // Dispatch a partial batch early if a proof is waiting for individual verification. Otherwise the batch could be
    // delayed by that verification, which may be slow.
    if (individual !== undefined) return batch;
    const isFull = batch.length === BATCH_SLICE;
    return isFull || leftMs <= 0 ? batch : leftMs;
  }

  /** Returns the waiting proofs in the order of their owners' charges, and otherwise of their arrival. */
  #inTurns(): readonly Entry[] {
    const firstOwner = this.#waiting[0]?.owner;
    if (this.#waiting.every(({ owner }) => owner === firstOwner)) return this.#waiting;
    return this.#waiting.toSorted((a, b) => this.#chargeOf(a.owner) - this.#chargeOf(b.owner));
  }

  #chargeOf(owner: string): number {
    return this.#chargedMs.get(owner) ?? 0;
  }

  /** Measures all charges from that of the owner whose turn it is, so that an idle owner saves up no time. */
  #beginTurn({ owner: served }: Entry): void {
    const servedMs = this.#chargeOf(served);
    for (const [owner, ms] of this.#chargedMs) {
      if (ms > servedMs) this.#chargedMs.set(owner, ms - servedMs);
      else this.#chargedMs.delete(owner);
    }
  }

  #creditOf(workerId: string): number {
    return this.#credits.peek(workerId) ?? 0;
  }

  #isIndividual(entry: Entry): boolean {
    return entry.individual || this.#creditOf(entry.workerId) === 0;
  }

  /**
   * Selects the next batch: the first proofs that share a verification key. The number of a worker's proofs in all
   * running batches must not exceed that worker's credit (its count of consecutive valid proofs).
   */
  #batch(waiting: readonly Entry[]): readonly Entry[] {
    const batch: Entry[] = [];
    const room = new Map<string, number>();
    for (const entry of waiting) {
      if (batch.length === BATCH_SLICE) break;
      const hasSameKey = batch[0] === undefined || entry.circuitDigest === batch[0].circuitDigest;
      if (this.#isIndividual(entry) || !hasSameKey) continue;
      const { workerId } = entry;
      const left = room.get(workerId) ?? this.#creditOf(workerId) - this.#inFlight.count(workerId);
      if (left <= 0) continue;
      room.set(workerId, left - 1);
      batch.push(entry);
    }
    return batch;
  }

  async #run(batch: readonly Entry[]): Promise<void> {
    const [first] = batch as readonly [Entry];
    const individual = this.#isIndividual(first);
    const startedMs = performance.now();
    this.#beginTurn(first);
    this.#running += 1;
    this.#individualWasLast = individual;
    if (individual) this.#individualIsRunning = true;
    for (const { workerId } of batch) this.#inFlight.add(workerId, 1);
    try {
      const { verifier, timeoutMs, onBatch } = this.#options;
      onBatch?.(batch.length);
      const claims = batch.map(({ claim }) => claim);
      // `PooledProver.verifyPacked` in src/prover/prover.ts passes the batch to a thread.
      const bad = await verifier.verifyPacked(first.verificationKey, claims, AbortSignal.timeout(timeoutMs));
      this.#settle(batch, bad);
    } catch (error) {
      if (batch.length === 1) first.reject(error);
      else this.#retryIndividually(batch);
    } finally {
      const proofMs = (performance.now() - startedMs) / batch.length;
      for (const { owner, workerId } of batch) {
        this.#inFlight.add(workerId, -1);
        this.#chargedMs.set(owner, this.#chargeOf(owner) + proofMs);
      }
      this.#running -= 1;
      if (individual) this.#individualIsRunning = false;
      this.#dispatch();
    }
  }

  #settle(batch: readonly Entry[], bad: readonly BadProof[]): void {
    const badAt = new Map(bad.map((item) => [item.index, item]));
    const unconfirmed: Entry[] = [];
    // Process valid proofs first. A valid proof adds to its worker's credit and an invalid proof resets the credit, so
    // a worker with both valid and invalid proofs in this batch ends with zero credit.
    for (const [i, entry] of batch.entries()) {
      if (badAt.has(i)) continue;
      this.#addCredit(entry.workerId);
      entry.resolve({ valid: true });
    }
    for (const { index, error, confirmed } of badAt.values()) {
      const entry = batch[index] as Entry;
      if (error !== undefined && error.code !== 'proof_malformed') {
        // Report an internal error without penalizing the worker. The verifier rejected the public signals or the key,
        // which the coordinator supplied.
        entry.reject(
          new ZkraftError('internal', `the verifier rejected the task's public signals or key: ${error.message}`, {
            cause: error,
          }),
        );
        continue;
      }
      // Reset the worker's credit by deleting its record. A record with value 0 would occupy the cache and could evict
      // the record of an honest worker.
      this.#credits.delete(entry.workerId);
      if (!confirmed && batch.length > 1) unconfirmed.push(entry);
      else entry.resolve({ valid: false, ...(error ? { error } : {}) });
    }
    this.#retryIndividually(unconfirmed);
  }

  /**
   * Requeues proofs for individual verification. The proofs go to the front of the queue, because they have already
   * waited once.
   */
  #retryIndividually(entries: readonly Entry[]): void {
    for (const entry of entries) {
      entry.individual = true;
      this.#count(entry, 1);
    }
    this.#waiting = [...entries, ...this.#waiting];
  }

  #addCredit(workerId: string): void {
    const credit = Math.min(BATCH_SLICE, this.#creditOf(workerId) + 1);
    this.#credits.set(workerId, credit);
  }
}

/** A count of proofs per worker. */
class Tally {
  readonly #counts = new Map<string, number>();

  count(workerId: string): number {
    return this.#counts.get(workerId) ?? 0;
  }

  add(workerId: string, change: number): void {
    const count = this.count(workerId) + change;
    if (count === 0) this.#counts.delete(workerId);
    else this.#counts.set(workerId, count);
  }
}
