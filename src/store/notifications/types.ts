/** Interfaces and row types for events, webhooks and deliveries. See docs/design/notifications.md. */

const SUBJECTS = ['task', 'batch', 'item'] as const;
const OUTCOMES = ['completed', 'failed', 'cancelled'] as const;

/** The subject is a single task, a whole batch or one item of a batch. */
export type EventType = `${(typeof SUBJECTS)[number]}.${(typeof OUTCOMES)[number]}`;
export const EVENT_TYPES = SUBJECTS.flatMap((subject) => OUTCOMES.map((outcome): EventType => `${subject}.${outcome}`));

/** The position before an owner's first event. Every other position is the ID of the preceding event. */
export const STREAM_START = '0';
export const POSITION_PATTERN = '^(0|[1-9][0-9]{0,14}-[0-9]{1,18})$';

/** An event in the form that clients receive, both on the event stream and in a webhook's request body. */
export interface OwnerEvent {
  readonly id: string;
  readonly type: EventType;
  readonly timestamp: string;
  readonly data: {
    readonly task_id: string;
    readonly status: string;
    readonly circuit_id: string;
    readonly batch_id?: string;
    readonly position?: number;
    readonly code?: string;
  };
}

export interface EventStore {
  /** Returns the position after the owner's newest event. */
  head(owner: string): Promise<string>;
  /**
   * Returns up to `limit` events that directly follow `position`. Rejects with `events_expired` if the position has
   * been pruned or is not part of this database's history.
   */
  read(owner: string, position: string, limit: number): Promise<OwnerEvent[]>;
  /**
   * Calls `wake` when `owner` may have new events, or any owner if `owner` is undefined. A call can be lost, so callers
   * must also poll. Returns a function that unsubscribes.
   */
  watch(owner: string | undefined, wake: () => void): () => void;
  /** Deletes a bounded number of old events, and returns whether more may remain. */
  prune(retentionMs: number): Promise<boolean>;
}

/** The fields of a webhook that its owner sets. */
export interface WebhookSettings {
  readonly url: string;
  /** Signing secret: `whsec_` followed by base64. */
  readonly secret: string;
  readonly eventTypes: readonly EventType[];
  readonly description: string;
  readonly enabled: boolean;
}

export interface WebhookRow extends WebhookSettings {
  readonly id: string;
  /** The secret before the last rotation, while it still signs requests. */
  readonly previousSecret: { readonly secret: string; readonly expiresAtMs: number } | undefined;
  readonly createdAt: Date;
}

/** The author of a change, for the audit log. */
export interface WebhookCaller {
  readonly owner: string;
  readonly requestId: string;
}

export const DELIVERY_STATUSES = ['pending', 'succeeded', 'failed'] as const;
export type DeliveryStatus = (typeof DELIVERY_STATUSES)[number];

/** An entry of the delivery log, in the form that clients receive. An attempt without `error` succeeded. */
export interface DeliveryAttempt {
  readonly at: string;
  readonly duration_ms: number;
  readonly http_status?: number;
  readonly error?: string;
}

/** One event for one webhook. */
export interface DeliveryRow {
  /** The value of the `webhook-id` header. */
  readonly id: string;
  readonly webhookId: string;
  readonly status: DeliveryStatus;
  /** The request body: JSON text. */
  readonly body: string;
  readonly attemptCount: number;
  /** The latest attempts, oldest first. */
  readonly attempts: readonly DeliveryAttempt[];
  readonly nextAttemptAt: Date | undefined;
  readonly createdAt: Date;
}

/** A queued attempt. The job is obsolete once the delivery's attempt count differs from `attemptCount`. */
export interface DeliveryJob {
  readonly owner: string;
  readonly deliveryId: string;
  readonly attemptCount: number;
}

export interface DueDelivery {
  readonly body: string;
  /** Time since the event occurred, or since the delivery was manually retried. */
  readonly ageMs: number;
  /** The webhook, or undefined if it has been deleted. */
  readonly webhook: WebhookRow | undefined;
}

export interface QueueOptions {
  /** Maximum number of jobs that this process runs at a time, in total and for one owner. */
  readonly concurrency: number;
  readonly ownerConcurrency: number;
  /** Time after which a job that a process has taken but not finished is run again. */
  readonly abandonedAfterMs: number;
  /** Runs a job. If it rejects, the job is run again later. */
  readonly handle: (job: DeliveryJob) => Promise<void>;
}

/** Methods that take an owner and a webhook ID reject with `webhook_not_found` unless that owner has the webhook. */
export interface WebhookStore {
  /**
   * Creates a webhook that receives the events from now on. Repeating `idempotencyKey` returns the same webhook.
   * Rejects with `storage_quota_exceeded` if the owner already has `webhooksMax` webhooks.
   */
  create(
    caller: WebhookCaller,
    settings: WebhookSettings,
    options: { readonly webhooksMax: number; readonly idempotencyKey?: string | undefined },
  ): Promise<WebhookRow>;
  list(owner: string): Promise<WebhookRow[]>;
  get(owner: string, id: string): Promise<WebhookRow>;
  /** Changes the given fields. A replaced secret continues to sign requests for 24 hours. */
  update(caller: WebhookCaller, id: string, changes: Partial<WebhookSettings>): Promise<WebhookRow>;
  remove(caller: WebhookCaller, id: string): Promise<void>;
  /** Lists deliveries, newest first. `before` is the ID of the last delivery of the previous page. */
  deliveries(
    owner: string,
    id: string,
    query: { readonly status?: DeliveryStatus; readonly before?: string | undefined; readonly limit: number },
  ): Promise<DeliveryRow[]>;
  /** Queues a `webhook.test` message. Rejects with `storage_quota_exceeded` at the limit on pending deliveries. */
  test(owner: string, id: string): Promise<DeliveryRow>;
  /** Queues an immediate attempt and restarts the retry period. Rejects like `test`, or with `delivery_not_found`. */
  retry(owner: string, id: string, deliveryId: string): Promise<DeliveryRow>;

  /** Returns whether any webhook or pending delivery exists. */
  isInUse(): Promise<boolean>;
  /**
   * Starts running queued jobs in this process, until `stopQueue`. Call this method periodically: it also restarts the
   * queue after a database failure and releases abandoned jobs.
   */
  runQueue(options: QueueOptions): Promise<void>;
  stopQueue(): Promise<void>;
  /** Creates deliveries for a bounded number of new events, and returns whether more may remain. */
  fanOut(): Promise<boolean>;
  /** Returns the job's delivery, or undefined if the job is obsolete. */
  due(job: DeliveryJob): Promise<DueDelivery | undefined>;
  /** Logs an attempt. With `retryInMs`, queues the next attempt; otherwise the delivery ends. */
  record(job: DeliveryJob, attempt: DeliveryAttempt, retryInMs?: number): Promise<void>;
  /** Deletes a bounded number of old finished deliveries, and returns whether more may remain. */
  prune(retentionMs: number): Promise<boolean>;
}

export interface NotificationStore {
  readonly events: EventStore;
  readonly webhooks: WebhookStore;
}
