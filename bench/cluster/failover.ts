/**
 * `zkraft bench failover`: how long proving stops after the leader is frozen or silently partitioned.
 * docs/guides/bench.md describes the method.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { raftStates } from '../../src/dev/cluster/control.ts';
import type { ClusterBenchContext } from './throughput.ts';
import { type BenchCluster, RAFT_TIMEOUT_MS, withProvingCluster } from './launch.ts';
import { describeMachine, type Machine } from '../harness/machine.ts';
import { duration, table } from '../harness/report-text.ts';
import { type Spread, significant, spreadOf } from '../harness/statistics.ts';
import { PartitionProxy } from './partition.ts';

export { parseRuns } from '../options.ts';

const FAULTS = ['sigstop', 'partition'] as const;
type Fault = (typeof FAULTS)[number];

export interface FailoverReport {
  readonly bench: 'failover';
  readonly machine: Machine;
  readonly node: string;
  readonly election_timeout_ms: number;
  readonly runs: number;
  /** Time from a fault until the client has the proof of a task that it submitted right after the fault. */
  readonly recovery_ms: Readonly<Record<Fault, Spread>>;
}

const RUNS = 10;
const DEPTH = 4;
const LEAVES = [11n, 22n, 33n];
/** Pause between the tasks of the background load. */
const LOAD_PAUSE_MS = 100;
const WAIT_MS_MAX = 60_000;

/** Runs the benchmark. Rejects with `bench_failed`, `cancelled`, or an error of the gateway or cluster. */
export async function runFailoverBench(runs = RUNS, context: ClusterBenchContext): Promise<FailoverReport> {
  const { signal } = context;
  const proxy = new PartitionProxy();
  const main = { ...context.main, args: [...(await proxy.listen()), ...context.main.args] };
  const samples: Record<Fault, number[]> = { sigstop: [], partition: [] };
  const measure = async (cluster: BenchCluster): Promise<void> => {
    for (const { name, ports } of cluster.processes) for (const port of ports) proxy.owners.set(port, name);
    const client = createClient({ url: cluster.gatewayUrl });
    const prove = async (): Promise<void> => {
      const request = { leaves: LEAVES, leaf_index: 1, depth: DEPTH, fresh: true };
      const { task_id: taskId } = await client.submitMerkleTask(request, { signal });
      const { status } = await client.waitForTask(taskId, { signal, timeoutMs: WAIT_MS_MAX });
      if (status !== 'completed') throw new ZkraftError('bench_failed', `task ${taskId} ended as ${status}`);
    };
    for (let round = 0; round < runs * FAULTS.length; round += 1) {
      const fault = FAULTS[round % FAULTS.length] as Fault;
      context.onProgress?.(round / (runs * FAULTS.length), fault);
      const leader = await settledLeader(cluster);
      const inject = () => (fault === 'sigstop' ? freeze(cluster, leader) : proxy.isolate(leader));
      samples[fault].push(significant(await recoveryMs(prove, inject)));
    }
  };
  await withProvingCluster({ threads: 1, depths: [DEPTH] }, { ...context, main }, measure).finally(() => proxy.close());
  return {
    bench: 'failover',
    machine: describeMachine(),
    node: process.versions.node,
    election_timeout_ms: RAFT_TIMEOUT_MS,
    runs,
    recovery_ms: { sigstop: spreadOf(samples.sigstop), partition: spreadOf(samples.partition) },
  };
}

/** Injects a fault under load, and times one more task. `inject` returns a function that ends the fault. */
async function recoveryMs(prove: () => Promise<void>, inject: () => () => void): Promise<number> {
  await prove();
  let isLoading = true;
  const load = async (): Promise<void> => {
    while (isLoading) await Promise.all([prove(), sleep(LOAD_PAUSE_MS)]);
  };
  const timeRecovery = async (): Promise<number> => {
    // The random delay varies the phase of the heartbeats and of the task in progress.
    await sleep(RAFT_TIMEOUT_MS * (0.5 + Math.random() / 2));
    isLoading = false;
    const startedMs = performance.now();
    const endFault = inject();
    await prove().finally(endFault);
    return performance.now() - startedMs;
  };
  const [elapsedMs] = await Promise.all([timeRecovery(), load()]);
  return elapsedMs;
}

function freeze(cluster: BenchCluster, name: string): () => void {
  const pid = cluster.pidOf(name);
  if (pid === undefined) throw new ZkraftError('bench_failed', `${name} is not running`);
  process.kill(pid, 'SIGSTOP');
  return () => process.kill(pid, 'SIGCONT');
}

/** Waits until one coordinator leads and the others follow, and returns the leader's name. */
async function settledLeader({ processes }: BenchCluster): Promise<string> {
  const coordinators = processes.filter(({ kind }) => kind === 'coordinator');
  for (const endMs = performance.now() + WAIT_MS_MAX; performance.now() < endMs; await sleep(50)) {
    const states = await raftStates(coordinators.map(({ url }) => url));
    const leader = coordinators[states.indexOf('Leader')];
    if (leader && states.filter((state) => state !== 'Follower').length === 1) return leader.name;
  }
  throw new ZkraftError('bench_failed', `the coordinators did not agree on a leader within ${WAIT_MS_MAX} ms`);
}

export function failoverReportLines({
  machine,
  node,
  election_timeout_ms,
  runs,
  recovery_ms,
}: FailoverReport): string[] {
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}`,
    `Time from the leader's fault to the next proof; ${runs} faults of each kind; election timeout: ${duration(election_timeout_ms)}`,
    '',
    ...table([
      ['fault', 'fastest', 'median', 'slowest', 'in timeouts'],
      ...FAULTS.map((fault) => {
        const { min, median, max } = recovery_ms[fault];
        return [fault, duration(min), duration(median), duration(max), (median / election_timeout_ms).toFixed(2)];
      }),
    ]),
  ];
}
