/**
 * Claims the database for this cluster, and expires leases that exist in the database but not in the replicated state.
 * The leader may write to the database only after the claim has succeeded.
 *
 * A failed claim is retried indefinitely, even if the database belongs to another cluster, so the leader resumes
 * without a restart when an operator restores the right database.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs, type Logger, ZkraftError } from '../../common/index.ts';
import type { SchedulingStore } from '../../store/index.ts';
import type { Replica } from '../replica.ts';
import type { EvictedTasks } from '../scheduler/index.ts';
import { logFieldsOf, type RetryRule } from '../state/index.ts';
import { blocksLeadership, Projector, type ProjectorOptions } from './projector.ts';

export interface DatabaseOwnershipOptions extends Omit<ProjectorOptions, 'onBlocked'> {
  readonly store: SchedulingStore;
  readonly evicted: EvictedTasks;
  readonly retry: RetryRule;
  /** Callback for each error that makes the database unusable until an operator intervenes. */
  readonly onBlocked: (error: ZkraftError) => void;
  /** Callback invoked when the database is claimed successfully after one or more failures. */
  readonly onRecovered: () => void;
}

const CLAIM_BACKOFF = { initialMs: 200, capMs: 5_000 };

export class DatabaseOwnership {
  readonly projector: Projector;
  readonly #options: DatabaseOwnershipOptions;
  readonly #stop = new AbortController();
  #claiming: Promise<void> | undefined;
  #blockedBy: ZkraftError | undefined;
  /** The error of the last claim, or undefined if it succeeded. */
  claimError: ZkraftError | undefined;

  constructor(options: DatabaseOwnershipOptions) {
    this.#options = options;
    this.projector = new Projector({ ...options, onBlocked: (error) => this.#block(error) });
  }

  /**
   * The error that makes the database unusable until an operator intervenes. A temporary database outage does not count
   * as such an error.
   */
  get blockedBy(): ZkraftError | undefined {
    return this.#blockedBy;
  }

  get isOwned(): boolean {
    return this.projector.claimed && this.#blockedBy === undefined;
  }

  /** Tries once to claim the database. If that fails, returns and keeps trying in the background. */
  async start(): Promise<void> {
    if (!(await this.#tryClaim())) this.#claimLater();
  }

  /**
   * Schedules a check that this cluster still owns the database, and expires leases that exist only in the database.
   * Never rejects.
   */
  async recheck(): Promise<void> {
    this.projector.recheckOwnership();
    await this.#reconcile('debug');
  }

  /** Stops retrying the database claim and waits for any background attempt to end. The projector keeps running. */
  async stopClaiming(): Promise<void> {
    this.#stop.abort();
    await this.#claiming;
  }

  async #tryClaim(): Promise<boolean> {
    const { logger } = this.#options;
    try {
      await this.projector.claim();
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      this.claimError = error;
      if (blocksLeadership(error)) this.#block(error);
      else if (this.#blockedBy === undefined)
        logger.warn(
          { err: error },
          'could not take ownership of the database for this cluster; task scheduling is paused while the leader retries',
        );
      return false;
    }
    this.#blockedBy = undefined;
    this.claimError = undefined;
    this.projector.wake();
    await this.#reconcile('warn');
    return true;
  }

  async #reconcile(failureLevel: 'debug' | 'warn'): Promise<void> {
    try {
      await reconcileOrphans({ ...this.#options, signal: this.#stop.signal });
    } catch (error) {
      this.#options.logger[failureLevel](
        { err: error },
        'could not check the database for leases that are missing from the replicated state; will retry',
      );
    }
  }

  #claimLater(): void {
    if (!this.#stop.signal.aborted) this.#claiming ??= this.#claimInBackground();
  }

  async #claimInBackground(): Promise<void> {
    const { random, logger, onRecovered } = this.#options;
    const { signal } = this.#stop;
    for (let failures = 0; !signal.aborted; failures += 1) {
      await sleep(backoffMs(failures, CLAIM_BACKOFF, random()), undefined, { signal }).catch(() => {});
      // Check `#blockedBy` even after a successful claim, because the projector can lose ownership again while
      // `#tryClaim` is still reconciling.
      if (signal.aborted || !(await this.#tryClaim()) || this.#blockedBy !== undefined) continue;
      this.#claiming = undefined;
      logger.info('took ownership of the database for this cluster; task scheduling resumes');
      onRecovered();
      return;
    }
  }

  #block(error: ZkraftError): void {
    const { logger, onBlocked } = this.#options;
    if (this.#blockedBy?.code !== error.code)
      logger.error(
        { err: error },
        'this coordinator cannot serve as leader with this database; it rejects worker requests until an operator fixes the error in the err field',
      );
    this.#blockedBy = error;
    onBlocked(error);
    this.#claimLater();
  }
}
export interface ReconcileOptions {
  readonly replica: Replica;
  readonly store: Pick<SchedulingStore, 'leasedTasks'>;
  readonly evicted: EvictedTasks;
  readonly retry: RetryRule;
  readonly logger: Logger;
  readonly signal: AbortSignal;
}

/**
 * Number of leased tasks read per query. The leader concurrently proposes the expiry of all leases in the page that are
 * missing from the replicated state, so that the Raft log entries commit together. Speed matters because a new leader
 * waits for reconciliation before it serves workers.
 */
const PAGE_ROWS = 1_024;

/**
 * Expires leases that exist in the database but not in the replicated state, and returns how many were found. Such
 * orphaned leases appear after the database is restored or the Raft log is replaced, and would otherwise never expire.
 */
export async function reconcileOrphans(options: ReconcileOptions): Promise<number> {
  const { replica, store, evicted, retry, logger, signal } = options;
  let orphans = 0;
  const window = evicted.open();
  try {
    for (let after: string | undefined; !signal.aborted; ) {
      const page = await store.leasedTasks(after, PAGE_ROWS);
      const unknown = page.filter(({ id }) => !replica.state.tasks.has(id) && !window.has(id));
      await Promise.all(
        unknown.map(async (task) => {
          const { id: taskId, requestId, traceId, attempt } = task;
          await replica.propose({ kind: 'task_orphaned', taskId, requestId, traceId, retry, attempt });
          logger.warn({ attempt, ...logFieldsOf(task) }, 'expired an orphaned lease that existed only in the database');
        }),
      );
      orphans += unknown.length;
      after = page.at(-1)?.id;
      if (page.length < PAGE_ROWS || after === undefined) break;
    }
  } finally {
    window.close();
  }
  return orphans;
}
