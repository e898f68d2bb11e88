/**
 * Enforces each owner's quotas on submissions: pending proofs, proofs per day and stored bytes. Each item of a batch
 * counts as one proof.
 *
 * The gateway reads an owner's usage from the database, then keeps an estimate by adding what it stores. A request
 * reserves its amount while it runs, and returns the amount unless it stores something. Gateways keep separate
 * estimates, so an owner who uses several gateways can exceed a limit by what each gateway admits between two queries.
 */
import { performance } from 'node:perf_hooks';
import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../../common/index.ts';
import { type OwnerQuota, storageQuotaExceeded } from '../../store/index.ts';

export interface BacklogOptions {
  /** Maximum pending tasks of an owner that has no limit of its own. */
  readonly max: number;
  /** Counts an owner's pending tasks, stopping at `atMost`. */
  readonly count: (owner: string, atMost: number) => Promise<number>;
  readonly quota?: (owner: string) => Promise<OwnerQuota | undefined>;
  /** The storage quota, and a function that reads the bytes that count against it. */
  readonly storage?: { readonly bytesMax: number; read(owner: string): Promise<number> } | undefined;
}

interface Amount {
  tasks: number;
  bytes: number;
}

/**
 * Reserves an amount, or rejects with `proof_quota_exceeded`, `backlog_full` or `storage_quota_exceeded`. Rejects with
 * `rate_limited` if the amount may fit once the owner's other requests have ended, and with the error of a query if
 * there is no estimate.
 */
export type Admit = (amount: Partial<Amount>) => Promise<void>;

/** The result of counting an owner's tasks. */
interface Counts {
  readonly pending: number;
  readonly pendingMax: number;
  /** The proofs that count towards the daily limit. */
  readonly daily: number;
  readonly dailyMax: number;
  /** `Account.stored.tasks` when the query started. */
  readonly storedTasks: number;
}

interface Estimate extends Counts {
  readonly countedMs: number;
  /** Whether the last query for the owner's pending task count failed or timed out. */
  readonly countFailed: boolean;
  /** Earliest time of the next count, on the `performance.now()` clock. */
  readonly nextCountMs: number;
}

interface Measurement {
  readonly bytes: number;
  /** `Account.stored.bytes` when the query started. */
  readonly storedBytes: number;
  readonly measuredMs: number;
}

interface Account {
  /** What the owner's requests in progress have reserved. */
  readonly reserved: Amount;
  /** What the owner's requests have stored since this gateway created the account. */
  readonly stored: Amount;
  estimate?: Estimate;
  measurement?: Measurement;
  /** The queries in progress, which concurrent requests share. */
  counting?: Promise<Estimate> | undefined;
  measuring?: Promise<Measurement> | undefined;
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
/** Fraction of the storage quota that a gateway admits on one measurement. It bounds what gateways can overshoot. */
const UNMEASURED_SHARE = 1 / 64;

export class Backlog {
  readonly #options: BacklogOptions;
  readonly #accounts = new LRUCache<string, Account>({ max: OWNERS_MAX });

  constructor(options: BacklogOptions) {
    this.#options = options;
  }

  /** Runs a request. What `work` admits uses the owner's quotas only if `work` resolves and `isStored` returns true. */
  async track<T>(owner: string, work: (admit: Admit) => Promise<T>, isStored: (result: T) => boolean): Promise<T> {
    const account = this.#accounts.get(owner) ?? { reserved: { tasks: 0, bytes: 0 }, stored: { tasks: 0, bytes: 0 } };
    this.#accounts.set(owner, account);
    const held = { tasks: 0, bytes: 0 };
    try {
      const result = await work(async ({ tasks = 0, bytes = 0 }) => {
        const estimate = tasks > 0 && (await this.#estimate(owner, account, tasks));
        const measurement = bytes > 0 && (await this.#measurement(owner, account, bytes));
        // Check and reserve without yielding, so that concurrent requests cannot share the remaining quota.
        if (estimate) checkTasks(account, estimate, tasks);
        if (measurement) checkBytes(account, measurement, bytes, this.#options.storage?.bytesMax ?? Infinity);
        add(held, { tasks, bytes });
        add(account.reserved, { tasks, bytes });
      });
      if (isStored(result)) add(account.stored, held);
      return result;
    } finally {
      add(account.reserved, held, -1);
    }
  }

  /** Admits an amount and counts it as stored. */
  admit(owner: string, amount: Partial<Amount>): Promise<void> {
    return this.track(
      owner,
      (admit) => admit(amount),
      () => true,
    );
  }

  /** Counts again if the estimate is absent or old, the last query failed or `tasks` would exceed a limit. */
  #estimate(owner: string, account: Account, tasks: number): Estimate | Promise<Estimate> {
    if (account.estimate && !needsRecount(account, account.estimate, tasks)) return account.estimate;
    account.counting ??= this.#count(owner, account).finally(() => {
      account.counting = undefined;
    });
    return account.counting;
  }

  async #count(owner: string, account: Account): Promise<Estimate> {
    const startedMs = performance.now();
    const previous = account.estimate;
    // If the count fails, keep the previous estimate. Without an estimate, the owner's limits are unknown.
    const counts = await this.#read(owner, account.stored.tasks).catch((error) => previous ?? Promise.reject(error));
    const countFailed = counts === previous;
    const endedMs = performance.now();
    const durationMs = endedMs - startedMs;
    const pauseMs = countFailed ? Math.min(FAILURE_PAUSE_MS_MAX, 5 * durationMs) : PAUSE_FACTOR * durationMs;
    const nextCountMs = endedMs + Math.max(RECOUNT_MS_MIN, pauseMs);
    account.estimate = { ...counts, countedMs: endedMs, countFailed, nextCountMs };
    return account.estimate;
  }

  async #read(owner: string, storedTasks: number): Promise<Counts> {
    const quota = await this.#options.quota?.(owner);
    const pendingMax = quota?.pendingProofsMax ?? this.#options.max;
    return {
      pending: await this.#options.count(owner, pendingMax),
      pendingMax,
      daily: quota?.dailyProofs ?? 0,
      dailyMax: quota?.dailyProofsMax ?? Number.POSITIVE_INFINITY,
      storedTasks,
    };
  }

  /** Always measures before a rejection, so that deleting data takes effect at once. The query reads only totals. */
  #measurement(owner: string, account: Account, bytes: number): Measurement | Promise<Measurement> | undefined {
    const { storage } = this.#options;
    const { measurement: last, stored, reserved } = account;
    if (storage === undefined) return undefined;
    if (last !== undefined && performance.now() - last.measuredMs < ESTIMATE_MS_MAX) {
      const unmeasured = stored.bytes - last.storedBytes + reserved.bytes + bytes;
      if (unmeasured <= Math.min(storage.bytesMax * UNMEASURED_SHARE, storage.bytesMax - last.bytes)) return last;
    }
    const storedBytes = stored.bytes;
    account.measuring ??= storage
      .read(owner)
      .then((measured) => {
        account.measurement = { bytes: measured, storedBytes, measuredMs: performance.now() };
        return account.measurement;
      })
      .finally(() => {
        account.measuring = undefined;
      });
    return account.measuring;
  }
}

function add(total: Amount, { tasks, bytes }: Amount, sign = 1): void {
  total.tasks += sign * tasks;
  total.bytes += sign * bytes;
}

function needsRecount({ stored, reserved }: Account, estimate: Estimate, tasks: number): boolean {
  const { pending, pendingMax, daily, dailyMax, countFailed, countedMs, nextCountMs } = estimate;
  const nowMs = performance.now();
  const added = stored.tasks - estimate.storedTasks + reserved.tasks + tasks;
  const isOver = pending + added > pendingMax || daily + added > dailyMax;
  return nowMs >= nextCountMs && (isOver || countFailed || nowMs - countedMs >= ESTIMATE_MS_MAX);
}

function checkTasks({ stored, reserved }: Account, counts: Counts, tasks: number): void {
  const { pendingMax, dailyMax } = counts;
  const uncounted = stored.tasks - counts.storedTasks;
  const daily = counts.daily + uncounted;
  const pending = counts.pending + uncounted + reserved.tasks;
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
  if (daily + reserved.tasks + tasks > dailyMax) throw reservedByOthers('daily');
}

function checkBytes({ stored, reserved }: Account, measurement: Measurement, bytes: number, bytesMax: number): void {
  const total = measurement.bytes + bytes;
  if (total > bytesMax) throw storageQuotaExceeded(total, bytesMax);
  if (total + stored.bytes - measurement.storedBytes + reserved.bytes > bytesMax) throw reservedByOthers('storage');
}

/** The other requests may be duplicates or may fail, so the client must not be told to stop. */
const reservedByOthers = (quota: string): ZkraftError =>
  new ZkraftError('rate_limited', `your other requests have reserved the rest of your ${quota} quota; retry shortly`);
