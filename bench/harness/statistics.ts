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
import { type Estimate, figuresOf, formatEstimate, type Round } from './report.ts';

export const METHOD = "In parentheses: confidence intervals of geometric means (Student's t), at 95% unless stated.";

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

/** The chance that an interval misses the true value. */
export const ALPHA = 0.05;

/** Returns P(|T| < t) for Student's t, where `angle` is atan(t / sqrt(degrees)) (Abramowitz and Stegun, 26.7.3 and 26.7.4). */
function tCoverage(angle: number, degrees: number): number {
  const isOdd = degrees % 2 === 1;
  let series = 0;
  for (let power = Number(isOdd), term = Math.cos(angle) ** power; power < degrees - 1; power += 2) {
    series += term;
    term *= (Math.cos(angle) ** 2 * (power + 1)) / (power + 2);
  }
  return isOdd ? (2 / Math.PI) * (angle + Math.sin(angle) * series) : Math.sin(angle) * series;
}

/** Returns the t that |T| exceeds with the probability `alpha`, by bisection. */
function tQuantile(degrees: number, alpha: number): number {
  let [low, high] = [0, Math.PI / 2];
  while (high - low > 1e-12) {
    const angle = (low + high) / 2;
    if (tCoverage(angle, degrees) < 1 - alpha) low = angle;
    else high = angle;
  }
  return Math.sqrt(degrees) * Math.tan(high);
}

const around = (centre: number, margin?: number): Estimate => {
  const value = significant(Math.exp(centre));
  if (margin === undefined) return { value };
  return { value, low: significant(Math.exp(centre - margin)), high: significant(Math.exp(centre + margin)) };
};

/** Returns the geometric mean of positive samples, with its confidence interval. One sample gives no interval. */
export function estimateOf(samples: readonly number[], alpha = ALPHA): Estimate {
  const logs = samples.map(Math.log);
  assertSamples(logs);
  const centre = mean(logs);
  if (logs.length === 1) return around(centre);
  const variance = sum(logs.map((log) => (log - centre) ** 2)) / (logs.length - 1);
  return around(centre, tQuantile(logs.length - 1, alpha) * Math.sqrt(variance / logs.length));
}

/** A figure is of little use for planning if its interval reaches this multiple of it. */
export const UNCERTAIN_FACTOR = 1.5;

/** Estimates `samples` divided by `reference`. Samples with the same index must come from the same round. */
export const ratioOf = (samples: readonly number[], reference: readonly number[], alpha = ALPHA): Estimate =>
  estimateOf(
    samples.slice(0, reference.length).map((sample, round) => sample / (reference[round] as number)),
    alpha,
  );

/**
 * Divides the estimates of two separate runs. The margins of their logarithms add in quadrature, which is slightly wider
 * than Welch's interval (Banerjee, "Approximate confidence interval for linear functions of means", 1961).
 */
export function independentRatio(estimate: Estimate, reference: Estimate): Estimate {
  const margins = [estimate, reference].flatMap(({ low, high }) => (low && high ? Math.log(high / low) / 2 : []));
  return around(Math.log(estimate.value / reference.value), margins.length === 2 ? Math.hypot(...margins) : undefined);
}

/** Returns the samples as the rounds of a row. A CPU time that was too short to be counted is omitted. */
export const roundsOf = (samples: readonly Sample[]): Round[] =>
  samples.map(({ wallMs, cpuMs }) => ({
    wall_ms: significant(wallMs),
    cpu_ms: cpuMs ? significant(cpuMs) : undefined,
  }));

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
  const cpuTimes = samples.flatMap(({ cpuMs }) => cpuMs || []);
  return {
    ...figuresOf('wall_ms', estimateOf(timesOf(samples))),
    ...(reference && figuresOf('ratio_wall', ratioOf(timesOf(samples), timesOf(reference)))),
    min_ms: over('wallMs', 0),
    max_ms: over('wallMs', 1),
    ...(cpuTimes.length === samples.length ? figuresOf('cpu_ms', estimateOf(cpuTimes)) : { cpu_ms: undefined }),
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

/**
 * A number of rounds, or as many as fit in a time, within `ROUNDS`. `isEnough` replaces the upper bound: it receives the
 * values of each operation after each round, and ends the rounds by returning true.
 */
export type Rounds<Value = unknown> =
  | number
  | { readonly budgetMs: number; readonly isEnough?: (values: readonly Value[][]) => boolean };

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
  rounds: Rounds<Value>,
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
    const most = rounds.isEnough ? Number.POSITIVE_INFINITY : ROUNDS.max;
    return Math.min(most, Math.max(ROUNDS.min, fitting || 0));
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
    if (typeof rounds !== 'number' && rounds.isEnough?.(series.map((own) => own.map(({ value }) => value)))) break;
  }
  return series;
}
