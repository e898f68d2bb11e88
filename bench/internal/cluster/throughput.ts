/**
 * The `throughput` measure: end-to-end task throughput through the gateway, PostgreSQL, three coordinators and workers.
 *
 * All components run production code, and the coordinators and workers use mutual TLS. Only proving is replaced: the
 * workers return precomputed proofs, which the coordinator still verifies. No other system is measured for comparison.
 *
 * The steps measure, in order:
 * - the maximum throughput for each number of workers;
 * - latency at the submission rate `--rate` (by default half the maximum throughput);
 * - latency at the same rate while the leader is killed.
 *
 * The report also counts the elections and the lost workers of each step.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { plural } from '../../../src/common/index.ts';
import { type BenchCluster, RAFT_TIMEOUT_MS, withCluster } from '../../cluster/launch.ts';
import { type BenchContext, failure } from '../../harness/benchmark.ts';
import { asSimulated, type Findings, formatNumber, type Result, type Row } from '../../harness/report.ts';
import { quantile, significant } from '../../harness/statistics.ts';
import type { ClusterOptions } from '../options.ts';
import { CONNECTING_MAX } from './connection-turns.ts';
import { settledLeader } from './control.ts';
import { Load } from './load.ts';
import { assertNoFailures, completionStats, type Percentiles } from './queries.ts';
import { Stability } from './stability.ts';
import { DEPTH } from './tree-shape.ts';

const SECONDS = 15;
const WORKERS = [1, 8, 64];
const WARM_UP_SECONDS = 5;
const SIMULATED = 'The workers return precomputed proofs, so the marked figures exclude proving.';

export function throughput(options: ClusterOptions, context: BenchContext): Promise<Findings> {
  return withCluster({ depths: [DEPTH] }, context, async (cluster) => {
    const load = new Load(cluster, context.signal);
    try {
      context.onProgress(0, 'precomputing proofs');
      await load.prepare(Math.max(...(options.workers ?? WORKERS)));
      return asSimulated(SIMULATED, await new Throughput(cluster, load, options, context).run());
    } finally {
      await load.close();
    }
  });
}

class Throughput {
  readonly #cluster: BenchCluster;
  readonly #load: Load;
  readonly #options: ClusterOptions;
  readonly #context: BenchContext;
  readonly #seconds: number;
  readonly #stability: Stability;
  /** One row and one table of processes for each call of `#measure`. */
  readonly #steps: Row[] = [];
  readonly #processes: Result[] = [];
  #stepsDone = 0;
  #workers = 0;

  constructor(cluster: BenchCluster, load: Load, options: ClusterOptions, context: BenchContext) {
    this.#cluster = cluster;
    this.#load = load;
    this.#options = options;
    this.#context = context;
    this.#seconds = options.seconds ?? SECONDS;
    this.#stability = new Stability(cluster, load, context.signal);
  }

  async run(): Promise<Findings> {
    const { workers = WORKERS } = this.#options;
    const { database } = this.#cluster;
    let best = 0;
    await this.#endStep('starting the cluster');
    for (const count of workers) {
      const fleet = plural(count, 'worker');
      const name = `maximum rate, ${fleet}`;
      this.#step(`starting ${fleet}`);
      await this.#load.addWorkers(count);
      this.#workers = count;
      await this.#endStep(`starting ${fleet}`);
      this.#step(`measuring the ${name}`);
      await this.#load.submit({ seconds: WARM_UP_SECONDS });
      await this.#load.drain();
      best = Math.max(best, await this.#measure(name));
    }
    const rate = this.#options.rate ?? Math.max(1, Math.floor(best / 2));
    this.#step(`measuring latency at ${rate} tasks/s`);
    await this.#measure(`${rate} tasks/s offered`, rate);
    this.#step('killing the leader under load');
    const leaderKilled = await this.#killLeader(rate);
    await assertNoFailures(database);
    return {
      answers: [{ subject: 'maximum throughput with precomputed proofs', figure: `${formatNumber(best)} tasks/s` }],
      results: [
        { title: 'throughput and latency', params: { seconds: this.#seconds }, rows: this.#steps },
        leaderKilled,
        this.#stability.result,
        ...this.#processes.filter(({ rows }) => rows.length > 0),
      ],
      notes: [
        'A gateway, PostgreSQL and 3 coordinators with mutual TLS. Each proof is verified and stored durably.',
        `The Raft timeouts are the default of ${RAFT_TIMEOUT_MS} ms. The workers share a process, and connect ${CONNECTING_MAX} at a time.`,
      ],
      warnings: this.#stability.warnings,
    };
  }

  /** Submits tasks at `rate` per second, or as fast as they are proved. Returns the proofs accepted per second. */
  async #measure(name: string, rate?: number): Promise<number> {
    const from = new Date();
    const before = this.#load.usage();
    const { submitted, responses, latenciesMs } = await this.#load.submit({ seconds: this.#seconds, rate });
    const to = new Date();
    const after = this.#load.usage();
    await this.#load.drain();
    await this.#endStep(name);
    const { completed, assign, total } = await completionStats(this.#cluster.database, from, to);
    const rejected = submitted - (responses['202'] ?? 0);
    if (rejected > 0)
      throw failure(`${rejected} submissions were not accepted; responses by status: ${JSON.stringify(responses)}`);
    const perSecond = (completed * 1_000) / (to.getTime() - from.getTime());
    const latencies = { submit: percentilesOf(latenciesMs), assign, total };
    this.#steps.push({ name, figures: { tasks_per_s: significant(perSecond), ...latencyFigures(latencies) } });
    const rows = [...after].flatMap(([process, { cpuMs, rssMb, peakRssMb }]) => {
      const initial = before.get(process);
      if (initial === undefined) return [];
      const cpu_ms = significant((cpuMs - initial.cpuMs) / completed);
      return { name: process, figures: { cpu_ms, rss_mb: Math.round(rssMb), peak_rss_mb: Math.round(peakRssMb) } };
    });
    this.#processes.push({ title: `CPU time per task and memory: ${name}`, params: {}, rows });
    return perSecond;
  }

  /** Kills the leader under load and measures the effect on clients. The cluster supervisor restarts the process. */
  async #killLeader(rate: number): Promise<Result> {
    const { signal } = this.#context;
    const kill = async (): Promise<void> => {
      await sleep((this.#seconds * 1_000) / 3, undefined, { signal });
      await this.#cluster.kill(await settledLeader(this.#cluster, signal));
    };
    const from = new Date();
    const [submission] = await Promise.all([this.#load.submit({ seconds: this.#seconds, rate }), kill()]);
    await this.#load.drain();
    await this.#endStep('leader killed', 1);
    const { longestGapMs, total } = await completionStats(this.#cluster.database, from, new Date());
    const { 202: accepted = 0, 503: unavailable = 0 } = submission.responses;
    const figures = {
      longest_gap_ms: longestGapMs,
      accepted,
      unavailable,
      failed: submission.submitted - accepted - unavailable,
      ...latencyFigures({ submit: percentilesOf(submission.latenciesMs), total }),
    };
    return { title: 'leader killed under load', params: {}, rows: [{ name: `${rate} tasks/s offered`, figures }] };
  }

  #endStep(name: string, kills = 0): Promise<void> {
    return this.#stability.endStep(name, this.#workers, kills);
  }

  #step(stage: string): void {
    const { workers = WORKERS } = this.#options;
    const steps = 2 + 2 * workers.length;
    this.#context.onProgress(this.#stepsDone++ / steps, stage);
  }
}

const percentilesOf = (samplesMs: readonly number[]): Percentiles => ({
  p50: quantile(samplesMs, 0.5),
  p99: quantile(samplesMs, 0.99),
  max: quantile(samplesMs, 1),
});

/** Flattens percentiles into figures such as `submit_p99_ms`. */
const latencyFigures = (latencies: Readonly<Record<string, Percentiles>>): Record<string, number> =>
  Object.fromEntries(
    Object.entries(latencies).flatMap(([name, percentiles]) =>
      Object.entries(percentiles).map(([rank, ms]) => [`${name}_${rank}_ms`, significant(ms)]),
    ),
  );
