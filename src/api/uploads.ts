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
    part_bytes: Type.Optional(
      Type.Integer({
        minimum: 1,
        description:
          'the preferred size of a part, if a proxy refuses the default of 8 MiB. The gateway chooses a multiple of 256 KiB, which ' +
          'is larger than this if S3 requires 5 MiB or the file would have more than 10,000 parts',
      }),
    ),
  },
  closed,
);

export const startResponse = successResponse(
  'The new or existing upload.',
  {
    upload_id: Type.String(),
    part_bytes: Type.Integer({ description: 'the size of every part except the last, which is fixed for this upload' }),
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
