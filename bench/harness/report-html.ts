/**
 * Renders any benchmark report as one HTML file that has bar charts and needs neither scripts nor other files.
 *
 * The charts follow from the report's JSON. A number is a measurement if its key, or a key above it, names a unit, as
 * `wall_ms` and `tasksPerSecond` do. An object with a `median` or `p50` is one measurement with a range. Measurements
 * with the same key share a chart. A list entry that has several of them gets a chart of its own.
 */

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
const CENTRE = /^(median|p50)\b/;
const STATISTIC = /^(min|p9\d|max)\b/;
const SKIPPED_KEYS = new Set(['machine', 'params', 'spread']);

const isObject = (value: unknown): value is Json => typeof value === 'object' && value !== null;
const wordsOf = (key: string): string =>
  key
    .replace(/([a-z\d])([A-Z])/g, '$1 $2')
    .replaceAll('_', ' ')
    .toLowerCase();
const format = (value: number): string => value.toLocaleString('en', { maximumSignificantDigits: 4 });

/** Returns the fields that identify a list entry: its first strings and its `params`, or else its first number. */
function identityOf(entry: Json): [string, unknown][] {
  const fields = Object.entries(entry);
  const strings = fields.filter(([, value]) => typeof value === 'string').slice(0, 2);
  if (strings.length === 0) return fields.filter(([, value]) => typeof value === 'number').slice(0, 1);
  return [...strings, ...Object.entries(isObject(entry.params) ? entry.params : {})];
}

function* measurementsOf(value: unknown, path: readonly Step[], metric?: string): Generator<Measurement> {
  if (typeof value === 'number' && metric !== undefined) yield { metric, path, value, range: '' };
  if (!isObject(value)) return;
  if (Array.isArray(value)) {
    for (const [i, entry] of value.entries()) {
      const identity = isObject(entry) ? identityOf(entry) : [];
      const words = identity.map(([key, item]) => (typeof item === 'string' ? item : `${wordsOf(key)} ${item}`));
      const rest = isObject(entry) ? { ...entry, [identity[0]?.[0] ?? '']: undefined } : entry;
      yield* measurementsOf(rest, [...path, { label: words.join(', ') || `#${i + 1}`, isEntry: true }], metric);
    }
    return;
  }
  const fields = Object.entries(value)
    .filter(([key]) => !SKIPPED_KEYS.has(key))
    .map(([key, item]) => [wordsOf(key), item] as const);
  const [centreKey, centre] = fields.find(([key]) => CENTRE.test(key)) ?? [];
  if (typeof centre === 'number') {
    const others = fields.filter(([key, item]) => STATISTIC.test(key) && typeof item === 'number');
    const range = others.map(([key, item]) => `${key.split(' ')[0]} ${format(item as number)}`).join(', ');
    yield { metric: `median ${metric ?? UNIT.exec(centreKey ?? '')?.[0] ?? ''}`, path, value: centre, range };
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
  const textOf = (path: readonly Step[]) => path.flatMap(({ label }) => (label === 'results' ? [] : label)).join(' / ');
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
    .flatMap(({ title, bars }) => bars.map((bar) => ({ ...bar, label: [...new Set([bar.label, title])].join(' / ') })));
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
th { width: 42%; font-weight: normal; text-align: left; overflow-wrap: anywhere; }
td:last-child { width: 6.5em; text-align: right; font-variant-numeric: tabular-nums; }
small { display: block; opacity: .7; }
.bar { height: 14px; min-width: 1px; background: #3b74d1; border-radius: 0 3px 3px 0; print-color-adjust: exact; }
.baseline { background: #949aa5; }`;

/** Turns the words of a key, such as `peak rss mb`, into a caption. */
const captionOf = (title: string): string =>
  title
    .replace(/\b(wall|cpu|load) (?=ms|us)/, '$1 time ')
    .replace(/\b(cpu|rss)\b/g, (name) => name.toUpperCase())
    .replace(/ (ms|us|mb)\b.*/, (unit) => ` (${unit.trim().replace('mb', 'MiB')})`)
    .replace(/^./, (letter) => letter.toUpperCase());

function figureOf({ title, bars }: Chart): string {
  const largest = Math.max(...bars.map(({ value }) => value)) || 1;
  const rows = bars.map(({ label, value, range }) => {
    const style = `class="bar${/snarkjs|rapidsnark|circomlibjs|baseline/.test(label) ? ' baseline' : ''}"`;
    const bar = `<div ${style} style="width:${((100 * value) / largest).toFixed(1)}%"></div>`;
    return `<tr><th scope="row">${html(label)}<small>${range}</small></th><td>${bar}</td><td>${format(value)}</td></tr>`;
  });
  return `<figure><figcaption>${html(captionOf(title))}</figcaption><table>\n${rows.join('\n')}\n</table></figure>`;
}

/** Returns the page for the benchmark `name`: the text report in `lines`, the charts, and the report's JSON. */
export function reportHtml(name: string, report: unknown, lines: readonly string[]): string {
  const charts = chartsOf(report);
  const sections = [...new Set(charts.map(({ section }) => section))].map((section) => {
    const figures = charts.filter((chart) => chart.section === section).map(figureOf);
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
