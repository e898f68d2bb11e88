/**
 * The `fairness` measure: how two owners share a real cluster whose worker generates real proofs.
 *
 * Owner A queues a large backlog at priority 9. The benchmark first measures the latency of owner B's single tasks at
 * priority 0, before and behind that backlog. B then queues a backlog for another circuit, and the benchmark compares
 * each owner's proving time with its weight. Times come from the event history, not from the scheduler's accounts.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../../src/client/index.ts';
import { ZkraftError } from '../../../src/common/index.ts';
import { element } from '../../circuits/fixtures.ts';
import { type BenchCluster, withCluster } from '../../cluster/launch.ts';
import type { BenchContext } from '../../harness/benchmark.ts';
import { duration, type Findings, formatNumber, type Result } from '../../harness/report.ts';
import { median, type Sample, significant, timingOf } from '../../harness/statistics.ts';
import type { ClusterOptions } from '../options.ts';
import { addOwner } from './control.ts';
import { assignments, backloggedOwners } from './queries.ts';

const A = { owner: 'a', depth: 16, weight: 1, priority: 9 } as const;
const B = { owner: 'b', depth: 10, weight: 3, priority: 0 } as const;
const BATCH = 1_000;
const DEFAULTS = { tasks: 20_000, runs: 5, seconds: 60 } as const;
/** Time for the running chunks to end and for the chunk size to settle after a backlog is queued. */
const SETTLE_MS = 4_000;

export async function fairness(options: ClusterOptions, context: BenchContext): Promise<Findings> {
  const { tasks: backlog = DEFAULTS.tasks, runs = DEFAULTS.runs, seconds = DEFAULTS.seconds, threads } = options;
  const { signal, onProgress } = context;
  const leaves = Array.from({ length: BATCH }, (_, i) => element(`leaf ${i}`));
  const shape = {
    workerThreads: threads,
    depths: [A.depth, B.depth],
    settings: { gateway: { auth: { mode: 'keys' } } },
  };

  return await withCluster(shape, context, async (cluster) => {
    const { database } = cluster;
    const { client: a } = await addOwner(cluster, A.owner, A.weight);
    const { client: b } = await addOwner(cluster, B.owner, B.weight);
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
      return performance.now() - startedMs;
    };
    const timeTasksOfB = async (pauseMs: number): Promise<Sample[]> => {
      const samples: Sample[] = [];
      for (let i = 0; i < runs; i++) {
        // Submit at a random point of the running chunks.
        await sleep(Math.random() * pauseMs, undefined, { signal });
        samples.push({ wallMs: await timeTask(b, B.depth) });
      }
      return samples;
    };

    onProgress(0.1, 'timing tasks on the idle cluster');
    await timeTask(a, A.depth);
    await timeTask(b, B.depth);
    const idle = await timeTasksOfB(0);
    onProgress(0.2, "timing tasks behind another owner's backlog");
    await queue(a, A);
    const queuedAt = new Date();
    const behind = await timeTasksOfB(SETTLE_MS / 2);
    const timedAt = new Date();
    onProgress(0.4, 'measuring the shares of two backlogs');
    await queue(b, B);
    const shares = await measureShares(cluster, seconds, signal);
    const chunks = (await assignments(database)).filter(
      ({ owner, startedMs, endedMs }) => owner === A.owner && endedMs >= +queuedAt && startedMs <= +timedAt,
    );
    const chunkMs = median(chunks.map(({ startedMs, endedMs }) => endedMs - startedMs));
    const latencies = [
      { name: 'idle cluster', figures: timingOf(idle) },
      { name: "behind A's backlog", figures: timingOf(behind) },
    ];
    const results: Result[] = [
      { title: 'shares of two backlogs', params: { backlog, seconds, threads }, rows: shares },
      { title: 'a single task of owner B', params: { backlog, runs, chunk_ms: chunkMs }, rows: latencies },
    ];
    const percents = shares.map(({ figures }) => `${formatNumber(figures.share_percent)}%`);
    const boundMs = timingOf(idle).wall_ms + 2 * chunkMs;
    return {
      answers: [
        {
          subject: `shares of two owners with weights ${A.weight} and ${B.weight}`,
          figure: percents.join(' and '),
        },
      ],
      results,
      notes: [`The idle latency plus two of A's chunks is ${duration(boundMs)}.`],
    };
  });
}

/** Measures the time for which each owner's chunks occupy a slot during the next `seconds`. */
async function measureShares({ database }: BenchCluster, seconds: number, signal: AbortSignal) {
  const fromMs = Date.now();
  const toMs = fromMs + 1_000 * seconds;
  await sleep(toMs - fromMs, undefined, { signal });
  if ((await backloggedOwners(database)) < 2)
    throw new ZkraftError('bench_failed', 'a backlog ran out during the measurement', {
      remedy: 'raise --tasks or lower --seconds',
    });
  const chunks = await assignments(database);
  const provingMs = (name: string): number =>
    chunks
      .filter(({ owner }) => owner === name)
      .reduce(
        (sum, { startedMs, endedMs }) => sum + Math.max(0, Math.min(toMs, endedMs) - Math.max(fromMs, startedMs)),
        0,
      );
  return [A, B].map(({ owner, depth, weight }) => {
    const share = provingMs(owner) / (provingMs(A.owner) + provingMs(B.owner));
    const figures = {
      share_percent: significant(100 * share),
      weight,
      proving_ms: provingMs(owner),
      // The share relative to the share that the weights prescribe.
      deviation_percent: significant(100 * ((share * (A.weight + B.weight)) / weight - 1)),
    };
    return { name: `owner ${owner.toUpperCase()} (merkle-${depth})`, figures };
  });
}
