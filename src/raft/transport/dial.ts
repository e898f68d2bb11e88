/**
 * Opens connections to a Raft port, for peers and for the `zkraft admin raft` commands.
 *
 * Each peer stream or call gets a new channel. The host name is therefore resolved every time, no stale connection
 * state is reused, and snapshots do not share a socket with heartbeats.
 */
import { checkServerIdentity } from 'node:tls';
import { ZkraftError } from '../../common/index.ts';
import { proxyFor } from '../../common/proxy.ts';
import {
  channelSockets,
  type ProxiedChannel,
  proxiedChannel,
  proxyProblemIn,
  raftPeer,
} from '../../common/rpc/index.ts';
import { dialFailure, OPERATOR } from './connection-errors.ts';
import type { TransportLimits } from './options.ts';
import { clientCredentials, type TransportSecurity } from './security.ts';

/** Allowance for gRPC and protobuf framing around a message. */
export const FRAME_OVERHEAD_BYTES = 64 * 1024;

export interface DialOptions {
  readonly address: string;
  readonly security: TransportSecurity;
  readonly limits: TransportLimits;
  /** Validates the common name of the peer's certificate. Throws to reject the connection. */
  readonly check: (name: string) => void;
}

export interface PeerChannel {
  readonly client: raftPeer.RaftPeerServiceClient;
  /** Closes the client and any sockets that gRPC leaves open. */
  readonly close: () => void;
  /**
   * Converts a failed call into an error for operators. If `check` rejected the certificate, returns the error that
   * `check` threw, because gRPC preserves only the message of that error.
   */
  readonly reason: (thrown: unknown) => ZkraftError;
}

export function dial({ address, security, limits, check }: DialOptions): PeerChannel {
  let rejection: ZkraftError | undefined;
  const { credentials, end } = channelSockets(
    clientCredentials(security, check, (error) => {
      rejection = error;
    }),
  );
  const client = new raftPeer.RaftPeerServiceClient(address, credentials, {
    ...keepaliveOptions(limits),
    'grpc.use_local_subchannel_pool': 1,
    'grpc.enable_http_proxy': 0,
    'grpc.service_config_disable_resolution': 1,
    'grpc.max_receive_message_length': FRAME_OVERHEAD_BYTES,
    'grpc.max_send_message_length': limits.messageBytesMax + FRAME_OVERHEAD_BYTES,
    // Disable retries and minimize the retry buffer. Otherwise, gRPC would report buffered writes as complete before
    // sending them, which defeats backpressure.
    'grpc.enable_retries': 0,
    'grpc.per_rpc_retry_buffer_size': 1,
  });
  const close = (): void => {
    client.close();
    end();
  };
  return { client, close, reason: (thrown) => rejection ?? dialFailure(thrown, address, security) };
}

export const keepaliveOptions = ({ keepaliveMs }: TransportLimits) => ({
  'grpc.keepalive_time_ms': keepaliveMs,
  'grpc.keepalive_timeout_ms': keepaliveMs,
  'grpc.keepalive_permit_without_calls': 1,
});

export interface OperatorChannel extends ProxiedChannel {
  /** Translates a call failure into an error that refers to command-line flags. */
  readonly reason: (thrown: unknown) => ZkraftError;
}

/**
 * Returns channel settings for an administrative client. The client does not know the node's name, and therefore
 * verifies the node's certificate against the host name or IP address in `address`. Unlike a peer, it honours the proxy
 * variables.
 */
export function operatorChannel(address: string, security: TransportSecurity): OperatorChannel {
  const credentials = clientCredentials(security, (_name, host, presented) => {
    // The default address means whichever coordinator runs on this machine, whose certificate need not list it.
    const mismatch = host === '127.0.0.1' ? undefined : checkServerIdentity(host, presented);
    if (mismatch !== undefined) throw mismatch;
  });
  const proxy = proxyFor('grpc', address);
  const channel = proxiedChannel(address, credentials);
  return {
    ...channel,
    reason: (thrown) => {
      const error = channel.errorOf(thrown);
      if (proxy === undefined || error.isTyped) return dialFailure(thrown, address, security, OPERATOR);
      const problem = proxyProblemIn(error);
      if (problem === undefined) return dialFailure(thrown, `${address} through ${proxy.label}`, security, OPERATOR);
      const remedy = 'check that variable, the proxy and the node, or add the node to no_proxy';
      return new ZkraftError('peer_unreachable', `${address} is behind ${proxy.label}, which ${problem}`, { remedy });
    },
  };
}
