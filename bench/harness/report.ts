/** The report of every benchmark, which is also the JSON output, and the formatting that its renderers share. */
import { formatBytes, plural } from '../../src/common/core/index.ts';

/** Version of the JSON format, whose schema is in bench/compare/report-schema.ts. Within a version, fields are only added. */
export const REPORT_VERSION = 1;

export type Params = Readonly<Record<string, string | number>>;

/**
 * Measured values. The end of a key gives the unit: `_ms`, `_mb` (MiB), `_kb` (kB), `_bytes`, `_percent` or `_per_s`.
 * `KEY_ratio` compares the `KEY` of two reports. Any other key is a count, a ratio, or names its unit. A value that was not measured is undefined. `KEY_low` and
 * `KEY_high` are the bounds of the 95% confidence interval of `KEY`.
 */
export type Figures = Readonly<Record<string, number | undefined>>;

/** A positive value, with its 95% confidence interval if it has one. */
export interface Estimate {
  readonly value: number;
  readonly low?: number | undefined;
  readonly high?: number | undefined;
}

export const figuresOf = <Key extends string>(key: Key, { value, low, high }: Estimate) =>
  ({ [key]: value, [`${key}_low`]: low, [`${key}_high`]: high }) as Record<Key, number>;

export function estimateIn(figures: Figures, key: string): Estimate | undefined {
  const value = figures[key];
  return value === undefined ? undefined : { value, low: figures[`${key}_low`], high: figures[`${key}_high`] };
}

/** The time of one operation, such as a proof, in one round. */
export interface Round {
  readonly wall_ms: number;
  /** The sum over all threads. Undefined if it could not be measured. */
  readonly cpu_ms?: number | undefined;
}

export interface Row {
  readonly name: string;
  /** True if the row is what zkraft is compared with. */
  readonly baseline?: boolean;
  /** The first figure is the main one, which the HTML report draws as a bar. */
  readonly figures: Figures;
  /** The samples behind the figures, in the order in which they were taken. */
  readonly rounds?: readonly Round[];
}

/** One table of a report. */
export interface Result {
  /** What was measured, as a noun phrase. */
  readonly title: string;
  readonly params: Params;
  readonly rows: readonly Row[];
  readonly simulated?: boolean;
}

/** A main result: what was measured, as a noun phrase, and what was found, such as "395 tasks/s". */
export interface Answer {
  readonly subject: string;
  readonly figure: string;
  readonly simulated?: boolean;
}

/** Identifies a circuit by the SHA-256 of its unpacked files, in hexadecimal. */
export interface CircuitIdentity {
  readonly name: string;
  /** True for the earlier version in a comparison. */
  readonly baseline?: boolean;
  readonly constraints: number;
  readonly zkey_bytes: number;
  readonly zkey_sha256: string;
  /** Undefined if the circuit takes only witnesses. */
  readonly wasm_sha256?: string | undefined;
  /** The digest of the file with the input. Undefined if the benchmark generated its inputs. */
  readonly input_sha256?: string | undefined;
}

/** The outcome of `--fail-if-slower`. */
export interface Gate {
  readonly threshold_percent: number;
  readonly by: 'cpu' | 'wall';
  readonly verdict: 'passed' | 'failed' | 'undecided';
}

/** What a benchmark returns. */
export interface Findings {
  /** Node version of the measured processes, if it can differ from that of the CLI. */
  readonly node?: string;
  /** True if the measured work ran elsewhere, so that the report's machine is only the client. */
  readonly isRemote?: boolean;
  /** The circuits that were proved. */
  readonly circuits?: readonly CircuitIdentity[];
  readonly gate?: Gate | undefined;
  /** The answers to the benchmark's question, the most important first. */
  readonly answers: readonly Answer[];
  /** The first result is the summary, which the default output prints and the HTML report draws as its chart. */
  readonly results: readonly Result[];
  /** Conditions that a reader needs to interpret the results. The default output omits them. */
  readonly notes: readonly string[];
  /** The result of `peakOtherLoad`, if the benchmark measured the load during its samples. */
  readonly otherLoadPercent?: number | undefined;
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

export interface Report extends Omit<Findings, 'otherLoadPercent'> {
  /** Undefined in the reports of 1.0.0-rc.4 and earlier. */
  readonly report_version?: number;
  readonly bench: string;
  /** The text of `--label`, which can be empty. */
  readonly label?: string;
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
    /** Share of the CPUs that other processes used: the peak during the samples, or else the mean around the steps. */
    readonly other_load_percent?: number;
  };
  readonly node: string;
}

/** Marks the report, its answers and each table, so that no figure can be quoted without the mark. */
export const asSimulated = (reason: string, findings: Findings): Findings => ({
  simulated: reason,
  ...findings,
  answers: findings.answers.map((answer) => ({ simulated: true, ...answer })),
  results: findings.results.map((result) => ({ simulated: true, ...result })),
});

/** Column titles that do not follow from the key. */
const TITLES: Readonly<Record<string, string>> = {
  wall_ms: 'Time',
  time: 'Ratio',
  min_ms: 'Fastest',
  max_ms: 'Slowest',
  cpu_ms: 'CPU time',
  rss_mb: 'Memory',
  peak_rss_mb: 'Peak memory',
  ratio_wall: 'Time ratio',
  core_hours_per_million: 'Core-hours per million',
  wal_bytes: 'WAL',
  gpu_share_percent: 'GPU share',
  gpu_ms: 'GPU time',
  gpu_idle_percent: 'GPU idle',
  host_cpu_ms: 'Host CPU time',
  gpu_process_cpu_ms: "GPU process's CPU time",
};
/** Figures without a column of their own. A bound appears in its figure's cell, and the others only in the JSON report. */
const WITHOUT_COLUMN = /_(low|high)$|^(submit|assign|total)_max_ms$|^(planned_tasks|overloaded|generator_behind_ms)$/;

export const capitalized = (text: string): string => text.replace(/^./, (letter) => letter.toUpperCase());

export const headingOf = (title: string, simulated = false): string =>
  `${capitalized(title)}${simulated ? ' [simulated]' : ''}`;

export interface Caution {
  readonly text: string;
  readonly isFailure?: boolean;
}

/** Returns what a reader must know before using the figures. */
export const cautionsOf = ({ simulated, warnings = [], failures = [] }: Findings): Caution[] => [
  ...(simulated === undefined ? [] : [{ text: `Simulated: ${simulated}` }]),
  ...warnings.map((warning) => ({ text: `Warning: ${warning}` })),
  ...failures.map((failure) => ({ text: `FAILED: ${failure}`, isFailure: true })),
];

export const formatNumber = (value: number): string =>
  value.toLocaleString('en', value >= 100 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 3 });

/** Returns the size in milliseconds and the symbol of the unit that suits a duration. */
function timeUnitOf(ms: number): readonly [number, string] {
  const units = [
    [1000, 's'],
    [1, 'ms'],
    [1e-3, 'us'],
    [1e-6, 'ns'],
  ] as const;
  return units.find(([min]) => ms >= min) ?? [1, 'ms'];
}

/** Formats a duration with three significant digits, in a unit from nanoseconds to seconds. */
export function duration(ms: number): string {
  const [size, unit] = timeUnitOf(ms);
  return `${Number((ms / size).toPrecision(3))} ${unit}`;
}

/**
 * Formats a figure with its interval, as in "9.6 (8.9 to 10.4)". The last digit is in the place of the first digit of
 * the uncertainty, so that the text has no digit that the samples do not support. The bounds are rounded outwards.
 */
export function formatEstimate(key: string, { value, low, high }: Estimate): string {
  const isRatio = /^ratio|(ratio|speedup)$/.test(key);
  if (low === undefined || high === undefined)
    return isRatio && !key.endsWith('_ratio')
      ? `about ${Number(value.toPrecision(1)).toLocaleString('en')}`
      : formatFigure(key, value);
  const [size, unit] = key.endsWith('_ms') ? timeUnitOf(Math.min(high, 2 * value)) : [1, undefined];
  const placeOf = (number: number): number => Math.floor(Math.log10(number / size));
  // A slowdown is read against a threshold in percent.
  const lastPlace = key === 'time_ratio' ? -2 : Math.max(placeOf(value - low), placeOf(value) - 2);
  const rounded = (number: number, round: (steps: number) => number): string => {
    // A number keeps its first digit, even in a very wide interval.
    let place = Math.min(lastPlace, placeOf(number));
    // If the interval of a ratio excludes 1, so must its rounded bounds.
    if (isRatio && (low > 1 || high < 1)) place = Math.min(place, placeOf(Math.abs(number - 1)));
    const steps = round(Number((number / size / 10 ** place).toPrecision(12)));
    const decimals = Math.min(20, Math.max(0, -place));
    return (steps * 10 ** place).toLocaleString('en', {
      minimumFractionDigits: decimals,
      maximumFractionDigits: decimals,
    });
  };
  const bounds = `${rounded(low, Math.floor)} to ${rounded(high, Math.ceil)}`;
  return `${rounded(value, Math.round)}${unit ? ` ${unit}` : ''} (${bounds})`;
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

const columnTitle = (key: string): string =>
  TITLES[key] ?? (key.endsWith('_speedup') ? 'Speedup' : capitalized(wordsOf(key)));

/** Returns the columns of a result, each with one cell of text per row. Omits figures that no row has. */
export function columnsOf({ rows }: Result): { key: string; title: string; cells: string[] }[] {
  const keys = rows.flatMap(({ figures }) => Object.keys(figures));
  return [...new Set(keys)]
    .filter((key) => !WITHOUT_COLUMN.test(key) && rows.some(({ figures }) => figures[key] !== undefined))
    .map((key) => ({
      key,
      title: columnTitle(key.replace(/_ratio$/, '')),
      cells: rows.map(({ figures }) => {
        const estimate = estimateIn(figures, key);
        return estimate === undefined ? '' : formatEstimate(key, estimate);
      }),
    }));
}

/** Formats the parameters, except those that the title of a result already gives. */
export const paramsText = (params: Params): string =>
  Object.entries(params)
    .filter(([key]) => !['measure', 'circuit'].includes(key))
    .map(([key, value]) => `${wordsOf(key)} ${typeof value === 'number' ? formatFigure(key, value) : value}`)
    .join(', ');

export function machineText({ machine, node, isRemote }: Report): string {
  const facts = [machine.cpu, plural(machine.cores, 'core'), `${machine.memory_gb} GiB`, machine.platform];
  return `${isRemote ? 'Client only: ' : ''}${facts.join(', ')}, Node ${node}`;
}

/** Returns a line about the GPU, if the report has one. */
export const gpuTexts = ({ gpu }: Report): string[] => (gpu === undefined ? [] : [`GPU: ${paramsText(gpu)}`]);

export const titleOf = (report: Report): string =>
  [`zkraft bench ${report.bench}`, report.label].filter(Boolean).join(': ');

/** Returns a line with the beginning of each circuit's digests. */
export const circuitTexts = ({ circuits = [] }: Findings): string[] =>
  circuits.map(({ name, baseline, zkey_sha256: key, wasm_sha256: calculator, input_sha256: input }) => {
    const known = Object.entries({ key, calculator, input }).filter(([, digest]) => digest !== undefined);
    const digests = known.map(([file, digest]) => `${file} ${digest?.slice(0, 12)}`);
    return `SHA-256 for ${baseline ? 'the baseline' : name}: ${digests.join(', ')}`;
  });

export const dateText = ({ date }: Report): string =>
  date === undefined ? 'date not recorded' : `${date.slice(0, 10)} ${date.slice(11, 16)} UTC`;
