/** Routes for the usage, weights and quotas of owners: /api/v1/usage and /api/v1/owners. */
import Type from 'typebox';
import type { HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { DayRange, OwnerSettings, OwnerStore, OwnerUsage, UsageTotals } from '../../store/types.ts';
import { API_ERRORS, BODY_ERRORS, closed, errorResponses, noQuery, requestId } from '../schemas.ts';

const OWNER = '^[A-Za-z0-9._-]{1,64}$';
const PROOFS_MAX = 1_000_000_000;
const LIST_LIMIT_DEFAULT = 20;

const day = (description: string) =>
  Type.Optional(Type.String({ pattern: '^2\\d{3}-\\d{2}-\\d{2}$', description, examples: ['2026-01-31'] }));

const periodFields = {
  from: day('the first UTC day, as YYYY-MM-DD (default: the first day of the month of "to")'),
  to: day('the last UTC day, as YYYY-MM-DD (default: today)'),
};

const limit = (description: string) =>
  Type.Unsafe<number | null>({ type: ['integer', 'null'], minimum: 0, maximum: PROOFS_MAX, description });

const settingsFields = {
  weight: Type.Integer({
    minimum: 1,
    maximum: 1_000,
    description: 'an integer from 1 (default) to 1000; owners with pending tasks share proving time in this proportion',
  }),
  pending_proofs_max: limit(`the limit on pending proofs, 0 to ${PROOFS_MAX}, or null for server.pending_tasks_max`),
  daily_proofs_max: limit(`the limit on proofs per UTC day, 0 to ${PROOFS_MAX}, or null for server.daily_proofs_max`),
};

const totalsFields = {
  proofs: Type.Integer({ description: 'accepted proofs; each item of a batch counts' }),
  failed: Type.Integer({ description: 'failed tasks' }),
  proving_seconds: Type.Number({ description: 'time for which the accepted proofs occupied worker slots' }),
};

const usageFields = {
  owner: Type.String(),
  ...settingsFields,
  ...totalsFields,
  tree_bytes: Type.Integer({ description: 'current size of the stored trees, with their retained versions' }),
  file_bytes: Type.Integer({ description: 'current size of the uploads and circuit files' }),
};

const periodResponseFields = { success: Type.Literal(true), from: Type.String(), to: Type.String() };

export interface OwnerRouteDependencies {
  readonly owners: OwnerStore;
  readonly pendingTasksMax: number;
  readonly dailyProofsMax: number | null;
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
          'those in effect, including the defaults; a null daily_proofs_max means no limit. Requires the read scope.',
        tags: ['owners'],
        querystring: Type.Object(periodFields, closed),
        response: {
          200: Type.Object(
            {
              ...periodResponseFields,
              ...usageFields,
              days: Type.Array(Type.Object({ day: Type.String(), ...totalsFields }), {
                description: 'the days on which a task completed or failed, oldest first',
              }),
              request_id: requestId,
            },
            { description: 'The totals for the period and for each day.' },
          ),
          ...errorResponses(API_ERRORS),
        },
      },
    },
    async (request) => {
      const period = periodOf(request.query);
      const usage = await owners.usage(request.owner, period);
      const days = await owners.dailyUsage(request.owner, period);
      return {
        success: true as const,
        ...period,
        ...usageJson(usage),
        pending_proofs_max: usage.pendingProofsMax ?? deps.pendingTasksMax,
        daily_proofs_max: usage.dailyProofsMax ?? deps.dailyProofsMax,
        days: days.map((totals) => ({ day: totals.day, ...totalsJson(totals) })),
        request_id: request.id,
      };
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
          'Lists, by name, the owners that have a stored API key, settings, trees, files or usage in the period. Requires the admin scope.',
        tags: ['owners'],
        querystring: Type.Object(
          {
            ...periodFields,
            limit: Type.Optional(
              Type.String({
                pattern: '^([1-9][0-9]?|100)$',
                description: `maximum number of owners per page, 1 to 100 (default ${LIST_LIMIT_DEFAULT})`,
              }),
            ),
            cursor: Type.Optional(
              Type.String({
                pattern: OWNER,
                description: 'the next_cursor value of the previous page; omit for the first page',
              }),
            ),
          },
          closed,
        ),
        response: {
          200: Type.Object(
            {
              ...periodResponseFields,
              owners: Type.Array(Type.Object(usageFields)),
              next_cursor: Type.Optional(Type.String()),
              request_id: requestId,
            },
            { description: 'A page of owners.' },
          ),
          ...errorResponses(API_ERRORS),
        },
      },
    },
    async (request) => {
      const period = periodOf(request.query);
      const pageSize = Number(request.query.limit ?? LIST_LIMIT_DEFAULT);
      const rows = await owners.list(period, request.query.cursor, pageSize);
      const last = rows[pageSize - 1];
      return {
        success: true as const,
        ...period,
        owners: rows.map(usageJson),
        ...(last && { next_cursor: last.owner }),
        request_id: request.id,
      };
    },
  );

  api.patch(
    '/owners/:name',
    {
      config: { scope: 'admin' },
      schema: {
        operationId: 'updateOwner',
        summary: "Change an owner's weight or quotas",
        description:
          'Omitted fields keep their values. The owner need not have an API key yet. The leader and the gateways apply the change ' +
          'within seconds. Requires the admin scope.',
        tags: ['owners'],
        params: Type.Object({
          name: Type.String({
            pattern: OWNER,
            description: "the name of the owner's API keys: 1 to 64 letters, digits, dots, underscores or hyphens",
          }),
        }),
        querystring: noQuery,
        body: Type.Partial(Type.Object(settingsFields), { ...closed, examples: [{ weight: 2 }] }),
        response: {
          200: Type.Object(
            { success: Type.Literal(true), owner: Type.String(), ...settingsFields, request_id: requestId },
            { description: "The owner's settings after the change." },
          ),
          ...errorResponses([...API_ERRORS, ...BODY_ERRORS]),
        },
      },
    },
    async (request) => {
      const { name: owner } = request.params;
      const { weight, pending_proofs_max: pendingProofsMax, daily_proofs_max: dailyProofsMax } = request.body;
      const changes = { weight, pendingProofsMax, dailyProofsMax };
      const settings = await owners.update(owner, changes, { actor: request.owner, requestId: request.id });
      request.log.info({ owner, ...settingsJson(settings) }, 'owner settings changed');
      return { success: true as const, owner, ...settingsJson(settings), request_id: request.id };
    },
  );
}

/** Applies the defaults to a period. Throws `invalid_request` for a day that does not exist or a reversed period. */
function periodOf(query: Partial<DayRange>): DayRange {
  const { to = new Date().toISOString().slice(0, 10), from = `${to.slice(0, 8)}01` } = query;
  for (const [field, text] of Object.entries({ to, from })) {
    if (new Date(text).toJSON()?.startsWith(text)) continue;
    throw new ZkraftError('invalid_request', `${field} is ${text}, which is not a calendar day; use YYYY-MM-DD`, {
      field,
    });
  }
  if (from <= to) return { from, to };
  throw new ZkraftError('invalid_request', `from (${from}) is after to (${to}); use an earlier from or a later to`, {
    field: 'from',
  });
}

const settingsJson = ({ weight, pendingProofsMax, dailyProofsMax }: OwnerSettings) => ({
  weight,
  pending_proofs_max: pendingProofsMax,
  daily_proofs_max: dailyProofsMax,
});

const totalsJson = ({ proofs, failed, provingMs }: UsageTotals) => ({
  proofs,
  failed,
  proving_seconds: provingMs / 1_000,
});

const usageJson = (usage: OwnerUsage) => ({
  owner: usage.owner,
  ...settingsJson(usage),
  ...totalsJson(usage),
  tree_bytes: usage.treeBytes,
  file_bytes: usage.fileBytes,
});
