/**
 * Schedules a batch of proofs over the threads, and yields the results in the order of the inputs.
 *
 * Inputs are read in windows of up to `BATCH_WINDOW`. Reading pauses while that many items have been read but not yet
 * yielded. Each window is split into slices: runs of items that one thread proves in one call. Concurrent async loops
 * feed the slices to the threads. Each loop has its own state for incremental proving (see incremental-prover.ts).
 *
 * Slices are ordinary calls, so other requests wait for one slice and not for the entire batch. If a slice times out or
 * its thread crashes, the items of that slice are retried individually.
 */
import { invariant, ZkraftError } from '../../../common/index.ts';
import { runUntilReleased } from '../../threads/executor.ts';
import type { BatchItem } from '../../types.ts';
import { BATCH_WINDOW, type BatchInput, divide, PROVE_TIMEOUT_MS, type ProvingThreads, readNext } from '../backend.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { WasmCalls } from './calls.ts';
import type { WasmHost } from './host.ts';
import { incrementalBytes } from './incremental-prover.ts';
import type { LoadedKey } from './loaded-key.ts';
import type { Region } from './memory-regions.ts';
import type { SliceItem, SliceOutcome } from './slice.ts';

/**
 * Maximum number of items in a slice. Larger slices delay results, and smaller slices share less work between proofs.
 */
const SLICE_ITEMS = 16;
/**
 * Limit on the product of a slice's item count and the circuit's domain size, so that larger circuits get shorter
 * slices. A slice always has at least one item.
 */
const SLICE_POINTS = SLICE_ITEMS * 2 ** 13;

export interface BatchContext {
  readonly threads: ProvingThreads<WasmCalls>;
  readonly host: WasmHost;
  readonly circuit: SharedCircuit;
  /**
   * The loaded key. Precomputed tables may be added during a long batch, so each slice uses the key's current
   * descriptor.
   */
  readonly key: LoadedKey;
  readonly signal: AbortSignal | undefined;
}

type Slice = readonly SliceItem[];

/** The memory region in which a loop keeps its previous witness and MSM results. */
interface LoopState {
  readonly region: Region;
  isNew: boolean;
}

export class BatchRun {
  readonly #context: BatchContext;
  readonly #inputs: Iterator<BatchInput>;
  readonly #stop = new AbortController();
  readonly #ready = new Map<number, BatchItem>();
  readonly #slices: Slice[] = [];
  #itemsYielded = 0;
  #itemsRead = 0;
  #loops = 0;
  /** Number of slices of this batch that are queued or running. */
  #slicesInFlight = 0;
  #failure: { readonly error: unknown } | undefined;
  #waiters: (() => void)[] = [];

  constructor(context: BatchContext, inputs: Iterable<BatchInput>) {
    this.#context = context;
    this.#inputs = inputs[Symbol.iterator]();
  }

  /**
   * Runs the batch and yields each item's proof or error in order. Call this only once. Throws if the batch is
   * cancelled (`prover_aborted`) or fails as a whole.
   */
  async *items(): AsyncGenerator<BatchItem, void> {
    const { signal } = this.#context;
    const onAbort = (): void => this.#fail(new ZkraftError('prover_aborted', 'proving was cancelled'));
    if (signal?.aborted) onAbort();
    else signal?.addEventListener('abort', onAbort, { once: true });
    try {
      this.#startLoops();
      for (;;) {
        if (this.#failure) throw this.#failure.error;
        const item = this.#ready.get(this.#itemsYielded);
        if (item !== undefined) {
          this.#ready.delete(this.#itemsYielded);
          this.#itemsYielded += 1;
          this.#notifyChange();
          yield item;
        } else if (this.#loops > 0) {
          await this.#waitForChange();
        } else {
          invariant(
            this.#itemsYielded === this.#itemsRead,
            'every item of a batch must have a result before the batch ends',
          );
          return;
        }
      }
    } finally {
      signal?.removeEventListener('abort', onAbort);
      this.#stop.abort();
      this.#notifyChange();
      // The caller's next work may need the loops' memory.
      while (this.#loops > 0) await this.#waitForChange();
    }
  }

  /**
   * Starts loops until their number equals the number of threads that are not busy with other work, with a minimum of
   * 1. More loops would waste work, because the first proof of each loop has no previous proof to reuse. An
   * untrusted calculator gets one loop, because it could keep every thread that it borrows until its timeout.
   */
  #startLoops(): void {
    const { running, waiting } = this.#context.threads;
    const others = running + waiting - this.#slicesInFlight;
    const missing = Math.max(1, this.#threadsMax - others) - this.#loops;
    // A thread has become free near the end of the batch. Divide the last slice, so that the new loops have work.
    const [last] = this.#slices;
    if (missing > 0 && last !== undefined && this.#slices.length === 1)
      this.#slices.splice(0, 1, ...divide(last, Math.ceil(last.length / (missing + 1))));
    for (let i = 0; i < missing; i++) void this.#runLoop(this.#loops === 0);
  }

  get #threadsMax(): number {
    const { circuit, threads } = this.#context;
    return circuit.witnessLimits ? 1 : Math.max(1, threads.threads);
  }

  /** Proves slices one after another, until none remain. */
  async #runLoop(isFirst: boolean): Promise<void> {
    const { host, key } = this.#context;
    this.#loops += 1;
    let region: Region | undefined;
    try {
      const bytes = incrementalBytes(key.circuit);
      region = isFirst ? host.allocateArea(bytes) : host.tryAllocateArea(bytes);
      // If there is no memory for an additional loop's state, the existing loops finish the work.
      if (region === undefined) return;
      const state = { region, isNew: true };
      for (let slice = await this.#take(); slice !== undefined; slice = await this.#take()) {
        await key.precomputeIfDue(this.#stop.signal);
        await this.#prove(slice, state);
        if (this.#slices.length > 0) this.#startLoops();
      }
    } catch (error) {
      this.#fail(error);
    } finally {
      if (region) host.freeArea(region);
      this.#loops -= 1;
      this.#notifyChange();
    }
  }

  /** Takes the next slice. Reads more inputs if necessary, once the caller has consumed enough results. */
  async #take(): Promise<Slice | undefined> {
    while (!this.#stop.signal.aborted) {
      if (this.#slices.length > 0) return this.#slices.shift();
      if (this.#itemsRead - this.#itemsYielded >= BATCH_WINDOW) await this.#waitForChange();
      else if (!this.#readWindow()) break;
    }
    return undefined;
  }

  /** Reads the next window of inputs and queues its slices. Returns false at the end of the batch. */
  #readWindow(): boolean {
    const { key } = this.#context;
    const inputs = readNext(this.#inputs, BATCH_WINDOW);
    const items: SliceItem[] = [];
    for (const input of inputs) {
      const position = this.#itemsRead++;
      if (input instanceof ZkraftError) this.#ready.set(position, { position, error: input });
      else items.push({ position, input });
    }
    const byWork = Math.floor(SLICE_POINTS / key.circuit.domainSize);
    const byThreads = Math.ceil(items.length / this.#threadsMax);
    this.#slices.push(...divide(items, Math.max(1, Math.min(SLICE_ITEMS, byWork, byThreads))));
    this.#notifyChange();
    return inputs.length > 0;
  }

  /** Proves a slice and records the results. */
  async #prove(slice: Slice, state: LoopState): Promise<void> {
    let outcomes: readonly SliceOutcome[];
    try {
      outcomes = await this.#run(slice, state);
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (this.#stop.signal.aborted || (error.code !== 'prover_crashed' && error.code !== 'prover_timeout'))
        throw error;
      if (slice.length > 1) {
        for (const item of slice) await this.#prove([item], state);
        return;
      }
      outcomes = slice.map(({ position }) => ({ position, error: error.toJSON() }));
    }
    if (outcomes.length < slice.length) this.#slices.unshift(slice.slice(outcomes.length));
    for (const [i, outcome] of outcomes.entries()) {
      invariant(outcome.position === slice[i]?.position, 'a proof must not belong to a different batch item');
      this.#ready.set(outcome.position, toBatchItem(outcome));
    }
    this.#notifyChange();
  }

  /** Sends a slice to a thread. Settles only after the thread has stopped using the loop's memory. */
  async #run(items: Slice, state: LoopState): Promise<readonly SliceOutcome[]> {
    const { threads, circuit, key } = this.#context;
    const { region, isNew } = state;
    state.isNew = true;
    this.#slicesInFlight += 1;
    try {
      const outcomes = await runUntilReleased(
        threads,
        { kind: 'prove-slice', circuit: { ...circuit, prepared: key.circuit }, stateAt: region.at, isNew, items },
        {
          signal: this.#stop.signal,
          timeoutMs: PROVE_TIMEOUT_MS,
          // Once the batch has produced a result, further slices are exempt from the queue limit.
          accepted: this.#itemsYielded > 0 || this.#ready.size > 0,
        },
      );
      state.isNew = false;
      return outcomes;
    } finally {
      this.#slicesInFlight -= 1;
    }
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#stop.abort();
    this.#notifyChange();
  }

  #waitForChange(): Promise<void> {
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  #notifyChange(): void {
    const waiting = this.#waiters;
    this.#waiters = [];
    for (const wake of waiting) wake();
  }
}

function toBatchItem(outcome: SliceOutcome): BatchItem {
  if ('error' in outcome) return { position: outcome.position, error: ZkraftError.fromJSON(outcome.error) };
  const { position, proof, publicSignals, sharing, ...timings } = outcome;
  return { position, result: { proof, publicSignals, backend: 'wasm', timings: { queueMs: 0, ...timings }, sharing } };
}
