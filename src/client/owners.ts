/** The SDK's methods for the usage, weights and quotas of owners. */
import { callOptions, pathSegment, type Transport, withQuery } from './transport.ts';
import type { CallOptions, OwnerClient } from './types.ts';
import { readOwnerSettings, readOwners, readUsage } from './wire.ts';

export function createOwnerClient(transport: Transport): OwnerClient {
  const get = async (path: string, options: CallOptions) =>
    (await transport.send({ method: 'GET', path, ...callOptions(options) })).body;
  return {
    usage: async ({ from, to, ...options } = {}) =>
      readUsage(await get(withQuery('api/v1/usage', { from, to }), options)),
    owners: async ({ from, to, limit, cursor, ...options } = {}) =>
      readOwners(await get(withQuery('api/v1/owners', { from, to, limit, cursor }), options)),
    updateOwner: async (owner, { weight, pendingProofsMax, dailyProofsMax }, options = {}) => {
      const path = `api/v1/owners/${pathSegment(owner, 'owner')}`;
      const body = { weight, pending_proofs_max: pendingProofsMax, daily_proofs_max: dailyProofsMax };
      return readOwnerSettings((await transport.send({ method: 'PATCH', path, body, ...callOptions(options) })).body);
    },
  };
}
