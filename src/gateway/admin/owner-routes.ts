/** Routes for the usage, weights and quotas of owners: /api/v1/usage and /api/v1/owners. */

import { apiErrorResponses, BODY_ERRORS, noQuery, successBody } from '../../api/common.ts';
import * as schemas from '../../api/owners.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import type { DayRange, OwnerStore } from '../../store/index.ts';
import { actorOf } from '../caller.ts';

export interface OwnerRouteDependencies
  extends Pick<Settings, 'server.pending_tasks_max' | 'server.daily_proofs_max' | 'server.storage_bytes_max'> {
  readonly owners: OwnerStore;
}

export function addOwnerRoutes(api: HttpServer, deps: OwnerRouteDependencies): void {
  const { owners } = deps;
  api.get(
    '/usage',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getUsage',
        summary: 'Get your proofs, proving time, storage, weight and quotas',
        description:
          'A task counts on the UTC day on which its outcome was stored, and still counts after it is deleted. The quotas are ' +
          'those in effect, including the defaults; a null daily_proofs_max means no limit.',
        tags: ['owners'],
        querystring: schemas.usageQuery,
        response: {
          200: schemas.usageResponse,
          ...apiErrorResponses(),
        },
      },
    },
    async (request) => {
      const period = periodOf(request.query);
      const usage = await owners.usage(request.owner, period);
      const days = await owners.dailyUsage(request.owner, period);
      return successBody(request, {
        ...period,
        ...usage,
        pending_proofs_max: usage.pending_proofs_max ?? deps['server.pending_tasks_max'],
        daily_proofs_max: usage.daily_proofs_max ?? (deps['server.daily_proofs_max'] || null),
        storage_bytes_max: deps['server.storage_bytes_max'],
        days,
      });
    },
  );

  api.get(
    '/owners',
    {
      config: { scope: 'admin' },
      schema: {
        operationId: 'listOwners',
        summary: 'List the usage, weight and quotas of all owners',
        description:
          'Lists, by name, the owners that have a stored API key, settings, tasks, trees, files or usage in the period.',
        tags: ['owners'],
        querystring: schemas.listQuery,
        response: {
          200: schemas.listResponse,
          ...apiErrorResponses(),
        },
      },
    },
    async (request) => {
      const period = periodOf(request.query);
      const pageSize = Number(request.query.limit);
      const rows = await owners.list(period, request.query.cursor, pageSize);
      return successBody(request, { ...period, owners: rows, next_cursor: rows[pageSize - 1]?.owner });
    },
  );

  api.patch(
    '/owners/:name',
    {
      config: { scope: ['admin', 'access'] },
      schema: {
        operationId: 'updateOwner',
        summary: "Change an owner's weight, quotas or use of dedicated workers",
        description:
          'Omitted fields keep their values. The owner need not have an API key yet. The leader and the gateways apply the change ' +
          'within seconds. Once dedicated_workers is set, no further input is read for another worker; tasks that a worker already has ' +
          'run to their end. Changing dedicated_workers needs the access scope, and the other fields need the admin scope.',
        tags: ['owners'],
        params: schemas.params,
        querystring: noQuery,
        body: schemas.updateBody,
        response: {
          200: schemas.updateResponse,
          ...apiErrorResponses(...BODY_ERRORS),
        },
      },
    },
    async (request) => {
      const { name: owner } = request.params;
      const { dedicated_workers: dedicatedWorkers, ...others } = request.body;
      if (dedicatedWorkers !== undefined) request.requireScope('access');
      if (dedicatedWorkers === undefined || Object.keys(others).length > 0) request.requireScope('admin');
      const settings = await owners.update(owner, request.body, actorOf(request));
      request.log.info({ owner, ...settings }, 'owner settings changed');
      return successBody(request, { owner, ...settings });
    },
  );
}

/** Applies the defaults to a period. Throws `invalid_request` for a day that does not exist or a reversed period. */
function periodOf(query: Partial<DayRange>): DayRange {
  const { to = new Date().toISOString().slice(0, 10), from = `${to.slice(0, 8)}01` } = query;
  for (const [field, text] of Object.entries({ to, from })) {
    if (new Date(text).toJSON()?.startsWith(text)) continue;
    throw new ZkraftError('invalid_request', `${field} is ${text}, which is not a calendar day`, {
      field,
      remedy: 'use YYYY-MM-DD',
    });
  }
  if (from <= to) return { from, to };
  throw new ZkraftError('invalid_request', `from (${from}) is after to (${to})`, {
    field: 'from',
    remedy: 'use an earlier from or a later to',
  });
}
