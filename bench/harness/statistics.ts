/**
 * Sample statistics. Reports use the median because background load produces slow outliers. The quartiles show
 * the variation.
 */
import { invariant } from '../../src/common/index.ts';

export interface Spread {
  readonly min: number;
  /** First quartile. */
  readonly q1: number;
  readonly median: number;
  readonly q3: number;
  readonly max: number;
}

/** Computes quantiles by linear interpolation between the two nearest samples (Hyndman and Fan, type 7). */
export function spreadOf(samples: readonly number[]): Spread {
  invariant(
    samples.length > 0 && samples.every(Number.isFinite),
    'statistics require at least one sample, and all samples must be finite',
  );
  const sorted = [...samples].sort((a, b) => a - b);
  const at = (quantile: number): number => {
    const position = (sorted.length - 1) * quantile;
    const below = sorted[Math.floor(position)] ?? 0;
    const above = sorted[Math.ceil(position)] ?? 0;
    return below + (above - below) * (position - Math.floor(position));
  };
  return { min: at(0), q1: at(0.25), median: at(0.5), q3: at(0.75), max: at(1) };
}

/** Rounds `value` to `digits` significant digits. Fixed decimal places would not suit both nanoseconds and minutes. */
export function significant(value: number, digits = 5): number {
  return Number(value.toPrecision(digits));
}
