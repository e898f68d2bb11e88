/** Request and response schemas of the routes under /api/v1/keys. */

import { SCOPES } from '../common/index.ts';
import {
  closed,
  duration,
  guard,
  nextCursor,
  nullable,
  pageCursor,
  pageLimit,
  successResponse,
  text,
  time,
  UUID,
} from './common.ts';
import { Type } from './typebox.ts';

export const scope = Type.Enum([...SCOPES], { title: 'Scope', description: `one of ${SCOPES.join(', ')}` });

const keyFields = {
  id: Type.String({ format: 'uuid' }),
  name: text('the owner that the key authenticates'),
  scopes: Type.Array(scope),
  created_at: time('time of creation'),
  expires_at: nullable(time('expiry time'), 'null if the key does not expire'),
  revoked_at: nullable(time('time of revocation'), 'null unless the key is revoked'),
  last_used_at: nullable(time('time of last use'), 'updated at most once a minute; null if the key was never used'),
};

export const createBody = Type.Object(
  {
    name: Type.String({
      pattern: '^[A-Za-z0-9._-]{1,64}$',
      description: 'the owner of what is submitted with the key: 1 to 64 letters, digits, dots, underscores or hyphens',
    }),
    scopes: guard(
      Type.Array(scope, {
        minItems: 1,
        maxItems: 64,
        description: 'the permissions of the key; by default, all except admin and access',
      }),
    ),
    expires_in: guard(duration('the lifetime of the key, such as 90d or 12h; by default, unlimited')),
  },
  { title: 'NewApiKey', ...closed, examples: [{ name: 'acme', expires_in: '90d' }] },
);

export const createResponse = successResponse(
  'The new key.',
  {
    key: text('the secret to send as Authorization: Bearer KEY, which cannot be retrieved again'),
    new_owner: Type.Boolean({
      description: 'whether the owner had no stored key, circuit or tree before this request',
    }),
    ...keyFields,
  },
  { title: 'CreatedApiKey' },
);

export const listQuery = Type.Object(
  { limit: pageLimit('keys', 100, 1_000), cursor: pageCursor(UUID) },
  { title: 'KeysQuery', ...closed },
);

export const listResponse = successResponse(
  'A page of keys, oldest first, without their secrets.',
  {
    keys: Type.Array(Type.Object(keyFields, { title: 'ApiKey' })),
    next_cursor: nextCursor,
  },
  { title: 'KeyPage' },
);

export const params = Type.Object({ id: text('a key ID, or at least its first 4 characters') });

export const revokeResponse = successResponse('The revoked key.', keyFields);
