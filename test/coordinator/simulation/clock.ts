/**
 * Replaces the process's timers and clocks with virtual ones, whose resolution is 1 ms. The mock timers of Node.js 20
 * neither cover `performance.now` nor let promises settle between two timers.
 */
import { syncBuiltinESMExports } from 'node:module';
import timers from 'node:timers/promises';
import { Heap } from '../../../src/coordinator/scheduler/index.ts';

const EPOCH_MS = Date.UTC(2030, 0, 1);

export class Timer {
  wake: (() => void) | undefined;

  cancel(): void {
    this.wake = undefined;
  }

  unref(): this {
    return this;
  }
}

export class VirtualClock {
  nowMs = 0;
  /** The timers by their due times, and those times in order. */
  readonly #due = new Map<number, Timer[]>();
  readonly #times = new Heap<number>(() => false);

  after(ms: number, wake: () => void, timer = new Timer()): Timer {
    const atMs = this.nowMs + Math.max(1, Math.ceil(ms));
    timer.wake = wake;
    if (this.#due.get(atMs)?.push(timer) === undefined) {
      this.#due.set(atMs, [timer]);
      this.#times.set(atMs, atMs);
    }
    return timer;
  }

  every(ms: number, wake: () => void): Timer {
    const timer = new Timer();
    const repeat = (): void => {
      this.after(ms, repeat, timer);
      wake();
    };
    return this.after(ms, repeat, timer);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** Runs `main` in virtual time. Timers that are still due when it ends never fire. */
  async run<Result>(main: () => Promise<Result>): Promise<Result> {
    const cancel = (timer?: Timer) => timer?.cancel();
    const restorers = [
      replace(globalThis, 'setTimeout', (wake: () => void, ms: number) => this.after(ms, wake)),
      replace(globalThis, 'setInterval', (wake: () => void, ms: number) => this.every(ms, wake)),
      replace(globalThis, 'clearTimeout', cancel),
      replace(globalThis, 'clearInterval', cancel),
      replace(timers, 'setTimeout', (ms: number) => this.sleep(ms)),
      replace(performance, 'now', () => this.nowMs),
      replace(Date, 'now', () => EPOCH_MS + this.nowMs),
    ];
    syncBuiltinESMExports();
    const step = (): void => {
      next = setImmediate(step);
      this.#fireNext();
    };
    let next = setImmediate(step);
    try {
      return await main();
    } finally {
      clearImmediate(next);
      for (const restore of restorers) restore();
      syncBuiltinESMExports();
    }
  }

  #fireNext(): void {
    this.nowMs = this.#times.first ?? this.nowMs;
    this.#times.delete(this.nowMs);
    for (const timer of this.#due.get(this.nowMs) ?? []) timer.wake?.();
    this.#due.delete(this.nowMs);
  }
}

/** Replaces a property, and returns a function that restores it. Unlike a mock, the replacement records no calls. */
function replace(target: object, name: string, value: unknown): () => void {
  const original = Reflect.get(target, name);
  Reflect.set(target, name, value);
  return () => Reflect.set(target, name, original);
}
