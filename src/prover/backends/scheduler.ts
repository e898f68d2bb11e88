/**
 * Admits the jobs that fit in the prover's threads and memory, lets a bounded number wait, and divides the threads among
 * the running jobs. A job is a proof, a batch or a key load. policy.ts makes the decisions.
 *
 * The memory limit covers the backend's WebAssembly memories and the witness calculators, each of which has a memory of
 * its own. A WebAssembly memory never shrinks, and is freed only when no thread refers to it. If the memories are in the
 * way of a job, the scheduler therefore lets the running jobs end, and then replaces the memories and the threads.
 */
import { timerMs, ZkraftError } from '../../common/core/index.ts';
import { abortedError, closedError, queueFullError, throwIfAborted, timeoutError } from '../threads/errors.ts';
import { allowManyListeners, type Executor } from '../threads/executor.ts';
import type { BackgroundLoad } from '../types.ts';
import { estimateWitnessBytes, isLargeCalculator, withCodeBytes } from '../witness/limits.ts';
import { collectGarbage } from '../witness/node-host.ts';
import { type Arrival, divideThreads, eligible, type Room } from './policy.ts';
import type { SharedCircuit } from './shared-circuits.ts';

/** The WebAssembly memories of a backend. */
export interface Memories {
  /** Total size, including the freed ranges. */
  readonly sizeBytes: number;
  /** Size of the keys and areas. */
  readonly usedBytes: number;
  /** Size of the keys that no job is using. */
  readonly idleBytes: number;
  /** Forgets all memories and their keys. No job is running. */
  clear(): void;
}

export interface JobRequest<Space> {
  readonly circuit: SharedCircuit;
  /** Number of threads that the job can use at first. Default: 1. */
  readonly threads?: number;
  /**
   * Allocates what one proof needs in the backend's memories. Returns undefined if that does not fit in `room`.
   * `bytesMax` is the room that the proof would have in an empty prover.
   */
  readonly allocate: (room: Room, bytesMax: number) => Space | undefined;
}

export interface WaitOptions {
  readonly signal?: AbortSignal | undefined;
  /** Time limit on waiting. Default: none. */
  readonly timeoutMs?: number | undefined;
  /** True if the job continues work that was admitted before. It is exempt from the queue limit. */
  readonly accepted?: boolean | undefined;
  /**
   * True for a brief job that a GPU waits for. It needs memory, but no share of the threads: its calls run between those
   * of the other jobs.
   */
  readonly isAssist?: boolean | undefined;
  /** Set for a job that runs like one with `isAssist`, but only on spare memory, and never waits. */
  readonly background?: BackgroundLoad | undefined;
}

/** The memory for one running proof of a job. A job ends when its last reservation is released. */
export interface Reservation<Space> {
  readonly job: Job<Space>;
  readonly space: Space;
  /** Call this once, after freeing `space`. */
  release(): void;
}

export class Job<Space = unknown> implements Arrival {
  readonly number: number;
  readonly owner: string | undefined;
  readonly request: JobRequest<Space>;
  readonly isAssist: boolean;
  readonly background: BackgroundLoad | undefined;
  /** Number of threads that the job could use. Change it with `Scheduler.demand`. */
  demand: number;
  /** Number of threads that the job may use now. Calls that are already running can exceed it. */
  threads = 1;
  reservations = 0;
  /** Time that the job waited for admission. */
  queueMs = 0;
  #listeners: (() => void)[] = [];

  constructor(number: number, request: JobRequest<Space>, { isAssist = false, background }: WaitOptions) {
    this.number = number;
    this.isAssist = isAssist || background !== undefined;
    this.background = background;
    this.owner = request.circuit.owner;
    this.request = request;
    this.demand = request.threads ?? 1;
  }

  /** Resolves when the job gets more threads, when another job starts to wait, or at the next `notify`. */
  changed(): Promise<void> {
    return new Promise((resolve) => this.#listeners.push(resolve));
  }

  notify(): void {
    for (const wake of this.#listeners.splice(0)) wake();
  }
}

type Threads = Pick<Executor<unknown>, 'threads' | 'replaceThreads'>;

export class Scheduler {
  readonly threads: number;
  /** Number of jobs that can run at once, apart from those that assist a GPU. */
  readonly jobsMax: number;
  readonly memoryBytesMax: number;
  /** Set by a backend that has WebAssembly memories. */
  memories: Memories = { sizeBytes: 0, usedBytes: 0, idleBytes: 0, clear() {} };
  readonly #executor: Threads;
  readonly #queueMax: number;
  /** The waiting jobs in order of arrival, each with the function that ends its wait. */
  readonly #waiting = new Map<Job, (outcome: Reservation<unknown> | ZkraftError) => void>();
  readonly #running: Job[] = [];
  /** Sizes of the large calculators that threads may have kept compiled, by digest. A thread keeps at most one. */
  readonly #compiled = new Map<string, number>();
  #arrivals = 0;
  #calculatorBytes = 0;
  #calculatorPeakBytes = 0;
  /** True if a job had to wait because of memory that only a replacement frees. */
  #isReplacementDue = false;
  #isReplacing = false;
  #isClosed = false;

  constructor(
    executor: Threads,
    limits: { readonly queueMax: number; readonly memoryBytesMax: number; readonly hasSpareThread?: boolean },
  ) {
    this.#executor = executor;
    this.threads = Math.max(1, executor.threads);
    this.jobsMax = this.threads + Number(limits.hasSpareThread === true);
    this.#queueMax = limits.queueMax;
    this.memoryBytesMax = limits.memoryBytesMax;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  get running(): number {
    return this.#running.length;
  }

  /** Number of running jobs among which the threads are divided. */
  get sharing(): number {
    return this.#withThreads().length;
  }

  /** Memory of the loaded keys, and of the running proofs with their calculators. */
  get usedBytes(): number {
    return this.memories.usedBytes + this.#calculatorBytes;
  }

  /**
   * Waits until a job has a thread and the memory for one proof. Rejects with `overloaded` if the queue is full or the
   * job can never fit, and with `prover_aborted`, `prover_timeout`, `shutting_down` or the error of `allocate`.
   */
  async admit<Space>(request: JobRequest<Space>, options: WaitOptions): Promise<Reservation<Space>> {
    const { signal, timeoutMs = Number.POSITIVE_INFINITY, accepted } = options;
    throwIfAborted(signal);
    if (this.#isClosed) throw closedError();
    const job = new Job(this.#arrivals, request, options);
    this.#arrivals += 1;
    if (calculatorLimit(request.circuit) > this.memoryBytesMax) throw this.#tooLargeError(job);
    if (job.background) {
      const reservation = this.#isShortOfMemory() ? undefined : this.#reserve(job);
      if (reservation) return reservation;
      throw new ZkraftError('overloaded', `the prover has no spare memory for the key of ${request.circuit.circuitId}`);
    }
    const queuedAtMs = performance.now();
    return await new Promise((resolve, reject) => {
      let timer: NodeJS.Timeout | undefined;
      const leave = (error: ZkraftError): void => {
        this.#waiting.get(job)?.(error);
        this.schedule();
      };
      const onAbort = (): void => leave(abortedError());
      // This function is called when the job has its reservation.
      this.#waiting.set(job, (outcome) => {
        this.#waiting.delete(job);
        clearTimeout(timer);
        signal?.removeEventListener('abort', onAbort);
        job.queueMs = performance.now() - queuedAtMs;
        if (outcome instanceof ZkraftError) reject(outcome);
        else resolve(outcome as Reservation<Space>);
      });
      this.schedule();
      if (!this.#waiting.has(job)) return;
      const exceedsQueueLimit = !accepted && this.waiting > this.#queueMax;
      if (exceedsQueueLimit) {
        leave(queueFullError(this.waiting - 1));
        return;
      }
      timer = setTimeout(() => leave(timeoutError(timeoutMs)), timerMs(timeoutMs));
      allowManyListeners(signal);
      signal?.addEventListener('abort', onAbort, { once: true });
      for (const other of this.#running) other.notify();
    });
  }

  /** Runs a job that needs one thread and a witness calculator, but nothing in the backend's memories. */
  async run<T>(circuit: SharedCircuit, options: WaitOptions, work: (job: Job) => Promise<T>): Promise<T> {
    const { job, release } = await this.admit({ circuit, allocate: () => null }, options);
    return await work(job).finally(release);
  }

  /** Reserves the memory for one more proof of a running job, if that fits now and no job is waiting. */
  reserveMore<Space>(job: Job<Space>): Reservation<Space> | undefined {
    return this.waiting === 0 ? this.#reserve(job) : undefined;
  }

  /** Sets the number of threads that a running job could use. */
  demand(job: Job, threads: number): void {
    if (job.demand === threads) return;
    job.demand = threads;
    this.#divide();
  }

  /** Starts the waiting jobs that fit. Call this after freeing memory other than with `Reservation.release`. */
  schedule(): void {
    while (!this.#isReplacing && this.waiting > 0) {
      const hasProgressed = this.#startNext();
      if (!hasProgressed) break;
    }
    this.#divide();
  }

  /** Returns the room for growth, which is negative if a further calculator of `calculatorBytes` does not fit. */
  room(calculatorBytes = 0, digest?: string): Room {
    const calculators = this.#calculatorBytes + calculatorBytes;
    const free = this.memoryBytesMax - this.memories.sizeBytes - this.#idleCodeBytes(digest);
    const expected = Math.max(calculators, Math.min(this.#calculatorPeakBytes, this.memoryBytesMax / 2));
    return { bytes: free - calculators, spareBytes: Math.max(0, free - expected) };
  }

  /** Rejects the waiting jobs and all later ones with `shutting_down`. */
  close(): void {
    this.#isClosed = true;
    for (const settle of this.#waiting.values()) settle(closedError());
  }

  /** Starts or rejects one waiting job. Returns false if all must wait. */
  #startNext(): boolean {
    const isIdle = this.running === 0;
    const isFull = this.sharing >= this.jobsMax;
    const waiting = isFull ? [...this.#waiting.keys()].filter(({ isAssist }) => isAssist) : this.#waiting.keys();
    const mustReplaceFirst = isIdle && this.#isReplacementDue;
    const candidates = mustReplaceFirst ? [] : eligible(waiting, this.#running);
    for (const job of candidates) {
      let outcome: Reservation<unknown> | ZkraftError | undefined;
      try {
        outcome = this.#reserve(job);
      } catch (error) {
        outcome = ZkraftError.from(error);
      }
      // A job that does not fit in an empty prover would wait forever.
      const isEmpty = isIdle && this.memories.sizeBytes === 0 && this.#compiled.size === 0;
      if (isEmpty) outcome ??= this.#tooLargeError(job);
      if (outcome === undefined) continue;
      this.#waiting.get(job)?.(outcome);
      return true;
    }
    if (isIdle) void this.#replace();
    if (this.#isShortOfMemory()) for (const { background } of this.#running) background?.onShortage();
    return false;
  }

  /** Returns whether a job waits although it could have a thread. */
  #isShortOfMemory(): boolean {
    return this.waiting > 0 && this.sharing < this.jobsMax;
  }

  #reserve<Space>(job: Job<Space>): Reservation<Space> | undefined {
    const { circuit, allocate } = job.request;
    const limit = calculatorLimit(circuit);
    const wasmBytes = circuit.wasm?.byteLength ?? 0;
    const bytes = limit || estimateWitnessBytes(circuit.key.header.wires, wasmBytes);
    // The estimate for a trusted calculator only limits the number of proofs, and never rejects the first one.
    const room = this.room(this.running === 0 ? limit : bytes, circuit.digest);
    if (room.bytes < 0) {
      const { sizeBytes, usedBytes, idleBytes } = this.memories;
      const unneededBytes = sizeBytes - usedBytes + idleBytes + this.#idleCodeBytes(circuit.digest);
      const isWorthReplacing = unneededBytes >= Math.max(-room.bytes, this.memoryBytesMax / 4);
      if (isWorthReplacing && !job.background) this.#isReplacementDue = true;
      return undefined;
    }
    const space = allocate(job.background ? { ...room, bytes: room.spareBytes } : room, this.memoryBytesMax - limit);
    if (space === undefined) return undefined;
    if (job.reservations === 0) this.#running.push(job);
    job.reservations += 1;
    this.#calculatorBytes += bytes;
    this.#calculatorPeakBytes = Math.max(this.#calculatorPeakBytes, this.#calculatorBytes);
    if (limit > 0 && isLargeCalculator(wasmBytes)) this.#noteCompiled(circuit.digest, withCodeBytes(0, wasmBytes));
    const release = (): void => {
      this.#calculatorBytes -= bytes;
      job.reservations -= 1;
      if (job.reservations === 0) this.#running.splice(this.#running.indexOf(job), 1);
      this.schedule();
    };
    return { job, space, release };
  }

  /** The scheduler does not know which calculators the threads have kept, so it assumes the largest. */
  #noteCompiled(digest: string, bytes: number): void {
    this.#compiled.set(digest, bytes);
    const largestFirst = [...this.#compiled].sort(([, a], [, b]) => b - a);
    for (const [other] of largestFirst.slice(this.jobsMax)) this.#compiled.delete(other);
  }

  /** Returns the size of the kept calculators, except those for which a running job or the circuit `digest` pays. */
  #idleCodeBytes(digest: string | undefined): number {
    if (this.#compiled.size === 0) return 0;
    const paid = new Set([digest, ...this.#running.map(({ request }) => request.circuit.digest)]);
    return [...this.#compiled].reduce((sum, [other, bytes]) => sum + (paid.has(other) ? 0 : bytes), 0);
  }

  #withThreads(): Job[] {
    return this.#running.filter(({ isAssist }) => !isAssist);
  }

  #divide(): void {
    const jobs = this.#withThreads();
    const shares = divideThreads(
      jobs.map(({ demand }) => demand),
      this.threads,
    );
    for (const [i, job] of jobs.entries()) {
      if ((shares[i] as number) > job.threads) job.notify();
      job.threads = shares[i] as number;
    }
  }

  async #replace(): Promise<void> {
    this.#isReplacing = true;
    this.#isReplacementDue = false;
    this.memories.clear();
    this.#compiled.clear();
    await this.#executor.replaceThreads();
    collectGarbage();
    this.#isReplacing = false;
    this.schedule();
  }

  #tooLargeError({ request: { circuit } }: Job): ZkraftError {
    const limit = Math.ceil(this.memoryBytesMax / 2 ** 20);
    const calculator = Math.ceil(calculatorLimit(circuit) / 2 ** 20);
    const message = `one proof of ${circuit.circuitId} with its witness calculator of ${calculator} MiB exceeds the prover's memory limit of ${limit} MiB`;
    const remedy = 'raise worker.memory_mb (library: memoryBytesMax)';
    return new ZkraftError('overloaded', message, { remedy });
  }
}

/** Returns the most memory that an untrusted calculator and its witness can take, or 0 for a trusted calculator. */
const calculatorLimit = ({ witnessLimits, wasm, key }: SharedCircuit): number =>
  witnessLimits ? withCodeBytes(witnessLimits.memoryBytes, wasm?.byteLength ?? 0) + 32 * key.header.wires : 0;
