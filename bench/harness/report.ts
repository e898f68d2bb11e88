/** The report of every benchmark, which is also the JSON output, and the formatting that its two renderers share. */
import { formatBytes, plural } from '../../src/common/core/index.ts';

export type Params = Readonly<Record<string, string | number>>;

/**
 * Measured values. The end of a key gives the unit: `_ms`, `_mb` (MiB), `_kb` (kB), `_bytes`, `_percent` or `_per_s`.
 * Any other key is a count or a ratio. A value that was not measured is undefined.
 */
export type Figures = Readonly<Record<string, number | undefined>>;

export interface Row {
  readonly name: string;
  /** True if the row is what zkraft is compared with. */
  readonly baseline?: boolean;
  /** The line of the chart that the row belongs to, if the result has an `axis`. */
  readonly series?: string;
  /** The first figure is the main one, which the HTML report draws as a bar. */
  readonly figures: Figures;
}

/** One table of a report. */
export interface Result {
  /** What was measured, as a noun phrase. */
  readonly title: string;
  readonly params: Params;
  readonly rows: readonly Row[];
  /** Key of the figure against which a chart plots the main figure. It has no column, so the row names must give it. */
  readonly axis?: string;
  readonly simulated?: boolean;
}

/** A main result, such as "395 tasks/s", and a phrase that says what it measures. */
export interface Headline {
  readonly figure: string;
  readonly subject: string;
  readonly simulated?: boolean;
}

/** What a benchmark returns. */
export interface Findings {
  /** Node version of the measured processes, if it can differ from that of the CLI. */
  readonly node?: string;
  readonly headline: Headline;
  /** A second result, without which the headline could mislead. */
  readonly beside?: Headline | undefined;
  readonly results: readonly Result[];
  /** Conditions that a reader needs to interpret the results. */
  readonly notes: readonly string[];
  /** Reasons to doubt the results. */
  readonly warnings?: readonly string[];
  /** What failed or gave an incorrect result. The report is still written, but the command exits with an error. */
  readonly failures?: readonly string[];
  /** Facts about the GPU and its driver, if the benchmark tested one. */
  readonly gpu?: Params | undefined;
  /** What was replaced by a stand-in, if anything was. `asSimulated` sets this field. */
  readonly simulated?: string | undefined;
  /** The command line that the results recommend. */
  readonly command?: string | undefined;
}

export interface Report extends Findings {
  readonly bench: string;
  /** Version of zkraft. Some saved reports have none. */
  readonly version?: string;
  /** Start of the run, in ISO 8601 and UTC. Some saved reports have none. */
  readonly date?: string;
  /** The hardware. Host and user names are deliberately omitted. */
  readonly machine: {
    readonly cpu: string;
    readonly cores: number;
    readonly memory_gb: number;
    readonly platform: string;
    /** Release of the operating system's kernel. */
    readonly os_release?: string;
    /** Mean share of the CPUs that other processes used before, between and after the steps. */
    readonly other_load_percent?: number;
  };
  readonly node: string;
}

/** Marks the report, its headline and each table, so that no figure can be quoted without the mark. */
export const asSimulated = (reason: string, findings: Omit<Findings, 'beside'>): Findings => ({
  simulated: reason,
  ...findings,
  headline: { ...findings.headline, simulated: true },
  results: findings.results.map((result) => ({ simulated: true, ...result })),
});

/** Column titles that do not follow from the key. */
const TITLES: Readonly<Record<string, string>> = {
  wall_ms: 'Median',
  min_ms: 'Fastest',
  max_ms: 'Slowest',
  cpu_ms: 'CPU time',
  rss_mb: 'Memory',
  peak_rss_mb: 'Peak memory',
  ratio_wall: 'Time ratio',
  ratio_cpu: 'CPU ratio',
  wal_bytes: 'WAL',
  gpu_share_percent: 'GPU share',
};
/** Figures that only the JSON report contains, so that a table fits on a terminal. */
const DETAILS = /^(q[13]|(submit|assign|total)_max)_ms$/;

export const capitalized = (text: string): string => text.replace(/^./, (letter) => letter.toUpperCase());

export const headingOf = (title: string, simulated = false): string =>
  `${capitalized(title)}${simulated ? ' [simulated]' : ''}`;

/** Returns what a reader must know before using the figures. */
export const cautionsOf = ({ simulated, warnings = [], failures = [] }: Findings): string[] => [
  ...(simulated === undefined ? [] : [`Simulated: ${simulated}`]),
  ...warnings.map((warning) => `Warning: ${warning}`),
  ...failures.map((failure) => `FAILED: ${failure}`),
];

export const formatNumber = (value: number): string =>
  value.toLocaleString('en', value >= 100 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 3 });

/** Formats a duration with three significant digits, in a unit from nanoseconds to seconds. */
export function duration(ms: number): string {
  const units = [
    [1000, 's'],
    [1, 'ms'],
    [1e-3, 'us'],
    [1e-6, 'ns'],
  ] as const;
  const [size, unit] = units.find(([min]) => ms >= min) ?? [1, 'ms'];
  return `${Number((ms / size).toPrecision(3))} ${unit}`;
}

function formatFigure(key: string, value: number): string {
  if (key.endsWith('_ms')) return duration(value);
  if (key.endsWith('_bytes')) return formatBytes(value);
  const unit = { mb: ' MiB', kb: ' kB', percent: '%' }[key.slice(key.lastIndexOf('_') + 1)] ?? '';
  return `${formatNumber(value)}${unit}`;
}

const wordsOf = (key: string): string =>
  key
    .replace(/_(ms|mb|kb|bytes|percent)$/, '')
    .replace(/_per_s$/, '/s')
    .replaceAll('_', ' ');

/** Returns the columns of a result, each with one cell of text per row. Omits figures that no row has. */
export function columnsOf({ rows, axis }: Result): { key: string; title: string; cells: string[] }[] {
  const keys = rows.flatMap(({ figures }) => Object.keys(figures));
  return [...new Set(keys)]
    .filter((key) => !DETAILS.test(key) && key !== axis && rows.some(({ figures }) => figures[key] !== undefined))
    .map((key) => ({
      key,
      title: TITLES[key] ?? (key.endsWith('_speedup') ? 'Speedup' : capitalized(wordsOf(key))),
      cells: rows.map(({ figures }) => (figures[key] === undefined ? '' : formatFigure(key, figures[key]))),
    }));
}

/** Returns the main figure of each row as a part of the largest, from 0 to 1. */
export function sharesOf(result: Result): number[] {
  const key = columnsOf(result)[0]?.key ?? '';
  const values = result.rows.map(({ figures }) => figures[key] ?? 0);
  return values.map((value) => value / (Math.max(...values) || 1));
}

/** Formats the parameters, except those that the title of a result already gives. */
export const paramsText = (params: Params): string =>
  Object.entries(params)
    .filter(([key]) => !['measure', 'circuit', 'browser'].includes(key))
    .map(([key, value]) => `${wordsOf(key)} ${typeof value === 'number' ? formatFigure(key, value) : value}`)
    .join(', ');

export const machineText = ({ machine, node }: Report): string =>
  `${machine.cpu}, ${plural(machine.cores, 'core')}, ${machine.memory_gb} GiB, ${machine.platform}, Node ${node}`;

/** Returns a line about the GPU, if the report has one. */
export const gpuTexts = ({ gpu }: Report): string[] => (gpu === undefined ? [] : [`GPU: ${paramsText(gpu)}`]);

export const dateText = ({ date }: Report): string =>
  date === undefined ? 'date not recorded' : `${date.slice(0, 10)} ${date.slice(11, 16)} UTC`;
