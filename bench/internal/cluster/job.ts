/**
 * The `job` measure: the rate of one large job on hosts with simulated proving, and what a row costs each part of the
 * network. docs/performance.md describes the method.
 */
import { plural } from '../../../src/common/index.ts';
import { type BenchCluster, withCluster } from '../../cluster/launch.ts';
import { mainThreadCpuMs } from '../../cluster/usage.ts';
import { type BenchContext, failure, partOf } from '../../harness/benchmark.ts';
import { watchChildrenCpu } from '../../harness/external-process.ts';
import { usage } from '../../harness/flags.ts';
import { asSimulated, type Findings, formatNumber, type Result, type Row } from '../../harness/report.ts';
import { significant, sum } from '../../harness/statistics.ts';
import type { ClusterOptions } from '../options.ts';
import { settledLeader } from './control.ts';
import { checkResults, HOST, JOB_ROWS_MAX, prepareJob } from './simulated-job.ts';
import { Stability } from './stability.ts';

const DEFAULTS = { workers: [1, 8], tasks: 30_000 } as const;
const SHAPE = { depths: [], settings: { gateway: { rate_limit: {} } } };
const MAIN_THREAD = 'of which its main thread';
const HOST_RATE = (1_000 * HOST.slots) / HOST.proofMs;
const SIMULATED = `Each slot returns a precomputed proof every ${HOST.proofMs} ms, without using a core.`;

interface Step {
  readonly rate: Row;
  readonly cpu: Result;
  readonly mainThreadMs: number;
  readonly warnings: readonly string[];
}

export async function job(options: ClusterOptions, context: BenchContext): Promise<Findings> {
  const { workers = DEFAULTS.workers, tasks: rows = DEFAULTS.tasks } = options;
  if (rows > JOB_ROWS_MAX) throw usage('tasks', `must be at most ${JOB_ROWS_MAX} for the job measure`);
  const steps: Step[] = [];
  for (const [i, hosts] of workers.entries()) {
    const part = partOf(context, i, workers.length);
    steps.push(await withCluster(SHAPE, part, (cluster) => measure(cluster, hosts, rows, part)));
  }
  const { rate, mainThreadMs } = steps.at(-1) as Step;
  const ceiling = `With a core of its own, the leader's main thread would allow an estimated ${formatNumber(1_000 / mainThreadMs)} rows/s.`;
  const params = { rows, slots: HOST.slots, proof_ms: HOST.proofMs };
  return asSimulated(SIMULATED, {
    answers: [{ subject: `one job on ${rate.name}`, figure: `${formatNumber(rate.figures.rows_per_s ?? 0)} rows/s` }],
    results: [
      { title: 'rate of one job', params, rows: steps.map(({ rate }) => rate) },
      ...(process.platform === 'linux' ? steps.map(({ cpu }) => cpu) : []),
    ],
    notes: [
      `Capacity is the share of what the hosts could prove, which is ${formatNumber(HOST_RATE)} rows/s each. An assignment is one chunk. WAL is per row.`,
      ...(mainThreadMs > 0 ? [ceiling] : []),
    ],
    warnings: steps.flatMap(({ warnings }) => warnings),
  });
}

async function measure(cluster: BenchCluster, count: number, rows: number, context: BenchContext): Promise<Step> {
  const { signal, onProgress } = context;
  const name = plural(count, 'host');
  onProgress(0.1, 'importing the tree and registering the circuit');
  const { startHosts, warmUp, submit, resultsFile } = await prepareJob(cluster, rows, context);
  const hosts = await startHosts(Array.from({ length: count }, (_, i) => `host-${i + 1}`));
  try {
    await warmUp();
    const stability = new Stability(cluster, { connections: () => hosts.call('connections') }, signal);
    await stability.endStep(`starting ${name}`, count);
    const leader = await settledLeader(cluster, signal);
    onProgress(0.3, `running the job on ${name}`);
    const walBefore = (await cluster.diskBytes()).wal;
    const before = cpuMsOf(cluster, leader);
    const startedMs = performance.now();
    await submit().catch(({ stdout, stderr }) => {
      throw failure(`the job failed: ${stdout}${stderr}`);
    });
    const rate = (1_000 * rows) / (performance.now() - startedMs);
    const cpu = Object.entries(cpuMsOf(cluster, leader)).map(([part, ms]) => ({
      name: part,
      figures: { cpu_ms: significant((ms - (before[part] ?? 0)) / rows) },
    }));
    const figures = {
      rows_per_s: significant(rate),
      capacity_percent: significant((100 * rate) / (count * HOST_RATE)),
      items_per_assignment: significant(await hosts.call('itemsPerAssignment')),
      wal_bytes: Math.round(((await cluster.diskBytes()).wal - walBefore) / rows),
    };
    await stability.endStep(`one job on ${name}`, count);
    await checkResults(resultsFile, rows);
    return {
      rate: { name, figures },
      cpu: { title: `CPU time per row, ${name}`, params: { rows }, rows: cpu },
      mainThreadMs: cpu.find(({ name }) => name === MAIN_THREAD)?.figures.cpu_ms ?? 0,
      warnings: stability.warnings,
    };
  } finally {
    await hosts.close();
  }
}

const clientCpuMs = watchChildrenCpu();

/** Returns the CPU time of each part so far. The client counts once it has exited. */
function cpuMsOf(cluster: BenchCluster, leader: string): Record<string, number> {
  const used = cluster.usage();
  const of = (name: string): number => used.get(name)?.cpuMs ?? 0;
  const followers = cluster.processes.filter(({ kind, name }) => kind === 'coordinator' && name !== leader);
  const parts = {
    client: clientCpuMs() ?? 0,
    gateway: of('gateway'),
    postgres: of('postgres'),
    followers: sum(followers.map(({ name }) => of(name))),
    leader: of(leader),
  };
  const mainThread = mainThreadCpuMs(cluster.pidOf(leader) ?? 0);
  return { ...parts, [MAIN_THREAD]: mainThread, total: sum(Object.values(parts)) };
}
