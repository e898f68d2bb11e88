/** Runs the benchmarks of the scheduler at a small size. The tests check the reports, not the speed. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type FairnessReport, fairnessReportLines } from '../../bench/cluster/fairness.ts';
import { zkraft } from '../support/cli.ts';

async function bench<Report>(...args: string[]): Promise<Report> {
  const run = await zkraft(['bench', ...args, '--runs', '1', '--json']);
  assert.equal(run.code, 0, run.stdout + run.stderr);
  return JSON.parse(run.stdout);
}

it('zkraft bench fairness gives the larger share to the owner with the larger weight', async (t) => {
  const report = await bench<FairnessReport>('fairness', '--tasks', '10000', '--seconds', '20', '--threads', '1');
  for (const line of fairnessReportLines(report)) t.diagnostic(line);
  assert.ok(report.idle_ms.median > 0 && report.behind_backlog_ms.median > 0 && report.chunk_ms > 0);
  const [a, b] = report.shares;
  assert.ok(a && b && a.weight < b.weight && a.share < b.share, JSON.stringify(report.shares));
  assert.ok(Math.abs(a.share + b.share - 1) < 0.01);
});
