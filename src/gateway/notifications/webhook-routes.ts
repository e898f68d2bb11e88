/** Routes under /api/v1/webhooks: endpoints and their delivery logs. */
import { randomBytes } from 'node:crypto';
import type { FastifyRequest } from 'fastify';
import Type, { type Static } from 'typebox';
import type { HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import {
  DELIVERY_STATUSES,
  type DeliveryRow,
  EVENT_TYPES,
  type WebhookRow,
  type WebhookSettings,
  type WebhookStore,
} from '../../store/types.ts';
import {
  apiErrorResponses,
  BODY_ERRORS,
  closed,
  ENCRYPTION_ERRORS,
  noQuery,
  successResponse,
  time,
  UUID,
} from '../schemas.ts';

const DEFAULT_EVENT_TYPES = EVENT_TYPES.filter((type) => !type.startsWith('item.'));
const SECRET_BYTES = { min: 24, generated: 32, max: 64 };

const settings = Type.Object(
  {
    url: Type.String({
      maxLength: 2_048,
      description: 'the endpoint: an http:// or https:// URL of at most 2048 characters, without credentials',
      examples: ['https://example.com/hooks/zkraft'],
    }),
    event_types: Type.Optional(
      Type.Array(Type.Enum(EVENT_TYPES, { description: `one of ${EVENT_TYPES.join(', ')}` }), {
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
  { ...closed, examples: [{ url: 'https://example.com/hooks/zkraft' }] },
);

const webhookFields = {
  webhook_id: Type.String({ format: 'uuid' }),
  url: Type.String(),
  event_types: Type.Array(Type.String()),
  description: Type.String(),
  enabled: Type.Boolean(),
  previous_secret_expires_at: Type.Optional(time('time until which the previous secret also signs requests')),
  created_at: time('creation time'),
};

const deliveryFields = {
  delivery_id: Type.String({ format: 'uuid', description: 'the value of the webhook-id header' }),
  webhook_id: Type.String({ format: 'uuid' }),
  status: Type.Enum([...DELIVERY_STATUSES]),
  event: Type.Object({ type: Type.String() }, { additionalProperties: true, description: 'the request body' }),
  attempt_count: Type.Integer(),
  attempts: Type.Array(
    Type.Object({
      at: time('start of the attempt'),
      duration_ms: Type.Integer(),
      http_status: Type.Optional(Type.Integer()),
      error: Type.Optional(Type.String({ description: 'the reason for a failure' })),
    }),
    { description: 'the latest 40 attempts, oldest first' },
  ),
  next_attempt_at: Type.Optional(time('earliest time of the next attempt')),
  created_at: time('creation time'),
};

const config = { scope: 'webhooks' } as const;
const id = Type.String({ pattern: UUID, description: 'a webhook_id (a UUID) from GET /api/v1/webhooks' });
const params = Type.Object({ id });
const operation = (operationId: string, summary: string, description = '') => ({
  operationId,
  summary,
  description: `${description} Requires the webhooks scope.`.trim(),
  tags: ['notifications'],
  querystring: noQuery,
});

export interface WebhookRouteOptions {
  readonly webhooks: WebhookStore;
  readonly ownerWebhooksMax: number;
  readonly onCreated: () => void;
}

export function addWebhookRoutes(api: HttpServer, options: WebhookRouteOptions): void {
  const { webhooks } = options;
  const callerOf = (request: FastifyRequest) => ({ owner: request.owner, requestId: request.id });
  const ok = <T>(request: FastifyRequest, body: T) => ({ success: true as const, ...body, request_id: request.id });

  api.post(
    '/webhooks',
    {
      config,
      schema: {
        ...operation(
          'createWebhook',
          'Create a webhook',
          'The gateways send each later event to the URL at least once, signed according to the Standard Webhooks specification. ' +
            'If the request has no secret, the gateway generates one. Only this response contains the secret.',
        ),
        headers: Type.Object({
          'idempotency-key': Type.Optional(
            Type.String({
              pattern: '^[\\x20-\\x7e]{1,128}$',
              'x-error-code': 'invalid_idempotency_key',
              description:
                '1 to 128 printable ASCII characters; repeating a request with the same key returns the original webhook',
            }),
          ),
        }),
        body: settings,
        response: {
          201: successResponse('The webhook and its secret.', { ...webhookFields, secret: Type.String() }),
          ...apiErrorResponses(
            ...BODY_ERRORS,
            ...ENCRYPTION_ERRORS,
            'invalid_idempotency_key',
            'idempotency_conflict',
            'storage_quota_exceeded',
          ),
        },
      },
    },
    async (request, reply) => {
      const defaults = {
        url: request.body.url,
        eventTypes: DEFAULT_EVENT_TYPES,
        description: '',
        enabled: true,
        secret: `whsec_${randomBytes(SECRET_BYTES.generated).toString('base64')}`,
      };
      const webhook = await webhooks.create(
        callerOf(request),
        { ...defaults, ...parseSettings(request.body) },
        { webhooksMax: options.ownerWebhooksMax, idempotencyKey: request.headers['idempotency-key'] },
      );
      options.onCreated();
      reply.code(201).header('location', `/api/v1/webhooks/${webhook.id}`);
      return ok(request, { ...describeWebhook(webhook), secret: webhook.secret });
    },
  );

  api.get(
    '/webhooks',
    {
      config,
      schema: {
        ...operation('listWebhooks', 'List your webhooks'),
        response: {
          200: successResponse('All your webhooks, oldest first.', {
            webhooks: Type.Array(Type.Object(webhookFields)),
          }),
          ...apiErrorResponses(...ENCRYPTION_ERRORS),
        },
      },
    },
    async (request) => ok(request, { webhooks: (await webhooks.list(request.owner)).map(describeWebhook) }),
  );

  api.get(
    '/webhooks/:id',
    {
      config,
      schema: {
        ...operation('getWebhook', 'Get a webhook'),
        params,
        response: {
          200: successResponse('The webhook.', webhookFields),
          ...apiErrorResponses(...ENCRYPTION_ERRORS, 'webhook_not_found'),
        },
      },
    },
    async (request) => ok(request, describeWebhook(await webhooks.get(request.owner, request.params.id))),
  );

  api.patch(
    '/webhooks/:id',
    {
      config,
      schema: {
        ...operation(
          'updateWebhook',
          'Change a webhook or rotate its secret',
          'Omitted fields are unchanged. For 24 hours after the secret changes, requests carry signatures for both secrets.',
        ),
        params,
        body: Type.Partial(settings, { ...closed, examples: [{ enabled: false }] }),
        response: {
          200: successResponse('The changed webhook.', webhookFields),
          ...apiErrorResponses(...BODY_ERRORS, ...ENCRYPTION_ERRORS, 'webhook_not_found'),
        },
      },
    },
    async (request) => {
      const webhook = await webhooks.update(callerOf(request), request.params.id, parseSettings(request.body));
      return ok(request, describeWebhook(webhook));
    },
  );

  api.delete(
    '/webhooks/:id',
    {
      config,
      schema: {
        ...operation('deleteWebhook', 'Delete a webhook', 'Pending deliveries are not sent.'),
        params,
        response: { 200: successResponse('The webhook is deleted.', {}), ...apiErrorResponses('webhook_not_found') },
      },
    },
    async (request) => {
      await webhooks.remove(callerOf(request), request.params.id);
      return ok(request, {});
    },
  );

  api.post(
    '/webhooks/:id/test',
    {
      config,
      schema: {
        ...operation('testWebhook', 'Send a test message', 'Queues a message of type webhook.test.'),
        params,
        response: {
          202: successResponse('The queued delivery.', deliveryFields),
          ...apiErrorResponses('webhook_not_found', 'webhook_disabled', 'storage_quota_exceeded'),
        },
      },
    },
    async (request, reply) => {
      const delivery = await webhooks.test(request.owner, request.params.id);
      return reply.code(202).send(ok(request, describeDelivery(delivery)));
    },
  );

  api.get(
    '/webhooks/:id/deliveries',
    {
      config,
      schema: {
        ...operation('listDeliveries', 'Read the delivery log of a webhook'),
        params,
        querystring: Type.Object(
          {
            limit: Type.Optional(
              Type.String({
                pattern: '^([1-9][0-9]?|100)$',
                description: 'maximum number of deliveries per page, 1 to 100 (default 20)',
              }),
            ),
            cursor: Type.Optional(
              Type.String({
                pattern: UUID,
                description: 'the next_cursor value of the previous page; omit for the first page',
              }),
            ),
            status: Type.Optional(
              Type.Enum([...DELIVERY_STATUSES], {
                description: `filter by status, one of ${DELIVERY_STATUSES.join(', ')}`,
              }),
            ),
          },
          closed,
        ),
        response: {
          200: successResponse('A page of deliveries, newest first.', {
            deliveries: Type.Array(Type.Object(deliveryFields)),
            next_cursor: Type.Optional(Type.String({ description: 'present if there are more deliveries' })),
          }),
          ...apiErrorResponses('webhook_not_found'),
        },
      },
    },
    async (request) => {
      const { status, cursor } = request.query;
      const limit = Number(request.query.limit ?? 20);
      const query = { ...(status && { status }), before: cursor, limit: limit + 1 };
      const rows = await webhooks.deliveries(request.owner, request.params.id, query);
      const last = rows.length > limit ? rows[limit - 1] : undefined;
      return ok(request, {
        deliveries: rows.slice(0, limit).map(describeDelivery),
        ...(last && { next_cursor: last.id }),
      });
    },
  );

  api.post(
    '/webhooks/:id/deliveries/:delivery/retry',
    {
      config,
      schema: {
        ...operation(
          'retryDelivery',
          'Send a delivery again',
          'Queues an immediate attempt with the same webhook-id, whatever the status of the delivery, and restarts the retry period.',
        ),
        params: Type.Object({
          id,
          delivery: Type.String({ pattern: UUID, description: 'a delivery_id (a UUID) from the delivery log' }),
        }),
        response: {
          202: successResponse('The queued delivery.', deliveryFields),
          ...apiErrorResponses('webhook_not_found', 'delivery_not_found', 'webhook_disabled', 'storage_quota_exceeded'),
        },
      },
    },
    async (request, reply) => {
      const delivery = await webhooks.retry(request.owner, request.params.id, request.params.delivery);
      return reply.code(202).send(ok(request, describeDelivery(delivery)));
    },
  );
}

/** Validates the fields that a request sets. Errors quote neither the URL nor the secret. */
function parseSettings(body: Partial<Static<typeof settings>>): Partial<WebhookSettings> {
  const { event_types: types, ...others } = body;
  if (body.url !== undefined) {
    const url = URL.canParse(body.url) ? new URL(body.url) : undefined;
    if (url === undefined || !/^https?:$/.test(url.protocol) || url.username !== '' || url.password !== '') {
      const message = 'url must be an http:// or https:// URL without a user name or password';
      throw new ZkraftError('invalid_request', message, { field: 'url' });
    }
    others.url = url.href;
  }
  if (body.secret !== undefined) {
    const bytes = Buffer.from(body.secret.slice('whsec_'.length), 'base64');
    const { min, max } = SECRET_BYTES;
    if (body.secret !== `whsec_${bytes.toString('base64')}` || bytes.length < min || bytes.length > max) {
      const message = `secret must be whsec_ followed by ${min} to ${max} random bytes in padded base64`;
      throw new ZkraftError('invalid_request', message, { field: 'secret' });
    }
  }
  return { ...others, ...(types && { eventTypes: EVENT_TYPES.filter((type) => types.includes(type)) }) };
}

const describeWebhook = ({ previousSecret, ...row }: WebhookRow) => ({
  webhook_id: row.id,
  url: row.url,
  event_types: [...row.eventTypes],
  description: row.description,
  enabled: row.enabled,
  ...(previousSecret && { previous_secret_expires_at: new Date(previousSecret.expiresAtMs).toISOString() }),
  created_at: row.createdAt.toISOString(),
});

const describeDelivery = (row: DeliveryRow) => ({
  delivery_id: row.id,
  webhook_id: row.webhookId,
  status: row.status,
  event: JSON.parse(row.body) as { type: string },
  attempt_count: row.attemptCount,
  attempts: [...row.attempts],
  ...(row.nextAttemptAt && { next_attempt_at: row.nextAttemptAt.toISOString() }),
  created_at: row.createdAt.toISOString(),
});
