/** Response schemas of the routes that need no authentication: /, /livez, /health and /ready. */

import { errorRemedy, flag, requestId, text } from './common.ts';
import { Type } from './typebox.ts';

export const problem = Type.Object(
  {
    code: Type.Enum(
      [
        'gateway_unavailable',
        'database_unavailable',
        'no_majority',
        'coordinator_unreachable',
        'no_worker',
        'invitation_quarantined',
        'no_master_key',
        'no_circuit_key',
        'circuit_suspended',
        'circuit_file_damaged',
        'certificate_expiring',
        'certificate_expired',
        'clock_skew',
        'disk_full',
        'coordinator_not_voter',
        'coordinator_no_database',
        'mixed_releases',
        'submissions_failing',
        'tasks_stalled',
        'tasks_unschedulable',
        'attempts_failing',
        'worker_died',
        'worker_excluded',
        'worker_test_failed',
        'gpu_stopped',
        'network_saturated',
      ],
      { description: 'kind of problem' },
    ),
    severity: Type.Enum(['error', 'warning', 'note'], {
      description: 'with an error, the network cannot prove or cannot be reached; a note reports a past event',
    }),
    summary: text('what is wrong, in a few words'),
    detail: Type.Optional(text('the components that are affected')),
    remedy: text('what to do'),
    command: Type.Optional(text('the shell command to which the remedy refers')),
  },
  { title: 'Problem' },
);

export const checksResponse = Type.Object(
  {
    status: Type.String(),
    service: Type.String(),
    version: Type.String(),
    checks: Type.Record(Type.String(), Type.String(), {
      title: 'CheckResults',
      'x-sdk-type': 'Record<string, string>',
      description: 'result of each dependency check: ok or an error code',
    }),
  },
  { title: 'HealthChecks' },
);

export const healthResponse = Type.Object(
  {
    ...checksResponse.properties,
    can_prove: flag('whether the network can prove tasks; false if any problem is an error'),
    generates_keys: Type.Optional(
      flag(
        'true if the network generates the keys of any tree depth on first use, as zkraft dev does without --depths',
      ),
    ),
    problems: Type.Array(problem, {
      description:
        'the diagnosis, errors first; without the admin scope, only errors and no_worker, with details only for the database',
    }),
  },
  { title: 'Health' },
);

export const unavailableResponse = Type.Object(
  {
    success: Type.Literal(false),
    error: Type.String(),
    remedy: errorRemedy,
    code: Type.Enum([
      'database_unavailable',
      'schema_outdated',
      'overloaded',
      'encryption_key_missing',
      'encryption_key_wrong',
      'data_corrupt',
      'circuit_unavailable',
      'shutting_down',
    ]),
    request_id: requestId,
    // These fields are absent during shutdown, when no checks run.
    ...Type.Partial(healthResponse).properties,
  },
  { title: 'Unavailable' },
);

export const liveResponse = Type.Object({
  status: Type.Literal('ok'),
  service: Type.String(),
  version: Type.String(),
  uptime_s: Type.Integer(),
});

export const frontResponse = Type.Object({
  service: Type.String(),
  version: Type.String(),
  openapi: Type.String(),
  routes: Type.Array(Type.String()),
});
