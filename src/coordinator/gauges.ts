/** Computes the gauges that only the leader exports. metrics.ts describes each of them. */
import type { DatabaseClock } from '../store/index.ts';
import type { LeaderGauges, QueueGauges } from './metrics.ts';
import type { DatabaseOwnership } from './projection/index.ts';
import type { QueueCounter } from './queue-counter.ts';
import type { Replica } from './replica.ts';
import type { SaturationMonitor } from './saturation.ts';
import {
  estimateDemand,
  type Fleet,
  type HeartbeatTable,
  NO_POOL,
  type Pool,
  type PresentWorker,
} from './scheduler/index.ts';
import { assignmentsOf, invitationOf, recentDeaths, recentlyDead, slotsUsed } from './state/index.ts';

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
    const { queue, saturation } = this.#options;
    const count = queue.latest;
    if (!count) return undefined;
    const isSaturated = saturation.stage !== undefined;
    const { workers, queuedMs } = estimateDemand(count.work, this.#pools(), this.#scalableWorkers(), isSaturated);
    return {
      coordinator_queue_depth: [{ value: count.depth }],
      coordinator_queue_seconds: [{ value: queuedMs / 1_000 }],
      coordinator_workers_wanted: [...workers].map(([pool, value]) => ({ value, labels: { pool } })),
    };
  }

  /** Lists the worker pools. If several invitations name a pool, the last one describes it. */
  #pools(): Pool[] {
    const pools = new Map<string, Pool>();
    for (const { pool, limits } of this.#options.replica.state.invitations.values()) {
      if (pool !== undefined) pools.set(pool.name, { ...pool, owners: limits?.owners });
    }
    return [...pools.values()];
  }

  /** Lists the workers that an autoscaler counts. */
  #scalableWorkers(): PresentWorker[] {
    const { replica, fleet } = this.#options;
    const { state } = replica;
    const eligible = new Set(fleet.eligible().map(({ id }) => id));
    const workers: PresentWorker[] = [];
    for (const { id, slots, memoryBytes, owners, draining } of state.workers.values()) {
      const pool = invitationOf(state, id)?.pool?.name ?? NO_POOL;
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
