/**
 * Schedules the items of a batch over the threads.
 *
 * The batch is one job of the scheduler. It runs a loop for each of its threads, as far as memory and items
 * allow. A loop takes slices, which are runs of items that one thread proves in one call, and has its own state for
 * incremental proving (see incremental-prover.ts). If there are more threads than loops, the loops split their proofs.
 *
 * If another job is waiting, the batch ends its job after the running slices and queues again. If a slice times out or
 * its thread crashes, the items of that slice are retried individually.
 */
import { invariant, ZkraftError } from '../../../common/core/index.ts';
import { abortedError } from '../../threads/errors.ts';
import { runUntilReleased, unlessAborted } from '../../threads/executor.ts';
import { packError, unpackError } from '../../threads/stacks.ts';
import type { BatchItem, BatchOptions } from '../../types.ts';
import { type BatchInput, PROVE_TIMEOUT_MS } from '../backend.ts';
import { usefulThreads } from '../policy.ts';
import type { Job, Reservation } from '../scheduler.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import { BatchItems } from './batch-items.ts';
import { batchAreaBytes } from './incremental-prover.ts';
import { KeyOverflowError, type LoadedKey } from './loaded-key.ts';
import { checkKeyAfter, type Space } from './memories.ts';
import type { SliceItem, SliceOutcome } from './slice.ts';
import { type ProvingContext, SMALL_DOMAIN_MAX, SplitProof } from './split-proof.ts';

/**
 * Maximum number of items in a slice. Larger slices delay results, and smaller slices share less work between proofs.
 */
const SLICE_ITEMS = 16;
/**
 * Limit on the product of a slice's item count and the circuit's domain size, so that larger circuits get shorter
 * slices. A slice always has at least one item.
 */
const SLICE_POINTS = SLICE_ITEMS * 2 ** 13;

type Slice = readonly SliceItem[];

export interface BatchSource {
  /** Returns the next inputs, up to `BATCH_WINDOW`, or none at the end. It is called when all earlier ones have started. */
  read(): readonly BatchInput[];
}

interface Loop {
  readonly reservation: Reservation<Space>;
  /** Precomputed tables may be added during a long batch, so each slice uses the key's current descriptor. */
  readonly key: LoadedKey;
  /** Whether the area holds no valid witness and MSM results of a previous proof. */
  isNew: boolean;
}

export class BatchRun {
  readonly #context: ProvingContext;
  readonly #circuit: SharedCircuit;
  readonly #domainSize: number;
  readonly #source: BatchSource;
  readonly #onItemStart: BatchOptions['onItemStart'];
  /** A loop waits on its job, which changes with the items and with the threads that the scheduler grants. */
  readonly #items = new BatchItems(
    () => this.#source.read(),
    () => this.#job?.notify(),
  );
  #itemsProving = 0;
  #job: Job<Space> | undefined;
  /** Number of loops that can take another slice. */
  #loops = 0;

  constructor(
    context: ProvingContext,
    circuit: SharedCircuit,
    source: BatchSource,
    onItemStart?: (position: number) => void,
  ) {
    this.#onItemStart = onItemStart;
    this.#context = context;
    this.#circuit = circuit;
    this.#domainSize = circuit.key.header.domainSize;
    this.#source = source;
  }

  /**
   * Runs the batch and yields each item's proof or error in order. Call this only once. Throws if the batch is
   * cancelled (`prover_aborted`) or fails as a whole, as it does if its key is refused.
   */
  async *items(signal: AbortSignal | undefined): AsyncGenerator<BatchItem, void> {
    const onAbort = (): void => this.#items.fail(abortedError());
    if (signal?.aborted) onAbort();
    else signal?.addEventListener('abort', onAbort, { once: true });
    const running = this.#runJobs().catch((error) => this.#items.fail(error));
    try {
      yield* this.#items.results();
    } finally {
      signal?.removeEventListener('abort', onAbort);
      this.#items.stop();
      // When the batch has ended, its areas must have been wiped.
      await running;
    }
  }

  /** Queues for a job whenever there are items to prove. */
  async #runJobs(): Promise<void> {
    while (!this.#items.isExhausted) {
      if (this.#items.hasPending()) await this.#runJob();
      else if (!this.#items.isExhausted) await this.#items.changed();
    }
  }

  /** Starts the loops that one job has threads for. No reference to its memory may outlast it, or a replacement frees nothing. */
  async #runJob(): Promise<void> {
    const { memories, scheduler } = this.#context;
    const { signal } = this.#items;
    const request = { signal, areaBytes: batchAreaBytes, threads: this.#demand, accepted: this.#job !== undefined };
    const first = await memories.admit(this.#circuit, request);
    const { job } = first;
    this.#job = job;
    void this.#runLoop(first);
    while (job.reservations > 0) {
      scheduler.demand(job, this.#demand);
      const more = this.#reserveLoop(job);
      if (more) void this.#runLoop(more);
      else await job.changed();
    }
  }

  /** Reserves the memory for another loop, if the job has a thread and an item for it. */
  #reserveLoop(job: Job<Space>): Reservation<Space> | undefined {
    if (!this.#items.hasPending() || job.reservations >= Math.min(job.threads, this.#loopsMax)) return undefined;
    try {
      return this.#context.scheduler.reserveMore(job);
    } catch {
      // The operating system has no memory left, so the existing loops finish the work.
      return undefined;
    }
  }

  /** An untrusted calculator gets one loop, because it could keep every thread on which it runs until its timeout. */
  get #loopsMax(): number {
    return this.#circuit.witnessLimits ? 1 : Math.max(1, this.#items.pending.length + this.#itemsProving);
  }

  /** Number of threads that the batch could use. Small proofs are split only if they cannot run side by side. */
  get #demand(): number {
    const splits = this.#domainSize > SMALL_DOMAIN_MAX || this.#circuit.witnessLimits;
    return this.#loopsMax * (splits ? usefulThreads(this.#domainSize) : 1);
  }

  /** Proves slices one after another, until none remain or the job must give up the loop's thread or memory. */
  async #runLoop(reservation: Reservation<Space>): Promise<void> {
    const { memories, scheduler } = this.#context;
    const { job, space } = reservation;
    const { signal } = this.#items;
    const mayContinue = (): boolean => !this.#items.isExhausted && scheduler.waiting === 0;
    this.#loops += 1;
    try {
      const loop = { reservation, key: await unlessAborted(space.key.ready, signal), isNew: true };
      do {
        if (this.#items.hasPending()) await this.#proveNext(loop);
        else if (mayContinue()) await job.changed();
      } while (mayContinue() && this.#loops <= job.threads);
    } catch (error) {
      if (!(error instanceof KeyOverflowError)) this.#items.fail(error);
    }
    this.#loops -= 1;
    await memories.release(reservation);
    job.notify();
  }

  /** Takes the next slice and proves it. */
  async #proveNext(loop: Loop): Promise<void> {
    const { threads, reservations } = loop.reservation.job;
    // A split proof reuses nothing from the previous proof, which for a small circuit often saves half of the work.
    const splitThreadsMin = this.#domainSize > SMALL_DOMAIN_MAX ? 2 : 3;
    const isSplit = loop.key.circuit.isStreamed || threads / reservations >= splitThreadsMin;
    const byWork = Math.max(1, Math.floor(SLICE_POINTS / this.#domainSize));
    const byLoops = Math.ceil((this.#items.pending.length + this.#itemsProving) / this.#loops);
    const slice = this.#items.pending.splice(0, isSplit ? 1 : Math.min(SLICE_ITEMS, byWork, byLoops));
    this.#itemsProving += slice.length;
    await loop.key.precomputeIfDue(this.#items.signal);
    if (isSplit) await this.#proveSplit(slice[0] as SliceItem, loop);
    else await this.#prove(slice, loop);
    this.#itemsProving -= slice.length;
    this.#items.notify();
  }

  /** Proves one item on several threads and records the result. */
  async #proveSplit({ position, input }: SliceItem, loop: Loop): Promise<void> {
    const { signal } = this.#items;
    const proof = new SplitProof(this.#context, loop.reservation, { signal, timeoutMs: PROVE_TIMEOUT_MS });
    loop.isNew = true;
    this.#onItemStart?.(position);
    try {
      const result = await proof.run({ circuit: this.#circuit, input }, Promise.resolve(loop.key.circuit));
      this.#items.finish({ position, result });
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (signal.aborted || error.code === 'shutting_down') throw error;
      await checkKeyAfter(error, loop.reservation.space, signal);
      this.#items.finish({ position, error });
    }
  }

  /** Proves a slice on one thread and records the results. */
  async #prove(slice: Slice, loop: Loop): Promise<void> {
    let outcomes: readonly SliceOutcome[];
    try {
      outcomes = await this.#run(slice, loop);
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      const mayBeCausedByItem = error.code === 'prover_crashed' || error.code === 'prover_timeout';
      if (this.#items.signal.aborted || !mayBeCausedByItem) throw error;
      if (slice.length > 1) {
        for (const item of slice) await this.#prove([item], loop);
        return;
      }
      outcomes = slice.map(({ position }) => ({ position, error: packError(error) }));
    }
    this.#items.pending.unshift(...slice.slice(outcomes.length));
    for (const [i, outcome] of outcomes.entries()) {
      invariant(outcome.position === slice[i]?.position, 'a proof must not belong to a different batch item');
      const item = toBatchItem(outcome);
      if ('error' in item) await checkKeyAfter(item.error, loop.reservation.space, this.#items.signal);
      this.#items.finish(item);
    }
    this.#items.notify();
  }

  /** Sends a slice to a thread. Settles only after the thread has stopped using the loop's memory. */
  async #run(items: Slice, loop: Loop): Promise<readonly SliceOutcome[]> {
    const { reservation, key, isNew } = loop;
    const { job, space } = reservation;
    const circuit = { ...this.#circuit, prepared: key.circuit };
    loop.isNew = true;
    space.isDirty = true;
    const onStart = (): void => {
      for (const { position } of items) this.#onItemStart?.(position);
    };
    // A thread continues in `proveSlice` in src/prover/backends/wasm/slice.ts.
    const outcomes = await runUntilReleased(
      this.#context.threads,
      { kind: 'prove-slice', circuit, memory: space.memory, stateAt: space.area.at, isNew, items },
      { signal: this.#items.signal, timeoutMs: PROVE_TIMEOUT_MS, accepted: true, job, onStart },
    );
    loop.isNew = false;
    return outcomes;
  }
}

function toBatchItem(outcome: SliceOutcome): BatchItem {
  if ('error' in outcome) return { position: outcome.position, error: unpackError(outcome.error) };
  const { position, proof, publicSignals, sharing, ...timings } = outcome;
  return { position, result: { proof, publicSignals, backend: 'wasm', timings: { queueMs: 0, ...timings }, sharing } };
}
