/** The report of every benchmark, which is also the JSON output, and the formatting that its two renderers share. */

export type Params = Readonly<Record<string, string | number>>;

/**
 * Measured values. The end of a key gives the unit: `_ms`, `_mb` (MiB), `_bytes`, `_percent` or `_per_s`. Any other key
 * is a count or a ratio. A value that was not measured is undefined.
 */
export type Figures = Readonly<Record<string, number | undefined>>;

export interface Row {
  readonly name: string;
  /** True if the row is what zkraft is compared with. */
  readonly baseline?: boolean;
  /** The first figure is the main one, which the HTML report draws as a bar. */
  readonly figures: Figures;
}

/** One table of a report. */
export interface Result {
  /** What was measured, as a noun phrase. */
  readonly title: string;
  readonly params: Params;
  readonly rows: readonly Row[];
}

/** What a benchmark returns. */
export interface Findings {
  /** Node version of the measured processes, if it can differ from that of the CLI. */
  readonly node?: string;
  /** The main result, such as "395 tasks/s", and a phrase that says what it measures. */
  readonly headline: { readonly figure: string; readonly subject: string };
  readonly results: readonly Result[];
  /** Conditions that a reader needs to interpret the results. */
  readonly notes: readonly string[];
}

export interface Report extends Findings {
  readonly bench: string;
  /** The hardware. Host and user names are deliberately omitted. */
  readonly machine: {
    readonly cpu: string;
    readonly cores: number;
    readonly memory_gb: number;
    readonly platform: string;
  };
  readonly node: string;
}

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
};
/** Figures that only the JSON report contains, so that a table fits on a terminal. */
const DETAILS = /^(q[13]|(submit|assign|total)_max)_ms$/;

export const capitalized = (text: string): string => text.replace(/^./, (letter) => letter.toUpperCase());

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
  const unit = { mb: ' MiB', bytes: ' B', percent: '%' }[key.slice(key.lastIndexOf('_') + 1)] ?? '';
  return `${formatNumber(value)}${unit}`;
}

const wordsOf = (key: string): string =>
  key
    .replace(/_(ms|mb|bytes|percent)$/, '')
    .replace(/_per_s$/, '/s')
    .replaceAll('_', ' ');

/** Returns the columns of a result, each with one cell of text per row. Omits figures that no row has. */
export function columnsOf({ rows }: Result): { key: string; title: string; cells: string[] }[] {
  const keys = rows.flatMap(({ figures }) => Object.keys(figures).filter((key) => figures[key] !== undefined));
  return [...new Set(keys)]
    .filter((key) => !DETAILS.test(key))
    .map((key) => ({
      key,
      title: TITLES[key] ?? capitalized(wordsOf(key)),
      cells: rows.map(({ figures }) => (figures[key] === undefined ? '' : formatFigure(key, figures[key]))),
    }));
}

export const paramsText = (params: Params): string =>
  Object.entries(params)
    .map(([key, value]) => `${wordsOf(key)} ${typeof value === 'number' ? formatFigure(key, value) : value}`)
    .join(', ');

export const machineText = ({ machine, node }: Report): string =>
  `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}`;
