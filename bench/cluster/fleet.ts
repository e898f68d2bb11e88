/** Describes the workers that proved a benchmark's tasks. Their IDs are omitted, because an ID can contain a host name. */
import type { Client } from '../../src/client/index.ts';
import { plural, ZkraftError } from '../../src/common/index.ts';
import type { Row } from '../harness/report.ts';
import { sum } from '../harness/statistics.ts';
import { mapConcurrently } from './backlogs.ts';

export interface MeasuredWorker {
  readonly proofs: number;
  /** Undefined without an admin key, or if the worker has left. */
  readonly threads?: number | undefined;
  readonly kernel?: string | undefined;
}

export interface Fleet {
  readonly text: string;
  /** Threads of all workers, or undefined if those of any are unknown. */
  readonly threads: number | undefined;
  /** One row for each kind of worker. */
  readonly rows: Row[];
}

/** Kinds of worker that the answer lists. */
const KINDS_MAX = 3;

/** Returns the workers that `workerIds` names, which has one entry for each proof. */
export async function readFleet(client: Client, workerIds: readonly string[], isAdmin: boolean, signal: AbortSignal) {
  const proofsById = new Map<string, number>();
  for (const id of workerIds) proofsById.set(id, (proofsById.get(id) ?? 0) + 1);
  const workers = await mapConcurrently([...proofsById], async ([id, proofs]): Promise<MeasuredWorker> => {
    if (!isAdmin) return { proofs };
    try {
      const { usage, kernel } = await client.getWorker(id, { signal });
      return { proofs, threads: usage?.threads, kernel };
    } catch (error) {
      if (ZkraftError.from(error).code === 'worker_not_found') return { proofs };
      throw error;
    }
  });
  if (isAdmin) return fleetOf(workers);
  const text = `${plural(workers.length, 'worker')}; threads, kernels and core-hours need a key with the scope admin`;
  return { ...fleetOf(workers), text };
}

export function fleetOf(workers: readonly MeasuredWorker[]): Fleet {
  const kinds = new Map<string, MeasuredWorker[]>();
  for (const worker of workers) {
    const { threads, kernel = 'unknown' } = worker;
    const kind = threads === undefined ? 'unknown threads' : `${plural(threads, 'thread')} and the ${kernel} kernel`;
    kinds.set(kind, [...(kinds.get(kind) ?? []), worker]);
  }
  const rows = [...kinds]
    .map(([name, same]) => ({ name, figures: { proofs: sum(same.map(({ proofs }) => proofs)), workers: same.length } }))
    .sort((a, b) => b.figures.proofs - a.figures.proofs);
  const texts = rows
    .slice(0, KINDS_MAX)
    .map(({ name, figures }) => `${plural(figures.workers, 'worker')} with ${name}`);
  const others = sum(rows.slice(KINDS_MAX).map(({ figures }) => figures.workers));
  if (others > 0) texts.push(plural(others, 'other'));
  const known = workers.flatMap(({ threads }) => threads ?? []);
  return { text: texts.join('; '), threads: known.length === workers.length ? sum(known) : undefined, rows };
}
