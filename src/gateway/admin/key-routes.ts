/** Routes under /api/v1/keys, which create, list and revoke the API keys in the database. */
import { apiErrorResponses, BODY_ERRORS, noQuery, successBody } from '../../api/common.ts';
import * as schemas from '../../api/keys.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { DEFAULT_SCOPES, parseDurationMs, ZkraftError } from '../../common/index.ts';
import { type ApiKeyStore, apiKeyJson, newApiKey } from '../../store/index.ts';
import { actorOf } from '../caller.ts';

const tags = ['keys'];

export function addKeyRoutes(api: HttpServer, keys: ApiKeyStore): void {
  api.post(
    '/keys',
    {
      config: { scope: 'access' },
      schema: {
        operationId: 'createKey',
        summary: 'Create an API key for any owner',
        description: 'Each request creates another key. Only a key with the admin scope can grant that scope.',
        tags,
        querystring: noQuery,
        body: schemas.createBody,
        response: { 201: schemas.createResponse, ...apiErrorResponses(...BODY_ERRORS) },
      },
    },
    async (request, reply) => {
      const { name, scopes = [...DEFAULT_SCOPES], expires_in: lifetime } = request.body;
      if (scopes.includes('admin') && !request.isAdmin) {
        const message = 'only a key with the scopes access and admin can create a key with the scope admin';
        throw new ZkraftError('forbidden', message, { field: 'scopes' });
      }
      const { key, hash } = newApiKey();
      const expiresInMs = lifetime === undefined ? undefined : parseDurationMs(lifetime, 'expires_in');
      const isNewOwner = await keys.isNewOwner(name);
      const row = await keys.create({ name, hash, scopes, expiresInMs }, actorOf(request));
      request.log.info({ key_id: row.id, owner: name, scopes }, 'API key created');
      reply.code(201);
      return successBody(request, { key, new_owner: isNewOwner, ...apiKeyJson(row) });
    },
  );

  api.get(
    '/keys',
    {
      config: { scope: 'admin' },
      schema: {
        operationId: 'listKeys',
        summary: 'List the API keys of all owners',
        description: 'Includes expired and revoked keys, but not the static keys of auth.keys.',
        tags,
        querystring: schemas.listQuery,
        response: { 200: schemas.listResponse, ...apiErrorResponses() },
      },
    },
    async (request) => {
      const limit = Number(request.query.limit);
      const rows = await keys.list(request.query.cursor, limit);
      return successBody(request, { keys: rows.map(apiKeyJson), next_cursor: rows[limit - 1]?.id });
    },
  );

  api.delete(
    '/keys/:id',
    {
      config: { scope: 'admin' },
      schema: {
        operationId: 'revokeKey',
        summary: 'Revoke an API key',
        description: 'Gateways reject the key within seconds. A key that is already revoked is returned unchanged.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        response: { 200: schemas.revokeResponse, ...apiErrorResponses('key_not_found') },
      },
    },
    async (request) => {
      const row = await keys.revoke(request.params.id, actorOf(request));
      request.log.info({ key_id: row.id, owner: row.name }, 'API key revoked');
      return successBody(request, apiKeyJson(row));
    },
  );
}
