/** Estimates the rate of a job that each single thread or connection of a network would allow. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from 'pg';
import { createClient } from '../../../src/client/index.ts';
import { usageOf } from '../../cluster/usage.ts';
import type { Row } from '../../harness/report.ts';
import { significant, sum } from '../../harness/statistics.ts';

const SAMPLE_MS = 100;
/** Longest time for reading the events of a job, which has up to a million rows. */
const EVENTS_MS_MAX = 10 * 60_000;

/** The CPU times of a whole job. A time is 0 on a system that does not report it. */
export interface JobCosts {
  readonly rows: number;
  /** Undefined if the leader changed during the job. */
  readonly leader: { readonly allMs: number; readonly mainThreadMs: number } | undefined;
  readonly verifierThreads: number;
  readonly projectionMs: number;
  /** The gateway's main thread. */
  readonly gatewayMs: number;
  readonly clientMs: number;
  readonly eventsPerSecond: number;
}

/** Returns the ceilings that `costs` determine, and the lowest one unless any is missing. */
export function ceilingsOf(costs: JobCosts): { ceilings: Row[]; lowest: Row | undefined } {
  const { rows, leader, verifierThreads: threads } = costs;
  const rateOf = (cpuMs = 0): number => (cpuMs > 0 ? (1_000 * rows) / cpuMs : 0);
  const row = (name: string, rate: number, more: Row['figures'] = {}) => ({
    name,
    figures: { rows_per_s: significant(rate), ...more },
  });
  // The other threads also compile code, collect garbage and write the Raft log, so the verifier's ceiling is underestimated.
  const threadRate = rateOf(leader && leader.allMs - leader.mainThreadMs);
  const all = [
    row("the leader's main thread", rateOf(leader?.mainThreadMs)),
    row("the verifier's threads", threads * threadRate, { threads, thread_rows_per_s: significant(threadRate) }),
    row("the projection's connection", rateOf(costs.projectionMs)),
    row("a gateway's main thread", rateOf(costs.gatewayMs)),
    row('an event stream', costs.eventsPerSecond),
    row("the job's client", rateOf(costs.clientMs)),
  ];
  const ceilings = all.filter(({ figures }) => figures.rows_per_s > 0);
  const [lowest] = ceilings.toSorted((a, b) => a.figures.rows_per_s - b.figures.rows_per_s);
  return { ceilings, lowest: ceilings.length === all.length ? lowest : undefined };
}

/**
 * Runs `body`, and returns the CPU time that PostgreSQL's backends spent meanwhile on the one connection with the application
 * name `name`. If that connection is replaced, the time since the last sample of the old one is lost.
 */
export async function withBackendCpu<Result>(
  database: Pick<Client, 'query'>,
  name: string,
  body: () => Promise<Result>,
): Promise<{ result: Result; cpuMs: number }> {
  const cpuMsByPid = new Map<number, number>();
  /** Updates the times of the known backends, and returns whether one of them still exists. */
  const update = (): boolean => {
    let exists = false;
    for (const pid of cpuMsByPid.keys()) {
      const usage = usageOf(pid);
      if (usage === undefined) continue;
      cpuMsByPid.set(pid, usage.cpuMs);
      exists = true;
    }
    return exists;
  };
  // Query only while no backend is known, because the query adds to PostgreSQL's CPU time.
  const sample = async (): Promise<number> => {
    if (!update()) {
      const { rows } = await database.query<{ pid: number }>(
        'SELECT pid FROM pg_stat_activity WHERE application_name = $1',
        [name],
      );
      for (const { pid } of rows) cpuMsByPid.set(pid, cpuMsByPid.get(pid) ?? 0);
      update();
    }
    return sum([...cpuMsByPid.values()]);
  };
  const beforeMs = await sample();
  let isRunning = true;
  const sampleAll = async (): Promise<void> => {
    while (isRunning) await sleep(SAMPLE_MS).then(sample);
  };
  const running = body().finally(() => {
    isRunning = false;
  });
  const [result] = await Promise.all([running, sampleAll()]);
  return { result, cpuMs: (await sample()) - beforeMs };
}

/** Reads the owner's events from the first until `rows` items of batches have completed, and returns their rate. */
export async function eventsPerSecond(url: string, rows: number, signal: AbortSignal): Promise<number> {
  const startedMs = performance.now();
  let count = 0;
  const limit = AbortSignal.any([signal, AbortSignal.timeout(EVENTS_MS_MAX)]);
  for await (const { type } of createClient({ url }).events({ after: '0', signal: limit })) {
    if (type === 'item.completed') count += 1;
    if (count === rows) break;
  }
  return (1_000 * rows) / (performance.now() - startedMs);
}
