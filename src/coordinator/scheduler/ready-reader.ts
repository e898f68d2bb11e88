/**
 * Reads ready tasks, except those whose leases the database does not show yet, and makes an owner pay for a slow read.
 *
 * PostgreSQL reads past an owner's tasks that are blocked, cancelled or in backoff, and no slot is given out meanwhile.
 * The owner is therefore charged for that time on all slots, which puts its turn after those of the other owners. One
 * query serves several owners, so the owners of a slow query are read separately until each has had a fast one.
 */
import { LRUCache } from 'lru-cache';
import type { SchedulingStore } from '../../store/index.ts';
import type { Replica } from '../replica.ts';
import type { FairQueue, Lane } from './fair-queue.ts';
import type { Fleet } from './fleet.ts';

export interface ReadyReaderOptions {
  readonly store: Pick<SchedulingStore, 'readyTasks'>;
  readonly fair: FairQueue;
  readonly fleet: Pick<Fleet, 'index'>;
  readonly replica: Pick<Replica, 'state'>;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

/** Duration from which a query is slow. An ordinary query takes a few milliseconds. */
const SLOW_MS = 250;
const SUSPECTS_MAX = 1_024;
/** Maximum number of task IDs that a query excludes. The scheduler skips any other leased task that it reads. */
const EXCLUDED_MAX = 256;

export class ReadyReader {
  readonly #options: ReadyReaderOptions;
  /** The owners whose last query was slow. */
  readonly #suspects = new LRUCache<string, true>({ max: SUSPECTS_MAX });

  constructor(options: ReadyReaderOptions) {
    this.#options = options;
  }

  /** Returns the first lane, and those of the others that may share its query. */
  together(lanes: readonly Lane[]): readonly Lane[] {
    const isSuspect = ({ owner }: Lane) => this.#suspects.has(owner);
    const [first] = lanes;
    if (first !== undefined && isSuspect(first)) return lanes.filter(({ owner }) => owner === first.owner);
    return lanes.filter((next) => !isSuspect(next));
  }

  /** Returns the latest leased or finished tasks, whose rows are pending until the projection's next write. */
  #unprojectedTasks(): string[] {
    const { outbox, tasks } = this.#options.replica.state;
    const latest = [...outbox.keys()].slice(-EXCLUDED_MAX);
    return latest.filter((id) => tasks.get(id)?.phase !== 'pending');
  }

  readonly readyTasks: SchedulingStore['readyTasks'] = async (after, limit, filter) => {
    const { store, fair, now } = this.#options;
    const startedMs = now();
    try {
      return await store.readyTasks(after, limit, { except: this.#unprojectedTasks(), ...filter });
    } finally {
      const elapsedMs = now() - startedMs;
      const owners = new Set(after.map(({ owner }) => owner));
      for (const owner of owners) {
        // One slow query may be the database's fault, so only a repeated one is charged.
        const isSuspectReadAlone = owners.size === 1 && this.#suspects.has(owner);
        if (elapsedMs < SLOW_MS) this.#suspects.delete(owner);
        else if (isSuspectReadAlone) fair.chargeOwner(owner, elapsedMs * this.#slots());
        else this.#suspects.set(owner, true);
      }
    }
  };

  #slots(): number {
    return [...this.#options.fleet.index.views()].reduce((sum, { slots }) => sum + slots, 0);
  }
}
