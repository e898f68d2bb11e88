import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import type { ClusterReport } from '../../bench/cluster/throughput.ts';
import { zkraft } from '../support/cli.ts';

describe('zkraft bench cluster', () => {
  const dir = mkdtempSync(join(tmpdir(), 'zkraft-bench-cluster-test-'));
  after(() => rmSync(dir, { recursive: true, force: true }));
  let report: ClusterReport;
  let code: number | null;

  before(async () => {
    const out = join(dir, 'report.json');
    const flags = ['--seconds', '3', '--workers', '1,3', '--history', '2000', '--tasks', '200', '--out', out];
    const run = await zkraft(['bench', 'cluster', ...flags, '--json']);
    code = run.code;
    assert.equal(code, 0, run.stdout);
    report = JSON.parse(readFileSync(out, 'utf8'));
    assert.deepEqual(run.json(), report);
  });

  it('the report has results for each --workers count, for a fixed submission rate, and for --history and --tasks', () => {
    const { by_workers, at_rate, by_history, long_run } = report;
    assert.deepEqual(
      by_workers.map(({ workers }) => workers),
      [1, 3],
    );
    for (const { tasksPerSecond, submitMs, assignMs, totalMs } of [...by_workers, at_rate, ...by_history]) {
      assert.ok(tasksPerSecond > 0);
      for (const { p50, p99, max } of [submitMs, assignMs, totalMs]) assert.ok(p50 >= 0 && p99 >= p50 && max >= p99);
      assert.ok(totalMs.p50 >= assignMs.p50, 'a task is assigned before it is proved');
    }
    assert.deepEqual(
      by_history.map(({ historyRows }) => historyRows),
      [2_000],
    );
    assert.equal(long_run.at(-1)?.tasks, 200);
  });

  it('the report gives the CPU time per task and the memory use of each process', {
    skip: process.platform !== 'linux',
  }, () => {
    const { processes } = report.at_rate;
    const coordinators = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
    const names = ['clients', ...coordinators, 'gateway', 'postgres', 'workers'];
    assert.deepEqual(processes.map(({ name }) => name).sort(), names);
    for (const { name, cpuUsPerTask, rssMb } of processes) assert.ok(cpuUsPerTask > 0 && rssMb > 10, name);
  });

  it('task submissions receive only HTTP 202 or 503 during leader failover', () => {
    const { responses, longestGapMs } = report.failover;
    assert.deepEqual(
      Object.keys(responses).filter((status) => status !== '202' && status !== '503'),
      [],
    );
    assert.ok((responses['202'] ?? 0) > 0 && longestGapMs > 100, `${longestGapMs} ms without a leader`);
  });

  it('bench cluster rejects --workers 0 with exit code 2 and an error that names the flag', async () => {
    const run = await zkraft(['bench', 'cluster', '--workers', '0', '--json']);
    assert.equal(run.code, 2);
    assert.match(run.stdout, /--workers 0/);
  });
});
