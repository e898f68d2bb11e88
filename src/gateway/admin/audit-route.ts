/** The route that reads the audit log. */
import * as schemas from '../../api/audit.ts';
import { apiErrorResponses, successBody } from '../../api/common.ts';
import type { HttpServer } from '../../common/http/index.ts';
import type { AuditLog } from '../../store/index.ts';
import { readTimeRange } from '../time-range.ts';

export function addAuditRoute(api: HttpServer, audit: AuditLog): void {
  api.get(
    '/audit',
    {
      config: { scope: 'admin' },
      schema: {
        operationId: 'listAuditEntries',
        summary: 'Read the audit log',
        description: "Lists the administrative actions and those of the caller's owner, but not those of other owners.",
        tags: ['keys'],
        querystring: schemas.listQuery,
        response: { 200: schemas.listResponse, ...apiErrorResponses() },
      },
    },
    async (request) => {
      const { limit, cursor, action, actor } = request.query;
      const filter = { action, actor, cursor, limit: Number(limit), ...readTimeRange(request.query) };
      return successBody(request, await audit.list(request.owner, filter));
    },
  );
}
