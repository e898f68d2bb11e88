/**
 * Queues a client's requests of one kind, so that they stay within the gateway's limits. See "Client pacing" in
 * docs/design/gateway.md.
 *
 * A lane limits the requests in progress. After a rejection by the rate limit, it also pauses, and then spaces its
 * requests at slightly less than the rate that the gateway named. That rate doubles every `DOUBLING_MS` until the next
 * rejection, so a lane soon forgets a burst, and notices a raised limit.
 */
import type { ZkraftError } from '../common/core/index.ts';

/** Fraction of the gateway's rate at which a lane resumes. The margin absorbs jitter if the burst size is small. */
const RESUMED_SHARE = 0.9;
const DOUBLING_MS = 30_000;
/** Delay of its timer for which a lane makes up. Without it, a busy event loop would lower the rate. */
const CATCH_UP_MS = 50;

export class Lane {
  /** The last rejection after which a request had to wait, and its time on the `performance.now()` clock. */
  rejection: { readonly error: ZkraftError; readonly atMs: number } | undefined;
  readonly #width: number;
  #active = 0;
  /** The waiting requests in order of arrival: first those that were sent before, and then new ones. */
  readonly #queues = [new Set<() => void>(), new Set<() => void>()] as const;
  /** The earliest time for the next request. */
  #nextMs = 0;
  #pace = { intervalMs: 0, sinceMs: 0 };
  #timer: ReturnType<typeof setTimeout> | undefined;

  /** `width` is the maximum number of requests in progress. */
  constructor(width: number) {
    this.#width = width;
  }

  /** The fraction of the lane's requests that can be in progress at once, at most 1. */
  get coverage(): number {
    return Math.min(1, this.#width / (this.#active + this.#waiting));
  }

  get isFull(): boolean {
    return this.#active + this.#waiting >= this.#width;
  }

  get #waiting(): number {
    return this.#queues[0].size + this.#queues[1].size;
  }

  /** Admits a request if it need not wait. The caller must then call `leave`. */
  tryEnter(): boolean {
    return this.#waiting === 0 && this.#take();
  }

  /** Resolves to true when it is the request's turn, or to false if `signal` aborts first. After true, call `leave`. */
  enter(signal: AbortSignal, isRetry: boolean): Promise<boolean> {
    if (signal.aborted) return Promise.resolve(false);
    const queue = this.#queues[isRetry ? 0 : 1];
    return new Promise((resolve) => {
      const admit = (): void => {
        signal.removeEventListener('abort', giveUp);
        resolve(true);
      };
      const giveUp = (): void => {
        queue.delete(admit);
        this.#admit();
        resolve(false);
      };
      signal.addEventListener('abort', giveUp, { once: true });
      queue.add(admit);
      this.#admit();
    });
  }

  leave(): void {
    this.#active -= 1;
    this.#admit();
  }

  /** Records a rejection. If it names a rate, the lane pauses for `pauseMs` and then follows that rate. */
  slowDown(error: ZkraftError, pauseMs: number): void {
    const atMs = performance.now();
    this.rejection = { error, atMs };
    const { rate } = error.details;
    if (rate === undefined) return;
    this.#nextMs = atMs + pauseMs;
    this.#pace = { intervalMs: 1_000 / (RESUMED_SHARE * rate), sinceMs: this.#nextMs };
  }

  #take(): boolean {
    const nowMs = performance.now();
    if (this.#active >= this.#width || nowMs < this.#nextMs) return false;
    const { intervalMs, sinceMs } = this.#pace;
    const fromMs = nowMs - this.#nextMs > CATCH_UP_MS ? nowMs - Math.max(0, CATCH_UP_MS - intervalMs) : this.#nextMs;
    this.#nextMs = fromMs + intervalMs / 2 ** ((nowMs - sinceMs) / DOUBLING_MS);
    this.#active += 1;
    return true;
  }

  /** Admits the requests whose turn has come. A timer runs only while a request waits for it. */
  #admit(): void {
    clearTimeout(this.#timer);
    for (const queue of this.#queues) {
      for (const admit of queue) {
        if (this.#active >= this.#width) return;
        if (!this.#take()) {
          this.#timer = setTimeout(() => this.#admit(), Math.ceil(this.#nextMs - performance.now()));
          return;
        }
        queue.delete(admit);
        admit();
      }
    }
  }
}
