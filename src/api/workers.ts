/** Request and response schemas of the routes under /api/v1/cluster/workers and /api/v1/cluster/invitations. */

import { TUNING_NOTE_CODES } from '../common/index.ts';
import {
  closed,
  count,
  duration,
  flag,
  guard,
  nextCursor,
  nullable,
  pageCursor,
  pageLimit,
  poolName,
  successResponse,
  text,
  time,
} from './common.ts';
import { OWNER } from './owners.ts';
import { type Static, Type } from './typebox.ts';

const WORKER_ID = '^[A-Za-z0-9._-]{1,128}$';

const ownersLimit = nullable(
  Type.Array(Type.String()),
  'the only owners whose tasks the worker receives; null for a shared worker',
);
const slotsLimit = nullable(
  Type.Integer(),
  "the invitation's limit on the tasks that a worker holds at once; null if it has none",
);

const poolOf = nullable(Type.String(), "the worker's pool; null if it has none");
const poolOnly = flag('whether the worker receives only the tasks of its pool');

const endTime = Type.String({ format: 'date-time' });

const workerFields = {
  worker_id: Type.String(),
  identity: Type.String({
    description:
      "the name in the worker's certificate, or its ID without mutual TLS; quarantine applies to the identity",
  }),
  state: Type.Enum(
    [
      'active',
      'suspect',
      'dead',
      'unregistered',
      'ejected',
      'paused',
      'stopping',
      'stopped',
      'drained',
      'incompatible',
      'quarantined',
    ],
    {
      title: 'WorkerState',
      description:
        'the first of dead, stopped, quarantined, incompatible, drained, stopping, paused (its test proof fails) and ejected that applies, or else its liveness',
    },
  ),
  reason: nullable(
    Type.String(),
    'a sentence that explains the state, or why an active worker is idle; null while it is working',
  ),
  liveness: Type.Enum(['active', 'suspect', 'dead', 'stopped', 'unregistered'], {
    title: 'WorkerLiveness',
    description:
      'a stopped worker has shut down, and a dead one ended without doing so; an unregistered one has no session and no recorded end',
  }),
  ended_at: nullable(endTime, 'null unless it is dead or stopped'),
  tasks_retried: nullable(Type.Integer(), 'tasks that its end requeued; null if ended_at is'),
  // Optional, because an earlier release may have stored the status.
  last_end: Type.Optional(
    nullable(
      Type.Object(
        { state: Type.Enum(['dead', 'stopped']), ended_at: endTime, tasks_retried: Type.Integer() },
        { title: 'WorkerEnd' },
      ),
      'null unless it has returned',
    ),
  ),
  recent_deaths: Type.Optional(Type.Integer({ description: 'deaths in the last hour' })),
  host: Type.String(),
  software_version: Type.String(),
  backends: Type.Array(Type.String()),
  kernel: Type.Optional(text('the kernel tier that computes the proofs, such as fma2 or avx2; absent if not reported')),
  notes: Type.Array(Type.String(), {
    description: `the worker's own tuning notes, which are not faults: ${TUNING_NOTE_CODES.join(', ')}; empty unless it is connected`,
  }),
  slots: count('number of assignments that the worker can hold'),
  owners: ownersLimit,
  slots_max: slotsLimit,
  pool: Type.Optional(poolOf),
  pool_only: Type.Optional(poolOnly),
  used: count('occupied slots; one more than slots while the spare slot is in use'),
  proofs_last_minute: count('proofs that this leader accepted from the worker in about the last minute'),
  speed: nullable(
    Type.Object({ circuit_id: Type.String(), ms_per_proof: Type.Number() }, { title: 'WorkerSpeed' }),
    "time for which one proof occupied a slot, in the worker's latest circuit; null until measured",
  ),
  drained: Type.Boolean(),
  quarantined: Type.Boolean(),
  unschedulable_reason: nullable(
    Type.String(),
    'every restriction on the worker, in brief; null if it is eligible for tasks',
  ),
  bad_proofs: count('invalid proofs that the worker has sent since it was last released'),
  cached_circuits: count('circuits that the worker had on disk when it registered'),
  session_id: nullable(Type.Integer(), "identifies the worker's registration; null if it is not registered"),
  certificate_expires_at: nullable(
    time('expiry time'),
    'null unless the worker joined with a token, or is connected with a client certificate',
  ),
};

export const worker = Type.Object(workerFields, { title: 'ClusterWorker' });
/** The leader stores this type in its status, so it may gain only optional fields. */
export type WorkerStatus = Static<typeof worker>;

export const pool = Type.Object(
  {
    name: Type.String(),
    workers: count('its workers that can receive tasks'),
    slots: count('their slots'),
    used: count('how many of those are occupied'),
    pending: count('pending tasks that name the pool'),
    workers_wanted: count("the pool's value of the metric coordinator_workers_wanted"),
  },
  { title: 'Pool' },
);
export type PoolStatus = Static<typeof pool>;

export const poolParams = Type.Object({ name: poolName('a pool') });
export const removePoolResponse = successResponse('The pool is removed.', { pool: Type.String() });

export const listQuery = Type.Object(
  {
    limit: pageLimit('workers', 100, 1_000),
    cursor: pageCursor(WORKER_ID),
    ended: Type.Optional(
      Type.Enum(['true', 'false'], {
        'x-sdk-type': 'boolean',
        description: 'list only the dead and stopped workers, or only the others',
      }),
    ),
  },
  { title: 'WorkersQuery', ...closed },
);

export const listResponse = successResponse(
  'A page of workers, in order of ID.',
  {
    workers: Type.Array(worker),
    next_cursor: nextCursor,
  },
  { title: 'WorkerPage' },
);

export const params = Type.Object({
  id: Type.String({
    pattern: WORKER_ID,
    'x-error-code': 'invalid_worker_id',
    description: 'a worker ID of 1 to 128 characters from [A-Za-z0-9._-]',
  }),
});

export const workerResponse = successResponse(
  'The current state of the worker.',
  {
    worker_id: Type.String(),
    worker: Type.Object(
      {
        ...workerFields,
        remedy: nullable(Type.String(), 'what to do about the reason; null if no action is needed'),
        command: nullable(Type.String(), 'a command line that belongs to the remedy; null if there is none'),
        memory_bytes: count('memory that the worker offers for keys and running proofs'),
        usage: nullable(
          Type.Object({
            threads: count('threads that can compute'),
            busy_threads: count('threads that are computing'),
            cpus: count("CPUs that the worker's affinity and quota allow, rounded up"),
            cpu_percent: Type.Optional(
              count(
                'CPU time that the worker got, as a percentage of what it needed; the lowest measurement of the last minute, if there is one',
              ),
            ),
            memory_used_bytes: count('memory reserved for loaded keys and running proofs'),
            proofs_completed: count("proofs that were accepted since the worker's process started"),
            proofs_failed: count('attempts that failed in that time, including those with a wrong input'),
            proofs_per_minute: Type.Number({
              description: 'the rate over up to 5 minutes, or 0 after 15 s without work',
            }),
            uptime_seconds: count("time since the worker's process started"),
          }),
          "the worker's own figures from its last heartbeat, which the leader does not check; null unless it is connected",
        ),
        leases: Type.Array(
          Type.Object({
            task_id: Type.String({ format: 'uuid' }),
            request_id: text('ID of the request that submitted the task'),
            attempt: Type.Integer(),
            epoch: count('the lease epoch'),
            started: flag('whether the worker has started to prove the task'),
          }),
          {
            description:
              'up to 10,000 tasks that are assigned to the worker or, if the ID names an identity, to its workers',
          },
        ),
      },
      { title: 'WorkerDetails' },
    ),
  },
  { title: 'WorkerResponse' },
);

export const revokeResponse = successResponse(
  'The worker is revoked.',
  {
    worker_id: Type.String(),
    cancelled_invitation_id: nullable(Type.String(), "the worker's invitation; null if it no longer existed"),
    revoked_workers: count('1, or the number of all workers of the invitation if it was ephemeral'),
  },
  { title: 'RevokedWorker' },
);

const invitation = Type.Object(
  {
    id: Type.String(),
    uses_left: count('number of workers that can join now'),
    ephemeral: flag('whether a worker that leaves is forgotten, and frees its place'),
    workers: nullable(Type.Integer(), 'number of workers that hold a place; null unless the invitation is ephemeral'),
    quarantined: flag('whether no worker can join until the worker ID `invitation.ID` is released'),
    owners: ownersLimit,
    slots: slotsLimit,
    pool: poolOf,
    pool_only: poolOnly,
    from_chart: flag('whether the Helm chart made the invitation, and will cancel it'),
    expires_at: nullable(time('expiry time'), 'time after which no worker can join; null if there is none'),
  },
  { title: 'Invitation' },
);
export type InvitationStatus = Static<typeof invitation>;

export const inviteBody = Type.Object(
  {
    uses: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: 10_000,
        description: 'how many workers may join, or if ephemeral, be present at once, 1 (default) to 10000',
      }),
    ),
    ttl: guard(
      duration('the time for which the token is valid, from 1ms to 365d (default 1h, or no limit if ephemeral)'),
    ),
    ephemeral: Type.Optional(
      flag('whether a worker that leaves or dies is forgotten and frees its place, as an autoscaled group needs'),
    ),
    owners: guard(
      Type.Array(
        Type.String({
          pattern: OWNER,
          description: "an owner's name: 1 to 64 letters, digits, dots, underscores or hyphens",
        }),
        {
          minItems: 1,
          maxItems: 16,
          uniqueItems: true,
          description:
            '1 to 16 different owners, whose tasks are the only ones that the workers receive; by default, all owners without dedicated workers',
        },
      ),
    ),
    slots: guard(
      Type.Integer({
        minimum: 1,
        maximum: 1_024,
        description: 'how many tasks each worker may hold at once, 1 to 1024; by default, no limit',
      }),
    ),
    pool: guard(poolName('the pool to which the workers belong, which is created if it is new')),
    pool_only: guard(flag('whether the workers receive only the tasks of that pool, and not those that name none')),
    addresses: Type.Optional(
      Type.Array(Type.String({ maxLength: 260 }), {
        maxItems: 16,
        description:
          'up to 16 addresses (host:port) at which workers reach the coordinators; by default, their advertised addresses',
      }),
    ),
  },
  { title: 'NewInvitation', ...closed, examples: [{ uses: 20, ttl: '24h' }] },
);

export const inviteResponse = successResponse(
  'The invitation and its join token.',
  {
    invitation,
    token: text('the secret join token, which cannot be retrieved again'),
    addresses: Type.Array(Type.String(), { description: 'the addresses in the token' }),
  },
  { title: 'CreatedInvitation' },
);

export const invitationsResponse = successResponse(
  'The invitations that have not expired or still have ephemeral workers, oldest first.',
  {
    invitations: Type.Array(invitation, { description: 'at most 1,000 invitations, which is the limit of a cluster' }),
  },
  { title: 'InvitationList' },
);

export const invitationParams = Type.Object({
  id: Type.String({
    pattern: '^[0-9a-f]{12}$',
    'x-error-code': 'invitation_not_found',
    description: 'an invitation ID of 12 hexadecimal digits; zkraft admin workers invitations lists the IDs',
  }),
});

export const uninviteResponse = successResponse('The invitation is cancelled.', { invitation_id: Type.String() });
