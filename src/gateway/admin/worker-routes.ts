/**
 * Routes for workers, invitations and pools. Each route sends one request to the leader through the database and waits for the
 * response, so a successful change has been committed to the Raft log.
 */
import type { FastifyRequest } from 'fastify';
import { apiErrorResponses, BODY_ERRORS, noQuery, successBody } from '../../api/common.ts';
import * as schemas from '../../api/workers.ts';
import type { HttpServer } from '../../common/http/index.ts';
import {
  type ErrorCode,
  encodeJoinToken,
  invitationId,
  newJoinSecret,
  parseDurationMs,
  ZkraftError,
} from '../../common/index.ts';
import type { WorkerRequestStore } from '../../store/index.ts';
import { actorOf } from '../caller.ts';
import { untilCachesExpire } from '../circuits/cache.ts';
import { cursorAfter } from '../cursors.ts';

const TTL_MS_MAX = 365 * 86_400_000;
const tags = ['workers'];
const admin = { scope: 'admin' } as const;
const COMMITTED =
  'Responds after the leader has committed the change. With no_leader, nothing was changed; with outcome_unknown, the change may still take effect.';

const CHANGES = {
  drain: 'Stop assigning tasks to a worker, even if it registers again, and let its current tasks finish',
  quarantine: "Revoke a worker's leases and block its ID, which need not be registered",
  release:
    'Return a drained, ejected or quarantined worker to service, and reset its counts of invalid proofs and failures',
} as const;

const errors = (...codes: ErrorCode[]) =>
  apiErrorResponses('no_leader', 'outcome_unknown', 'upgrade_pending', 'disk_full', ...codes);
const workerErrors = errors('invalid_worker_id', 'worker_not_found');
const auditOf = (request: FastifyRequest, target: string) => ({ ...actorOf(request), target });

export function addWorkerRoutes(api: HttpServer, leader: WorkerRequestStore): void {
  api.get(
    '/cluster/workers',
    {
      config: admin,
      schema: {
        operationId: 'listWorkers',
        summary: 'List the workers',
        description:
          'Includes the last 1,000 workers that ended, and unregistered ones that are drained, are quarantined, have sent invalid proofs or joined with a token. ' +
          'Unlike GET /api/v1/cluster, this route needs a leader.',
        tags,
        querystring: schemas.listQuery,
        response: { 200: schemas.listResponse, ...errors() },
      },
    },
    async (request) => {
      const limit = Number(request.query.limit);
      const { cursor: after = '', ended } = request.query;
      const found = await leader.send('list', {
        after,
        limit: limit + 1,
        ...(ended && { hasEnded: ended === 'true' }),
      });
      const next_cursor = cursorAfter(found, limit, ({ worker_id }) => worker_id);
      return successBody(request, { workers: found.slice(0, limit), next_cursor });
    },
  );

  api.get(
    '/cluster/workers/:id',
    {
      config: admin,
      schema: {
        operationId: 'getWorker',
        summary: 'Get a worker and the tasks that are assigned to it',
        tags,
        params: schemas.params,
        querystring: noQuery,
        response: { 200: schemas.workerResponse, ...workerErrors },
      },
    },
    async (request) => {
      const { id: workerId } = request.params;
      return successBody(request, { worker_id: workerId, worker: await leader.send('show', { workerId }) });
    },
  );

  for (const action of ['drain', 'quarantine', 'release'] as const) {
    api.post(
      `/cluster/workers/:id/${action}`,
      {
        config: admin,
        schema: {
          operationId: `${action}Worker`,
          summary: CHANGES[action],
          description: COMMITTED,
          tags,
          params: schemas.params,
          querystring: noQuery,
          response: { 200: schemas.workerResponse, ...workerErrors },
        },
      },
      async (request) => {
        const { id: workerId } = request.params;
        const worker = await leader.send(action, { workerId }, auditOf(request, workerId));
        return successBody(request, { worker_id: workerId, worker });
      },
    );
  }

  api.post(
    '/cluster/workers/:id/revoke',
    {
      config: admin,
      schema: {
        operationId: 'revokeWorker',
        summary: 'Permanently remove a worker that joined with a token, and cancel that token',
        description: `If the invitation is ephemeral, this revokes all its workers. ${COMMITTED}`,
        tags,
        params: schemas.params,
        querystring: noQuery,
        response: { 200: schemas.revokeResponse, ...workerErrors },
      },
    },
    async (request) => {
      const { id: workerId } = request.params;
      const { cancelledInvitationId, revoked } = await leader.send('revoke', { workerId }, auditOf(request, workerId));
      return successBody(request, {
        worker_id: workerId,
        cancelled_invitation_id: cancelledInvitationId,
        revoked_workers: revoked,
      });
    },
  );

  api.delete(
    '/cluster/pools/:name',
    {
      config: admin,
      schema: {
        operationId: 'removePool',
        summary: 'Remove a pool that has no invitation, worker or unfinished task',
        description: 'Later tasks that name the pool, or whose circuit does, are refused.',
        tags,
        params: schemas.poolParams,
        querystring: noQuery,
        response: { 200: schemas.removePoolResponse, ...errors('pool_not_found', 'pool_in_use') },
      },
    },
    async (request) => {
      const { name } = request.params;
      await leader.send('remove_pool', { name }, auditOf(request, name));
      await untilCachesExpire();
      return successBody(request, { pool: name });
    },
  );

  addInvitationRoutes(api, leader);
}

function addInvitationRoutes(api: HttpServer, leader: WorkerRequestStore): void {
  api.post(
    '/cluster/invitations',
    {
      config: { scope: 'access' },
      schema: {
        operationId: 'createInvitation',
        summary: 'Create a join token for new workers',
        description: `Workers see the private inputs of their tasks. ${COMMITTED}`,
        tags,
        querystring: noQuery,
        body: schemas.inviteBody,
        response: { 201: schemas.inviteResponse, ...errors('joining_disabled', 'clock_skew', ...BODY_ERRORS) },
      },
    },
    async (request, reply) => {
      const { uses = 1, ephemeral, ttl = ephemeral ? undefined : '1h', addresses = [], owners, slots } = request.body;
      const ttlMs = ttl === undefined ? null : parseDurationMs(ttl, 'ttl');
      if (ttlMs !== null && (ttlMs < 1 || ttlMs > TTL_MS_MAX)) {
        throw new ZkraftError('invalid_request', `ttl is ${ttl}; it must be from 1ms to 365d`, { field: 'ttl' });
      }
      const { pool, pool_only } = request.body;
      if (pool_only && pool === undefined) {
        const remedy = 'name the pool (--pool NAME), or omit pool_only';
        throw new ZkraftError('invalid_request', 'pool_only needs a pool', { field: 'pool_only', remedy });
      }
      const { secret, secretHash } = newJoinSecret();
      const limits = { owners, slots, pool, isPoolOnly: pool_only };
      const detail = { ephemeral, owners, slots, pool, pool_only };
      const audit = { ...auditOf(request, invitationId(secretHash)), detail };
      const { invitation, ...endpoints } = await leader.send(
        'invite',
        { secretHash, uses, ttlMs, addresses, limits, isEphemeral: ephemeral },
        audit,
      );
      if (pool !== undefined) await untilCachesExpire();
      reply.code(201);
      const token = encodeJoinToken({ secret, ...endpoints });
      return successBody(request, { invitation, token, addresses: endpoints.addresses });
    },
  );

  api.get(
    '/cluster/invitations',
    {
      config: admin,
      schema: {
        operationId: 'listInvitations',
        summary: 'List the invitations that have not expired or still have ephemeral workers',
        tags,
        querystring: noQuery,
        response: { 200: schemas.invitationsResponse, ...errors() },
      },
    },
    async (request) => successBody(request, { invitations: await leader.send('invitations', {}) }),
  );

  api.delete(
    '/cluster/invitations/:id',
    {
      config: admin,
      schema: {
        operationId: 'cancelInvitation',
        summary: 'Cancel an invitation',
        description: `Revokes the workers of an ephemeral invitation. Those of another invitation are not affected. ${COMMITTED}`,
        tags,
        params: schemas.invitationParams,
        querystring: noQuery,
        response: { 200: schemas.uninviteResponse, ...errors('invitation_not_found') },
      },
    },
    async (request) => {
      const { id } = request.params;
      await leader.send('uninvite', { invitationId: id }, auditOf(request, id));
      return successBody(request, { invitation_id: id });
    },
  );
}
