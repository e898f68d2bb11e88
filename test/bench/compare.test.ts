/** Tests `zkraft bench compare`, on saved reports of each format and on altered copies of them. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { compareReports, readReport } from '../../bench/compare/index.ts';
import { parseFlags } from '../../bench/harness/flags.ts';
import { type Report, reportHtml, reportMarkdown } from '../../bench/index.ts';
import { OPTIONS } from '../../bench/options.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { callCli } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { assertConforms } from './report-schema.ts';

const dir = temporaryDirectory('bench-compare');
/** A report as 1.0.0-rc.5 wrote it. Never change this file. */
const VERSION_1 = join(PACKAGE_ROOT, 'test/bench/data/report-1.json');
/** Reports as earlier releases wrote them, the one of rc.3 on a slower machine. Never change these files. */
const saved = (name: string): string => join(PACKAGE_ROOT, 'test/bench/data', `${name}.json`);

const compare = (before: Report, after: Report, flags = {}): Report =>
  compareReports([before, after], ['old.json', 'new.json'], parseFlags(OPTIONS.compare, flags));
const answersOf = ({ answers }: Report) => Object.fromEntries(answers.map(({ subject, figure }) => [subject, figure]));

/** Returns the saved report with other rounds, whose times are 1% above and below these in turn. */
function timed(wallMs: number, cpuMs: number, replacements: Record<string, string> = {}): Report {
  let text = readFileSync(VERSION_1, 'utf8');
  for (const [from, to] of Object.entries(replacements)) text = text.replaceAll(from, to);
  const report = JSON.parse(text);
  const rounds = [1.01, 1 / 1.01, 1.01, 1 / 1.01].map((each) => ({ wall_ms: each * wallMs, cpu_ms: each * cpuMs }));
  Object.assign(report.results[1].rows[0], { rounds });
  return report;
}

function write(name: string, json: unknown): string {
  writeFileSync(join(dir, name), JSON.stringify(json));
  return join(dir, name);
}

describe('comparing reports', () => {
  it('the answer is the ratio of the selected time, with an interval that is wider than that of either run', () => {
    const [before, after] = [timed(100, 200), timed(150, 236)];
    assert.equal(
      answersOf(compare(before, after))['warm task of circuit'],
      '1.18 (1.14 to 1.22) times as slow, in CPU time',
    );
    const faster = answersOf(compare(after, before, { by: 'wall' }));
    assert.equal(faster['warm task of circuit'], '1.50 (1.46 to 1.54) times as fast, in elapsed time');
    assertConforms(compare(before, after, { 'fail-if-slower': '10' }));
  });

  it('a gate exits with 0 below its threshold, with 3 above it, and with 4 if the interval contains it', async () => {
    const paths = [write('old.json', timed(100, 200)), write('new.json', timed(100, 236))];
    const codes = [];
    for (const flags of ['25', '10', '18', '10 --by wall'])
      codes.push((await callCli(['bench', 'compare', ...paths, '--fail-if-slower', ...flags.split(' ')])).code);
    assert.deepEqual(codes, [0, 3, 4, 0]);
  });

  it('rows are matched across releases, kernels and names of the key file, and what differs is named', () => {
    const before = timed(100, 200);
    const [{ zkey_sha256: digest } = assert.fail()] = before.circuits ?? [];
    const renamed = {
      'of circuit': 'of claim v2',
      '"circuit": "circuit"': '"circuit": "claim v2"',
      '"name": "circuit"': '"name": "claim v2"',
    };
    const changes = {
      '1.0.0-rc.5': '1.1.0',
      '(fma2)': '(int2)',
      [digest]: '0'.repeat(64),
      '"constraints": 1900': '"constraints": 2090',
    };
    const after = timed(100, 200, { ...renamed, ...changes });
    const report = compare(before, { ...after, machine: { ...after.machine, cores: 64, other_load_percent: 90 } });
    const answers = answersOf(report);
    assert.match(answers['warm task of claim v2'] ?? '', /^1\.00 .*inconclusive/);
    assert.deepEqual([answers.constraints, answers['changed files']], ['1,900 to 2,090 (+10%)', 'key']);
    assert.match(answers.after ?? '', /zkraft 1\.1\.0/);
    for (const difference of [/machines differ.*64 cores/, /90% after/, /fma2.*int2/, /--baseline-zkey/])
      assert.ok(
        report.warnings?.some((warning) => difference.test(warning)),
        `${difference}`,
      );
  });

  it('a gate does not pass if the new run failed, or lacks a measure, a row or its time', async () => {
    const before = readReport(saved('rc4-worker'));
    const withoutRow = before.results.map((result, i) =>
      i === 0 ? { ...result, rows: result.rows.slice(1) } : result,
    );
    const withoutTime = before.results.map((result) => ({
      ...result,
      rows: result.rows.map((row, i) => (i === 0 ? { ...row, figures: {} } : row)),
    }));
    const partial = [before.results.slice(1), withoutRow, withoutTime].map((results) => ({ results }));
    const codes = [];
    for (const change of [{}, { failures: ['x'] }, ...partial]) {
      const paths = [saved('rc4-worker'), write('new.json', { ...before, ...change })];
      const { code, stdout } = await callCli([
        'bench',
        'compare',
        ...paths,
        '--fail-if-slower=900',
        '--by=wall',
        '--json',
      ]);
      codes.push(`${code} ${JSON.parse(stdout).gate.verdict}`);
    }
    assert.deepEqual(codes, ['0 passed', '1 undecided', ...partial.map(() => '4 undecided')]);
  });

  it('the tables of machines with other numbers of threads are matched', () => {
    const before = readReport(saved('rc4-worker'));
    const after = JSON.parse(JSON.stringify(before).replace('with 2 threads of', 'with 8 threads of'));
    assert.notDeepEqual(after, before);
    assert.equal(compare(before, after, { 'fail-if-slower': '900', by: 'wall' }).gate?.verdict, 'passed');
  });

  it('the saved reports of rc.3 and rc.4 are read, and a gate on their CPU time does not pass', () => {
    const verdictOf = (before: string, after: string, by: string) =>
      compare(readReport(saved(before)), readReport(saved(after)), { 'fail-if-slower': '5', by }).gate?.verdict;
    assert.equal(verdictOf('rc3-cluster', 'rc4-cluster', 'cpu'), 'undecided');
    assert.equal(verdictOf('rc3-cluster', 'rc4-cluster', 'wall'), 'passed');
    for (const name of ['worker', 'cluster']) assert.equal(verdictOf(`rc4-${name}`, `rc3-${name}`, 'wall'), 'failed');
    const mixed = compare(readReport(saved('rc4-circuits')), readReport(VERSION_1));
    assert.match(answersOf(mixed)['warm task of circuit'] ?? '', /as fast, in elapsed time/);
  });

  it('a file that is no report, is too old or too new, or has nothing in common is refused', async () => {
    const report = readReport(VERSION_1);
    for (const [path, message] of [
      [write('other.json', [1]), /not a benchmark report/],
      [write('damaged.json', { ...report, results: [{ title: 1 }] }), /not a benchmark report: \/results\/0/],
      [write('ancient.json', { bench: 'circuits', rows: [] }), /too old/],
      [write('future.json', { report_version: 2 }), /upgrade zkraft/],
      [saved('rc4-worker'), /no figure in common/],
      [join(dir, 'absent.json'), /absent\.json cannot be read/],
      [join(PACKAGE_ROOT, 'README.md'), /cannot be read as JSON/],
    ] as const) {
      const { code, stderr } = await callCli(['bench', 'compare', path, VERSION_1, '--fail-if-slower', '10']);
      assert.equal(code, 2, stderr);
      assert.match(stderr, message);
    }
  });

  it('a label stays text in Markdown and in HTML', () => {
    const label = '<img src=x> | [a](http://b) @c\n# www.d';
    const report = { ...readReport(VERSION_1), label };
    const [heading] = reportMarkdown(report).split('\n');
    assert.equal(heading, String.raw`### zkraft bench circuits: \<img src=x\> \| \[a\](http\://b) \@c \# www\.d`);
    for (const each of [report, compare(report, report)]) assert.ok(!reportHtml(each).includes('<img'));
  });
});
