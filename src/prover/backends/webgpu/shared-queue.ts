/**
 * The queue from which the GPU and the threads take proofs. See docs/design/prover.md#sharing-the-work.
 *
 * A *request* is a single proof or a batch. The GPU takes its proofs in *calls*, which merge the requests of one key and
 * owner (gpu-proving.ts). The threads take them in *runs*, each of which is one job of the `wasm` backend. The GPU
 * chooses first, and only what it ends sooner (speeds.ts). The threads take the rest as they have room, so they never
 * wait for the GPU. If a call fails, its proofs return to the queue, and only the threads serve their requests.
 */
import { setImmediate } from 'node:timers';
import { LRUCache } from 'lru-cache';
import { SLOTS_MAX, ZkraftError } from '../../../common/core/index.ts';
import { abortedError, closedError, queueFullError, throwIfAborted } from '../../threads/errors.ts';
import { unlessAborted } from '../../threads/executor.ts';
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
import type { LoadedCircuit } from '../wasm/index.ts';
import type { AssistedCalls } from './assist-calls.ts';
import { type MsmDevice, proveWithGpu, sampleWitnesses } from './gpu-proving.ts';
import { type Backlog, Speeds } from './speeds.ts';

/**
 * Limits on one call: its proofs, and the size of their witnesses or of their quotients, whichever is larger. A larger
 * proof is sent alone.
 */
const CALL_PROOFS_MAX = 1_024;
const CALL_BYTES_MAX = 256 * 2 ** 20;
/** Limit on the items that a batch reads ahead of its results. Only a very fast GPU needs that many. */
const READ_AHEAD_MAX = 32 * BATCH_WINDOW;
/** Limit on the calls in progress. It bounds the memory of their witnesses. */
const CALLS_MAX = 32;
const KEYS_MAX = 1_024;
/** Duration of the calls with which the GPU is first measured, if it is fast enough for two proofs in that time. */
const SAMPLE_MS = 500;
/**
 * Delays before a key is loaded and measured again, each at least `ms` and `times` the duration of the last attempt.
 * They bound the GPU's loss if keys evict each other, and the threads' loss to a GPU that is too slow to be used.
 */
const DELAYS = { afterLoss: { ms: 10_000, times: 4 }, whileUnused: { ms: 60_000, times: 100 } };
/** The delay after a loss doubles with each consecutive failure, this many times at most. */
const DOUBLINGS_MAX = 8;

/** What the queue knows about a proving key. */
interface Key {
  readonly speeds: Speeds;
  /** The loaded key, while the GPU is believed to hold it. The threads need only its header. */
  prepared: LoadedCircuit['prepared'] | undefined;
  /** Number of failures since the GPU last made a proof with the key. */
  failures: number;
  /** Time from which a waiting proof causes the key to be loaded and measured, and the longest time that this took. */
  dueAtMs: number;
  preparationMs: number;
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
  readonly queuedAtMs = performance.now();
  readonly stop = new AbortController();
  /** The items that neither side has taken, in order. */
  readonly waiting: Item[] = [];
  readonly outcomes = new Map<number, BatchItem>();
  itemsRead = 0;
  /** Number of its items that are in calls. */
  itemsOnGpu = 0;
  hasStarted = false;
  avoidsGpu = false;
  wake = (): void => {};

  constructor(circuit: SharedCircuit, key: Key, options: BatchOptions, single: SingleOptions | undefined) {
    this.circuit = circuit;
    this.key = key;
    this.options = options;
    this.single = single;
    this.stop.signal.addEventListener('abort', () => this.wake());
  }

  get isBatch(): boolean {
    return this.single === undefined;
  }

  /** Records the outcome of an item that left the queue at `takenAtMs`. */
  settle(position: number, outcome: ProveResult | ZkraftError, takenAtMs = this.queuedAtMs): void {
    if (outcome instanceof ZkraftError) this.outcomes.set(position, { position, error: outcome });
    else {
      const queueMs = outcome.timings.queueMs + (this.isBatch ? 0 : takenAtMs - this.queuedAtMs);
      this.outcomes.set(position, { position, result: { ...outcome, timings: { ...outcome.timings, queueMs } } });
    }
    this.wake();
  }
}

/** A run or a call. `ended` resolves when it has wiped its secrets, and never rejects. */
interface Work {
  /** The items that it has taken and not finished. */
  readonly items: Item[];
  readonly stop: AbortController;
  ended?: Promise<void>;
}

interface Run extends Work {
  readonly request: Request;
  /** True while it may take further items of its batch. */
  isOpen: boolean;
}

interface Call extends Work {
  /** Expected time on the GPU. Undefined once the GPU has ended the call. */
  gpuMs: number | undefined;
  /** True once its witnesses are complete. */
  isSent: boolean;
}

export type QueueContext = Pick<BackendContext<AssistedCalls>, 'threads' | 'scheduler'> & {
  readonly settings: Omit<BackendContext['settings'], 'circuitsMax'>;
};

export class SharedQueue {
  /** See `Prover.slots`. An idle queue keeps the last value. */
  slots: number;
  readonly #gpu: MsmDevice;
  readonly #cpu: WasmBackend;
  readonly #context: QueueContext;
  readonly #isForced: boolean;
  readonly #keys = new LRUCache<string, Key>({ max: KEYS_MAX });
  /** The unfinished requests, in order of arrival. */
  readonly #requests = new Set<Request>();
  readonly #runs = new Set<Run>();
  readonly #calls = new Set<Call>();
  /** The keys that the GPU is to load and measure before it takes further calls, each with the callers that wait. */
  readonly #due = new Map<Key, { readonly circuit: SharedCircuit; readonly waiters: (() => void)[] }>();
  readonly #closing = new AbortController();
  #timer: NodeJS.Timeout | undefined;
  #isPreparing = false;
  #isDispatchDue = false;
  #hasMiscalculated = false;
  /** Number of running or waiting thread calls that serve the GPU. */
  #assisting = 0;
  /** Time at which the GPU last ended a call, and at which it is expected to end all that it has taken. */
  #gpuEndedAtMs = 0;
  #gpuFreeAtMs = 0;
  /** Resolves when the GPU has ended the calls that were sent so far. */
  #sentEnded = Promise.resolve();
  /** A clock that advances at the real rate divided by the number of runs, and the real time of its last update. */
  #shared = { ms: 0, atMs: 0 };

  constructor(gpu: MsmDevice, cpu: WasmBackend, context: QueueContext) {
    this.#gpu = gpu;
    this.#cpu = cpu;
    this.#context = context;
    this.#isForced = context.settings.forceGpu === true;
    this.slots = context.scheduler.threads;
  }

  /** Number of requests on which nothing has started. */
  get waiting(): number {
    return [...this.#requests].filter(({ hasStarted }) => !hasStarted).length;
  }

  /** See `Prover.gpuFailure`. */
  get gpuFailure(): string | undefined {
    return this.#hasMiscalculated ? 'the GPU computed an incorrect result' : this.#gpu.failure;
  }

  /** Resolves when the GPU has loaded and measured the key, or has failed to. Never rejects. */
  warm(circuit: SharedCircuit): Promise<void> {
    const key = this.#keyOf(circuit);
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
    const request = new Request(circuit, this.#keyOf(circuit), options, single);
    const { stop, outcomes } = request;
    // A request that a thread takes at the next dispatch does not count as waiting.
    const idle = Math.max(0, this.#context.scheduler.threads - this.#runs.size);
    if (
      this.#requests.size >= this.#context.settings.queueMax &&
      this.waiting - idle >= this.#context.settings.queueMax
    )
      throw queueFullError(this.waiting - idle);
    const iterator = inputs[Symbol.iterator]();
    this.#requests.add(request);
    // The work must stop even if the caller asks for no further outcome.
    const removed = new Promise((resolve) =>
      stop.signal.addEventListener('abort', () => resolve(this.#remove(request))),
    );
    unlessAborted(removed, options.signal).catch(() => stop.abort(abortedError()));
    try {
      let isAllRead = false;
      for (let position = 0; ; position++) {
        while (!isAllRead && request.itemsRead - position <= this.#readAhead(request) - BATCH_WINDOW)
          isAllRead = this.#read(request, iterator) < BATCH_WINDOW;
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
      stop.abort(abortedError());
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
      const proofBytes = 32 * Math.max(header.wires, header.domainSize);
      const countMax = Math.min(CALL_PROOFS_MAX, Math.floor(CALL_BYTES_MAX / proofBytes) || 1);
      const speeds = new Speeds(this.#context.scheduler.threads, countMax);
      key = { speeds, prepared: undefined, failures: 0, dueAtMs: 0, preparationMs: 0 };
      this.#keys.set(digest, key);
    }
    return key;
  }

  /** Results are yielded in order, so a batch must also read what the GPU proves during one run of the threads. */
  #readAhead(request: Request): number {
    const { speeds } = request.key;
    if (this.#isForced || !this.#isOnGpu(request)) return 2 * BATCH_WINDOW;
    const { threads } = this.#context.scheduler;
    const needed = speeds.proofsToHold(1, true) + (16 * threads * speeds.threadsMs(true)) / speeds.gpuMs + 16 * threads;
    return Math.min(READ_AHEAD_MAX, 2 * (BATCH_WINDOW + (needed || 0)));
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
    this.#dispatchSoon();
    return inputs.length;
  }

  /** Ends a request. Cancels the work that serves no other request, and waits until that has wiped its secrets. */
  async #remove(request: Request): Promise<void> {
    this.#requests.delete(request);
    const isUnneeded = ({ items }: Call): boolean =>
      items.some((item) => item.request === request) && items.every((item) => !this.#requests.has(item.request));
    const unneeded = [
      ...[...this.#runs].filter((run) => run.request === request),
      ...[...this.#calls].filter(isUnneeded),
    ];
    for (const { stop } of unneeded) stop.abort();
    await Promise.all(unneeded.map(({ ended }) => ended));
  }

  /** Requests that arrive in one iteration of the event loop are dispatched together. */
  #dispatchSoon(): void {
    if (this.#isDispatchDue) return;
    this.#isDispatchDue = true;
    setImmediate(() => {
      this.#isDispatchDue = false;
      if (this.#closing.signal.aborted) return;
      while (this.#startCall());
      this.#startPreparing();
      while (this.#startRun());
      this.#updateSlots();
    });
  }

  #withWaiting(): Request[] {
    return [...this.#requests].filter(({ waiting, stop }) => waiting.length > 0 && !stop.signal.aborted);
  }

  #mayUseGpu({ avoidsGpu }: Request): boolean {
    return !avoidsGpu && !this.#hasMiscalculated;
  }

  #isOnGpu(request: Request): boolean {
    return this.#mayUseGpu(request) && request.key.prepared !== undefined;
  }

  #backlogOf(requests: readonly Request[]): Backlog {
    const gpuMs = Math.max(0, this.#gpuFreeAtMs - performance.now());
    const backlog = { gpuMs, threadsMs: 0, waitingMs: 0 };
    for (const { request, items } of this.#runs)
      backlog.threadsMs += items.length * request.key.speeds.threadsMs(request.isBatch);
    for (const { waiting, key, isBatch } of requests)
      backlog.waitingMs += waiting.length * key.speeds.threadsMs(isBatch);
    return backlog;
  }

  /** Each request in progress occupies the part of the prover that its key and size call for. */
  #updateSlots(): void {
    const { threads } = this.#context.scheduler;
    let occupied = 0;
    for (const request of this.#requests) {
      const { key, itemsRead, isBatch } = request;
      const size = Math.max(1, itemsRead);
      const held = this.#isForced
        ? Math.ceil((3 * key.speeds.fullCount) / size)
        : key.speeds.slotsBeyondThreads(size, isBatch);
      occupied += 1 / (threads + (this.#isOnGpu(request) ? held : 0));
    }
    if (occupied > 0) this.slots = Math.round(this.#requests.size / occupied);
  }

  // The threads

  /** Starts a run if the threads have room. An owner that has no run goes first, and may use the spare thread. */
  #startRun(): boolean {
    const { threads, jobsMax } = this.#context.scheduler;
    // Other work does not wait here for a long batch, because the scheduler makes that take turns.
    const runs = [...this.#runs].filter(({ request }) => request.itemsRead < BATCH_WINDOW);
    if (runs.length >= jobsMax) return false;
    // As in the `wasm` backend, a batch runs an untrusted calculator on one thread at a time.
    const serving = [...this.#runs].filter(({ request, isOpen }) => isOpen || request.circuit.witnessLimits);
    const served = new Set(serving.map(({ request }) => request));
    const requests = this.#withWaiting().filter(
      (request) => !served.has(request) && !(this.#isForced && this.#mayUseGpu(request)),
    );
    const owners = new Set(runs.map(({ request }) => request.options.owner));
    const first = requests.find(({ options }) => !owners.has(options.owner));
    if (first === undefined && runs.length + this.#assisting >= threads) return false;
    // The rest of a batch that the GPU has begun may be too short to share much work.
    const request = first ?? requests.find(({ itemsOnGpu }) => itemsOnGpu === 0) ?? requests[0];
    if (request === undefined) return false;
    if (first === undefined && runs.length * this.#threadsPerProof(request) >= threads) return false;
    const run: Run = { request, items: this.#takeForThreads(request), isOpen: true, stop: new AbortController() };
    request.hasStarted = true;
    run.ended = this.#run(run);
    return true;
  }

  #threadsPerProof(request: Request): number {
    return this.#isOnGpu(request) ? request.key.speeds.threadsPerProof(request.isBatch) : 1;
  }

  /** Removes the next items for the threads from a request. They leave the GPU its part, if it has or may soon have one. */
  #takeForThreads(request: Request): Item[] {
    const { waiting, key } = request;
    const isShared = this.#mayUseGpu(request) && (key.prepared !== undefined || this.#due.has(key));
    return waiting.splice(
      0,
      Math.min(BATCH_WINDOW, isShared ? key.speeds.countForThreads(waiting.length) : BATCH_WINDOW),
    );
  }

  async #run(run: Run): Promise<void> {
    const { request, items } = run;
    const { circuit, options, single, key, isBatch } = request;
    const { signal } = run.stop;
    const startedAtMs = performance.now();
    const sharedAtMs = this.#sharedMs();
    const hadCalls = this.#calls.size > 0;
    let read = 0;
    let started = 0;
    let proved = 0;
    let witnessMs = 0;
    let sampleAt = this.#context.scheduler.threads;
    let finished = 0;
    const readMore = (): ProofInput[] => {
      const more = read === 0 ? items : this.#takeForThreads(request);
      if (read > 0) items.push(...more);
      read += more.length;
      run.isOpen = more.length > 0;
      return more.map(({ input }) => input);
    };
    const onItemStart = (index: number): void => {
      started += 1;
      options.onItemStart?.((items[index - finished] as Item).position);
    };
    const finish = (outcome: ProveResult | ZkraftError): void => {
      const { position, isSuspect } = items.shift() as Item;
      finished += 1;
      this.#dispatchSoon();
      request.settle(position, outcome, startedAtMs);
      if (outcome instanceof ZkraftError) return;
      // The GPU's proof was invalid, but the input has a valid proof.
      if (isSuspect) this.#stopUsingGpu();
      witnessMs += outcome.timings.witnessMs;
      proved += 1;
      const hasFailedItem = proved < finished;
      // A run is measured at its end, and a long run also whenever it has doubled.
      const isSampleDue = proved >= sampleAt || items.length === 0;
      if (hasFailedItem || !isSampleDue) return;
      sampleAt *= 2;
      const ms = this.#sharedMs() - sharedAtMs;
      const wasAlone = !hadCalls && ms > 0.9 * (performance.now() - startedAtMs);
      // A started proof counts as half done.
      const done = (proved + Math.max(proved, started)) / 2;
      key.speeds.recordRun({ ms: ms / done, witnessMs: witnessMs / proved, isBatch, wasAlone });
    };
    const source = { read: readMore, threadsPerProof: () => this.#threadsPerProof(request) };
    this.#runs.add(run);
    try {
      if (single) finish(await this.#cpu.prove(circuit, (items[0] as Item).input, { ...single, signal }));
      else {
        for await (const outcome of this.#cpu.proveFrom(circuit, source, { signal, onItemStart }))
          finish('error' in outcome ? outcome.error : outcome.result);
      }
    } catch (error) {
      request.stop.abort(error);
    }
    this.#sharedMs();
    this.#runs.delete(run);
    this.#dispatchSoon();
  }

  /** Updates and returns the shared clock. Call this before the number of runs changes. */
  #sharedMs(): number {
    const { ms, atMs } = this.#shared;
    const nowMs = performance.now();
    this.#shared = { ms: ms + (nowMs - atMs) / Math.max(1, this.#runs.size), atMs: nowMs };
    return this.#shared.ms;
  }

  // The GPU

  /** Starts a call for the oldest request for which the GPU has room and is the faster side. */
  #startCall(): boolean {
    if (this.#due.size > 0) return false;
    const all = this.#withWaiting();
    const calls = [...this.#calls];
    let requests = all.filter((request) => this.#isOnGpu(request));
    const backlog = this.#backlogOf(all);
    for (let first = requests[0]; first; first = requests[0]) {
      const { key, options, isBatch } = first;
      const isMerged = (other: Request): boolean => other.key === key && other.options.owner === options.owner;
      const merged = requests.filter(isMerged);
      const waiting = merged.reduce((sum, request) => sum + request.waiting.length, 0);
      // The proofs of the next call must be able to arrive during this one, although the slots are limited.
      const held = calls.reduce((sum, { items }) => sum + items.length, waiting);
      // A forced GPU gets no samples, so its fixed cost, and with it the best size of a call, is unknown.
      const countMax = this.#isForced ? key.speeds.countMax : key.speeds.fullCount;
      const fullCount = Math.min(countMax, Math.max(SLOTS_MAX / 4, Math.ceil(held / 2)));
      const offered = Math.min(waiting, fullCount);
      // Another owner's call counts only once it is sent, because its calculator may be slow on purpose.
      const ahead = calls.filter(
        ({ gpuMs, isSent, items }) =>
          gpuMs !== undefined && (isSent || items[0]?.request.options.owner === options.owner),
      ).length;
      let count = 0;
      if (ahead < key.speeds.callsMax && calls.length < CALLS_MAX)
        count = this.#isForced ? offered : key.speeds.countForGpu(offered, isBatch, backlog);
      // A call that is not full waits for further proofs, for as long as that does not leave the GPU idle.
      if (count > 0 && count < fullCount && !this.#isForced) {
        const slackMs = backlog.gpuMs - key.speeds.leadMs;
        clearTimeout(this.#timer);
        if (slackMs >= 1) this.#timer = setTimeout(() => this.#dispatchSoon(), slackMs).unref();
        if (slackMs >= 1) return false;
        if (ahead > 1) count = 0;
      }
      if (count === 0) {
        requests = requests.filter((other) => !isMerged(other));
        continue;
      }
      const items: Item[] = [];
      for (const request of merged) items.push(...request.waiting.splice(0, count - items.length));
      const call: Call = { items, gpuMs: key.speeds.callMs(items.length), isSent: false, stop: new AbortController() };
      this.#gpuFreeAtMs = performance.now() + backlog.gpuMs + (call.gpuMs as number);
      this.#postpone(key, DELAYS.whileUnused);
      this.#calls.add(call);
      call.ended = this.#call(call, first);
      return true;
    }
    return false;
  }

  async #call(call: Call, { key, circuit }: Request): Promise<void> {
    const { items, stop } = call;
    const { threads, scheduler } = this.#context;
    const startedAtMs = performance.now();
    let beforeMs = 0;
    let gpuMs = 0;
    const leaveGpu = (): void => {
      call.gpuMs = undefined;
      this.#gpuFreeAtMs = [...this.#calls].reduce((atMs, other) => atMs + (other.gpuMs ?? 0), performance.now());
      this.#dispatchSoon();
    };
    const computeMsms = async (witnesses: Uint8Array, count: number) => {
      beforeMs = performance.now() - startedAtMs;
      call.isSent = true;
      enterPhase(items, 'waiting');
      const turn = this.#sentEnded.then(() => {
        if (this.#calls.has(call)) enterPhase(items, 'proving');
      });
      const computing = this.#compute(key, circuit, witnesses, count, stop.signal);
      this.#sentEnded = Promise.allSettled([turn, computing]).then(() => {});
      try {
        const computed = await computing;
        gpuMs = computed.ms;
        return computed;
      } catch (error) {
        if (!stop.signal.aborted) this.#loseKey(key, circuit, error);
        throw error;
      } finally {
        leaveGpu();
        computedAtMs = performance.now();
      }
    };
    let computedAtMs = startedAtMs;
    const returned: Item[] = [];
    enterPhase(items, 'proving');
    for (const { request } of items) request.itemsOnGpu += 1;
    try {
      for (const { request, position } of items) {
        request.hasStarted = true;
        request.options.onItemStart?.(position);
      }
      const loaded = { ...circuit, prepared: key.prepared as LoadedCircuit['prepared'] };
      // As on the threads, an untrusted calculator gets one thread for each request.
      const calculatorsMax = circuit.witnessLimits && new Set(items.map(({ request }) => request)).size;
      const context = { threads, calculatorsMax, track: this.#track, scheduler, circuit: loaded, computeMsms };
      const inputs = items.map(({ input }) => input);
      const outcomes = await proveWithGpu({ ...context, signal: stop.signal }, inputs);
      const proved = outcomes.filter((outcome): outcome is ProveResult => outcome !== undefined && 'proof' in outcome);
      const mean = (msOf: (result: ProveResult) => number) =>
        proved.reduce((sum, each) => sum + msOf(each), 0) / proved.length;
      if (proved.length > 0) {
        key.failures = 0;
        key.speeds.recordAssistance({
          beforeMs,
          afterMs: performance.now() - computedAtMs,
          witnessMs: mean(({ timings }) => timings.witnessMs),
          finishMs: mean(({ timings }) => timings.proveMs + timings.verifyMs) - gpuMs / proved.length,
        });
      }
      for (const [i, item] of items.entries()) {
        const { request, position } = item;
        const outcome = outcomes[i];
        if (outcome) request.settle(position, outcome, startedAtMs);
        else returned.push(item);
      }
      const isSuspect = returned.length > 0 && (await this.#passesFullCheck(key, circuit, stop.signal));
      for (const item of returned) {
        item.isSuspect = isSuspect;
        item.request.avoidsGpu = true;
      }
    } catch (error) {
      returned.push(...items);
      if (error !== KEY_EVICTED) for (const { request } of items) request.avoidsGpu = true;
    }
    for (const { request } of items) request.itemsOnGpu -= 1;
    enterPhase(returned, 'waiting');
    for (const item of returned.reverse()) item.request.waiting.unshift(item);
    this.#calls.delete(call);
    leaveGpu();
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

  /** Computes MSMs, and measures the time from the end of the previous call. Throws `KEY_EVICTED` or the GPU's error. */
  async #compute(key: Key, { digest }: SharedCircuit, witnesses: Uint8Array, count: number, signal: AbortSignal) {
    const sentAtMs = performance.now();
    const computed = await this.#gpu.computeMsms(digest, witnesses, count, signal);
    const ms = performance.now() - Math.max(sentAtMs, this.#gpuEndedAtMs);
    this.#gpuEndedAtMs = performance.now();
    if (computed === undefined) throw KEY_EVICTED;
    key.speeds.recordCall(count, ms, computed.cpuMs);
    return { msms: computed.msms, ms };
  }

  #isDue(key: Key): boolean {
    if (this.#hasMiscalculated || this.#closing.signal.aborted) return false;
    return this.#isForced ? key.prepared === undefined : performance.now() >= key.dueAtMs;
  }

  #markDue(key: Key, circuit: SharedCircuit): void {
    if (!this.#due.has(key)) this.#due.set(key, { circuit, waiters: [] });
    this.#dispatchSoon();
  }

  #postpone(key: Key, { ms, times }: (typeof DELAYS)['afterLoss'], factor = 1): void {
    key.dueAtMs = performance.now() + factor * Math.max(ms, times * key.preparationMs);
  }

  /** Loads and measures the next key that is due. Meanwhile, the threads prove. */
  #startPreparing(): void {
    if (this.#due.size === 0) {
      const request = this.#withWaiting().find((each) => this.#mayUseGpu(each) && this.#isDue(each.key));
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
    const sample = (count: number) => sampleWitnesses(circuit.key.header.wires, count);
    // The threads report an invalid key to the requests.
    const prepared = await this.#cpu
      .withKey(circuit, { signal, isAssist: true }, async (loading) => (await loading).circuit)
      .catch(() => this.#loseKey(key, circuit, KEY_INVALID));
    if (prepared === undefined) return;
    try {
      await this.#gpu.loadKey(circuit, signal);
      this.#gpuEndedAtMs = performance.now();
      key.speeds.forgetAssistance();
      if (!this.#isForced) {
        // The first call also compiles the shaders.
        if (key.prepared === undefined) await this.#gpu.computeMsms(circuit.digest, sample(1), 1, signal);
        const { ms } = await this.#compute(key, circuit, sample(1), 1, signal);
        const count = Math.min(key.speeds.countMax, Math.max(2, Math.min(16, Math.floor(SAMPLE_MS / ms))));
        if (count > 1) await this.#compute(key, circuit, sample(count), count, signal);
      }
      key.prepared = prepared;
      key.preparationMs = Math.max(key.preparationMs, performance.now() - startedAtMs);
      this.#postpone(key, DELAYS.whileUnused);
    } catch (error) {
      key.preparationMs = Math.max(key.preparationMs, performance.now() - startedAtMs);
      this.#loseKey(key, circuit, error);
    }
  }

  /** Records that the GPU does not hold a key, and warns if it has failed. */
  #loseKey(key: Key, { circuitId }: SharedCircuit, reason: unknown): undefined {
    // The calls that fail together count once.
    const isRepeated = key.prepared === undefined && !this.#due.has(key);
    if (reason !== KEY_EVICTED && !isRepeated) key.failures += 1;
    key.prepared = undefined;
    this.#postpone(key, DELAYS.afterLoss, 2 ** Math.min(DOUBLINGS_MAX, Math.max(0, key.failures - 1)));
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

function enterPhase(items: readonly Item[], phase: 'waiting' | 'proving'): void {
  for (const { request } of items) request.single?.timer.enter(phase);
}

/** Reasons for losing a key that are not the GPU's fault. */
const KEY_EVICTED = Symbol('the GPU has made room for another key, or its process has restarted');
const KEY_INVALID = Symbol('the threads could not load the key, or have refused it');
