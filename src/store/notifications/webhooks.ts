/**
 * Webhooks and their deliveries. A webhook's URL, headers and secrets are one record, encrypted with the task key.
 *
 * Each webhook has a position in its owner's events. One transaction advances that position and creates the deliveries,
 * so each event becomes exactly one delivery. Gateways take the pending deliveries from the queue (queue.ts).
 */

import { randomUUID } from 'node:crypto';
import type { EventType } from '../../api/events.ts';
import type { DeliveryAttempt, DeliveryStatus } from '../../api/webhooks.ts';
import { canonicalHash, isPlaintextUrl, plaintextRefused, sha256, toHex, ZkraftError } from '../../common/index.ts';
import { writeAudit } from '../audit.ts';
import { oldestExpired } from '../clock.ts';
import type { Database } from '../database.ts';
import type { DataKey, Keyring } from '../encryption.ts';
import { isSameRequest } from '../repeated-requests.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
import { lockQuota } from '../storage.ts';
import { Sweep, type SweepStep } from '../sweep.ts';
import { mayHaveMore, readEvents, seqOf } from './events.ts';
import { announceDeliveries } from './queue.ts';

/** The fields of a webhook that its owner sets. */
export interface WebhookSettings {
  readonly url: string;
  /** Headers for every request, by their names in lower case. */
  readonly headers: Readonly<Record<string, string>>;
  /** Whether the owner has allowed requests without TLS for the origin of `url`; see `plaintextRefusalOf`. */
  readonly allowPlaintext?: boolean | undefined;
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
  /** Why no request may be sent. Such a webhook cannot be created, but an earlier release may have stored it. */
  readonly refusal: ZkraftError | undefined;
  readonly createdAt: Date;
}

/** The fields that are stored as encrypted JSON. */
export type WebhookEndpoint = Pick<WebhookRow, 'url' | 'headers' | 'allowPlaintext' | 'secret' | 'previousSecret'>;

/** The author of a change, for the audit log. */
export interface WebhookCaller {
  readonly owner: string;
  readonly requestId: string;
  readonly keyId?: string | undefined;
}

/** One event for one webhook. */
export interface DeliveryRow {
  /** The value of the `webhook-id` header. */
  readonly id: string;
  readonly webhook_id: string;
  readonly status: DeliveryStatus;
  /** The request body: JSON text. */
  readonly body: string;
  readonly attempt_count: number;
  /** The latest attempts, oldest first. */
  readonly attempts: DeliveryAttempt[];
  readonly next_attempt_at: Date | null;
  readonly created_at: Date;
}

interface DeliveryQuery {
  readonly status?: DeliveryStatus;
  /** ID of the last delivery of the previous page. */
  readonly before?: string | undefined;
  readonly limit: number;
}

const PREVIOUS_SECRET_MS = 86_400_000;
/** Maximum pending deliveries of one webhook. At the limit, the webhook's position stops advancing. */
const PENDING_DELIVERIES_MAX = 10_000;
const FAN_OUT_EVENTS_MAX = 500;
const FAN_OUT_WEBHOOKS_MAX = 100;
const PRUNE_ROWS_MAX = 250;
const PURGE_WEBHOOKS_MAX = 200;

interface WebhookColumns {
  id: string;
  owner: string;
  endpoint: Buffer;
  event_types: EventType[];
  description: string;
  enabled: boolean;
  event_seq: string;
  created_at: Date;
  /** Both hashes are null if the webhook was created without an idempotency key. */
  creation_key_hash: Buffer | null;
  creation_request_hash: Buffer | null;
}

const selectWebhook = (owner: string, id: string) =>
  sql<WebhookColumns>`SELECT * FROM webhooks WHERE owner = ${owner} AND id = ${id}`;
const lockWebhook = (owner: string, id: string) => sql<WebhookColumns>`${selectWebhook(owner, id)} FOR UPDATE`;
const IS_IN_USE = sql<{ is_in_use: boolean }>`
SELECT EXISTS (SELECT FROM webhooks) OR EXISTS (SELECT FROM webhook_deliveries WHERE status = 'pending') AS is_in_use`;
/** Finds the webhooks that have new events. The random order lets every webhook advance if there are too many. */
const BEHIND = sql<{ id: string }>`
SELECT id FROM webhooks w WHERE enabled AND event_seq < (SELECT max(seq) FROM events WHERE owner = w.owner)
ORDER BY random() LIMIT ${raw(FAN_OUT_WEBHOOKS_MAX)}`;
/** Creates deliveries. `queuedAt` holds the time at which each delivery's retry period starts; null means now. */
const insertDeliveries = (
  webhookId: Sql,
  { ids, bodies, queuedAt }: { ids: string[]; bodies: string[]; queuedAt: (string | null)[] },
) => sql<DeliveryRow>`
INSERT INTO webhook_deliveries (webhook_id, owner, id, body, queued_at)
SELECT ${webhookId}, (SELECT owner FROM webhooks WHERE id = ${webhookId}), id, body, coalesce(at, now())
FROM unnest(${ids}::uuid[], ${bodies}::text[], ${queuedAt}::timestamptz[]) AS given (id, body, at)
RETURNING *`;
/** Deletes deliveries of one deleted webhook, among the next webhooks after `afterId` that have deliveries. */
const purge = (afterId: string) => sql<SweepStep>`
WITH RECURSIVE known (id, number) AS (
  SELECT ${afterId}::uuid, 0
  UNION ALL
  SELECT (SELECT webhook_id FROM webhook_deliveries WHERE webhook_id > known.id ORDER BY webhook_id LIMIT 1), number + 1
  FROM known WHERE known.id IS NOT NULL AND number < ${raw(PURGE_WEBHOOKS_MAX)}
), deleted AS (
  SELECT id FROM known WHERE number > 0 AND id IS NOT NULL AND NOT EXISTS (SELECT FROM webhooks WHERE id = known.id)
  ORDER BY random() LIMIT 1
), purged AS (
  DELETE FROM webhook_deliveries WHERE id = ANY(ARRAY(
    SELECT id FROM webhook_deliveries WHERE webhook_id = (SELECT id FROM deleted) ORDER BY seq
    LIMIT ${raw(PRUNE_ROWS_MAX)} FOR UPDATE SKIP LOCKED))
  RETURNING 1
)
SELECT (SELECT id FROM known WHERE number = ${raw(PURGE_WEBHOOKS_MAX)}) AS last, EXISTS (TABLE purged) AS "hasMore"`;

/** Returns the error of a webhook whose requests would be exposed. Events carry metadata, and a URL can hold a token. */
function plaintextRefusalOf({
  url,
  allowPlaintext,
}: Pick<WebhookSettings, 'url' | 'allowPlaintext'>): ZkraftError | undefined {
  if (allowPlaintext || !isPlaintextUrl(new URL(url))) return undefined;
  return plaintextRefused({
    field: 'url',
    exposure: "the webhook's events and headers would reach its endpoint",
    secure: 'use https://',
    allow: 'set allow_plaintext (--allow-plaintext of zkraft webhooks add or update)',
  });
}

/** Methods other than `find` reject with `webhook_not_found` if the owner has no webhook with the given ID. */
export class WebhookStore {
  readonly #database: Database;
  readonly #run: Run;
  readonly #keyring: Keyring;
  readonly #purge = new Sweep();

  constructor(database: Database, keyring: Keyring) {
    this.#database = database;
    this.#run = database.runner('accessing webhooks');
    this.#keyring = keyring;
  }

  /**
   * Creates a webhook that receives the events from now on. Repeating `idempotencyKey` with the same `request` returns
   * the same webhook. Rejects with `idempotency_conflict` for another request, and with `storage_quota_exceeded` if the
   * owner already has `webhooksMax` webhooks, or with the error of `plaintextRefusalOf`.
   */
  async create(
    { owner, requestId, keyId }: WebhookCaller,
    settings: WebhookSettings,
    {
      webhooksMax,
      idempotencyKey,
      request,
    }: { readonly webhooksMax: number; readonly idempotencyKey?: string | undefined; readonly request?: object },
  ): Promise<WebhookRow> {
    const refusal = plaintextRefusalOf(settings);
    if (refusal !== undefined) throw refusal;
    const key = await this.#confirmedKey();
    // Do not derive the ID from the idempotency key. A new webhook with a reused key would then receive the pending
    // deliveries of a deleted webhook.
    const id = randomUUID();
    const keyHash = idempotencyKey === undefined ? undefined : key.mac('webhook', owner, idempotencyKey);
    const requestHash = keyHash && key.mac('webhook request', owner, canonicalHash(request));
    return await this.#database.transaction('creating a webhook', async (run) => {
      await lockQuota(run, owner, 'webhooks');
      const rows = await run(sql<WebhookColumns>`SELECT * FROM webhooks WHERE owner = ${owner}`);
      const repeated = keyHash && rows.find((row) => row.creation_key_hash?.equals(keyHash));
      if (repeated && requestHash) {
        if (isSameRequest(repeated.creation_request_hash, requestHash)) return webhookOf(key, repeated);
        const message = 'this Idempotency-Key created a webhook with other settings';
        throw new ZkraftError('idempotency_conflict', message, { field: 'Idempotency-Key', remedy: 'use a new key' });
      }
      if (rows.length >= webhooksMax) {
        const message = `you have ${rows.length} webhooks, and the limit is ${webhooksMax}`;
        throw new ZkraftError('storage_quota_exceeded', message, { remedy: 'delete one first' });
      }
      await writeAudit(run, { actor: owner, requestId, keyId }, 'webhook.create', id);
      return await save(run, key, owner, { ...settings, id, previousSecret: undefined }, keyHash, requestHash);
    });
  }

  async list(owner: string): Promise<WebhookRow[]> {
    const rows = await this.#run(sql<WebhookColumns>`
      SELECT * FROM webhooks WHERE owner = ${owner} ORDER BY created_at, id`);
    return await Promise.all(rows.map((row) => this.#decrypt(row)));
  }

  async get(owner: string, id: string): Promise<WebhookRow> {
    return await this.#decrypt(found(await this.#run(selectWebhook(owner, id)), id));
  }

  /** Like `get`, but returns undefined if the webhook has been deleted. */
  async find(owner: string, id: string): Promise<WebhookRow | undefined> {
    const [row] = await this.#run(selectWebhook(owner, id));
    return row && (await this.#decrypt(row));
  }

  /**
   * Changes the given fields. A replaced secret continues to sign requests for 24 hours. A URL of another origin needs
   * `headers` if the webhook has any, because the caller could otherwise read the stored values at its own server. It
   * also ends `allowPlaintext`. Rejects with the error of `plaintextRefusalOf`, unless the change leaves the endpoint as it is
   * and does not enable the webhook.
   */
  async update({ owner, requestId, keyId }: WebhookCaller, id: string, changes: Partial<WebhookSettings>) {
    const key = await this.#confirmedKey();
    return await this.#database.transaction('updating a webhook', async (run) => {
      const current = webhookOf(key, found(await run(lockWebhook(owner, id)), id));
      const next = { ...current, ...changes };
      const keepsHeaders = changes.headers === undefined && Object.keys(current.headers).length > 0;
      const isMoved = new URL(next.url).origin !== new URL(current.url).origin;
      if (keepsHeaders && isMoved) {
        const message = 'the stored headers are not sent to another scheme, host or port';
        const remedy = 'send headers together with the new url, or {} to remove them';
        throw new ZkraftError('invalid_request', message, { field: 'headers', remedy });
      }
      if (isMoved) next.allowPlaintext = changes.allowPlaintext;
      const expectsDeliveries =
        changes.enabled || (changes.url ?? changes.headers ?? changes.allowPlaintext) !== undefined;
      const refusal = expectsDeliveries ? plaintextRefusalOf(next) : undefined;
      if (refusal !== undefined) throw refusal;
      if (next.secret !== current.secret) {
        next.previousSecret = { secret: current.secret, expiresAtMs: Date.now() + PREVIOUS_SECRET_MS };
      }
      await writeAudit(run, { actor: owner, requestId, keyId }, 'webhook.update', current.id);
      return await save(run, key, owner, next);
    });
  }

  async remove({ owner, requestId, keyId }: WebhookCaller, id: string): Promise<void> {
    await this.#database.transaction('deleting a webhook', async (run) => {
      const rows = await run(sql<{ id: string }>`
        DELETE FROM webhooks WHERE owner = ${owner} AND id = ${id} RETURNING id`);
      await writeAudit(run, { actor: owner, requestId, keyId }, 'webhook.delete', found(rows, id).id);
    });
  }

  /** Lists deliveries, newest first. */
  async deliveries(owner: string, id: string, query: DeliveryQuery): Promise<readonly DeliveryRow[]> {
    found(await this.#run(selectWebhook(owner, id)), id);
    const webhookId = param(id);
    const status = param(query.status);
    const before = param(query.before);
    return await this.#run(sql<DeliveryRow>`
      SELECT * FROM webhook_deliveries WHERE webhook_id = ${webhookId} AND (${status}::text IS NULL OR status = ${status})
        AND (${before}::uuid IS NULL OR seq < (SELECT seq FROM webhook_deliveries WHERE id = ${before} AND webhook_id = ${webhookId}))
      ORDER BY seq DESC LIMIT ${query.limit}`);
  }

  /** Queues a `webhook.test` message. Rejects with `storage_quota_exceeded` at the limit on pending deliveries. */
  test(owner: string, id: string): Promise<DeliveryRow> {
    const body = JSON.stringify({ type: 'webhook.test', timestamp: new Date(), data: { webhook_id: id } });
    const insert = insertDeliveries(param(id), { ids: [randomUUID()], bodies: [body], queuedAt: [null] });
    return this.#queueOne(owner, id, insert);
  }

  /** Queues an immediate attempt and restarts the retry period. Rejects like `test`, or with `delivery_not_found`. */
  retry(owner: string, id: string, deliveryId: string): Promise<DeliveryRow> {
    const update = sql<DeliveryRow>`
      UPDATE webhook_deliveries SET status = 'pending', queued_at = now(), next_attempt_at = now(), finished_at = NULL,
        lease_expires_at = NULL
      WHERE webhook_id = ${id} AND id = ${deliveryId} RETURNING *`;
    return this.#queueOne(owner, id, update);
  }

  /** Returns whether any webhook or pending delivery exists. */
  async isInUse(): Promise<boolean> {
    return onlyRow(await this.#run(IS_IN_USE)).is_in_use;
  }

  /** Creates deliveries for a bounded number of new events, and returns whether more may remain. */
  async fanOut(): Promise<boolean> {
    const behind = await this.#run(BEHIND);
    let hasMore = false;
    for (const { id } of behind) {
      await this.#database.transaction('creating webhook deliveries', async (run) => {
        const [webhook] = await run(sql<WebhookColumns>`
          SELECT * FROM webhooks WHERE id = ${id} AND enabled FOR UPDATE SKIP LOCKED`);
        if (webhook === undefined) return;
        const capacity = await freeCapacity(run, id);
        if (capacity <= 0) return;
        const events = await readEvents(run, webhook.owner, Number(webhook.event_seq) + 1, FAN_OUT_EVENTS_MAX);
        const last = events.at(-1);
        if (last === undefined) return;
        hasMore ||= mayHaveMore(events, FAN_OUT_EVENTS_MAX) || behind.length === FAN_OUT_WEBHOOKS_MAX;
        const wanted = events.filter(({ type }) => webhook.event_types.includes(type));
        const [firstDeferred] = wanted.splice(capacity);
        // Derive the IDs, so that a receiver can recognize an event that a restored database delivers again.
        const ids = wanted.map((event) => uuidOf(sha256(`${id} ${event.id}`)));
        const bodies = wanted.map((event) => JSON.stringify(event));
        const queuedAt = wanted.map((event) => event.timestamp);
        await run(insertDeliveries(param(id), { ids, bodies, queuedAt }));
        if (wanted.length > 0) await announceDeliveries(run);
        const seq = firstDeferred === undefined ? seqOf(last.id) : seqOf(firstDeferred.id) - 1;
        await run(sql`UPDATE webhooks SET event_seq = ${seq} WHERE id = ${id}`);
      });
    }
    return hasMore;
  }

  /** Deletes a bounded number of old finished deliveries and of deleted webhooks' deliveries. Returns whether more may remain. */
  async prune(retentionMs: number): Promise<boolean> {
    const hasMore = await this.#purge.advance(async (after) => onlyRow(await this.#run(purge(after))));
    const isExpired = oldestExpired('webhook_deliveries', 'finished_at', retentionMs, PRUNE_ROWS_MAX);
    const deleted = await this.#run(sql`DELETE FROM webhook_deliveries WHERE ${isExpired} RETURNING 1`);
    return deleted.length >= PRUNE_ROWS_MAX || hasMore;
  }

  /** Runs `statement`, which queues one delivery of the webhook for immediate sending, and returns that delivery. */
  #queueOne(owner: string, id: string, statement: Sql<DeliveryRow>): Promise<DeliveryRow> {
    return this.#database.transaction('queueing a webhook delivery', async (run) => {
      if (!found(await run(lockWebhook(owner, id)), id).enabled) {
        throw new ZkraftError('webhook_disabled', `webhook ${id} is disabled`, { remedy: 'enable it first' });
      }
      const [row] = await run(statement);
      if (row === undefined) {
        throw new ZkraftError('delivery_not_found', `webhook ${id} has no such delivery, or its log entry has expired`);
      }
      if ((await freeCapacity(run, id)) < 0) {
        const message = `webhook ${id} has reached the limit of ${PENDING_DELIVERIES_MAX} pending deliveries`;
        const remedy = 'retry a pending delivery, or wait until some have finished';
        throw new ZkraftError('storage_quota_exceeded', message, { remedy });
      }
      await announceDeliveries(run);
      return row;
    });
  }

  /** Returns the task key after checking that the database has not been replaced since the key was cached. */
  async #confirmedKey(): Promise<DataKey> {
    const key = await this.#keyring.tasks();
    await this.#keyring.confirm(key);
    return key;
  }

  async #decrypt(row: WebhookColumns): Promise<WebhookRow> {
    const key = await this.#keyring.tasks();
    try {
      return webhookOf(key, row);
    } catch (error) {
      await this.#keyring.confirm(key);
      throw error;
    }
  }
}

/** Returns how many more pending deliveries a webhook may have. The caller must hold the lock on the webhook's row. */
async function freeCapacity(run: Run, id: string): Promise<number> {
  const rows = await run(sql<{ capacity: number }>`
    SELECT ${raw(PENDING_DELIVERIES_MAX)} - count(*)::int AS capacity FROM webhook_deliveries
    WHERE status = 'pending' AND webhook_id = ${id}`);
  return onlyRow(rows).capacity;
}

/** Creates or replaces a webhook. A new or re-enabled webhook starts after the owner's newest event. */
async function save(
  run: Run,
  key: DataKey,
  owner: string,
  webhook: Omit<WebhookRow, 'refusal' | 'createdAt'>,
  keyHash?: Uint8Array,
  requestHash?: Uint8Array,
) {
  const { id, url, headers, allowPlaintext, secret, previousSecret } = webhook;
  const plaintext = Buffer.from(JSON.stringify({ url, headers, allowPlaintext, secret, previousSecret }));
  const endpoint = param(key.encrypt(`webhooks/${id}`, plaintext));
  const ownerName = param(owner);
  const eventTypes = param(webhook.eventTypes);
  const description = param(webhook.description);
  const enabled = param(webhook.enabled);
  const rows = await run(sql<WebhookColumns>`
    INSERT INTO webhooks (owner, id, endpoint, event_types, description, enabled, creation_key_hash, creation_request_hash, event_seq)
    VALUES (${ownerName}, ${id}, ${endpoint}, ${eventTypes}, ${description}, ${enabled}, ${keyHash}, ${requestHash},
      (SELECT coalesce(max(seq), 0) FROM events WHERE owner = ${ownerName}))
    ON CONFLICT (id) DO UPDATE SET endpoint = ${endpoint}, event_types = ${eventTypes}, description = ${description},
      enabled = ${enabled}, event_seq = CASE WHEN webhooks.enabled THEN webhooks.event_seq ELSE excluded.event_seq END
    RETURNING *`);
  return webhookOf(key, found(rows, id));
}

function found<Row>([row]: readonly Row[], id: string): Row {
  if (row !== undefined) return row;
  throw new ZkraftError('webhook_not_found', `webhook ${id} was not found; GET /api/v1/webhooks lists your webhooks`);
}

function webhookOf(key: DataKey, row: WebhookColumns): WebhookRow {
  const { url, headers, allowPlaintext, secret, previousSecret }: WebhookEndpoint = JSON.parse(
    key.decrypt(`webhooks/${row.id}`, row.endpoint).toString(),
  );
  return {
    id: row.id,
    url,
    headers,
    allowPlaintext,
    secret,
    previousSecret: previousSecret && previousSecret.expiresAtMs > Date.now() ? previousSecret : undefined,
    refusal: plaintextRefusalOf({ url, allowPlaintext }),
    eventTypes: row.event_types,
    description: row.description,
    enabled: row.enabled,
    createdAt: row.created_at,
  };
}

/** Formats a hash as a version 8 UUID (RFC 9562). */
const uuidOf = (hash: Uint8Array): string =>
  toHex(hash).replace(/^(.{8})(.{4})(.{3})(.{3})(.{12}).*/, '$1-$2-8$3-8$4-$5');
