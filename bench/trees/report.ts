/** The report of `zkraft bench trees` and its text form. The report omits the measures that were not selected. */
import type { DiskBytes } from '../cluster/database.ts';
import type { Sample } from '../harness/contender.ts';
import type { Machine } from '../harness/machine.ts';
import { duration, table } from '../harness/report-text.ts';
import { type Spread, significant, spreadOf } from '../harness/statistics.ts';

export interface Timing {
  readonly samples: number;
  readonly wall_ms: Spread;
  /** The median of `wall_ms` divided by the baseline's median. */
  readonly ratio?: number;
  /** The highest peak resident set size of a command over all samples. */
  readonly peak_rss_mb?: number;
}

/**
 * The results for one tree size. The baseline of `import` is `local`. The baseline of `path`, `update` and `task` is
 * the same measure on the smallest tree.
 */
export interface SizeResult {
  readonly leaves: number;
  readonly import: Timing;
  readonly local?: Timing;
  readonly bytes_per_leaf?: DiskBytes;
  bytes_per_update?: DiskBytes;
  path?: Timing;
  update?: Timing;
  task?: Timing;
}

export interface TreesReport {
  readonly bench: 'trees';
  readonly machine: Machine;
  readonly node: string;
  readonly depth: number;
  readonly threads: number;
  readonly sizes: readonly SizeResult[];
  /** The time to prove the same items as single tasks and as one batch. The baseline of `singles` is `batch`. */
  readonly queue?: { readonly items: number; readonly singles: Timing; readonly batch: Timing };
  /** The peak resident set size of each service over the whole benchmark. Empty on systems other than Linux. */
  readonly peak_rss_mb: Readonly<Record<string, number>>;
}

export type TimedSample = Pick<Sample, 'wallMs'> & Partial<Sample>;

export function timingOf(samples: readonly TimedSample[], baseline?: Timing): Timing {
  const wall_ms = spreadOf(samples.map(({ wallMs }) => significant(wallMs)));
  const peaks = samples.flatMap(({ peakRssMb }) => peakRssMb ?? []);
  return {
    samples: samples.length,
    wall_ms,
    ratio: baseline && significant(wall_ms.median / baseline.wall_ms.median),
    peak_rss_mb: peaks.length === 0 ? undefined : Math.ceil(Math.max(...peaks)),
  };
}

export function treesReportLines({ machine, node, depth, threads, sizes, queue, peak_rss_mb }: TreesReport): string[] {
  const median = (timing?: Timing) => timing && duration(timing.wall_ms.median);
  const row = (label: string, cell: (size: SizeResult) => string | number | undefined): string[][] =>
    sizes.some((size) => cell(size) !== undefined) ? [[label, ...sizes.map((size) => String(cell(size) ?? ''))]] : [];
  const timingRows = (label: string, measure: 'import' | 'local' | 'path' | 'update' | 'task') => [
    ...row(label, (size) => median(size[measure])),
    ...row(`  ratio to ${measure === 'import' ? 'tree root' : 'the smallest tree'}`, (size) =>
      size[measure]?.ratio?.toFixed(2),
    ),
    ...row('  peak MiB', (size) => size[measure]?.peak_rss_mb),
  ];
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}`,
    `stored trees of depth ${depth}; prover threads: ${threads}; times are medians`,
    '',
    ...table([
      ...row('leaves', (size) => size.leaves),
      ...timingRows('zkraft trees root', 'local'),
      ...timingRows('zkraft trees import', 'import'),
      ...timingRows('path read', 'path'),
      ...timingRows('single update', 'update'),
      ...timingRows('task', 'task'),
      ...(['leaf', 'update'] as const).flatMap((unit) => [
        ...row(`table bytes per ${unit}`, (size) => size[`bytes_per_${unit}`]?.tables.toFixed(0)),
        ...row(`WAL bytes per ${unit}`, (size) => size[`bytes_per_${unit}`]?.wal.toFixed(0)),
      ]),
    ]),
    ...(queue === undefined
      ? []
      : [
          '',
          `${queue.items} single tasks: ${median(queue.singles)}; one batch: ${median(queue.batch)}; ratio ${queue.singles.ratio?.toFixed(2)}`,
        ]),
    '',
    ...table(Object.entries(peak_rss_mb).map(([name, mb]) => [`${name}, peak MiB`, String(mb)])),
  ];
}
