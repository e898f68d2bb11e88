/**
 * The queue from which the GPU and the threads take proofs. See docs/design/prover.md#sharing-the-work.
 *
 * A *request* is a single proof or a batch. The GPU takes its proofs in *calls*, which merge the requests of one key and
 * owner (gpu-proving.ts). The threads take them in *runs*, each of which is one job of the `wasm` backend. Each side
 * takes proofs when it has room, and the GPU's rate decides which may (gpu-rate.ts). If a call fails, its proofs return
 * to the queue, and only the threads serve their requests.
 */
import { setImmediate } from 'node:timers';
import { LRUCache } from 'lru-cache';
import { AbortScope, ZkraftError } from '../../../common/core/index.ts';
import { closedError, queueFullError, throwIfAborted } from '../../threads/errors.ts';
import type { BatchItem, BatchOptions, ProveResult } from '../../types.ts';
import {
  BATCH_WINDOW,
  type BackendContext,
  type BatchInput,
  type ProofTimer,
  readNext,
  type TimedProveOptions,
} from '../backend.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { WasmBackend } from '../wasm/backend.ts';
import type { PreparedCircuit } from '../wasm/index.ts';
import type { AssistedCalls } from './assist-calls.ts';
import { type MsmDevice, proveWithGpu, WitnessBuffers } from './gpu-proving.ts';
import { GpuRate } from './gpu-rate.ts';

/**
 * Limits on one call: its proofs, and the size of their witnesses or of their quotients, whichever is larger. A larger
 * proof is sent alone.
 */
const CALL_PROOFS_MAX = 1_024;
const CALL_BYTES_MAX = 256 * 2 ** 20;
/** Proofs that fit in both of these are not worth the fixed cost of a second call. */
const SMALL_CALL = { proofs: 128, bytes: 16 * 2 ** 20 };
/** Number of calls that keep the GPU busy: one arrives, one runs, and one is read back. */
const CALLS_AHEAD = 3;
/** Limit on the calls in progress. It bounds the memory of their witnesses. */
const CALLS_MAX = 32;
/** Limit on the items that a batch reads ahead of its results. Only a very fast GPU needs that many. */
const READ_AHEAD_MAX = 4 * CALL_PROOFS_MAX;
/**
 * The leader divides a worker's tasks equally among its slots: 980 at first, and 16,384 once it has made enough proofs. These
 * limits on slots allow full chunks of 128 in the end, and chunks of 4 at first, so that batches can arrive.
 */
const SLOTS_LIMIT = { batch: 127, single: 244 };
const KEYS_MAX = 1_024;
/**
 * A lost key is loaded again after this time, and this many times the duration of its load, which bounds the GPU's loss
 * if keys evict each other. The delay doubles with each consecutive failure, up to `doublings` times.
 */
const RELOAD = { ms: 10_000, times: 4, doublings: 8 };

/** What the queue knows about a proving key. */
interface Key {
  readonly rate: GpuRate;
  /** Size of one proof in a call. */
  readonly proofBytes: number;
  /** The loaded key, while the GPU is believed to hold it. The threads need only its header. */
  prepared: PreparedCircuit | undefined;
  /** Number of failures since the GPU last made a proof with the key. */
  failures: number;
  /** Time from which a waiting proof causes the key to be loaded, and the longest time that this took. */
  dueAtMs: number;
  loadMs: number;
}

interface Item {
  readonly request: Request;
  readonly position: number;
  readonly input: ProofInput;
  /** True if the GPU's proof of this input was invalid, although the key has passed its full check. */
  isSuspect?: boolean;
}

type SingleOptions = TimedProveOptions & { readonly timer: ProofTimer };

class Request {
  readonly circuit: SharedCircuit;
  readonly key: Key;
  readonly options: BatchOptions;
  /** The options of a single proof. Undefined for a batch. */
  readonly single: SingleOptions | undefined;
  /** Requests with the same value may share a call. */
  readonly group: string;
  readonly queuedAtMs = performance.now();
  readonly stop: AbortScope;
  /** The items that neither side has taken, in order. */
  readonly waiting: Item[] = [];
  readonly outcomes = new Map<number, BatchItem>();
  itemsRead = 0;
  hasStarted = false;
  avoidsGpu = false;
  wake = (): void => {};

  constructor(circuit: SharedCircuit, key: Key, options: BatchOptions, single: SingleOptions | undefined) {
    this.circuit = circuit;
    this.key = key;
    this.options = options;
    this.single = single;
    this.group = JSON.stringify([circuit.digest, options.owner]);
    this.stop = new AbortScope(options.signal);
  }

  get isBatch(): boolean {
    return this.single === undefined;
  }

  get isLong(): boolean {
    return this.itemsRead >= BATCH_WINDOW;
  }

  /** Records the outcome of an item that left the queue at `takenAtMs`. */
  settle(position: number, outcome: ProveResult | ZkraftError, takenAtMs = this.queuedAtMs): void {
    if (outcome instanceof ZkraftError) this.outcomes.set(position, { position, error: outcome });
    else if (this.isBatch) this.outcomes.set(position, { position, result: outcome });
    else {
      const queueMs = outcome.timings.queueMs + takenAtMs - this.queuedAtMs;
      this.outcomes.set(position, { position, result: { ...outcome, timings: { ...outcome.timings, queueMs } } });
    }
    this.wake();
  }
}

/** A run or a call. `ended` resolves when it has wiped its secrets, and never rejects. */
interface Work {
  readonly stop: AbortController;
  ended?: Promise<void>;
}

interface Call extends Work {
  /** Its first request, which has the key and the owner of all. */
  readonly first: Request;
  /** The items that it has taken and not finished. */
  readonly items: Set<Item>;
  readonly requests: ReadonlySet<Request>;
  step: 'witness' | 'gpu' | 'blind';
}

export type QueueContext = Pick<BackendContext<AssistedCalls>, 'threads' | 'scheduler'> & {
  readonly settings: Omit<BackendContext['settings'], 'circuitsMax'>;
};

export class SharedQueue {
  readonly #gpu: MsmDevice;
  readonly #cpu: WasmBackend;
  readonly #context: QueueContext;
  readonly #isForced: boolean;
  readonly #keys = new LRUCache<string, Key>({ max: KEYS_MAX });
  /** The unfinished requests, in order of arrival. */
  readonly #requests = new Set<Request>();
  /** The requests that have waiting items, in the order of their turns. */
  readonly #waiting = new Set<Request>();
  /** A request has one run at a time, which uses as many threads as the scheduler gives it. */
  readonly #runs = new Map<Request, Work>();
  readonly #calls = new Set<Call>();
  /** The keys that the GPU is to load before it takes further calls, each with the callers that wait. */
  readonly #due = new Map<Key, { readonly circuit: SharedCircuit; readonly waiters: (() => void)[] }>();
  readonly #closing = new AbortController();
  readonly #buffers = new WitnessBuffers();
  #isPreparing = false;
  #isDispatchDue = false;
  #hasMiscalculated = false;
  /** Number of running or waiting thread calls that serve the GPU. */
  #assisting = 0;
  /** Time at which the GPU last ended a call. */
  #gpuEndedAtMs = 0;
  /** Resolves when the GPU has ended the calls that were sent so far. */
  #sentEnded = Promise.resolve();
  /** The kind of the last request or warm-up, from which an idle queue derives its slots. */
  #last: Pick<Request, 'key' | 'isBatch' | 'itemsRead'> | undefined;

  constructor(gpu: MsmDevice, cpu: WasmBackend, context: QueueContext) {
    this.#gpu = gpu;
    this.#cpu = cpu;
    this.#context = context;
    this.#isForced = context.settings.forceGpu === true;
  }

  /** See `Prover.slots`. Each request occupies the part of the prover that its key and size call for. */
  get slots(): number {
    const { threads } = this.#context.scheduler;
    const requests = this.#requests.size === 0 && this.#last ? [this.#last] : [...this.#requests];
    let occupied = 0;
    for (const { key, isBatch, itemsRead } of requests) {
      const limit = Math.max(SLOTS_LIMIT[isBatch ? 'batch' : 'single'], isBatch && key.rate.provesAlone ? 0 : threads);
      const wanted = threads + Math.ceil(key.rate.proofsToHold / Math.max(1, itemsRead));
      occupied += 1 / (this.#isInUse(key) ? Math.min(limit, wanted) : threads);
    }
    return occupied > 0 ? Math.round(requests.length / occupied) : threads;
  }

  /** Number of requests on which nothing has started. */
  get waiting(): number {
    return [...this.#requests].filter(({ hasStarted }) => !hasStarted).length;
  }

  /** See `Prover.gpuFailure`. */
  get gpuFailure(): string | undefined {
    return this.#hasMiscalculated ? 'the GPU computed an incorrect result' : this.#gpu.failure;
  }

  /** Resolves when the GPU has loaded the key, or has failed to. Never rejects. */
  warm(circuit: SharedCircuit): Promise<void> {
    const key = this.#keyOf(circuit);
    this.#last ??= { key, isBatch: true, itemsRead: 1 };
    if (this.#isDue(key)) this.#markDue(key, circuit);
    const due = this.#due.get(key);
    if (due === undefined) return Promise.resolve();
    return new Promise((resolve) => due.waiters.push(resolve));
  }

  /** Queues a request, and yields the outcome of each input in order. `single` makes its one input a single proof. */
  async *prove(
    circuit: SharedCircuit,
    inputs: Iterable<BatchInput>,
    options: BatchOptions,
    single?: SingleOptions,
  ): AsyncGenerator<BatchItem, void> {
    throwIfAborted(options.signal);
    this.#closing.signal.throwIfAborted();
    // A request that a thread takes at the next dispatch does not count as waiting.
    const idle = Math.max(0, this.#context.scheduler.threads - this.#runs.size);
    if (
      this.#requests.size >= this.#context.settings.queueMax &&
      this.waiting - idle >= this.#context.settings.queueMax
    )
      throw queueFullError(this.waiting - idle);
    const iterator = inputs[Symbol.iterator]();
    const request = new Request(circuit, this.#keyOf(circuit), options, single);
    const { key, isBatch, stop, outcomes } = request;
    key.rate.retryIfDue(request.queuedAtMs);
    this.#requests.add(request);
    // The work must stop even if the caller asks for no further outcome.
    const removed = new Promise((resolve) =>
      stop.signal.addEventListener('abort', () => resolve(this.#remove(request))),
    );
    try {
      let isAllRead = false;
      for (let position = 0; ; position++) {
        while (!isAllRead && request.itemsRead - position <= this.#readAhead(request) - BATCH_WINDOW)
          isAllRead = this.#read(request, iterator) < BATCH_WINDOW;
        if (position === 0) this.#last = { key, isBatch, itemsRead: request.itemsRead };
        if (position === request.itemsRead) return;
        while (!outcomes.has(position) && !stop.signal.aborted)
          await new Promise<void>((wake) => {
            request.wake = wake;
          });
        throwIfAborted(options.signal);
        stop.signal.throwIfAborted();
        yield outcomes.get(position) as BatchItem;
        outcomes.delete(position);
      }
    } finally {
      stop.abort(REQUEST_ENDED);
      await removed;
    }
  }

  close(): void {
    this.#closing.abort(closedError());
    for (const { stop } of this.#requests) stop.abort(closedError());
    for (const { waiters } of this.#due.values()) for (const resolve of waiters) resolve();
    this.#due.clear();
  }

  #keyOf({ digest, key: { header } }: SharedCircuit): Key {
    let key = this.#keys.get(digest);
    if (key === undefined) {
      const rate = new GpuRate(header, this.#context.scheduler.threads, this.#isForced);
      const proofBytes = 32 * Math.max(header.wires, header.domainSize);
      key = { rate, proofBytes, prepared: undefined, failures: 0, dueAtMs: 0, loadMs: 0 };
      this.#keys.set(digest, key);
    }
    return key;
  }

  #readAhead({ key }: Request): number {
    return Math.min(READ_AHEAD_MAX, 2 * BATCH_WINDOW + (this.#isInUse(key) ? key.rate.proofsToHold : 0));
  }

  /** Reads one window of inputs, and returns their number. */
  #read(request: Request, iterator: Iterator<BatchInput>): number {
    const inputs = readNext(iterator, BATCH_WINDOW);
    for (const input of inputs) {
      const position = request.itemsRead;
      request.itemsRead += 1;
      if (input instanceof ZkraftError) request.settle(position, input);
      else request.waiting.push({ request, position, input });
    }
    this.#offer(request);
    return inputs.length;
  }

  #offer(request: Request): void {
    if (request.waiting.length > 0 && this.#requests.has(request)) this.#waiting.add(request);
    this.#dispatchSoon();
  }

  /** Removes a request's next items from the queue. A long batch then goes behind the other requests. */
  #take(request: Request, count: number): Item[] {
    const items = request.waiting.splice(0, count);
    request.hasStarted = true;
    if (request.waiting.length === 0 || request.isLong) this.#waiting.delete(request);
    if (request.waiting.length > 0 && this.#requests.has(request)) this.#waiting.add(request);
    return items;
  }

  /** Ends a request. Cancels the work that serves no other request, and waits until that has wiped its secrets. */
  async #remove(request: Request): Promise<void> {
    this.#requests.delete(request);
    this.#waiting.delete(request);
    request.wake();
    const isUnneeded = ({ requests }: Call): boolean =>
      requests.has(request) && ![...requests].some((other) => this.#requests.has(other));
    const unneeded = [this.#runs.get(request), ...[...this.#calls].filter(isUnneeded)];
    for (const work of unneeded) work?.stop.abort();
    await Promise.all(unneeded.map((work) => work?.ended));
  }

  /** Requests that arrive in one iteration of the event loop are dispatched together. */
  #dispatchSoon(): void {
    if (this.#isDispatchDue) return;
    this.#isDispatchDue = true;
    setImmediate(() => {
      this.#isDispatchDue = false;
      if (this.#closing.signal.aborted) return;
      while (this.#startCall(true));
      this.#startPreparing();
      while (this.#startRun());
      while (this.#startCall(false));
    });
  }

  #isInUse({ prepared, rate }: Key): boolean {
    return prepared !== undefined && rate.isUsed && !this.#hasMiscalculated;
  }

  /** Returns whether the GPU takes the request's proofs at present. It takes none while it loads a key. */
  #isOnGpu({ key, avoidsGpu }: Request): boolean {
    return !avoidsGpu && this.#isInUse(key) && this.#due.size === 0;
  }

  // The threads

  #isForThreads(request: Request): boolean {
    if (this.#isForced) return request.avoidsGpu || this.#hasMiscalculated;
    return !(this.#isOnGpu(request) && request.key.rate.provesAlone);
  }

  /**
   * Starts a run if a thread is idle. An owner that has no run goes first. If the GPU cannot serve that owner, its run
   * need not wait for the GPU's witnesses and blinding, and may use the spare thread.
   */
  #startRun(): boolean {
    const { threads, jobsMax } = this.#context.scheduler;
    // Other work does not wait here for a long batch, because the scheduler makes that take turns.
    const running = [...this.#runs.keys()].filter(({ isLong }) => !isLong);
    if (running.length >= jobsMax) return false;
    const isThreadIdle = running.length + this.#assisting < threads;
    const owners = new Set(running.map(({ options }) => options.owner));
    const requests = [...this.#waiting].filter((each) => this.#isForThreads(each) && !this.#runs.has(each));
    const first = requests.find((each) => !owners.has(each.options.owner) && (isThreadIdle || !this.#isOnGpu(each)));
    const request = first ?? (isThreadIdle ? requests[0] : undefined);
    if (request === undefined) return false;
    const run: Work = { stop: new AbortController() };
    this.#runs.set(request, run);
    run.ended = this.#run(request, run.stop.signal);
    return true;
  }

  async #run(request: Request, signal: AbortSignal): Promise<void> {
    const { circuit, options, single, key } = request;
    const { threads } = this.#context.scheduler;
    const startedAtMs = performance.now();
    // A run is short if the GPU has a part of its request, or soon will. Otherwise it goes on to the end of the batch.
    const isShared = (): boolean => !request.avoidsGpu && (this.#isInUse(key) || this.#due.has(key));
    const share = key.rate.runProofsMax * Math.ceil(threads / this.#requests.size);
    const items = this.#take(request, isShared() ? Math.min(BATCH_WINDOW, share) : BATCH_WINDOW);
    let finished = 0;
    let hasRead = false;
    const read = (): ProofInput[] => {
      if (hasRead && isShared()) return [];
      const more = hasRead ? this.#take(request, BATCH_WINDOW) : items;
      if (hasRead) items.push(...more);
      hasRead = true;
      return more.map(({ input }) => input);
    };
    const onItemStart = (index: number): void => options.onItemStart?.((items[index - finished] as Item).position);
    const finish = (outcome: ProveResult | ZkraftError): void => {
      const { position, isSuspect } = items.shift() as Item;
      finished += 1;
      request.settle(position, outcome, startedAtMs);
      if (outcome instanceof ZkraftError) return;
      // The GPU's proof was invalid, but the input has a valid proof.
      if (isSuspect) this.#stopUsingGpu();
      const { witnessMs, proveMs, verifyMs } = outcome.timings;
      const hadOneThread = this.#runs.size + this.#assisting >= threads;
      if (hadOneThread) key.rate.recordThreadProof(witnessMs + proveMs + verifyMs);
    };
    try {
      if (single) finish(await this.#cpu.prove(circuit, (items[0] as Item).input, { ...single, signal }));
      else {
        for await (const outcome of this.#cpu.proveFrom(circuit, { read }, { signal, onItemStart }))
          finish('error' in outcome ? outcome.error : outcome.result);
      }
    } catch (error) {
      request.stop.abort(error);
    }
    this.#runs.delete(request);
    this.#dispatchSoon();
  }

  // The GPU

  /** Starts a call for the first key and owner for which the GPU has room, and moves those behind the others. */
  #startCall(isBeforeThreads: boolean): boolean {
    const calls = [...this.#calls];
    const sent = calls.filter(({ step }) => step === 'gpu').length;
    if (sent >= CALLS_AHEAD || calls.length >= CALLS_MAX) return false;
    const groups = new Map<string, Request[]>();
    for (const request of this.#waiting) {
      if (!this.#isOnGpu(request) || request.key.rate.goesFirst !== isBeforeThreads) continue;
      if (!groups.has(request.group)) groups.set(request.group, []);
      groups.get(request.group)?.push(request);
    }
    for (const merged of groups.values()) {
      const count = this.#countForCall(merged, calls, sent);
      if (count === 0) continue;
      for (const request of merged) {
        this.#waiting.delete(request);
        this.#waiting.add(request);
      }
      const items: Item[] = [];
      for (const request of merged) if (items.length < count) items.push(...this.#take(request, count - items.length));
      const requests = new Set(items.map(({ request }) => request));
      const [first, stop] = [merged[0] as Request, new AbortController()];
      const call: Call = { first, items: new Set(items), requests, step: 'witness', stop };
      this.#calls.add(call);
      call.ended = this.#call(call);
      return true;
    }
    return false;
  }

  /** Returns the number of proofs for the next call of requests that can be merged, or 0 if they must wait. */
  #countForCall(merged: readonly Request[], calls: readonly Call[], sent: number): number {
    const { key, group, options } = merged[0] as Request;
    const proofsIn = (some: readonly Call[]): number => some.reduce((sum, { items }) => sum + items.size, 0);
    // Another owner's call counts only once it is sent, because its calculator may be slow on purpose.
    const generating = calls.filter(({ step, first }) => step === 'witness' && first.options.owner === options.owner);
    const own = calls.filter(({ first }) => first.group === group);
    const isAhead = own.some(({ step }) => step !== 'blind');
    const hasMemory = proofsIn(own) * key.proofBytes < (CALLS_AHEAD + 1) * CALL_BYTES_MAX;
    const needsWitnesses = key.rate.isFast && hasMemory && proofsIn(generating) < this.#context.scheduler.threads;
    if (sent + generating.length >= CALLS_AHEAD && !needsWitnesses) return 0;
    if (key.rate.isSlow && calls.some(({ step, first }) => step !== 'blind' && first.key === key)) return 0;
    const waiting = merged.reduce((sum, request) => sum + request.waiting.length, 0);
    // The worker's tasks are limited, so they are divided among the calls ahead and one that is being blinded.
    const share = Math.ceil((waiting + proofsIn(own)) / (CALLS_AHEAD + 1));
    const limit = Math.min(CALL_PROOFS_MAX, key.rate.callProofsMax, Math.floor(CALL_BYTES_MAX / key.proofBytes) || 1);
    if (isAhead && waiting < Math.min(share, limit)) return 0;
    // A call does not split a short batch, unless it must, because the batch would then share less work.
    const wanted = Math.max(share, Math.min(SMALL_CALL.proofs, Math.floor(SMALL_CALL.bytes / key.proofBytes)));
    let count = 0;
    for (const { waiting } of merged) if (count < wanted) count += Math.min(wanted, waiting.length);
    return Math.min(count, limit);
  }

  async #call(call: Call): Promise<void> {
    const { items, stop } = call;
    const { key, circuit } = call.first;
    const { threads, scheduler } = this.#context;
    const startedAtMs = performance.now();
    const onOutcome = (item: Item, outcome: ProveResult | ZkraftError): void => {
      items.delete(item);
      item.request.settle(item.position, outcome, startedAtMs);
      if (!(outcome instanceof ZkraftError)) key.failures = 0;
    };
    const computeMsms = (witnesses: Uint8Array, chains: number[]) => this.#compute(call, witnesses, chains);
    enterPhase(call, 'proving');
    let avoidsGpu = true;
    try {
      for (const { request, position } of items) request.options.onItemStart?.(position);
      const context = { threads, scheduler, circuit, computeMsms, onOutcome, signal: stop.signal };
      const prepared = key.prepared as PreparedCircuit;
      await proveWithGpu({ prepared, track: this.#track, buffers: this.#buffers, ...context }, [...items]);
      const isSuspect = items.size > 0 && (await this.#passesFullCheck(key, circuit, stop.signal));
      for (const item of items) item.isSuspect = isSuspect;
    } catch (error) {
      avoidsGpu = error !== KEY_EVICTED && error !== GPU_LOADING;
    }
    enterPhase(call, 'waiting');
    for (const item of [...items].reverse()) {
      item.request.avoidsGpu ||= avoidsGpu;
      item.request.waiting.unshift(item);
    }
    for (const { request } of items) this.#offer(request);
    this.#calls.delete(call);
    this.#dispatchSoon();
  }

  /** Computes a call's MSMs, and measures the time from the end of the previous call. Throws if it has no result. */
  async #compute(call: Call, witnesses: Uint8Array, chains: number[]): Promise<{ msms: Uint8Array; ms: number }> {
    const { key, circuit } = call.first;
    const { signal } = call.stop;
    if (this.#isPreparing) throw GPU_LOADING;
    call.step = 'gpu';
    this.#dispatchSoon();
    enterPhase(call, 'waiting');
    const turn = this.#sentEnded.then(() => {
      if (this.#calls.has(call)) enterPhase(call, 'proving');
    });
    const sentAtMs = performance.now();
    const computing = this.#gpu.computeMsms(circuit.digest, witnesses, chains, signal);
    this.#sentEnded = Promise.allSettled([turn, computing]).then(() => {});
    try {
      const computed = await computing;
      if (computed === undefined) throw KEY_EVICTED;
      const nowMs = performance.now();
      const ms = nowMs - Math.max(sentAtMs, this.#gpuEndedAtMs);
      // An emulated GPU can keep many CPUs busy. `cpuMs` also covers the time in which the call waited for others.
      const cpus = computed.cpuMs / Math.max(1, nowMs - sentAtMs);
      key.rate.recordCall(call.items.size, ms * Math.max(1, cpus), nowMs);
      return { msms: computed.msms, ms };
    } catch (error) {
      if (!signal.aborted) this.#loseKey(key, circuit, error);
      throw error;
    } finally {
      this.#gpuEndedAtMs = performance.now();
      call.step = 'blind';
      this.#dispatchSoon();
    }
  }

  /**
   * Returns whether a key is known to be valid. With points outside G2, a correct GPU can fail where the threads
   * succeed, because the two represent a scalar by different integers. The threads report a refused key to the requests.
   */
  async #passesFullCheck(key: Key, circuit: SharedCircuit, signal: AbortSignal): Promise<boolean> {
    try {
      await this.#cpu.checkKey(circuit, { signal, accepted: true, isAssist: true });
      return true;
    } catch (error) {
      if (ZkraftError.from(error).code === 'key_refused') this.#loseKey(key, circuit, KEY_INVALID);
      return false;
    }
  }

  readonly #track = <T>(call: Promise<T>): Promise<T> => {
    this.#assisting += 1;
    return call.finally(() => {
      this.#assisting -= 1;
      this.#dispatchSoon();
    });
  };

  #isDue(key: Key): boolean {
    if (key.prepared !== undefined || this.#hasMiscalculated || this.#closing.signal.aborted) return false;
    return this.#isForced || (!this.#gpu.isSoftware && key.rate.isUsed && performance.now() >= key.dueAtMs);
  }

  #markDue(key: Key, circuit: SharedCircuit): void {
    if (!this.#due.has(key)) this.#due.set(key, { circuit, waiters: [] });
    this.#dispatchSoon();
  }

  /** Loads the next key that is due. Meanwhile, the threads prove. */
  #startPreparing(): void {
    if (this.#due.size === 0) {
      const request = [...this.#waiting].find(({ key, avoidsGpu }) => !avoidsGpu && this.#isDue(key));
      if (request) this.#markDue(request.key, request.circuit);
    }
    const [next] = this.#due;
    // A load could evict the key of a call, which in a forced request would then cause another load.
    if (next === undefined || this.#isPreparing || (this.#isForced && this.#calls.size > 0)) return;
    const [key, { circuit, waiters }] = next;
    this.#isPreparing = true;
    void this.#prepare(key, circuit).then(() => {
      this.#isPreparing = false;
      this.#due.delete(key);
      for (const resolve of waiters) resolve();
      this.#dispatchSoon();
    });
  }

  async #prepare(key: Key, circuit: SharedCircuit): Promise<void> {
    const { signal } = this.#closing;
    const startedAtMs = performance.now();
    // The threads report an invalid key to the requests.
    const prepared = await this.#cpu
      .withKey(circuit, { signal, isAssist: true }, async (loading) => (await loading).circuit)
      .catch(() => this.#loseKey(key, circuit, KEY_INVALID));
    if (prepared === undefined) return;
    try {
      await this.#gpu.loadKey(circuit, signal);
      key.prepared = prepared;
      key.loadMs = Math.max(key.loadMs, performance.now() - startedAtMs);
    } catch (error) {
      key.loadMs = Math.max(key.loadMs, performance.now() - startedAtMs);
      this.#loseKey(key, circuit, error);
    }
  }

  /** Records that the GPU does not hold a key, and warns if it has failed. */
  #loseKey(key: Key, { circuitId }: SharedCircuit, reason: unknown): undefined {
    // The calls that fail together count once.
    const isRepeated = key.prepared === undefined && !this.#due.has(key);
    if (reason !== KEY_EVICTED && !isRepeated) key.failures += 1;
    key.prepared = undefined;
    const factor = 2 ** Math.min(RELOAD.doublings, Math.max(0, key.failures - 1));
    key.dueAtMs = performance.now() + factor * Math.max(RELOAD.ms, RELOAD.times * key.loadMs);
    if (reason === KEY_EVICTED) return;
    // Requests that must use the GPU would otherwise try it again without end.
    if (this.#isForced) for (const request of this.#requests) request.avoidsGpu ||= request.key === key;
    const { code, message } = ZkraftError.from(reason);
    if (isRepeated || reason === KEY_INVALID || code === 'shutting_down' || this.#closing.signal.aborted) return;
    this.#warn(`GPU proving failed for ${circuitId}: ${message}`, 'the CPU threads finish the work');
  }

  #stopUsingGpu(): void {
    if (this.#hasMiscalculated) return;
    this.#hasMiscalculated = true;
    this.#warn('the GPU computed an incorrect result; update its driver', 'the CPU threads prove from now on');
  }

  /** `onGpuFailure` does not receive the consequence, because its caller may stop instead. */
  #warn(failure: string, consequence: string): void {
    const { onGpuFailure, onWarning = (text: string) => process.emitWarning(text) } = this.#context.settings;
    if (onGpuFailure) onGpuFailure(failure);
    else onWarning(`${failure}; ${consequence}`);
  }
}

function enterPhase({ requests }: Call, phase: 'waiting' | 'proving'): void {
  for (const { single } of requests) single?.timer.enter(phase);
}

const REQUEST_ENDED = Symbol('the caller has stopped reading outcomes');
const GPU_LOADING = Symbol('the call would wait for the load of a key');
/** Reasons for losing a key that are not the GPU's fault. */
const KEY_EVICTED = Symbol('the GPU has made room for another key, or its process has restarted');
const KEY_INVALID = Symbol('the threads could not load the key, or have refused it');
