/** The task executor interface, its single-threaded implementation, and cancellation helpers. */

import { setMaxListeners } from 'node:events';
import { type ErrorJson, ZkraftError } from '../../common/index.ts';

export interface RunTaskOptions {
  readonly signal?: AbortSignal | undefined;
  /** Time limit, including time in the queue. */
  readonly timeoutMs: number;
  /** True if the task continues work that was already admitted. Such tasks bypass the queue limit. */
  readonly accepted?: boolean | undefined;
  /**
   * True for a step of a key load or of a running proof. A thread pool starts such tasks before other waiting tasks.
   */
  readonly isUrgent?: boolean | undefined;
  readonly onEvent?: ((event: unknown) => void) | undefined;
  /** Called just before the task starts, with the task's time in the queue. If the callback throws, the task fails. */
  readonly onStart?: ((queueMs: number) => void) | undefined;
  /**
   * Called once, when the task can no longer write to its memory. If the task's thread had to be terminated, the call
   * follows the thread's exit, which may be after `run` has rejected.
   */
  readonly onReleased?: (() => void) | undefined;
}

export interface TaskExecutor<Task> {
  /** Number of worker threads, or 0 if tasks run on the calling thread. */
  readonly threads: number;
  readonly waiting: number;
  readonly running: number;
  /** Runs a task and returns its result. Rejects with a `ZkraftError`. */
  run(task: Task, options: RunTaskOptions): Promise<unknown>;
  close(): Promise<void>;
}

export type TaskOutcome = { readonly ok: unknown } | { readonly error: ZkraftError };

type HandlerResponse = { readonly ok: unknown } | { readonly error: ErrorJson };

export interface InlineExecutorOptions<Task> {
  /** The task handler. Like a thread's handler, it returns `{ ok }` or `{ error }` and must not throw. */
  readonly handle: (task: Task, onEvent: (event: unknown) => void) => Promise<HandlerResponse>;
  readonly queueMax: number;
}

/**
 * An executor that runs tasks sequentially on the calling thread. A running task cannot be interrupted. The executor
 * checks the timeout before a task starts, and checks the abort signal both before and after the task runs.
 */
export class InlineExecutor<Task> implements TaskExecutor<Task> {
  readonly threads = 0;
  readonly #options: InlineExecutorOptions<Task>;
  #last: Promise<void> = Promise.resolve();
  #waiting = 0;
  #running = 0;
  #closed = false;

  constructor(options: InlineExecutorOptions<Task>) {
    this.#options = options;
  }

  get waiting(): number {
    return this.#waiting;
  }

  get running(): number {
    return this.#running;
  }

  async run(task: Task, options: RunTaskOptions): Promise<unknown> {
    const { onReleased } = options;
    try {
      const outcome = await this.#runQueued(task, options);
      if ('error' in outcome) throw outcome.error;
      return outcome.ok;
    } finally {
      onReleased?.();
    }
  }

  async #runQueued(
    task: Task,
    { signal, timeoutMs, accepted, onEvent, onStart }: RunTaskOptions,
  ): Promise<TaskOutcome> {
    if (this.#closed) return { error: new ZkraftError('shutting_down', 'the prover was closed') };
    if (!accepted && this.#running + this.#waiting > this.#options.queueMax) {
      return {
        error: new ZkraftError('overloaded', `the prover queue is full (${this.#waiting} tasks waiting); retry later`),
      };
    }
    const queuedAtMs = performance.now();
    this.#waiting += 1;
    const before = this.#last;
    let done = (): void => {};
    this.#last = new Promise((resolve) => {
      done = resolve;
    });
    try {
      await before;
      // Let timers and signal handlers run between tasks, so that a long series of tasks can be cancelled.
      await new Promise((resolve) => setImmediate(resolve));
      this.#waiting -= 1;
      this.#running += 1;
      const waitedMs = performance.now() - queuedAtMs;
      if (this.#closed) return { error: new ZkraftError('shutting_down', 'the prover was closed') };
      if (signal?.aborted) return { error: new ZkraftError('prover_aborted', 'proving was cancelled') };
      if (waitedMs > timeoutMs) {
        return { error: new ZkraftError('prover_timeout', `the task waited longer than ${timeoutMs} ms to start`) };
      }
      onStart?.(waitedMs);
      const response = await this.#options.handle(task, (event) => onEvent?.(event));
      if (signal?.aborted) return { error: new ZkraftError('prover_aborted', 'proving was cancelled') };
      return 'ok' in response ? response : { error: ZkraftError.fromJSON(response.error) };
    } finally {
      this.#running -= 1;
      done();
    }
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#last;
  }
}

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw new ZkraftError('prover_aborted', 'proving was cancelled before it started');
}

/** Disables Node's listener leak warning. Many tasks may share one signal, and each task removes its own listener. */
export function allowManyListeners(signal: AbortSignal | undefined): void {
  if (signal instanceof EventTarget) setMaxListeners(0, signal);
}

/** Waits for `promise`, or rejects with `prover_aborted` if `signal` is aborted first. */
export async function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return await promise;
  allowManyListeners(signal);
  return await new Promise<T>((resolve, reject) => {
    const onAbort = (): void => reject(new ZkraftError('prover_aborted', 'proving was cancelled'));
    if (signal.aborted) onAbort();
    else signal.addEventListener('abort', onAbort, { once: true });
    promise.finally(() => signal.removeEventListener('abort', onAbort)).then(resolve, reject);
  });
}
