/**
 * Bounds what one identity can make a coordinator hold or do. Several workers can share a certificate, so each bound
 * grows with the number of the identity's registered workers, unless the caller gives another number as `workers`.
 */
import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../../common/index.ts';
import type { CoordinatorState } from '../state/index.ts';

/** Each bound as a base plus an amount per registered worker. The bases let many workers start at the same time. */
const BOUNDS = {
  connections: { base: 64, perWorker: 4 },
  /** A worker needs a task stream, a report stream, a heartbeat, a leader watch and up to eight downloads. */
  'open calls': { base: 64, perWorker: 16 },
  /** Per window. Every call counts, but of the reports only those for a stale lease. A worker can hold 1,024 leases. */
  calls: { base: 1_000, perWorker: 1_000 },
  /** Per window: registrations, changes between active and draining, joins and renewals. */
  'Raft entries': { base: 30, perWorker: 2 },
  /** Per window. Each is a Raft entry too, but must not keep a worker from registering or draining. */
  'changes of slots': { base: 5, perWorker: 5 },
};
type Bound = keyof typeof BOUNDS;
type Rate = 'calls' | 'Raft entries' | 'changes of slots';

export const RATE_WINDOW_MS = 10_000;
const CALLERS_MAX = 20_000;

export class CallLimits {
  readonly #state: () => CoordinatorState | undefined;
  readonly #now: () => number;
  /** The current window's counts, by caller. */
  readonly #counts = new LRUCache<string, Record<Rate, number>>({ max: CALLERS_MAX });
  #windowStartMs = 0;

  /** `now` is a monotonic clock, in milliseconds. */
  constructor(state: () => CoordinatorState | undefined, now: () => number) {
    this.#state = state;
    this.#now = now;
  }

  max(bound: Bound, identity: string, workers = this.#state()?.identities.get(identity)?.size ?? 0): number {
    const { base, perWorker } = BOUNDS[bound];
    return base + perWorker * workers;
  }

  /** Throws `overloaded` if `used` has reached a bound. */
  check(bound: Bound, identity: string, used: number, workers?: number): void {
    const max = this.max(bound, identity, workers);
    if (used < max) return;
    const period = bound === 'open calls' ? '' : ` in ${RATE_WINDOW_MS / 1_000} s`;
    throw new ZkraftError('overloaded', `this worker reached its limit of ${max} ${bound}${period}`, {
      remedy: 'retry later',
    });
  }

  /** Counts an event in the current window. Throws `overloaded` if the count has reached its bound. */
  spend(rate: Rate, identity: string, workers?: number): void {
    if (!this.trySpend(rate, identity, workers)) this.check(rate, identity, Number.POSITIVE_INFINITY, workers);
  }

  /** Like `spend`, but returns false instead of throwing. */
  trySpend(rate: Rate, identity: string, workers?: number): boolean {
    if (this.#now() - this.#windowStartMs >= RATE_WINDOW_MS) {
      this.#windowStartMs = this.#now();
      this.#counts.clear();
    }
    const counts = this.#counts.get(identity) ?? { calls: 0, 'Raft entries': 0, 'changes of slots': 0 };
    if (counts[rate] >= this.max(rate, identity, workers)) return false;
    counts[rate] += 1;
    this.#counts.set(identity, counts);
    return true;
  }
}
