/** Renders a report as one HTML file that needs neither scripts nor other files. */
import { capitalized, columnsOf, machineText, paramsText, type Report, type Result } from './report.ts';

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
.headline { color: var(--link); font-size: 2rem; font-weight: 650; letter-spacing: -0.02em; }
table { width: 100%; margin-top: 0.5rem; border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { padding: 0.5rem 0 0.5rem 1rem; text-align: right; white-space: nowrap; }
thead th { color: var(--muted); font-size: 0.75rem; font-weight: 500; }
tbody tr { border-top: 1px solid var(--line); }
tbody th { padding-left: 0; font-weight: 500; text-align: left; }
.chart { width: 100%; min-width: 5rem; }
.bar { height: 0.625rem; min-width: 2px; border-radius: 0.25rem; background: var(--busy-mark); print-color-adjust: exact; }
.baseline { background: var(--neutral-mark); }
pre { overflow-x: auto; }`;

const html = (text: string): string => text.replace(/[&<>"]/g, (character) => `&#${character.charCodeAt(0)};`);

/** Renders a result as a table. If there are several rows, bars compare the figures of the first column. */
function resultHtml(result: Result): string {
  const columns = columnsOf(result);
  const values = result.rows.map(({ figures }) => figures[columns[0]?.key ?? ''] ?? 0);
  const largest = Math.max(...values) || 1;
  const rows = result.rows.map(({ name, baseline }, i) => {
    const width = ((100 * (values[i] ?? 0)) / largest).toFixed(1);
    const bar =
      values.length > 1 ? `<div class="bar${baseline ? ' baseline' : ''}" style="width:${width}%"></div>` : '';
    const cells = columns.map(({ cells }) => `<td>${cells[i]}</td>`).join('');
    return `<tr><th scope="row">${html(name)}</th><td class="chart">${bar}</td>${cells}</tr>`;
  });
  return `<section>
<h2>${html(capitalized(result.title))}</h2>
<p>${html(paramsText(result.params))}</p>
<table>
<thead><tr><td colspan="2"></td>${columns.map(({ title }) => `<th scope="col">${html(title)}</th>`).join('')}</tr></thead>
<tbody>
${rows.join('\n')}
</tbody>
</table>
</section>`;
}

export function reportHtml(report: Report): string {
  const { bench, headline, results, notes } = report;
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
<header><h1>zkraft bench ${html(bench)}</h1><p>${html(machineText(report))}</p></header>
<section><h2>${html(capitalized(headline.subject))}</h2><p class="headline">${html(headline.figure)}</p></section>
${results.map(resultHtml).join('\n')}
<footer>${notes.map((note) => `<p>${html(note)}</p>`).join('\n')}</footer>
<details><summary>JSON report</summary><pre>${html(JSON.stringify(report, null, 2))}</pre></details>
</body>
</html>
`;
}
