/**
 * Schedules a batch of proofs over CPU threads and an optional GPU, and yields the results in request order.
 *
 * Items are read in windows of up to `WINDOW_ITEMS`. Reading pauses while that many items have been read but not yet
 * yielded, so memory use does not depend on the batch size. Each window is split into slices: runs of items that one
 * thread proves in one task. Concurrent async loops feed the slices to the CPU threads and the GPU. Each CPU loop has
 * its own chain: saved state that lets the loop derive each proof from the previous proof (see ../wasm).
 *
 * Slices are ordinary executor tasks, so other requests wait for one slice and not for the entire batch. If a slice
 * times out or its thread crashes, the items of that slice are retried individually.
 */
import { type ErrorJson, invariant, timerMs, ZkraftError } from '../../../common/index.ts';
import { chainBytes, type LoadedKey, type Region, type WasmHost } from './index.ts';
import type { TaskExecutor } from '../../threads/executor.ts';
import type { ProvingTask, SharedCircuit, SliceResult } from '../../threads/tasks.ts';
import type { BackendName, BatchItem, BatchOptions, ProveOptions, ProveResult } from '../../types.ts';
import type { GpuPolicy } from '../../batch/gpu-policy.ts';
import { type GpuProofs, proveWithGpu } from '../webgpu/gpu-proving.ts';
import { type BatchSlice, type BatchSource, type BatchWindow, type LeafProof, WINDOW_ITEMS } from '../../batch/sources.ts';

/**
 * Maximum number of items in a slice, which one thread proves in one task. Larger slices delay results, and smaller
 * slices share less work between proofs.
 */
const SLICE_ITEMS = 16;
/**
 * Limit on the product of a slice's item count and the circuit's domain size, so that larger circuits get shorter
 * slices. A slice always has at least one item.
 */
const SLICE_POINTS = SLICE_ITEMS * 2 ** 13;
/** Number of loops that feed the GPU. One loop can generate witnesses while the GPU computes MSMs for another. */
const GPU_LOOPS = 2;
/**
 * Minimum number of items for which a batch tries to open a GPU. Smaller batches do not try, because the attempt costs
 * CPU time even if there is no GPU.
 */
const GPU_PROBE_ITEMS_MIN = 32;
const SLICE_TIMEOUT_MS = 600_000;

type ItemResult = LeafProof | { readonly error: ErrorJson };

export interface BatchContext {
  readonly executor: TaskExecutor<ProvingTask>;
  readonly host: WasmHost;
  readonly circuit: SharedCircuit;
  /**
   * The loaded key. Precomputed tables may be added during a long batch, so each slice uses the key's current
   * descriptor.
   */
  readonly key: LoadedKey;
  readonly signal: AbortSignal | undefined;
  /** The GPU and its scheduling policy, if GPU assistance is enabled. */
  readonly gpuPolicy?: GpuPolicy | undefined;
}

/** The memory region in which a CPU loop keeps its previous witness and MSM results. */
interface Chain {
  readonly region: Region;
  isNew: boolean;
}

export class BatchRun {
  readonly #context: BatchContext;
  readonly #source: BatchSource;
  readonly #stop = new AbortController();
  readonly #ready = new Map<number, BatchItem>();
  readonly #slices: BatchSlice[] = [];
  #taking: Promise<unknown> = Promise.resolve();
  #itemsYielded = 0;
  #itemsRead = 0;
  #cpuLoops = 0;
  #gpuLoops = 0;
  #isGpuStarted = false;
  /** Number of CPU slices of this batch that are queued or running. */
  #slicesInFlight = 0;
  #failure: { readonly error: unknown } | undefined;
  #waiters: (() => void)[] = [];

  constructor(context: BatchContext, source: BatchSource) {
    this.#context = context;
    this.#source = source;
  }

  /**
   * Runs the batch and yields each item's proof or error in request order. Call this only once. Throws if the batch is
   * cancelled (`prover_aborted`) or fails as a whole.
   */
  async *items(): AsyncGenerator<BatchItem, void> {
    const { signal } = this.#context;
    const onAbort = (): void => this.#fail(new ZkraftError('prover_aborted', 'proving was cancelled'));
    if (signal?.aborted) onAbort();
    else signal?.addEventListener('abort', onAbort, { once: true });
    try {
      if (this.#context.gpuPolicy?.gpu.isOpen) this.#startGpuLoops();
      this.#startCpuLoops();
      for (;;) {
        if (this.#failure) throw this.#failure.error;
        const item = this.#ready.get(this.#itemsYielded);
        if (item !== undefined) {
          this.#ready.delete(this.#itemsYielded);
          this.#itemsYielded += 1;
          this.#notifyChange();
          yield item;
        } else if (this.#cpuLoops + this.#gpuLoops > 0) {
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
    }
  }

  #startGpuLoops(): void {
    const { gpuPolicy } = this.#context;
    if (this.#isGpuStarted || this.#stop.signal.aborted) return;
    this.#isGpuStarted = true;
    for (let i = 0; i < GPU_LOOPS && gpuPolicy; i++) void this.#runGpuLoop(gpuPolicy);
  }

  /** Opens the GPU in the background and, if that succeeds, starts proving items on it. */
  #probeGpu(): void {
    if (this.#isGpuStarted) return;
    void this.#context.gpuPolicy?.gpu.open().then((isOpen) => isOpen && this.#startGpuLoops());
  }

  /**
   * Starts CPU loops until their number equals the number of threads that are not busy with other work, with a minimum
   * of 1. More loops would waste work, because the first proof of each loop has no previous proof to reuse. Does
   * nothing if the GPU is proving the whole batch.
   */
  #startCpuLoops(): void {
    if (this.#isGpuOnly()) return;
    const { threads, running, waiting } = this.#context.executor;
    const others = running + waiting - this.#slicesInFlight;
    const missing = Math.max(1, threads - others) - this.#cpuLoops;
    // A thread has become free near the end of the batch. Divide the last slice, so that the new loops have work.
    const [last] = this.#slices;
    if (missing > 0 && last !== undefined && this.#slices.length === 1)
      this.#slices.splice(0, 1, ...divide(last, Math.ceil((last.to - last.from) / (missing + 1))));
    for (let i = 0; i < missing; i++) void this.#runCpuLoop(this.#cpuLoops === 0);
  }

  /** Proves slices one after another on the CPU, until none remain or the GPU takes over the rest of the batch. */
  async #runCpuLoop(isFirst: boolean): Promise<void> {
    const { host, circuit } = this.#context;
    invariant(circuit.prepared !== undefined, 'the circuit must be prepared before proving');
    this.#cpuLoops += 1;
    let chain: Chain | undefined;
    try {
      const bytes = chainBytes(circuit.prepared);
      const region = isFirst ? host.allocateArea(bytes) : host.tryAllocateArea(bytes);
      // If there is no memory for an additional loop's state, the existing loops finish the work.
      if (region === undefined) return;
      chain = { region, isNew: true };
      for (let slice = await this.#take(); slice !== undefined; slice = await this.#take()) {
        await this.#context.key.precomputeIfDue(this.#stop.signal);
        await this.#prove(slice, chain);
        if (this.#isGpuOnly()) break;
        if (this.#slices.length > 0) this.#startCpuLoops();
      }
    } catch (error) {
      this.#fail(error);
    } finally {
      if (chain) host.freeArea(chain.region);
      this.#cpuLoops -= 1;
      this.#onLoopExit();
    }
  }

  /** Returns true if the GPU should prove all remaining items. */
  #isGpuOnly(): boolean {
    const { gpuPolicy, circuit } = this.#context;
    return gpuPolicy !== undefined && this.#gpuLoops > 0 && !gpuPolicy.usesCpu(circuit.digest);
  }

  /** Proves groups of slices on the GPU. If a group fails, requeues its slices for the CPU loops and exits. */
  async #runGpuLoop(gpuPolicy: GpuPolicy): Promise<void> {
    const { circuit } = this.#context;
    const context = { ...this.#context, signal: this.#stop.signal, gpu: gpuPolicy.gpu };
    let slices: BatchSlice[] = [];
    this.#gpuLoops += 1;
    try {
      for (let first = await this.#take(); first !== undefined; first = await this.#take()) {
        slices = this.#takeGpuSlices(first, gpuPolicy);
        if (slices.length === 0) return;
        // The error is not logged here, because `GpuAccelerator` reports GPU failures as warnings.
        const proved = await proveWithGpu(context, slices).catch((error) =>
          gpuPolicy.recordFailure(circuit.digest, error),
        );
        if (proved === undefined) return;
        if (proved.gpuMs !== undefined) gpuPolicy.recordCost(circuit.digest, 'gpu', proved.gpuMs);
        const invalid = slices.flatMap((slice, i) => this.#recordGpuResults(slice, proved.proofs[i] as GpuProofs));
        slices = [];
        if (invalid.length > 0) await this.#retryOnCpu(invalid, gpuPolicy);
      }
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#gpuLoops -= 1;
      this.#slices.unshift(...slices);
      this.#onLoopExit();
    }
  }

  /** Dequeues the GPU's share of the waiting items, starting at `first` and splitting a slice if necessary. */
  #takeGpuSlices(first: BatchSlice, gpuPolicy: GpuPolicy): BatchSlice[] {
    const { circuit } = this.#context;
    this.#slices.unshift(first);
    const waiting = this.#slices.reduce((sum, { from, to }) => sum + to - from, 0);
    let wanted = gpuPolicy.nextBatchSize(circuit.digest, waiting, circuit.prepared?.wires ?? 1);
    const slices: BatchSlice[] = [];
    while (wanted > 0 && this.#slices.length > 0) {
      const slice = this.#slices.shift() as BatchSlice;
      const to = Math.min(slice.to, slice.from + wanted);
      if (to < slice.to) this.#slices.unshift({ ...slice, from: to });
      slices.push({ ...slice, to });
      wanted -= to - slice.from;
    }
    return slices;
  }

  /** Records the GPU's results. Returns a one-item slice for each proof that failed verification. */
  #recordGpuResults({ window, from }: BatchSlice, proofs: GpuProofs): BatchSlice[] {
    const invalid: BatchSlice[] = [];
    proofs.forEach((proof, i) => {
      if (proof === undefined) invalid.push({ window, from: from + i, to: from + i + 1 });
      else this.#recordResult(window, from + i, proof, 'webgpu');
    });
    this.#notifyChange();
    return invalid;
  }

  /**
   * Proves again, on the CPU, the items whose GPU proofs failed verification. If the CPU succeeds, the GPU must have
   * computed a wrong result, so the GPU is disabled.
   */
  async #retryOnCpu(slices: readonly BatchSlice[], gpuPolicy: GpuPolicy): Promise<void> {
    const { host, circuit } = this.#context;
    invariant(circuit.prepared !== undefined, 'the circuit must be prepared before proving');
    const chain: Chain = { region: host.allocateArea(chainBytes(circuit.prepared)), isNew: true };
    try {
      for (const slice of slices) if (await this.#prove(slice, chain)) gpuPolicy.disable();
    } catch (error) {
      this.#fail(error);
    } finally {
      host.freeArea(chain.region);
    }
  }

  /** Starts new CPU loops if slices are still queued and no CPU loop is left, then wakes the `items` generator. */
  #onLoopExit(): void {
    if (this.#slices.length > 0 && this.#cpuLoops === 0 && !this.#stop.signal.aborted) this.#startCpuLoops();
    this.#notifyChange();
  }

  /** Takes the next slice. Calls are serialized, because all loops share one source. */
  #take(): Promise<BatchSlice | undefined> {
    const taken = this.#taking.then(() => this.#next());
    this.#taking = taken.catch(() => {});
    return taken;
  }

  async #next(): Promise<BatchSlice | undefined> {
    while (this.#slices.length === 0) {
      // Wait until the caller has consumed enough results. Stop waiting if a failed GPU loop requeues slices, because
      // results are delivered in order and the caller may be waiting for those slices.
      const mustWait = (): boolean => this.#slices.length === 0 && this.#itemsRead - this.#itemsYielded >= WINDOW_ITEMS;
      while (!this.#stop.signal.aborted && mustWait()) await this.#waitForChange();
      if (this.#stop.signal.aborted) return undefined;
      if (this.#slices.length > 0) break;
      const window = this.#source.next();
      if (window === undefined) return undefined;
      this.#itemsRead += window.positions.length + window.rejected.length;
      for (const item of window.rejected) this.#ready.set(item.position, item);
      if (window.rejected.length > 0) this.#notifyChange();
      this.#slices.push(...this.#split(window));
      if (window.positions.length >= GPU_PROBE_ITEMS_MIN) this.#probeGpu();
    }
    return this.#stop.signal.aborted ? undefined : this.#slices.shift();
  }

  #split(window: BatchWindow): BatchSlice[] {
    const { executor, circuit } = this.#context;
    const count = window.positions.length;
    const byWork = Math.floor(SLICE_POINTS / (circuit.prepared?.domainSize ?? SLICE_POINTS));
    const byThreads = Math.ceil(count / Math.max(1, executor.threads));
    const itemsMax = Math.max(1, Math.min(SLICE_ITEMS, byWork, byThreads));
    return divide({ window, from: 0, to: count }, itemsMax);
  }

  /** Proves a slice on the CPU and records the results. Returns true if every item succeeded. */
  async #prove(slice: BatchSlice, chain: Chain): Promise<boolean> {
    const { window, from, to } = slice;
    const startedAtMs = performance.now();
    let results: SliceResult;
    try {
      results = await this.#run(slice, chain);
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (this.#stop.signal.aborted || (error.code !== 'prover_crashed' && error.code !== 'prover_timeout'))
        throw error;
      if (to - from === 1) {
        results = [{ error: error.toJSON() }];
      } else {
        let allProved = true;
        for (let i = from; i < to; i++)
          allProved = (await this.#prove({ window, from: i, to: i + 1 }, chain)) && allProved;
        return allProved;
      }
    }
    if (from + results.length < to) this.#slices.unshift({ ...slice, from: from + results.length });
    const { gpuPolicy, circuit, executor } = this.#context;
    const perItemMs = (performance.now() - startedAtMs) / (to - from);
    gpuPolicy?.recordCost(circuit.digest, 'cpu', perItemMs / Math.max(1, executor.threads));
    results.forEach((outcome, i) => {
      this.#recordResult(window, from + i, outcome, 'wasm');
    });
    this.#notifyChange();
    return results.every((outcome) => !('error' in outcome));
  }

  #recordResult(window: BatchWindow, i: number, outcome: ItemResult, backend: BackendName): void {
    const position = window.positions[i] as number;
    if ('error' in outcome) {
      this.#ready.set(position, { position, error: ZkraftError.fromJSON(outcome.error) });
      return;
    }
    invariant(window.matchesItem(outcome, i), 'a proof must not belong to a different batch item');
    const { proof, publicSignals, sharing, witnessMs, proveMs, verifyMs } = outcome;
    const timings = { queueMs: 0, witnessMs, proveMs, verifyMs };
    const result = { proof, publicSignals, backend, timings, ...(sharing === undefined ? {} : { sharing }) };
    this.#ready.set(position, { position, result });
  }

  /** Submits a slice to the executor. Settles only after the thread has stopped using the chain's memory. */
  async #run({ window, from, to }: BatchSlice, chain: Chain): Promise<SliceResult> {
    const { executor, circuit, key } = this.#context;
    let released = (): void => {};
    const whenReleased = new Promise<void>((resolve) => (released = resolve));
    const task: ProvingTask = {
      kind: 'prove-slice',
      backend: 'wasm',
      circuit: { ...circuit, prepared: key.circuit },
      chainAt: chain.region.at,
      isNew: chain.isNew,
      items: window.items(from, to),
    };
    chain.isNew = true;
    this.#slicesInFlight += 1;
    try {
      const results = (await executor.run(task, {
        signal: this.#stop.signal,
        timeoutMs: SLICE_TIMEOUT_MS,
        // Once the batch has produced a result, further slices are exempt from the executor's queue limit.
        accepted: this.#itemsYielded > 0 || this.#ready.size > 0,
        onReleased: released,
      })) as SliceResult;
      chain.isNew = false;
      return results;
    } finally {
      this.#slicesInFlight -= 1;
      await whenReleased;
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

/** Divides a slice into consecutive slices of at most `itemsMax` items. */
function divide({ window, from, to }: BatchSlice, itemsMax: number): BatchSlice[] {
  const slices: BatchSlice[] = [];
  for (let at = from; at < to; at += itemsMax) slices.push({ window, from: at, to: Math.min(to, at + itemsMax) });
  return slices;
}

/**
 * Runs a single proof as a one-item batch, so that it can use the GPU. Rejects with the item's error, `prover_aborted`
 * or `prover_timeout`.
 */
export async function proveOne(
  context: Omit<BatchContext, 'signal'>,
  source: BatchSource,
  { signal, timeoutMs, onStage }: ProveOptions & { readonly timeoutMs: number },
): Promise<ProveResult> {
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), timerMs(timeoutMs));
  const stop = signal === undefined ? timeout.signal : AbortSignal.any([signal, timeout.signal]);
  onStage?.('prove');
  try {
    for await (const item of new BatchRun({ ...context, signal: stop }, source).items()) {
      if ('error' in item) throw item.error;
      return item.result;
    }
  } catch (error) {
    if (timeout.signal.aborted && !signal?.aborted) {
      throw new ZkraftError('prover_timeout', `proving took longer than ${timeoutMs} ms`);
    }
    throw error;
  } finally {
    clearTimeout(timer);
  }
  invariant(false, 'a one-item batch must produce a result');
}

/**
 * Proves items in order with no shared work, for provers without batch support. A failed item yields its error. If
 * `signal` is aborted, the failure is thrown instead and ends the iteration.
 */
export async function* proveSequentially<T>(
  items: Iterable<T>,
  prove: (item: T, options: ProveOptions) => Promise<ProveResult>,
  { signal, witnessLimits }: BatchOptions = {},
): AsyncGenerator<BatchItem, void> {
  const options = { ...(signal && { signal }), ...(witnessLimits && { witnessLimits }) };
  let position = 0;
  for (const item of items) {
    let outcome: BatchItem;
    try {
      outcome = { position, result: await prove(item, options) };
    } catch (error) {
      if (signal?.aborted) throw error;
      outcome = { position, error: ZkraftError.from(error) };
    }
    position += 1;
    yield outcome;
  }
}
