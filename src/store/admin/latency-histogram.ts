/**
 * Histograms of latencies, from which the statistics derive percentiles.
 *
 * Bin i counts the latencies from 1.1^i ms to 1.1^(i+1) ms, so its middle is within 5% of each of them. A histogram is one
 * PostgreSQL `numeric` that has the count of bin i in the i-th group of 12 digits from the right. `+` and `sum` therefore
 * merge histograms, and PostgreSQL stores no digits for the empty bins at either end.
 */
import { raw, type Sql, sql } from '../sql.ts';

const BIN_RATIO = 1.1;
/** A bin would carry into the next one at 10^12 tasks in the retention period. */
const BIN_DIGITS = 12;

/** Returns an SQL expression for the bin of a latency, which is null if the expression `ms` is. */
export const binOf = (ms: Sql): Sql =>
  sql`floor(ln(CASE WHEN ${ms} < 1 THEN 1 ELSE ${ms} END) / ln(${raw(BIN_RATIO)}::float8))::int`;

/** Returns an SQL expression for the histogram of `count` latencies in one bin, which is null if the bin is. */
export const histogramOf = (bin: Sql, count: Sql): Sql =>
  sql`(${count} || 'e' || ${raw(BIN_DIGITS)} * ${bin})::numeric`;

/** Returns the nearest-rank percentiles of a histogram of `count` latencies, in whole milliseconds up to `maxMs`. */
export function percentilesOf(histogram: string, count: number, maxMs: number | null) {
  function percentile(percent: number): number | null {
    if (maxMs === null) return null;
    let remaining = Math.ceil((count * percent) / 100);
    for (let bin = 0, end = histogram.length; end > 0; bin++, end -= BIN_DIGITS) {
      remaining -= Number(histogram.substring(end - BIN_DIGITS, end));
      if (remaining <= 0) return Math.min(maxMs, Math.round(BIN_RATIO ** (bin + 0.5)));
    }
    return maxMs;
  }
  return { latency_p50_ms: percentile(50), latency_p95_ms: percentile(95), latency_p99_ms: percentile(99) };
}
