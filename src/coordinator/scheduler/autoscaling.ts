/** Estimates how many workers each pool needs. The leader exports the estimates as a metric for autoscalers. */
import type { WorkerPool } from '../../common/index.ts';
import type { CircuitView } from './policy.ts';

/** Time within which the wanted workers would clear the queue. */
const DRAIN_MS = 60_000;
/** Time per proof from which tasks add almost nothing to the load of a saturated network. */
const SLOW_PROOF_MS = 10_000;
/** The name that stands for the shared workers outside all pools. Prometheus treats an empty label as absent. */
export const NO_POOL = '';

type Cost = CircuitView['cost'];

/** The pending tasks of one owner and circuit, and the estimated time for which each occupies a slot. */
export interface QueuedWork {
  readonly owner: string;
  /** Whether only workers that are limited to the owner may receive the tasks. */
  readonly isDedicated: boolean;
  readonly cost: Cost;
  readonly tasks: number;
  readonly proofMs: number;
}

/** A registered worker that is not stopping. */
export interface PresentWorker {
  /** The name of its pool, or `NO_POOL`. */
  readonly pool: string;
  readonly slots: number;
  readonly memoryBytes: number;
  /** False if it can receive no tasks, for example because it is quarantined. */
  readonly isEligible: boolean;
  /** The memory that each of its assignments needs. */
  readonly assignments: readonly Cost[];
}

export interface Demand {
  /** The workers that each pool needs, by name. A number can exceed the pool's `workersMax`. */
  readonly workers: ReadonlyMap<string, number>;
  /** Time that one slot would need for the pending tasks that those workers could run. */
  readonly queuedMs: number;
}

export type Pool = WorkerPool & { readonly owners?: readonly string[] | undefined };

/**
 * Estimates the workers needed to run the current assignments and to clear the queue within a minute. A proof that takes
 * longer counts as one slot, because it cannot use more. Assignments count because the queue is empty while the workers
 * keep up with the load, and an estimate of zero would make an autoscaler remove those workers.
 *
 * A task counts for only one pool, so that one task does not start a worker in each. Among the pools that could run it,
 * those that are limited to owners fill up first, and then those with the least memory. A task that suits no pool counts
 * for `NO_POOL`, unless it is too large for every worker there.
 *
 * While the network is saturated, pending tasks ask only for a first worker, unless their proofs are slow.
 */
export function estimateDemand(
  queue: readonly QueuedWork[],
  pools: readonly Pool[],
  workers: readonly PresentWorker[],
  isSaturated = false,
): Demand {
  const present = workers.filter(({ isEligible }) => isEligible);
  const ordered = pools
    .map((pool) => withLoad(pool, present))
    .sort(
      (a, b) => Number(!a.owners) - Number(!b.owners) || a.memoryBytes - b.memoryBytes || (a.name < b.name ? -1 : 1),
    );
  // Without workers, their size is unknown. Every task then counts, so that an autoscaler starts the first worker.
  const sizes = present.filter(({ pool }) => pool === NO_POOL).map(({ memoryBytes }) => memoryBytes);
  const memoryBytes = sizes.length === 0 ? Number.POSITIVE_INFINITY : Math.max(...sizes);
  const rest = withLoad({ name: NO_POOL, slots: 1, memoryBytes, workersMax: Number.POSITIVE_INFINITY }, present);

  let queuedMs = 0;
  for (const { owner, isDedicated, cost, tasks, proofMs } of queue) {
    const canRun = (pool: Pool): boolean =>
      pool.workersMax > 0 && (pool.owners?.includes(owner) ?? !isDedicated) && proofsAtOnce(pool, cost) >= 1;
    const able = (ordered.some(canRun) ? ordered : [rest]).filter(canRun);
    if (able.length > 0) queuedMs += tasks * proofMs;
    let slots = (tasks * Math.min(proofMs, DRAIN_MS)) / DRAIN_MS;
    if (isSaturated && proofMs < SLOW_PROOF_MS) slots = able.some(({ load }) => load > 0) ? 0 : Math.min(slots, 1);
    for (const pool of able) {
      const atOnce = proofsAtOnce(pool, cost);
      const taken = pool === able.at(-1) ? slots : Math.min(slots, Math.max(0, pool.workersMax - pool.load) * atOnce);
      pool.load += taken / atOnce;
      slots -= taken;
    }
  }
  const wantedBy = ({ name, load }: typeof rest): number => {
    // A sum of fractions can exceed a whole number by a rounding error.
    const needed = Math.max(0, Math.ceil(load - 1e-9));
    // An autoscaler counts an ineligible worker as a replica, so a pool with work needs another in its place.
    return needed > 0 ? needed + workers.filter(({ pool, isEligible }) => pool === name && !isEligible).length : 0;
  };
  return { workers: new Map([rest, ...ordered].map((pool) => [pool.name, wantedBy(pool)])), queuedMs };
}

/** Adds the number of workers that a pool's assignments occupy. The slots of present workers replace the declared ones. */
function withLoad(pool: Pool, present: readonly PresentWorker[]): Pool & { load: number } {
  const workers = present.filter((worker) => worker.pool === pool.name);
  const shareOf = (worker: PresentWorker): number =>
    Math.min(1, sum(worker.assignments.map((cost) => 1 / Math.max(1, proofsAtOnce(worker, cost)))));
  const slots = workers.length === 0 ? pool.slots : sum(workers.map((worker) => worker.slots)) / workers.length;
  return { ...pool, slots, load: sum(workers.map(shareOf)) };
}

/** Returns how many proofs of a circuit the slots and the memory of a worker allow. It is below 1 if none fits. */
const proofsAtOnce = ({ slots, memoryBytes }: Pick<Pool, 'slots' | 'memoryBytes'>, cost: Cost): number =>
  Math.min(slots, Math.floor((memoryBytes - cost.keyBytes) / Math.max(1, cost.proofBytes)));

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
