/**
 * `zkraft bench cluster`: end-to-end task throughput through the gateway, PostgreSQL, three coordinators and workers.
 *
 * All components run production code, and the coordinators and workers use mutual TLS. Only proving is replaced: the
 * workers return precomputed proofs, which the coordinator still verifies. No other system is measured for comparison.
 *
 * The benchmark measures, in order:
 * - the maximum throughput for each number of workers;
 * - latency at the submission rate `--rate` (by default half the maximum throughput);
 * - latency at the same rate while the leader is killed;
 * - with `--history`, the maximum throughput for each listed size of the tasks table;
 * - with `--tasks`, memory use during a long run.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../src/common/index.ts';
import { latencies } from '../harness/latencies.ts';
import { describeMachine } from '../harness/machine.ts';
import { BenchNetwork, type NetworkOptions } from './network.ts';
import type { ClusterBenchOptions } from './options.ts';
import type { ClusterReport, FailoverFigures, MemorySample, ProcessFigures, StepFigures } from './report.ts';
import type { SubmitConfig, SubmitFigures } from './submitter.ts';
import type { Usage } from './usage.ts';

export { parseClusterBenchOptions } from './options.ts';
export { type ClusterReport, clusterReportLines } from './report.ts';

export interface ClusterBenchContext {
  readonly main: NetworkOptions['main'];
  readonly signal: AbortSignal;
  readonly onProgress?: (fraction: number, stage: string) => void;
}

/**
 * Number of accepted but unproved tasks at which the clients pause when measuring maximum throughput. This limit is
 * high enough to keep the workers busy.
 */
const PENDING_MAX = 600;
const WARM_UP_SECONDS = 5;
const DRAIN_MS_MAX = 60_000;
const SAMPLES = 10;

/** Runs the benchmark. Rejects with `bench_failed`, `cancelled` or any error of `zkraft cluster up`. */
export async function runClusterBench(
  options: ClusterBenchOptions,
  context: ClusterBenchContext,
): Promise<ClusterReport> {
  const steps = 4 + options.workers.length + options.history.length + (options.tasks > 0 ? SAMPLES : 0);
  let done = 0;
  const step = (stage: string): void => {
    if (context.signal.aborted) throw new ZkraftError('cancelled', 'the benchmark was cancelled');
    context.onProgress?.(done / steps, stage);
    done += 1;
  };
  const dir = await mkdtemp(join(tmpdir(), 'zkraft-bench-cluster-'));
  let network: BenchNetwork | undefined;
  try {
    step('starting');
    const workersMax = Math.max(...options.workers);
    network = await BenchNetwork.start({
      dir,
      workersMax,
      main: context.main,
      signal: context.signal,
      onStage: (stage) => context.onProgress?.(0, stage),
    });
    return await new ClusterBench(network, options, step, context.signal).run();
  } finally {
    await network?.close();
    await rm(dir, { recursive: true, force: true, maxRetries: 3 });
  }
}

class ClusterBench {
  readonly #network: BenchNetwork;
  readonly #options: ClusterBenchOptions;
  readonly #step: (stage: string) => void;
  readonly #signal: AbortSignal;

  constructor(network: BenchNetwork, options: ClusterBenchOptions, step: (stage: string) => void, signal: AbortSignal) {
    this.#network = network;
    this.#options = options;
    this.#step = step;
    this.#signal = signal;
  }

  async run(): Promise<ClusterReport> {
    const { workers, history, tasks } = this.#options;
    const { load, database } = this.#network;
    const byWorkers: StepFigures[] = [];
    for (const count of workers) {
      this.#step(`${count} workers`);
      await load.workers(count);
      await this.#warmUp();
      byWorkers.push(await this.#measure(undefined));
    }
    const best = Math.max(...byWorkers.map(({ tasksPerSecond }) => tasksPerSecond));
    const rate = this.#options.rate ?? Math.max(1, Math.floor(best / 2));
    this.#step(`${rate} tasks/s`);
    const atRate = await this.#measure(rate);
    this.#step('leader failover');
    const failover = await this.#failover(rate);
    const byHistory: StepFigures[] = [];
    for (const rows of history) {
      this.#step(`${rows} rows of history`);
      const missing = rows - (await database.count());
      if (missing > 0) await database.addHistory(missing, this.#signal);
      byHistory.push({ ...(await this.#measure(undefined)), historyRows: rows });
    }
    const memory = tasks > 0 ? await this.#longRun(tasks) : [];
    await this.#drain();
    const unsuccessful = await database.unsuccessful();
    if (unsuccessful > 0) throw new ZkraftError('bench_failed', `${unsuccessful} tasks failed or were cancelled`);
    this.#step('stopping');
    return {
      bench: 'cluster',
      machine: describeMachine(),
      node: process.versions.node,
      seconds: this.#options.seconds,
      by_workers: byWorkers,
      at_rate: atRate,
      failover,
      by_history: byHistory,
      long_run: memory,
    };
  }

  async #warmUp(): Promise<void> {
    const config = { seconds: WARM_UP_SECONDS, rate: undefined, pendingMax: PENDING_MAX, tasksMax: undefined };
    await this.#submit(config);
    await this.#drain();
  }

  async #measure(rate: number | undefined): Promise<StepFigures> {
    const { load, database } = this.#network;
    const from = new Date();
    const before = this.#network.usage();
    const config = { seconds: this.#options.seconds, rate, pendingMax: PENDING_MAX, tasksMax: undefined };
    const { submitted, responses, latenciesMs } = await this.#submit(config);
    const to = new Date();
    const after = this.#network.usage();
    await this.#drain();
    const { completed, assign, total } = await database.completionStats(from, to);
    const rejected = submitted - (responses['202'] ?? 0);
    if (rejected > 0)
      throw new ZkraftError(
        'bench_failed',
        `${rejected} submissions were not accepted; responses by status: ${JSON.stringify(responses)}`,
      );
    return {
      workers: await load.workers(0),
      tasksPerSecond: (completed * 1_000) / (to.getTime() - from.getTime()),
      ...(rate === undefined ? {} : { offeredPerSecond: rate }),
      submitMs: latencies(latenciesMs),
      assignMs: assign,
      totalMs: total,
      processes: figuresOf(before, after, completed),
    };
  }

  /** Kills the leader under load and measures the effect on clients. The cluster supervisor restarts the process. */
  async #failover(rate: number): Promise<FailoverFigures> {
    const { database } = this.#network;
    const from = new Date();
    const config = { seconds: this.#options.seconds, rate, pendingMax: PENDING_MAX, tasksMax: undefined };
    const submitting = this.#submit(config);
    // `submitting` rejects if the benchmark is cancelled, so racing against it ends these waits early.
    await Promise.race([submitting, sleep((this.#options.seconds * 1_000) / 3)]);
    await Promise.race([submitting, this.#network.killLeader()]);
    const { responses, latenciesMs } = await submitting;
    await this.#drain();
    const { longestGapMs, total } = await database.completionStats(from, new Date());
    return { responses, submitMs: latencies(latenciesMs), totalMs: total, longestGapMs };
  }

  async #longRun(tasks: number): Promise<MemorySample[]> {
    const samples: MemorySample[] = [];
    const each = Math.ceil(tasks / SAMPLES);
    for (let done = 0; done < tasks; done += each) {
      this.#step(`${done} of ${tasks} tasks`);
      const startMs = performance.now();
      const tasksMax = Math.min(each, tasks - done);
      const config = { seconds: 24 * 3_600, rate: undefined, pendingMax: PENDING_MAX, tasksMax };
      await this.#submit(config);
      const seconds = (performance.now() - startMs) / 1_000;
      const rss = [...this.#network.usage()].map(([name, usage]) => [name, Math.round(usage.rssMb)] as const);
      samples.push({ tasks: done + tasksMax, tasksPerSecond: tasksMax / seconds, rssMb: Object.fromEntries(rss) });
    }
    return samples;
  }

  /**
   * Instructs the client process to submit tasks. If the benchmark is cancelled, this method rejects with `cancelled`
   * immediately, and the client process continues until `BenchNetwork.close` is called.
   */
  #submit(config: SubmitConfig): Promise<SubmitFigures> {
    return new Promise((resolve, reject) => {
      const cancel = (): void => reject(new ZkraftError('cancelled', 'the benchmark was cancelled'));
      if (this.#signal.aborted) return cancel();
      this.#signal.addEventListener('abort', cancel, { once: true });
      const removeListener = (): void => this.#signal.removeEventListener('abort', cancel);
      this.#network.load.submit(config).finally(removeListener).then(resolve, reject);
    });
  }

  /** Waits until every accepted task has finished. */
  async #drain(): Promise<void> {
    await this.#network.database.drain(DRAIN_MS_MAX, this.#signal);
    await this.#network.load.resetInFlight();
  }
}

function figuresOf(
  before: ReadonlyMap<string, Usage>,
  after: ReadonlyMap<string, Usage>,
  tasks: number,
): ProcessFigures[] {
  return [...after].flatMap(([name, { cpuMs, rssMb, peakRssMb }]) => {
    const initial = before.get(name);
    if (initial === undefined) return [];
    return { name, cpuUsPerTask: ((cpuMs - initial.cpuMs) * 1_000) / tasks, rssMb, peakRssMb };
  });
}
