/**
 * A Piscina thread pool with a bounded queue, timeouts and call events.
 *
 * Piscina receives a call only when a thread is free, so this class controls queue order and length. Aborting a running
 * call terminates its thread, which is the only way to interrupt WebAssembly, and Piscina starts a new thread. If a
 * thread crashes, only that thread's call fails. Threads start when calls need them, and do not keep the process alive.
 *
 * A job can borrow all idle threads, but the other jobs get them back: a job without a running call starts first, and
 * on an additional thread if the borrowed ones stay busy. A pool of n threads therefore has at most 2n - 1, and one more
 * with `hasSpareThread`.
 */
import { getEnvironmentData, type Worker } from 'node:worker_threads';
import { Piscina } from 'piscina';
import { messageOf, timerMs, ZkraftError } from '../../common/core/index.ts';
import {
  type Call,
  type CallEvent,
  type CallRequest,
  type CallResponse,
  type CallResult,
  DATA_ID,
  PING,
} from './calls.ts';
import { abortedError, closedError, queueFullError, timeoutError } from './errors.ts';
import { allowManyListeners, type CallOptions, type Executor } from './executor.ts';
import { sourceMapFlags, unpackError } from './stacks.ts';

/**
 * Node flags for the threads. The threads do not inherit the flags of the process, because Node rejects some flags,
 * such as those of the test runner and debugger, in a thread.
 *
 * This list only disables `require` of ES modules. Piscina tries `require` before `import`, and Node 20 aborts the
 * process if a thread is terminated while loading an ES module with `require`.
 */
const THREAD_EXEC_ARGV = process.allowedNodeEnvironmentFlags.has('--experimental-require-module')
  ? ['--no-experimental-require-module']
  : [];

/** Returns the flags for the modules that the CLI wants every thread to load, which is how they get its code cache. */
const preloadFlags = (): string[] =>
  ((getEnvironmentData('zkraft.preload') ?? []) as string[]).map((path) => `--require=${path}`);

/**
 * Deno reports the exit of a terminated thread while the thread is still running and writing to shared memory. A
 * cancelled call therefore runs to its end there.
 */
const canTerminate = (): boolean => process.versions.deno === undefined;

/** Piscina's idle timeout needs Node's timer objects. Under jsdom, the global `setTimeout` returns a number instead. */
function hasNodeTimers(): boolean {
  const timer = globalThis.setTimeout(() => {});
  globalThis.clearTimeout(timer);
  return typeof timer === 'object';
}

/** Time after which a call on a borrowed thread no longer makes other jobs wait. Starting a thread is much faster. */
const BORROW_MS = 500;
/**
 * Time without a call after which a thread exits, unless it is one of `threadsMin`. A thread takes about 13 MiB, and
 * starting it takes about 0.15 s of CPU time.
 */
const IDLE_MS = 60_000;

export interface PoolOptions {
  /** Module whose default export is the result of `serveCalls`. */
  readonly file: URL;
  readonly threads: number;
  /** Number of threads that start at once and stay. Default: `threads`. */
  readonly threadsMin?: number;
  /**
   * If long calls occupy all threads, a short job has to wait for one of them. With this option, it starts on one
   * additional thread instead, once every running call has taken `BORROW_MS`.
   */
  readonly hasSpareThread?: boolean | undefined;
  readonly queueMax: number;
  /** See `ThreadPool.setData`. */
  readonly data?: unknown;
}

interface Queued<Calls, Event> {
  readonly id: number;
  readonly call: Call<Calls>;
  readonly options: CallOptions<Event>;
  readonly queuedAtMs: number;
  readonly stop: AbortController;
  readonly settle: (outcome: { readonly ok: unknown } | { readonly error: ZkraftError }) => void;
  /** Number of events already delivered to `onEvent`. */
  eventsDelivered: number;
  /** True once the call has run for `BORROW_MS`. */
  isSlow?: boolean;
}

export class ThreadPool<Calls, Event = never> implements Executor<Calls, Event> {
  readonly threads: number;
  readonly #options: PoolOptions;
  #piscina: Piscina;
  readonly #waiting: Queued<Calls, Event>[] = [];
  readonly #running = new Map<number, Queued<Calls, Event>>();
  /** Threads that may have been terminated and have not exited, each with a promise of its exit. */
  readonly #exits = new Map<Worker, Promise<unknown>>();
  readonly #shared = new Map<number, unknown>();
  #lastId = 0;
  /** Defined while the threads are being replaced. Called when no call is running. */
  #onDrained: (() => void) | undefined;
  #closing: Promise<void> | undefined;

  constructor(options: PoolOptions) {
    this.threads = options.threads;
    if (options.data !== undefined) this.setData(options.data);
    this.#options = options;
    this.#piscina = this.#startThreads();
  }

  #startThreads(): Piscina {
    const options = this.#options;
    const piscina = new Piscina({
      filename: options.file.href,
      minThreads: Math.min(options.threads, options.threadsMin ?? options.threads),
      idleTimeout: hasNodeTimers() ? IDLE_MS : Number.POSITIVE_INFINITY,
      maxThreads: options.threads,
      execArgv: [...THREAD_EXEC_ARGV, ...sourceMapFlags(), ...preloadFlags()],
      recordTiming: false,
    });
    piscina.on('message', (message: CallEvent<Event>) => {
      const entry = this.#running.get(message?.id);
      if (entry === undefined) return;
      try {
        deliverEvent(entry, inThisRealm(message.event));
      } catch (error) {
        // An exception from the caller's event listener fails the call.
        this.#cancel(entry, ZkraftError.from(error));
      }
    });
    // Piscina emits 'error' when an idle or starting thread crashes. Piscina does not replace threads that fail at
    // startup, so fail the dispatched calls if no thread remains. Piscina tries to start a thread again for the next
    // call.
    piscina.on('error', (cause: unknown) => setImmediate(() => this.#failWithoutThreads(cause)));
    return piscina;
  }

  #failWithoutThreads(cause: unknown): void {
    if (this.#closing || this.alive > 0) return;
    for (const entry of [...this.#running.values()]) this.#cancel(entry, this.#threadLostError(cause));
  }

  get waiting(): number {
    return this.#waiting.length;
  }

  get running(): number {
    return this.#running.size;
  }

  /** The number of live threads. */
  get alive(): number {
    return this.#piscina.threads.length;
  }

  /**
   * Queues a call and returns the handler's result. Rejects with the handler's error, `overloaded`, `prover_aborted`,
   * `prover_timeout`, `prover_crashed` or `shutting_down`.
   */
  run<C extends Call<Calls>>(call: C, options: CallOptions<Event>): Promise<CallResult<Calls, C>> {
    const { signal, timeoutMs } = options;
    const rejection = this.#admissionError(options);
    if (rejection) {
      options.onReleased?.();
      return Promise.reject(rejection);
    }
    return new Promise((resolve, reject) => {
      const stop = new AbortController();
      const onAbort = (): void => this.#cancel(entry, abortedError());
      const timer = setTimeout(() => this.#cancel(entry, timeoutError(timeoutMs)), timerMs(timeoutMs));
      let settled = false;
      const entry: Queued<Calls, Event> = {
        id: this.#newId(),
        call,
        options,
        queuedAtMs: performance.now(),
        stop,
        eventsDelivered: 0,
        settle: (outcome) => {
          if (settled) return;
          settled = true;
          clearTimeout(timer);
          signal?.removeEventListener('abort', onAbort);
          if ('error' in outcome) reject(outcome.error);
          else resolve(outcome.ok as CallResult<Calls, C>);
        },
      };
      allowManyListeners(signal);
      signal?.addEventListener('abort', onAbort, { once: true });
      enqueue(this.#waiting, entry);
      this.#dispatch();
    });
  }

  /** Sets the value from which each thread creates its handlers. Call this before the first call or `share`. */
  setData(data: unknown): void {
    this.#shared.set(DATA_ID, data);
  }

  /** Resolves when the first threads have loaded their code. If they fail to, the next call reports that. */
  async waitForThreads(): Promise<void> {
    const ping = () => this.run({ kind: PING } as never, { timeoutMs: IDLE_MS, accepted: true });
    await Promise.allSettled(Array.from({ length: this.alive }, ping));
  }

  #newId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  #admissionError({ signal, accepted }: CallOptions<Event>): ZkraftError | undefined {
    if (this.#closing) return closedError();
    if (signal?.aborted) return abortedError();
    const hasRoom = this.#running.size < this.threads || this.#waiting.length < this.#options.queueMax;
    if (accepted || hasRoom) return undefined;
    return queueFullError(this.#waiting.length);
  }

  /** Fails a call. A queued call is removed from the queue, and a running call's thread is terminated. */
  #cancel(entry: Queued<Calls, Event>, error: ZkraftError): void {
    entry.settle({ error });
    this.#watchExits();
    const at = this.#waiting.indexOf(entry);
    if (at >= 0) {
      this.#waiting.splice(at, 1);
      entry.options.onReleased?.();
    } else if (this.#running.has(entry.id) && canTerminate()) {
      entry.stop.abort();
    }
  }

  /** Removes and returns the next call that may start. */
  #takeNext(): Queued<Calls, Event> | undefined {
    if (this.#waiting.length === 0 || this.#onDrained) return undefined;
    const running = [...this.#running.values()];
    const mayUseSpare = this.#options.hasSpareThread === true && running.every(({ isSlow }) => isSlow);
    const limit = mayUseSpare ? this.threads + 1 : this.threads;
    // The slow calls of one job count as one thread.
    const countedThreads = new Set(running.map((entry) => (entry.isSlow ? jobOf(entry) : entry))).size;
    if (countedThreads >= limit) return undefined;
    // A job without a running call starts first.
    const jobs = new Set(running.map(jobOf));
    const at = this.#waiting.findIndex((entry) => !jobs.has(jobOf(entry)));
    if (at >= 0) return this.#waiting.splice(at, 1)[0];
    return running.length < this.threads ? this.#waiting.shift() : undefined;
  }

  /** Sends the calls that may start to the threads. A response settles the promise that `run` returned. */
  #dispatch(): void {
    for (;;) {
      const next = this.#takeNext();
      if (!next) return;
      this.#running.set(next.id, next);
      try {
        next.options.onStart?.(performance.now() - next.queuedAtMs);
      } catch (error) {
        // If `onStart` throws, typically because it could not allocate memory, fail the call without running it.
        this.#running.delete(next.id);
        next.settle({ error: ZkraftError.from(error) });
        next.options.onReleased?.();
        continue;
      }
      const onSlow = (): void => {
        next.isSlow = true;
        this.#dispatch();
      };
      const slowTimer = next.options.job || this.#options.hasSpareThread ? setTimeout(onSlow, BORROW_MS) : undefined;
      // Piscina starts a thread for each call that finds none ready, even if enough threads are already starting.
      this.#piscina.options.maxThreads = Math.max(this.#piscina.minThreads, this.#running.size);
      this.#post(next)
        .then(
          (response) => this.#onResponse(next, inThisRealm(response)),
          (cause: unknown) => this.#onThreadLost(next, cause),
        )
        .finally(() => {
          clearTimeout(slowTimer);
          this.#running.delete(next.id);
          if (this.#running.size === 0) this.#onDrained?.();
          this.#dispatch();
        });
    }
  }

  #onResponse(queued: Queued<Calls, Event>, response: CallResponse<Event>): void {
    // The thread is free, also for a call that one of the callbacks below makes.
    this.#running.delete(queued.id);
    try {
      const overtakenEvents = response.events?.slice(queued.eventsDelivered) ?? [];
      for (const event of overtakenEvents) deliverEvent(queued, event);
      queued.settle('ok' in response ? response : { error: unpackError(response.error) });
    } catch (error) {
      // An exception from the caller's event listener fails the call.
      queued.settle({ error: ZkraftError.from(error) });
    }
    queued.options.onReleased?.();
  }

  #onThreadLost(queued: Queued<Calls, Event>, cause: unknown): void {
    queued.settle({ error: this.#threadLostError(cause) });
    setImmediate(() => this.#failWithoutThreads(cause));
    const { onReleased } = queued.options;
    if (onReleased) void this.#waitForRemovedThreads().then(onReleased);
  }

  async #post({ id, call, stop: { signal } }: Queued<Calls, Event>): Promise<CallResponse<Event>> {
    const request: CallRequest<Calls> = { id, call, sharedId: [...this.#shared.keys()].at(-1) };
    const run = (message: CallRequest<Calls>) => {
      try {
        // The thread receives the message in `serveCalls` in src/prover/threads/calls.ts.
        return this.#piscina.run(message, { signal });
      } catch (error) {
        // The operating system refused a thread. Piscina keeps the message, and would run it after the call's release,
        // so make it require a shared value that no thread has.
        Object.assign(message, { sharedId: 0 });
        this.#piscina.options.maxThreads = this.alive;
        throw error;
      }
    };
    const response = await run(request);
    // A thread that lacks a shared value responds with null, without running the call.
    return response ?? (await run({ ...request, shared: this.#shared }));
  }

  /** Call this before terminating threads. A thread that crashes has already stopped when the pool learns of it. */
  #watchExits(): void {
    for (const thread of this.#piscina.threads) {
      if (this.#exits.has(thread)) continue;
      const exit = new Promise<void>((resolve) => {
        thread.once('exit', () => {
          this.#exits.delete(thread);
          resolve();
        });
      });
      this.#exits.set(thread, exit);
    }
  }

  share(value: unknown): number {
    const id = this.#newId();
    this.#shared.set(id, value);
    return id;
  }

  async replaceThreads(): Promise<void> {
    await new Promise<void>((resolve) => {
      this.#onDrained = resolve;
      if (this.#running.size === 0) resolve();
    });
    await this.#stopThreads();
    for (const id of this.#shared.keys()) if (id !== DATA_ID) this.#shared.delete(id);
    this.#onDrained = undefined;
    if (this.#closing) return;
    this.#piscina = this.#startThreads();
    this.#dispatch();
  }

  /** Waits until every thread that was removed from the pool has exited. Termination is asynchronous. */
  async #waitForRemovedThreads(): Promise<void> {
    const alive = new Set(this.#piscina.threads);
    const removed = [...this.#exits].filter(([thread]) => !alive.has(thread));
    await Promise.all(removed.map(([, exit]) => exit));
  }

  #threadLostError(cause: unknown): ZkraftError {
    if (this.#closing) return closedError();
    return new ZkraftError('prover_crashed', `a prover thread crashed (${messageOf(cause)}) and is being replaced`, {
      cause,
    });
  }

  /** Rejects queued and running calls with `shutting_down` and terminates all threads. Idempotent. */
  close(): Promise<void> {
    this.#closing ??= this.#shutDown();
    return this.#closing;
  }

  async #shutDown(): Promise<void> {
    const error = closedError();
    // Piscina restores its minimum number of threads whenever an aborted thread exits, even after `destroy`.
    this.#piscina.options.minThreads = 0;
    for (const entry of [...this.#waiting, ...this.#running.values()]) this.#cancel(entry, error);
    await this.#stopThreads();
  }

  async #stopThreads(): Promise<void> {
    this.#piscina.options.minThreads = 0;
    this.#watchExits();
    await this.#piscina.destroy();
    await this.#waitForRemovedThreads();
  }
}

/** Inserts a call at the end of a queue, or if it is urgent, before the calls that it may overtake. */
export function enqueue<Entry extends { options: CallOptions; queuedAtMs: number }>(
  queue: Entry[],
  entry: Entry,
): void {
  const { isUrgent, overtakeMs = Number.POSITIVE_INFINITY } = entry.options;
  const mayOvertake = (other: Entry): boolean =>
    !other.options.isUrgent && entry.queuedAtMs - other.queuedAtMs < overtakeMs;
  const position = isUrgent ? queue.findIndex(mayOvertake) : -1;
  queue.splice(position < 0 ? queue.length : position, 0, entry);
}

const jobOf = <Calls, Event>(entry: Queued<Calls, Event>): object => entry.options.job ?? entry;

/**
 * Under Jest, the objects in a thread's message have the prototypes of another realm, so `toStrictEqual` would fail on a
 * proof. Returns a copy of such arrays and plain objects, and any other value unchanged.
 */
function inThisRealm<T>(value: T): T {
  if (value instanceof Object) return value;
  if (Array.isArray(value)) return Array.from(value, inThisRealm) as T;
  if (Object.prototype.toString.call(value) !== '[object Object]') return value;
  return Object.fromEntries(Object.entries(value as object).map(([key, item]) => [key, inThisRealm(item)])) as T;
}

function deliverEvent<Calls, Event>(entry: Queued<Calls, Event>, event: Event): void {
  entry.eventsDelivered += 1;
  entry.options.onEvent?.(event);
}
