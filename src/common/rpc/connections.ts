/**
 * Bounds the connections of a gRPC port. Anyone can open a connection, so a connection counts as unauthenticated until it
 * carries a call with valid credentials. Until then it has a limited lifetime, and a newer connection can replace it.
 */
import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server as Listener, type Socket } from 'node:net';
import type { Server, ServerCredentials } from '@grpc/grpc-js';
import type { Logger } from '../logging/index.ts';
import { throttledWarning } from '../logging/throttled-warning.ts';
import { addressKey, largestOf } from '../network.ts';

export const UNAUTHENTICATED_MAX = 1_024;
/** Lifetime of an unauthenticated connection. It exceeds the worker's deadline for a `Join` call. */
export const UNAUTHENTICATED_MS = 30_000;

/** The addresses of a connection. Both a socket and the connection information of a gRPC call have these fields. */
type Endpoints = Partial<Pick<Socket, 'localAddress' | 'remoteAddress' | 'remotePort'>>;

const keyOf = ({ localAddress, remoteAddress, remotePort }: Endpoints): string =>
  `${localAddress} ${remoteAddress} ${remotePort}`;

/** Sets of connections by name, each with its oldest connection first. No set is empty. */
type Groups = Map<string, Set<Connection>>;

interface Connection {
  readonly key: string;
  readonly socket: Socket;
  readonly lifetime: NodeJS.Timeout;
  groups: Groups;
  name: string;
}

export class Connections {
  readonly #total: number;
  readonly #warn: (fields: object) => void;
  readonly #open = new Map<string, Connection>();
  /** The unauthenticated connections. */
  readonly #byAddress: Groups = new Map();
  readonly #byIdentity: Groups = new Map();
  #unauthenticated = 0;

  /** `total` bounds all connections of the port together, and may be Infinity. */
  constructor(total: number, logger: Logger) {
    this.#total = total;
    this.#warn = throttledWarning(logger, 'connection limit reached; closing unauthenticated connections');
  }

  /**
   * Adds an accepted connection. At a limit, closes the oldest unauthenticated connection of the address that has the most,
   * so that a peer cannot lock others out by holding connections open. That is the new one if all others are authenticated.
   */
  add(socket: Socket): void {
    const key = keyOf(socket);
    this.#close(this.#open.get(key));
    const lifetime = setTimeout(() => this.#close(connection), UNAUTHENTICATED_MS).unref();
    const connection = { key, socket, lifetime, groups: this.#byAddress, name: addressKey(socket.remoteAddress ?? '') };
    this.#insert(connection);
    socket.once('close', () => this.#remove(connection));
    if (this.#open.size <= this.#total && this.#unauthenticated <= UNAUTHENTICATED_MAX) return;
    const [oldest] = largestOf(this.#byAddress.values());
    this.#warn({ address: oldest?.name, port: socket.localPort, open: this.#open.size - 1 });
    this.#close(oldest);
  }

  /** Moves a connection to an identity. Closes the identity's oldest connection if it then has more than `max`. */
  authenticated(endpoints: Endpoints, identity = '', max = Number.POSITIVE_INFINITY): void {
    const connection = this.#open.get(keyOf(endpoints));
    if (connection?.groups !== this.#byAddress) return;
    this.#remove(connection);
    connection.groups = this.#byIdentity;
    connection.name = identity;
    const sockets = this.#insert(connection);
    const [oldest] = sockets;
    if (sockets.size > max) this.#close(oldest);
  }

  socketOf(endpoints: Endpoints): Socket | undefined {
    return this.#open.get(keyOf(endpoints))?.socket;
  }

  closeUnauthenticated(): void {
    for (const group of this.#byAddress.values()) for (const connection of group) this.#close(connection);
  }

  /** Returns the connection's group. */
  #insert(connection: Connection): Set<Connection> {
    const { key, groups, name } = connection;
    const group = groups.get(name) ?? new Set();
    group.add(connection);
    groups.set(name, group);
    this.#open.set(key, connection);
    if (groups === this.#byAddress) this.#unauthenticated += 1;
    return group;
  }

  #remove(connection: Connection): void {
    const { key, groups, name, lifetime } = connection;
    if (this.#open.get(key) !== connection) return;
    clearTimeout(lifetime);
    groups.get(name)?.delete(connection);
    if (groups.get(name)?.size === 0) groups.delete(name);
    this.#open.delete(key);
    if (groups === this.#byAddress) this.#unauthenticated -= 1;
  }

  #close(connection: Connection | undefined): void {
    if (connection === undefined) return;
    this.#remove(connection);
    connection.socket.destroy();
  }
}

/** Accepts TCP connections for a server, because grpc-js does not expose the connections that it accepts itself. */
export class ConnectionListener {
  readonly #listeners: Listener[] = [];
  readonly #connections: Connections;
  readonly #accept: (socket: Socket) => void;

  constructor(server: Server, credentials: ServerCredentials, connections: Connections) {
    const injector = server.createConnectionInjector(credentials);
    this.#connections = connections;
    this.#accept = (socket) => {
      // The TLS socket or the HTTP/2 session that wraps this socket reports the errors.
      socket.on('error', () => {});
      connections.add(socket);
      if (!socket.destroyed) injector.injectConnection(socket);
    };
  }

  /** Listens on every address of the host and returns the port. Like grpc-js, rejects only if no address can be bound. */
  async listen(host: string, port: number): Promise<number> {
    let boundPort: number | undefined;
    let firstError: unknown;
    for (const { address } of await lookup(host, { all: true })) {
      const listener = createServer({ noDelay: true }, this.#accept);
      try {
        await once(listener.listen(boundPort ?? port, address), 'listening');
        this.#listeners.push(listener);
        boundPort = (listener.address() as AddressInfo).port;
      } catch (error) {
        firstError ??= error;
      }
    }
    if (boundPort === undefined) throw firstError ?? new Error('the host has no address');
    return boundPort;
  }

  /** Stops listening, and closes the unauthenticated connections. The server closes the others. */
  close(): void {
    for (const listener of this.#listeners) listener.close();
    this.#connections.closeUnauthenticated();
  }
}
