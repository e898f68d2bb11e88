/**
 * The queue of webhook deliveries, which consists of the pending rows of `webhook_deliveries`.
 *
 * A gateway leases a delivery for one attempt. If the gateway crashes or cannot log the attempt, the lease expires and
 * any gateway repeats the attempt. All times come from the database's clock.
 */

import type { DeliveryAttempt } from '../../api/webhooks.ts';
import type { Database } from '../database.ts';
import type { Listener } from '../listener.ts';
import { param, type Run, raw, type Sql, sql } from '../sql.ts';

/** A delivery that one gateway holds. The lease has no effect once the delivery has more than `attemptCount` attempts. */
export interface DeliveryLease {
  readonly id: string;
  readonly owner: string;
  readonly webhookId: string;
  readonly body: string;
  readonly attemptCount: number;
  /** Time since the event occurred, or since the delivery was manually retried. */
  readonly ageMs: number;
}

const CHANNEL = 'zkraft_delivery';
const ATTEMPTS_LOGGED_MAX = 40;

const IS_AVAILABLE = sql`coalesce(lease_expires_at, next_attempt_at) <= now()`;

interface LeaseColumns {
  id: string;
  owner: string;
  webhook_id: string;
  body: string;
  attempt_count: number;
  age_ms: number;
}

const isHeld = ({ id, attemptCount }: DeliveryLease): Sql => sql`id = ${id} AND attempt_count = ${attemptCount}`;

/** Tells all gateways that deliveries are due, once the transaction of `run` commits. */
export async function announceDeliveries(run: Run): Promise<void> {
  await run(sql`NOTIFY ${raw(CHANNEL)}`);
}

export class DeliveryQueue {
  readonly #run: Run;
  readonly #listener: Listener;

  constructor(database: Database, listener: Listener) {
    this.#run = database.runner('accessing the webhook queue');
    this.#listener = listener;
  }

  /**
   * Calls `wake` when deliveries are created or manually retried. A call can be lost, and none is made when a retry
   * becomes due or a lease expires, so callers must also poll. Returns a function that unsubscribes.
   */
  watch(wake: () => void): () => void {
    return this.#listener.subscribe(CHANNEL, { notified: wake, resync: wake });
  }

  /** Leases the delivery that has been due longest for each of up to `count` owners, other than `skippedOwners`. */
  async lease(skippedOwners: readonly string[], count: number, leaseMs: number): Promise<DeliveryLease[]> {
    // The statement probes `webhook_deliveries_queue_idx` separately for each owner, so that one owner's backlog does not
    // slow the search for the deliveries of other owners. It selects pending rows by `next_attempt_at`, because with
    // outdated statistics a condition on `status` makes the planner scan the whole backlog.
    const rows = await this.#run(sql<LeaseColumns>`
      WITH RECURSIVE waiting (owner) AS (
        SELECT ''::text
        UNION ALL
        SELECT (SELECT owner FROM webhook_deliveries WHERE next_attempt_at IS NOT NULL AND owner > waiting.owner
                ORDER BY owner LIMIT 1)
        FROM waiting WHERE waiting.owner IS NOT NULL
      ), chosen AS (
        SELECT id FROM waiting, LATERAL (
          SELECT id, next_attempt_at FROM webhook_deliveries
          WHERE owner = waiting.owner AND next_attempt_at <= now() AND ${IS_AVAILABLE}
          ORDER BY next_attempt_at, seq LIMIT 1 FOR UPDATE SKIP LOCKED) AS due
        WHERE waiting.owner <> ALL (${skippedOwners}::text[]) ORDER BY next_attempt_at LIMIT ${count}
      )
      UPDATE webhook_deliveries SET lease_expires_at = now() + ${leaseMs}::float8 * interval '1 millisecond'
      WHERE id = ANY(ARRAY(SELECT id FROM chosen))
      RETURNING id, owner, webhook_id, body, attempt_count,
        extract(epoch FROM now() - queued_at)::float8 * 1000 AS age_ms`);
    return rows.map((row) => ({
      id: row.id,
      owner: row.owner,
      webhookId: row.webhook_id,
      body: row.body,
      attemptCount: row.attempt_count,
      ageMs: row.age_ms,
    }));
  }

  /** Logs an attempt and ends the lease. With `retryInMs`, schedules the next attempt; otherwise the delivery ends. */
  async record(lease: DeliveryLease, attempt: DeliveryAttempt, retryInMs?: number): Promise<void> {
    const finalStatus = attempt.error === undefined ? 'succeeded' : 'failed';
    const status = param(retryInMs === undefined ? finalStatus : 'pending');
    await this.#run(sql`
      UPDATE webhook_deliveries SET status = ${status}, attempt_count = attempt_count + 1, lease_expires_at = NULL,
        attempts = CASE WHEN jsonb_array_length(attempts) < ${raw(ATTEMPTS_LOGGED_MAX)} THEN attempts ELSE attempts - 0 END
          || ${attempt}::jsonb,
        next_attempt_at = now() + ${retryInMs}::float8 * interval '1 millisecond',
        finished_at = CASE WHEN ${status} <> 'pending' THEN now() END
      WHERE ${isHeld(lease)}`);
  }

  /** Returns a delivery to the queue without counting the attempt. */
  async release(lease: DeliveryLease): Promise<void> {
    await this.#run(sql`UPDATE webhook_deliveries SET lease_expires_at = NULL WHERE ${isHeld(lease)}`);
  }
}
