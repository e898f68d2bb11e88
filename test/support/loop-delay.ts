/**
 * Measures the main thread's event loop delay, with and without the time that the thread spent waiting for a CPU. Only
 * Linux reports that waiting time; elsewhere it is taken as 0.
 */
import { readFileSync } from 'node:fs';

const SAMPLE_MS = 10;

export interface Lateness {
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

export interface LoopDelay {
  readonly all: Lateness;
  /** Delay excluding time spent waiting for a CPU. */
  readonly own: Lateness;
  readonly samples: number;
  /** Total time spent waiting for a CPU. */
  readonly processorWaitMs: number;
}

/** Starts measuring. The returned function stops the measurement and returns the result. */
export function measureLoopDelay(): () => LoopDelay {
  const all: number[] = [];
  const own: number[] = [];
  const initialWaitMs = processorWaitMs();
  let [dueAtMs, waitedMs] = [performance.now() + SAMPLE_MS, initialWaitMs];
  const sample = (): void => {
    const [nowMs, nowWaitedMs] = [performance.now(), processorWaitMs()];
    const lateMs = Math.max(0, nowMs - dueAtMs);
    all.push(lateMs);
    own.push(Math.max(0, lateMs - (nowWaitedMs - waitedMs)));
    [dueAtMs, waitedMs] = [performance.now() + SAMPLE_MS, nowWaitedMs];
  };
  const repeat = (): void => {
    sample();
    timer = setTimeout(repeat, SAMPLE_MS);
  };
  let timer = setTimeout(repeat, SAMPLE_MS);
  return () => {
    clearTimeout(timer);
    // Include a stall that is still in progress and has kept the timer from firing.
    if (performance.now() > dueAtMs) sample();
    return {
      all: latenessOf(all),
      own: latenessOf(own),
      samples: all.length,
      processorWaitMs: processorWaitMs() - initialWaitMs,
    };
  };
}

/** Returns the main thread's cumulative run-queue waiting time. */
function processorWaitMs(): number {
  try {
    const [, waitedNs] = readFileSync(`/proc/self/task/${process.pid}/schedstat`, 'utf8').split(' ');
    return Number(waitedNs) / 1e6;
  } catch {
    return 0;
  }
}

function latenessOf(samplesMs: readonly number[]): Lateness {
  const sorted = [...samplesMs].sort((a, b) => a - b);
  const at = (share: number): number => sorted[Math.min(sorted.length - 1, Math.floor(share * sorted.length))] ?? 0;
  return { p50Ms: at(0.5), p99Ms: at(0.99), maxMs: at(1) };
}

export const latenessText = ({ p50Ms, p99Ms, maxMs }: Lateness): string =>
  `p50 ${p50Ms.toFixed(1)}, p99 ${p99Ms.toFixed(1)}, max ${maxMs.toFixed(1)} ms`;
