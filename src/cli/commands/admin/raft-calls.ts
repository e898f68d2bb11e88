/**
 * Client for the Raft admin service. A read-only query is served by the node that receives it. A request that changes
 * membership or leadership follows up to `HOPS_MAX` redirects to reach the leader.
 */

import { type ClientUnaryCall, Metadata } from '@grpc/grpc-js';
import { untilAborted, ZkraftError } from '../../../common/index.ts';
import { proxyFor } from '../../../common/proxy.ts';
import { RemoteError, raftAdmin } from '../../../common/rpc/index.ts';
import { operatorChannel, type raftSecurity } from '../../../launch/raft.ts';
import { usageError } from '../../framework/options.ts';

export interface RaftTarget {
  /** The node's Raft address, as host:port. */
  readonly address: string;
  readonly security: ReturnType<typeof raftSecurity>;
  /** Cancels the call, which may still take effect. */
  readonly signal?: AbortSignal;
}

type Service = typeof raftAdmin.RaftAdminServiceService;
export type RaftMethod = keyof Service;
export type RaftRequest<Method extends RaftMethod> = Parameters<Service[Method]['requestSerialize']>[0];
type RaftResponse<Method extends RaftMethod> = ReturnType<Service[Method]['responseDeserialize']>;

const QUERIES: readonly RaftMethod[] = ['status', 'listPeers', 'snapshotInfo'];
const QUERY_TIMEOUT_MS = 10_000;
/** Timeout for membership and leadership changes. The timeout must exceed the duration of a leadership transfer. */
const CHANGE_TIMEOUT_MS = 30_000;
const HOPS_MAX = 3;
/** Time for which `chooseNode` waits for a node before it prefers a later one. */
const PROBE_TIMEOUT_MS = 3_000;

export const isQuery = (method: RaftMethod): boolean => QUERIES.includes(method);

/**
 * Returns the first address whose node knows a leader. Without one, returns the first whose node responds, or else the
 * first of all, so that the caller's request fails with that node's error.
 */
export async function chooseNode(addresses: readonly string[], access: Omit<RaftTarget, 'address'>): Promise<string> {
  const [first = ''] = addresses;
  if (addresses.length === 1) return first;
  let responsive: string | undefined;
  for (const address of addresses) {
    const status = await callRaft({ address, ...access }, 'status', {}, PROBE_TIMEOUT_MS).catch(() => undefined);
    if (status?.leader) return address;
    if (status !== undefined) responsive ??= address;
  }
  return responsive ?? first;
}

/**
 * Performs one admin call, following redirects to the leader. Throws if the address is malformed, the connection fails,
 * the call times out or the node returns an error.
 */
export async function callRaft<Method extends RaftMethod>(
  target: RaftTarget,
  method: Method,
  request: RaftRequest<Method>,
  deadlineMs = isQuery(method) ? QUERY_TIMEOUT_MS : CHANGE_TIMEOUT_MS,
): Promise<RaftResponse<Method>> {
  let address = checkAddress(target.address);
  for (let hops = 0; ; hops += 1) {
    target.signal?.throwIfAborted();
    const channel = operatorChannel(address, target.security);
    const client = new raftAdmin.RaftAdminServiceClient(channel.target, channel.credentials, channel.options);
    const send = client[method].bind(client) as (...args: unknown[]) => ClientUnaryCall;
    let call: ClientUnaryCall | undefined;
    try {
      const response = new Promise<RaftResponse<Method>>((resolve, reject) => {
        const done = (error: unknown, value: RaftResponse<Method>): void => (error ? reject(error) : resolve(value));
        call = send(request, new Metadata(), { deadline: Date.now() + deadlineMs }, done);
      });
      return await untilAborted(response, target.signal);
    } catch (thrown) {
      if (target.signal?.aborted) {
        call?.cancel();
        const remedy = isQuery(method)
          ? undefined
          : 'the change may still take effect, so run zkraft admin raft list-peers';
        throw new ZkraftError('cancelled', `interrupted before ${address} responded`, { remedy });
      }
      const error = channel.reason(thrown);
      const leader = error instanceof RemoteError ? error.leaderGrpcAddress : undefined;
      if (error.code !== 'not_leader' || leader === undefined || leader === address || hops >= HOPS_MAX) {
        throw withHint(error, address, deadlineMs);
      }
      address = leader;
    } finally {
      client.close();
      channel.end();
    }
  }
}

function withHint(error: ZkraftError, address: string, deadlineMs: number): ZkraftError {
  const proxy = proxyFor('grpc', address);
  switch (error.code) {
    case 'not_leader':
      return new ZkraftError('not_leader', error.message, {
        remedy: `run zkraft admin raft list-peers to see the members known to ${address}`,
      });
    case 'request_timeout': {
      const route = proxy ? ` through ${proxy.label}` : '';
      const parts = [
        `${address} did not respond${route} within ${deadlineMs / 1_000} s`,
        'its process may be paused or short of CPU, or its disk stalled',
      ];
      if (deadlineMs === CHANGE_TIMEOUT_MS)
        parts.push('the change may still take effect, so run zkraft admin raft list-peers before retrying');
      return new ZkraftError('request_timeout', parts.join('; '));
    }
    default:
      return error;
  }
}

function checkAddress(address: string): string {
  if (/^(\[[0-9a-fA-F:.]+\]|[^:\s/]+):\d{1,5}$/.test(address)) return address;
  throw usageError(`--address must be host:port, got ${address}`, 'address');
}
