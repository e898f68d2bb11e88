/** `bench cluster --rate` and `--p95`: plans the runs at each rate, and makes them on a real network. */
import { setTimeout as sleep } from 'node:timers/promises';
import { AbortScope } from '../../src/common/index.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import type { Options } from '../options.ts';
import type { Backlogs } from './backlogs.ts';
import { rateName } from './latency-report.ts';
import { type Plan, runAtRate, type Summary, summaryOf } from './open-loop.ts';
import { nextRate, SEARCH_STEPS } from './rate-search.ts';
import type { Workload } from './workloads.ts';

/** What the warm-up found. */
export interface Baseline {
  /** The latency of a task on the idle network. */
  readonly idleMs: number;
  /** Proofs per second in a backlog. */
  readonly capacity: number;
}

type Request = Pick<Options<'cluster'>, 'rate' | 'p95' | 'seconds'>;

const STEP_SECONDS = 20;
/** The time for all rates of `--rate` together, within which a low rate gets a longer run to reach `TASKS_WANTED`. */
const BUDGET_SECONDS = 120;
/** The same for one run of a search. */
const SEARCH_SECONDS_MAX = 30;
const TASKS_WANTED = 200;
/** With fewer tasks, the 95th percentile is the slowest task, so a search would compare nothing but chance. */
const SEARCH_TASKS_MIN = 20;
/** A run lasts at least this many idle latencies, so that a queue has time to form. */
const IDLE_MULTIPLE = 10;
const PATIENCE_MS_MIN = 5_000;
const TASKS_MAX = 1_000_000;

export function planOf(rate: number, { rate: rates = [], p95, seconds }: Request, idleMs: number): Plan {
  const longestSeconds =
    p95 === undefined ? BUDGET_SECONDS / rates.length : Math.max(SEARCH_SECONDS_MAX, SEARCH_TASKS_MIN / rate);
  const usualSeconds = Math.min(longestSeconds, Math.max(STEP_SECONDS, TASKS_WANTED / rate));
  const runSeconds = seconds ?? Math.max(usualSeconds, (IDLE_MULTIPLE * idleMs) / 1_000);
  const wantedMs = p95 === undefined ? 1_000 * Math.min(runSeconds, STEP_SECONDS) : 2 * p95;
  const patienceMs = Math.max(PATIENCE_MS_MIN, IDLE_MULTIPLE * idleMs, wantedMs);
  return { rate, tasks: Math.min(TASKS_MAX, Math.ceil(rate * runSeconds)), patienceMs };
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  const scope = new AbortScope(signal);
  return sleep(ms, undefined, { signal: scope.signal })
    .catch(() => {})
    .finally(() => scope.release());
}

/**
 * Runs the given rates, and then searches for the highest one that meets the target. Returns the runs by ascending rate.
 * `watchLoad` starts to measure the load of other processes.
 */
export async function measureRates(
  backlogs: Backlogs,
  workload: Workload,
  request: Request,
  { idleMs, capacity }: Baseline,
  watchLoad: () => () => number | undefined,
  { signal, onProgress }: Pick<BenchContext, 'signal' | 'onProgress'>,
) {
  const { rate: rates = [], p95 } = request;
  // If the idle network misses the target, ever lower rates would only take ever longer to show it.
  const searchSteps = p95 !== undefined && idleMs <= p95 ? SEARCH_STEPS : 0;
  const steps = rates.length + searchSteps;
  const runs: (Summary & { readonly otherLoadPercent: number | undefined })[] = [];
  while (runs.length < steps) {
    const rate = rates[runs.length] ?? nextRate(runs, p95 ?? 0, capacity);
    if (rate === undefined) break;
    const report = (fraction: number) => onProgress((runs.length + fraction) / steps, `submitting ${rateName(rate)}`);
    report(0);
    const otherLoad = watchLoad();
    // The user's own rate gets a whole run, unless that would only flood the network.
    const mayStopEarly = runs.length >= rates.length || rate > 2 * capacity;
    const plan = { ...planOf(rate, request, idleMs), targetMs: mayStopEarly ? p95 : undefined };
    const run = await runAtRate(plan, {
      now: () => performance.now(),
      sleep: pause,
      random: Math.random,
      prove: (stop) => backlogs.arrive(workload, stop),
      signal,
      onProgress: report,
    });
    runs.push({ ...summaryOf(run, capacity), otherLoadPercent: otherLoad() });
    await backlogs.settle();
  }
  return runs.toSorted((a, b) => a.rate - b.rate);
}
