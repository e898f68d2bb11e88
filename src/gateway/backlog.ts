/**
 * Limits each owner's pending tasks, so that one owner cannot fill the queue.
 *
 * The gateway counts an owner's pending tasks in the database, then keeps an estimate by adding the tasks that it
 * admits. The gateway queries the database only if no estimate exists, the last query failed or a submission would
 * exceed the limit. Gateways keep separate estimates, so an owner who uses several gateways can exceed the limit by the
 * number of tasks that each gateway admits between queries.
 */
import { performance } from 'node:perf_hooks';
import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../common/index.ts';

export interface BacklogOptions {
  /** Maximum pending tasks per owner. */
  readonly max: number;
  /** Counts an owner's pending tasks, stopping at `atMost`. */
  readonly count: (owner: string, atMost: number) => Promise<number>;
}

interface Estimate {
  /** The owner's pending tasks at the last database count, plus the tasks that this gateway has admitted since. */
  pending: number;
  /** Whether the last query for the owner's pending task count failed or timed out. */
  readonly countFailed: boolean;
  /** Earliest time of the next count, on the `performance.now()` clock. */
  readonly nextCountMs: number;
}

const OWNERS_MAX = 10_000;
const RECOUNT_MS_MIN = 1_000;
const FAILURE_PAUSE_MS_MAX = 10_000;
/**
 * Minimum delay between a successful count of an owner's tasks and the next count, as a multiple of the query's
 * duration. The delay limits database load, because counting a large queue is expensive.
 */
const PAUSE_FACTOR = 20;

export class Backlog {
  readonly #options: BacklogOptions;
  readonly #estimates = new LRUCache<string, Estimate>({ max: OWNERS_MAX });
  readonly #counting = new Map<string, Promise<Estimate>>();

  constructor(options: BacklogOptions) {
    this.#options = options;
  }

  /** Reserves capacity for `tasks` new tasks, or rejects with `backlog_full`. */
  async admit(owner: string, tasks: number): Promise<void> {
    const { max } = this.#options;
    let estimate = this.#estimates.get(owner);
    const needsRecount = estimate === undefined || estimate.countFailed || estimate.pending + tasks > max;
    if (estimate === undefined || (needsRecount && performance.now() >= estimate.nextCountMs)) {
      estimate = await this.#countOnce(owner);
    }
    if (estimate.pending + tasks > max) {
      throw new ZkraftError(
        'backlog_full',
        `this request would exceed your pending task limit: you have about ${estimate.pending} pending tasks, and the limit is ${max} (server.pending_tasks_max); retry later`,
      );
    }
    estimate.pending += tasks;
  }

  /** Recounts an owner's tasks. Concurrent callers share one query. */
  #countOnce(owner: string): Promise<Estimate> {
    const inFlight = this.#counting.get(owner);
    if (inFlight !== undefined) return inFlight;
    const counting = this.#count(owner).finally(() => this.#counting.delete(owner));
    this.#counting.set(owner, counting);
    return counting;
  }

  async #count(owner: string): Promise<Estimate> {
    const startedMs = performance.now();
    // If the count fails, keep the previous estimate instead of failing the request. If the database is down, the
    // request's next query reports the error.
    const counted = await this.#options.count(owner, this.#options.max).catch(() => undefined);
    const endedMs = performance.now();
    const durationMs = endedMs - startedMs;
    const pauseMs = counted === undefined ? Math.min(FAILURE_PAUSE_MS_MAX, 5 * durationMs) : PAUSE_FACTOR * durationMs;
    const nextCountMs = endedMs + Math.max(RECOUNT_MS_MIN, pauseMs);
    const pending = counted ?? this.#estimates.get(owner)?.pending ?? 0;
    const estimate = { pending, countFailed: counted === undefined, nextCountMs };
    this.#estimates.set(owner, estimate);
    return estimate;
  }
}
