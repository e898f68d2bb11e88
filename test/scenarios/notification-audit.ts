/** Receives a network's events through two event streams and a webhook, and checks that none is lost or repeated. */
import { EventSource } from 'eventsource';
import type { Client, EventType } from '../../src/client/index.ts';
import { EVENT_TYPES } from '../../src/store/index.ts';
import type { Network } from '../support/network/network.ts';
import { isSignedWith, startWebhookReceiver } from '../support/webhook-receiver.ts';
import { until } from './probes.ts';

/** Settings that let the gateways reach the receiver and retry soon. */
export const WEBHOOK_ENV = {
  ZKRAFT_WEBHOOKS_ALLOWED_PRIVATE_ADDRESSES: '127.0.0.1',
  NODE_OPTIONS: `--import ${new URL('./quick-webhook-retries.js', import.meta.url).href}`,
};

/** The receiver delays its responses, so that faults interrupt deliveries, and rejects some requests. */
const RESPONSE_DELAY_MS = 300;
const REJECTED_ONE_IN = 7;
const REOPEN_MS = 500;
const POLL_MS = 500;
/** Time for the last deliveries, which include those that a killed gateway had taken. */
const SETTLE_LIMIT_MS = 180_000;

const FINISHED = `
SELECT CASE WHEN batch_id IS NULL THEN 'task.' ELSE 'item.' END || status || ' ' || id AS event FROM tasks
WHERE status IN ('completed', 'failed', 'cancelled')
UNION ALL SELECT 'batch.' || status || ' ' || id FROM batches WHERE status <> 'open'`;

/** The events that arrived, each written as its type, a space and the task's ID. */
export interface Received {
  readonly eventSource: readonly string[];
  readonly sdk: readonly string[];
  /** The requests to which the receiver responded with success. */
  readonly webhook: readonly { readonly event: string; readonly id: string; readonly isSigned: boolean }[];
}

export interface NotificationAudit {
  readonly events: number;
  /** Number of times that the SDK's stream was opened. */
  readonly connections: number;
  readonly webhookRequests: number;
  /** Number of webhook requests for an event that the receiver had already accepted. */
  readonly webhookRepeats: number;
  readonly violations: readonly string[];
}

const nameOf = (json: string): string => {
  const { type, data } = JSON.parse(json) as { type: EventType; data: { task_id: string } };
  return `${type} ${data.task_id}`;
};

/** Starts listening, until `signal` aborts. Call the returned function when all tasks have finished. */
export async function watchNotifications(
  network: Network,
  client: Client,
  signal: AbortSignal,
): Promise<() => Promise<NotificationAudit>> {
  const eventSource: string[] = [];
  const sdk: string[] = [];
  const webhook: Received['webhook'][number][] = [];
  const receiver = await startWebhookReceiver((response, request, index) => {
    if (index % REJECTED_ONE_IN === 0) return response.writeHead(503).end();
    const id = String(request.headers['webhook-id']);
    webhook.push({ event: nameOf(request.body), id, isSigned: isSignedWith(secret, request) });
    return setTimeout(() => response.end(), RESPONSE_DELAY_MS);
  });
  signal.addEventListener('abort', () => void receiver[Symbol.asyncDispose]());
  const { secret, webhook_id: webhookId } = await client.createWebhook({ url: receiver.url, event_types: EVENT_TYPES });

  let lastEventId: string | undefined;
  const openSource = (): void => {
    if (signal.aborted) return;
    const source = new EventSource(`${network.gatewayUrl}/api/v1/events${lastEventId ? `?after=${lastEventId}` : ''}`);
    const close = (): void => source.close();
    signal.addEventListener('abort', close);
    for (const type of ['heartbeat', ...EVENT_TYPES]) {
      source.addEventListener(type, (message) => {
        lastEventId = message.lastEventId;
        if (type !== 'heartbeat') eventSource.push(nameOf(message.data));
      });
    }
    // An EventSource reconnects by itself, except after an error status, such as 503 during a database outage.
    source.addEventListener('error', () => {
      if (source.readyState !== source.CLOSED) return;
      signal.removeEventListener('abort', close);
      setTimeout(openSource, REOPEN_MS);
    });
  };
  openSource();

  let connections = 0;
  const failures: string[] = [];
  (async () => {
    for await (const {
      type,
      data: { task_id: taskId },
    } of client.events({ signal, onOpen: () => connections++ })) {
      sdk.push(`${type} ${taskId}`);
    }
  })().catch((error: Error) => failures.push(`the SDK's event stream failed: ${error.message}`));
  await until('both event streams are open', async () => connections > 0 && lastEventId !== undefined);

  return async () => {
    const expected = (await network.query<{ event: string }>(FINISHED)).map(({ event }) => event);
    const violations = () => [...auditNotifications(expected, { eventSource, sdk, webhook })];
    const logged = async (status: 'pending' | 'failed') =>
      (await client.webhookDeliveries(webhookId, { status })).deliveries.map(
        ({ delivery_id: deliveryId }) => `delivery ${deliveryId} is ${status}`,
      );
    const isSettled = async () => violations().length === 0 && (await logged('pending')).length === 0;
    // After a timeout, the violations say what is missing.
    await until('all events have arrived', isSettled, SETTLE_LIMIT_MS, POLL_MS).catch(() => {});
    return {
      events: expected.length,
      connections,
      webhookRequests: receiver.requests.length,
      webhookRepeats: webhook.length - new Set(webhook.map(({ id }) => id)).size,
      violations: [...failures, ...violations(), ...(await logged('pending')), ...(await logged('failed'))],
    };
  };
}

/**
 * Yields a message unless each stream has every expected event exactly once, both streams have the same order, and the
 * webhook has every event under exactly one message ID, with valid signatures.
 */
export function* auditNotifications(expected: readonly string[], received: Received): Generator<string> {
  const { eventSource, sdk, webhook } = received;
  const messages = new Map(webhook.map(({ id, event }) => [`${id} ${event}`, event]));
  const channels = { 'the EventSource': eventSource, "the SDK's stream": sdk, 'the webhook': [...messages.values()] };
  for (const [channel, events] of Object.entries(channels)) {
    const counts = new Map(expected.map((event) => [event, 0]));
    for (const event of events) {
      const count = counts.get(event);
      if (count === undefined) yield `${channel} received ${event}, which did not happen`;
      else counts.set(event, count + 1);
    }
    for (const [event, count] of counts) if (count !== 1) yield `${channel} received ${event} ${count} times`;
  }
  if (eventSource.join() !== sdk.join()) yield 'the two event streams differ';
  for (const { event, isSigned } of webhook) if (!isSigned) yield `the webhook for ${event} has an invalid signature`;
}
