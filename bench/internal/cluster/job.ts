/**
 * The `job` measure: the rate of one large job on hosts with simulated proving, and what a row costs each part of the
 * network. docs/performance.md describes the method.
 */
import { plural } from '../../../src/common/index.ts';
import { loadConfig } from '../../../src/config/index.ts';
import { createLightProver } from '../../../src/launch/light-prover.ts';
import { PROJECTION_CONNECTION } from '../../../src/store/index.ts';
import { type BenchCluster, withCluster } from '../../cluster/launch.ts';
import { mainThreadCpuMs } from '../../cluster/usage.ts';
import { type BenchContext, failure, partOf } from '../../harness/benchmark.ts';
import { watchChildrenCpu } from '../../harness/external-process.ts';
import { usage } from '../../harness/flags.ts';
import { asSimulated, type Findings, formatNumber, type Result, type Row } from '../../harness/report.ts';
import { significant, sum } from '../../harness/statistics.ts';
import type { ClusterOptions } from '../options.ts';
import { ceilingsOf, eventsPerSecond, withBackendCpu } from './ceilings.ts';
import { settledLeader } from './control.ts';
import { checkResults, HOST, JOB_ROWS_MAX, prepareJob } from './simulated-job.ts';
import { Stability } from './stability.ts';

const DEFAULTS = { workers: [1, 8], tasks: 30_000 } as const;
const SHAPE = { depths: [], settings: { gateway: { rate_limit: {} } } };
const MAIN_THREAD = 'of which its main thread';
/** The parts whose process an election changes. */
const BY_ROLE = ['followers', 'leader', MAIN_THREAD];
const HOST_RATE = (1_000 * HOST.slots) / HOST.proofMs;
const SIMULATED = `Each slot returns a precomputed proof every ${HOST.proofMs} ms, without using a core.`;

/** CPU time by part of the network. */
type PartsMs = Record<string, number> & Record<'client' | 'leader' | typeof MAIN_THREAD, number>;

interface Step {
  readonly rate: Row;
  readonly cpu: Result;
  readonly ceilings: Result;
  /** Undefined if a ceiling is missing. */
  readonly lowest: Row | undefined;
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
  const { rate, lowest } = steps.at(-1) as Step;
  const rateOf = ({ figures }: Row): string => `${formatNumber(figures.rows_per_s ?? 0)} rows/s`;
  const params = { rows, slots: HOST.slots, proof_ms: HOST.proofMs };
  return asSimulated(SIMULATED, {
    answers: [
      { subject: `one job on ${rate.name}`, figure: rateOf(rate) },
      ...(lowest ? [{ subject: `lowest estimated ceiling (${lowest.name})`, figure: rateOf(lowest) }] : []),
    ],
    results: [
      { title: 'rate of one job', params, rows: steps.map(({ rate }) => rate) },
      ...(process.platform === 'linux' ? [...steps.map(({ cpu }) => cpu), ...steps.map((step) => step.ceilings)] : []),
    ],
    notes: [
      `Capacity is the share of what the hosts could prove, which is ${formatNumber(HOST_RATE)} rows/s each. An assignment is one chunk. WAL is per row.`,
      "A ceiling is the rate that a part's CPU time per row would allow if each of its threads had a core of its own. That of the event stream is the rate at which it delivered the job's events afterwards.",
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
    const gatewayThreadMs = (): number => mainThreadCpuMs(cluster.pidOf('gateway') ?? 0);
    const { cpuMs: projectionMs, result } = await withBackendCpu(cluster.database, PROJECTION_CONNECTION, async () => {
      const [before, gatewayBefore] = [cpuMsOf(cluster, leader), gatewayThreadMs()];
      const startedMs = performance.now();
      await submit().catch(({ stdout, stderr }) => {
        throw failure(`the job failed: ${stdout}${stderr}`);
      });
      const rate = (1_000 * rows) / (performance.now() - startedMs);
      const used = Object.entries(cpuMsOf(cluster, leader)).map(([part, ms]) => [part, ms - (before[part] ?? 0)]);
      return { rate, used: Object.fromEntries(used) as PartsMs, gatewayMs: gatewayThreadMs() - gatewayBefore };
    });
    const { rate, used, gatewayMs } = result;
    const figures = {
      rows_per_s: significant(rate),
      capacity_percent: significant((100 * rate) / (count * HOST_RATE)),
      items_per_assignment: significant(await hosts.call('itemsPerAssignment')),
      wal_bytes: Math.round(((await cluster.diskBytes()).wal - walBefore) / rows),
    };
    await stability.endStep(`one job on ${name}`, count);
    await checkResults(resultsFile, rows);
    const hadElection = stability.result.rows.some(({ figures }) => figures.elections !== 0);
    const cpu = Object.entries(used)
      .filter(([part]) => !(hadElection && BY_ROLE.includes(part)))
      .map(([part, ms]) => ({ name: part, figures: { cpu_ms: significant(ms / rows) } }));
    const { ceilings, lowest } = ceilingsOf({
      rows,
      leader: hadElection ? undefined : { allMs: used.leader, mainThreadMs: used[MAIN_THREAD] },
      verifierThreads: await verifierThreads(),
      projectionMs,
      gatewayMs,
      clientMs: used.client,
      eventsPerSecond: await eventsPerSecond(cluster.gatewayUrl, rows, signal),
    });
    const election = `An election interrupted the job on ${name}, so the figures of the leader and the followers are omitted. Repeat the run.`;
    return {
      rate: { name, figures },
      cpu: { title: `CPU time per row, ${name}`, params: { rows }, rows: cpu },
      ceilings: { title: `estimated ceilings, ${name}`, params: { rows }, rows: ceilings },
      lowest,
      warnings: [...stability.warnings, ...(hadElection ? [election] : [])],
    };
  } finally {
    await hosts.close();
  }
}

/** Returns the number of threads with which a coordinator on this host verifies proofs. */
async function verifierThreads(): Promise<number> {
  await using verifier = await createLightProver(loadConfig());
  return verifier.threads;
}

const clientCpuMs = watchChildrenCpu();

/** Returns the CPU time of each part so far. The client counts once it has exited. */
function cpuMsOf(cluster: BenchCluster, leader: string): PartsMs {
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
