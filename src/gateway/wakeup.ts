/** Lets a polling loop sleep until it is notified of new work. */
import { setTimeout as sleep } from 'node:timers/promises';

export class Wakeup {
  readonly signal: AbortSignal;
  #isWoken = false;
  #resume = (): void => {};
  #resumedMs = 0;

  /** After `signal` aborts, `wait` resolves at once. */
  constructor(signal: AbortSignal) {
    this.signal = signal;
    signal.addEventListener('abort', this.wake, { once: true });
  }

  /** Ends the current wait, or the next one if the loop is busy. */
  readonly wake = (): void => {
    this.#isWoken = true;
    this.#resume();
  };

  /** Waits for `wake` or for `timeoutMs`, but resolves at most once every `intervalMs`. */
  async wait(intervalMs: number, timeoutMs: number): Promise<void> {
    if (!this.#isWoken && !this.signal.aborted) {
      let timer: NodeJS.Timeout | undefined;
      await new Promise<void>((resolve) => {
        this.#resume = resolve;
        timer = setTimeout(resolve, Math.max(0, timeoutMs));
      });
      clearTimeout(timer);
    }
    const earlyMs = this.#resumedMs + intervalMs - performance.now();
    if (earlyMs > 0) await sleep(earlyMs, undefined, { signal: this.signal }).catch(() => {});
    this.#resumedMs = performance.now();
    this.#isWoken = false;
  }
}
