/** Finds the highest rate that meets a latency, by bisection. */
import { significant } from '../harness/statistics.ts';
import { meets, type Summary } from './open-loop.ts';

export const SEARCH_STEPS = 5;
/** Two runs of the same rate differ by more than a narrower range would resolve. */
const RESOLUTION = 1.1;

/** Returns the lowest rate that missed the target, and the highest below it that met the target. */
export function bracketOf(runs: readonly Summary[], targetMs: number): Record<'met' | 'missed', Summary | undefined> {
  const ascending = runs.toSorted((a, b) => a.rate - b.rate);
  const first = ascending.findIndex((run) => !meets(run, targetMs));
  return { met: ascending[(first < 0 ? runs.length : first) - 1], missed: ascending[first] };
}

/**
 * Returns the next rate to try, or undefined if the search has ended. It stays below `capacity`, the rate of a backlog.
 */
export function nextRate(runs: readonly Summary[], targetMs: number, capacity: number): number | undefined {
  const { met, missed } = bracketOf(runs, targetMs);
  const [low, high] = [met?.rate ?? 0, Math.min(capacity, missed?.rate ?? capacity)];
  const rate = significant((low + high) / 2, 2);
  return high > RESOLUTION * low && low < rate && rate < high ? rate : undefined;
}
