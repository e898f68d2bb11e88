/** Receives an owner's events through two event streams and a webhook, and checks that none is lost or repeated. */
import { EventSource } from 'eventsource';
import { EVENT_TYPES } from '../../src/api/events.ts';
import type { EventType } from '../../src/client/index.ts';
import { isSignedWith, startWebhookReceiver } from '../support/webhook-receiver.ts';
import type { Clients, Owner } from './chaos-clients.ts';
import type { WorkloadAudit } from './chaos-workloads.ts';
import { taskFact } from './history.ts';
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
WHERE owner = $1 AND status IN ('completed', 'failed', 'cancelled')
UNION ALL SELECT 'batch.' || status || ' ' || id FROM batches WHERE owner = $1 AND status <> 'open'`;

/** The events that arrived, each written as its type, a space and the task's ID. */
export interface Received {
  readonly eventSource: readonly string[];
  readonly sdk: readonly string[];
  /** The stream when it is read again from its start, after the run. */
  readonly replay: readonly string[];
  /** The requests to which the receiver responded with success. */
  readonly webhook: readonly { readonly event: string; readonly id: string; readonly isSigned: boolean }[];
}

const nameOf = (json: string): string => {
  const { type, data } = JSON.parse(json) as { type: EventType; data: { task_id: string } };
  return `${type} ${data.task_id}`;
};

/** Starts listening, until `signal` aborts. Call the returned function when all tasks have finished. */
export async function watchNotifications(
  { network, history, signal }: Clients,
  { name, client, options }: Owner,
): Promise<() => Promise<WorkloadAudit>> {
  const eventSource: string[] = [];
  const sdk: string[] = [];
  const replay: string[] = [];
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
    const source = new EventSource(`${options.url}/api/v1/events${lastEventId ? `?after=${lastEventId}` : ''}`, {
      fetch: (url, init) =>
        options.fetch(url, { ...init, headers: { ...init.headers, authorization: `Bearer ${options.apiKey}` } }),
    });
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

  const positions: string[] = [];
  const failures: string[] = [];
  const readStream = async (into: string[], after?: string): Promise<void> => {
    try {
      for await (const { type, data } of client.events({ signal, after, onOpen: (at) => positions.push(at) })) {
        into.push(`${type} ${data.task_id}`);
        history.record(taskFact(data), `the event stream of ${name}`, performance.now());
      }
    } catch (error) {
      failures.push(`the event stream of ${name} failed: ${(error as Error).message}`);
    }
  };
  void readStream(sdk);
  await until('both event streams are open', async () => positions.length > 0 && lastEventId !== undefined);

  return async () => {
    const expected = (await network.query<{ event: string }>(FINISHED, [name])).map(({ event }) => event);
    const connections = positions.length;
    void readStream(replay, positions[0]);
    const violations = () => [...auditNotifications(expected, { eventSource, sdk, replay, webhook })];
    const logged = async (status: 'pending' | 'failed') =>
      (await client.webhookDeliveries(webhookId, { status })).deliveries.map(
        ({ delivery_id: deliveryId }) => `delivery ${deliveryId} is ${status}`,
      );
    const isSettled = async () => violations().length === 0 && (await logged('pending')).length === 0;
    // After a timeout, the violations say what is missing.
    await until('all events have arrived', isSettled, SETTLE_LIMIT_MS, POLL_MS).catch(() => {});
    return {
      counts: {
        events: expected.length,
        'stream connections': connections,
        'webhook requests': receiver.requests.length,
      },
      remarks: { 'repeats after acceptance': webhook.length - new Set(webhook.map(({ id }) => id)).size },
      violations: [...failures, ...violations(), ...(await logged('pending')), ...(await logged('failed'))],
    };
  };
}

/**
 * Yields a message unless each stream has every expected event exactly once, all streams have the same order, and the
 * webhook has every event under exactly one message ID, with valid signatures.
 */
export function* auditNotifications(expected: readonly string[], received: Received): Generator<string> {
  const { eventSource, sdk, replay, webhook } = received;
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
  if (replay.join() !== sdk.join()) yield 'the event stream changed when it was read again';
  for (const { event, isSigned } of webhook) if (!isSigned) yield `the webhook for ${event} has an invalid signature`;
}
