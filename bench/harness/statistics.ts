/**
 * Takes and summarises samples. Reports use the median because background load produces slow outliers. The quartiles
 * show the variation.
 */
import { invariant } from '../../src/common/core/index.ts';
import { duration, formatNumber, type Row } from './report.ts';

export interface Sample {
  /** Elapsed time per operation. */
  readonly wallMs: number;
  /** CPU time per operation, summed over all threads. Undefined if it was not measured. */
  readonly cpuMs?: number | undefined;
  /** Peak resident memory since the process started. */
  readonly peakRssMb?: number | undefined;
}

/** Returns a quantile (0 to 1) by linear interpolation between the two nearest samples (Hyndman and Fan, type 7). */
export function quantile(samples: readonly number[], part: number): number {
  invariant(
    samples.length > 0 && samples.every(Number.isFinite),
    'statistics require at least one sample, and all samples must be finite',
  );
  const sorted = [...samples].sort((a, b) => a - b);
  const position = (sorted.length - 1) * part;
  const below = sorted[Math.floor(position)] ?? 0;
  const above = sorted[Math.ceil(position)] ?? 0;
  return below + (above - below) * (position - Math.floor(position));
}

export const median = (samples: readonly number[]): number => quantile(samples, 0.5);

/** Rounds `value` to `digits` significant digits. Fixed decimal places would not suit both nanoseconds and minutes. */
export const significant = (value: number, digits = 5): number => Number(value.toPrecision(digits));

/**
 * Summarises samples as the figures of a row. With a `reference`, the figures include the ratios of these medians to
 * the reference's. CPU time and memory are omitted if any sample lacks them, because the rest would be biased.
 */
export function timingOf(samples: readonly Sample[], reference?: readonly Sample[]) {
  const over = (of: readonly Sample[] | undefined, key: keyof Sample, part: number): number | undefined => {
    const values = of?.flatMap((sample) => sample[key] ?? []) ?? [];
    return values.length === of?.length ? significant(quantile(values, part)) : undefined;
  };
  const ratioOf = (key: keyof Sample): number | undefined => {
    const [own, other] = [over(samples, key, 0.5), over(reference, key, 0.5)];
    return own && other ? significant(own / other, 4) : undefined;
  };
  const peak = over(samples, 'peakRssMb', 1);
  return {
    wall_ms: significant(median(samples.map(({ wallMs }) => wallMs))),
    ratio_wall: ratioOf('wallMs'),
    min_ms: over(samples, 'wallMs', 0),
    q1_ms: over(samples, 'wallMs', 0.25),
    q3_ms: over(samples, 'wallMs', 0.75),
    max_ms: over(samples, 'wallMs', 1),
    cpu_ms: over(samples, 'cpuMs', 0.5),
    peak_rss_mb: peak && Math.round(peak),
    ratio_cpu: ratioOf('cpuMs'),
  };
}

/** Describes the first row's time, and compares it with the second row's if that row has a ratio. */
export function comparisonText([first, second]: readonly Row[]): string {
  const time = duration(first?.figures.wall_ms ?? 0);
  const ratio = second?.figures.ratio_wall;
  if (second === undefined || ratio === undefined) return `${time} with ${first?.name}`;
  const factor = ratio >= 1 ? `${formatNumber(ratio)} times as fast` : `${formatNumber(1 / ratio)} times as long`;
  return `${time}, ${factor} as ${second.name}`;
}

/**
 * Times each operation once per round, and reverses the order after each round, so that a change in background load
 * affects all operations alike. Returns the samples of each operation, without those of the warm-up rounds.
 */
export async function interleave<Value>(
  operations: readonly (() => Promise<Value>)[],
  warmUpRounds: number,
  rounds: number,
): Promise<{ readonly wallMs: number; readonly value: Value }[][]> {
  const series = operations.map((operation) => ({ operation, samples: [] as { wallMs: number; value: Value }[] }));
  const order = [...series];
  for (let round = -warmUpRounds; round < rounds; round++) {
    for (const { operation, samples } of order) {
      const startMs = performance.now();
      const value = await operation();
      if (round >= 0) samples.push({ wallMs: performance.now() - startMs, value });
    }
    order.reverse();
  }
  return series.map(({ samples }) => samples);
}
