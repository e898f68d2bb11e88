/** The SDK's methods for the event stream and for webhooks. */
import { createParser, type EventSourceMessage } from 'eventsource-parser';
import { backoffMs, ZkraftError } from '../../common/core/index.ts';
import type { Delivery, TaskEvent, Webhook, WebhookList } from '../api-types.ts';
import {
  checkShape,
  idempotencyHeader,
  pathSegment,
  pause,
  type Shape,
  type Transport,
  traceOptions,
  withQuery,
} from '../transport/transport.ts';
import type { CallOptions, EventOptions, NotificationClient } from '../types.ts';

/** Time without data after which a stream is considered broken. The gateway sends a heartbeat every 10 seconds. */
const SILENCE_MS = 30_000;
const RECONNECT_BACKOFF = { initialMs: 250, capMs: 5_000 };
const MESSAGE_CHARS_MAX = 64 * 1024;

const EVENT: Shape<TaskEvent> = { id: 'string', type: 'string', data: 'object' };
const WEBHOOK: Shape<Webhook> = { webhook_id: 'string' };
const DELIVERY: Shape<Delivery> = { delivery_id: 'string', attempts: 'array' };

export function createNotificationClient(transport: Transport): NotificationClient {
  const pathOf = (id: string, suffix = ''): string => `api/v1/webhooks/${pathSegment(id, 'webhookId')}${suffix}`;

  /** Yields the messages of one connection. */
  async function* connect(path: string, call: CallOptions): AsyncGenerator<EventSourceMessage, void> {
    const messages: EventSourceMessage[] = [];
    const parser = createParser({ onEvent: (message) => messages.push(message), maxBufferSize: MESSAGE_CHARS_MAX });
    const decoder = new TextDecoder();
    for await (const chunk of transport.download(path, call, SILENCE_MS)) {
      parser.feed(decoder.decode(chunk, { stream: true }));
      yield* messages.splice(0);
    }
  }

  async function* events(options: EventOptions = {}): AsyncGenerator<TaskEvent, void> {
    const { signal = transport.signalOf(options), types, retriesMax = Number.POSITIVE_INFINITY } = options;
    const call = { ...traceOptions(options), signal, retriesMax: 0 };
    let { after } = options;
    for (let retries = 0; ; retries += 1) {
      let error = new ZkraftError('gateway_unavailable', 'the gateway closed the event stream');
      try {
        let isOpen = false;
        // Send the position in the query, because a Last-Event-ID header would need its own CORS permission.
        const path = withQuery('api/v1/events', { after, types: types?.join() });
        for await (const { event, id, data } of connect(path, call)) {
          after = id ?? after;
          if (!isOpen) options.onOpen?.(after ?? '');
          isOpen = true;
          retries = 0;
          if (event !== 'heartbeat') yield checkShape<TaskEvent>(JSON.parse(data), EVENT);
        }
      } catch (thrown) {
        if (!(thrown instanceof ZkraftError) || !thrown.retryable || signal?.aborted) throw thrown;
        error = thrown;
      }
      if (retries >= retriesMax) throw error;
      options.onDisconnect?.(error);
      await pause(backoffMs(retries, RECONNECT_BACKOFF, Math.random()), signal);
    }
  }

  const client: NotificationClient = {
    events,
    createWebhook: (settings, options) =>
      transport.call(
        { method: 'POST', path: 'api/v1/webhooks', body: settings, headers: idempotencyHeader(options) },
        options,
        { ...WEBHOOK, secret: 'string' },
      ),
    webhooks: async (options) =>
      (await transport.get<WebhookList>('api/v1/webhooks', options, { webhooks: 'array' })).webhooks,
    getWebhook: async (id, options) => await transport.get(pathOf(id), options, WEBHOOK),
    updateWebhook: async (id, changes, options) =>
      await transport.call({ method: 'PATCH', path: pathOf(id), body: changes }, options, WEBHOOK),
    rotateWebhookSecret: async (id, options) => {
      // Generate the secret here, so that a retried request does not rotate twice.
      const secret = `whsec_${btoa(String.fromCharCode(...globalThis.crypto.getRandomValues(new Uint8Array(32))))}`;
      return { ...(await client.updateWebhook(id, { secret }, options)), secret };
    },
    deleteWebhook: async (id, options = {}) => await transport.delete(pathOf(id), 'webhook_not_found', options),
    testWebhook: async (id, options) =>
      await transport.call({ method: 'POST', path: pathOf(id, '/test'), isIdempotent: false }, options, DELIVERY),
    webhookDeliveries: async (id, options) =>
      await transport.query(pathOf(id, '/deliveries'), options, { deliveries: 'array' }),
    retryDelivery: async (id, deliveryId, options) => {
      const path = pathOf(id, `/deliveries/${pathSegment(deliveryId, 'deliveryId')}/retry`);
      return await transport.call({ method: 'POST', path, isIdempotent: false }, options, DELIVERY);
    },
  };
  return client;
}
