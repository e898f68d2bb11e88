/** Keeps a fixed number of operations in progress, as a backlog of tasks does on a worker. */
import { median } from '../harness/statistics.ts';

export interface Backlog {
  /** Number of operations in progress at once. */
  readonly atOnce: number;
  /** Least duration, which must be positive. */
  readonly durationMs: number;
}

/**
 * Repeats an operation, and returns its rate and median time. The number of operations is a multiple of `atOnce`.
 * Otherwise, a long operation that began just before the deadline would run alone, and could halve the rate.
 */
export async function runBacklog(operation: () => Promise<void>, { atOnce, durationMs }: Backlog) {
  const timesMs: number[] = [];
  const startMs = performance.now();
  let started = 0;
  const repeat = async (): Promise<void> => {
    while (started % atOnce !== 0 || performance.now() - startMs < durationMs) {
      started += 1;
      const beforeMs = performance.now();
      await operation();
      timesMs.push(performance.now() - beforeMs);
    }
  };
  await Promise.all(Array.from({ length: atOnce }, repeat));
  return { perSecond: (1_000 * started) / (performance.now() - startMs), medianMs: median(timesMs) };
}
