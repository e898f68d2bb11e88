import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type FailoverReport, failoverReportLines } from '../../bench/cluster/failover.ts';
import { zkraft } from '../support/cli.ts';

it('zkraft bench failover injects faults that stop proving until an election, and the cluster recovers', async (t) => {
  const run = await zkraft(['bench', 'failover', '--runs', '1', '--json']);
  assert.equal(run.code, 0, run.stdout + run.stderr);
  const report: FailoverReport = JSON.parse(run.stdout);
  for (const line of failoverReportLines(report)) t.diagnostic(line);
  for (const { min } of Object.values(report.recovery_ms)) assert.ok(min > report.election_timeout_ms / 2);
});
