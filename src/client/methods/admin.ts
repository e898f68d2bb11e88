/** The SDK's methods for administering API keys, workers, invitations and pools, and for reading the audit log. */
import type { InvitationList, WorkerResponse } from '../api-types.ts';
import { pathSegment, type Transport } from '../transport/transport.ts';
import type { AdminClient, CallOptions } from '../types.ts';

const INVITATIONS = 'api/v1/cluster/invitations';

const withOneRetry = <T extends CallOptions>(options: T | undefined) => ({
  ...options,
  retriesMax: options?.retriesMax ?? 1,
});

export function createAdminClient(transport: Transport): AdminClient {
  const workerPath = (workerId: string): string => `api/v1/cluster/workers/${pathSegment(workerId, 'workerId')}`;
  const workerCall = (method: 'GET' | 'POST', suffix: string) => async (workerId: string, options?: CallOptions) => {
    const request = { method, path: workerPath(workerId) + suffix };
    return (await transport.call<WorkerResponse>(request, withOneRetry(options), { worker: 'object' })).worker;
  };
  return {
    createKey: (body, options) =>
      transport.call({ method: 'POST', path: 'api/v1/keys', body, isIdempotent: false }, options, { key: 'string' }),
    keys: (options) => transport.query('api/v1/keys', options, { keys: 'array' }),
    async revokeKey(keyId, options) {
      const path = `api/v1/keys/${pathSegment(keyId, 'keyId')}`;
      return await transport.call({ method: 'DELETE', path }, options, { id: 'string' });
    },
    auditLog: (options) => transport.query('api/v1/audit', options, { entries: 'array' }),
    workers: (options) => transport.query('api/v1/cluster/workers', withOneRetry(options), { workers: 'array' }),
    getWorker: workerCall('GET', ''),
    drainWorker: workerCall('POST', '/drain'),
    quarantineWorker: workerCall('POST', '/quarantine'),
    releaseWorker: workerCall('POST', '/release'),
    async revokeWorker(workerId, options) {
      const path = `${workerPath(workerId)}/revoke`;
      return await transport.call({ method: 'POST', path }, withOneRetry(options), { worker_id: 'string' });
    },
    createInvitation: (body = {}, options = {}) =>
      transport.call({ method: 'POST', path: INVITATIONS, body, isIdempotent: false }, options, { token: 'string' }),
    invitations: async (options) =>
      (await transport.get<InvitationList>(INVITATIONS, withOneRetry(options), { invitations: 'array' })).invitations,
    async cancelInvitation(invitationId, options) {
      const path = `${INVITATIONS}/${pathSegment(invitationId, 'invitationId')}`;
      await transport.delete(path, 'invitation_not_found', withOneRetry(options));
    },
    async removePool(name, options) {
      await transport.delete(
        `api/v1/cluster/pools/${pathSegment(name, 'name')}`,
        'pool_not_found',
        withOneRetry(options),
      );
    },
  };
}
