/** Routes for the console and other monitoring tools: identity, statistics, counts, task histories and the cluster. */
import { apiErrorResponses, noQuery, successBody } from '../../api/common.ts';
import * as schemas from '../../api/monitoring.ts';
import { taskParams } from '../../api/tasks.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { VERSION, ZkraftError } from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import type { MonitoringStore, NetworkArtifacts, TaskStore } from '../../store/index.ts';
import { describeMembers } from '../diagnosis.ts';
import { checkCircuitFilter } from '../tasks/list-routes.ts';
import { taskNotFound } from '../tasks/response.ts';

export interface MonitoringDependencies extends Pick<Settings, 'circuits.allow_single_party_keys'> {
  readonly monitoring: MonitoringStore;
  readonly tasks: TaskStore;
  readonly artifacts: NetworkArtifacts;
}

/** The step in seconds and the number of steps of each window. */
const WINDOWS = { '15m': [10, 90], '1h': [60, 60], '6h': [300, 72], '24h': [900, 96] } as const;
/** Number of IDs that the error for an ambiguous prefix lists. */
const MATCHES_SHOWN_MAX = 3;
/** Number of submissions of one status at which counting stops, which bounds the index entries that a request reads. */
const COUNT_MAX = 10_000;

export function addMonitoringRoutes(api: HttpServer, deps: MonitoringDependencies): void {
  addIdentityRoute(api, deps);
  addStatisticsRoute(api, deps, 'read');
  addStatisticsRoute(api, deps, 'admin');
  addCountsRoute(api, deps);
  addTaskIdRoute(api, deps);
  addHistoryRoute(api, deps);
  addClusterRoute(api, deps);
}

function addIdentityRoute(api: HttpServer, deps: MonitoringDependencies): void {
  const schema = {
    operationId: 'getIdentity',
    summary: 'Get the owner and the scopes of your API key',
    description:
      'Requires no particular scope. A 401 response to a request without a key shows that keys are required.',
    tags: ['monitoring'],
    querystring: noQuery,
    response: {
      200: schemas.identityResponse,
      ...apiErrorResponses(),
    },
  };
  api.get('/identity', { config: { scope: 'any' }, schema }, async (request) =>
    successBody(request, {
      authentication: request.authentication,
      owner: request.owner,
      scopes: [...request.scopes],
      is_admin: request.isAdmin,
      allows_single_party_keys: deps['circuits.allow_single_party_keys'],
      version: VERSION,
    }),
  );
}

function addStatisticsRoute(api: HttpServer, { monitoring }: MonitoringDependencies, scope: 'read' | 'admin'): void {
  const isNetwork = scope === 'admin';
  const schema = {
    operationId: isNetwork ? 'getNetworkStatistics' : 'getStatistics',
    summary: `Get the throughput, latency and queue length of ${isNetwork ? 'all owners' : 'your tasks'} over time`,
    description: 'Deleting a task does not change the statistics.',
    tags: ['monitoring'],
    querystring: schemas.statisticsQuery,
    response: { 200: schemas.statisticsResponse, ...apiErrorResponses() },
  };
  api.get(isNetwork ? '/cluster/statistics' : '/statistics', { config: { scope }, schema }, async (request) => {
    const owner = isNetwork ? undefined : request.owner;
    const [stepSeconds, steps] = WINDOWS[request.query.window ?? '15m'];
    const { points, total } = await monitoring.statistics(owner, stepSeconds, steps);
    return successBody(request, {
      total,
      step_seconds: stepSeconds,
      points: points.map((row) => ({ ...row, at: row.at.toISOString() })),
      queue: (await monitoring.queue(owner)) ?? null,
    });
  });
}

function addCountsRoute(api: HttpServer, { monitoring, artifacts }: MonitoringDependencies): void {
  const schema = {
    operationId: 'countSubmissions',
    summary: 'Count your single tasks and batches by status',
    description: `A batch counts once, as in the list of submissions. Each count stops at ${COUNT_MAX}.`,
    tags: ['tasks'],
    querystring: schemas.countsQuery,
    response: { 200: schemas.countsResponse, ...apiErrorResponses('circuit_not_found') },
  };
  api.get('/submissions/counts', { config: { scope: 'read' }, schema }, async (request) => {
    await checkCircuitFilter(request, artifacts);
    const counts = await monitoring.submissionCounts(request.owner, request.query.circuit_id, COUNT_MAX);
    return successBody(request, { counts, count_max: COUNT_MAX });
  });
}

function addTaskIdRoute(api: HttpServer, { monitoring }: MonitoringDependencies): void {
  const schema = {
    operationId: 'resolveTaskId',
    summary: 'Find the ID of one of your tasks or batches by its first characters',
    description: 'The ID of an item starts like that of its batch, so a prefix of both means the batch.',
    tags: ['tasks'],
    params: schemas.idPrefixParams,
    querystring: noQuery,
    response: { 200: schemas.taskIdResponse, ...apiErrorResponses('invalid_task_id', 'task_not_found') },
  };
  api.get('/task-ids/:prefix', { config: { scope: 'read' }, schema }, async (request) => {
    const { prefix } = request.params;
    const [id, ...others] = await monitoring.idsWithPrefix(request.owner, prefix, MATCHES_SHOWN_MAX);
    if (id === undefined) {
      throw taskNotFound(`ID prefix ${prefix}`, 'prefix', 'zkraft tasks ls lists them');
    }
    if (others.length === 0) return successBody(request, { task_id: id });
    const message = `several of your tasks have an ID that starts with ${prefix}, such as ${[id, ...others].join(' and ')}`;
    throw new ZkraftError('invalid_task_id', message, { field: 'prefix', remedy: 'give more characters' });
  });
}

function addHistoryRoute(api: HttpServer, { tasks }: MonitoringDependencies): void {
  const schema = {
    operationId: 'getTaskHistory',
    summary: 'Get the event history of a task, with the worker and the error of each attempt',
    description: 'Applies to a single task or an item of a batch.',
    tags: ['tasks'],
    params: taskParams,
    querystring: noQuery,
    response: { 200: schemas.historyResponse, ...apiErrorResponses('invalid_task_id', 'task_not_found') },
  };
  api.get('/tasks/:id/history', { config: { scope: 'read' }, schema }, async (request) => {
    const history = await tasks.taskHistory(request.params.id);
    if (history?.task.owner !== request.owner) {
      throw taskNotFound('task', 'id', 'use the task_id of a single task or a batch item, not of a batch');
    }
    const events = history.events.map(({ atMs, kind, attempt, workerId, code, message }) => ({
      at: new Date(atMs).toISOString(),
      kind,
      attempt,
      worker_id: workerId ?? undefined,
      error: message ?? undefined,
      code: code ?? undefined,
    }));
    return successBody(request, {
      task_id: history.task.id,
      events: [{ at: history.task.created_at.toISOString(), kind: 'submitted', attempt: 0 }, ...events],
      resubmitted_as: history.task.resubmitted_as ?? [],
    });
  });
}

function addClusterRoute(api: HttpServer, { monitoring }: MonitoringDependencies): void {
  const schema = {
    operationId: 'getClusterStatus',
    summary: 'Get the Raft members, the leader, the workers and the pools',
    description: 'The leader publishes the status in the database about once a second.',
    tags: ['monitoring'],
    querystring: noQuery,
    response: { 200: schemas.clusterResponse, ...apiErrorResponses() },
  };
  api.get('/cluster', { config: { scope: 'admin' }, schema }, async (request) => {
    const stored = await monitoring.clusterStatus();
    const status = stored?.status ?? {
      leader: null,
      term: 0,
      members: [],
      workers: [],
      worker_count: 0,
      ended_count: 0,
    };
    const { members, tolerated } = describeMembers(status, stored?.services ?? []);
    return successBody(request, {
      pools: [],
      ...status,
      members,
      failures_tolerated: stored?.hasLeader ? Math.max(0, tolerated) : 0,
      updated_at: stored?.updatedAt.toISOString() ?? null,
      is_stale: stored?.hasLeader !== true,
    });
  });
}
