/**
 * Limits the connections of a port with a worker CA: the number of each identity's connections, and the number and
 * lifetime of those on which no call has been authenticated, because the port completes the TLS handshake with any client.
 */
import type { Socket } from 'node:net';

export const UNAUTHENTICATED_MAX = 1_024;
/** Lifetime of an unauthenticated connection. It exceeds the worker's deadline for a `Join` call. */
export const UNAUTHENTICATED_MS = 30_000;

/** The addresses of a connection. Both a socket and the connection information of a gRPC call have these fields. */
type Endpoints = Partial<Pick<Socket, 'localAddress' | 'remoteAddress' | 'remotePort'>>;

const keyOf = ({ localAddress, remoteAddress, remotePort }: Endpoints): string =>
  `${localAddress} ${remoteAddress} ${remotePort}`;

export class Connections {
  /** Each identity's connections, oldest first. */
  readonly #byIdentity = new Map<string, Set<Socket>>();
  /** The unauthenticated connections, oldest first. */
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

  /** Moves a connection to an identity. Closes the identity's oldest connection if it then has more than `max`. */
  authenticated(connection: Endpoints, identity: string, max: number): void {
    const key = keyOf(connection);
    const socket = this.#connections.get(key)?.socket;
    if (socket === undefined) return;
    this.#remove(key);
    const sockets = this.#byIdentity.get(identity) ?? new Set();
    sockets.add(socket);
    this.#byIdentity.set(identity, sockets);
    socket.once('close', () => {
      if (!sockets.has(socket)) return;
      sockets.delete(socket);
      if (sockets.size === 0) this.#byIdentity.delete(identity);
    });
    const [oldest = socket] = sockets;
    if (sockets.size > max) {
      sockets.delete(oldest);
      oldest.destroy();
    }
  }

  closeUnauthenticated(): void {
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
