/** Counts the elections and the lost workers of each step of a run, from the coordinators' metrics. */
import { setTimeout as sleep } from 'node:timers/promises';
import { plural } from '../../../src/common/index.ts';
import { DEFAULT_SETTINGS } from '../../../src/config/index.ts';
import type { BenchCluster } from '../../cluster/launch.ts';
import { failure } from '../../harness/benchmark.ts';
import { duration, type Result, type Row } from '../../harness/report.ts';
import type { Load } from './load.ts';

/** Longest wait for a cluster in which no further worker becomes active. */
const SETTLE_MS_MAX = 120_000;
const SCRAPE_MS_MAX = 10_000;
const POLL_MS = 500;
const HEARTBEAT_TIMEOUT_MS = DEFAULT_SETTINGS['coordinator.heartbeat_timeout'];

export class Stability {
  readonly #cluster: BenchCluster;
  readonly #load: Pick<Load, 'connections'>;
  readonly #signal: AbortSignal;
  readonly #rows: Row[] = [];
  readonly #warnings: string[] = [];
  /** The values at the end of the previous step. Registrations are by process ID, because a restart resets the count. */
  #last: { term: number; workers: number; registrations: ReadonlyMap<number | undefined, number> } | undefined;

  constructor(cluster: BenchCluster, load: Pick<Load, 'connections'>, signal: AbortSignal) {
    this.#load = load;
    this.#cluster = cluster;
    this.#signal = signal;
  }

  get result(): Result {
    return { title: 'elections and lost workers', params: {}, rows: this.#rows };
  }

  /** Warnings of elections and reconnections that the benchmark did not cause, and of very slow reconnections. */
  get warnings(): readonly string[] {
    return this.#warnings;
  }

  /**
   * Waits until all coordinators respond and the leader has `workers` active workers, and records what has happened
   * since the previous call. The first call records nothing. `kills` is the number of leaders that the step killed, each
   * of which explains one election and one reconnection of every worker.
   */
  async endStep(name: string, workers: number, kills = 0): Promise<void> {
    const [last, now] = [this.#last, await this.#settle(name, workers)];
    this.#last = now;
    if (last === undefined) return;
    const elections = now.term - last.term;
    let reconnections = last.workers - workers;
    for (const [pid, count] of now.registrations) reconnections += count - (last.registrations.get(pid) ?? 0);
    this.#rows.push({ name, figures: { workers, elections, reconnections, longest_outage_ms: now.outageMs } });
    if (now.outageMs > HEARTBEAT_TIMEOUT_MS) {
      this.#warnings.push(
        `In the step "${name}", workers needed up to ${duration(now.outageMs)} to reconnect. The leader removes a worker after ${duration(HEARTBEAT_TIMEOUT_MS)}.`,
      );
    }
    if (elections <= kills && reconnections <= kills * workers) return;
    this.#warnings.push(
      `The cluster was unstable in the step "${name}": ${plural(elections, 'election')} and ${plural(reconnections, 'reconnection')} of workers, where ${kills} and ${kills * workers} were expected. The machine may be short of CPU.`,
    );
  }

  async #settle(step: string, workers: number) {
    let [activeMax, endMs, outageMs] = [-1, 0, 0];
    const coordinators = this.#cluster.processes.filter(({ kind }) => kind === 'coordinator');
    for (;;) {
      const pages = await Promise.all(coordinators.map(({ url }) => scrape(url)));
      const values = (series: string): number[] => pages.map((page) => valueIn(page, series));
      // A new leader counts its predecessor's workers as active before they have reconnected.
      const { connected, longestOutageMs } = await this.#load.connections();
      outageMs = Math.max(outageMs, longestOutageMs);
      const active = Math.min(connected, Math.max(...values('coordinator_workers_active')));
      if (active > activeMax) [activeMax, endMs] = [active, performance.now() + SETTLE_MS_MAX];
      const counts = values('coordinator_rpc_total{method="RegisterWorker",code="ok');
      if (!pages.includes('') && values('raft_leader').includes(1) && active === workers) {
        const registrations = new Map(coordinators.map(({ name }, i) => [this.#cluster.pidOf(name), counts[i] ?? 0]));
        return { term: Math.max(...values('raft_term')), workers, registrations, outageMs };
      }
      if (performance.now() > endMs) {
        throw failure(
          `the cluster did not settle after the step "${step}": ${active} of ${workers} workers are active; use fewer --workers or a machine with more cores`,
        );
      }
      await sleep(POLL_MS, undefined, { signal: this.#signal });
    }
  }
}

/** Returns a coordinator's metrics, or the empty string if it does not respond. */
const scrape = (url: string): Promise<string> =>
  fetch(`${url}/metrics`, { signal: AbortSignal.timeout(SCRAPE_MS_MAX) })
    .then((response) => response.text())
    .catch(() => '');

/** Returns the value of the first series that starts with `series`, or 0. */
const valueIn = (page: string, series: string): number =>
  Number(new RegExp(`^${series.replace('{', '\\{')}\\b\\S* (\\S+)$`, 'm').exec(page)?.[1] ?? 0);
