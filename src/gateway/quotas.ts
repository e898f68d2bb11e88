/**
 * Each owner's use of its quotas: pending proofs, proofs per day and stored bytes. Each item of a batch counts as one
 * proof. Requests reach a quota only through `RequestAdmission`.
 *
 * The gateway reads an owner's usage from the database, then keeps an estimate by adding what it stores. Gateways keep
 * separate estimates, so an owner who uses several gateways can exceed a limit by what each admits between two queries.
 */
import { performance } from 'node:perf_hooks';
import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../common/index.ts';
import { type OwnerQuota, storageQuotaExceeded } from '../store/index.ts';

export interface QuotaOptions {
  /** Maximum pending tasks of an owner that has no limit of its own. */
  readonly max: number;
  /** Counts an owner's pending tasks. */
  readonly count: (owner: string) => Promise<number>;
  /** Reads an owner's limits and daily usage. */
  readonly quota?: (owner: string) => Promise<OwnerQuota | undefined>;
  /** The storage quota, and a function that reads the bytes that count against it. */
  readonly storage?: { readonly bytesMax: number; read(owner: string): Promise<number> } | undefined;
}

/** The result of counting an owner's tasks. */
interface Counts {
  readonly pending: number;
  readonly pendingMax: number;
  /** The proofs that count towards the daily limit. */
  readonly daily: number;
  readonly dailyMax: number;
  /** The tasks that this gateway had stored when the query started. */
  readonly storedTasks: number;
}

const OWNERS_MAX = 10_000;
const RECOUNT_MS_MIN = 1_000;
/** Age at which an estimate is replaced, so that changed limits and the admissions of other gateways take effect. */
const ESTIMATE_MS_MAX = 5_000;
const FAILURE_PAUSE_MS_MAX = 10_000;
/**
 * Minimum delay between a successful count of an owner's tasks and the next count, as a multiple of the query's
 * duration. The delay limits the load on a slow database.
 */
const PAUSE_FACTOR = 20;
/** Fraction of the storage quota that a gateway admits on one measurement. It bounds what gateways can overshoot. */
const UNMEASURED_SHARE = 1 / 64;

/** The accounts of the most recent owners. `memo(owner)` returns an owner's account. */
export const createQuotas = (options: QuotaOptions) =>
  new LRUCache<string, QuotaAccount>({ max: OWNERS_MAX, memoMethod: (owner) => new QuotaAccount(owner, options) });

export type Quotas = ReturnType<typeof createQuotas>;

/** One owner's usage. All times are on the `performance.now()` clock. */
export class QuotaAccount {
  readonly #owner: string;
  readonly #options: QuotaOptions;
  /** What the owner's requests in progress have reserved. */
  readonly #reserved = { tasks: 0, bytes: 0 };
  /** What the owner's requests have stored since this gateway created the account. */
  readonly #stored = { tasks: 0, bytes: 0 };
  #counts: Counts | undefined;
  /** When to count the owner's tasks again: from `earliestMs` if the estimate exceeds a quota, otherwise from `dueMs`. */
  #recount = { earliestMs: 0, dueMs: 0 };
  #measurement = { bytes: 0, storedBytes: 0, dueMs: 0 };
  /** The queries in progress, which concurrent requests share. */
  #counting: Promise<void> | undefined;
  #measuring: Promise<void> | undefined;

  constructor(owner: string, options: QuotaOptions) {
    this.#owner = owner;
    this.#options = options;
  }

  /**
   * Reads the usage again if the estimate is too old for a reservation of this amount, and returns the function that makes
   * the reservation. Rejects with the error of a query if there is no estimate.
   */
  async prepare(tasks: number, bytes: number): Promise<(exactTasks?: number) => void> {
    const { storage } = this.#options;
    if (tasks > 0 && this.#needsCount(tasks)) {
      this.#counting ??= this.#count().finally(() => {
        this.#counting = undefined;
      });
      await this.#counting;
    }
    if (bytes > 0 && storage !== undefined && this.#needsMeasurement(bytes, storage.bytesMax)) {
      this.#measuring ??= this.#measure(storage).finally(() => {
        this.#measuring = undefined;
      });
      await this.#measuring;
    }
    return (exactTasks = tasks) => this.#reserve(exactTasks, bytes);
  }

  /**
   * Reserves an amount until `release`, or throws `proof_quota_exceeded`, `backlog_full` or `storage_quota_exceeded`. Throws
   * `rate_limited` if the amount may fit once the owner's other requests have ended.
   */
  #reserve(tasks: number, bytes: number): void {
    const { storage } = this.#options;
    if (tasks > 0) this.#checkTasks(tasks, this.#counts as Counts);
    if (bytes > 0 && storage !== undefined) this.#checkBytes(bytes, storage.bytesMax);
    this.#reserved.tasks += tasks;
    this.#reserved.bytes += bytes;
  }

  /** Ends a reservation. The amount continues to count only if it was stored. */
  release(tasks: number, bytes: number, isStored: boolean): void {
    this.#reserved.tasks -= tasks;
    this.#reserved.bytes -= bytes;
    if (!isStored) return;
    this.#stored.tasks += tasks;
    this.#stored.bytes += bytes;
  }

  #needsCount(tasks: number): boolean {
    if (this.#counts === undefined) return true;
    const { pending, pendingMax, daily, dailyMax, storedTasks } = this.#counts;
    const added = this.#stored.tasks - storedTasks + this.#reserved.tasks + tasks;
    const isOver = pending + added > pendingMax || daily + added > dailyMax;
    return performance.now() >= (isOver ? this.#recount.earliestMs : this.#recount.dueMs);
  }

  async #count(): Promise<void> {
    const startedMs = performance.now();
    let hasFailed = false;
    try {
      this.#counts = await this.#readCounts(this.#stored.tasks);
    } catch (error) {
      // Keep the previous estimate. Without an estimate, the owner's limits are unknown.
      if (this.#counts === undefined) throw error;
      hasFailed = true;
    }
    const endedMs = performance.now();
    const durationMs = endedMs - startedMs;
    const pauseMs = hasFailed ? Math.min(FAILURE_PAUSE_MS_MAX, 5 * durationMs) : PAUSE_FACTOR * durationMs;
    const earliestMs = endedMs + Math.max(RECOUNT_MS_MIN, pauseMs);
    this.#recount = { earliestMs, dueMs: hasFailed ? earliestMs : Math.max(earliestMs, endedMs + ESTIMATE_MS_MAX) };
  }

  async #readCounts(storedTasks: number): Promise<Counts> {
    const quota = await this.#options.quota?.(this.#owner);
    const pendingMax = quota?.pending_proofs_max ?? this.#options.max;
    return {
      pending: await this.#options.count(this.#owner),
      pendingMax,
      daily: quota?.daily_proofs ?? 0,
      dailyMax: quota?.daily_proofs_max ?? Number.POSITIVE_INFINITY,
      storedTasks,
    };
  }

  /** Always measures before a rejection, so that deleting data takes effect at once. The query reads only totals. */
  #needsMeasurement(bytes: number, bytesMax: number): boolean {
    const last = this.#measurement;
    const unmeasured = this.#stored.bytes - last.storedBytes + this.#reserved.bytes + bytes;
    const isDue = performance.now() >= last.dueMs;
    const exceedsShare = unmeasured > bytesMax * UNMEASURED_SHARE;
    const mayExceedQuota = unmeasured > bytesMax - last.bytes;
    return isDue || exceedsShare || mayExceedQuota;
  }

  async #measure(storage: NonNullable<QuotaOptions['storage']>): Promise<void> {
    const storedBytes = this.#stored.bytes;
    const bytes = await storage.read(this.#owner);
    this.#measurement = { bytes, storedBytes, dueMs: performance.now() + ESTIMATE_MS_MAX };
  }

  #checkTasks(tasks: number, counts: Counts): void {
    const { pendingMax, dailyMax } = counts;
    const uncounted = this.#stored.tasks - counts.storedTasks;
    const daily = counts.daily + uncounted;
    const pending = counts.pending + uncounted + this.#reserved.tasks;
    if (daily + tasks > dailyMax) {
      throw new ZkraftError(
        'proof_quota_exceeded',
        `this request would exceed your daily quota: it adds ${tasks}, you have about ${daily} proofs that are unfinished or that completed, failed or were cancelled today, and the limit is ${dailyMax}`,
        {
          remedy:
            'retry after midnight UTC, or ask the operator to raise the limit (server.daily_proofs_max, or zkraft admin owners set)',
        },
      );
    }
    if (pending + tasks > pendingMax) {
      const remedy = tasks > pendingMax ? 'ask the operator to raise the limit' : 'retry later';
      throw new ZkraftError(
        'backlog_full',
        `this request would exceed your pending task limit: it adds ${tasks}, you have about ${pending} pending tasks, and the limit is ${pendingMax} (server.pending_tasks_max, or zkraft admin owners set); ${remedy}`,
      );
    }
    if (daily + this.#reserved.tasks + tasks > dailyMax) throw reservedByOthers('daily');
  }

  #checkBytes(bytes: number, bytesMax: number): void {
    const total = this.#measurement.bytes + bytes;
    if (total > bytesMax) throw storageQuotaExceeded(total, bytesMax);
    const unmeasured = this.#stored.bytes - this.#measurement.storedBytes;
    if (total + unmeasured + this.#reserved.bytes > bytesMax) throw reservedByOthers('storage');
  }
}

/** The other requests may be duplicates or may fail, so the client must not be told to stop. */
const reservedByOthers = (quota: string): ZkraftError =>
  new ZkraftError('rate_limited', `your other requests have reserved the rest of your ${quota} quota`, {
    remedy: 'retry shortly',
  });
