/** Renders a report as one HTML file that needs neither scripts nor other files. */

import {
  capitalized,
  cautionsOf,
  columnsOf,
  dateText,
  formatNumber,
  gpuTexts,
  type Headline,
  headingOf,
  machineText,
  paramsText,
  type Report,
  type Result,
  sharesOf,
} from './report.ts';
import { explanationsOf } from './terms.ts';

/** The colours and type of the console (src/console/console.css). */
const STYLE = `
:root {
  color-scheme: light dark;
  --page: #f7f7f9; --surface: #ffffff; --line: #e5e5ec; --text: #1b1b24; --muted: #626273;
  --link: #4338ca; --busy-mark: #6366f1; --neutral-mark: #9696a6;
}
@media (prefers-color-scheme: dark) {
  :root {
    --page: #111116; --surface: #19191f; --line: #2b2b35; --text: #e9e9ef; --muted: #a0a0b0;
    --link: #a9b0fc; --busy-mark: #7f83f7; --neutral-mark: #7c7c8c;
  }
}
body {
  display: grid; grid-template-columns: minmax(0, 1fr); gap: 1rem; max-width: 68rem; margin: 2rem auto; padding: 0 1rem;
  background: var(--page); color: var(--text); font: 0.875rem / 1.5 Inter, system-ui, sans-serif;
}
h1, h2, p { margin: 0; }
h1 { font-size: 1.375rem; font-weight: 600; letter-spacing: -0.01em; }
h2 { font-size: 0.9375rem; font-weight: 600; }
p, summary { color: var(--muted); }
section { padding: 1rem 1.25rem; overflow-x: auto; border: 1px solid var(--line); border-radius: 0.625rem; background: var(--surface); }
.headline { color: var(--link); font-size: 1.5rem; font-weight: 650; letter-spacing: -0.02em; }
table { width: 100%; margin-top: 0.5rem; border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { padding: 0.5rem 0 0.5rem 1rem; text-align: right; white-space: nowrap; }
thead th { color: var(--muted); font-size: 0.75rem; font-weight: 500; }
tbody tr { border-top: 1px solid var(--line); }
tbody th { padding-left: 0; font-weight: 500; text-align: left; }
.chart { width: 100%; min-width: 5rem; }
.bar { height: 0.625rem; min-width: 2px; border-radius: 0.25rem; background: var(--busy-mark); print-color-adjust: exact; }
.baseline { background: var(--neutral-mark); }
.headlines { display: flex; flex-wrap: wrap; gap: 1rem; }
.headlines section { flex: 1 1 auto; }
.headlines section + section .headline { color: var(--text); font-size: 1.125rem; line-height: 2.25rem; }
.caution { border-left: 0.25rem solid var(--text); font-weight: 500; }
.plot { margin: 2.5rem 1rem 3.25rem 2.75rem; }
svg { overflow: visible; fill: var(--muted); font-size: 0.75rem; }
svg line { stroke: var(--line); }
.series { color: var(--busy-mark); fill: currentColor; }
.series + .series { color: var(--text); }
.series + .series + .series { color: var(--neutral-mark); }
.series line { stroke: currentColor; stroke-width: 2; }
.series text { font-weight: 600; }
footer { display: grid; gap: 0.25rem; }
pre { margin: 0.75rem 0 0; overflow-x: auto; }
@media screen and (max-width: 60rem) {
  thead { display: none; }
  tbody tr { display: grid; grid-template-columns: repeat(auto-fill, minmax(5.5rem, 1fr)); gap: 0.25rem 0.5rem; padding: 0.75rem 0; }
  th, td { padding: 0; text-align: left; white-space: normal; }
  tbody th, .chart { grid-column: 1 / -1; overflow-wrap: anywhere; }
  td[data-title]::before { content: attr(data-title); display: block; color: var(--muted); font-size: 0.75rem; }
  td:empty { display: none; }
}`;

const html = (text: string): string => text.replace(/[&<>"]/g, (character) => `&#${character.charCodeAt(0)};`);

/** Plots the main figure against `axis`, with a line for each series. Percentages make it fit any width. */
function chartHtml(result: Result, axis: string): string {
  const { key = '', title = '' } = columnsOf(result)[0] ?? {};
  const points = result.rows.map(({ series = '', figures }) => ({
    series,
    x: figures[axis] ?? 0,
    y: figures[key] ?? 0,
  }));
  const xMax = Math.max(...points.map(({ x }) => x));
  const yMax = Math.max(...points.map(({ y }) => y)) || 1;
  const power = 10 ** Math.floor(Math.log10(yMax));
  const step = power * ([0.2, 0.5, 1].find((factor) => 5 * factor * power >= yMax) ?? 2);
  const steps = Math.ceil(yMax / step);
  const left = (x: number): string => `${((100 * x) / xMax).toFixed(1)}%`;
  const top = (y: number): string => `${(100 - (100 * y) / (steps * step)).toFixed(1)}%`;
  const label = (x: number, y: number, dx: number, dy: number, anchor: string, text: string): string =>
    `<text x="${left(x)}" y="${top(y)}" dx="${dx}" dy="${dy}" text-anchor="${anchor}">${html(text)}</text>`;
  const line = (x1: number, y1: number, x2: number, y2: number): string =>
    `<line x1="${left(x1)}" y1="${top(y1)}" x2="${left(x2)}" y2="${top(y2)}"/>`;
  const grid = Array.from({ length: steps + 1 }, (_, i) => i * step).map(
    (y) => line(0, y, xMax, y) + label(0, y, -8, 4, 'end', formatNumber(y)),
  );
  const ticks = [...new Set(points.map(({ x }) => x))].map((x) => label(x, 0, 0, 20, 'middle', `${x}`));
  const lines = [...new Set(points.map(({ series }) => series))].map((name) => {
    const own = points.filter(({ series }) => series === name);
    const marks = own.map(({ x, y }, i) => {
      const next = own[i + 1];
      const after = next
        ? line(x, y, next.x, next.y)
        : x > xMax / 2
          ? label(x, y, 4, -10, 'end', name)
          : label(x, y, 24, -2, 'start', name);
      return `<circle cx="${left(x)}" cy="${top(y)}" r="4"/>${after}`;
    });
    return `<g class="series">${marks.join('')}</g>`;
  });
  return `<div class="plot"><svg width="100%" height="240" role="img" aria-label="${html(`${title} against ${axis}`)}">
${label(0, steps * step, -44, -16, 'start', title)}${label(xMax / 2, 0, 0, 40, 'middle', capitalized(axis))}
${[...grid, ...ticks, ...lines].join('\n')}
</svg></div>`;
}

const headlineHtml = ({ subject, figure, simulated }: Headline): string =>
  `<section><h2>${html(headingOf(subject, simulated))}</h2><p class="headline">${html(figure)}</p></section>`;

/**
 * Renders a result as a table. If there are several rows, bars compare the figures of the first column. On a narrow
 * screen, the cells of a row wrap, and each shows its column's title.
 */
function resultHtml(result: Result): string {
  const columns = columnsOf(result);
  const shares = sharesOf(result);
  const rows = result.rows.map(({ name, baseline }, i) => {
    const width = (100 * (shares[i] ?? 0)).toFixed(1);
    const bar =
      shares.length > 1 ? `<div class="bar${baseline ? ' baseline' : ''}" style="width:${width}%"></div>` : '';
    const cells = columns.map(({ title, cells }) => `<td data-title="${html(title)}">${cells[i]}</td>`).join('');
    return `<tr><th scope="row">${html(name)}</th><td class="chart">${bar}</td>${cells}</tr>`;
  });
  return `<section>
<h2>${html(headingOf(result.title, result.simulated))}</h2>
<p>${html(paramsText(result.params))}</p>
${result.axis === undefined ? '' : chartHtml(result, result.axis)}
<table>
<thead><tr><td colspan="2"></td>${columns.map(({ title }) => `<th scope="col">${html(title)}</th>`).join('')}</tr></thead>
<tbody>
${rows.join('\n')}
</tbody>
</table>
</section>`;
}

export function reportHtml(report: Report): string {
  const { bench, headline, beside, results, command } = report;
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="content-security-policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>zkraft bench ${html(bench)}</title>
<style>${STYLE}</style>
</head>
<body>
<header><h1>zkraft bench ${html(bench)}</h1><p>${html(dateText(report))} · ${html(machineText(report))}</p></header>
${cautionsOf(report)
  .map((caution) => `<section class="caution">${html(caution)}</section>`)
  .join('\n')}
<div class="headlines">
${headlineHtml(headline)}
${beside === undefined ? '' : headlineHtml(beside)}
${command === undefined ? '' : `<section><h2>Recommended command</h2><pre>${html(command)}</pre></section>`}
</div>
${results.map(resultHtml).join('\n')}
<footer>${[...gpuTexts(report), ...explanationsOf(report)].map((note) => `<p>${html(note)}</p>`).join('\n')}</footer>
<details><summary>JSON report</summary><pre>${html(JSON.stringify(report, null, 2))}</pre></details>
</body>
</html>
`;
}
