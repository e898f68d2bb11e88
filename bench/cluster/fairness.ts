/**
 * `zkraft bench fairness`: how two owners share a real cluster whose worker generates real proofs.
 *
 * Owner A queues a large backlog at priority 9. The benchmark first measures the latency of owner B's single tasks at
 * priority 0, before and behind that backlog. B then queues a backlog for another circuit, and the benchmark compares
 * each owner's proving time with its weight. Times come from the event history, not from the scheduler's accounts.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, createClient } from '../../src/client/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { newApiKey, openStore } from '../../src/store/index.ts';
import { element } from '../circuits/fixtures.ts';
import type { BenchDatabase } from './database.ts';
import type { ClusterBenchContext } from './throughput.ts';
import { type BenchCluster, withProvingCluster } from './launch.ts';
import { describeMachine, type Machine } from '../harness/machine.ts';
import { duration, table } from '../harness/report-text.ts';
import { type Spread, significant, spreadOf } from '../harness/statistics.ts';
import { parseCount, parseRuns, parseThreads } from '../options.ts';

const A = { owner: 'a', depth: 16, weight: 1, priority: 9 } as const;
const B = { owner: 'b', depth: 10, weight: 3, priority: 0 } as const;
const BATCH = 1_000;
const DEFAULTS = { tasks: 20_000, runs: 5, seconds: 60 } as const;
/** Time for the running chunks to end and for the chunk size to settle after a backlog is queued. */
const SETTLE_MS = 4_000;

export interface FairnessFlags {
  readonly tasks?: string | undefined;
  readonly runs?: string | undefined;
  readonly seconds?: string | undefined;
  readonly threads?: string | undefined;
}

export interface FairnessReport {
  readonly bench: 'fairness';
  readonly machine: Machine;
  readonly node: string;
  readonly threads: number;
  /** Number of proofs that each owner queued. */
  readonly backlog: number;
  /** Latency of B's single task, from submission to result, on the idle cluster and behind A's backlog. */
  readonly idle_ms: Spread;
  readonly behind_backlog_ms: Spread;
  /** Median duration of A's chunks while B's tasks were timed. */
  readonly chunk_ms: number;
  /** The median idle latency plus two chunk durations. */
  readonly bound_ms: number;
  readonly seconds: number;
  readonly shares: readonly {
    readonly owner: string;
    readonly circuit: string;
    readonly weight: number;
    readonly proving_s: number;
    readonly share: number;
    /** The share divided by the share that the weights prescribe, minus 1. */
    readonly deviation: number;
  }[];
}

/** Runs the benchmark. Rejects with `usage`, `bench_failed`, `cancelled`, or an error of the gateway or cluster. */
export async function runFairnessBench(flags: FairnessFlags, context: ClusterBenchContext): Promise<FairnessReport> {
  const backlog = parseCount('tasks', flags.tasks, 1_000_000) ?? DEFAULTS.tasks;
  const runs = parseRuns(flags.runs) ?? DEFAULTS.runs;
  const seconds = parseCount('seconds', flags.seconds, 3_600) ?? DEFAULTS.seconds;
  const threads = parseThreads(flags.threads);
  const { signal, onProgress } = context;
  const leaves = Array.from({ length: BATCH }, (_, i) => element(`leaf ${i}`));
  const options = { threads, depths: [A.depth, B.depth], requiresKeys: true };

  return await withProvingCluster(options, context, async (cluster, database) => {
    const [a, b] = [await addOwner(cluster, A), await addOwner(cluster, B)];
    const queue = async (client: Client, { depth, priority }: typeof A | typeof B): Promise<void> => {
      for (let left = backlog; left > 0; left -= BATCH) {
        const leafIndices = Array.from({ length: Math.min(BATCH, left) }, (_, i) => i);
        await client.submitMerkleBatch({ leaves, leaf_indices: leafIndices, depth, priority, fresh: true }, { signal });
      }
      await sleep(SETTLE_MS, undefined, { signal });
    };
    const timeTask = async (client: Client, depth: number): Promise<number> => {
      const startedMs = performance.now();
      const request = { leaves: leaves.slice(0, 4), leaf_index: 1, depth, fresh: true };
      const task = await client.waitForTask((await client.submitMerkleTask(request, { signal })).task_id, { signal });
      if (task.status !== 'completed') throw new ZkraftError('bench_failed', `a single task is ${task.status}`);
      return significant(performance.now() - startedMs);
    };
    const timeTasksOfB = async (pauseMs: number): Promise<Spread> => {
      const samples: number[] = [];
      for (let i = 0; i < runs; i++) {
        // Submit at a random point of the running chunks.
        await sleep(Math.random() * pauseMs, undefined, { signal });
        samples.push(await timeTask(b, B.depth));
      }
      return spreadOf(samples);
    };

    onProgress?.(0.1, 'idle latency');
    await timeTask(a, A.depth);
    await timeTask(b, B.depth);
    const idle = await timeTasksOfB(0);
    onProgress?.(0.2, "latency behind A's backlog");
    await queue(a, A);
    const queuedAt = new Date();
    const behind = await timeTasksOfB(SETTLE_MS / 2);
    const timedAt = new Date();
    onProgress?.(0.4, 'shares of two backlogs');
    await queue(b, B);
    const shares = await measureShares(database, seconds, signal);
    const chunks = (await database.chunks()).filter(
      ({ owner, startedMs, endedMs }) => owner === A.owner && endedMs >= +queuedAt && startedMs <= +timedAt,
    );
    const chunkMs = spreadOf(chunks.map(({ startedMs, endedMs }) => endedMs - startedMs)).median;
    return {
      bench: 'fairness',
      machine: describeMachine(),
      node: process.versions.node,
      threads,
      backlog,
      idle_ms: idle,
      behind_backlog_ms: behind,
      chunk_ms: significant(chunkMs),
      bound_ms: significant(idle.median + 2 * chunkMs),
      seconds,
      shares,
    };
  });
}

/** Creates an owner's API key, sets its weight, and returns its client. */
async function addOwner({ databaseUrl, gatewayUrl }: BenchCluster, { owner, weight }: typeof A | typeof B) {
  const store = await openStore({ connectionString: databaseUrl });
  try {
    const { key, hash } = newApiKey();
    const by = { actor: 'bench', requestId: 'bench' };
    await store.keys.create({ name: owner, hash, scopes: ['submit', 'read'] }, by);
    await store.owners.update(owner, { weight }, by);
    return createClient({ url: gatewayUrl, apiKey: key });
  } finally {
    await store.close();
  }
}

/** Measures the time for which each owner's chunks occupy a slot during the next `seconds`. */
async function measureShares(database: BenchDatabase, seconds: number, signal: AbortSignal) {
  const fromMs = Date.now();
  const toMs = fromMs + 1_000 * seconds;
  await sleep(toMs - fromMs, undefined, { signal });
  if ((await database.backloggedOwners()) < 2)
    throw new ZkraftError('bench_failed', 'a backlog ran out during the measurement; raise --tasks or lower --seconds');
  const chunks = await database.chunks();
  const provingMs = (name: string): number =>
    chunks
      .filter(({ owner }) => owner === name)
      .reduce(
        (sum, { startedMs, endedMs }) => sum + Math.max(0, Math.min(toMs, endedMs) - Math.max(fromMs, startedMs)),
        0,
      );
  return [A, B].map(({ owner, depth, weight }) => {
    const share = provingMs(owner) / (provingMs(A.owner) + provingMs(B.owner));
    return {
      owner,
      circuit: `merkle-${depth}`,
      weight,
      proving_s: significant(provingMs(owner) / 1_000),
      share: significant(share),
      deviation: significant((share * (A.weight + B.weight)) / weight - 1),
    };
  });
}

export function fairnessReportLines(report: FairnessReport): string[] {
  const { machine, node, threads, backlog, seconds } = report;
  const latency = (label: string, { median, max }: Spread) => [label, duration(median), duration(max)];
  const percent = (fraction: number): string => `${(100 * fraction).toFixed(1)}%`;
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}; worker slots: ${threads}`,
    '',
    ...table([
      ["B's single task", 'median', 'slowest'],
      latency('idle cluster', report.idle_ms),
      latency(`behind ${backlog} proofs of A at priority 9`, report.behind_backlog_ms),
    ]),
    `A chunk takes ${duration(report.chunk_ms)}; the idle latency plus two chunks is ${duration(report.bound_ms)}.`,
    '',
    ...table([
      [`Two backlogs, ${seconds} s`, 'weight', 'proving time', 'share', 'deviation'],
      ...report.shares.map(({ owner, circuit, weight, proving_s, share, deviation }) => [
        `${owner.toUpperCase()} (${circuit})`,
        String(weight),
        duration(1_000 * proving_s),
        percent(share),
        percent(deviation),
      ]),
    ]),
  ];
}
