/** Corrects behaviours of grpc-js clients that no channel option controls. */
import { isIP, type Socket } from 'node:net';
import type { ConnectionOptions } from 'node:tls';
import type { ChannelCredentials, ChannelOptions } from '@grpc/grpc-js';
import { openTunnel, ProxyError, proxyFor } from '../proxy.ts';
import { fromServiceError, RemoteError } from './errors.ts';

/** Time allowed for a graceful shutdown before sockets are destroyed. */
const GRACE_MS = 500;

export interface ChannelSockets {
  /** Credentials for one channel. */
  readonly credentials: ChannelCredentials;
  /** Destroys any remaining sockets after the grace period. Call this after closing the client. */
  end(): void;
}

/**
 * Wraps credentials for one channel.
 *
 * - gRPC has no timeout for a TLS handshake, and closing the client does not abort the handshake. Without `end`, each
 *   attempt to reach a suspended server would leak a socket and prevent this process from exiting. Sockets that are
 *   still in the TCP handshake are not tracked; the kernel applies its own timeout to that handshake.
 * - gRPC sends an IP address as the TLS server name, which RFC 6066 forbids and Node deprecates. The wrapper omits the
 *   name, and Node still verifies the certificate against the address.
 */
export function channelSockets(original: ChannelCredentials): ChannelSockets {
  const sockets = new Set<Socket>();
  let isEnded = false;
  const credentials: ChannelCredentials = Object.create(original);
  credentials._createSecureConnector = (...args) => {
    const connector = original._createSecureConnector(...args);
    const { connectionOptions: tls } = connector as { connectionOptions?: ConnectionOptions };
    if (tls?.servername !== undefined && isIP(tls.servername) !== 0) delete tls.servername;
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

/** The arguments of a gRPC client's constructor, for a channel that shares no socket with another. */
export interface ProxiedChannel extends ChannelSockets {
  readonly target: string;
  readonly options: ChannelOptions;
  /** Converts the error of a call. If the tunnel failed, the cause is the `ProxyError`, which gRPC itself discards. */
  errorOf(thrown: unknown): RemoteError;
}

/**
 * Prepares a channel of a worker or the CLI to `address`, through the proxy that `proxyFor` selects, and throws like it.
 * The proxy support of grpc-js has another rule, and does not tell the caller why a tunnel failed.
 */
export function proxiedChannel(address: string, original: ChannelCredentials): ProxiedChannel {
  const options = {
    'grpc.use_local_subchannel_pool': 1,
    'grpc.enable_http_proxy': 0,
    'grpc.service_config_disable_resolution': 1,
  };
  const proxy = proxyFor('grpc', address);
  if (proxy === undefined) return { target: address, options, errorOf: fromServiceError, ...channelSockets(original) };
  let failure: ProxyError | undefined;
  const tunnelled: ChannelCredentials = Object.create(original);
  tunnelled._createSecureConnector = (target, ...rest) => {
    // The channel connects to the proxy, but the certificate must be that of `address`.
    const connector = original._createSecureConnector({ ...target, path: address }, ...rest);
    const connect = connector.connect.bind(connector);
    connector.connect = async (socket) => {
      const tunnel = await openTunnel(proxy, address, { socket }).catch((error: ProxyError) => {
        failure = error;
        throw error;
      });
      failure = undefined;
      return await connect(tunnel);
    };
    return connector;
  };
  return {
    target: `dns:${isIP(proxy.host) === 6 ? `[${proxy.host}]` : proxy.host}:${proxy.port}`,
    options: { ...options, 'grpc.default_authority': address },
    errorOf(thrown) {
      const error = fromServiceError(thrown);
      return failure && !error.isTyped ? new RemoteError(error.code, error.message, { cause: failure }) : error;
    },
    ...channelSockets(tunnelled),
  };
}

/** Returns what the proxy did, such as "requires valid credentials (HTTP 407)", if it caused the error of a call. */
export function proxyProblemIn({ cause, message }: RemoteError): string | undefined {
  if (cause instanceof ProxyError) return cause.problem;
  // gRPC itself resolves and connects to nothing but the proxy.
  const code = /ECONNREFUSED|E(HOST|NET)UNREACH|Name resolution failed/.exec(message)?.[0];
  return code && `cannot be reached (${code})`;
}
