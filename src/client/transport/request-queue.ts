/**
 * Queues a client's requests of one kind, so that they stay within the gateway's limits. See "Client pacing" in
 * docs/design/gateway.md.
 *
 * A queue limits the requests in progress. After a rejection by the rate limit, it also pauses, and then spaces its
 * requests at slightly less than the rate that the gateway named. That rate doubles every `DOUBLING_MS` until the next
 * rejection, so a queue soon forgets a burst, and notices a raised limit.
 */
import type { ZkraftError } from '../../common/core/index.ts';

/** Fraction of the gateway's rate at which a queue resumes. The margin absorbs jitter if the burst size is small. */
const RESUMED_SHARE = 0.9;
const DOUBLING_MS = 30_000;
/** Delay of its timer for which a queue makes up. Without it, a busy event loop would lower the rate. */
const CATCH_UP_MS = 50;

export class RequestQueue {
  /** The last rejection after which a request had to wait, and its time on the `performance.now()` clock. */
  rejection: { readonly error: ZkraftError; readonly atMs: number } | undefined;
  readonly #width: number;
  #active = 0;
  /** The waiting requests that were sent before, in order of arrival. They precede the new ones. */
  readonly #retries = new Set<() => void>();
  readonly #newRequests = new Set<() => void>();
  /** The earliest time for the next request. */
  #nextMs = 0;
  #pace = { intervalMs: 0, sinceMs: 0 };
  #timer: ReturnType<typeof setTimeout> | undefined;

  /** `width` is the maximum number of requests in progress. */
  constructor(width: number) {
    this.#width = width;
  }

  /** The fraction of the queue's requests that can be in progress at once, at most 1. */
  get coverage(): number {
    return Math.min(1, this.#width / (this.#active + this.#waiting));
  }

  get isFull(): boolean {
    return this.#active + this.#waiting >= this.#width;
  }

  get isHalfFull(): boolean {
    return this.#active + this.#waiting > this.#width / 2;
  }

  get #waiting(): number {
    return this.#retries.size + this.#newRequests.size;
  }

  /** Admits a request if it need not wait. The caller must then call `leave`. */
  tryEnter(): boolean {
    return this.#waiting === 0 && this.#take();
  }

  /** Resolves to true when it is the request's turn, or to false if `signal` aborts first. After true, call `leave`. */
  enter(signal: AbortSignal, isRetry: boolean): Promise<boolean> {
    if (signal.aborted) return Promise.resolve(false);
    const waiters = isRetry ? this.#retries : this.#newRequests;
    return new Promise((resolve) => {
      const admit = (): void => {
        signal.removeEventListener('abort', giveUp);
        resolve(true);
      };
      const giveUp = (): void => {
        waiters.delete(admit);
        this.#admit();
        resolve(false);
      };
      signal.addEventListener('abort', giveUp, { once: true });
      waiters.add(admit);
      this.#admit();
    });
  }

  leave(): void {
    this.#active -= 1;
    this.#admit();
  }

  /** Records a rejection. If it names a rate, the queue pauses for `pauseMs` and then follows that rate. */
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
    for (const waiters of [this.#retries, this.#newRequests]) {
      for (const admit of waiters) {
        if (this.#active >= this.#width) return;
        if (!this.#take()) {
          this.#timer = setTimeout(() => this.#admit(), Math.ceil(this.#nextMs - performance.now()));
          return;
        }
        waiters.delete(admit);
        admit();
      }
    }
  }
}
