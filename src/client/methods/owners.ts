/** The SDK's methods for the usage, weights and quotas of owners. */
import { pathSegment, type Transport } from '../transport/transport.ts';
import type { OwnerClient } from '../types.ts';

export function createOwnerClient(transport: Transport): OwnerClient {
  return {
    usage: (options) => transport.query('api/v1/usage', options, { days: 'array' }),
    owners: (options) => transport.query('api/v1/owners', options, { owners: 'array' }),
    async updateOwner(owner, changes, options) {
      const path = `api/v1/owners/${pathSegment(owner, 'owner')}`;
      return await transport.call({ method: 'PATCH', path, body: changes }, options, { owner: 'string' });
    },
  };
}
