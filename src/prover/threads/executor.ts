/** The interface for running calls (see calls.ts), its single-threaded implementation, and cancellation helpers. */

import { setMaxListeners } from 'node:events';
import { formatMs, untilAborted, ZkraftError } from '../../common/core/index.ts';
import { type Call, type CallResult, handleCall } from './calls.ts';
import { abortedError, closedError, queueFullError } from './errors.ts';
import { packError, unpackError } from './stacks.ts';

export interface CallOptions<Event = never> {
  readonly signal?: AbortSignal | undefined;
  /** Time limit, including time in the queue. */
  readonly timeoutMs: number;
  /** True if the call continues work that was already admitted. Such calls bypass the queue limit. */
  readonly accepted?: boolean | undefined;
  /**
   * True for a step of a key load or of a running proof. A thread pool starts such calls before other waiting calls.
   */
  readonly isUrgent?: boolean | undefined;
  /** An urgent call does not overtake a call that has waited for this time. Default: no limit. */
  readonly overtakeMs?: number | undefined;
  /**
   * Identifies the work to which the call belongs, if that work uses several threads at once. A thread pool does not let
   * one job keep others from starting. Default: the call is a job of its own.
   */
  readonly job?: object | undefined;
  readonly onEvent?: ((event: Event) => void) | undefined;
  /** Runs just before the call starts, with the call's time in the queue. If the callback throws, the call fails. */
  readonly onStart?: ((queueMs: number) => void) | undefined;
  /**
   * Runs once, when the call can no longer write to its memory. If its thread had to be terminated, that is after
   * the thread's exit, which may be after `run` has rejected.
   */
  readonly onReleased?: (() => void) | undefined;
}

/** Runs the calls that the handlers of type `Calls` serve. `Event` is the type of the events that they emit. */
export interface Executor<Calls, Event = never> {
  /** Number of worker threads, or 0 if calls run on the calling thread. */
  readonly threads: number;
  readonly waiting: number;
  readonly running: number;
  /** Runs the handler that `call.kind` names, and returns its result. Rejects with a `ZkraftError`. */
  run<C extends Call<Calls>>(call: C, options: CallOptions<Event>): Promise<CallResult<Calls, C>>;
  /**
   * Makes a value available to the handlers of all threads, and returns its ID. Each thread receives the value about
   * once. V8 leaks a little each time that a thread receives a WebAssembly memory, so calls must not contain one.
   */
  share(value: unknown): number;
  /** Waits for the running calls, and frees the shared values and all that the threads hold. Other calls wait. */
  replaceThreads(): Promise<void>;
  close(): Promise<void>;
}

export interface InlineExecutorOptions<Calls> {
  readonly handlers: Partial<Calls>;
  /** The map from which the handlers read shared values. */
  readonly shared?: Map<number, unknown>;
  readonly queueMax: number;
}

/**
 * An executor that runs calls sequentially on the calling thread. A running call cannot be interrupted. The executor
 * checks the timeout before a call starts, and checks the abort signal both before and after the call runs.
 */
export class InlineExecutor<Calls, Event = never> implements Executor<Calls, Event> {
  readonly threads = 0;
  readonly #options: InlineExecutorOptions<Calls>;
  #last: Promise<void> = Promise.resolve();
  #waiting = 0;
  #running = 0;
  #sharedId = 0;
  #closed = false;

  constructor(options: InlineExecutorOptions<Calls>) {
    this.#options = options;
  }

  get waiting(): number {
    return this.#waiting;
  }

  get running(): number {
    return this.#running;
  }

  async run<C extends Call<Calls>>(call: C, options: CallOptions<Event>): Promise<CallResult<Calls, C>> {
    try {
      return await this.#runQueued(call, options);
    } finally {
      options.onReleased?.();
    }
  }

  async #runQueued<C extends Call<Calls>>(
    call: C,
    { signal, timeoutMs, accepted, onEvent, onStart }: CallOptions<Event>,
  ): Promise<CallResult<Calls, C>> {
    if (this.#closed) throw closedError();
    if (!accepted && this.#running + this.#waiting > this.#options.queueMax) throw queueFullError(this.#waiting);
    const queuedAtMs = performance.now();
    this.#waiting += 1;
    const before = this.#last;
    let done = (): void => {};
    this.#last = new Promise((resolve) => {
      done = resolve;
    });
    try {
      await before;
      // Let timers and signal handlers run between calls, so that a long series of calls can be cancelled.
      await new Promise((resolve) => setImmediate(resolve));
      this.#waiting -= 1;
      this.#running += 1;
      const waitedMs = performance.now() - queuedAtMs;
      if (this.#closed) throw closedError();
      if (signal?.aborted) throw abortedError();
      if (waitedMs > timeoutMs) {
        throw new ZkraftError('prover_timeout', `the call waited longer than ${formatMs(timeoutMs)} to start`);
      }
      onStart?.(waitedMs);
      const result = await handleCall<Calls, C>(this.#options.handlers, call, onEvent).catch((error: unknown) => {
        // Report the error as a thread would, without its cause.
        throw signal?.aborted ? abortedError() : unpackError(packError(error));
      });
      if (signal?.aborted) throw abortedError();
      return result;
    } finally {
      this.#running -= 1;
      done();
    }
  }

  share(value: unknown): number {
    this.#sharedId += 1;
    this.#options.shared?.set(this.#sharedId, value);
    return this.#sharedId;
  }

  async replaceThreads(): Promise<void> {
    await this.#last;
    this.#options.shared?.clear();
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#last;
  }
}

/** Runs a call, and settles only after the call can no longer use memory, even if its thread had to be terminated. */
export async function runUntilReleased<Calls, Event, C extends Call<Calls>>(
  executor: Executor<Calls, Event>,
  call: C,
  options: Omit<CallOptions<Event>, 'onReleased'>,
): Promise<CallResult<Calls, C>> {
  let onReleased = (): void => {};
  const released = new Promise<void>((resolve) => {
    onReleased = resolve;
  });
  return await executor.run(call, { ...options, onReleased }).finally(() => released);
}

/** Disables Node's listener leak warning. Many calls may share one signal, and each call removes its own listener. */
export function allowManyListeners(signal: AbortSignal | undefined): void {
  try {
    if (signal) setMaxListeners(0, signal);
  } catch {
    // Node rejects a signal that it did not create, such as jsdom's. Such a signal has no limit.
  }
}

/** Waits for `promise`, or rejects with `prover_aborted` if `signal` is aborted first. */
export function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  allowManyListeners(signal);
  return untilAborted(promise, signal, abortedError);
}
