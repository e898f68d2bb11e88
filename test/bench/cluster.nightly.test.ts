/** Runs the measures of `npm run bench:internal -- cluster` at a small size. The tests check the reports, not the speed. */
import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import type { Report } from '../../bench/index.ts';
import { assertAbove, internalReport, rowsOf, valuesOf } from './reports.ts';

describe('the throughput measure', () => {
  let report: Report;
  before(async () => {
    report = await internalReport('cluster', '--seconds', '3', '--workers', '1,3');
  });

  it('the report has results for each --workers count and for a fixed submission rate', () => {
    const steps = rowsOf(report, /throughput and latency/);
    assert.match(
      steps.map(({ name }) => name).join('; '),
      /^maximum rate, 1 worker; maximum rate, 3 workers; \d+ tasks\/s offered$/,
    );
    assertAbove(steps, 'tasks_per_s', 0);
    for (const { figures } of steps) {
      const ms = (name: string): number => figures[`${name}_ms`] ?? Number.NaN;
      for (const name of ['submit', 'assign', 'total'])
        assert.ok(ms(`${name}_p50`) <= ms(`${name}_p99`) && ms(`${name}_p99`) <= ms(`${name}_max`), name);
      assert.ok(ms('total_p50') >= ms('assign_p50'), 'a task is assigned before it is proved');
    }
  });

  it('the report counts the election and the reconnections after the leader was killed', () => {
    const killed = rowsOf(report, /elections/).filter(({ name }) => name === 'leader killed');
    assert.deepEqual(valuesOf(killed, 'workers'), [3]);
    assertAbove(killed, 'elections', 0);
    assertAbove(killed, 'reconnections', 2);
    assertAbove(killed, 'longest_outage_ms', 0);
  });

  it('the report marks all its figures as simulated', () => {
    assert.match(report.simulated ?? '', /precomputed proofs/);
    assert.ok([...report.answers, ...report.results].every(({ simulated }) => simulated));
  });

  it('the report gives the CPU time per task and the memory use of each process', {
    skip: process.platform !== 'linux',
  }, () => {
    const processes = rowsOf(report, /CPU time.*offered/);
    const coordinators = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
    const names = ['clients', ...coordinators, 'gateway', 'postgres', 'workers'];
    assert.deepEqual(processes.map(({ name }) => name).sort(), names);
    assertAbove(processes, 'cpu_ms', 0);
    assertAbove(processes, 'rss_mb', 10);
  });

  it('task submissions receive only HTTP 202 or 503 during leader failover', () => {
    const killed = rowsOf(report, /leader killed/);
    assert.deepEqual(valuesOf(killed, 'failed'), [0]);
    assertAbove(killed, 'accepted', 0);
    assertAbove(killed, 'longest_gap_ms', 100);
  });
});

it('the job measure gives the simulated rate of each fleet, and the CPU time of each part', async () => {
  const report = await internalReport('cluster', '--measures', 'job', '--workers', '1,2', '--tasks', '1000');
  assert.ok([...report.answers, ...report.results].every(({ simulated }) => simulated));
  const fleets = rowsOf(report, /rate of one job/);
  assert.equal(fleets.map(({ name }) => name).join(), '1 host,2 hosts');
  for (const figure of ['rows_per_s', 'capacity_percent', 'items_per_assignment']) assertAbove(fleets, figure, 0);
  assertAbove(fleets, 'wal_bytes', 256);
  if (process.platform !== 'linux') return;
  const parts = rowsOf(report, /CPU time per row, 2 hosts/);
  assertAbove(parts, 'cpu_ms', 0);
  const [total = 0, mainThread = 0, leader = 0, ...others] = valuesOf(parts, 'cpu_ms').reverse();
  assert.ok(mainThread < leader);
  assert.match(report.notes.join(), /main thread would allow an estimated [\d,.]+ rows\/s/);
  assert.ok(Math.abs(others.reduce((sum, ms) => sum + ms, leader) / total - 1) < 0.001);
});

it('the failover measure injects faults that stop proving until an election, and the cluster recovers', async () => {
  const report = await internalReport('cluster', '--measures', 'failover', '--runs', '1');
  const faults = rowsOf(report, /leader's fault/);
  assert.equal(faults.length, 2);
  assertAbove(faults, 'min_ms', Number(report.results[0]?.params.election_timeout_ms) / 2);
});

it('the fairness measure gives the larger share to the owner with the larger weight', async () => {
  const flags = ['--runs', '1', '--tasks', '10000', '--seconds', '20', '--threads', '1'];
  const report = await internalReport('cluster', '--measures', 'fairness', ...flags);
  assertAbove(rowsOf(report, /single task/), 'wall_ms', 0);
  const shares = rowsOf(report, /shares/);
  assert.deepEqual(valuesOf(shares, 'weight'), [1, 3]);
  const [a = 0, b = 0] = valuesOf(shares, 'share_percent');
  assert.ok(a < b && Math.abs(a + b - 100) < 1, JSON.stringify(shares));
});

it("the isolation measure completes another owner's operations while the hostile owner reaches its bounds", async () => {
  const report = await internalReport('cluster', '--measures', 'isolation', '--runs', '1', '--seconds', '20');
  const operations = rowsOf(report, /another owner's operations/);
  assert.equal(operations.length, 4);
  assertAbove(operations, 'samples', 0);
  assertAbove(rowsOf(report, /memory/), 'peak_rss_mb', 10);
  const outcomes = rowsOf(report, /outcomes/).map(({ name }) => name);
  assert.deepEqual(
    outcomes.filter((name) => /^preparation: (?!20\d)|: (internal|5\d\d)$/.test(name)),
    [],
  );
});
