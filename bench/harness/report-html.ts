/**
 * Renders any benchmark report as one HTML file that has bar charts and needs neither scripts nor other files.
 *
 * The charts follow from the report's JSON. A number is a measurement if its key, or a key above it, names a unit, as
 * `wall_ms` and `tasksPerSecond` do. An object with a `median` or `p50` is one measurement with a range. Measurements
 * with the same key share a chart. A list entry that has several of them gets a chart of its own.
 */
import { duration } from './report-text.ts';

export interface Bar {
  readonly label: string;
  readonly value: number;
  /** The other statistics of a distribution, as text. */
  readonly range: string;
}

export interface Chart {
  readonly section: string;
  readonly title: string;
  readonly bars: readonly Bar[];
}

type Json = Readonly<Record<string, unknown>>;

/** A step of the path to a value. `isEntry` marks a list entry. */
interface Step {
  readonly label: string;
  readonly isEntry?: boolean;
}

interface Measurement extends Omit<Bar, 'label'> {
  readonly metric: string;
  readonly path: readonly Step[];
}

const UNIT = /\b(ms|us|ns|s|seconds?|mb|bytes|gas|share|percent)\b/;
const TIME_UNIT = /\b(ms|us|(?<!per )s)\b/;
const MS_PER_UNIT: Readonly<Record<string, number>> = { us: 1e-3, ms: 1, s: 1e3 };
const CENTRE = /^(median|p50)\b/;
const STATISTIC = /^(min|p9\d|max)\b/;
const BASELINE = /snarkjs|rapidsnark|circomlibjs|ffjavascript|wasmcurves|reference|baseline/;
const SKIPPED_KEYS = new Set(['machine', 'params', 'spread']);

const isObject = (value: unknown): value is Json => typeof value === 'object' && value !== null;
const wordsOf = (key: string): string =>
  key
    .replace(/([a-z\d])([A-Z])/g, '$1 $2')
    .replaceAll('_', ' ')
    .toLowerCase();
const formatNumber = (value: number): string => value.toLocaleString('en', { maximumSignificantDigits: 4 });

/** Formats a measurement of `metric`. A time gets the unit that suits its size. */
function format(metric: string, value: number): string {
  const unit = TIME_UNIT.exec(metric)?.[0];
  return unit === undefined ? formatNumber(value) : duration(value * (MS_PER_UNIT[unit] ?? 1));
}

/**
 * Returns the label of a list entry, and the entry's other fields. The label consists of the entry's first strings and
 * its `params`, or else its counts (as in `64 workers`), or else its first number.
 */
function identify(entry: Json): { label: string; rest: Json } {
  const fields = Object.entries(entry);
  const strings = fields.filter(([, value]) => typeof value === 'string').slice(0, 2);
  const numbers = fields.filter(([, value]) => typeof value === 'number');
  const counts = numbers.filter(([key]) => !UNIT.test(wordsOf(key)));
  if (strings.length === 0 && counts.length > 0) {
    return {
      label: counts.map(([key, n]) => `${Number(n).toLocaleString('en')} ${wordsOf(key)}`).join(', '),
      rest: entry,
    };
  }
  const params = Object.entries(isObject(entry.params) ? entry.params : {});
  const identity = strings.length > 0 ? [...strings, ...params] : numbers.slice(0, 1);
  const words = identity.map(([key, item]) => (typeof item === 'string' ? item : `${wordsOf(key)} ${item}`));
  return { label: words.join(', '), rest: { ...entry, [identity[0]?.[0] ?? '']: undefined } };
}

function* measurementsOf(value: unknown, path: readonly Step[], metric?: string): Generator<Measurement> {
  if (typeof value === 'number' && metric !== undefined) yield { metric, path, value, range: '' };
  if (!isObject(value)) return;
  if (Array.isArray(value)) {
    for (const [i, entry] of value.entries()) {
      const { label, rest } = isObject(entry) ? identify(entry) : { label: '', rest: entry };
      // If an array element has a label, name its bars after that label instead of the array's key.
      const parent = label === '' ? path : path.slice(0, -1);
      yield* measurementsOf(rest, [...parent, { label: label || `#${i + 1}`, isEntry: true }], metric);
    }
    return;
  }
  const fields = Object.entries(value)
    .filter(([key]) => !SKIPPED_KEYS.has(key))
    .map(([key, item]) => [wordsOf(key), item] as const);
  const [centreKey, centre] = fields.find(([key]) => CENTRE.test(key)) ?? [];
  if (typeof centre === 'number') {
    const name = `median ${metric ?? UNIT.exec(centreKey ?? '')?.[0] ?? ''}`;
    const others = fields.filter(([key, item]) => STATISTIC.test(key) && typeof item === 'number');
    const texts = others.map(([key, item]) => `${key.split(' ')[0]} ${format(name, item as number)}`);
    const isConstant = others.every(([, item]) => item === centre);
    yield { metric: name, path, value: centre, range: isConstant ? '' : texts.join(', ') };
  }
  for (const [key, item] of fields) {
    if (typeof centre === 'number' && (metric !== undefined || CENTRE.test(key) || STATISTIC.test(key))) continue;
    if (metric === undefined && UNIT.test(key)) yield* measurementsOf(item, path, key);
    else {
      const label = isObject(item) && typeof item.name === 'string' ? item.name : key;
      yield* measurementsOf(item, [...path, { label }], metric);
    }
  }
}

/**
 * Groups the measurements of a report into charts. Durations that have no counterpart share one chart. Other charts
 * of one bar are omitted, unless no chart would remain.
 */
export function chartsOf(report: unknown): Chart[] {
  const measurements = [...measurementsOf(report, [])];
  const textOf = (path: readonly Step[]) => path.map(({ label }) => label).join(' / ');
  const charts = new Map<string, Chart & { bars: Bar[] }>();
  for (const { metric, path, value, range } of measurements) {
    const countUnder = (length: number) =>
      measurements.filter((other) => other.metric === metric && other.path[length - 1] === path[length - 1]).length;
    let length = path.length;
    while (length > 0 && !(path[length - 1]?.isEntry && countUnder(length) > 1)) length -= 1;
    const section = textOf(path.slice(0, length));
    const chart = charts.get(`${section}\n${metric}`) ?? { section, title: metric, bars: [] };
    charts.set(`${section}\n${metric}`, chart);
    chart.bars.push({ label: textOf(path.slice(length)) || metric, value, range });
  }
  const durations = [...charts.values()]
    .filter(({ title, bars }) => bars.length === 1 && title.endsWith(' ms'))
    .flatMap(({ title, bars }) =>
      bars.map((bar) => ({ ...bar, label: [...new Set([bar.label, title])].join(' / ').slice(0, -3) })),
    );
  const all = [{ section: '', title: 'durations ms', bars: durations }, ...charts.values()];
  const comparisons = all.filter(({ bars }) => bars.length > 1);
  return comparisons.length > 0 ? comparisons : [...charts.values()];
}

const html = (text: string): string => text.replace(/[&<>"]/g, (character) => `&#${character.charCodeAt(0)};`);

const STYLE = `
:root { color-scheme: light dark; font: 15px/1.4 system-ui, sans-serif; }
body { max-width: 72rem; margin: 2rem auto; padding: 0 1rem; }
pre { overflow-x: auto; padding: 1rem; background: #8881; border-radius: 6px; font-size: 13px; }
section { display: grid; gap: 1rem; grid-template-columns: repeat(auto-fill, minmax(min(100%, 30rem), 1fr)); align-items: start; }
figure { margin: 0; padding: 1rem; border: 1px solid #8885; border-radius: 6px; break-inside: avoid; }
figcaption { font-weight: 600; margin-bottom: .5rem; }
table { width: 100%; table-layout: fixed; font-size: 13px; }
th { width: 48%; font-weight: normal; text-align: left; overflow-wrap: anywhere; }
td:last-child { width: 6em; text-align: right; font-variant-numeric: tabular-nums; }
small { display: block; opacity: .7; }
.bar { height: 14px; min-width: 1px; background: #3b74d1; border-radius: 0 3px 3px 0; print-color-adjust: exact; }
.baseline { background: #949aa5; }`;

/** Turns the words of a key, such as `peak rss mb`, into a caption. Times are shown with their own units. */
const captionOf = (title: string): string =>
  title
    .replace(/\b(latency|durations) ms\b/, '$1')
    .replace(TIME_UNIT, 'time')
    .replace(/^per s$/, 'operations per s')
    .replace(/\bper s$/, 'per second')
    .replace(/\b(cpu|rss)\b/g, (name) => name.toUpperCase())
    .replace(/ mb$/, ' (MiB)')
    .replace(/^./, (letter) => letter.toUpperCase());

function figureOf({ title, bars }: Chart): string {
  const largest = Math.max(...bars.map(({ value }) => value)) || 1;
  const rows = bars.map(({ label, value, range }) => {
    const style = `class="bar${BASELINE.test(label) ? ' baseline' : ''}"`;
    const bar = `<div ${style} style="width:${((100 * value) / largest).toFixed(1)}%"></div>`;
    return `<tr><th scope="row">${html(label)}<small>${range}</small></th><td>${bar}</td><td>${format(title, value)}</td></tr>`;
  });
  return `<figure><figcaption>${html(captionOf(title))}</figcaption><table>\n${rows.join('\n')}\n</table></figure>`;
}

/** Returns the page for the benchmark `name`: the text report in `lines`, the charts, and the report's JSON. */
export function reportHtml(name: string, report: unknown, lines: readonly string[]): string {
  const charts = chartsOf(report);
  const sections = [...new Set(['', ...charts.map(({ section }) => section)])].flatMap((section) => {
    const figures = charts.filter((chart) => chart.section === section).map(figureOf);
    if (figures.length === 0) return [];
    return `<h2>${html(section || 'Overview')}</h2>\n<section>\n${figures.join('\n')}\n</section>`;
  });
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="content-security-policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>zkraft bench ${html(name)}</title>
<style>${STYLE}</style>
</head>
<body>
<h1>zkraft bench ${html(name)}</h1>
<p>${html(lines[0] ?? '')}. The <a href="#text">text report</a> states the conditions of the measurements.</p>
${sections.join('\n')}
<h2 id="text">Text report</h2>
<pre>${html(lines.join('\n'))}</pre>
<details><summary>JSON report</summary><pre>${html(JSON.stringify(report, null, 2))}</pre></details>
</body>
</html>
`;
}
