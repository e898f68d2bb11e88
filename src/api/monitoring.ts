/** Request and response schemas for monitoring: identity, statistics, submissions, task histories and the cluster. */

import { SUBMISSION_STATUSES } from '../common/index.ts';
import { closed, count, flag, nullable, pageLimit, successResponse, text, time } from './common.ts';
import { scope } from './keys.ts';
import { listFilters, listQuery, taskSummary, tasksResponse } from './tasks.ts';
import { type Static, Type } from './typebox.ts';
import { pool, worker } from './workers.ts';

export const statisticsQuery = Type.Object(
  {
    window: Type.Optional(
      Type.Enum(['15m', '1h', '6h', '24h'], {
        description: 'the period that ends now: 15m (default), 1h, 6h or 24h, in steps of 10 s, 1, 5 or 15 min',
      }),
    ),
  },
  { title: 'StatisticsQuery', ...closed },
);

const percentile = (name: string) => nullable(Type.Number(), `${name} of that time, to within 5% and 1 ms`);

const outcomes = {
  completed: count('tasks that completed'),
  failed: count('tasks that failed'),
  cancelled: count('tasks that were cancelled'),
  latency_mean_ms: nullable(Type.Number(), 'mean time from submission to completion; null if no task completed'),
  latency_p50_ms: percentile('median'),
  latency_p95_ms: percentile('95th percentile'),
  latency_p99_ms: percentile('99th percentile'),
  latency_max_ms: nullable(Type.Number(), 'maximum of that time'),
};

export const statisticsResponse = successResponse(
  'The time series. Each item of a batch counts as one task.',
  {
    total: Type.Object(outcomes, { description: 'the outcomes of the whole window' }),
    step_seconds: count('length of one step'),
    points: Type.Array(
      Type.Object(
        {
          at: time('start of the step'),
          ...outcomes,
          pending: nullable(Type.Integer(), 'highest sampled number of pending tasks; null if no leader took a sample'),
          running: nullable(Type.Integer(), 'highest sampled number of assigned and in-progress tasks'),
        },
        { title: 'StatisticsPoint' },
      ),
      { description: 'one point per step, oldest first; the last step is still in progress' },
    ),
    queue: nullable(
      Type.Object({ pending: count('pending tasks'), running: count('assigned and in-progress tasks') }),
      'the current length of the queue; null if there is no leader',
    ),
  },
  { title: 'Statistics' },
);

export const submissionsQuery = Type.Object(
  {
    limit: pageLimit('submissions', 20),
    cursor: listQuery.properties.cursor,
    status: Type.Optional(
      Type.Enum([...SUBMISSION_STATUSES], {
        description: `filter by status, one of ${SUBMISSION_STATUSES.join(', ')}`,
      }),
    ),
    ...listFilters,
  },
  { title: 'SubmissionsQuery', ...closed },
);

export const submissionsResponse = successResponse(
  'A page of submissions.',
  {
    submissions: Type.Array(
      Type.Object(
        {
          ...taskSummary.properties,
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
        },
        { title: 'Submission' },
      ),
    ),
    next_cursor: tasksResponse.properties.next_cursor,
  },
  { title: 'SubmissionPage' },
);

export const countsQuery = Type.Object(
  { circuit_id: submissionsQuery.properties.circuit_id },
  { title: 'SubmissionCountsQuery', ...closed },
);

export const countsResponse = successResponse(
  'The number of submissions in each status.',
  {
    counts: Type.Object({
      unfinished: count('submissions that are waiting or running'),
      completed: count('completed submissions'),
      failed: count('failed submissions'),
      cancelled: count('cancelled submissions'),
    }),
    count_max: count('counting stops at this number, so an equal count means at least that many'),
  },
  { title: 'SubmissionCounts' },
);

export const idPrefixParams = Type.Object({
  prefix: Type.String({
    pattern: '^[0-9a-fA-F]{8}(-?[0-9a-fA-F]){0,24}-?$',
    'x-error-code': 'invalid_task_id',
    description: 'a task ID, or at least its first 8 characters',
  }),
});

export const taskIdResponse = successResponse('The only ID that starts with the prefix.', {
  task_id: Type.String({ format: 'uuid' }),
});

export const historyResponse = successResponse(
  'The event history.',
  {
    task_id: Type.String({ format: 'uuid' }),
    events: Type.Array(
      Type.Object(
        {
          at: time('time of the event'),
          kind: Type.String({
            enum: [
              'submitted',
              'assigned',
              'started',
              'retry_scheduled',
              'preempted',
              'completed',
              'failed',
              'cancelled',
            ],
          }),
          attempt: count('the attempt to which the event belongs; 0 before the first assignment'),
          worker_id: Type.Optional(Type.String()),
          error: Type.Optional(text('why the attempt or the task ended without a proof')),
          code: Type.Optional(text('error code of that reason')),
        },
        { title: 'TaskHistoryEvent' },
      ),
      { description: 'events, oldest first' },
    ),
    resubmitted_as: Type.Array(Type.String({ format: 'uuid' }), { description: 'tasks resubmitted from this task' }),
  },
  { title: 'TaskHistory' },
);

const member = Type.Object(
  {
    name: Type.String(),
    role: Type.Enum(['voter', 'learner']),
    is_leader: Type.Boolean(),
    is_active: flag('whether the leader has heard from the member within the heartbeat timeout'),
    lag_entries: Type.Integer({ description: "number of the leader's log entries that the member lacks" }),
    raft_address: Type.String(),
    software_version: nullable(Type.String(), 'release that the member reported last, if any'),
    is_disk_full: flag("whether the disk of the member's Raft directory is too full to store entries"),
  },
  { title: 'ClusterMember' },
);
export type ClusterMember = Static<typeof member>;

export const clusterResponse = successResponse(
  'The status that the leader published last.',
  {
    leader: nullable(Type.String(), 'name of the leader that published the status; null if none has'),
    term: count('Raft term of that leader'),
    updated_at: nullable(Type.String({ format: 'date-time' }), 'time of publication (UTC)'),
    is_stale: flag('true if the status is absent or over 6 s old: there is no leader, or it cannot reach the database'),
    failures_tolerated: count(
      'number of coordinators that can still be lost without losing the majority; 0 if the status is stale',
    ),
    members: Type.Array(member),
    workers: Type.Array(worker, {
      description: 'the first 1,000 workers that have not ended, in order of ID, and then the 20 that ended last',
    }),
    pools: Type.Array(pool, { description: "the pools, by name, as of the leader's last count of the queue" }),
    worker_count: count('number of workers, including those that are not listed'),
    ended_count: count('how many of those are dead or stopped'),
  },
  { title: 'ClusterStatus' },
);

export const identityResponse = successResponse(
  'The caller.',
  {
    authentication: Type.Enum(['none', 'keys', 'local'], {
      description: 'keys if a key admitted the caller; otherwise auth.mode, and the owner is anonymous',
    }),
    owner: text("owner of the caller's tasks, trees and circuits"),
    scopes: Type.Array(scope, { description: 'admin implies all other scopes except access' }),
    is_admin: flag('whether the caller has the admin scope'),
    allows_single_party_keys: flag('whether the gateway accepts tasks for development keys'),
    version: text("the gateway's software version"),
  },
  { title: 'Identity' },
);
