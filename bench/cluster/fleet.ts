/** Describes the workers that proved a benchmark's tasks. */
import type { Client } from '../../src/client/index.ts';
import { plural, ZkraftError } from '../../src/common/index.ts';
import { sum } from '../harness/statistics.ts';
import { mapConcurrently } from './backlogs.ts';

export interface MeasuredWorker {
  readonly id: string;
  readonly proofs: number;
  /** Undefined without an admin key, or if the worker has left. */
  readonly threads?: number | undefined;
  readonly kernel?: string | undefined;
}

/** Number of workers that the answer names. The table has all of them. */
const NAMED_MAX = 3;

/** Returns the workers that `workerIds` names, which has one entry for each proof. */
export async function readFleet(client: Client, workerIds: readonly string[], isAdmin: boolean, signal: AbortSignal) {
  const proofsById = new Map<string, number>();
  for (const id of workerIds) proofsById.set(id, (proofsById.get(id) ?? 0) + 1);
  const workers = await mapConcurrently([...proofsById], async ([id, proofs]): Promise<MeasuredWorker> => {
    if (!isAdmin) return { id, proofs };
    try {
      const { usage, kernel } = await client.getWorker(id, { signal });
      return { id, proofs, threads: usage?.threads, kernel };
    } catch (error) {
      if (ZkraftError.from(error).code === 'worker_not_found') return { id, proofs };
      throw error;
    }
  });
  const fleet = fleetOf(workers);
  if (isAdmin) return fleet;
  return { ...fleet, text: `${fleet.text}; threads, kernels and core-hours need a key with the scope admin` };
}

/** Returns the answer, a row for each worker, and the threads of all workers unless those of one are unknown. */
export function fleetOf(workers: readonly MeasuredWorker[]) {
  const busiestFirst = workers.toSorted((a, b) => b.proofs - a.proofs);
  const rows = busiestFirst.map(({ id, proofs, threads, kernel = 'unknown' }) => ({
    name: threads === undefined ? id : `${id} (${plural(threads, 'thread')}, ${kernel} kernel)`,
    figures: { proofs },
  }));
  const known = workers.flatMap(({ threads }) => threads ?? []);
  const threads = known.length === workers.length ? sum(known) : undefined;
  const names = rows.slice(0, NAMED_MAX).map(({ name }) => name);
  if (rows.length > NAMED_MAX) names.push(`and ${plural(rows.length - NAMED_MAX, 'other worker')}`);
  const total = threads !== undefined && rows.length > 1 ? `; ${plural(threads, 'thread')} in all` : '';
  return { text: names.join(', ') + total, threads, rows };
}
