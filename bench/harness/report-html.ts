/**
 * Renders a report as one HTML file that needs neither scripts nor other files. The first screen has the cautions, the
 * answers and a chart of the summary. If they do not fit, most answers follow the chart. The tables and the explanations
 * come last.
 */
import { hasLatencies, LATENCY_CHART_STYLE, latencyChartHtml } from './latency-chart.ts';
import {
  type Answer,
  type Caution,
  cautionsOf,
  circuitTexts,
  columnsOf,
  dateText,
  estimateIn,
  gpuTexts,
  headingOf,
  machineText,
  paramsText,
  type Report,
  type Result,
  titleOf,
} from './report.ts';
import { explanationsOf } from './terms.ts';

/** The colours and type of the console (src/console/console.css). */
const STYLE = `
:root {
  color-scheme: light dark;
  --page: #f7f7f9; --surface: #ffffff; --line: #e5e5ec; --text: #1b1b24; --muted: #626273; --link: #4338ca;
  --busy-mark: #6366f1; --neutral-mark: #9696a6;
  --warning-text: #80500a; --warning-fill: #fdf3dc; --bad-text: #ad1f2b; --bad-fill: #fdebec;
}
@media (prefers-color-scheme: dark) {
  :root {
    --page: #111116; --surface: #19191f; --line: #2b2b35; --text: #e9e9ef; --muted: #a0a0b0; --link: #a9b0fc;
    --busy-mark: #7f83f7; --neutral-mark: #7c7c8c;
    --warning-text: #f2c56b; --warning-fill: #332813; --bad-text: #fba1a5; --bad-fill: #3a1b1f;
  }
}
body {
  max-width: 74rem; margin: 1.5rem auto; padding: 0 1rem; background: var(--page); color: var(--text);
  font: 0.875rem / 1.5 Inter, system-ui, sans-serif; overflow-wrap: anywhere; print-color-adjust: exact;
}
body, .overview { display: grid; grid-template-columns: minmax(0, 1fr); gap: 1rem; }
.overview { grid-auto-flow: column; grid-auto-columns: minmax(0, 1fr); }
header { display: flex; flex-wrap: wrap; gap: 0 0.75rem; align-items: baseline; justify-content: space-between; }
h1, h2, p, dl, dd, figure { margin: 0; }
h1 { font-size: 1.375rem; font-weight: 600; letter-spacing: -0.01em; }
h2 { font-size: 0.9375rem; font-weight: 600; }
p, dt, summary { color: var(--muted); }
section, figure { padding: 1rem 1.25rem; border: 1px solid var(--line); border-radius: 0.625rem; background: var(--surface); }
.caution { padding: 0.5rem 1.25rem; border-radius: 0.625rem; background: var(--warning-fill); color: var(--warning-text); font-weight: 500; }
.failure { background: var(--bad-fill); color: var(--bad-text); }
dl div + div { margin-top: 0.4375rem; padding-top: 0.4375rem; border-top: 1px solid var(--line); }
dt { font-size: 0.8125rem; }
dd { font-size: 0.9375rem; font-weight: 600; line-height: 1.35; }
section:first-child dl div:first-child dd { color: var(--link); font-size: 1.375rem; letter-spacing: -0.02em; line-height: 1.25; }
code, pre { font: 0.8125rem / 1.5 ui-monospace, Menlo, Consolas, monospace; white-space: pre-wrap; }
code { display: block; margin-top: 0.25rem; padding: 0.375rem 0.625rem; border-radius: 0.375rem; background: var(--page); user-select: all; }
figure { display: flex; flex-direction: column; gap: 0.75rem; }
figure p { font-size: 0.8125rem; }
.row { display: grid; flex: 1; grid-template-columns: minmax(0, 1fr) auto; gap: 0.125rem 0.75rem; align-content: center; align-items: end; max-height: 5rem; }
.row b { font-weight: 600; font-variant-numeric: tabular-nums; }
.track { position: relative; grid-column: 1 / -1; height: 1.25rem; border-left: 1px solid var(--muted); }
.bar { height: 100%; min-width: 2px; border-radius: 0 0.25rem 0.25rem 0; background: var(--busy-mark); }
.baseline { background: var(--neutral-mark); }
.interval {
  position: absolute; top: 20%; height: 60%; box-sizing: border-box; border: solid var(--text); border-width: 0 2px;
  background: linear-gradient(var(--text), var(--text)) center / 100% 2px no-repeat;
}
.cut { border-right: 0; mask: linear-gradient(to left, transparent, black 3rem); }
section:has(table) { overflow-x: auto; }
table { width: 100%; margin-top: 0.5rem; border-collapse: collapse; font-variant-numeric: tabular-nums; overflow-wrap: normal; }
th, td { padding: 0.5rem 0 0.5rem 1rem; text-align: right; }
td { white-space: nowrap; }
thead th { color: var(--muted); font-size: 0.75rem; font-weight: 500; }
tbody tr { border-top: 1px solid var(--line); }
tbody th { padding-left: 0; font-weight: 500; text-align: left; }
footer { display: grid; gap: 0.25rem; }
@media screen and (max-width: 60rem) {
  thead { display: none; }
  tbody tr { display: grid; grid-template-columns: repeat(auto-fill, minmax(8.5rem, 1fr)); gap: 0.25rem 0.5rem; padding: 0.75rem 0; }
  th, td { padding: 0; text-align: left; white-space: normal; overflow-wrap: anywhere; }
  tbody th { grid-column: 1 / -1; font-weight: 600; }
  td::before { content: attr(data-title); display: block; color: var(--muted); font-size: 0.75rem; }
  td:empty { display: none; }
}
@media not all and (max-width: 44rem) {
  .overview:has(.further) { grid-template-rows: auto 1fr; align-items: start; }
  .overview:has(.further) figure { grid-area: 1 / 2 / 3; }
}
@media (max-width: 44rem) {
  body { margin: 0.625rem auto; padding: 0 0.625rem; font-size: 0.8125rem; line-height: 1.35; }
  body, .overview { grid-auto-flow: row; gap: 0.5rem; }
  h1, section:first-child dl div:first-child dd { font-size: 1.0625rem; }
  h2 { font-size: 0.875rem; }
  header p, figure p { font-size: 0.75rem; }
  section, figure, .caution { padding: 0.625rem 0.75rem; }
  dl div + div { margin-top: 0.25rem; padding-top: 0.25rem; }
  :is(dl div + div, .further div) :is(dt, dd) { display: inline; font-size: 0.8125rem; }
  :is(dl div + div, .further div) dt::after { content: ": "; }
  figure { gap: 0.3125rem; }
  .track { height: 0.75rem; }
}`;

/** A longer error bar is cut at this multiple of the longest bar, because it would leave the bars too short to compare. */
const SCALE_MAX = 3;
/** About how much fits on the first screen of a phone: the rows of the chart, and the text of all answers and rows. */
const PHONE_SCREEN = { rows: 8, characters: 1_010 };
/** The number of answers that precede the chart in a report that does not fit on that screen. */
const FIRST_ANSWERS = 4;

const html = (text: string): string => text.replace(/[&<>"]/g, (character) => `&#${character.charCodeAt(0)};`);

const cautionHtml = ({ text, isFailure }: Caution): string =>
  `<p class="caution${isFailure ? ' failure' : ''}">${html(text)}</p>`;

const answerHtml = ({ subject, figure, simulated }: Answer): string =>
  `<div><dt>${html(headingOf(subject, simulated))}</dt><dd>${html(figure)}</dd></div>`;

/** Says which bars are better, if the unit of the figure determines that. */
function directionOf(key: string): string {
  if (/(_per_s|speedup)$/.test(key)) return ' (longer is better)';
  return /_(ms|mb|kb|bytes|per_million)$/.test(key) ? ' (shorter is better)' : '';
}

/** Draws the first figure of each row that has it as a bar from zero, and its interval as an error bar. */
function barChartHtml(result: Result): string {
  const [column] = columnsOf(result);
  if (column === undefined) return '';
  const bars = result.rows.flatMap((row, i) => {
    const estimate = estimateIn(row.figures, column.key);
    return estimate === undefined ? [] : [{ ...row, ...estimate, text: column.cells[i] }];
  });
  const longest = Math.max(...bars.map(({ value }) => value));
  const highest = Math.max(...bars.map(({ value, high }) => high ?? value));
  const scale = Math.min(highest, SCALE_MAX * longest);
  const percent = (length: number): string => `${((100 * length) / (scale || 1)).toFixed(1)}%`;
  const intervalOf = (low: number, high: number): string => {
    const style = `left:${percent(low)};width:${percent(Math.min(high, scale) - low)}`;
    return `<div class="interval${high > scale ? ' cut' : ''}" style="${style}"></div>`;
  };
  const rows = bars.map(({ name, baseline, text, value, low, high }) => {
    const bar = `<div class="bar${baseline ? ' baseline' : ''}" style="width:${percent(value)}"></div>`;
    const interval = low === undefined || high === undefined ? '' : intervalOf(low, high);
    return `<div class="row"><span>${html(name)}</span><b>${text}</b><div class="track">${bar}${interval}</div></div>`;
  });
  const legend = [
    `${headingOf(result.title, result.simulated)}. Bars start at zero.`,
    ...(bars.some(({ high }) => high !== undefined) ? ['Lines show 95% confidence intervals.'] : []),
    ...(highest > scale ? ['A line that fades continues beyond the chart.'] : []),
  ];
  return `<figure>
<figcaption><h2>${html(column.title)}${directionOf(column.key)}</h2><p>${html(legend.join(' '))}</p></figcaption>
${rows.join('\n')}
</figure>`;
}

const chartHtml = (result: Result): string => (hasLatencies(result) ? latencyChartHtml : barChartHtml)(result);

/** Renders a result as a table. On a narrow screen, the cells of a row wrap, and each shows its column's title. */
function tableHtml(result: Result): string {
  const columns = columnsOf(result);
  const rows = result.rows.map(({ name }, i) => {
    const cells = columns.map(({ title, cells }) => `<td data-title="${html(title)}">${cells[i]}</td>`).join('');
    return `<tr><th scope="row">${html(name)}</th>${cells}</tr>`;
  });
  return `<section>
<h2>${html(headingOf(result.title, result.simulated))}</h2>
<p>${html(paramsText(result.params))}</p>
<table>
<thead><tr><td></td>${columns.map(({ title }) => `<th scope="col">${html(title)}</th>`).join('')}</tr></thead>
<tbody>
${rows.join('\n')}
</tbody>
</table>
</section>`;
}

function fitsPhoneScreen({ answers, results }: Report): boolean {
  const rowNames = results[0]?.rows.map(({ name }) => name) ?? [];
  const text = [...answers.map(({ subject, figure }) => subject + figure), ...rowNames].join('');
  return rowNames.length <= PHONE_SCREEN.rows && text.length <= PHONE_SCREEN.characters;
}

export function reportHtml(report: Report): string {
  const { answers, results, command } = report;
  const notes = [machineText(report), ...circuitTexts(report), ...gpuTexts(report), ...explanationsOf(report)];
  const first = fitsPhoneScreen(report) ? answers : answers.slice(0, FIRST_ANSWERS);
  const further = answers.slice(first.length);
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="content-security-policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>${html(titleOf(report))}</title>
<style>${STYLE}${LATENCY_CHART_STYLE}</style>
</head>
<body>
<header><h1>${html(titleOf(report))}</h1><p>${html(dateText(report))}</p></header>
${cautionsOf(report).map(cautionHtml).join('\n')}
<div class="overview">
<section><dl>
${first.map(answerHtml).join('\n')}
${command === undefined ? '' : `<div><dt>Recommended command</dt><dd><code>${html(command)}</code></dd></div>`}
</dl></section>
${results[0] === undefined ? '' : chartHtml(results[0])}
${further.length === 0 ? '' : `<section class="further"><dl>${further.map(answerHtml).join('\n')}</dl></section>`}
</div>
${results.map(tableHtml).join('\n')}
<footer>${notes.map((note) => `<p>${html(note)}</p>`).join('\n')}</footer>
<details><summary>JSON report</summary><pre>${html(JSON.stringify(report, null, 2))}</pre></details>
</body>
</html>
`;
}
