/**
 * Enforces each owner's quotas: a limit on pending proofs, and optionally a limit on proofs per day. Each item of a batch
 * counts as one proof.
 *
 * The gateway counts an owner's tasks in the database, then keeps an estimate by adding the tasks that it admits. The
 * gateway queries the database only if the estimate is absent or a few seconds old, the last query failed or a
 * submission would exceed a limit. Gateways keep separate estimates, so an owner who uses several gateways can exceed a
 * limit by the number of tasks that each gateway admits between queries.
 */
import { performance } from 'node:perf_hooks';
import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../../common/index.ts';
import type { OwnerQuota } from '../../store/index.ts';

export interface BacklogOptions {
  /** Maximum pending tasks of an owner that has no limit of its own. */
  readonly max: number;
  /** Counts an owner's pending tasks, stopping at `atMost`. */
  readonly count: (owner: string, atMost: number) => Promise<number>;
  readonly quota?: (owner: string) => Promise<OwnerQuota | undefined>;
}

interface Counts {
  /** The owner's pending tasks at the last database count, plus the tasks that this gateway has admitted since. */
  pending: number;
  readonly pendingMax: number;
  /** The same estimate for the proofs that count towards the daily limit. */
  daily: number;
  readonly dailyMax: number;
}

interface Estimate extends Counts {
  readonly countedMs: number;
  /** Whether the last query for the owner's pending task count failed or timed out. */
  readonly countFailed: boolean;
  /** Earliest time of the next count, on the `performance.now()` clock. */
  readonly nextCountMs: number;
}

const OWNERS_MAX = 10_000;
const RECOUNT_MS_MIN = 1_000;
/** Age at which an estimate is replaced, so that changed limits and the admissions of other gateways take effect. */
const ESTIMATE_MS_MAX = 5_000;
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

  /**
   * Reserves capacity for `tasks` new tasks, or rejects with `proof_quota_exceeded` or `backlog_full`. If the
   * owner has no estimate and the count fails, rejects with the error of the count.
   */
  async admit(owner: string, tasks: number): Promise<void> {
    let estimate = this.#estimates.get(owner);
    if (estimate === undefined || needsRecount(estimate, tasks)) estimate = await this.#countOnce(owner);
    const { pending, pendingMax, daily, dailyMax } = estimate;
    if (daily + tasks > dailyMax) {
      throw new ZkraftError(
        'proof_quota_exceeded',
        `this request would exceed your daily quota: it adds ${tasks} to about ${daily} proofs that are unfinished or that completed, failed or were cancelled today, and the limit is ${dailyMax}; retry after midnight UTC, or ask the operator to raise the limit (server.daily_proofs_max, or zkraft admin owners set)`,
      );
    }
    if (pending + tasks > pendingMax) {
      throw new ZkraftError(
        'backlog_full',
        `this request would exceed your pending task limit: it adds ${tasks} to about ${pending} pending tasks, and the limit is ${pendingMax} (server.pending_tasks_max, or zkraft admin owners set); ${tasks > pendingMax ? 'ask the operator to raise the limit' : 'retry later'}`,
      );
    }
    estimate.pending += tasks;
    estimate.daily += tasks;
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
    const previous = this.#estimates.get(owner);
    // If the count fails, keep the previous estimate. Without an estimate, the owner's limits are unknown.
    const counts = await this.#read(owner).catch((error) => previous ?? Promise.reject(error));
    const countFailed = counts === previous;
    const endedMs = performance.now();
    const durationMs = endedMs - startedMs;
    const pauseMs = countFailed ? Math.min(FAILURE_PAUSE_MS_MAX, 5 * durationMs) : PAUSE_FACTOR * durationMs;
    const nextCountMs = endedMs + Math.max(RECOUNT_MS_MIN, pauseMs);
    const estimate = { ...counts, countedMs: endedMs, countFailed, nextCountMs };
    this.#estimates.set(owner, estimate);
    return estimate;
  }

  async #read(owner: string): Promise<Counts> {
    const quota = await this.#options.quota?.(owner);
    const pendingMax = quota?.pendingProofsMax ?? this.#options.max;
    return {
      pending: await this.#options.count(owner, pendingMax),
      pendingMax,
      daily: quota?.dailyProofs ?? 0,
      dailyMax: quota?.dailyProofsMax ?? Number.POSITIVE_INFINITY,
    };
  }
}

function needsRecount(estimate: Estimate, tasks: number): boolean {
  const { pending, pendingMax, daily, dailyMax, countFailed, countedMs, nextCountMs } = estimate;
  const nowMs = performance.now();
  const isOver = pending + tasks > pendingMax || daily + tasks > dailyMax;
  return nowMs >= nextCountMs && (isOver || countFailed || nowMs - countedMs >= ESTIMATE_MS_MAX);
}
