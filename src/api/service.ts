/** Response schemas of the routes that need no authentication: /, /livez, /health and /ready. */
import Type from 'typebox';
import { requestId } from './common.ts';

export const checksResponse = Type.Object(
  {
    status: Type.String(),
    service: Type.String(),
    version: Type.String(),
    checks: Type.Record(Type.String(), Type.String(), {
      'x-sdk-type': 'Record<string, string>',
      description: 'result of each dependency check: ok or an error code',
    }),
  },
  { title: 'HealthChecks' },
);

export const unavailableResponse = Type.Object({
  success: Type.Literal(false),
  error: Type.String(),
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
  ...Type.Partial(checksResponse).properties,
});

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
