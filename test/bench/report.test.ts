import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { duration } from '../../bench/harness/report.ts';
import { type Report, reportHtml, reportLines } from '../../bench/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

const report: Report = {
  bench: 'prove',
  machine: { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' },
  node: '20.0.0',
  headline: { subject: 'one proof', figure: '300 ms' },
  results: [
    {
      title: 'one proof',
      params: { depth: 2, zkey_bytes: 4096 },
      rows: [
        { name: '<script>', figures: { wall_ms: 300, q1_ms: 1, cpu_ms: undefined, tasks_per_s: 1234.5 } },
        { name: 'other', baseline: true, figures: { wall_ms: 1_200, share_percent: 12.34, peak_rss_mb: 102 } },
      ],
    },
  ],
  notes: ['A note.'],
};

it('the text report aligns the figures, gives each its unit, and omits those that were not measured', () => {
  assert.deepEqual(reportLines(report), [
    'CPU, 2 cores, linux-x64, Node 20.0.0',
    '',
    'One proof (depth 2, zkey 4,096 B)',
    '            Median  Tasks/s  Share  Peak memory',
    '  <script>  300 ms    1,235',
    '  other      1.2 s           12.3%      102 MiB',
    '',
    'A note.',
    '',
    'One proof: 300 ms',
  ]);
});

it('the HTML report starts with the headline, shows markup as text, and draws bars in proportion', () => {
  const page = reportHtml(report);
  assert.doesNotMatch(page, /<script/);
  assert.match(page, /class="headline">300 ms<.*"bar" style="width:25\.0%.*"bar baseline" style="width:100\.0%/s);
});

it("the HTML report uses the console's colours", () => {
  const colours = reportHtml(report).match(/--[a-z-]+: #\w+;/g) ?? [];
  const sheet = readFileSync(join(PACKAGE_ROOT, 'src/console/console.css'), 'utf8');
  assert.ok(colours.length > 0);
  for (const colour of colours) assert.ok(sheet.includes(colour), colour);
});

it('every saved report has the current format', () => {
  const directory = join(PACKAGE_ROOT, 'bench/results');
  for (const file of readdirSync(directory)) {
    const saved: Report = JSON.parse(readFileSync(join(directory, file), 'utf8'));
    assert.match(reportHtml(saved), /class="bar"/, file);
    assert.doesNotMatch(reportLines(saved).join('\n'), /undefined|NaN/, file);
  }
});

it('duration() selects a unit from nanoseconds to seconds', () => {
  assert.deepEqual([0, 0.0000743219, 0.0123, 1, 951.2, 12_345].map(duration), [
    '0 ms',
    '74.3 ns',
    '12.3 us',
    '1 ms',
    '951 ms',
    '12.3 s',
  ]);
});
