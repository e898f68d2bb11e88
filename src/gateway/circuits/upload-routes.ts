/** Routes under /api/v1/uploads. Parts are streamed to the store, so any gateway can receive any part. */
import { apiErrorResponses, BODY_ERRORS, noQuery, successBody, successResponse } from '../../api/common.ts';
import * as schemas from '../../api/uploads.ts';
import { extendReadTimeout, type HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import type { UploadStore } from '../../store/index.ts';
import { bodyOf } from '../admission.ts';

/** Time to receive one 8 MiB part, unless server.read_timeout is longer. It allows for a link of 28 kB/s. */
const PART_TIMEOUT_MS = 300_000;

const config = { scope: 'circuits' } as const;
const common = { tags: ['circuits'], querystring: noQuery };

export function addUploadRoutes(
  api: HttpServer,
  uploads: UploadStore,
  settings: Settings & { readonly uploadIdleMs: number },
): void {
  api.post(
    '/uploads',
    {
      config,
      schema: {
        ...common,
        operationId: 'startUpload',
        summary: 'Start or resume the upload of a circuit file',
        description:
          'Repeating the request returns the same upload and the parts that are still missing. If part_bytes leads to smaller parts ' +
          'than an unfinished upload has, a new upload replaces it. The digest is verified when a circuit ' +
          'is registered with the file. An upload expires 24 hours after its last use.',
        body: schemas.startBody,
        response: {
          200: schemas.startResponse,
          ...apiErrorResponses(...BODY_ERRORS, 'storage_quota_exceeded', 'storage_unavailable'),
        },
      },
    },
    async (request) => {
      const { part_bytes: partBytes, ...file } = request.body;
      const upload = await uploads.start(request.owner, file, settings['server.storage_bytes_max'], partBytes);
      return successBody(request, {
        upload_id: upload.id,
        part_bytes: upload.partBytes,
        missing_parts: upload.missingParts,
      });
    },
  );

  api.register(async (scope) => {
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
            'Parts can be sent in any order and to any gateway, up to 4 at a time. Content-Length is required. ' +
            'Sending a stored part again has no effect.',
          params: schemas.partParams,
          body: schemas.partBody,
          response: {
            200: successResponse('The part is stored.', {}),
            ...apiErrorResponses('unsupported_media_type', 'upload_not_found', 'storage_unavailable'),
          },
        },
      },
      async (request) => {
        const { owner, params, headers, raw, admission } = request;
        const isBinary = /^application\/octet-stream\s*(;|$)/i.test(headers['content-type'] ?? '');
        if (!isBinary || (headers['content-encoding'] ?? 'identity') !== 'identity') {
          throw new ZkraftError('unsupported_media_type', 'send the part as uncompressed application/octet-stream');
        }
        admission.hold('upload_parts');
        admission.leaveSlot();
        extendReadTimeout(raw, PART_TIMEOUT_MS, settings.uploadIdleMs);
        await uploads.writePart(
          owner,
          params.id,
          Number(params.part),
          Number(headers['content-length']),
          bodyOf(request),
        );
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
        description: 'A circuit that is already registered keeps its files.',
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
