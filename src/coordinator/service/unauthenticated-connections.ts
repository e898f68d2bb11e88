/**
 * Limits the number and lifetime of connections on which no call has been authenticated. A port with a worker CA needs
 * these limits, because it completes the TLS handshake with any client.
 */
import type { Socket } from 'node:net';

export const UNAUTHENTICATED_MAX = 1_024;
/** Lifetime of an unauthenticated connection. It exceeds the worker's deadline for a `Join` call. */
export const UNAUTHENTICATED_MS = 30_000;

/** The addresses of a connection. Both a socket and the connection information of a gRPC call have these fields. */
type Endpoints = Partial<Pick<Socket, 'localAddress' | 'remoteAddress' | 'remotePort'>>;

const keyOf = ({ localAddress, remoteAddress, remotePort }: Endpoints): string =>
  `${localAddress} ${remoteAddress} ${remotePort}`;

export class UnauthenticatedConnections {
  /** The connections, oldest first. */
  readonly #connections = new Map<string, { readonly socket: Socket; readonly timer: NodeJS.Timeout }>();

  /**
   * Adds an accepted connection. At the limit, closes the oldest connection instead of the new one, so that a peer
   * cannot lock workers out by holding connections open.
   */
  add(socket: Socket): void {
    const key = keyOf(socket);
    this.#close(key);
    const [oldest = ''] = this.#connections.keys();
    if (this.#connections.size >= UNAUTHENTICATED_MAX) this.#close(oldest);
    this.#connections.set(key, { socket, timer: setTimeout(() => this.#close(key), UNAUTHENTICATED_MS).unref() });
    socket.once('close', () => {
      if (this.#connections.get(key)?.socket === socket) this.#remove(key);
    });
  }

  /** Exempts a connection from the limits. */
  authenticated(connection: Endpoints): void {
    this.#remove(keyOf(connection));
  }

  closeAll(): void {
    for (const key of this.#connections.keys()) this.#close(key);
  }

  #close(key: string): void {
    this.#connections.get(key)?.socket.destroy();
    this.#remove(key);
  }

  #remove(key: string): void {
    clearTimeout(this.#connections.get(key)?.timer);
    this.#connections.delete(key);
  }
}
