/**
 * Ejects workers that keep failing, as outlier detection does in Envoy. The records are in the leader's memory.
 *
 * An owner can write a circuit that fails on honest workers, so failures are counted by scope. Each owner's registered
 * circuits form one scope. The other tasks are in `ALL_OWNERS`, in which an ejection applies to every task.
 */
import { LRUCache } from 'lru-cache';
import type { TaskView } from './policy.ts';

/** Consecutive failures that eject a worker. */
const FAILURES_MAX = 3;
/** Length of the first ejection, and the limit up to which it doubles with each further one. */
const EJECTION_MS = { first: 30_000, max: 480_000 };
/** Limits on the workers that have a record, and on the owners' scopes in one record. */
const WORKERS_MAX = 20_000;
const SCOPES_MAX = 64;

export const ALL_OWNERS = '';

export const scopeOf = ({ kind, owner }: Pick<TaskView, 'kind' | 'owner'>): string =>
  kind === 'circuit' ? owner : ALL_OWNERS;

interface Tally {
  /** Failures since the last proof. */
  failures: number;
  /** Log index of the last failure. The leases that the worker held at that time add no further failure. */
  index: number;
  /** Number of ejections, less one for each later proof. */
  ejections: number;
  /** End of the last ejection, after which the worker is on trial. Undefined once it has sent a proof. */
  untilMs?: number | undefined;
}

export interface BreakerFailure {
  readonly workerId: string;
  /** The scope in which the failure counts, or undefined if it cannot be attributed to one. */
  readonly scope: string | undefined;
  /** Log indexes of the entries that granted and ended the lease. */
  readonly epoch: number;
  readonly index: number;
  /** Whether the failure can also have ended the worker's leases in other scopes. */
  readonly isCrash?: boolean;
  /** Returns whether a worker without failures can run the task. If not, this worker is no outlier. */
  readonly hasHealthyPeer: () => boolean;
}

export class CircuitBreaker {
  /** Tallies by worker ID and scope. They outlast a worker's registration. */
  readonly #records = new LRUCache<string, Map<string, Tally>>({ max: WORKERS_MAX });
  readonly #now: () => number;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Counts a failure. Returns the length of the ejection that it begins, or 0. */
  recordFailure({ workerId, scope, epoch, index, isCrash, hasHealthyPeer }: BreakerFailure): number {
    const all = this.#tally(workerId, ALL_OWNERS);
    const tally = this.#tally(workerId, scope ?? ALL_OWNERS);
    if (epoch < Math.max(all.index, tally.index)) return 0;
    (isCrash ? all : tally).index = index;
    if (scope === undefined) return 0;
    const state = this.stateOf(workerId, scope);
    tally.failures += 1;
    if (state === 'ejected' || (state !== 'trial' && tally.failures < FAILURES_MAX) || !hasHealthyPeer()) return 0;
    const ms = Math.min(EJECTION_MS.max, EJECTION_MS.first * 2 ** tally.ejections);
    if (ms < EJECTION_MS.max) tally.ejections += 1;
    tally.untilMs = this.#now() + ms;
    return ms;
  }

  recordProof(workerId: string, scope: string): void {
    for (const tally of this.#tallies(workerId, scope))
      Object.assign(tally, { failures: 0, ejections: Math.max(0, tally.ejections - 1), untilMs: undefined });
  }

  release(workerId: string): void {
    this.#records.delete(workerId);
  }

  /** Returns a worker's state in `scope`, or without it, the worst over all scopes. A `failing` worker still gets tasks. */
  stateOf(workerId: string, scope?: string): 'healthy' | 'failing' | 'ejected' | 'trial' {
    const failed = this.#tallies(workerId, scope).filter(({ failures }) => failures > 0);
    if (failed.length === 0) return 'healthy';
    const ends = failed.flatMap(({ untilMs }) => untilMs ?? []);
    if (ends.length === 0) return 'failing';
    return Math.max(...ends) > this.#now() ? 'ejected' : 'trial';
  }

  /** Returns the time at which a worker's last ejection ends or has ended, unless proofs have followed all of them. */
  ejectedUntilMs(workerId: string): number | undefined {
    const ends = this.#tallies(workerId, undefined).flatMap(({ untilMs }) => untilMs ?? []);
    return ends.length === 0 ? undefined : Math.max(...ends);
  }

  /** Returns a worker's ejections that no proof has ended. `remainingMs` is 0 if the worker is on trial. */
  ejectionsOf(workerId: string): { readonly scope: string; readonly remainingMs: number }[] {
    return [...(this.#records.peek(workerId) ?? [])].flatMap(([scope, { untilMs }]) =>
      untilMs === undefined ? [] : { scope, remainingMs: Math.max(0, untilMs - this.#now()) },
    );
  }

  #tallies(workerId: string, scope: string | undefined): Tally[] {
    const record = this.#records.get(workerId);
    if (record === undefined) return [];
    return [...(scope === undefined ? record.keys() : new Set([ALL_OWNERS, scope]))].flatMap(
      (key) => record.get(key) ?? [],
    );
  }

  #tally(workerId: string, scope: string): Tally {
    const record = this.#records.get(workerId) ?? new Map<string, Tally>();
    const tally = record.get(scope) ?? { failures: 0, index: 0, ejections: 0 };
    this.#records.set(workerId, record.set(scope, tally));
    // The first scope is `ALL_OWNERS`.
    const [, oldest] = record.keys();
    if (record.size > SCOPES_MAX + 1) record.delete(oldest as string);
    return tally;
  }
}
