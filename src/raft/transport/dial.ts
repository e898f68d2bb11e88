/**
 * Opens connections to a Raft port, for peers and for the `zkraft raft` commands.
 *
 * Each peer stream or call gets a new channel. The host name is therefore resolved every time, no stale connection
 * state is reused, and snapshots do not share a socket with heartbeats.
 */
import { isIP, type Socket } from 'node:net';
import { checkServerIdentity } from 'node:tls';
import { ChannelCredentials, type ChannelOptions } from '@grpc/grpc-js';
import { ZkraftError } from '../../common/index.ts';
import { raftPeer } from '../../common/rpc/index.ts';
import { dialFailure, OPERATOR } from './connection-errors.ts';
import type { TransportLimits } from './options.ts';
import { clientCredentials, type TransportSecurity } from './security.ts';

/** Allowance for gRPC and protobuf framing around a message. */
export const FRAME_OVERHEAD_BYTES = 64 * 1024;

/**
 * TLS server name to send when connecting to an IP address, because Server Name Indication (SNI) allows only host
 * names. Certificate checks do not use this name.
 */
export const PLACEHOLDER_SERVER_NAME = 'raft-peer.invalid';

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
  const { credentials, end } = trackSockets(
    clientCredentials(security, (name) => {
      try {
        check(name);
      } catch (error) {
        rejection = ZkraftError.from(error);
        throw error;
      }
    }),
  );
  const client = new raftPeer.RaftPeerServiceClient(address, credentials, {
    ...keepaliveOptions(limits),
    ...(isIP(hostOf(address)) !== 0 && { 'grpc.ssl_target_name_override': PLACEHOLDER_SERVER_NAME }),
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

/** Extracts the host from `host:port` or `[IPv6]:port`. */
export const hostOf = (address: string): string =>
  address.slice(0, address.lastIndexOf(':')).replace(/^\[(.*)\]$/, '$1');

export const keepaliveOptions = ({ keepaliveMs }: TransportLimits) => ({
  'grpc.keepalive_time_ms': keepaliveMs,
  'grpc.keepalive_timeout_ms': keepaliveMs,
  'grpc.keepalive_permit_without_calls': 1,
});

export interface OperatorChannel {
  readonly credentials: ChannelCredentials;
  readonly options: ChannelOptions;
  /** Translates a call failure into an error that refers to command-line flags. */
  readonly reason: (thrown: unknown) => ZkraftError;
}

/**
 * Returns channel settings for an administrative client. The client does not know the node's name, and therefore
 * verifies the node's certificate against the host name or IP address in `address`.
 */
export function operatorChannel(address: string, security: TransportSecurity): OperatorChannel {
  const host = hostOf(address);
  return {
    credentials:
      security.mode === 'insecure'
        ? ChannelCredentials.createInsecure()
        : ChannelCredentials.createSsl(
            Buffer.from(security.ca),
            Buffer.from(security.key),
            Buffer.from(security.cert),
            { checkServerIdentity: (_, presented) => checkServerIdentity(host, presented) },
          ),
    options: {
      ...(isIP(host) !== 0 && { 'grpc.ssl_target_name_override': PLACEHOLDER_SERVER_NAME }),
      'grpc.use_local_subchannel_pool': 1,
      'grpc.enable_http_proxy': 0,
      'grpc.service_config_disable_resolution': 1,
    },
    reason: (thrown) => dialFailure(thrown, address, security, OPERATOR),
  };
}

/** Time allowed for a graceful shutdown before sockets are destroyed. */
const GRACE_MS = 500;

interface DialSockets {
  readonly credentials: ChannelCredentials;
  /** Destroys any remaining sockets after the grace period. Call this after closing the client. */
  end(): void;
}

/**
 * Tracks the sockets that gRPC passes to `credentials`, so that `end` can destroy those sockets. The credentials must
 * not be shared with another channel.
 *
 * gRPC has no timeout for a TLS handshake, and closing the client does not abort the handshake. Without this tracking,
 * each attempt to reach a suspended peer would leak a socket and prevent this process from exiting. Sockets that are
 * still in the TCP handshake are not tracked; the kernel applies its own timeout to that handshake.
 */
function trackSockets(credentials: ChannelCredentials): DialSockets {
  const sockets = new Set<Socket>();
  let isEnded = false;
  const createConnector = credentials._createSecureConnector.bind(credentials);
  credentials._createSecureConnector = (...args) => {
    const connector = createConnector(...args);
    const connect = connector.connect.bind(connector);
    connector.connect = (socket) => {
      if (isEnded) socket.destroy();
      sockets.add(socket);
      socket.once('close', () => sockets.delete(socket));
      return connect(socket);
    };
    return connector;
  };
  return {
    credentials,
    end: () => {
      setTimeout(() => {
        isEnded = true;
        for (const socket of sockets) socket.destroy();
      }, GRACE_MS).unref();
    },
  };
}
