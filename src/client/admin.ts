/** The SDK's methods for administering API keys, workers and invitations. */
import type { InvitationList, WorkerResponse } from './api-types.ts';
import { pathSegment, type Transport } from './transport.ts';
import type { AdminClient, CallOptions } from './types.ts';

const INVITATIONS = 'api/v1/cluster/invitations';

const withRetries = <T extends CallOptions>(retriesMax: number, options: T | undefined) => ({
  ...options,
  retriesMax: options?.retriesMax ?? retriesMax,
});

export function createAdminClient(transport: Transport): AdminClient {
  const workerPath = (workerId: string): string => `api/v1/cluster/workers/${pathSegment(workerId, 'workerId')}`;
  const workerCall = (method: 'GET' | 'POST', suffix: string) => async (workerId: string, options?: CallOptions) => {
    const request = { method, path: workerPath(workerId) + suffix };
    return (await transport.call<WorkerResponse>(request, withRetries(1, options), { worker: 'object' })).worker;
  };
  return {
    createKey: (body, options) =>
      transport.call({ method: 'POST', path: 'api/v1/keys', body }, withRetries(0, options), { key: 'string' }),
    keys: (options) => transport.query('api/v1/keys', options, { keys: 'array' }),
    async revokeKey(keyId, options) {
      const path = `api/v1/keys/${pathSegment(keyId, 'keyId')}`;
      return await transport.call({ method: 'DELETE', path }, options, { id: 'string' });
    },
    workers: (options) => transport.query('api/v1/cluster/workers', withRetries(1, options), { workers: 'array' }),
    getWorker: workerCall('GET', ''),
    drainWorker: workerCall('POST', '/drain'),
    quarantineWorker: workerCall('POST', '/quarantine'),
    releaseWorker: workerCall('POST', '/release'),
    async revokeWorker(workerId, options) {
      const path = `${workerPath(workerId)}/revoke`;
      return await transport.call({ method: 'POST', path }, withRetries(1, options), { worker_id: 'string' });
    },
    createInvitation: (body = {}, options = {}) =>
      transport.call({ method: 'POST', path: INVITATIONS, body }, withRetries(0, options), { token: 'string' }),
    invitations: async (options) =>
      (await transport.get<InvitationList>(INVITATIONS, withRetries(1, options), { invitations: 'array' })).invitations,
    async cancelInvitation(invitationId, options) {
      const path = `${INVITATIONS}/${pathSegment(invitationId, 'invitationId')}`;
      await transport.delete(path, 'invitation_not_found', withRetries(1, options));
    },
  };
}
