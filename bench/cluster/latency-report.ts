/** The answers, tables and warnings of `bench cluster --rate` and `--p95`. */
import { plural } from '../../src/common/index.ts';
import {
  type Answer,
  duration,
  type Figures,
  type Findings,
  figuresOf,
  formatEstimate,
  formatNumber,
  type Params,
  type Result,
} from '../harness/report.ts';
import { mean, significant } from '../harness/statistics.ts';
import { isOverloaded, meets, type Summary, UNFINISHED_MAX } from './open-loop.ts';
import { bracketOf } from './rate-search.ts';

export interface Measured {
  /** By ascending rate. */
  readonly runs: readonly Summary[];
  /** The rates of `--rate`. */
  readonly rates: readonly number[];
  readonly targetMs: number | undefined;
  readonly idleMs: number;
  readonly capacity: number;
  /** Number of workers that proved tasks. */
  readonly workers: number;
  readonly params: Params;
}

const STAGES = ['queue', 'download', 'load', 'witness', 'proof', 'verification', 'other'] as const;
/** With fewer tasks, less than five are slower than the 95th percentile. */
const TASKS_MIN = 100;

export const rateName = (rate: number): string => `${rate} tasks/s`;

function latencyFigures(run: Summary): Figures {
  const { rate, arrivals, plannedTasks, counts, percentiles, behindMs } = run;
  const estimates = Object.entries(percentiles).map(([key, value]) =>
    value ? figuresOf(key, value) : { [key]: undefined },
  );
  const { refused, failed, unfinished } = counts;
  const first = { rate_per_s: rate, tasks: arrivals.length };
  const conditions = {
    planned_tasks: plannedTasks,
    overloaded: Number(isOverloaded(run)),
    generator_behind_ms: behindMs,
  };
  return Object.assign(first, ...estimates, { refused, failed, unfinished: unfinished || undefined }, conditions);
}

/** Returns the mean of each stage over the proved tasks. The stages add up to the mean latency. */
function stageFigures({ arrivals }: Summary): Figures {
  const timed = arrivals.flatMap(({ ending, lateMs, latencyMs }) =>
    ending.kind === 'proved' && ending.timings ? [{ lateMs, latencyMs, ...ending.timings }] : [],
  );
  if (timed.length === 0) return {};
  const meanOf = (ms: (task: (typeof timed)[number]) => number) => significant(Math.max(0, mean(timed.map(ms))), 4);
  return {
    generator_ms: meanOf(({ lateMs }) => lateMs),
    ...Object.fromEntries(STAGES.map((stage) => [`${stage}_ms`, meanOf((task) => task[stage])])),
    requests_ms: meanOf(({ latencyMs, lateMs, total }) => latencyMs - lateMs - total),
  };
}

/** Says in which ways the network did not keep up with a rate. */
function shortfallsOf({ arrivals, counts, queueGrew, exceedsBacklog, stoppedBy }: Summary): string[] {
  const codesOf = (kind: string): string =>
    [...new Set(arrivals.flatMap(({ ending }) => (ending.kind === kind && 'code' in ending ? ending.code : [])))].join(
      ', ',
    );
  return [
    queueGrew && "the queue grew, so the rate is above the network's capacity",
    !queueGrew && exceedsBacklog && "a backlog was proved more slowly, so the rate is above the network's capacity",
    counts.refused > 0 && `${counts.refused} refused (${codesOf('refused')})`,
    counts.failed > 0 && `${counts.failed} failed (${codesOf('failed')})`,
    counts.unfinished > 0 && `${counts.unfinished} unfinished when the run stopped waiting`,
    stoppedBy === 'backlog' && `stopped early with ${plural(UNFINISHED_MAX, 'task')} in progress`,
    stoppedBy === 'target' && 'stopped early, because the target was missed',
  ].filter((text) => text !== false);
}

function runText(run: Summary): string {
  const percentiles = Object.entries(run.percentiles).flatMap(([key, estimate]) =>
    estimate ? `${key.replace('_ms', '')} ${duration(estimate.value)}` : [],
  );
  const sample = plural(run.arrivals.length, 'task');
  return [percentiles.length > 0 ? `${percentiles.join(', ')} of ${sample}` : sample, ...shortfallsOf(run)].join('; ');
}

function warningsOf({ runs }: Measured, quoted: readonly Summary[]): string[] {
  const listed = (some: readonly Summary[]): string => `${some.map(({ rate }) => rate).join(', ')} tasks/s`;
  const behind = runs.filter(({ behindMs }) => behindMs !== undefined);
  const behindMs = Math.max(...behind.map((run) => run.behindMs ?? 0));
  const refused = runs.filter(({ counts }) => counts.refused > 0);
  const small = quoted.filter(({ arrivals, stoppedBy }) => arrivals.length < TASKS_MIN && stoppedBy === undefined);
  return [
    behind.length > 0 &&
      `the generator fell behind at ${listed(behind)}: the p99 of its delays reached ${duration(behindMs)}. The latencies include them. Give the benchmark a CPU of its own.`,
    refused.length > 0 &&
      `the gateway refused tasks at ${listed(refused)}. More workers do not lift a rate limit or a daily quota; see the capacity guide.`,
    small.length > 0 &&
      `fewer than ${TASKS_MIN} tasks arrived at ${listed(small)}, so p95 and p99 are uncertain. Take more with --seconds.`,
  ].filter((text) => text !== false);
}

/** Whether tasks were refused or failed although the workers kept up, so that more workers would not help. */
const hasOtherLimit = (run: Summary): boolean => !isOverloaded(run) && run.counts.refused + run.counts.failed > 0;

/** Says how many workers a rate needs, given the highest rate at which the measured ones met the target. */
function sizingOf(rate: number, highest: number, missed: Summary | undefined, workers: number) {
  const measured = plural(workers, 'measured worker');
  if (rate <= highest) return { figures: { workers }, text: `the ${measured} ${workers === 1 ? 'is' : 'are'} enough` };
  if (missed && hasOtherLimit(missed))
    return { figures: {}, text: `unknown, because refusals or failures limited the rate at ${rateName(missed.rate)}` };
  const estimate = Math.ceil(significant((workers * rate) / highest, 10));
  const text = `an estimated ${estimate} such workers, scaled from the ${measured}; add a margin, and check it with that many`;
  return { figures: { estimated_workers: estimate }, text };
}

/** Returns what the search found, and the run that shows it. */
function targetFindings({ runs, rates, idleMs, capacity, workers }: Measured, targetMs: number) {
  const { met, missed } = bracketOf(runs, targetMs);
  const target = `a p95 of ${duration(targetMs)}`;
  const subject = `highest rate with ${target}`;
  if (met?.percentiles.p95_ms === undefined) {
    const reason =
      missed === undefined || idleMs > targetMs
        ? `a task takes ${duration(idleMs)} on the idle network. Allow more time, or use faster workers`
        : `the lowest that was tried is ${rateName(missed.rate)}, with ${runText(missed)}. Allow more time, or add workers`;
    return { answers: [{ subject, figure: 'none' }], results: [], failures: [`no rate met ${target}: ${reason}.`] };
  }
  const p95 = `p95 ${formatEstimate('p95_ms', met.percentiles.p95_ms)} of ${plural(met.arrivals.length, 'task')}`;
  const limit = missed
    ? `${rateName(missed.rate)}, with ${runText(missed)}`
    : `none was tried, because a backlog gave only ${formatNumber(capacity)} proofs/s`;
  const sizings = rates.map((rate) => ({ name: rateName(rate), ...sizingOf(rate, met.rate, missed, workers) }));
  const answers: Answer[] = [
    { subject, figure: `${rateName(met.rate)}, with ${p95}` },
    ...sizings.map(({ name, text }) => ({ subject: `workers for ${name}`, figure: text })),
    { subject: 'lowest rate that missed it', figure: limit },
  ];
  const params = { target_p95_ms: targetMs };
  const highest = { name: 'highest rate', figures: { rate_per_s: met.rate, workers } };
  const rows = [highest, ...sizings.map(({ name, figures }) => ({ name, figures }))];
  const results: Result[] = [{ title: 'rate and workers for the latency', params, rows }];
  return { met, answers, results };
}

export function latencyFindings(measured: Measured): Findings {
  const { runs, rates, targetMs, idleMs, capacity } = measured;
  const search = targetMs === undefined ? undefined : targetFindings(measured, targetMs);
  const given = runs.filter(({ rate }) => rates.includes(rate));
  const verdictOf = (run: Summary): string =>
    targetMs === undefined ? '' : `${meets(run, targetMs) ? 'meets' : 'misses'} the target, with `;
  const rowsOf = (figures: (run: Summary) => Figures) =>
    runs.map((run) => ({ name: rateName(run.rate), figures: figures(run) }));
  const params = { ...measured.params, ...(targetMs !== undefined && { target_p95_ms: targetMs }) };
  const tables: Result[] = [
    { title: 'latency at each rate', params, rows: rowsOf(latencyFigures) },
    { title: 'mean time in each stage', params: {}, rows: rowsOf(stageFigures) },
  ];
  const warmUpRows = [
    { name: 'a single task', figures: { idle_latency_ms: significant(idleMs) } },
    { name: 'a backlog', figures: { proofs_per_s: significant(capacity) } },
  ];
  const unmeasured = given.filter((run) => run.percentiles.p50_ms === undefined && hasOtherLimit(run));
  const failures = [
    ...(search?.failures ?? []),
    ...unmeasured.map(
      (run) =>
        `most tasks at ${rateName(run.rate)} got no proof: ${shortfallsOf(run).join('; ')}. See the error reference for these codes.`,
    ),
  ];
  return {
    answers: [
      ...(search?.answers ?? []),
      ...given.map((run) => ({ subject: `at ${rateName(run.rate)}`, figure: verdictOf(run) + runText(run) })),
    ],
    results: [
      ...(runs.length > 0 ? tables : []),
      ...(search?.results ?? []),
      { title: 'warm-up', params: {}, rows: warmUpRows },
    ],
    notes: [
      'Tasks arrived one by one at random times, whether or not earlier ones had ended. A latency lasts from the planned start until the client has the proof.',
    ],
    warnings: warningsOf(
      measured,
      runs.filter((run) => given.includes(run) || run === search?.met),
    ),
    ...(failures.length > 0 && { failures }),
  };
}
