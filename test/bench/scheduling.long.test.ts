/** Runs the benchmarks of the scheduler at a small size. The tests check the reports, not the speed. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type FairnessReport, fairnessReportLines } from '../../bench/fairness/index.ts';
import { type SchedulerReport, schedulerReportLines } from '../../bench/scheduler/index.ts';
import { zkraft } from '../support/cli.ts';

async function bench<Report>(...args: string[]): Promise<Report> {
  const run = await zkraft(['bench', ...args, '--runs', '1', '--json']);
  assert.equal(run.code, 0, run.stdout + run.stderr);
  return JSON.parse(run.stdout);
}

it('zkraft bench scheduler times a decision for each load and network size', async (t) => {
  const report = await bench<SchedulerReport>('scheduler');
  for (const line of schedulerReportLines(report)) t.diagnostic(line);
  assert.deepEqual(
    report.loads.map(({ load }) => load),
    ['saturated', 'half idle'],
  );
  for (const { sizes, ratio } of report.loads) {
    const [small = 0, large = 0] = sizes.map(({ decision_us }) => decision_us);
    assert.ok(small > 0 && Math.abs((ratio * small) / large - 1) < 0.02, `${small}, ${large}: ${ratio}`);
  }
});

it('zkraft bench fairness gives the larger share to the owner with the larger weight', async (t) => {
  const report = await bench<FairnessReport>('fairness', '--tasks', '10000', '--seconds', '20', '--threads', '1');
  for (const line of fairnessReportLines(report)) t.diagnostic(line);
  assert.ok(report.idle_ms.median > 0 && report.behind_backlog_ms.median > 0 && report.chunk_ms > 0);
  const [a, b] = report.shares;
  assert.ok(a && b && a.weight < b.weight && a.share < b.share, JSON.stringify(report.shares));
  assert.ok(Math.abs(a.share + b.share - 1) < 0.01);
});
