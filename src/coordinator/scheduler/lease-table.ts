/**
 * The deadlines of all live leases. `sweep` returns the assignments to resend and the leases to expire.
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

export type LeaseAction =
  | { readonly kind: 'send'; readonly lease: LeaseRef; readonly sends: number }
  | {
      readonly kind: 'expire';
      readonly lease: LeaseRef;
      readonly code: 'delivery_failed' | 'lease_expired' | 'prover_timeout';
      readonly message: string;
    };

interface Entry {
  readonly lease: LeaseRef;
  deadlines?: Deadlines | undefined;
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
   * Time at which `sweep` last returned this lease as expired. Later sweeps skip the lease until `EXPIRY_RETRY_MS` has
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
  readonly #entries = new Map<string, Entry>();

  constructor(limits: LeaseLimits) {
    this.#limits = limits;
  }

  get size(): number {
    return this.#entries.size;
  }

  /** Starts tracking a lease that was just granted or was inherited from the previous leader. */
  grant(lease: LeaseRef, nowMs: number, started = false): void {
    this.#entries.set(lease.taskId, {
      lease,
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
    if (this.#entry(lease) !== undefined) this.#entries.delete(lease.taskId);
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
    return tasks
      .map(({ spec }) => this.#entries.get(spec.id))
      .filter((entry) => entry !== undefined)
      .filter((entry) => !entry.delivered && entry.sends <= sendsMax)
      .map((entry) => entry.lease);
  }

  /** Returns the due actions, which the caller must carry out. */
  sweep(nowMs: number, mayExpire = true): LeaseAction[] {
    const actions: LeaseAction[] = [];
    for (const entry of this.#entries.values()) {
      const isExpiring = entry.expiryProposedMs !== undefined && nowMs - entry.expiryProposedMs < EXPIRY_RETRY_MS;
      if (isExpiring) continue;
      const action = this.#dueAction(entry, nowMs);
      if (action === undefined) continue;
      if (action.kind === 'expire') {
        if (!mayExpire) continue;
        entry.expiryProposedMs = nowMs;
      }
      actions.push(action);
    }
    return actions;
  }

  #dueAction(entry: Entry, nowMs: number): LeaseAction | undefined {
    const { leaseMs, deliveryMs, sendsMax, deadlinesOf } = this.#limits;
    const { lease } = entry;
    entry.deadlines ??= deadlinesOf?.(lease);
    const { staleMs, timeoutMs } = entry.deadlines ?? this.#limits;
    const expire = (code: 'delivery_failed' | 'lease_expired' | 'prover_timeout', message: string): LeaseAction => ({
      kind: 'expire',
      lease,
      code,
      message,
    });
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
      return { kind: 'send', lease, sends: entry.sends };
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
    const entry = this.#entries.get(lease.taskId);
    return entry?.lease.epoch === lease.epoch ? entry : undefined;
  }
}
