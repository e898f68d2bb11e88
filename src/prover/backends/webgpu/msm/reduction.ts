/**
 * Plans the weighted sum of one proof's buckets as rounds of short, independent sums.
 *
 * Bucket k has the weight k, so the result is the sum of 2^b * S_b, where S_b is the plain sum of the buckets whose index
 * has bit b. Seen as a matrix, the buckets give the high bits through their row sums, and the low bits through their
 * column sums, and so on recursively. That takes two additions for a bucket, as running sums do, but no long series.
 */
import type { TablePlan } from './plan.ts';

/** The number of points that a thread sums. A higher value gives fewer but longer rounds. */
export const REDUCE_FAN_IN = 8;

/** Sums `count` points, from `source` on and `stride` apart, into `target`, and doubles the sum between the terms. */
export interface Task {
  readonly target: number;
  readonly source: number;
  readonly stride: number;
  readonly count: number;
  readonly doublings: number;
}

export interface Reduction {
  /** The tasks of a round depend only on earlier rounds. */
  readonly rounds: readonly (readonly Task[])[];
  /** The number of points that a proof needs. They begin with the buckets, and end with the result. */
  readonly region: number;
}

/** Points whose sums are ready when `round` begins. */
interface Points {
  readonly at: number;
  readonly round: number;
}

export function planReduction({ width, passes, buckets }: Pick<TablePlan, 'width' | 'passes' | 'buckets'>): Reduction {
  const rounds: Task[][] = [];
  let region = passes * buckets;
  const allocate = (count: number): number => {
    region += count;
    return region - count;
  };
  const add = (round: number, target: number, source: number, stride = 1, count = 1, doublings = 0): void => {
    rounds[round] ??= [];
    rounds[round].push({ target, source, stride, count, doublings });
  };
  /** Sums each of `lines` lines, which begin `spacing` apart, and have `length` points that are `stride` apart. */
  const sumLines = ({ at, round }: Points, lines: number, spacing: number, length: number, stride: number): Points => {
    if (length === 1) return { at, round };
    const count = Math.min(REDUCE_FAN_IN, length);
    const pieces = length / count;
    const target = allocate(lines * pieces);
    for (let i = 0; i < lines * pieces; i++)
      add(round, target + i, at + Math.floor(i / pieces) * spacing + (i % pieces) * count * stride, stride, count);
    return sumLines({ at: target, round: round + 1 }, lines, pieces, pieces, 1);
  };
  /** Writes S_b of 2^bits points to `lowest` - b, so that the most significant comes first. */
  const sumByBits = (points: Points, bits: number, lowest: number): void => {
    const low = bits >> 1;
    const [rows, columns] = [2 ** (bits - low), 2 ** low];
    if (bits === 1) add(points.round, lowest, points.at + 1);
    else {
      sumByBits(sumLines(points, rows, columns, columns, 1), bits - low, lowest - low);
      sumByBits(sumLines(points, columns, 1, rows, columns), low, lowest);
    }
  };

  const terms = allocate(passes * width);
  for (let pass = 0; pass < passes; pass++) {
    const highest = terms + (passes - 1 - pass) * width;
    // Bucket 0 holds the largest digit, 2^(width - 1).
    add(0, highest, pass * buckets);
    sumByBits({ at: pass * buckets, round: 0 }, width - 1, highest + width - 1);
  }
  const round = rounds.length;
  const ofPasses = allocate(passes);
  for (let i = 0; i < passes; i++) add(round, ofPasses + i, terms + i * width, 1, width, 1);
  if (passes > 1) add(round + 1, allocate(1), ofPasses, 1, passes, width);
  return { rounds, region };
}
