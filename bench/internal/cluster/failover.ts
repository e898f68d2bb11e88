/**
 * The `failover` measure: how long proving stops after the leader is frozen or silently partitioned.
 * docs/performance.md describes the method.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../../src/client/index.ts';
import { ZkraftError } from '../../../src/common/index.ts';
import { type BenchCluster, RAFT_TIMEOUT_MS, withCluster } from '../../cluster/launch.ts';
import type { BenchContext } from '../../harness/benchmark.ts';
import { duration, type Findings } from '../../harness/report.ts';
import { type Sample, timingOf } from '../../harness/statistics.ts';
import type { ClusterOptions } from '../options.ts';
import { settledLeader } from './control.ts';
import { PartitionProxy } from './partition.ts';

const FAULTS = ['sigstop', 'partition'] as const;
type Fault = (typeof FAULTS)[number];

const FAULT_NAMES = { sigstop: 'leader frozen', partition: 'leader partitioned' } as const;
const RUNS = 10;
const DEPTH = 4;
const LEAVES = [11n, 22n, 33n];
/** Pause between the tasks of the background load. */
const LOAD_PAUSE_MS = 100;
const WAIT_MS_MAX = 60_000;

export async function failover({ runs = RUNS }: ClusterOptions, context: BenchContext): Promise<Findings> {
  const { signal } = context;
  const proxy = new PartitionProxy();
  const main = { ...context.main, args: [...(await proxy.listen()), ...context.main.args] };
  const samples: Record<Fault, Sample[]> = { sigstop: [], partition: [] };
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
      context.onProgress(round / (runs * FAULTS.length), `timing the recovery, ${FAULT_NAMES[fault]}`);
      const leader = await settledLeader(cluster, signal);
      const inject = () => (fault === 'sigstop' ? freeze(cluster, leader) : proxy.isolate(leader));
      samples[fault].push({ wallMs: await recoveryMs(prove, inject) });
    }
  };
  await withCluster({ workerThreads: 1, depths: [DEPTH] }, { ...context, main }, measure).finally(() => proxy.close());
  const rows = FAULTS.map((fault) => ({ name: FAULT_NAMES[fault], figures: timingOf(samples[fault]) }));
  const title = "time from the leader's fault to the next proof";
  return {
    answers: [{ subject: title, figure: duration(Math.max(...rows.map(({ figures }) => figures.wall_ms))) }],
    results: [{ title, params: { election_timeout_ms: RAFT_TIMEOUT_MS, runs }, rows }],
    notes: [],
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
