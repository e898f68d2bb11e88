/** Request and response schemas of the routes under /api/v1/uploads. */

import { BLOB_BYTES_MAX } from '../common/index.ts';
import { closed, DIGEST, successResponse, UUID } from './common.ts';
import { Type } from './typebox.ts';

const id = Type.String({ pattern: UUID, description: 'the upload_id (a UUID) returned by POST /api/v1/uploads' });

export const startBody = Type.Object(
  {
    digest: Type.String({
      pattern: DIGEST,
      description: 'the SHA-256 digest of the file, as 64 lower-case hexadecimal digits',
    }),
    bytes: Type.Integer({ minimum: 1, maximum: BLOB_BYTES_MAX, description: 'the file size, at most 64 GiB' }),
  },
  closed,
);

export const startResponse = successResponse(
  'The new or existing upload.',
  {
    upload_id: Type.String(),
    part_bytes: Type.Integer({ description: 'the size of every part except the last' }),
    missing_parts: Type.Array(Type.Integer(), { description: 'the parts to send, numbered from 0' }),
  },
  { title: 'Upload' },
);

export const partParams = Type.Object({
  id,
  part: Type.String({ pattern: '^(0|[1-9][0-9]{0,3})$', description: 'a part number from missing_parts' }),
});

export const params = Type.Object({ id });

export const partBody = {
  content: {
    'application/octet-stream': {
      schema: Type.String({ description: 'the bytes of the file from offset part * part_bytes' }),
    },
  },
};
