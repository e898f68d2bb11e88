/** Request and response schemas of the routes under /api/v1/webhooks. */

import {
  closed,
  idempotencyHeaders,
  nextCursor,
  pageCursor,
  pageLimit,
  successResponse,
  time,
  UUID,
} from './common.ts';
import { EVENT_TYPES } from './events.ts';
import { type Static, Type } from './typebox.ts';

export const HEADERS_BYTES_MAX = 8_192;

const DELIVERY_STATUSES = ['pending', 'succeeded', 'failed'] as const;
export type DeliveryStatus = (typeof DELIVERY_STATUSES)[number];

export const createBody = Type.Object(
  {
    url: Type.String({
      maxLength: 2_048,
      description: 'the endpoint: an http:// or https:// URL of at most 2048 characters, without credentials',
      examples: ['https://example.com/hooks/zkraft'],
    }),
    headers: Type.Optional(
      Type.Unsafe<Readonly<Record<string, string>>>({
        type: 'object',
        maxProperties: 16,
        propertyNames: {
          pattern: '^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}$',
          description: 'a name has 1 to 64 ASCII letters, digits or characters from _.-',
        },
        additionalProperties: Type.String({ pattern: '^[\\x20-\\x7e]*$', description: 'printable ASCII characters' }),
        'x-sdk-type': 'Readonly<Record<string, string>>',
        description:
          `an object of up to 16 headers for every request, such as authorization, with at most ${HEADERS_BYTES_MAX} bytes in ` +
          'total; the values are stored encrypted and never returned, and a change replaces all headers',
      }),
    ),
    allow_plaintext: Type.Optional(Type.Boolean({ description: 'allows an http:// URL beyond loopback' })),
    event_types: Type.Optional(
      Type.Array(Type.Enum(EVENT_TYPES, { title: 'EventType', description: `one of ${EVENT_TYPES.join(', ')}` }), {
        minItems: 1,
        maxItems: EVENT_TYPES.length,
        description: 'the event types to deliver; by default, all task.* and batch.* types',
      }),
    ),
    description: Type.Optional(
      Type.String({ pattern: '^\\P{C}{0,256}$', description: 'a note of at most 256 printable characters' }),
    ),
    enabled: Type.Optional(Type.Boolean({ description: 'if false, events are not delivered, now or later' })),
    secret: Type.Optional(
      Type.String({ maxLength: 128, description: 'the signing secret: whsec_ followed by 24 to 64 bytes in base64' }),
    ),
  },
  { title: 'WebhookSettings', ...closed, examples: [{ url: 'https://example.com/hooks/zkraft' }] },
);

const webhookFields = {
  webhook_id: Type.String({ format: 'uuid' }),
  url: Type.String(),
  header_names: Type.Array(Type.String(), { description: 'the names of your headers, in lower case' }),
  event_types: Type.Array(Type.Enum(EVENT_TYPES, { title: 'EventType' })),
  description: Type.String(),
  enabled: Type.Boolean(),
  warning: Type.Optional(Type.String({ description: 'present if the gateway will not deliver, with the reason' })),
  previous_secret_expires_at: Type.Optional(time('time until which the previous secret also signs requests')),
  created_at: time('creation time'),
};

export const testMessage = Type.Object(
  {
    type: Type.Literal('webhook.test'),
    timestamp: time('time at which the test was requested'),
    data: Type.Object({ webhook_id: Type.String({ format: 'uuid' }) }),
  },
  { title: 'WebhookTest', description: 'the request body of a test delivery' },
);

const attempt = Type.Object(
  {
    at: time('start of the attempt'),
    duration_ms: Type.Integer(),
    http_status: Type.Optional(Type.Integer()),
    error: Type.Optional(Type.String({ description: 'the reason for a failure' })),
  },
  { title: 'DeliveryAttempt' },
);
export type DeliveryAttempt = Static<typeof attempt>;

const deliveryFields = {
  delivery_id: Type.String({ format: 'uuid', description: 'the value of the webhook-id header' }),
  webhook_id: Type.String({ format: 'uuid' }),
  status: Type.Enum([...DELIVERY_STATUSES], { title: 'DeliveryStatus' }),
  event: Type.Object(
    { type: Type.String() },
    { additionalProperties: true, 'x-sdk-type': 'TaskEvent | WebhookTest', description: 'the request body' },
  ),
  attempt_count: Type.Integer(),
  attempts: Type.Array(attempt, {
    description: 'the latest 40 attempts, oldest first; an attempt without an error succeeded',
  }),
  next_attempt_at: Type.Optional(time('earliest time of the next attempt')),
  created_at: time('creation time'),
};

const id = Type.String({ pattern: UUID, description: 'a webhook_id (a UUID) from GET /api/v1/webhooks' });
export const params = Type.Object({ id });

export const createHeaders = idempotencyHeaders('returns the original webhook');

export const createResponse = successResponse('The webhook and its secret.', {
  ...webhookFields,
  secret: Type.String(),
});

export const listResponse = successResponse(
  'All your webhooks, oldest first.',
  {
    webhooks: Type.Array(Type.Object(webhookFields, { title: 'Webhook' })),
  },
  { title: 'WebhookList' },
);

export const updateBody = Type.Partial(createBody, {
  title: 'WebhookChanges',
  ...closed,
  examples: [{ enabled: false }],
});

export type UpdateBody = Static<typeof updateBody>;

export const deliveriesQuery = Type.Object(
  {
    limit: pageLimit('deliveries', 20),
    cursor: pageCursor(UUID),
    status: Type.Optional(
      Type.Enum([...DELIVERY_STATUSES], {
        title: 'DeliveryStatus',
        description: `filter by status, one of ${DELIVERY_STATUSES.join(', ')}`,
      }),
    ),
  },
  { title: 'DeliveriesQuery', ...closed },
);

export const deliveriesResponse = successResponse(
  'A page of deliveries, newest first.',
  {
    deliveries: Type.Array(
      Type.Object(deliveryFields, { title: 'Delivery', description: 'one message for one webhook, with its attempts' }),
    ),
    next_cursor: nextCursor,
  },
  { title: 'DeliveryPage' },
);

export const deliveryParams = Type.Object({
  id,
  delivery: Type.String({ pattern: UUID, description: 'a delivery_id (a UUID) from the delivery log' }),
});

export const webhookResponse = (description: string) =>
  successResponse(description, webhookFields, { title: 'WebhookResponse' });
export const deliveryResponse = successResponse('The queued delivery.', deliveryFields, { title: 'DeliveryResponse' });
