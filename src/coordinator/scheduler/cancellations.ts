/**
 * Reads cancellation requests and expired tasks from the database, and proposes their ends to the Raft log. If a task also
 * completes, the entry that comes first in the log wins.
 *
 * Database notifications, the next known deadline and polling each trigger a pass, so a lost notification only causes a
 * delay. A pass skips tasks that are terminal or were evicted from the replicated state during the pass. What one pass
 * cannot process is found again by the next pass.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { CancelRequest, SchedulingStore } from '../../store/index.ts';
import type { Replica } from '../replica.ts';
import { DEADLINES_VERSION, isLive, logFieldsOf } from '../state/index.ts';
import type { EvictedTasks } from './evicted-tasks.ts';

export interface CancellationsOptions {
  readonly replica: Replica;
  readonly store: Pick<SchedulingStore, 'cancelRequests' | 'expiries'>;
  readonly evicted: EvictedTasks;
  readonly pollIntervalMs: number;
  /** The size of the outbox at which the scheduler stops leasing. */
  readonly outboxMax: number;
  /** Returns whether the leader currently owns the database. */
  readonly ownsDatabase: () => boolean;
  readonly logger: Logger;
}

/**
 * Number of cancellation requests that a query reads for each owner. The requests are proposed concurrently so that their
 * Raft log entries share a disk write.
 */
const PAGE_ROWS = 64;
/** Numbers of expired tasks that a query reads for each owner, and in a log entry, whose cancellations must fit in a task stream. */
const EXPIRED = { pageRows: 256, entryRows: 64 };
/**
 * The part of the outbox that cancellations may fill. They cost an owner no worker time, so they can arrive in bulk, and
 * other owners' results are written after them.
 */
const OUTBOX_SHARE = 0.025;
const OUTBOX_CHECK_MS = 20;

type Window = ReturnType<EvictedTasks['open']>;

export class Cancellations {
  readonly #options: CancellationsOptions;
  /** IDs of the cancelled and expired tasks that may still be in the outbox. */
  #unwritten: string[] = [];
  #woken = false;
  #running: Promise<void> | undefined;
  #poll: NodeJS.Timeout | undefined;
  #nextDeadline: NodeJS.Timeout | undefined;
  #closed = false;
  #failing = false;

  constructor(options: CancellationsOptions) {
    this.#options = options;
  }

  start(): void {
    this.#poll = setInterval(() => this.wake(), this.#options.pollIntervalMs);
    this.#poll.unref();
    this.wake();
  }

  wake(): void {
    this.#woken = true;
    if (this.#running !== undefined || this.#closed) return;
    this.#running = this.#loop().finally(() => {
      this.#running = undefined;
    });
  }

  async close(): Promise<void> {
    this.#closed = true;
    clearInterval(this.#poll);
    await this.#running;
    clearTimeout(this.#nextDeadline);
  }

  async #loop(): Promise<void> {
    while (this.#woken && !this.#closed) {
      this.#woken = false;
      try {
        await this.#pass();
        this.#failing = false;
      } catch (error) {
        if (!this.#failing)
          this.#options.logger.warn(
            { err: error },
            'could not end cancelled or expired tasks; retrying at the next poll',
          );
        this.#failing = true;
      }
    }
  }

  async #pass(): Promise<void> {
    const { replica, evicted, outboxMax, ownsDatabase } = this.#options;
    const window = evicted.open();
    try {
      for (let after: Record<string, string> | undefined = {}; !this.#closed && ownsDatabase(); ) {
        this.#unwritten = this.#unwritten.filter((taskId) => replica.state.outbox.has(taskId));
        if (this.#unwritten.length >= outboxMax * OUTBOX_SHARE) {
          await sleep(OUTBOX_CHECK_MS);
          continue;
        }
        after &&= await this.#cancelPage(after, window);
        if (replica.state.version >= DEADLINES_VERSION) await this.#expirePage(window);
        if (after === undefined) return;
      }
    } finally {
      window.close();
    }
  }

  /** Cancels a page of each owner's requests. Returns the positions of the next pages, if there are any. */
  async #cancelPage(after: Record<string, string>, window: Window): Promise<Record<string, string> | undefined> {
    const requests = await this.#options.store.cancelRequests(after, PAGE_ROWS);
    const open = requests.filter(({ taskId }) => this.#isOpen(taskId, window));
    await Promise.all(open.map((request) => this.#propose(request)));
    for (const { taskId } of open) this.#unwritten.push(taskId);
    // The rows are grouped by owner. An owner with `PAGE_ROWS` of them may have more, which follow its last row.
    const lastRows = requests.filter(({ owner }, i) => requests[i + 1 - PAGE_ROWS]?.owner === owner);
    return lastRows.length === 0 ? undefined : Object.fromEntries(lastRows.map(({ owner, taskId }) => [owner, taskId]));
  }

  /** Ends a page of each owner's expired tasks. A task counts as expired until its end is written, so the next pass is soon. */
  async #expirePage(window: Window): Promise<void> {
    const { replica, store, pollIntervalMs } = this.#options;
    const { tasks: expired, nextInMs = Number.POSITIVE_INFINITY } = await store.expiries(EXPIRED.pageRows);
    for (let at = 0; at < expired.length; at += EXPIRED.entryRows) {
      const tasks = expired.slice(at, at + EXPIRED.entryRows).filter(({ taskId }) => this.#isOpen(taskId, window));
      if (tasks.length === 0) continue;
      await replica.propose({ kind: 'tasks_expired', tasks });
      for (const { taskId } of tasks) this.#unwritten.push(taskId);
    }
    clearTimeout(this.#nextDeadline);
    if (nextInMs >= pollIntervalMs) return;
    this.#nextDeadline = setTimeout(() => this.wake(), Math.max(OUTBOX_CHECK_MS, nextInMs));
    this.#nextDeadline.unref();
  }

  /** Returns whether a task can still be ended. A task that is not in the replicated state is treated as pending. */
  #isOpen(taskId: string, window: Window): boolean {
    if (window.has(taskId)) return false;
    const task = this.#options.replica.state.tasks.get(taskId);
    return task === undefined || isLive(task) || task.phase === 'pending';
  }

  async #propose({ taskId, requestId, traceId, attempt, by, cancelRequestId }: CancelRequest): Promise<void> {
    const { replica, logger } = this.#options;
    const reason = `cancelled at the request of ${by} (request ${cancelRequestId})`;
    try {
      await replica.propose({ kind: 'task_cancelled', taskId, requestId, traceId, attempt, reason });
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (error.code !== 'shutting_down')
        logger.warn(
          { err: error, ...logFieldsOf({ id: taskId, requestId, traceId }) },
          'could not commit a task cancellation to the Raft log',
        );
    }
  }
}
