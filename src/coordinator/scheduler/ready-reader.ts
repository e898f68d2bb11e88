/**
 * Reads ready tasks, except those whose leases the database does not show yet, and makes an owner pay for a slow read.
 *
 * PostgreSQL reads past an owner's tasks that are blocked, cancelled or in backoff, and no slot is given out meanwhile.
 * The owner is therefore charged for that time on all slots, which puts its turn after those of the other owners. One
 * query serves several owners, so the owners of a slow query are read separately until each has had a fast one.
 */
import { LRUCache } from 'lru-cache';
import type { ReadyKey, SchedulingStore } from '../../store/index.ts';
import type { Account, FairQueue } from './fair-queue.ts';
import type { Fleet } from './fleet.ts';

export interface ReadyReaderOptions {
  readonly store: Pick<SchedulingStore, 'readyTasks'>;
  readonly fair: FairQueue;
  readonly fleet: Pick<Fleet, 'index'>;
  /** Returns whether a task is leased or finished, but may still be pending in the database. */
  readonly seemsReady: (taskId: string) => boolean;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

/** Duration from which a query is slow. An ordinary query takes a few milliseconds. */
const SLOW_MS = 250;
const SUSPECTS_MAX = 1_024;

const isAfter = (a: ReadyKey, b: ReadyKey): boolean =>
  a.createdAt.getTime() === b.createdAt.getTime() ? a.id > b.id : a.createdAt.getTime() > b.createdAt.getTime();

export class ReadyReader {
  readonly #options: ReadyReaderOptions;
  /** The owners whose last query was slow. */
  readonly #suspects = new LRUCache<string, true>({ max: SUSPECTS_MAX });
  /** The task IDs of the chunks that the database may still show as ready, by each chunk's last queue position. */
  readonly #leased = new Map<ReadyKey, readonly string[]>();

  constructor(options: ReadyReaderOptions) {
    this.#options = options;
  }

  /** Returns the first account, and those of the others that may share its query. */
  together(accounts: readonly Account[]): readonly Account[] {
    const isSuspect = ({ owner }: Account) => this.#suspects.has(owner);
    return accounts.slice(0, 1).some(isSuspect) ? accounts.slice(0, 1) : accounts.filter((next) => !isSuspect(next));
  }

  /** Records the tasks of a chunk that has been leased. */
  leased(rows: readonly ReadyKey[]): void {
    this.#leased.set(
      rows.reduce((a, b) => (isAfter(a, b) ? a : b)),
      rows.map(({ id }) => id),
    );
  }

  /** Returns the leased tasks that a query from these positions could find. A scan that only advances finds none. */
  #leasedAfter(after: readonly ReadyKey[]): string[] {
    const { seemsReady } = this.#options;
    const found: string[] = [];
    for (const [last, ids] of this.#leased) {
      const from = after.find(({ priority, owner }) => priority === last.priority && owner === last.owner);
      // The first task of a chunk is written first.
      if (ids.findLast(seemsReady) === undefined) this.#leased.delete(last);
      else if (from !== undefined && isAfter(last, from)) found.push(...ids.filter(seemsReady));
    }
    return found;
  }

  readonly readyTasks: SchedulingStore['readyTasks'] = async (after, limit, filter) => {
    const { store, fair, now } = this.#options;
    const startedMs = now();
    try {
      return await store.readyTasks(after, limit, { except: this.#leasedAfter(after), ...filter });
    } finally {
      const elapsedMs = now() - startedMs;
      const owners = new Set(after.map(({ owner }) => owner));
      for (const owner of owners) {
        // One slow query may be the database's fault, so only a repeated one is charged.
        if (elapsedMs < SLOW_MS) this.#suspects.delete(owner);
        else if (owners.size > 1 || !this.#suspects.has(owner)) this.#suspects.set(owner, true);
        else fair.chargeOwner(owner, elapsedMs * this.#slots());
      }
    }
  };

  #slots(): number {
    return [...this.#options.fleet.index.views()].reduce((sum, { slots }) => sum + slots, 0);
  }
}
