/**
 * Takes and summarises samples.
 *
 * An estimate is the geometric mean of the samples, with the 95% confidence interval of Student's t on their logarithms.
 * A ratio uses the same method on the ratios of samples from the same round, which is the paired t interval. The method
 * needs independent samples. Memory layout can make a process faster or slower for its whole life, so where programs are
 * compared, a sample summarises one new process (Georges, Buytaert and Eeckhout, "Statistically rigorous Java performance
 * evaluation", OOPSLA 2007).
 */
import { invariant } from '../../src/common/core/index.ts';
import { type Estimate, figuresOf, formatEstimate } from './report.ts';

export const METHOD = "In parentheses: 95% confidence intervals of geometric means (Student's t, paired for ratios).";

export interface Sample {
  /** Elapsed time per operation. */
  readonly wallMs: number;
  /** CPU time per operation, summed over all threads. Undefined if it was not measured. */
  readonly cpuMs?: number | undefined;
  /** Peak resident memory since the process started. */
  readonly peakRssMb?: number | undefined;
}

const assertSamples = (samples: readonly number[]): void =>
  invariant(
    samples.length > 0 && samples.every(Number.isFinite),
    'statistics require at least one sample, and all samples must be finite',
  );

/** Returns a quantile (0 to 1) by linear interpolation between the two nearest samples (Hyndman and Fan, type 7). */
export function quantile(samples: readonly number[], part: number): number {
  assertSamples(samples);
  const sorted = [...samples].sort((a, b) => a - b);
  const position = (sorted.length - 1) * part;
  const below = sorted[Math.floor(position)] ?? 0;
  const above = sorted[Math.ceil(position)] ?? 0;
  return below + (above - below) * (position - Math.floor(position));
}

export const median = (samples: readonly number[]): number => quantile(samples, 0.5);
export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
export const mean = (values: readonly number[]): number => sum(values) / values.length;
export const geometricMean = (values: readonly number[]): number => Math.exp(mean(values.map(Math.log)));

/** Rounds `value` to `digits` significant digits. Fixed decimal places would not suit both nanoseconds and minutes. */
export const significant = (value: number, digits = 5): number => Number(value.toPrecision(digits));

/** The 97.5% quantiles of Student's t distribution with 1 to 10 degrees of freedom. */
const T_QUANTILES = [12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228];

/** Beyond the table, Fisher's expansion is within 0.1% (Abramowitz and Stegun, 26.7.5). */
const tQuantile = (degrees: number): number =>
  T_QUANTILES[degrees - 1] ?? 1.96 + 2.372 / degrees + 2.823 / degrees ** 2;

/** Returns the geometric mean of positive samples, with its 95% confidence interval. One sample gives no interval. */
export function estimateOf(samples: readonly number[]): Estimate {
  const logs = samples.map(Math.log);
  assertSamples(logs);
  const centre = mean(logs);
  const value = significant(Math.exp(centre));
  if (logs.length === 1) return { value };
  const variance = sum(logs.map((log) => (log - centre) ** 2)) / (logs.length - 1);
  const margin = tQuantile(logs.length - 1) * Math.sqrt(variance / logs.length);
  return { value, low: significant(Math.exp(centre - margin)), high: significant(Math.exp(centre + margin)) };
}

/** A figure is of little use for planning if its interval reaches this multiple of it. */
export const UNCERTAIN_FACTOR = 1.5;

/** Estimates `samples` divided by `reference`. Samples with the same index must come from the same round. */
export const ratioOf = (samples: readonly number[], reference: readonly number[]): Estimate =>
  estimateOf(samples.slice(0, reference.length).map((sample, round) => sample / (reference[round] as number)));

/**
 * Summarises samples as the figures of a row. With the `reference` samples of the same rounds, the figures include the
 * ratio of the elapsed times. CPU time and memory are omitted if any sample lacks them, because the rest would be biased.
 */
export function timingOf(samples: readonly Sample[], reference?: readonly Sample[]) {
  const over = (key: keyof Sample, part: number): number | undefined => {
    const values = samples.flatMap((sample) => sample[key] ?? []);
    return values.length === samples.length ? significant(quantile(values, part)) : undefined;
  };
  const timesOf = (some: readonly Sample[]): number[] => some.map(({ wallMs }) => wallMs);
  const peak = over('peakRssMb', 1);
  return {
    ...figuresOf('wall_ms', estimateOf(timesOf(samples))),
    ...(reference && figuresOf('ratio_wall', ratioOf(timesOf(samples), timesOf(reference)))),
    min_ms: over('wallMs', 0),
    max_ms: over('wallMs', 1),
    cpu_ms: over('cpuMs', 0.5),
    peak_rss_mb: peak && Math.round(peak),
  };
}

export const inverseOf = ({ value, low, high }: Estimate): Estimate => ({
  value: 1 / value,
  low: high && 1 / high,
  high: low && 1 / low,
});

/**
 * Describes a speedup, which is above 1 if the subject is faster than `other`. It is inconclusive if its interval contains
 * 1. A `margin` above 1 is the factor by which the two can differ for reasons that the interval does not cover.
 */
export function speedupText(speedup: Estimate, other: string, margin = 1): string {
  const { low, high } = speedup;
  const times = (ratio: Estimate): string => `${formatEstimate('ratio', ratio)} times`;
  if (low === undefined || high === undefined) return `${times(speedup)} as fast as ${other} in a single run`;
  const isSmall = low <= margin && high >= 1 / margin;
  const caveat = isSmall ? ` (may differ by less than ${Math.round(100 * (margin - 1))}%)` : '';
  if (low > 1) return `${times(speedup)} as fast as ${other}${caveat}`;
  if (high < 1) return `${times(inverseOf(speedup))} as slow as ${other}${caveat}`;
  return `${times(speedup)} as fast as ${other} (inconclusive)`;
}

/** A number of rounds, or as many as fit in a time, within `ROUNDS`. */
export type Rounds = number | { readonly budgetMs: number };

/** With fewer than three rounds, an interval is too wide to be of use. */
const ROUNDS = { min: 3, max: 10 };

/**
 * Times each operation once per round, and reverses the order after each round, so that a change in background load
 * affects all operations alike. Returns the samples of each operation, without those of the warm-up rounds.
 * `onTurn` is called before each operation, with the part of the work that is done and the operation's index.
 */
export async function interleave<Value>(
  operations: readonly (() => Promise<Value>)[],
  warmUpRounds: number,
  rounds: Rounds,
  onTurn?: (fraction: number, index: number) => void,
): Promise<{ readonly wallMs: number; readonly value: Value }[][]> {
  const series = operations.map(() => [] as { wallMs: number; value: Value }[]);
  const order = [...operations.entries()];
  const beginMs = performance.now();
  let [turns, fraction] = [0, 0];
  const plannedRounds = (): number => {
    if (typeof rounds === 'number') return rounds;
    const roundMs = ((performance.now() - beginMs) * order.length) / turns;
    const fitting = Math.floor(rounds.budgetMs / roundMs) - warmUpRounds;
    return Math.min(ROUNDS.max, Math.max(ROUNDS.min, fitting || 0));
  };
  for (let round = -warmUpRounds; round < plannedRounds(); round++) {
    for (const [index, operation] of order) {
      // The plan can change, but progress must not go back.
      fraction = Math.max(fraction, turns / (order.length * (warmUpRounds + Math.max(round + 1, plannedRounds()))));
      onTurn?.(fraction, index);
      const startMs = performance.now();
      const value = await operation();
      if (round >= 0) series[index]?.push({ wallMs: performance.now() - startMs, value });
      turns += 1;
    }
    order.reverse();
  }
  return series;
}
