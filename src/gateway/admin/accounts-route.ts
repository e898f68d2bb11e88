/** The route for the accounts by worker, pool and circuit. */
import * as schemas from '../../api/accounts.ts';
import { apiErrorResponses, successBody } from '../../api/common.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { AccountStore } from '../../store/index.ts';
import { readTime } from '../time-range.ts';

const DAY_MS = 86_400_000;
/** The last day whose end has an RFC 3339 form. */
const LAST_DAY_MS = Date.UTC(9999, 11, 30);

/** Returns the UTC day of a time, within the range that both PostgreSQL and RFC 3339 can write. */
const dayOf = (ms: number): string => new Date(Math.max(0, Math.min(LAST_DAY_MS, ms))).toISOString().slice(0, 10);

export function addAccountsRoute(api: HttpServer, accounts: AccountStore): void {
  const schema = {
    operationId: 'getNetworkUsage',
    summary: 'Get the proofs and the proving time of each worker, pool or circuit',
    description:
      'The accounts are kept by UTC day, and outlast workers and tasks. An attempt counts for the pool of its worker.',
    tags: ['monitoring'],
    querystring: schemas.usageQuery,
    response: { 200: schemas.usageResponse, ...apiErrorResponses() },
  };
  api.get('/cluster/usage', { config: { scope: 'admin' }, schema }, async (request) => {
    const { group_by: group = 'worker' } = request.query;
    const sinceMs = readTime(request.query, 'since')?.getTime();
    const untilMs = readTime(request.query, 'until')?.getTime() ?? Math.max(Date.now(), sinceMs ?? 0) + 1;
    if (sinceMs !== undefined && sinceMs >= untilMs) {
      const remedy = 'the end is exclusive, so give the day after the last one';
      throw new ZkraftError('invalid_request', 'until must be later than since', { field: 'until', remedy });
    }
    const to = dayOf(untilMs - 1);
    const from = sinceMs === undefined ? `${to.slice(0, 8)}01` : dayOf(sinceMs);
    return successBody(request, {
      group_by: group,
      since: new Date(from).toISOString(),
      until: new Date(Date.parse(to) + DAY_MS).toISOString(),
      rows: await accounts.totals(group, { from, to }),
    });
  });
}
