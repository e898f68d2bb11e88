/**
 * `zkraft bench raft`: commit throughput, latency and failover time of a key-value store on three local processes.
 *
 * The nodes use mutual TLS, a write is acknowledged once a majority has stored it on disk, and all nodes must end with
 * the same state. No other Raft implementation is measured for comparison.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../src/common/index.ts';
import { describeMachine } from '../harness/machine.ts';
import { parseRuns } from '../options.ts';
import { BenchCluster, type NodeProcess, retry } from './cluster.ts';
import { gaps, type LoadFigures, type RaftReport } from './report.ts';

export { raftReportLines } from './report.ts';

export interface RaftBenchOptions {
  /** Number of leader kills, and of leadership transfers, for each election timeout in `TIMEOUTS_MS`. */
  readonly rounds: number;
  /** Duration of each throughput measurement, excluding the warm-up. Default: 10,000 ms. */
  readonly loadMs?: number;
  readonly warmUpMs?: number;
  readonly signal?: AbortSignal;
  readonly onProgress?: (fraction: number, stage: string) => void;
}

export const COMMAND_BYTES = 256;
const WARM_UP_MS = 3_000;
const LOAD_MS = 10_000;
const TIMEOUTS_MS = [1_000, 250] as const;

/** Default for `RaftBenchOptions.rounds`. This many rounds give several samples above the 90th percentile. */
const ROUNDS = 50;

/** Parses `--runs`. Throws `usage` for an invalid value. */
export const parseRounds = (runs: string | undefined): number => parseRuns(runs) ?? ROUNDS;

export async function runRaftBench(options: RaftBenchOptions): Promise<RaftReport> {
  const { rounds, loadMs = LOAD_MS, warmUpMs = WARM_UP_MS, onProgress } = options;
  const steps = 1 + TIMEOUTS_MS.length * 2 * rounds;
  let done = 0;
  const step = (stage: string): void => {
    if (options.signal?.aborted) throw new ZkraftError('cancelled', 'the benchmark was cancelled');
    onProgress?.(done / steps, stage);
    done += 1;
  };
  const timeouts: RaftReport['timeouts'][number][] = [];
  let loads: Loads | undefined;
  for (const timeoutMs of TIMEOUTS_MS) {
    const cluster = new BenchCluster(timeoutMs);
    try {
      await cluster.start();
      if (loads === undefined) {
        step('measuring commit throughput');
        loads = await measureLoads(await cluster.leader(), warmUpMs, loadMs);
      }
      await writing(cluster, true);
      const transfers: number[] = [];
      for (let round = 0; round < rounds; round += 1) {
        step(`leadership transfers with a ${timeoutMs} ms election timeout`);
        transfers.push(await transferGap(cluster));
      }
      const failovers: number[] = [];
      for (let round = 0; round < rounds; round += 1) {
        step(`failovers with a ${timeoutMs} ms election timeout`);
        failovers.push(await failoverMs(cluster, timeoutMs));
      }
      await writing(cluster, false);
      await waitForConvergence(cluster);
      timeouts.push({ election_timeout_ms: timeoutMs, failover: gaps(failovers), transfer: gaps(transfers) });
    } finally {
      await cluster.close();
    }
  }
  if (loads === undefined)
    throw new ZkraftError('bench_failed', 'the Raft benchmark did not measure commit throughput');
  return {
    bench: 'raft',
    machine: describeMachine(),
    node: process.versions.node,
    command_bytes: COMMAND_BYTES,
    ...loads,
    timeouts,
  };
}

type Loads = Pick<RaftReport, 'sequential' | 'proposers_256'>;

async function measureLoads(leader: NodeProcess, warmUpMs: number, loadMs: number): Promise<Loads> {
  const load = (proposers: number, durationMs: number) =>
    leader.request<LoadFigures>({ kind: 'load', proposers, durationMs });
  await load(256, warmUpMs);
  return { sequential: await load(1, loadMs), proposers_256: await load(256, loadMs) };
}

const writing = async (cluster: BenchCluster, on: boolean): Promise<void> => {
  await Promise.all(cluster.running().map((node) => node.request({ kind: 'writing', on })));
};

async function waitForConvergence(cluster: BenchCluster): Promise<void> {
  await retry(async () => {
    const hashes = await Promise.all(cluster.running().map((node) => node.request<string>({ kind: 'hash' })));
    if (new Set(hashes).size > 1)
      throw new ZkraftError('bench_failed', 'the key-value states of the Raft nodes differ');
  });
}

/** Transfers leadership and returns the gap between the old leader's last commit and the new leader's first. */
async function transferGap(cluster: BenchCluster): Promise<number> {
  const old = await cluster.leader();
  await sleep(200);
  await retry(() => old.request({ kind: 'transfer' }));
  const next = await firstCommitAfter(cluster, old);
  const { lastMs } = (await cluster.commitTimes()).find(({ node }) => node === old)?.commitTimes ?? {};
  return next - (lastMs ?? next);
}

async function failoverMs(cluster: BenchCluster, timeoutMs: number): Promise<number> {
  const old = await cluster.leader();
  // Give all nodes time to learn of the leader. The random delay varies the time between a heartbeat and the kill.
  await sleep(timeoutMs + Math.random() * timeoutMs);
  const killedMs = Date.now();
  await old.kill();
  const committedMs = await firstCommitAfter(cluster, old);
  const restarted = await cluster.startNode(old.name);
  await restarted.request({ kind: 'writing', on: true });
  return committedMs - killedMs;
}

function firstCommitAfter(cluster: BenchCluster, old: NodeProcess): Promise<number> {
  return retry(async () => {
    for (const { node, commitTimes } of await cluster.commitTimes()) {
      if (node !== old && commitTimes.isLeader && commitTimes.firstOfTermMs !== undefined)
        return commitTimes.firstOfTermMs;
    }
    throw new ZkraftError('bench_failed', 'no new leader has committed an entry');
  }, 5);
}
