/**
 * The JSON format of benchmark reports.
 *
 * Times are in milliseconds per operation. `ratio_wall` and `ratio_cpu` are the baseline's median divided by zkraft's,
 * so 2 means that zkraft takes half as long.
 */
import type { CaseParams, ReadyContender, Sample } from './contender.ts';
import type { SideSamples } from './launch.ts';
import type { Machine } from './machine.ts';
import { significant, spreadOf } from './statistics.ts';

export interface SpreadFigures {
  readonly min: number;
  readonly q1: number;
  readonly q3: number;
  readonly max: number;
}

export interface Figures {
  readonly name: string;
  readonly wall_ms: number;
  /**
   * Median CPU time per operation, summed over all threads. Null if the work ran in another process whose CPU time was
   * not measured, such as the GPU process.
   */
  readonly cpu_ms: number | null;
  readonly spread: { readonly wall_ms: SpreadFigures; readonly cpu_ms: SpreadFigures | null };
  readonly peak_rss_mb: number | null;
  /** Number of operations per sample. */
  readonly operations: number;
  /** Present if zkraft fell back to the baseline implementation. */
  readonly stand_in?: true;
  /** Operations per second, for throughput benchmarks. */
  readonly per_s?: number;
}

export interface BenchResult {
  readonly bench: string;
  readonly params: CaseParams;
  readonly ours: Figures;
  readonly baseline: Figures;
  readonly ratio_wall: number;
  readonly ratio_cpu: number | null;
  readonly launches: number;
  readonly runs: number;
}

export interface BenchReport {
  readonly machine: Machine;
  /** Node version of the measured processes. */
  readonly node: string;
  /**
   * Kernel tier or backend that zkraft used in the first benchmark that reports a tier. The value is `none` if no
   * benchmark reports a tier.
   */
  readonly tier: string;
  readonly results: readonly BenchResult[];
}

export interface CaseLabel {
  readonly bench: string;
  readonly params: CaseParams;
  readonly launches: number;
  readonly runs: number;
  readonly perSecond: boolean;
}

export function resultOf(label: CaseLabel, sides: readonly SideSamples[]): BenchResult {
  const { bench, params, launches, runs, perSecond } = label;
  const figures = (side: SideSamples['side']): Figures | undefined => {
    const found = sides.find((s) => s.side === side);
    return found && figuresOf(found.ready, found.samples, perSecond);
  };
  const ours = figures('ours');
  const baseline = figures('baseline');
  if (!ours || !baseline) throw new RangeError('a benchmark result requires samples from both zkraft and the baseline');
  return {
    bench,
    params,
    ours,
    baseline,
    ...ratios(ours, baseline),
    launches,
    runs,
  };
}

const ratios = (ours: Figures, other: Figures): { ratio_wall: number; ratio_cpu: number | null } => ({
  ratio_wall: significant(other.wall_ms / ours.wall_ms, 4),
  ratio_cpu: other.cpu_ms && ours.cpu_ms ? significant(other.cpu_ms / ours.cpu_ms, 4) : null,
});

export function figuresOf(
  ready: Pick<ReadyContender, 'name' | 'operations' | 'standIn'>,
  samples: readonly Sample[],
  perSecond = false,
): Figures {
  const wall = spreadOf(samples.map((s) => s.wallMs));
  const cpuSamples = known(samples, (s) => s.cpuMs);
  const cpu = cpuSamples && spreadOf(cpuSamples);
  const peaks = known(samples, (s) => s.peakRssMb);
  const rounded = ({ min, q1, q3, max }: SpreadFigures): SpreadFigures => ({
    min: significant(min),
    q1: significant(q1),
    q3: significant(q3),
    max: significant(max),
  });
  return {
    name: ready.name,
    wall_ms: significant(wall.median),
    cpu_ms: cpu ? significant(cpu.median) : null,
    spread: { wall_ms: rounded(wall), cpu_ms: cpu ? rounded(cpu) : null },
    peak_rss_mb: peaks ? Math.round(Math.max(...peaks)) : null,
    operations: ready.operations,
    ...(ready.standIn ? { stand_in: true } : {}),
    ...(perSecond ? { per_s: significant(1000 / wall.median) } : {}),
  };
}

/**
 * Applies `of` to each sample and returns the values. Returns undefined if any value is missing, because a median over
 * the remaining values would be biased.
 */
function known(samples: readonly Sample[], of: (sample: Sample) => number | undefined): number[] | undefined {
  const values = samples.map(of).filter((value) => value !== undefined);
  return values.length === samples.length ? values : undefined;
}
