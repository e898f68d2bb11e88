/** Estimates how many workers each pool needs. The leader exports the estimates as a metric for autoscalers. */
import type { WorkerLimits, WorkerPool } from '../../common/index.ts';
import { type CoordinatorState, isObsolete, mayServe, offersByPool } from '../state/index.ts';
import type { CircuitView } from './policy.ts';

/** Time within which the wanted workers would clear the queue. */
const DRAIN_MS = 60_000;
/** Time per proof from which tasks add almost nothing to the load of a saturated network. */
const SLOW_PROOF_MS = 10_000;
/** The name that stands for the shared workers outside all pools. Prometheus treats an empty label as absent. */
export const NO_POOL = '';

type Cost = CircuitView['cost'];

/** The pending tasks of one lane and circuit, and the estimated time for which each occupies a slot. */
export interface QueuedWork {
  readonly owner: string;
  readonly pool?: string | undefined;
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

/** A pool, or the group `NO_POOL`. Its `workersMax` is 0 unless it is autoscaled. */
export interface Pool extends WorkerPool {
  /** The limits that a new worker would have, or the alternatives. A pool without any shows the demand that names it. */
  readonly offers: readonly WorkerLimits[];
}

/** The size of a pool that the Helm chart has not described. Every task then counts, so that its first worker starts. */
const UNKNOWN_SIZE = { slots: 1, memoryBytes: Number.POSITIVE_INFINITY };

/**
 * Describes the named pools, and the groups with ephemeral invitations, which are autoscaled. The new workers of such a
 * group use one of the operator's ephemeral invitations, or the Helm chart's newest, which also gives their size.
 */
export function describePools(state: CoordinatorState, names: readonly string[], nowMs: number): Pool[] {
  const groups = new Map<string, { own: WorkerLimits[]; places: number; chart?: Pool }>();
  for (const invitation of state.invitations.values()) {
    const { ephemeral, limits = {}, pool: fromChart } = invitation;
    const { pool: name = fromChart?.name ?? NO_POOL, owners } = limits;
    if (ephemeral === undefined || isObsolete(invitation, nowMs) || (name === NO_POOL && owners)) continue;
    const group = groups.get(name) ?? { own: [], places: 0 };
    groups.set(name, group);
    if (fromChart === undefined) {
      group.own.push(limits);
      group.places += ephemeral.places;
    } else group.chart = { ...fromChart, offers: [limits] };
  }
  const offers = offersByPool(state, nowMs);
  return [...new Set([...names, ...groups.keys()])].map((name) => {
    const { own = offers.get(name) ?? [], places = 0, chart } = groups.get(name) ?? {};
    return { name, ...UNKNOWN_SIZE, workersMax: places, ...chart, offers: [...own, ...(chart?.offers ?? [])] };
  });
}

/**
 * Estimates the workers needed to run the current assignments and to clear the queue within a minute. A proof that takes
 * longer counts as one slot, because it cannot use more. Assignments count because the queue is empty while the workers
 * keep up with the load, and an estimate of zero would make an autoscaler remove those workers.
 *
 * A task counts for only one pool, so that one task does not start a worker in each. If it names none, the autoscaled pools
 * that could run it fill up in turn: first those that are limited to owners, and then those with the least memory. Without
 * such a pool, it counts for `NO_POOL`, or if those workers cannot run it, for the first other pool that can.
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
  const isShared = ({ offers }: Pool): number => Number(offers.some(({ owners }) => owners === undefined));
  const unpooled: Pool = { name: NO_POOL, ...UNKNOWN_SIZE, workersMax: 0, offers: [{}] };
  const ordered = (pools.some(({ name }) => name === NO_POOL) ? pools : [unpooled, ...pools])
    .toSorted((a, b) => isShared(a) - isShared(b) || a.memoryBytes - b.memoryBytes || (a.name < b.name ? -1 : 1))
    .map((pool) => withLoad(pool, present));

  let queuedMs = 0;
  for (const work of queue) {
    const { cost, tasks, proofMs } = work;
    const mayRun = ({ name, offers }: Pool): boolean =>
      offers.length === 0 ? name === work.pool : offers.some((limits) => mayServe(limits, work));
    const suitable = ordered.filter((pool) => mayRun(pool) && proofsAtOnce(pool, cost) >= 1);
    const autoscaled = suitable.filter(({ workersMax }) => workersMax > 0);
    const fallback = suitable.find(({ name }) => name === NO_POOL) ?? suitable[0];
    const able = autoscaled.length > 0 || fallback === undefined ? autoscaled : [fallback];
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
  const wantedBy = ({ name, load }: (typeof ordered)[number]): number => {
    // A sum of fractions can exceed a whole number by a rounding error.
    const needed = Math.max(0, Math.ceil(load - 1e-9));
    // An autoscaler counts an ineligible worker as a replica, so a pool with work needs another in its place.
    return needed > 0 ? needed + workers.filter(({ pool, isEligible }) => pool === name && !isEligible).length : 0;
  };
  return {
    workers: new Map(ordered.toSorted((a, b) => (a.name < b.name ? -1 : 1)).map((pool) => [pool.name, wantedBy(pool)])),
    queuedMs,
  };
}

/** Adds the number of workers that a pool's assignments occupy. Present workers give the slots, and an unknown memory. */
function withLoad(pool: Pool, present: readonly PresentWorker[]): Pool & { load: number } {
  const workers = present.filter((worker) => worker.pool === pool.name);
  const shareOf = (worker: PresentWorker): number =>
    Math.min(1, sum(worker.assignments.map((cost) => 1 / Math.max(1, proofsAtOnce(worker, cost)))));
  const slots = workers.length === 0 ? pool.slots : sum(workers.map((worker) => worker.slots)) / workers.length;
  const isMeasured = pool.memoryBytes === UNKNOWN_SIZE.memoryBytes && workers.length > 0;
  const memoryBytes = isMeasured ? Math.max(...workers.map((worker) => worker.memoryBytes)) : pool.memoryBytes;
  return { ...pool, slots, memoryBytes, load: sum(workers.map(shareOf)) };
}

/** Returns how many proofs of a circuit the slots and the memory of a worker allow. It is below 1 if none fits. */
const proofsAtOnce = ({ slots, memoryBytes }: Pick<Pool, 'slots' | 'memoryBytes'>, cost: Cost): number =>
  Math.min(slots, Math.floor((memoryBytes - cost.keyBytes) / Math.max(1, cost.proofBytes)));

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
