import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import type { Figures, Report } from '../../bench/harness/report.ts';
import { reportHtml } from '../../bench/harness/report-html.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

/** Renders a report whose summary has a row for each of `figures`, without the JSON that the page embeds. */
function pageOf(figures: readonly Figures[], rest: Partial<Report> = {}): string {
  const rows = figures.map((each, i) => ({ name: `row ${i}`, baseline: i === 1, figures: each }));
  const other = { title: 'other table', params: {}, rows: [{ name: 'other row', figures: { runs: 3 } }] };
  return reportHtml({
    bench: 'worker',
    machine: { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' },
    node: '20.0.0',
    answers: [{ subject: 'one proof', figure: 'the answer' }],
    results: [{ title: 'summary', params: {}, rows }, other],
    notes: ['A note.'],
    ...rest,
  }).replace(/<details>.*/s, '');
}

const marksOf = (page: string): string[] =>
  [...page.matchAll(/class="([^"]+)" style="([^"]+)"/g)].map(([, kind, style]) => `${kind} ${style}`);

it('the cautions come first, then the answers with the command, the chart, the tables and the notes', () => {
  const page = pageOf([{ wall_ms: 1 }], { warnings: ['busy'], failures: ['wrong'], command: 'zkraft worker' });
  assert.match(
    page,
    /Warning: busy.*failure">FAILED: wrong.*the answer.*<code>zkraft worker<.*<figure>.*Other table.*CPU, 2 cores.*A note/s,
  );
});

it('the chart draws the first figure of the summary from zero, on a scale that includes the error bars', () => {
  const page = pageOf([{ wall_ms: 100, wall_ms_low: 80, wall_ms_high: 200, runs: 9 }, { wall_ms: 150 }, { runs: 1 }]);
  assert.deepEqual(marksOf(page), ['bar width:50.0%', 'interval left:40.0%;width:60.0%', 'bar baseline width:75.0%']);
  assert.match(page, /<h2>Time \(.*Summary\. .*95% confidence.*row 0<\/span><b>100 ms \(80 to 200\)<.*<\/figure>/s);
});

it('a very wide error bar is cut, and the chart says so', () => {
  const page = pageOf([{ wall_ms: 100, wall_ms_low: 3, wall_ms_high: 3_000 }]);
  assert.deepEqual(marksOf(page), ['bar width:33.3%', 'interval cut left:1.0%;width:99.0%']);
  assert.match(page, /continues beyond the chart.*100 ms \(3 to 3,000\)/s);
});

it('a chart without intervals mentions none, and a figure of zero has an empty bar', () => {
  const page = pageOf([{ wall_ms: 0 }]);
  assert.deepEqual(marksOf(page), ['bar width:0.0%']);
  assert.doesNotMatch(page, /confidence/);
});

it('the chart says that longer is better for a rate, and shorter for a time or a size', () => {
  const directionOf = (key: string) => /(\w+) is better/.exec(pageOf([{ [key]: 1 }]))?.[1];
  const keys = ['proofs_per_s', 'wall_ms', 'peak_rss_mb', 'core_hours_per_million', 'runs'];
  assert.deepEqual(keys.map(directionOf), ['longer', 'shorter', 'shorter', 'shorter', undefined]);
});

it('latencies are drawn against the rate, with the target, and without a percentile that is missing', () => {
  const rows = [
    { name: 'low', figures: { rate_per_s: 10, p50_ms: 100, p95_ms: 200 } },
    { name: 'high', figures: { rate_per_s: 20, p50_ms: 200, refused: 30 } },
  ];
  const page = pageOf([], { results: [{ title: 'latency', params: { target_p95_ms: 200 }, rows }] });
  const [low, high, p95, ...others] = [...page.matchAll(/<circle cx="(.+?)" cy="(.+?)"/g)].map(([, x, y]) => ({
    x: Number(x),
    y: Number(y),
  }));
  assert.ok(low && high && low.x < high.x && low.y > high.y);
  assert.deepEqual([p95, others], [{ x: low.x, y: high.y }, []]);
  assert.equal(Number(/class="target".*? y1="(.+?)"/.exec(page)?.[1]), high.y);
  assert.deepEqual(
    [...page.matchAll(/<text x="([\d.]+)"[^>]*>×/g)].map(([, x]) => Number(x)),
    [high.x],
  );
});

it('markup in any text of a report appears as text', () => {
  const text = '<script>';
  const page = pageOf([], {
    bench: text,
    command: text,
    answers: [{ subject: text, figure: text }],
    results: [{ title: text, params: { key: text }, rows: [{ name: text, figures: { [text]: 1 } }] }],
    warnings: [text],
    notes: [text],
  });
  assert.match(page, /&#60;script/);
  assert.doesNotMatch(page, /<script/);
});

it("the report uses the console's colours", () => {
  const colours = pageOf([]).match(/--[a-z-]+: #\w+;/g) ?? [];
  const sheet = readFileSync(join(PACKAGE_ROOT, 'src/console/console.css'), 'utf8');
  assert.ok(colours.length > 0);
  for (const colour of colours) assert.ok(sheet.includes(colour), colour);
});
