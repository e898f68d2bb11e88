/** Connection-level limits of the HTTP server: connections per address, pipelined requests and the write timeout. */

import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import { SharedResource } from '../admission.ts';
import type { Logger } from '../logging/index.ts';
import { addressKey } from '../network.ts';

/** Minimum interval between log warnings about rejected connections. */
const WARN_INTERVAL_MS = 10_000;

/**
 * Closes a new connection immediately if its IPv4 address or IPv6 /64 prefix already has its share of `total`.
 *
 * An idle connection costs an attacker almost nothing and lasts until the request timeout, so without this limit one
 * client could use up the server's connection limit.
 */
export function limitConnectionsPerAddress(server: Server, total: number, logger: Logger): void {
  const connections = new SharedResource({ total, unit: 'connections' });
  const warn = throttledWarning(logger, 'per-address connection limit reached; rejecting new connections');
  server.prependListener('connection', (socket: Socket) => {
    if (socket.remoteAddress === undefined) return;
    const address = addressKey(socket.remoteAddress);
    if (connections.hasRoom(address)) {
      socket.once('close', connections.acquire(address).release);
      return;
    }
    socket.destroy();
    warn({ address, open: connections.used });
  });
}

/** Logs the connections that Node.js silently drops once `maxConnections` is reached. */
export function logDroppedConnections(server: Server, max: number, logger: Logger): void {
  const warn = throttledWarning(logger, 'connection limit reached; rejecting new connections');
  server.on('drop', () => warn({ open: max }));
}

function throttledWarning(logger: Logger, message: string): (fields: object) => void {
  let refused = 0;
  let lastWarningMs = Number.NEGATIVE_INFINITY;
  return (fields) => {
    refused += 1;
    if (performance.now() - lastWarningMs < WARN_INTERVAL_MS) return;
    lastWarningMs = performance.now();
    logger.warn({ ...fields, refused }, message);
  };
}

/**
 * Returns a function that destroys all open connections, including those still in the TLS handshake. Node's
 * `closeAllConnections` misses connections in that state.
 */
export function trackConnections(server: Server): () => void {
  const open = new Set<Socket>();
  server.on('connection', (socket: Socket) => {
    open.add(socket);
    socket.once('close', () => open.delete(socket));
  });
  return () => {
    for (const socket of open) socket.destroy();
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
