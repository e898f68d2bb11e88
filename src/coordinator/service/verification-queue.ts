/**
 * Queues reports of proofs for the verifier threads, and divides or combines them into batches.
 *
 * Batch verification more than halves the cost per proof, so queued proofs with the same verification key are
 * verified together, usually up to 64. If proofs arrive less than `waitMs` apart, they wait up to `waitMs` for a batch to fill.
 *
 * Invalid proofs are expensive. Locating one invalid proof in a batch costs as much as one or two extra batch
 * verifications, and the cost rises to seven or eight batch verifications if all proofs are invalid. Up to four invalid
 * proofs per batch are then confirmed by the BigInt verifier, at 80 ms each. These rules limit the effect on honest
 * workers:
 *
 * - A worker's credit is the number of its valid proofs since its last invalid one. The worker can have at most that many
 *   proofs in running batches, and can cause at most one batch per thread to fail before the credit is reset.
 * - Proofs from workers without credit are verified individually, on one thread at a time, alternating with batches.
 * - A proof is verified again individually if its rejection is unconfirmed (`BadProof.confirmed` is false) or if
 *   verifying its batch threw an error. A proof that crashes a thread therefore causes no other proof to fail.
 * - One worker can queue `newWorkerMax` proofs, or as many as its credit, up to a quarter of `queueMax`. Its number of
 *   leases is no bound, because it can end a lease whose proof is queued and get another. Such proofs are dropped when
 *   their turn comes, or when the queue is full.
 *
 * An owner's circuits decide what its valid proofs cost. Each owner is therefore charged the measured time of its proofs,
 * including the preparation of their key, and the owner with the lowest charge goes next. Owners also share the queue.
 *
 * Credit is not replicated: after a failover every worker starts with zero credit.
 */
import { LRUCache } from 'lru-cache';
import type { VerificationKey } from '../../common/index.ts';
import { SharedResource, ZkraftError } from '../../common/index.ts';
import { BATCH_SLICE, type BadProof, PACKED_MAX, type PackedClaim, type Prover } from '../../prover/internal.ts';

/** Proofs that a worker reported together. The callbacks take an index in `claims`, and must not throw. */
export interface QueuedReport {
  readonly owner: string;
  /** Digest of the pinned manifest, which identifies the verification key. */
  readonly circuitDigest: string;
  readonly verificationKey: VerificationKey;
  readonly workerId: string;
  readonly claims: readonly PackedClaim[];
  /** Returns false if a proof's result is no longer needed. */
  readonly isWanted: (index: number) => boolean;
  /** Receives each proof's result as soon as it is known, so that an invalid proof can end the leases of the others. */
  readonly onResult: (index: number, result: VerificationResult) => void;
}

/**
 * The result for one proof. An `invalid` proof has an `error` if it is malformed. `failed` never means that the proof is
 * invalid. Its `error` is `overloaded`, an error of the verifier, or `internal` if the task's public signals or
 * verification key are malformed.
 */
export type VerificationResult =
  | { readonly kind: 'valid' }
  | { readonly kind: 'unwanted' }
  | { readonly kind: 'invalid'; readonly error: ZkraftError | undefined }
  | { readonly kind: 'failed'; readonly error: unknown };

export interface VerificationQueueOptions {
  readonly verifier: Pick<Prover, 'verifyPacked' | 'threads'>;
  /** Maximum number of one owner's queued proofs. All owners together can queue twice as many. */
  readonly queueMax: number;
  /** Number of proofs that a worker can queue whatever its credit. */
  readonly newWorkerMax: number;
  /** Number of proofs awaiting individual verification beyond which workers without credit can queue none. */
  readonly individualMax: number;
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

interface Report extends QueuedReport {
  /** Time at which the proofs stop waiting for their batch to fill. */
  readonly dueMs: number;
  /** Number of proofs that have no result yet. */
  unsettled: number;
  readonly resolve: () => void;
}

/** Some of a report's proofs. */
interface Entry {
  readonly report: Report;
  indices: readonly number[];
  /** Whether the proofs must be verified individually, because their batch did not establish whether they are valid. */
  readonly individual: boolean;
}

/** The first `count` proofs of a queued entry. */
interface Part {
  readonly entry: Entry;
  readonly count: number;
}

const sizeOf = (parts: readonly Part[]): number => parts.reduce((sum, { count }) => sum + count, 0);

export class VerificationQueue {
  readonly #options: VerificationQueueOptions;
  readonly #slots: number;
  readonly #waitMs: number;
  /** The most proofs that one worker can queue. */
  readonly #workerMax: number;
  #waiting: Entry[] = [];
  /**
   * Credit by worker ID: the number of valid proofs since the worker's last invalid one. Workers with zero credit have
   * no entry.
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
  /** Arrival time of the previous report. */
  #lastMs = Number.NEGATIVE_INFINITY;
  #running = 0;
  #individualIsRunning = false;
  #individualWasLast = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: VerificationQueueOptions) {
    this.#options = options;
    this.#slots = Math.max(1, options.verifier.threads);
    this.#waitMs = options.waitMs;
    this.#workerMax = Math.max(1, Math.floor(options.queueMax / 4));
    this.#places = new SharedResource({ total: 2 * options.queueMax, unit: 'queued proofs' });
  }

  get waiting(): number {
    return this.#places.used;
  }

  waitingOf(owner: string): number {
    return this.#places.heldBy(owner);
  }

  /**
   * Queues a report's proofs, and resolves when `onResult` has been called for each of them.
   *
   * The proofs that exceed the limit of the owner or of the worker fail with `overloaded`. Once any worker has credit, so
   * do those of a worker without credit that exceed `individualMax`.
   */
  verify(queued: QueuedReport): Promise<void> {
    const { owner, circuitDigest, verificationKey, workerId, claims, isWanted, onResult } = queued;
    if (claims.length === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const nowMs = performance.now();
      const mayFillBatch = claims.length > 1 || nowMs - this.#lastMs < this.#waitMs;
      const report: Report = {
        owner,
        circuitDigest,
        verificationKey,
        workerId,
        claims,
        isWanted,
        onResult,
        dueMs: mayFillBatch ? nowMs + this.#waitMs : nowMs,
        unsettled: claims.length,
        resolve,
      };
      const indices = claims.map((_, index) => index);
      const excess = indices.splice(this.#makeRoom(report));
      if (indices.length > 0) {
        this.#lastMs = nowMs;
        this.#waiting.push({ report, indices, individual: false });
        this.#count(report, indices.length);
      }
      if (excess.length > 0) settle(report, excess, { kind: 'failed', error: this.#overloadError(workerId) });
      this.#dispatch();
    });
  }

  /** Returns how many of a report's proofs can be queued. */
  #makeRoom(report: Report): number {
    const room = this.#roomFor(report);
    if (room === report.claims.length) return room;
    this.#overflows += report.claims.length - room;
    const isScanDue = this.#overflows * CHECKS_PER_REJECTION >= this.waiting;
    if (!isScanDue) return room;
    this.#overflows = 0;
    for (const entry of this.#waiting) {
      const queued = entry.indices.length;
      entry.indices = keepWanted(entry.report, entry.indices);
      this.#count(entry.report, entry.indices.length - queued);
    }
    this.#removeEmpty();
    return this.#roomFor(report);
  }

  #roomFor({ owner, workerId, claims }: Report): number {
    const { individualMax } = this.#options;
    let room = Math.min(claims.length, this.#limitOf(workerId) - this.#waitingOf.count(workerId));
    // Skip the limit for workers without credit while no worker has credit, as is the case under a new leader.
    const isUnproven = this.#credits.size > 0 && this.#creditOf(workerId) === 0;
    if (isUnproven && this.waiting + room > individualMax) {
      const individual = this.#waiting.filter((entry) => this.#isIndividual(entry));
      room = Math.min(room, individualMax - individual.reduce((sum, { indices }) => sum + indices.length, 0));
    }
    while (room > 0 && !this.#places.hasRoom(owner, room)) room -= 1;
    return Math.max(0, room);
  }

  #limitOf(workerId: string): number {
    return Math.min(this.#workerMax, Math.max(this.#options.newWorkerMax, this.#creditOf(workerId)));
  }

  #overloadError(workerId: string): ZkraftError {
    const ofWorker = this.#waitingOf.count(workerId);
    const waiting =
      ofWorker >= this.#limitOf(workerId) ? `${ofWorker} proofs from this worker` : `${this.waiting} proofs`;
    return new ZkraftError('overloaded', `verification queue limit reached (${waiting} waiting)`, {
      remedy: 'retry later',
    });
  }

  #count({ owner, workerId }: Report, change: number): void {
    this.#waitingOf.add(workerId, change);
    this.#places.count(owner, change);
  }

  #removeEmpty(): void {
    this.#waiting = this.#waiting.filter(({ indices }) => indices.length > 0);
  }

  /** Removes proofs from the queue, and returns those whose result is still needed. */
  #take(parts: readonly Part[]): readonly Entry[] {
    const taken: Entry[] = [];
    for (const { entry, count } of parts) {
      const { report, individual } = entry;
      const indices = keepWanted(report, entry.indices.slice(0, count));
      entry.indices = entry.indices.slice(count);
      this.#count(report, -count);
      if (indices.length > 0) taken.push({ report, indices, individual });
    }
    this.#removeEmpty();
    return taken;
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
  #next(): readonly Part[] | number | undefined {
    const waiting = this.#inTurns();
    const entry = this.#individualIsRunning ? undefined : waiting.find((other) => this.#isIndividual(other));
    const individual = entry && [{ entry, count: 1 }];
    if (individual !== undefined && !this.#individualWasLast) return individual;
    const batch = this.#batch(waiting);
    if (batch.length === 0) return individual;
    // Dispatch a partial batch early if a proof is waiting for individual verification. Otherwise the batch could be
    // delayed by that verification, which may be slow.
    if (individual !== undefined || sizeOf(batch) >= BATCH_SLICE) return batch;
    // Wait no longer than the oldest proof may, even if another owner goes first.
    const isInArrivalOrder = waiting === this.#waiting;
    const [oldest] = isInArrivalOrder ? batch : this.#batch(this.#waiting);
    const leftMs = (oldest as Part).entry.report.dueMs - performance.now();
    return leftMs <= 0 ? batch : leftMs;
  }

  /** Returns the waiting entries in the order of their owners' charges, and otherwise of their arrival. */
  #inTurns(): readonly Entry[] {
    const firstOwner = this.#waiting[0]?.report.owner;
    if (this.#waiting.every(({ report }) => report.owner === firstOwner)) return this.#waiting;
    return this.#waiting.toSorted((a, b) => this.#chargeOf(a.report.owner) - this.#chargeOf(b.report.owner));
  }

  #chargeOf(owner: string): number {
    return this.#chargedMs.get(owner) ?? 0;
  }

  /** Measures all charges from that of the owner whose turn it is, so that an idle owner saves up no time. */
  #beginTurn({ owner: served }: Report): void {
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
    return entry.individual || this.#creditOf(entry.report.workerId) === 0;
  }

  /**
   * Returns the size of a full batch. The proofs of a batch are committed together, so a backlog takes longer batches, unless
   * they would leave a thread idle or delay another owner.
   */
  #batchSize(): number {
    const hasOneOwner = this.waiting === this.waitingOf(this.#waiting[0]?.report.owner ?? '');
    return hasOneOwner && this.waiting >= this.#slots * PACKED_MAX ? PACKED_MAX : BATCH_SLICE;
  }

  /**
   * Selects the next batch: the first proofs that share a verification key. The number of a worker's proofs in all
   * running batches must not exceed that worker's credit (its count of consecutive valid proofs).
   */
  #batch(waiting: readonly Entry[]): readonly Part[] {
    const batch: Part[] = [];
    const chosen = new Tally();
    let room = this.#batchSize();
    for (const entry of waiting) {
      if (room === 0) break;
      const { workerId, circuitDigest } = entry.report;
      const hasSameKey = batch[0] === undefined || circuitDigest === batch[0].entry.report.circuitDigest;
      if (!hasSameKey || this.#isIndividual(entry)) continue;
      const unusedCredit = this.#creditOf(workerId) - this.#inFlight.count(workerId) - chosen.count(workerId);
      const count = Math.min(room, unusedCredit, entry.indices.length);
      if (count <= 0) continue;
      chosen.add(workerId, count);
      room -= count;
      batch.push({ entry, count });
    }
    return batch;
  }

  async #run(batch: readonly Entry[]): Promise<void> {
    const [first] = batch as readonly [Entry];
    const individual = this.#isIndividual(first);
    const startedMs = performance.now();
    const claims: PackedClaim[] = [];
    this.#beginTurn(first.report);
    this.#running += 1;
    this.#individualWasLast = individual;
    if (individual) this.#individualIsRunning = true;
    for (const { report, indices } of batch) {
      this.#inFlight.add(report.workerId, indices.length);
      for (const index of indices) claims.push(report.claims[index] as PackedClaim);
    }
    try {
      const { verifier, timeoutMs, onBatch } = this.#options;
      onBatch?.(claims.length);
      // `PooledProver.verifyPacked` in src/prover/prover.ts passes the batch to a thread.
      const bad = await verifier.verifyPacked(first.report.verificationKey, claims, AbortSignal.timeout(timeoutMs));
      this.#settleBatch(batch, bad, claims.length === 1);
    } catch (error) {
      if (claims.length === 1) settle(first.report, first.indices, { kind: 'failed', error });
      else this.#retryIndividually(batch);
    } finally {
      const proofMs = (performance.now() - startedMs) / claims.length;
      for (const { report, indices } of batch) {
        const { owner, workerId } = report;
        this.#inFlight.add(workerId, -indices.length);
        this.#chargedMs.set(owner, this.#chargeOf(owner) + proofMs * indices.length);
      }
      this.#running -= 1;
      if (individual) this.#individualIsRunning = false;
      this.#dispatch();
    }
  }

  #settleBatch(batch: readonly Entry[], bad: readonly BadProof[], isAlone: boolean): void {
    const badAt = new Map(bad.map((item) => [item.index, item]));
    const rejected: [Report, number, BadProof][] = [];
    let position = 0;
    // Process valid proofs first. A valid proof adds to its worker's credit and an invalid proof resets the credit, so
    // a worker with both valid and invalid proofs in this batch ends with zero credit.
    for (const { report, indices } of batch) {
      const valid: number[] = [];
      for (const index of indices) {
        const item = badAt.get(position);
        position += 1;
        if (item === undefined) valid.push(index);
        else rejected.push([report, index, item]);
      }
      if (valid.length === 0) continue;
      this.#credits.set(report.workerId, this.#creditOf(report.workerId) + valid.length);
      settle(report, valid, { kind: 'valid' });
    }
    const unconfirmed: Omit<Entry, 'individual'>[] = [];
    for (const [report, index, { error, confirmed }] of rejected) {
      if (error !== undefined && error.code !== 'proof_malformed') {
        // Report an internal error without penalizing the worker. The verifier rejected the public signals or the key,
        // which the coordinator supplied.
        const message = `the verifier rejected the task's public signals or key: ${error.message}`;
        settle(report, [index], { kind: 'failed', error: new ZkraftError('internal', message, { cause: error }) });
        continue;
      }
      // Reset the worker's credit by deleting its record. A record with value 0 would occupy the cache and could evict
      // the record of an honest worker.
      this.#credits.delete(report.workerId);
      if (confirmed || isAlone) settle(report, [index], { kind: 'invalid', error });
      else unconfirmed.push({ report, indices: [index] });
    }
    if (unconfirmed.length > 0) this.#retryIndividually(unconfirmed);
  }

  /**
   * Requeues proofs for individual verification. The proofs go to the front of the queue, because they have already
   * waited once.
   */
  #retryIndividually(entries: readonly Omit<Entry, 'individual'>[]): void {
    for (const { report, indices } of entries) this.#count(report, indices.length);
    const retries = entries.map(({ report, indices }) => ({ report, indices, individual: true }));
    this.#waiting = [...retries, ...this.#waiting];
  }
}

function settle(report: Report, indices: readonly number[], result: VerificationResult): void {
  for (const index of indices) report.onResult(index, result);
  report.unsettled -= indices.length;
  if (report.unsettled === 0) report.resolve();
}

/** Returns the proofs whose result is still needed, and settles the others. */
function keepWanted(report: Report, indices: readonly number[]): number[] {
  const wanted: number[] = [];
  for (const index of indices) {
    if (report.isWanted(index)) wanted.push(index);
    else settle(report, [index], { kind: 'unwanted' });
  }
  return wanted;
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
