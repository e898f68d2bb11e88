/** Routes under /api/v1/webhooks: endpoints and their delivery logs. */
import { randomBytes } from 'node:crypto';
import type { FastifyRequest } from 'fastify';
import {
  apiErrorResponses,
  BODY_ERRORS,
  ENCRYPTION_ERRORS,
  noQuery,
  successBody,
  successResponse,
} from '../../api/common.ts';
import { EVENT_TYPES } from '../../api/events.ts';
import * as schemas from '../../api/webhooks.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { addressMatcher, ZkraftError } from '../../common/index.ts';
import type { DeliveryRow, WebhookRow, WebhookSettings, WebhookStore } from '../../store/index.ts';
import { cursorAfter } from '../cursors.ts';

const DEFAULT_EVENT_TYPES = EVENT_TYPES.filter((type) => !type.startsWith('item.'));
const SECRET_BYTES = { min: 24, generated: 32, max: 64 };
/** Headers that address the request, describe or sign its body, or control the connection (RFC 9110, section 7.6.1). */
const RESERVED_HEADER =
  /^((content|proxy|webhook)-.*|host|connection|keep-alive|te|trailer|transfer-encoding|upgrade|expect)$/;

const config = { scope: 'webhooks' } as const;
const operation = (operationId: string, summary: string, description = '') => ({
  operationId,
  summary,
  description,
  tags: ['notifications'],
  querystring: noQuery,
});

export interface WebhookRouteOptions {
  readonly webhooks: WebhookStore;
  readonly ownerWebhooksMax: number;
  readonly allowedPrivateAddresses: readonly string[];
  readonly onCreated: () => void;
}

export function addWebhookRoutes(api: HttpServer, options: WebhookRouteOptions): void {
  const { webhooks } = options;
  const isAllowed = addressMatcher(options.allowedPrivateAddresses, 'webhooks.allowed_private_addresses');
  const describe = (row: WebhookRow) => ({ ...describeWebhook(row), ...warningFor(row, isAllowed) });
  const callerOf = ({ owner, id, keyId }: FastifyRequest) => ({ owner, requestId: id, keyId });

  api.post(
    '/webhooks',
    {
      config: { ...config, addsToLogs: true },
      schema: {
        ...operation(
          'createWebhook',
          'Create a webhook',
          'The gateways send each later event to the URL at least once, signed according to the Standard Webhooks specification. ' +
            'If the request has no secret, the gateway generates one. Only this response contains the secret.',
        ),
        headers: schemas.createHeaders,
        body: schemas.createBody,
        response: {
          201: schemas.createResponse,
          ...apiErrorResponses(
            ...BODY_ERRORS,
            ...ENCRYPTION_ERRORS,
            'invalid_idempotency_key',
            'idempotency_conflict',
            'plaintext_refused',
            'storage_quota_exceeded',
          ),
        },
      },
    },
    async (request, reply) => {
      const defaults = {
        url: request.body.url,
        headers: {},
        eventTypes: DEFAULT_EVENT_TYPES,
        description: '',
        enabled: true,
        secret: `whsec_${randomBytes(SECRET_BYTES.generated).toString('base64')}`,
      };
      const given = parseSettings(request.body);
      const webhook = await webhooks.create(
        callerOf(request),
        { ...defaults, ...given },
        { webhooksMax: options.ownerWebhooksMax, idempotencyKey: request.headers['idempotency-key'], request: given },
      );
      options.onCreated();
      reply.code(201).header('location', `/api/v1/webhooks/${webhook.id}`);
      return successBody(request, { ...describe(webhook), secret: webhook.secret });
    },
  );

  api.get(
    '/webhooks',
    {
      config,
      schema: {
        ...operation('listWebhooks', 'List your webhooks'),
        response: {
          200: schemas.listResponse,
          ...apiErrorResponses(...ENCRYPTION_ERRORS),
        },
      },
    },
    async (request) => successBody(request, { webhooks: (await webhooks.list(request.owner)).map(describe) }),
  );

  api.get(
    '/webhooks/:id',
    {
      config,
      schema: {
        ...operation('getWebhook', 'Get a webhook'),
        params: schemas.params,
        response: {
          200: schemas.webhookResponse('The webhook.'),
          ...apiErrorResponses(...ENCRYPTION_ERRORS, 'webhook_not_found'),
        },
      },
    },
    async (request) => successBody(request, describe(await webhooks.get(request.owner, request.params.id))),
  );

  api.patch(
    '/webhooks/:id',
    {
      config: { ...config, addsToLogs: true },
      schema: {
        ...operation(
          'updateWebhook',
          'Change a webhook or rotate its secret',
          'Omitted fields are unchanged. For 24 hours after the secret changes, requests carry signatures for both secrets. ' +
            'If the webhook has headers, a url with another scheme, host or port must be sent together with headers.',
        ),
        params: schemas.params,
        body: schemas.updateBody,
        response: {
          200: schemas.webhookResponse('The changed webhook.'),
          ...apiErrorResponses(
            'storage_quota_exceeded',
            ...BODY_ERRORS,
            ...ENCRYPTION_ERRORS,
            'webhook_not_found',
            'plaintext_refused',
          ),
        },
      },
    },
    async (request) => {
      const webhook = await webhooks.update(callerOf(request), request.params.id, parseSettings(request.body));
      return successBody(request, describe(webhook));
    },
  );

  api.delete(
    '/webhooks/:id',
    {
      config,
      schema: {
        ...operation('deleteWebhook', 'Delete a webhook', 'Pending deliveries are not sent.'),
        params: schemas.params,
        response: { 200: successResponse('The webhook is deleted.', {}), ...apiErrorResponses('webhook_not_found') },
      },
    },
    async (request) => {
      await webhooks.remove(callerOf(request), request.params.id);
      return successBody(request, {});
    },
  );

  api.post(
    '/webhooks/:id/test',
    {
      config: { ...config, addsToLogs: true },
      schema: {
        ...operation('testWebhook', 'Send a test message', 'Queues a message of type webhook.test.'),
        params: schemas.params,
        response: {
          202: schemas.deliveryResponse,
          ...apiErrorResponses('webhook_not_found', 'webhook_disabled', 'storage_quota_exceeded'),
        },
      },
    },
    async (request, reply) => {
      const delivery = await webhooks.test(request.owner, request.params.id);
      return reply.code(202).send(successBody(request, describeDelivery(delivery)));
    },
  );

  api.get(
    '/webhooks/:id/deliveries',
    {
      config,
      schema: {
        ...operation('listDeliveries', 'Read the delivery log of a webhook'),
        params: schemas.params,
        querystring: schemas.deliveriesQuery,
        response: {
          200: schemas.deliveriesResponse,
          ...apiErrorResponses('webhook_not_found'),
        },
      },
    },
    async (request) => {
      const { status, cursor } = request.query;
      const limit = Number(request.query.limit);
      const query = { status, before: cursor, limit: limit + 1 };
      const rows = await webhooks.deliveries(request.owner, request.params.id, query);
      return successBody(request, {
        deliveries: rows.slice(0, limit).map(describeDelivery),
        next_cursor: cursorAfter(rows, limit, ({ id }) => id),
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
        params: schemas.deliveryParams,
        response: {
          202: schemas.deliveryResponse,
          ...apiErrorResponses('webhook_not_found', 'delivery_not_found', 'webhook_disabled', 'storage_quota_exceeded'),
        },
      },
    },
    async (request, reply) => {
      const delivery = await webhooks.retry(request.owner, request.params.id, request.params.delivery);
      return reply.code(202).send(successBody(request, describeDelivery(delivery)));
    },
  );
}

/** Validates the fields that a request sets. Errors quote no URL, header value or secret. */
function parseSettings(body: schemas.UpdateBody): Partial<WebhookSettings> {
  const { event_types: types, allow_plaintext: allowPlaintext, ...others } = body;
  if (body.url !== undefined) {
    const url = URL.canParse(body.url) ? new URL(body.url) : undefined;
    if (url === undefined || !/^https?:$/.test(url.protocol)) {
      throw new ZkraftError('invalid_request', 'url must be an http:// or https:// URL', { field: 'url' });
    }
    if (url.username !== '' || url.password !== '') {
      const message = 'url must not contain a user name or password';
      const remedy = 'send credentials in headers (--header in the CLI), as in {"authorization": "Basic BASE64"}';
      throw new ZkraftError('invalid_request', message, { field: 'url', remedy });
    }
    others.url = url.href;
  }
  if (body.headers !== undefined) others.headers = parseHeaders(body.headers);
  if (body.secret !== undefined) {
    const bytes = Buffer.from(body.secret.slice('whsec_'.length), 'base64');
    const { min, max } = SECRET_BYTES;
    if (body.secret !== `whsec_${bytes.toString('base64')}` || bytes.length < min || bytes.length > max) {
      const message = `secret must be whsec_ followed by ${min} to ${max} random bytes in padded base64`;
      throw new ZkraftError('invalid_request', message, { field: 'secret' });
    }
  }
  return {
    ...others,
    ...(allowPlaintext !== undefined && { allowPlaintext }),
    ...(types && { eventTypes: EVENT_TYPES.filter((type) => types.includes(type)) }),
  };
}

/** Returns the headers by their names in lower case. */
function parseHeaders(given: WebhookSettings['headers']): WebhookSettings['headers'] {
  const invalid = (field: string, problem: string, remedy?: string) =>
    new ZkraftError('invalid_request', `${field} ${problem}`, { field, remedy });
  if (Object.entries(given).flat().join('').length > schemas.HEADERS_BYTES_MAX) {
    throw invalid('headers', `must have at most ${schemas.HEADERS_BYTES_MAX} bytes in total`);
  }
  const headers = new Map<string, string>();
  for (const [name, value] of Object.entries(given)) {
    const lower = name.toLowerCase();
    if (RESERVED_HEADER.test(lower)) throw invalid(`headers.${name}`, 'is reserved for the gateway', 'remove it');
    if (headers.has(lower)) throw invalid(`headers.${name}`, 'repeats another name in a different case', 'remove one');
    headers.set(lower, value);
  }
  return Object.fromEntries(headers);
}

const isPrivate = addressMatcher(
  [
    '0.0.0.0/8',
    '10.0.0.0/8',
    '100.64.0.0/10',
    '127.0.0.0/8',
    '169.254.0.0/16',
    '172.16.0.0/12',
    '192.168.0.0/16',
    '::/127',
    'fc00::/7',
    'fe80::/10',
  ],
  'private ranges',
);

/**
 * Warns about refused plaintext, and about the common ways to name a private address. The latter is only advice: it
 * resolves no host name, and the complete check takes place in each delivery attempt (webhook-request.ts).
 */
function warningFor({ url, refusal }: WebhookRow, isAllowed: (address: string) => boolean): { warning?: string } {
  if (refusal !== undefined) return { warning: `deliveries are held back, because ${refusal.message}` };
  const host = new URL(url).hostname.replace(/^\[|\]$/g, '');
  const address = host === 'localhost' ? '127.0.0.1' : host;
  if (!isPrivate(address) || isAllowed(address)) return {};
  return {
    warning: `every delivery will be blocked, because ${address} is a private address; to allow it, add it to the gateway's setting webhooks.allowed_private_addresses`,
  };
}

const describeWebhook = ({ previousSecret, ...row }: WebhookRow) => ({
  webhook_id: row.id,
  url: row.url,
  header_names: Object.keys(row.headers),
  event_types: [...row.eventTypes],
  description: row.description,
  enabled: row.enabled,
  previous_secret_expires_at: previousSecret && new Date(previousSecret.expiresAtMs).toISOString(),
  created_at: row.createdAt.toISOString(),
});

const describeDelivery = (row: DeliveryRow) => ({
  delivery_id: row.id,
  webhook_id: row.webhook_id,
  status: row.status,
  event: JSON.parse(row.body) as { type: string },
  attempt_count: row.attempt_count,
  attempts: row.attempts,
  next_attempt_at: row.next_attempt_at?.toISOString(),
  created_at: row.created_at.toISOString(),
});
