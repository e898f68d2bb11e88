/**
 * The measured speeds of the threads and of the GPU with one proving key, and the decisions that follow from them. The
 * module is pure: shared-queue.ts takes the measurements and acts on the decisions. Times are in milliseconds.
 * See docs/design/prover.md#sharing-the-work.
 */
import { SLOTS_MAX } from '../../../common/core/index.ts';

/** Number of recent measurements from which a value is taken. */
const SAMPLES = 5;
/** Part of its weight that a call keeps in `CallCost` when another call is recorded. */
const DECAY = 0.7;
/** A full call lasts this many times as long as the fixed cost of a call, and at least `CALL_MS_MIN`. */
const CALL_PER_FIXED_COST = 16;
const CALL_MS_MIN = 200;
/**
 * A worker holds no more work than it finishes in this time, or in `HELD_PROOFS_MAX` times the time of a proof on one
 * thread, whichever is longer. Other workers could start on the rest sooner.
 */
const HELD_MS_MAX = 2_000;
const HELD_PROOFS_MAX = 4;
/** The threads take this many items of a batch at a time, but no more than this time of one thread. */
const RUN_ITEMS = 16;
const RUN_MS_MAX = 6_000;
/** Number of threads from which the `wasm` backend splits any proof. */
const SPLIT_THREADS = 3;
/** The threads are measured again once the GPU has spent this many times their time on lone proofs. */
const REMEASURE_AFTER = 20;

/** The latest measurements of a value. The median ignores a proof that also had to load its key or build tables. */
class Recent {
  readonly #values: number[] = [];
  median: number | undefined;
  least: number | undefined;
  most: number | undefined;

  add(value: number): void {
    this.#values.push(value);
    if (this.#values.length > SAMPLES) this.#values.shift();
    const sorted = this.#values.toSorted((a, b) => a - b);
    this.least = sorted[0];
    this.median = sorted[(sorted.length - 1) >> 1];
    this.most = sorted.at(-1);
  }
}

/** A cost of a GPU call that is linear in the number of its proofs. */
class CallCost {
  readonly #first = new Recent();
  /** Weighted sums over the calls with several proofs. */
  #sums = { ms: 0, proofs: 0, calls: 0 };

  record(count: number, ms: number): void {
    if (count === 1 || ms < this.firstMs) this.#first.add(ms);
    if (count === 1) return;
    const sums = this.#sums;
    this.#sums = { ms: DECAY * sums.ms + ms, proofs: DECAY * sums.proofs + count, calls: DECAY * sums.calls + 1 };
  }

  get firstMs(): number {
    return this.#first.median ?? 0;
  }

  /** The cost of each further proof. */
  get nextMs(): number {
    const { ms, proofs, calls } = this.#sums;
    return calls === 0 ? this.firstMs : Math.max(this.firstMs / 1_000, (ms - calls * this.firstMs) / (proofs - calls));
  }

  of(count: number): number {
    return this.firstMs + (count - 1) * this.nextMs;
  }
}

/** The work that is ahead of a decision. */
export interface Backlog {
  /** Time until the GPU has ended the calls that it has taken. */
  readonly gpuMs: number;
  /** Time that the threads need for the proofs that they have taken. */
  readonly threadsMs: number;
  /** Time that the threads would need for all waiting proofs. */
  readonly waitingMs: number;
}

export class Speeds {
  readonly #threads: number;
  /** The most proofs that fit in a call. */
  readonly countMax: number;
  /** Time of all threads together for one single proof, and for one item of a batch. */
  readonly #singleMs = new Recent();
  readonly #itemMs = new Recent();
  /** Time of a single proof in an otherwise idle prover. */
  readonly #loneMs = new Recent();
  readonly #call = new CallCost();
  /** CPU time of the GPU process. A software adapter computes on the CPUs, and a driver may poll. */
  readonly #driver = new CallCost();
  /** Time of one thread for the witness of a proof, and for blinding and verifying a proof from the GPU. */
  readonly #witnessMs = new Recent();
  #finishMs = new Recent();
  /** Time that a call spends on the threads before and after the GPU, including its waits for them. */
  readonly #beforeMs = new Recent();
  readonly #afterMs = new Recent();
  #loneGpuMs = 0;
  #hasFinished = false;

  constructor(threads: number, countMax: number) {
    this.#threads = threads;
    this.countMax = countMax;
  }

  /** Records a run on the threads. `ms` is its time per proof, divided by the number of runs that shared the threads. */
  recordRun(run: { ms: number; witnessMs: number; isBatch: boolean; wasAlone: boolean }): void {
    this.#witnessMs.add(run.witnessMs);
    if (run.isBatch) this.#itemMs.add(run.ms);
    else if (!run.wasAlone) this.#singleMs.add(run.ms);
    else {
      this.#loneMs.add(run.ms);
      this.#loneGpuMs = 0;
    }
  }

  /** Records the time for which a call occupied the GPU, and the CPU time of the GPU process. */
  recordCall(count: number, ms: number, cpuMs: number): void {
    this.#call.record(count, ms);
    this.#driver.record(count, cpuMs);
    if (count === 1) this.#loneGpuMs += ms;
  }

  /** Records the threads' part of a call. `witnessMs` and `finishMs` are per proof. */
  recordAssistance(times: { beforeMs: number; afterMs: number; witnessMs: number; finishMs: number }): void {
    this.#beforeMs.add(times.beforeMs);
    this.#afterMs.add(times.afterMs);
    this.#witnessMs.add(times.witnessMs);
    // The first call also prepares the threads' verifiers.
    if (this.#hasFinished) this.#finishMs.add(times.finishMs);
    this.#hasFinished = true;
  }

  /** Forgets what only real calls measure. An outlier could otherwise prevent the calls that would correct it. */
  forgetAssistance(): void {
    this.#finishMs = new Recent();
    this.#hasFinished = false;
  }

  /** Returns the time of all threads together for one proof, or 0 if the threads have not been measured. */
  threadsMs(isBatch: boolean): number {
    const item = this.#itemMs.median;
    const single = this.#singleMs.median;
    return (isBatch ? item : single) ?? single ?? this.#loneMs.least ?? item ?? 0;
  }

  callMs(count: number): number {
    return this.#call.of(count);
  }

  /** Number of proofs in a full call. */
  get fullCount(): number {
    const { firstMs, nextMs } = this.#call;
    const ms = Math.max(CALL_MS_MIN, Math.min(HELD_MS_MAX, CALL_PER_FIXED_COST * (firstMs - nextMs)));
    return Math.max(1, Math.min(this.countMax, Math.ceil(ms / nextMs)));
  }

  /** Time of the GPU for one proof of a full call. */
  get gpuMs(): number {
    return this.callMs(this.fullCount) / this.fullCount;
  }

  /** Time before the GPU is free at which the next call must start on its witnesses, with a margin for sending them. */
  get leadMs(): number {
    return (this.#beforeMs.most ?? 0) + this.callMs(this.fullCount) / 10;
  }

  /** Number of calls that keep the GPU busy: one on it, one behind that, and more if witnesses take longer than a call. */
  get callsMax(): number {
    const more = Math.round(this.leadMs / Math.max(1, this.callMs(this.fullCount)));
    return 2 + Math.min(this.#threads, more);
  }

  /**
   * Returns whether a call takes at most half as much time from the CPUs as its proofs would take on the threads. The
   * threads' best time counts, because a software adapter slows them down while it works.
   */
  savesCpuTime(count: number, isBatch: boolean): boolean {
    const assistMs = (this.#witnessMs.median ?? 0) + (this.#finishMs.median ?? 0);
    const ownMs = this.#threads * ((isBatch ? this.#itemMs : this.#singleMs).least ?? this.threadsMs(isBatch));
    return this.#driver.of(count) / count + assistMs < ownMs / 2;
  }

  /**
   * Returns how many of `waiting` proofs the GPU should take: the most that it ends before the threads would have ended
   * the first of them, if they proved it after all other work.
   */
  countForGpu(waiting: number, isBatch: boolean, backlog: Backlog): number {
    const threadsMs = this.threadsMs(isBatch);
    const loneMs = this.#loneMs.least ?? 0;
    const isLone = backlog.gpuMs + backlog.threadsMs === 0 && backlog.waitingMs <= threadsMs;
    if (isLone && !isBatch && this.#loneGpuMs >= REMEASURE_AFTER * loneMs) return 0;
    for (let count = waiting; count > 0; count--) {
      const perThread = Math.ceil(count / this.#threads);
      const startMs = Math.max(backlog.gpuMs, perThread * (this.#witnessMs.median ?? 0));
      const gpuEndMs = startMs + this.callMs(count) + perThread * (this.#finishMs.median ?? 0);
      const queuedMs = backlog.threadsMs + backlog.waitingMs - (count - 1) * threadsMs;
      if (gpuEndMs < (isLone && !isBatch ? loneMs : Math.max(loneMs, queuedMs)))
        return this.savesCpuTime(count, isBatch) ? count : 0;
    }
    return 0;
  }

  /**
   * Returns how many of a batch's `waiting` items the threads take at a time. A slice keeps a thread from the GPU's
   * witnesses, so slices are shorter if the GPU is the faster side. If it adds nothing, the threads take all items.
   */
  countForThreads(waiting: number): number {
    const threadsMs = this.threadsMs(true);
    if (threadsMs === 0 || this.gpuMs === 0) return RUN_ITEMS;
    if (this.proofsToHold(1, true) === 0) return waiting;
    const count = Math.ceil(RUN_ITEMS * Math.min(1, (2 * this.gpuMs) / threadsMs));
    return Math.min(count, Math.ceil(RUN_MS_MAX / (this.#threads * threadsMs)));
  }

  /**
   * Returns the least number of threads for each proof on the threads. If the GPU is much faster, proofs are split,
   * because a thread that makes a whole proof would keep the GPU waiting for witnesses. A short batch item is not split,
   * because it would then share no work.
   */
  threadsPerProof(isBatch: boolean): number {
    const threadsMs = this.threadsMs(isBatch);
    const isShort = isBatch && this.#threads * threadsMs < this.callMs(this.fullCount);
    return threadsMs > 4 * this.gpuMs && !isShort && this.proofsToHold(1, isBatch) > 0 ? SPLIT_THREADS : 1;
  }

  /**
   * Returns how many proofs must be in progress, beside one request for each thread, to keep the GPU busy. A request has
   * `size` proofs. By Little's law, the number is the rate of proofs times the time that each spends in the prover.
   */
  proofsToHold(size: number, isBatch: boolean): number {
    const threadsMs = this.threadsMs(isBatch);
    const callMs = this.callMs(this.fullCount);
    const heldMsMax = Math.max(HELD_MS_MAX, HELD_PROOFS_MAX * this.#threads * threadsMs);
    if (!this.savesCpuTime(this.fullCount, isBatch) || this.callMs(1) > heldMsMax) return 0;
    // The proofs of one more call must be waiting when a call ends.
    const queuedMs = this.callsMax * callMs;
    const heldMs = Math.min(heldMsMax, queuedMs + callMs + (this.#afterMs.median ?? 0));
    // The GPU takes a proof only if the threads have work until it ends.
    const aheadOfThreads = Math.min(heldMsMax, queuedMs) / threadsMs - size * this.#threads;
    return Math.ceil(heldMs / this.gpuMs + Math.max(0, aheadOfThreads));
  }

  /** Returns the number of requests of `size` proofs that keep the GPU busy. */
  slotsBeyondThreads(size: number, isBatch: boolean): number {
    const proofs = this.proofsToHold(size, isBatch);
    const threadsMs = this.threadsMs(isBatch);
    if (proofs === 0 || size === 1) return proofs;
    // A worker can hold only a limited number of tasks, which is at least `SLOTS_MAX`, so more slots mean shorter
    // chunks. The GPU gets no more of those tasks than its share of the total speed.
    const part = (SLOTS_MAX * threadsMs) / (threadsMs + this.gpuMs);
    // One more request is partly finished.
    return Math.ceil(Math.min(proofs + size, part) / size);
  }
}
