/**
 * Lets callers wait for tasks or batches to finish, using one shared LISTEN connection.
 *
 * Each notification carries IDs of tasks and batches. Notifications can be lost, so one periodic query also checks all
 * awaited IDs.
 */
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { Listener } from '../listener.ts';

/**
 * Carries the IDs of finished tasks and of their batches, separated by commas. The sender is
 * `zkraft_finish_tasks` in src/store/migrations/sql/0011_compact_items.up.sql, whose trigger fires when the leader calls
 * `PgSchedulingStore.project` in src/store/tasks/scheduling.ts.
 */
const DONE_CHANNEL = 'zkraft_task_done';

export interface WaiterOptions {
  readonly listener: Listener;
  /** Returns the subset of `ids` whose waiters should be woken. */
  readonly idsToWake: (ids: readonly string[]) => Promise<readonly string[]>;
  readonly pollMs: number;
  readonly logger: Logger;
}

interface Waiter {
  wake: () => void;
  end: (error: ZkraftError) => void;
}

export class TerminalWaiters {
  readonly #options: WaiterOptions;
  readonly #byTask = new Map<string, Set<Waiter>>();
  #unsubscribe: (() => void) | undefined;
  #timer: NodeJS.Timeout | undefined;
  #polling = false;
  #closed = false;

  constructor(options: WaiterOptions) {
    this.#options = options;
  }

  /**
   * Calls `read` initially and after each wake-up, until its result satisfies `isFinal` or `timeoutMs` elapses, and
   * returns the last result. The waiter registers before the first read, so that a notification during that read is not
   * missed.
   */
  async wait<T>(
    taskId: string,
    timeoutMs: number,
    read: () => Promise<T>,
    isFinal: (value: T) => boolean,
    signal?: AbortSignal,
  ): Promise<T> {
    const end = performance.now() + timeoutMs;
    const waiter = this.#register(taskId);
    const onAbort = (): void => waiter.end(new ZkraftError('cancelled', 'the wait for a result was cancelled'));
    signal?.addEventListener('abort', onAbort, { once: true });
    if (signal?.aborted) onAbort();
    try {
      for (;;) {
        const woken = waiter.next();
        const value = await Promise.race([read(), waiter.ended]);
        const leftMs = end - performance.now();
        if (isFinal(value) || leftMs <= 0) return value;
        await Promise.race([woken, waiter.ended, waiter.timeout(leftMs)]);
      }
    } finally {
      signal?.removeEventListener('abort', onAbort);
      waiter.leave();
    }
  }

  close(): void {
    this.#closed = true;
    clearTimeout(this.#timer);
    this.#unsubscribe?.();
    for (const waiters of this.#byTask.values()) {
      for (const waiter of waiters) waiter.end(new ZkraftError('shutting_down', 'the database client is closing'));
    }
  }

  #register(taskId: string) {
    if (this.#closed) throw new ZkraftError('shutting_down', 'the database client is closed');
    this.#unsubscribe ??= this.#options.listener.subscribe(DONE_CHANNEL, {
      notified: (ids) => this.#wake(ids.split(',')),
      resync: () => void this.#poll(),
    });
    let wakeNow = (): void => {};
    let timer: NodeJS.Timeout | undefined;
    let end = (_error: ZkraftError): void => {};
    const ended = new Promise<never>((_, reject) => {
      end = reject;
    });
    // Avoid an unhandled rejection if the wait is aborted while nothing awaits this promise.
    ended.catch(() => {});
    const waiter: Waiter = { wake: () => wakeNow(), end };
    const waiters = this.#byTask.get(taskId) ?? new Set();
    waiters.add(waiter);
    this.#byTask.set(taskId, waiters);
    this.#pollLater();
    return {
      ended,
      end,
      next: () =>
        new Promise<void>((resolve) => {
          wakeNow = resolve;
        }),
      timeout: (ms: number) =>
        new Promise<void>((resolve) => {
          clearTimeout(timer);
          timer = setTimeout(resolve, ms);
        }),
      leave: () => {
        clearTimeout(timer);
        waiters.delete(waiter);
        if (waiters.size === 0 && this.#byTask.get(taskId) === waiters) this.#byTask.delete(taskId);
        if (this.#byTask.size === 0) {
          clearTimeout(this.#timer);
          this.#timer = undefined;
        }
      },
    };
  }

  /** Resumes each `wait` for one of these IDs, which calls its `read` again. */
  #wake(ids: readonly string[]): void {
    for (const id of ids) for (const waiter of this.#byTask.get(id) ?? []) waiter.wake();
  }

  #pollLater(): void {
    if (this.#timer || this.#closed) return;
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      void this.#poll().finally(() => {
        if (this.#byTask.size > 0) this.#pollLater();
      });
    }, this.#options.pollMs);
    this.#timer.unref();
  }

  async #poll(): Promise<void> {
    if (this.#polling || this.#byTask.size === 0) return;
    this.#polling = true;
    try {
      this.#wake(await this.#options.idsToWake([...this.#byTask.keys()]));
    } catch (error) {
      this.#options.logger.debug({ reason: (error as Error).message }, 'polling for finished tasks failed');
    } finally {
      this.#polling = false;
    }
  }
}
