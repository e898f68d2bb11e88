/** Tests the HTML report with the saved results of real benchmark runs. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { chartsOf, reportHtml } from '../../bench/harness/report-html.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

const RESULTS = join(PACKAGE_ROOT, 'bench/results');
const saved = (file: string) => JSON.parse(readFileSync(join(RESULTS, file), 'utf8'));

test('every saved report has a chart, and the bars of a chart have distinct names', () => {
  const files = readdirSync(RESULTS).filter((file) => file.endsWith('.json'));
  assert.ok(files.length > 0);
  for (const file of files) {
    const charts = chartsOf(saved(file));
    assert.ok(charts.length > 0, file);
    for (const { bars } of charts) {
      const names = new Set(bars.map(({ label }) => label).filter((label) => !label.includes('#')));
      assert.equal(names.size, bars.length, file);
    }
  }
});

test('a comparison with the baseline charts the median times under the names of both sides', () => {
  const report = saved('prove-20.json');
  const { ours, baseline } = report.results[0];
  assert.deepEqual(chartsOf(report)[0], {
    section: 'prove, depth 20, threads 2',
    title: 'wall ms',
    bars: [ours, baseline].map(({ name, wall_ms }) => ({ label: name, value: wall_ms, range: '' })),
  });
});

test('list entries with one measurement each share a chart, and a distribution is one bar', () => {
  const steps = [1, 8].map((historyRows) => ({ workers: 64, historyRows, totalMs: { p50: historyRows, p99: 1_500 } }));
  const bars = [1, 8].map((value) => ({ label: `64 workers, ${value} history rows`, value, range: 'p99 1.5 s' }));
  assert.deepEqual(chartsOf({ steps }), [{ section: '', title: 'median total ms', bars }]);
});

test('durations with different names are compared in one chart', () => {
  const [chart] = chartsOf({ runs: 3, idle_ms: { median: 2 }, bound_ms: 5 });
  assert.deepEqual(
    chart?.bars.map(({ label, value }) => `${label} ${value}`),
    ['median idle 2', 'bound 5'],
  );
});

test('markup in a report is shown as text, and bars are proportional to their values', () => {
  const name = '<script>';
  const page = reportHtml(name, { results: [{ name, a: { name, wall_ms: 1 }, b: { wall_ms: 4 } }] }, [name]);
  assert.doesNotMatch(page, /<script/);
  assert.match(page, /width:25\.0%[\s\S]*width:100\.0%/);
});
