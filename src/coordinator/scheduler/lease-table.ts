/**
 * The deadlines of all live leases. `sweep` returns the assignments to resend and the leases to expire.
 *
 * The leases of one assignment are delivered, renewed and started together, so they share their deadlines, and a method
 * that is given one of them changes those of all. A lease that its worker has dropped expires after the others have ended.
 *
 * Callers pass in monotonic time in milliseconds. The table is not replicated: a new leader does not know when leases
 * were last renewed, so it gives each lease a full timeout.
 */
import { formatMs } from '../../common/index.ts';
import type { LeaseRef, LiveTask } from '../state/index.ts';
import type { Deadlines } from './circuit-limits.ts';

export interface LeaseLimits extends Deadlines {
  /** Time without a renewal after which a lease expires. */
  readonly leaseMs: number;
  /** Time after which an unacknowledged assignment is resent. */
  readonly deliveryMs: number;
  readonly sendsMax: number;
  /** Returns the deadlines of a lease that this leader has not sent. They replace `staleMs` and `timeoutMs`. */
  readonly deadlinesOf?: (lease: LeaseRef) => Deadlines | undefined;
}

/** An assignment is sent whole, so it gets one `send`, which names its first lease. Each lease gets its own `expire`. */
export type LeaseAction =
  | { readonly kind: 'send'; readonly lease: LeaseRef; readonly sends: number }
  | ({ readonly kind: 'expire'; readonly lease: LeaseRef } & Expiry);

interface Expiry {
  readonly code: 'delivery_failed' | 'lease_expired' | 'prover_timeout';
  readonly message: string;
}

/** An assignment. */
interface Entry {
  /** By task ID. Never empty. */
  readonly leases: Map<string, LeaseRef>;
  deadlines: Deadlines | undefined;
  grantedMs: number;
  /**
   * Time from which the delivery timeout is measured. `postponeDelivery` resets this time when a temporary error keeps
   * the leader from loading the task's input.
   */
  deliverableMs: number;
  renewedMs: number;
  startedMs: number | undefined;
  delivered: boolean;
  sends: number;
  sentMs: number;
  /**
   * Time at which `sweep` last returned the leases as expired. Later sweeps skip them until `EXPIRY_RETRY_MS` has
   * passed.
   */
  expiryProposedMs: number | undefined;
}

/**
 * Delay before the leader proposes a lease's expiry to the Raft log again, in case the previous proposal was not
 * committed.
 */
const EXPIRY_RETRY_MS = 5_000;

export class LeaseTable {
  readonly #limits: LeaseLimits;
  /** By lease epoch. */
  readonly #entries = new Map<number, Entry>();

  constructor(limits: LeaseLimits) {
    this.#limits = limits;
  }

  /** Number of leases. */
  get size(): number {
    return [...this.#entries.values()].reduce((sum, { leases }) => sum + leases.size, 0);
  }

  /** Starts tracking a lease that was just granted or was inherited from the previous leader, with full timeouts. */
  grant(lease: LeaseRef, nowMs: number, started = false): void {
    const leases = this.#entries.get(lease.epoch)?.leases ?? new Map<string, LeaseRef>();
    leases.set(lease.taskId, lease);
    this.#entries.set(lease.epoch, {
      leases,
      deadlines: undefined,
      grantedMs: nowMs,
      deliverableMs: nowMs,
      renewedMs: nowMs,
      startedMs: started ? nowMs : undefined,
      delivered: started,
      sends: 0,
      sentMs: nowMs,
      expiryProposedMs: undefined,
    });
  }

  sent(lease: LeaseRef, nowMs: number, deadlines?: Deadlines): void {
    const entry = this.#entry(lease);
    if (entry === undefined) return;
    entry.deadlines = deadlines;
    entry.sends += 1;
    entry.sentMs = nowMs;
  }

  /**
   * Restarts the delivery timeout after the leader failed to load the task's input. `staleMs` still limits the total
   * delay.
   */
  postponeDelivery(lease: LeaseRef, nowMs: number): void {
    const entry = this.#entry(lease);
    if (entry !== undefined) entry.deliverableMs = nowMs;
  }

  /**
   * Restarts all timeouts of an undelivered lease. Unlike `postponeDelivery`, this method can extend a lease
   * indefinitely.
   */
  restartDelivery(lease: LeaseRef, nowMs: number): void {
    if (this.#entry(lease)?.delivered === false) this.grant(lease, nowMs);
  }

  /**
   * Renews a lease and marks its assignment as delivered. Called when a report, heartbeat or registration shows that
   * the worker holds the lease.
   */
  renew(lease: LeaseRef, nowMs: number): void {
    const entry = this.#entry(lease);
    if (entry === undefined) return;
    entry.delivered = true;
    entry.renewedMs = nowMs;
  }

  started(lease: LeaseRef, nowMs: number): void {
    this.renew(lease, nowMs);
    const entry = this.#entry(lease);
    if (entry !== undefined) entry.startedMs ??= nowMs;
  }

  /**
   * Extends all deadlines by `pausedMs`, a period in which the leader could not receive messages. The deadlines are
   * computed from each lease's timestamps, so this method advances those timestamps. The timestamps are capped at
   * `nowMs`, because a timestamp recorded after the pause could otherwise move into the future.
   */
  extendDeadlines(pausedMs: number, nowMs: number): void {
    const later = (sinceMs: number): number => Math.min(nowMs, sinceMs + pausedMs);
    for (const entry of this.#entries.values()) {
      entry.grantedMs = later(entry.grantedMs);
      entry.deliverableMs = later(entry.deliverableMs);
      entry.renewedMs = later(entry.renewedMs);
      entry.sentMs = later(entry.sentMs);
      if (entry.startedMs !== undefined) entry.startedMs = later(entry.startedMs);
    }
  }

  end(lease: LeaseRef): void {
    const leases = this.#entries.get(lease.epoch)?.leases;
    leases?.delete(lease.taskId);
    if (leases?.size === 0) this.#entries.delete(lease.epoch);
  }

  /**
   * Returns the milliseconds since this leader granted or inherited the lease, excluding pauses passed to
   * `extendDeadlines`. Returns 0 for an unknown lease.
   */
  ageMs(lease: LeaseRef, nowMs: number): number {
    const entry = this.#entry(lease);
    return entry === undefined ? 0 : nowMs - entry.grantedMs;
  }

  /**
   * Returns the leases of those `tasks` whose assignments are unacknowledged. The leader resends them when their
   * worker opens a task stream. `sendsMax` excludes the assignments that this leader has sent more often.
   */
  undelivered(tasks: readonly LiveTask[], sendsMax = Number.POSITIVE_INFINITY): LeaseRef[] {
    return tasks.flatMap(({ spec, epoch }) => {
      const entry = this.#entries.get(epoch ?? 0);
      const isUndelivered = entry !== undefined && !entry.delivered && entry.sends <= sendsMax;
      return (isUndelivered && entry.leases.get(spec.id)) || [];
    });
  }

  /** Returns the due actions, which the caller must carry out. */
  sweep(nowMs: number, mayExpire = true): LeaseAction[] {
    const actions: LeaseAction[] = [];
    for (const entry of this.#entries.values()) {
      const isExpiring = entry.expiryProposedMs !== undefined && nowMs - entry.expiryProposedMs < EXPIRY_RETRY_MS;
      if (isExpiring) continue;
      const lease = entry.leases.values().next().value as LeaseRef;
      const due = this.#due(entry, lease, nowMs);
      if (due === 'send') {
        actions.push({ kind: 'send', lease, sends: entry.sends });
      } else if (due !== undefined && mayExpire) {
        entry.expiryProposedMs = nowMs;
        for (const expired of entry.leases.values()) actions.push({ kind: 'expire', lease: expired, ...due });
      }
    }
    return actions;
  }

  #due(entry: Entry, lease: LeaseRef, nowMs: number): Expiry | 'send' | undefined {
    const { leaseMs, deliveryMs, sendsMax, deadlinesOf } = this.#limits;
    entry.deadlines ??= deadlinesOf?.(lease);
    const { staleMs, timeoutMs } = entry.deadlines ?? this.#limits;
    const isStale = nowMs - entry.grantedMs >= staleMs;
    if (!entry.delivered) {
      if (nowMs - entry.sentMs < deliveryMs) return undefined;
      const wasPostponed = entry.deliverableMs > entry.grantedMs;
      if (wasPostponed && isStale) {
        return expire(
          'delivery_failed',
          `the task was not delivered within ${formatMs(staleMs)} because reading its input failed`,
        );
      }
      const isDeliveryOverdue = nowMs - entry.deliverableMs >= deliveryMs * sendsMax;
      if (entry.sends >= sendsMax || isDeliveryOverdue) {
        return expire('delivery_failed', `worker ${lease.workerId} did not acknowledge the task assignment in time`);
      }
      return 'send';
    }
    if (nowMs - entry.renewedMs >= leaseMs) {
      return expire('lease_expired', `worker ${lease.workerId} did not renew the lease for ${formatMs(leaseMs)}`);
    }
    if (entry.startedMs === undefined && isStale) {
      return expire(
        'lease_expired',
        `worker ${lease.workerId} held the task for ${formatMs(staleMs)} and did not start it`,
      );
    }
    if (entry.startedMs !== undefined && nowMs - entry.startedMs >= timeoutMs) {
      return expire(
        'prover_timeout',
        `the proving attempt exceeded ${formatMs(timeoutMs)}; use a faster worker, or register the circuit with a longer timeout`,
      );
    }
    return undefined;
  }

  #entry(lease: LeaseRef): Entry | undefined {
    const entry = this.#entries.get(lease.epoch);
    return entry?.leases.has(lease.taskId) ? entry : undefined;
  }
}

const expire = (code: Expiry['code'], message: string): Expiry => ({ code, message });
