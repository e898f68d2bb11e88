/** An injectable clock, so that tests can control the worker's timers. RPC deadlines use real time. */
import { performance } from 'node:perf_hooks';

export interface Clock {
  /** Returns monotonic time in milliseconds. */
  nowMs(): number;
  /** Calls `wake` once after `ms`. Returns a function that cancels the timer. */
  after(ms: number, wake: () => void): () => void;
}

export const systemClock: Clock = {
  nowMs: () => performance.now(),
  after: (ms, wake) => {
    const timer = setTimeout(wake, ms);
    return () => clearTimeout(timer);
  },
};

/** Resolves after `ms`, or as soon as `signal` is aborted. Never rejects. */
export function sleep(clock: Clock, ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) return resolve();
    const finish = (): void => {
      cancel();
      signal.removeEventListener('abort', finish);
      resolve();
    };
    const cancel = clock.after(ms, finish);
    signal.addEventListener('abort', finish, { once: true });
  });
}
