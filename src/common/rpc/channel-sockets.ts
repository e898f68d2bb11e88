/** Corrects two behaviours of grpc-js clients that no channel option controls. */
import { isIP, type Socket } from 'node:net';
import type { ConnectionOptions } from 'node:tls';
import type { ChannelCredentials } from '@grpc/grpc-js';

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
