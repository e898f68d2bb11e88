/** Routes for the console and other monitoring tools: identity, statistics, submissions, task histories and the cluster. */
import type { FastifyRequest } from 'fastify';
import Type, { type TSchema } from 'typebox';
import type { HttpServer } from '../../common/http/index.ts';
import { VERSION, ZkraftError } from '../../common/index.ts';
import { type MonitoringStore, SCOPES, type SubmissionRow, type TaskStore } from '../../store/types.ts';
import * as schemas from '../schemas.ts';
import { readCursor, summarize, writeCursor } from '../tasks/routes.ts';

export interface MonitoringDependencies {
  readonly monitoring: MonitoringStore;
  readonly tasks: TaskStore;
  readonly authentication: { readonly mode: 'none' | 'keys' };
}

/** The step in seconds and the number of steps of each window. */
const WINDOWS = { '15m': [10, 90], '1h': [60, 60], '6h': [300, 72], '24h': [900, 96] } as const;
/** Age from which the leader's status counts as stale. The leader publishes it once a second. */
const STALE_MS = 5_000;
const PAGE_DEFAULT = 20;

const count = (description: string) => Type.Integer({ minimum: 0, description });
const text = (description: string) => Type.String({ description });
const flag = (description: string) => Type.Boolean({ description });
const nullable = <T extends TSchema>(schema: T, description: string) =>
  Type.Union([Type.Null(), schema], { description });
const ok = (request: FastifyRequest) => ({ success: true as const, request_id: request.id });

const statisticsQuery = Type.Object(
  {
    window: Type.Optional(
      Type.Enum(['15m', '1h', '6h', '24h'], {
        description: 'the period that ends now: 15m (default), 1h, 6h or 24h, in steps of 10 s, 1, 5 or 15 min',
      }),
    ),
  },
  schemas.closed,
);

const statisticsResponse = schemas.successResponse('The time series. Each item of a batch counts as one task.', {
  step_seconds: count('length of one step'),
  points: Type.Array(
    Type.Object({
      at: schemas.time('start of the step'),
      completed: count('tasks that completed during the step'),
      failed: count('tasks that failed during the step'),
      cancelled: count('tasks that were cancelled during the step'),
      latency_mean_ms: nullable(Type.Number(), 'mean time from submission to completion; null if no task completed'),
      latency_max_ms: nullable(Type.Number(), 'longest time from submission to completion'),
      pending: nullable(Type.Integer(), 'highest sampled number of pending tasks; null if no leader took a sample'),
      running: nullable(Type.Integer(), 'highest sampled number of assigned and in-progress tasks'),
    }),
    { description: 'one point per step, oldest first; the last step is still in progress' },
  ),
  queue: nullable(
    Type.Object({ pending: count('pending tasks'), running: count('assigned and in-progress tasks') }),
    'the latest sample of the queue; null if there is none from the last minute',
  ),
});

const submissionsQuery = Type.Object(
  {
    limit: schemas.listQuery.properties.limit,
    cursor: schemas.listQuery.properties.cursor,
    status: Type.Optional(
      Type.Enum(['unfinished', 'completed', 'failed', 'cancelled'], {
        description: 'filter by status, one of unfinished, completed, failed, cancelled',
      }),
    ),
    circuit_id: Type.Optional(
      Type.String({ pattern: '^[A-Za-z0-9._-]{1,64}$', description: 'filter by circuit ID, such as merkle-8' }),
    ),
  },
  schemas.closed,
);

const submissionsResponse = schemas.successResponse('A page of submissions.', {
  submissions: Type.Array(
    Type.Object({
      ...schemas.taskSummary.properties,
      progress: Type.Optional(
        Type.Object(
          {
            size: count('number of items'),
            completed: count('completed items'),
            failed: count('failed items'),
            cancelled: count('cancelled items'),
          },
          { description: 'present only for a batch' },
        ),
      ),
    }),
  ),
  next_cursor: schemas.tasksResponse.properties.next_cursor,
});

const historyResponse = schemas.successResponse('The event history.', {
  task_id: Type.String({ format: 'uuid' }),
  events: Type.Array(
    Type.Object({
      at: schemas.time('time of the event'),
      kind: text('submitted, assigned, started, retry_scheduled, completed, failed or cancelled'),
      attempt: count('the attempt to which the event belongs; 0 before the first assignment'),
      worker_id: Type.Optional(Type.String()),
      error: Type.Optional(text('why the attempt or the task ended without a proof')),
      code: Type.Optional(text('error code of that reason')),
    }),
    { description: 'events, oldest first' },
  ),
  resubmitted_as: Type.Array(Type.String({ format: 'uuid' }), { description: 'tasks resubmitted from this task' }),
});

const clusterResponse = schemas.successResponse('The status that the leader published last.', {
  leader: nullable(Type.String(), 'name of the leader that published the status; null if none has'),
  term: count('Raft term of that leader'),
  updated_at: nullable(Type.String({ format: 'date-time' }), 'time of publication (UTC)'),
  is_stale: flag('true if the status is absent or over 5 s old: there is no leader, or it cannot reach the database'),
  members: Type.Array(
    Type.Object({
      name: Type.String(),
      role: Type.Enum(['voter', 'learner']),
      is_leader: Type.Boolean(),
      is_active: flag('whether the leader has heard from the member within the heartbeat timeout'),
      lag_entries: Type.Integer({ description: "number of the leader's log entries that the member lacks" }),
      raft_address: Type.String(),
    }),
  ),
  workers: Type.Array(
    Type.Object({
      worker_id: Type.String(),
      liveness: text('active, suspect, dead or unregistered'),
      host: Type.String(),
      software_version: Type.String(),
      backends: Type.Array(Type.String()),
      slots: count('number of assignments that the worker can run at once'),
      used: count('occupied slots'),
      proofs_last_minute: count('proofs that this leader accepted from the worker in about the last minute'),
      speed: nullable(
        Type.Object({ circuit_id: Type.String(), ms_per_proof: Type.Number() }),
        "time for which one proof occupied a slot, in the worker's latest circuit; null until measured",
      ),
      drained: Type.Boolean(),
      quarantined: Type.Boolean(),
      unschedulable_reason: nullable(Type.String(), 'why the worker receives no tasks; null if it is eligible'),
      requested: nullable(Type.Enum(['drain', 'release']), 'a requested change that the leader has not yet applied'),
    }),
    { description: 'the first 1,000 workers in order of ID' },
  ),
  worker_count: count('number of workers, including those that are not listed'),
});

export function addMonitoringRoutes(api: HttpServer, deps: MonitoringDependencies): void {
  addIdentityRoute(api, deps);
  addStatisticsRoute(api, deps, 'read');
  addStatisticsRoute(api, deps, 'admin');
  addSubmissionsRoute(api, deps);
  addHistoryRoute(api, deps);
  addClusterRoute(api, deps);
  addWorkerRoute(api, deps, 'drain', 'Stop assigning tasks to a worker and let its current tasks finish');
  addWorkerRoute(api, deps, 'release', 'Return a drained or quarantined worker to service');
}

function addIdentityRoute(api: HttpServer, { authentication }: MonitoringDependencies): void {
  const schema = {
    operationId: 'getIdentity',
    summary: 'Get the owner and the scopes of your API key',
    description:
      'Requires no particular scope. A 401 response to a request without a key shows that keys are required.',
    tags: ['monitoring'],
    querystring: schemas.noQuery,
    response: {
      200: schemas.successResponse('The caller.', {
        authentication: Type.Enum(['none', 'keys'], { description: 'the value of auth.mode' }),
        owner: text("owner of the caller's tasks, trees and circuits"),
        scopes: Type.Array(Type.Enum([...SCOPES]), { description: 'admin implies all other scopes' }),
        is_admin: flag('whether the caller has the admin scope'),
        version: text("the gateway's software version"),
      }),
      ...schemas.apiErrorResponses(),
    },
  };
  api.get('/identity', { config: { scope: 'any' }, schema }, async (request) => ({
    ...ok(request),
    authentication: authentication.mode,
    owner: request.owner,
    scopes: [...request.scopes],
    is_admin: request.isAdmin,
    version: VERSION,
  }));
}

function addStatisticsRoute(api: HttpServer, { monitoring }: MonitoringDependencies, scope: 'read' | 'admin'): void {
  const isNetwork = scope === 'admin';
  const schema = {
    operationId: isNetwork ? 'getNetworkStatistics' : 'getStatistics',
    summary: `Get the throughput, latency and queue length of ${isNetwork ? 'all owners' : 'your tasks'} over time`,
    description: `Deleting a task does not change the statistics. Requires the ${scope} scope.`,
    tags: ['monitoring'],
    querystring: statisticsQuery,
    response: { 200: statisticsResponse, ...schemas.apiErrorResponses() },
  };
  api.get(isNetwork ? '/cluster/statistics' : '/statistics', { config: { scope }, schema }, async (request) => {
    const owner = isNetwork ? undefined : request.owner;
    const [stepSeconds, steps] = WINDOWS[request.query.window ?? '15m'];
    const rows = await monitoring.statistics(owner, stepSeconds, steps);
    return {
      ...ok(request),
      step_seconds: stepSeconds,
      points: rows.map((row) => ({ ...row, at: row.at.toISOString() })),
      queue: (await monitoring.queue(owner)) ?? null,
    };
  });
}

function addSubmissionsRoute(api: HttpServer, { monitoring }: MonitoringDependencies): void {
  const schema = {
    operationId: 'listSubmissions',
    summary: 'List your single tasks and batches, newest first',
    description:
      'A batch is one entry with its progress; GET /api/v1/tasks?batch_id=ID lists its items. If next_cursor is present, ' +
      'pass it as cursor with the same filters to get the next page. Requires the read scope.',
    tags: ['tasks'],
    querystring: submissionsQuery,
    response: { 200: submissionsResponse, ...schemas.apiErrorResponses() },
  };
  const describe = (row: SubmissionRow) => {
    if (row.progress === undefined) return summarize(row);
    const { external_hash: _firstItemOnly, ...shared } = summarize(row);
    return { ...shared, progress: row.progress };
  };
  api.get('/submissions', { config: { scope: 'read' }, schema }, async (request) => {
    const { status, circuit_id: circuitId, cursor } = request.query;
    const limit = Number(request.query.limit ?? PAGE_DEFAULT);
    const after = cursor === undefined ? undefined : readCursor(cursor);
    const rows = await monitoring.submissions(request.owner, { status, circuitId, after, limit });
    const last = rows[limit - 1];
    return { ...ok(request), submissions: rows.map(describe), ...(last && { next_cursor: writeCursor(last) }) };
  });
}

function addHistoryRoute(api: HttpServer, { tasks }: MonitoringDependencies): void {
  const schema = {
    operationId: 'getTaskHistory',
    summary: 'Get the event history of a task, with the worker and the error of each attempt',
    description: 'Applies to a single task or an item of a batch. Requires the read scope.',
    tags: ['tasks'],
    params: schemas.taskParams,
    querystring: schemas.noQuery,
    response: { 200: historyResponse, ...schemas.apiErrorResponses('invalid_task_id', 'task_not_found') },
  };
  api.get('/tasks/:id/history', { config: { scope: 'read' }, schema }, async (request) => {
    const history = await tasks.taskHistory(request.params.id);
    if (history?.task.owner !== request.owner) {
      const message = 'task not found; use the task_id of one of your single tasks or batch items, not of a batch';
      throw new ZkraftError('task_not_found', message, { field: 'id' });
    }
    const events = history.events.map(({ atMs, kind, attempt, workerId, code, message }) => ({
      at: new Date(atMs).toISOString(),
      kind,
      attempt,
      ...(workerId !== null && { worker_id: workerId }),
      ...(message !== null && { error: message }),
      ...(code !== null && { code }),
    }));
    return {
      ...ok(request),
      task_id: history.task.id,
      events: [{ at: history.task.createdAt.toISOString(), kind: 'submitted', attempt: 0 }, ...events],
      resubmitted_as: [...history.resubmittedAs],
    };
  });
}

function addClusterRoute(api: HttpServer, { monitoring }: MonitoringDependencies): void {
  const schema = {
    operationId: 'getClusterStatus',
    summary: 'Get the Raft members, the leader and the workers',
    description: 'The leader publishes the status in the database about once a second. Requires the admin scope.',
    tags: ['monitoring'],
    querystring: schemas.noQuery,
    response: { 200: clusterResponse, ...schemas.apiErrorResponses() },
  };
  api.get('/cluster', { config: { scope: 'admin' }, schema }, async (request) => {
    const stored = await monitoring.clusterStatus();
    const status = stored?.status ?? { leader: null, term: 0, members: [], workers: [], worker_count: 0 };
    const requested = new Map(stored?.requests.map(({ workerId, action }) => [workerId, action]));
    return {
      ...ok(request),
      ...status,
      updated_at: stored?.updatedAt.toISOString() ?? null,
      is_stale: stored === undefined || stored.ageMs > STALE_MS,
      workers: status.workers.map((worker) => ({ ...worker, requested: requested.get(worker.worker_id) ?? null })),
    };
  });
}

function addWorkerRoute(
  api: HttpServer,
  { monitoring }: MonitoringDependencies,
  action: 'drain' | 'release',
  summary: string,
): void {
  const schema = {
    operationId: `${action}Worker`,
    summary,
    description:
      'Responds once the request is stored. The leader applies it within about a second, or after the next election. ' +
      'GET /api/v1/cluster shows the result. Requires the admin scope.',
    tags: ['monitoring'],
    params: Type.Object({ id: text('a worker_id from GET /api/v1/cluster') }),
    querystring: schemas.noQuery,
    response: {
      202: schemas.successResponse('The request was stored.', { worker_id: Type.String() }),
      ...schemas.apiErrorResponses('worker_not_found'),
    },
  };
  api.post(`/cluster/workers/:id/${action}`, { config: { scope: 'admin' }, schema }, async (request, reply) => {
    const { id } = request.params;
    const stored = await monitoring.clusterStatus();
    if (!stored?.status.workers.some((worker) => worker.worker_id === id)) {
      throw new ZkraftError('worker_not_found', 'worker not found; GET /api/v1/cluster lists the workers', {
        field: 'id',
      });
    }
    await monitoring.requestWorkerChange(id, action, { actor: request.owner, requestId: request.id });
    return reply.code(202).send({ ...ok(request), worker_id: id });
  });
}
