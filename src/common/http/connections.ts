/** Connection-level limits of the HTTP server: connections per address, pipelined requests and the write timeout. */

import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import { type Grant, SharedResource } from '../admission.ts';
import type { Logger } from '../logging/index.ts';
import { throttledWarning } from '../logging/throttled-warning.ts';
import { addressKey, largestOf } from '../network.ts';

export interface ConnectionLimits {
  readonly total: number;
  /** Whether each IPv4 address or IPv6 /64 prefix has a share of `total`. Otherwise all addresses have `total` together. */
  readonly isPerAddress: boolean;
  /** Returns whether a connection must stay open. The caller must bound the number of such connections. */
  readonly isInUse: ((socket: Socket) => boolean) | undefined;
}

interface Connection {
  /** The socket that requests see, which is the TLS socket after a handshake. */
  socket: Socket;
  readonly grant: Grant;
}

/**
 * Bounds the open connections. At the bound, a new connection replaces the oldest one of its address that is not in use,
 * or is closed if there is none. An idle connection costs an attacker almost nothing, so rejecting the new connection
 * would let one client exclude all others at its address. An address without connections replaces one of the address that
 * has the most.
 *
 * Returns a function that destroys all connections, including those in the TLS handshake, which Node's
 * `closeAllConnections` misses.
 */
export function limitConnections(server: Server, limits: ConnectionLimits, logger: Logger): () => void {
  const { total, isPerAddress, isInUse } = limits;
  // A single holder gets half of a resource.
  const shares = new SharedResource({ total: isPerAddress ? total : 2 * total, unit: 'connections' });
  /** The connections of each address by their endpoints, oldest first. */
  const open = new Map<string, Map<string, Connection>>();
  const warn = throttledWarning(logger, 'connection limit reached; closing idle or new connections');
  const addressOf = ({ remoteAddress = '' }: Socket): string => (isPerAddress ? addressKey(remoteAddress) : 'any');
  const endpointsOf = (socket: Socket): string => `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress}`;

  server.prependListener('connection', (socket: Socket) => {
    if (socket.remoteAddress === undefined) {
      socket.destroy();
      return;
    }
    const address = addressOf(socket);
    const endpoints = endpointsOf(socket);
    const connections = open.get(address) ?? new Map<string, Connection>();
    if (!shares.hasRoom(address)) warn({ address, open: shares.used });
    const replaceable = connections.size > 0 || shares.hasRoom(address) ? connections : largestOf(open.values());
    for (const [key, oldest] of replaceable) {
      if (shares.hasRoom(address)) break;
      if (isInUse?.(oldest.socket)) continue;
      replaceable.delete(key);
      oldest.grant.release();
      oldest.socket.destroy();
    }
    if (!shares.hasRoom(address)) {
      socket.destroy();
      return;
    }
    const connection = { socket, grant: shares.acquire(address) };
    connections.set(endpoints, connection);
    open.set(address, connections);
    socket.once('close', () => {
      connection.grant.release();
      if (connections.get(endpoints) === connection) connections.delete(endpoints);
      if (open.get(address)?.size === 0) open.delete(address);
    });
  });
  server.on('secureConnection', (socket: Socket) => {
    const connection = open.get(addressOf(socket))?.get(endpointsOf(socket));
    if (connection) connection.socket = socket;
  });
  return () => {
    for (const connections of open.values()) for (const { socket } of connections.values()) socket.destroy();
  };
}

/** Maximum requests in flight on one connection. */
const PIPELINED_MAX = 128;

/**
 * Closes a connection that has more than `PIPELINED_MAX` requests in flight.
 *
 * Node.js reads 64 KiB at a time and starts every request in that data before serving another connection, so a client
 * that pipelines hundreds of requests would delay all other clients.
 */
export function limitPipelining(server: Server): void {
  const inFlight = new WeakMap<Socket, number>();
  const handlers = server.listeners('request') as ((request: IncomingMessage, response: ServerResponse) => void)[];
  server.removeAllListeners('request');
  server.on('request', (request: IncomingMessage, response: ServerResponse) => {
    const { socket } = request;
    // Skip requests that Node.js parses from buffered data after the connection was closed.
    if (socket.destroyed) return;
    const count = (inFlight.get(socket) ?? 0) + 1;
    if (count > PIPELINED_MAX) {
      socket.destroy();
      return;
    }
    inFlight.set(socket, count);
    response.once('close', () => inFlight.set(socket, (inFlight.get(socket) ?? 1) - 1));
    for (const handle of handlers) handle.call(server, request, response);
  });
}

export interface WriteTimeout {
  /** Records that a request has arrived and its response is being prepared. */
  preparing(response: ServerResponse): void;
  /** Records that the response is ready to be written. */
  sending(response: ServerResponse): void;
}

/**
 * Creates a tracker that destroys a connection when writing a response makes no progress for `timeoutMs`.
 *
 * A socket has one timer but can carry several pipelined requests, whose responses are sent in order. The timer
 * therefore applies to the oldest unfinished response. The timer runs only while that response is being written, not
 * while the handler is preparing the response, because a long poll can take minutes. Between requests, Node.js applies
 * the idle timeout.
 */
export function createWriteTimeout(timeoutMs: number): WriteTimeout {
  const open = new WeakMap<Socket, Map<ServerResponse, 'preparing' | 'sending'>>();
  const updateTimer = (socket: Socket): void => {
    const [first] = open.get(socket)?.values() ?? [];
    if (first !== undefined) socket.setTimeout(first === 'sending' ? timeoutMs : 0);
  };
  const setState = (response: ServerResponse, state: 'preparing' | 'sending'): void => {
    const { socket } = response.req;
    // Skip requests simulated with Fastify's `app.inject`, which have no real socket.
    if (!(socket instanceof Socket)) return;
    const responses = open.get(socket) ?? new Map<ServerResponse, 'preparing' | 'sending'>();
    open.set(socket, responses);
    if (!responses.has(response)) {
      response.once('close', () => {
        responses.delete(response);
        updateTimer(socket);
      });
    }
    responses.set(response, state);
    updateTimer(socket);
  };
  return {
    preparing: (response) => setState(response, 'preparing'),
    sending: (response) => setState(response, 'sending'),
  };
}
