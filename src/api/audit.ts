/** Request and response schemas of GET /api/v1/audit. */

import { AUDIT_CURSOR } from '../common/index.ts';
import {
  closed,
  nextCursor,
  nullable,
  pageCursor,
  pageLimit,
  successResponse,
  text,
  time,
  timeFilter,
} from './common.ts';
import { type Static, Type } from './typebox.ts';

export const listQuery = Type.Object(
  {
    limit: pageLimit('entries', 100),
    cursor: pageCursor(AUDIT_CURSOR),
    action: Type.Optional(
      Type.String({
        pattern: '^[a-z_]{1,32}(\\.[a-z_]{1,32})?$',
        description: 'an action, such as worker.drain, or a subject, such as worker',
      }),
    ),
    actor: Type.Optional(Type.String({ pattern: '^[^\\p{Cc}]{1,256}$', description: 'the name of an actor' })),
    created_after: timeFilter('the earliest time, as a UTC date or a time such as 2026-03-01T14:00Z'),
    created_before: timeFilter('the end of that time range, which is not part of it'),
  },
  { title: 'AuditQuery', ...closed },
);

const entry = Type.Object(
  {
    id: Type.String(),
    created_at: time('time of the action'),
    actor: text('the owner, command or service that acted'),
    key_id: nullable(Type.String(), "ID of the actor's API key, if known"),
    action: text('SUBJECT.VERB, such as key.create'),
    target: text('ID or name of what was acted on'),
    outcome: Type.Enum(['succeeded', 'failed', 'cancelled', 'unknown'], {
      description: 'unknown if the action is still running, or if its end was not recorded',
    }),
    code: nullable(Type.String(), 'the error code, if the action failed or was cancelled'),
    request_id: text("the action's X-Request-ID"),
    detail: Type.Unsafe<Readonly<Record<string, unknown>>>({
      type: 'object',
      additionalProperties: true,
      description: 'further fields, which depend on the action',
    }),
  },
  { title: 'AuditEntry' },
);
export type AuditEntry = Static<typeof entry>;

export const listResponse = successResponse(
  'A page of entries, newest first.',
  { entries: Type.Array(entry), next_cursor: nextCursor },
  { title: 'AuditPage' },
);
