/** Turns events into webhook deliveries, sends them and schedules their retries. Every gateway runs a dispatcher. */
import { setMaxListeners } from 'node:events';
import { addressMatcher, backoffMs, type Logger, type SharedResource, ZkraftError } from '../../common/index.ts';
import type { DeliveryLease, NotificationStore, WebhookRow } from '../../store/index.ts';
import type { GatewayMetrics } from '../metrics.ts';
import type { NotificationLimits } from '../options.ts';
import { Wakeup } from '../wakeup.ts';
import type { WebhookOutcome } from './webhook-request.ts';

const POLL_MS = 2_000;
/** Interval between searches for retries that have become due and for leases that have expired. */
const QUEUE_POLL_MS = 1_000;
/** Minimum interval between two reads of new events, so that events share a transaction under load. */
const ROUND_INTERVAL_MS = 100;
const RETRY_DELAY_MS_MAX = 6 * 3_600_000;
/** Time allowed for an attempt's database queries, in addition to its request. */
const LEASE_MARGIN_MS = 15_000;
const GONE = 410;

export class WebhookDispatcher {
  readonly #store: NotificationStore;
  readonly #limits: NotificationLimits;
  readonly #slots: SharedResource;
  readonly #logger: Logger;
  readonly #metrics: GatewayMetrics;
  readonly #isAllowed: (address: string) => boolean;
  readonly #stop = new AbortController();
  readonly #eventsWakeup = new Wakeup(this.#stop.signal);
  readonly #queueWakeup = new Wakeup(this.#stop.signal);
  /** The attempts in progress. The promises never reject. */
  readonly #attempts = new Map<DeliveryLease, Promise<void>>();
  /** The IDs of the webhooks whose refused plaintext has been logged. Only earlier releases stored such webhooks. */
  readonly #refused = new Set<string>();
  #running: Promise<void> | undefined;

  /** Throws `config_invalid` if an allowed address is malformed. */
  constructor(
    store: NotificationStore,
    limits: NotificationLimits,
    slots: SharedResource,
    logger: Logger,
    metrics: GatewayMetrics,
  ) {
    this.#store = store;
    this.#limits = limits;
    this.#slots = slots;
    this.#logger = logger;
    this.#metrics = metrics;
    this.#isAllowed = addressMatcher(limits.allowedPrivateAddresses, 'webhooks.allowed_private_addresses');
    setMaxListeners(0, this.#stop.signal);
  }

  start(): void {
    this.#running = this.#run();
  }

  /** Looks for work now instead of at the next poll. */
  wake(): void {
    this.#eventsWakeup.wake();
  }

  /** Aborts the requests in flight. Their attempts are repeated, by any gateway. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { events, webhooks, queue } = this.#store;
    // Until a webhook exists, the dispatcher needs no notification connection, and a failed check delays nothing.
    do {
      await this.#eventsWakeup.wait(ROUND_INTERVAL_MS, POLL_MS);
      if (this.#stop.signal.aborted) return;
    } while (!(await webhooks.isInUse().catch(() => false)));
    if (this.#stop.signal.aborted) return;

    const subscriptions = [events.watch(undefined, this.#eventsWakeup.wake), queue.watch(this.#queueWakeup.wake)];
    await Promise.all([
      this.#repeat(this.#eventsWakeup, ROUND_INTERVAL_MS, POLL_MS, async () => {
        if (await webhooks.fanOut()) this.wake();
      }),
      this.#repeat(this.#queueWakeup, 0, QUEUE_POLL_MS, () => this.#startAttempts()),
    ]);
    for (const unsubscribe of subscriptions) unsubscribe();
    await Promise.all(this.#attempts.values());
  }

  /** Alternates `step` and `wakeup.wait` until the dispatcher closes. Logs only the first of consecutive failures. */
  async #repeat(wakeup: Wakeup, intervalMs: number, pollMs: number, step: () => Promise<void>): Promise<void> {
    let isFailing = false;
    while (!this.#stop.signal.aborted) {
      try {
        await step();
        isFailing = false;
      } catch (thrown) {
        if (this.#stop.signal.aborted) return;
        this.#metrics.maintenanceFailures.inc({ operation: 'dispatch_webhooks' });
        const reason = ZkraftError.from(thrown).message;
        if (!isFailing) this.#logger.warn({ reason }, 'webhook deliveries are delayed; retrying');
        isFailing = true;
      }
      await wakeup.wait(intervalMs, pollMs);
    }
  }

  /** Starts an attempt for each owner that has a due delivery and room in its share. */
  async #startAttempts(): Promise<void> {
    const { concurrency, timeoutMs } = this.#limits;
    const { queue } = this.#store;
    const slots = this.#slots;
    if (slots.used >= concurrency) return;
    const full = [...this.#attempts.keys()].map(({ owner }) => owner).filter((owner) => !slots.hasRoom(owner));
    for (const lease of await queue.lease(full, concurrency - slots.used, timeoutMs + LEASE_MARGIN_MS)) {
      this.#queueWakeup.wake();
      // The attempts that this loop has started can have reduced the owner's share.
      if (!slots.hasRoom(lease.owner)) {
        await queue.release(lease);
        continue;
      }
      const slot = slots.acquire(lease.owner);
      const attempt = this.#attempt(lease)
        .catch((thrown) => this.#abandon(lease, thrown))
        .finally(() => {
          slot.release();
          this.#attempts.delete(lease);
          this.#queueWakeup.wake();
        });
      this.#attempts.set(lease, attempt);
    }
  }

  /**
   * Handles an attempt that was not logged. During shutdown, another gateway can repeat the attempt at once. Otherwise
   * the lease is left to expire, so that a lasting fault does not cause a tight loop.
   */
  async #abandon(lease: DeliveryLease, thrown: unknown): Promise<void> {
    if (this.#stop.signal.aborted) return await this.#store.queue.release(lease).catch(() => {});
    this.#metrics.maintenanceFailures.inc({ operation: 'dispatch_webhooks' });
    const reason = ZkraftError.from(thrown).message;
    this.#logger.debug({ delivery_id: lease.id, reason }, 'a webhook attempt was not logged and will be repeated');
  }

  async #attempt(lease: DeliveryLease): Promise<void> {
    const { webhooks, queue } = this.#store;
    const { retryDelayMs, retryPeriodMs } = this.#limits;
    const { id, owner, webhookId, attemptCount, ageMs } = lease;
    const startedAt = new Date();
    const startedMs = performance.now();
    const record = async ({ httpStatus, error }: WebhookOutcome, retryInMs?: number): Promise<void> => {
      const attempt = {
        at: startedAt.toISOString(),
        duration_ms: Math.round(performance.now() - startedMs),
        http_status: httpStatus,
        error,
      };
      await queue.record(lease, attempt, retryInMs);
      const outcome = error === undefined ? 'succeeded' : retryInMs === undefined ? 'failed' : 'retried';
      this.#metrics.webhookAttempts.inc({ outcome });
    };
    // This check bounds the backlog of an endpoint that is slower than its events.
    if (ageMs > retryPeriodMs) return await record({ error: 'not sent, because the retry period has passed' });
    const webhook = await webhooks.find(owner, webhookId);
    if (!webhook?.enabled) return await record({ error: 'not sent, because the webhook is disabled' });

    const outcome = await this.#send(webhook, lease);
    if (outcome.httpStatus === GONE) {
      await webhooks.update({ owner, requestId: id }, webhook.id, { enabled: false });
      return await record({ ...outcome, error: `${outcome.error}, which disables the webhook` });
    }
    const backoff = backoffMs(attemptCount, { initialMs: retryDelayMs, capMs: RETRY_DELAY_MS_MAX }, Math.random());
    const retryInMs = Math.max(backoff, Math.min(RETRY_DELAY_MS_MAX, outcome.retryAfterMs ?? 0));
    const isRetried = outcome.error !== undefined && ageMs + retryInMs < retryPeriodMs;
    await record(outcome, isRetried ? retryInMs : undefined);
  }

  /** Refused plaintext counts as a failed attempt, so the delivery stays queued while the owner corrects the webhook. */
  async #send(webhook: WebhookRow, { id, owner, body }: DeliveryLease): Promise<WebhookOutcome> {
    if (webhook.refusal !== undefined) {
      const error = `not sent, because ${webhook.refusal.message}`;
      if (!this.#refused.has(webhook.id))
        this.#logger.warn({ owner, webhook_id: webhook.id }, `a delivery was ${error}`);
      this.#refused.add(webhook.id);
      return { error };
    }
    const { sendWebhook } = await import('./webhook-request.ts');
    return await sendWebhook({
      url: webhook.url,
      headers: webhook.headers,
      id,
      body,
      secrets: [webhook.secret, ...(webhook.previousSecret ? [webhook.previousSecret.secret] : [])],
      isAllowed: this.#isAllowed,
      timeoutMs: this.#limits.timeoutMs,
      signal: this.#stop.signal,
    });
  }
}
