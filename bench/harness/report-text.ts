/** Formats a benchmark report as human-readable text, with one block per result. */
import type { BenchReport, BenchResult, Figures } from './report.ts';

const WARM_PROVING = ['prove', 'batch', 'append'];
const WARM_PROVING_NOTE = [
  'These times exclude startup and key loading. The keys come from zkraft setup, and zkraft proves faster with them than',
  'with standard keys. zkraft bench circuits measures whole commands with standard keys.',
];

export function reportLines(report: BenchReport): string[] {
  const { machine, node, tier, results } = report;
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}, kernels: ${tier}`,
    ...results.flatMap((result) => ['', ...resultLines(result)]),
    ...(results.some(({ bench }) => WARM_PROVING.includes(bench)) ? ['', ...WARM_PROVING_NOTE] : []),
  ];
}

const counted = (count: number, one: string, many: string): string => `${count} ${count === 1 ? one : many}`;

function resultLines(result: BenchResult): string[] {
  const { bench, params, ours, baseline, launches, runs } = result;
  const parameters = Object.entries(params).map(([name, value]) => `${name} ${value}`);
  const samples = `${counted(launches * runs, 'sample', 'samples')} from ${counted(launches, 'process', 'processes')}`;
  return [
    `${[bench, ...parameters].join(', ')}  (median and range of ${samples} per side)`,
    sideLine('ours', ours),
    sideLine('baseline', baseline),
    ...(ours.stand_in
      ? ['  no ratio: zkraft fell back to the baseline implementation']
      : [ratioLine(baseline.name, result)]),
  ];
}

function ratioLine(name: string, { ratio_wall, ratio_cpu }: Pick<BenchResult, 'ratio_wall' | 'ratio_cpu'>): string {
  const cpu = ratio_cpu === null ? '' : `, ${ratio_cpu.toFixed(2)} times the CPU time`;
  return `  ${name} takes ${ratio_wall.toFixed(2)} times as long as zkraft${cpu}`;
}

function sideLine(side: string, figures: Figures): string {
  const { name, wall_ms, cpu_ms, spread, peak_rss_mb, per_s } = figures;
  return [
    `  ${side.padEnd(9)}`,
    `${duration(wall_ms)} [${duration(spread.wall_ms.min)} - ${duration(spread.wall_ms.max)}]`,
    cpu_ms === null ? 'CPU unknown' : `CPU ${duration(cpu_ms)}`,
    ...(peak_rss_mb === null ? [] : [`${peak_rss_mb} MiB`]),
    ...(per_s === undefined ? [] : [`${per_s} per second`]),
    `(${name})`,
  ].join('  ');
}

/** Formats a duration with three significant digits, in a unit from nanoseconds to seconds. */
export function duration(ms: number): string {
  const units = [
    [1000, 's'],
    [1, 'ms'],
    [1e-3, 'us'],
    [1e-6, 'ns'],
  ] as const;
  const [size, unit] = units.find(([min]) => ms >= min) ?? [1e-6, 'ns'];
  return `${Number((ms / size).toPrecision(3))} ${unit}`;
}

/** Formats rows with a left-aligned label and right-aligned values. */
export function table(rows: readonly (readonly string[])[]): string[] {
  const names = Math.max(...rows.map(([name = '']) => name.length)) + 2;
  return rows.map(
    ([name = '', ...figures]) => `${name.padEnd(names)}${figures.map((cell) => cell.padStart(14)).join('')}`,
  );
}
