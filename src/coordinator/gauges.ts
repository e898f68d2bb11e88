/** Computes the gauges that only the leader exports, and the figures of the pools. metrics.ts describes the gauges. */
import type { DatabaseClock, PoolStatus } from '../store/index.ts';
import type { LeaderGauges, QueueGauges } from './metrics.ts';
import type { DatabaseOwnership } from './projection/index.ts';
import type { QueueCount, QueueCounter } from './queue-counter.ts';
import type { Replica } from './replica.ts';
import type { SaturationMonitor } from './saturation.ts';
import {
  type Demand,
  describePools,
  estimateDemand,
  type Fleet,
  type HeartbeatTable,
  NO_POOL,
  type PresentWorker,
} from './scheduler/index.ts';
import { assignmentsOf, invitationOf, loadOf, recentDeaths, recentlyDead, slotsUsed } from './state/index.ts';

export interface GaugesOptions {
  readonly replica: Replica;
  readonly fleet: Fleet;
  readonly heartbeats: HeartbeatTable;
  readonly queue: QueueCounter;
  readonly saturation: SaturationMonitor;
  readonly database: DatabaseOwnership;
  readonly clock: DatabaseClock;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

export class Gauges {
  readonly #options: GaugesOptions;

  constructor(options: GaugesOptions) {
    this.#options = options;
  }

  ofLeader(): LeaderGauges {
    const { replica, fleet, heartbeats, database, clock, now } = this.#options;
    const { state } = replica;
    let active = 0;
    let slots = 0;
    let ejected = 0;
    for (const worker of state.workers.values()) {
      if (fleet.breaker.stateOf(worker.id) === 'ejected') ejected += 1;
      if (heartbeats.liveness(worker.id, now()) === 'active') active += 1;
      slots += worker.slots;
    }
    return {
      coordinator_workers_total: state.workers.size,
      coordinator_workers_active: active,
      coordinator_workers_suspect: state.workers.size - active,
      coordinator_workers_dead: recentlyDead(state, clock.wallNow()).length,
      coordinator_recent_worker_deaths: recentDeaths(state, clock.wallNow()).length,
      coordinator_workers_ejected: ejected,
      coordinator_capacity_total: slots,
      coordinator_capacity_used: slotsUsed(state),
      coordinator_clock_skew_seconds: clock.skewMs / 1_000,
      coordinator_outbox_size: state.outbox.size,
      coordinator_database_ready: Number(database.isOwned && database.projector.isHealthy),
    };
  }

  /** Returns undefined unless the latest count of the pending tasks succeeded. */
  ofQueue(): QueueGauges | undefined {
    const count = this.#options.queue.latest;
    if (!count) return undefined;
    const { workers, queuedMs } = this.#demand(count);
    return {
      coordinator_queue_depth: [{ value: count.depth }],
      coordinator_queue_seconds: [{ value: queuedMs / 1_000 }],
      coordinator_workers_wanted: [...workers].map(([pool, value]) => ({ value, labels: { pool } })),
    };
  }

  /** Describes the pools by name. The list is empty unless the latest count of the pending tasks succeeded. */
  ofPools(): PoolStatus[] {
    const { replica, fleet, queue } = this.#options;
    const count = queue.latest;
    if (!count || count.pools.size === 0) return [];
    const wanted = this.#demand(count).workers;
    const pools = new Map<string | undefined, PoolStatus>();
    for (const [name, pending] of count.pools)
      pools.set(name, { name, workers: 0, slots: 0, used: 0, pending, workers_wanted: wanted.get(name) ?? 0 });
    for (const worker of fleet.eligible()) {
      const pool = pools.get(worker.pool);
      if (pool === undefined) continue;
      pool.workers += 1;
      pool.slots += worker.slots;
      pool.used += loadOf(replica.state, worker.id);
    }
    return [...pools.values()];
  }

  #demand(count: QueueCount): Demand {
    const isSaturated = this.#options.saturation.stage !== undefined;
    const { replica, clock } = this.#options;
    const pools = describePools(replica.state, [...count.pools.keys()], clock.wallNow());
    return estimateDemand(count.work, pools, this.#scalableWorkers(), isSaturated);
  }

  /** Lists the workers that an autoscaler counts. */
  #scalableWorkers(): PresentWorker[] {
    const { replica, fleet } = this.#options;
    const { state } = replica;
    const eligible = new Set(fleet.eligible().map(({ id }) => id));
    const workers: PresentWorker[] = [];
    for (const { id, slots, memoryBytes, owners, pool: joined, draining } of state.workers.values()) {
      // The Helm chart's workers join their pools only once every coordinator is upgraded.
      const pool = joined ?? invitationOf(state, id)?.pool?.name ?? NO_POOL;
      const isEligible = eligible.has(id);
      // Outside the pools, an autoscaler adds shared workers, which cannot replace a worker that is limited to owners.
      const isScalable = pool !== NO_POOL || (owners === undefined && isEligible);
      if (draining || !isScalable) continue;
      const assignments = assignmentsOf(state, id).map(({ spec }) => fleet.taskViewOf(spec).cost);
      workers.push({ pool, slots, memoryBytes, assignments, isEligible });
    }
    return workers;
  }
}
