import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { asSimulated, columnsOf, duration, type Result } from '../../bench/harness/report.ts';
import { geometricMean } from '../../bench/harness/statistics.ts';
import { type Report, reportHtml, reportLines } from '../../bench/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

const report: Report = {
  bench: 'circuits',
  date: '2001-02-03T04:05:06.000Z',
  machine: { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' },
  node: '20.0.0',
  answers: [{ subject: 'one proof', figure: '300 ms' }],
  results: [
    {
      title: 'one proof',
      params: { depth: 2, zkey_bytes: 4096 },
      rows: [
        {
          name: '<script>',
          figures: { wall_ms: 300, wall_ms_low: 271, wall_ms_high: 332, cpu_ms: undefined, tasks_per_s: 1234.5 },
        },
        { name: 'other', baseline: true, figures: { wall_ms: 1_200, share_percent: 12.34, peak_rss_mb: 102 } },
      ],
    },
  ],
  notes: ['A note.'],
};

it('the text begins with the answer, and has only the first table unless the details are requested', () => {
  const whole = { ...report, results: [...report.results, { title: 'another table', params: {}, rows: [] }] };
  assert.deepEqual(reportLines(whole), [
    'One proof: 300 ms',
    '',
    'One proof (depth 2, zkey 4 KiB)',
    '                           Time  Tasks/s  Share  Peak memory',
    '  <script>  300 ms (270 to 340)    1,235',
    '  other                   1.2 s           12.3%      102 MiB',
    '',
    'CPU, 2 cores, 8 GiB, linux-x64, Node 20.0.0',
    "In parentheses: confidence intervals of geometric means (Student's t), at 95% unless stated.",
    'Add --details for every table and its terms, or --html FILE for a report with a chart.',
  ]);
  assert.match(reportLines(whole, true).join('\n'), /Another table.*2001-02-03 04:05 UTC.*A note.\nPeak memory: /s);
});

const RESULTS = join(PACKAGE_ROOT, 'bench/results');
const SAVED = readdirSync(RESULTS, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.json'));
const readSaved = (file: string): Report => JSON.parse(readFileSync(join(RESULTS, file), 'utf8'));
/** Returns the text and the HTML of a report, without the JSON that the page embeds. */
const rendered = (of: Report): string[] => [
  reportLines(of, true).join('\n'),
  reportHtml(of).replace(/<details>.*/s, ''),
];

it('every saved report has the current format, and fits 100 columns without losing a figure', () => {
  const longName = { title: 'long', params: {}, rows: [{ name: 'a long name '.repeat(9), figures: { runs: 987 } }] };
  for (const file of SAVED) {
    const results = [...readSaved(file).results, longName];
    const [text = ''] = rendered({ ...readSaved(file), results });
    assert.doesNotMatch(text, /undefined|NaN|.{101}/, file);
    for (const cell of results.flatMap(columnsOf).flatMap(({ cells }) => cells)) assert.ok(text.includes(cell), cell);
  }
});

it('a report explains the terms that it uses, shows its warnings, and says if it has no date', () => {
  const rows = ['zkraft (fma2)', 'zkraft (rewritten)'].map((name) => ({
    name,
    figures: { runs: 1 },
  }));
  const results = [{ title: '', params: {}, rows }];
  for (const text of rendered({ ...report, results, date: undefined, warnings: ['Busy.'] })) {
    assert.match(text, /date not recorded.*fma2, int2: .*rewritten: /s);
    assert.match(text, /Warning: Busy/);
    assert.doesNotMatch(text, /Peak memory/);
  }
});

it('a simulated answer and table are marked, and a measured table of the same report is not', () => {
  const marked = asSimulated('No proving.', report);
  for (const text of rendered({ ...report, ...marked, results: [...marked.results, ...report.results] })) {
    assert.match(text, /Simulated: No proving/);
    assert.equal(text.match(/One proof(?! \[simulated\])/g)?.length, 1);
    assert.match(text, /One proof \[simulated\].*One proof \[simulated\]/s);
  }
});

it('no saved report is simulated, because the README and the guides quote them', () => {
  assert.deepEqual(
    SAVED.filter((file) => readSaved(file).simulated),
    [],
  );
});

/** Returns a figure of the baseline, such as snarkjs, divided by the same figure of a kernel tier. */
function baselineRatio({ rows }: Result, tier: string, figure: string): number {
  const theirs = rows.find((row) => row.baseline);
  const ours = rows.find((row) => row.name.endsWith(`(${tier})`));
  return Number(theirs?.figures[figure]) / Number(ours?.figures[figure]);
}

/** Returns the tables of one measure in the report of the README's chart. */
const charted = (measure: string): Result[] =>
  readSaved('circuits.json').results.filter(({ params }) => params.measure === measure);

it('the table of warm tasks in docs/performance.md agrees with the saved report', () => {
  const lines = readFileSync(join(PACKAGE_ROOT, 'docs/performance.md'), 'utf8').split('\n');
  assert.equal(charted('task').length, 3);
  for (const result of charted('task')) {
    const row = lines.find((line) => line.startsWith(`| \`${result.params.circuit}\` |`));
    const cell = `| ${Math.round(baselineRatio(result, 'fma2', 'wall_ms'))} (`;
    assert.ok(row?.includes(cell), `the row of ${result.params.circuit} must have ${cell}`);
  }
});

it("the README's figures and its comparison with rapidsnark agree with the saved reports", () => {
  const readme = readFileSync(join(PACKAGE_ROOT, 'README.md'), 'utf8').replaceAll('\n', ' ');
  const ratios = (measure: string, tier: string, figure = 'wall_ms') =>
    charted(measure).map((result) => baselineRatio(result, tier, figure));
  const [wasm, native] = ['fma2', 'avx2'].map((tier) => Math.floor(geometricMean(ratios('task', tier))));
  const claim = `**about ${wasm} times as fast as snarkjs 0.7.6**, or ${native} times with the optional native addon`;
  assert.ok(readme.includes(claim), `the README must say: ${claim}`);
  // The first row has random leaves with the default settings.
  const coreHours = Math.round(Number(readSaved('worker.json').results[0]?.rows[0]?.figures.core_hours_per_million));
  assert.ok(readme.includes(` ${coreHours} core-hours`), `the README must say: ${coreHours} core-hours`);
  const leads = ratios('wtns', 'fma2').map((ratio) => Math.round(1 / ratio));
  assert.deepEqual(leads, [3, 3, 1], 'the README says how much faster rapidsnark is');
  assert.ok(
    Math.max(...ratios('wtns', 'fma2', 'peak_rss_mb')) < 1,
    'the README says where rapidsnark needs less memory',
  );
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
