/** Routes under /api/v1/uploads. Parts are streamed to the store, so any gateway can receive any part. */
import type { IncomingMessage } from 'node:http';
import { apiErrorResponses, BODY_ERRORS, noQuery, successBody, successResponse } from '../../api/common.ts';
import * as schemas from '../../api/uploads.ts';
import { extendReadTimeout, type HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import { UPLOAD_PART_BYTES, type UploadStore } from '../../store/index.ts';

/** Time to receive one 8 MiB part, unless server.read_timeout is longer. It allows for a link of 28 kB/s. */
const PART_TIMEOUT_MS = 300_000;

/** Maximum parts in progress on one gateway. Each part uses at most one pooled database connection at a time. */
const PARTS_MAX = 16;
const OWNER_PARTS_MAX = 4;

const config = { scope: 'circuits' } as const;
const common = { tags: ['circuits'], querystring: noQuery };

export function addUploadRoutes(api: HttpServer, uploads: UploadStore, settings: Settings): void {
  api.post(
    '/uploads',
    {
      config,
      schema: {
        ...common,
        operationId: 'startUpload',
        summary: 'Start or resume the upload of a circuit file',
        description:
          'Repeating the request returns the same upload and the parts that are still missing. The digest is verified when a circuit ' +
          'is registered with the file. An upload expires 24 hours after its last use. Requires the circuits scope.',
        body: schemas.startBody,
        response: {
          200: schemas.startResponse,
          ...apiErrorResponses(...BODY_ERRORS, 'storage_quota_exceeded', 'storage_unavailable'),
        },
      },
    },
    async (request) => {
      const upload = await uploads.start(request.owner, request.body, settings['server.storage_bytes_max']);
      return successBody(request, {
        upload_id: upload.id,
        part_bytes: UPLOAD_PART_BYTES,
        missing_parts: upload.missingParts,
      });
    },
  );

  api.register(async (scope) => {
    const running = new Set<{ readonly owner: string }>();
    // The parser leaves the body unread, so that the handler can stream it.
    scope.removeAllContentTypeParsers();
    scope.addContentTypeParser('*', async () => '');
    (scope as HttpServer).put(
      '/uploads/:id/parts/:part',
      {
        config,
        schema: {
          ...common,
          operationId: 'uploadPart',
          summary: 'Send one part of an upload',
          description:
            `Parts can be sent in any order and to any gateway, up to ${OWNER_PARTS_MAX} at a time. Content-Length is required. ` +
            'Sending a stored part again has no effect. Requires the circuits scope.',
          params: schemas.partParams,
          body: schemas.partBody,
          response: {
            200: successResponse('The part is stored.', {}),
            ...apiErrorResponses('unsupported_media_type', 'upload_not_found', 'storage_unavailable'),
          },
        },
      },
      async (request) => {
        const { owner, params, headers, raw } = request;
        const isBinary = /^application\/octet-stream\s*(;|$)/i.test(headers['content-type'] ?? '');
        if (!isBinary || (headers['content-encoding'] ?? 'identity') !== 'identity') {
          throw new ZkraftError('unsupported_media_type', 'send the part as uncompressed application/octet-stream');
        }
        if ([...running].filter((other) => other.owner === owner).length >= OWNER_PARTS_MAX) {
          const message = `${OWNER_PARTS_MAX} of your parts are already being uploaded; retry after one of them finishes`;
          throw new ZkraftError('rate_limited', message);
        }
        if (running.size >= PARTS_MAX) {
          throw new ZkraftError('overloaded', 'too many uploads are in progress on this gateway; retry later');
        }
        extendReadTimeout(raw, PART_TIMEOUT_MS);
        running.add(request);
        try {
          await uploads.writePart(
            owner,
            params.id,
            Number(params.part),
            Number(headers['content-length']),
            bodyOf(raw),
          );
        } finally {
          running.delete(request);
        }
        return successBody(request, {});
      },
    );
  });

  api.delete(
    '/uploads/:id',
    {
      config,
      schema: {
        ...common,
        operationId: 'deleteUpload',
        summary: 'Delete an upload',
        description: 'A circuit that is already registered keeps its files. Requires the circuits scope.',
        params: schemas.params,
        response: { 200: successResponse('The upload is deleted.', {}), ...apiErrorResponses('upload_not_found') },
      },
    },
    async (request) => {
      await uploads.remove(request.owner, request.params.id);
      return successBody(request, {});
    },
  );
}

async function* bodyOf(request: IncomingMessage): AsyncGenerator<Uint8Array> {
  try {
    // Keep the connection open if the store fails, so that the client receives the error response.
    yield* request.iterator({ destroyOnReturn: false });
  } catch {
    throw new ZkraftError('invalid_request', 'the connection closed before the part was complete; send the part again');
  }
}
