import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type TreesReport, treesReportLines } from '../../bench/trees/index.ts';
import { zkraft } from '../support/cli.ts';

describe('zkraft bench trees', () => {
  it('the report compares each timing with its baseline and gives disk and memory usage', async (t) => {
    const flags = ['--sizes', '4,10', '--depth', '10', '--runs', '1', '--batch', '8', '--threads', '1'];
    const run = await zkraft(['bench', 'trees', ...flags, '--json']);
    assert.equal(run.code, 0, run.stdout + run.stderr);
    const report: TreesReport = JSON.parse(run.stdout);
    for (const line of treesReportLines(report)) t.diagnostic(line);
    const [small, large] = report.sizes;
    assert.deepEqual([small?.leaves, large?.leaves, report.queue?.items], [16, 1_024, 8]);
    for (const [timing, baseline, samples] of [
      [large?.import, large?.local, 1],
      [large?.path, small?.path, 100],
      [large?.update, small?.update, 50],
      [large?.task, small?.task, 10],
      [report.queue?.singles, report.queue?.batch, 1],
    ] as const) {
      assert.ok(timing && baseline);
      assert.equal(timing.samples, samples);
      assert.equal(timing.ratio, Number((timing.wall_ms.median / baseline.wall_ms.median).toPrecision(5)));
    }
    for (const bytes of [large?.bytes_per_leaf, large?.bytes_per_update]) {
      assert.ok(bytes && bytes.tables >= 32 && bytes.wal >= 32, 'a random leaf occupies at least 32 bytes');
    }
    if (process.platform !== 'linux') return;
    const peaks = { ...report.peak_rss_mb, import: large?.import.peak_rss_mb ?? 0 };
    assert.deepEqual(Object.keys(peaks).sort(), [
      'coordinator-1',
      'coordinator-2',
      'coordinator-3',
      'gateway',
      'import',
      'worker-1',
    ]);
    for (const [name, mb] of Object.entries(peaks)) assert.ok(mb > 10, name);
  });

  for (const [flag, value] of [
    ['--sizes', '25'],
    ['--depth', '19'],
    ['--measures', 'warm'],
  ] as const) {
    it(`bench trees rejects ${flag} ${value} with exit code 2 and an error that names the flag`, async () => {
      const run = await zkraft(['bench', 'trees', flag, value, '--json']);
      assert.equal(run.code, 2);
      assert.ok(run.stdout.includes(flag), run.stdout);
    });
  }
});
