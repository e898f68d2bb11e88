/** Turns events into webhook deliveries, sends them and schedules their retries. Every gateway runs a dispatcher. */
import { setMaxListeners } from 'node:events';
import { backoffMs, type Logger, ZkraftError } from '../../common/index.ts';
import type { DeliveryJob, NotificationStore } from '../../store/index.ts';
import type { GatewayMetrics } from '../metrics.ts';
import type { NotificationLimits } from '../options.ts';
import { addressMatcher } from '../rate-limit.ts';
import { Wakeup } from '../wakeup.ts';
import type { WebhookOutcome } from './webhook-request.ts';

const POLL_MS = 2_000;
/** Minimum interval between two rounds, so that events share a transaction under load. */
const ROUND_INTERVAL_MS = 100;
const RETRY_DELAY_MS_MAX = 6 * 3_600_000;
/** Time allowed for an attempt's database queries, in addition to its request. */
const ABANDONED_MARGIN_MS = 15_000;
/** One owner may use this fraction of the concurrency, so that slow endpoints do not delay other owners. */
const OWNER_SHARE = 1 / 4;
const GONE = 410;

export class WebhookDispatcher {
  readonly #store: NotificationStore;
  readonly #limits: NotificationLimits;
  readonly #logger: Logger;
  readonly #metrics: GatewayMetrics;
  readonly #isAllowed: (address: string) => boolean;
  readonly #stop = new AbortController();
  readonly #wakeup = new Wakeup(this.#stop.signal);
  #running: Promise<void> | undefined;

  /** Throws `config_invalid` if an allowed address is malformed. */
  constructor(store: NotificationStore, limits: NotificationLimits, logger: Logger, metrics: GatewayMetrics) {
    this.#store = store;
    this.#limits = limits;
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
    this.#wakeup.wake();
  }

  /** Aborts the requests in flight. Their attempts are repeated, by any gateway. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { events, webhooks } = this.#store;
    const { signal } = this.#stop;
    const { concurrency, timeoutMs } = this.#limits;
    const queue = {
      concurrency,
      ownerConcurrency: Math.ceil(concurrency * OWNER_SHARE),
      abandonedAfterMs: timeoutMs + ABANDONED_MARGIN_MS,
      handle: (job: DeliveryJob) => this.#attempt(job),
    };
    let unwatch: (() => void) | undefined;
    let isFailing = false;
    for (;;) {
      await this.#wakeup.wait(ROUND_INTERVAL_MS, POLL_MS);
      if (signal.aborted) break;
      try {
        if (unwatch === undefined && !(await webhooks.isInUse())) continue;
        unwatch ??= events.watch(undefined, this.#wakeup.wake);
        await webhooks.runQueue(queue);
        if (await webhooks.fanOut()) this.wake();
        isFailing = false;
      } catch (thrown) {
        // Without webhooks, the failure of the check delays nothing.
        if (unwatch === undefined || signal.aborted) continue;
        this.#metrics.maintenanceFailures.inc({ operation: 'dispatch_webhooks' });
        const reason = ZkraftError.from(thrown).message;
        if (!isFailing) this.#logger.warn({ reason }, 'webhook deliveries are delayed; retrying');
        isFailing = true;
      }
    }
    if (unwatch === undefined) return;
    unwatch();
    await webhooks.stopQueue();
  }

  async #attempt(job: DeliveryJob): Promise<void> {
    const { webhooks } = this.#store;
    const { timeoutMs, retryDelayMs, retryPeriodMs } = this.#limits;
    const delivery = await webhooks.due(job);
    if (delivery === undefined) return;
    const { webhook, body, ageMs } = delivery;
    const startedAt = new Date();
    const startedMs = performance.now();
    const record = async ({ httpStatus, error }: WebhookOutcome, retryInMs?: number): Promise<void> => {
      const attempt = {
        at: startedAt.toISOString(),
        duration_ms: Math.round(performance.now() - startedMs),
        ...(httpStatus !== undefined && { http_status: httpStatus }),
        ...(error !== undefined && { error }),
      };
      await webhooks.record(job, attempt, retryInMs);
      const outcome = error === undefined ? 'succeeded' : retryInMs === undefined ? 'failed' : 'retried';
      this.#metrics.webhookAttempts.inc({ outcome });
    };
    if (!webhook?.enabled) return await record({ error: 'not sent, because the webhook is disabled' });
    // This check bounds the backlog of an endpoint that is slower than its events.
    if (ageMs > retryPeriodMs) return await record({ error: 'not sent, because webhooks.retry_period has passed' });

    const { sendWebhook } = await import('./webhook-request.ts');
    const outcome = await sendWebhook({
      url: webhook.url,
      id: job.deliveryId,
      body,
      secrets: [webhook.secret, ...(webhook.previousSecret ? [webhook.previousSecret.secret] : [])],
      isAllowed: this.#isAllowed,
      timeoutMs,
      signal: this.#stop.signal,
    });
    if (outcome.httpStatus === GONE) {
      await webhooks.update({ owner: job.owner, requestId: job.deliveryId }, webhook.id, { enabled: false });
      return await record({ ...outcome, error: `${outcome.error}, which disables the webhook` });
    }
    const backoff = backoffMs(job.attemptCount, { initialMs: retryDelayMs, capMs: RETRY_DELAY_MS_MAX }, Math.random());
    const retryInMs = Math.max(backoff, Math.min(RETRY_DELAY_MS_MAX, outcome.retryAfterMs ?? 0));
    const isRetried = outcome.error !== undefined && ageMs + retryInMs < retryPeriodMs;
    await record(outcome, isRetried ? retryInMs : undefined);
  }
}
