/**
 * Starts tasks at a rate, whether or not earlier ones have ended, and summarises their latencies. The clock, the
 * randomness and the network are arguments.
 *
 * A latency counts from the task's planned start, so neither a slow network nor a late generator can hide a wait. A task
 * without a proof counts as slower than all others, so a refusal cannot improve a percentile.
 */
import type { TaskTimings } from '../../src/client/index.ts';
import { AbortScope } from '../../src/common/index.ts';
import type { Estimate } from '../harness/report.ts';
import { estimateOf, significant } from '../harness/statistics.ts';

export type Ending =
  | { readonly kind: 'proved'; readonly timings?: TaskTimings | undefined }
  | { readonly kind: 'refused' | 'failed'; readonly code: string }
  | { readonly kind: 'unfinished' };

export interface Plan {
  /** Tasks per second. */
  readonly rate: number;
  readonly tasks: number;
  /** Time after the last start at which the run stops waiting. */
  readonly patienceMs: number;
  /** If set, the arrivals stop as soon as the 95th percentile must exceed this latency. */
  readonly targetMs?: number | undefined;
}

export interface World {
  now(): number;
  /** Resolves after `ms`, or as soon as `signal` aborts. */
  sleep(ms: number, signal: AbortSignal): Promise<void>;
  /** Returns a number that is at least 0 and less than 1. */
  random(): number;
  /** Submits one task, and resolves when it has ended or soon after `signal` aborts. A rejection ends the run. */
  prove(signal: AbortSignal): Promise<Ending>;
  readonly signal: AbortSignal;
  onProgress?(fraction: number): void;
}

export interface Arrival {
  readonly plannedMs: number;
  /** Time by which the generator started the task after its planned start. */
  readonly lateMs: number;
  /** Time from the planned start to the proof. It is infinite without a proof. */
  latencyMs: number;
  ending: Ending;
}

export interface Run {
  readonly rate: number;
  readonly plannedTasks: number;
  /** In the order of their starts. */
  readonly arrivals: readonly Arrival[];
  /** The reason for which fewer tasks were started than planned. */
  readonly stoppedBy: 'target' | 'backlog' | undefined;
}

/** Each unfinished task holds a connection, and must be cancelled afterwards. */
export const UNFINISHED_MAX = 2_000;
/** A generator has fallen behind if it starts more than 1% of the tasks later than this. */
const LATE_MS_MAX = 25;
const SECTIONS = 5;

/** Returns the position, from 1, of a percentile among `count` sorted values (the nearest rank). */
const rankOf = (percent: number, count: number): number => Math.ceil((percent * count) / 100);

/** Unlike `quantile`, this does not interpolate, and so accepts infinite values. */
const percentileOf = (values: readonly number[], percent: number): number =>
  Float64Array.from(values).sort()[rankOf(percent, values.length) - 1] ?? Number.NaN;

export async function runAtRate({ rate, tasks, patienceMs, targetMs }: Plan, world: World): Promise<Run> {
  // The arrivals of a Poisson process are independent and uniform once their number is given. That makes the rate exact.
  const offsetsMs = Float64Array.from({ length: tasks }, () => (world.random() * 1_000 * tasks) / rate).sort();
  const stop = new AbortScope(world.signal);
  const arrivals: Arrival[] = [];
  const flights = new Set<Promise<void>>();
  const errors: unknown[] = [];
  let [judged, missed] = [0, 0];
  let stoppedBy: Run['stoppedBy'];

  function hasMissed(limitMs: number): boolean {
    for (let next = arrivals[judged]; next && next.plannedMs + limitMs < world.now(); next = arrivals[judged]) {
      if (next.latencyMs > limitMs) missed += 1;
      judged += 1;
    }
    return missed > tasks - rankOf(95, tasks);
  }

  async function follow(arrival: Arrival): Promise<void> {
    try {
      arrival.ending = await world.prove(stop.signal);
      if (arrival.ending.kind === 'proved') arrival.latencyMs = world.now() - arrival.plannedMs;
    } catch (error) {
      errors.push(error);
      stop.abort();
    }
  }

  const beginMs = world.now();
  for (const offsetMs of offsetsMs) {
    const plannedMs = beginMs + offsetMs;
    while (world.now() < plannedMs && !stop.signal.aborted) await world.sleep(plannedMs - world.now(), stop.signal);
    if (flights.size >= UNFINISHED_MAX) stoppedBy = 'backlog';
    else if (targetMs !== undefined && hasMissed(targetMs)) stoppedBy = 'target';
    if (stoppedBy !== undefined || stop.signal.aborted) break;
    const lateMs = world.now() - plannedMs;
    const arrival: Arrival = { plannedMs, lateMs, latencyMs: Number.POSITIVE_INFINITY, ending: { kind: 'unfinished' } };
    arrivals.push(arrival);
    const flight: Promise<void> = follow(arrival).finally(() => flights.delete(flight));
    flights.add(flight);
    world.onProgress?.(arrivals.length / tasks);
  }
  await Promise.race([Promise.all(flights), world.sleep(patienceMs, stop.signal)]);
  stop.abort();
  await Promise.all(flights);
  world.signal.throwIfAborted();
  if (errors.length > 0) throw errors[0];
  return { rate, plannedTasks: tasks, arrivals, stoppedBy };
}

/** Returns part `index` of `parts` consecutive parts. */
const sectionOf = (values: readonly number[], index: number, parts: number): number[] =>
  values.slice(Math.floor((index * values.length) / parts), Math.floor(((index + 1) * values.length) / parts));

/**
 * Whether the quick tasks at the end waited longer than the typical ones of the second quarter, by the time in which more
 * tasks arrive than chance explains. The first quarter is omitted, because it begins with an empty queue. A run that
 * stopped early ended in a burst, so it keeps the threshold of the whole plan.
 */
function hasQueueGrown({ rate, plannedTasks, arrivals }: Run): boolean {
  const queued = arrivals.filter(({ ending }) => ending.kind === 'proved' || ending.kind === 'unfinished');
  const waitsMs = queued.map(({ latencyMs, lateMs }) => latencyMs - lateMs);
  const [earlierMs, laterMs] = [percentileOf(sectionOf(waitsMs, 1, 4), 50), percentileOf(sectionOf(waitsMs, 3, 4), 25)];
  const addedTasks = (rate * (laterMs - earlierMs)) / 1_000;
  return laterMs === Number.POSITIVE_INFINITY || addedTasks > Math.sqrt(plannedTasks) / 2;
}

/**
 * Returns a percentile, unless it falls on a task without a proof. Consecutive latencies are not independent, so the
 * interval comes from the percentiles of a few sections of the run, if each has enough tasks to have that percentile.
 */
function estimatePercentile(latenciesMs: readonly number[], percent: number, isSteady: boolean): Estimate | undefined {
  const value = significant(percentileOf(latenciesMs, percent));
  if (!Number.isFinite(value)) return undefined;
  const parts = Array.from({ length: SECTIONS }, (_, i) => percentileOf(sectionOf(latenciesMs, i, SECTIONS), percent));
  const hasEnough = latenciesMs.length * (100 - percent) >= 100 * SECTIONS;
  if (!isSteady || !hasEnough || !parts.every(Number.isFinite)) return { value };
  const { value: centre, high = centre } = estimateOf(parts);
  return { value, low: significant((value * centre) / high), high: significant((value * high) / centre) };
}

export interface Summary extends Run {
  readonly counts: Readonly<Record<Ending['kind'], number>>;
  readonly percentiles: Readonly<Record<'p50_ms' | 'p95_ms' | 'p99_ms', Estimate | undefined>>;
  readonly queueGrew: boolean;
  /** True if a backlog was proved more slowly. A short run at such a rate can end before its queue has grown. */
  readonly exceedsBacklog: boolean;
  /** The 99th percentile of the generator's delays, if it fell behind. */
  readonly behindMs: number | undefined;
}

/** `capacity` is the rate at which the network proved a backlog. */
export function summaryOf(run: Run, capacity = Number.POSITIVE_INFINITY): Summary {
  const counts = { proved: 0, refused: 0, failed: 0, unfinished: 0 };
  for (const { ending } of run.arrivals) counts[ending.kind] += 1;
  const queueGrew = hasQueueGrown(run);
  const latenciesMs = run.arrivals.map(({ latencyMs }) => latencyMs);
  const at = (percent: number) => estimatePercentile(latenciesMs, percent, !queueGrew && run.stoppedBy === undefined);
  const delaysMs = run.arrivals.map(({ lateMs }) => lateMs);
  const lateMs = percentileOf(delaysMs, 99);
  const percentiles = { p50_ms: at(50), p95_ms: at(95), p99_ms: at(99) };
  const behindMs = lateMs > LATE_MS_MAX ? lateMs : undefined;
  return { ...run, counts, percentiles, queueGrew, exceedsBacklog: run.rate >= capacity, behindMs };
}

export const isOverloaded = ({ queueGrew, exceedsBacklog }: Summary): boolean => queueGrew || exceedsBacklog;

/** Whether the network proved every planned task and kept up, with a 95th percentile of at most `targetMs`. */
export function meets(summary: Summary, targetMs = Number.POSITIVE_INFINITY): boolean {
  const { arrivals, counts, stoppedBy, percentiles } = summary;
  const keptUp = stoppedBy === undefined && !isOverloaded(summary) && counts.proved === arrivals.length;
  return keptUp && percentiles.p95_ms !== undefined && percentiles.p95_ms.value <= targetMs;
}
