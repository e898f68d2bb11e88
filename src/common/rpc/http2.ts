/**
 * Sets HTTP/2 flow control windows. A peer can send one window in each round trip, so the window limits a fast worker that
 * is far away, and delays Raft's heartbeats behind its entries. grpc-js has no option for a server's window and cannot
 * change a client's, so this module uses its private fields.
 */
import type { EventEmitter } from 'node:events';
import type { Http2Session } from 'node:http2';
import type { Client, Server } from '@grpc/grpc-js';

/** A window for 5,000 tasks a second of 1 KiB each, at a round trip of half a second. It is renewed when half is used. */
export const WIDE_WINDOW_BYTES = 5 * 1024 * 1024;

interface ServerCall {
  readonly call?: ServerCall;
  readonly nextCall?: ServerCall;
  readonly stream?: { readonly session?: Http2Session };
}

interface Channel {
  readonly internalChannel: {
    readonly wrappedSubchannels: Iterable<{ getRealSubchannel(): { transport: { session: Http2Session } | null } }>;
  };
}

const windows = new WeakMap<Http2Session, number>();

/** Sets the window of each stream, for what this end of a connection receives. */
export function setWindow(session: Http2Session | undefined, bytes: number): void {
  if (session === undefined || session.destroyed || windows.get(session) === bytes) return;
  // The window of the whole connection stays wide, because that of each stream is enough to slow a sender down.
  if (!windows.has(session)) session.setLocalWindowSize(Math.max(bytes, WIDE_WINDOW_BYTES));
  windows.set(session, bytes);
  session.settings({ initialWindowSize: bytes });
}

/** Returns the connection of a server's call. */
export function sessionOf(call: object): Http2Session | undefined {
  let inner = (call as ServerCall).call;
  while (inner?.nextCall !== undefined) inner = inner.nextCall;
  return inner?.stream?.session;
}

/** Sets the window for what a client receives. */
export function setClientWindow(client: Client, bytes: number): void {
  const { internalChannel } = client.getChannel() as unknown as Channel;
  for (const subchannel of internalChannel.wrappedSubchannels)
    setWindow(subchannel.getRealSubchannel().transport?.session, bytes);
}

/** Returns the HTTP/2 servers of a gRPC server. */
export function http2ServersOf(server: Server): readonly EventEmitter[] {
  const { http2Servers } = server as unknown as { readonly http2Servers?: ReadonlyMap<EventEmitter, unknown> };
  return [...(http2Servers?.keys() ?? [])];
}

/** Sets the window for what a server receives on each new connection. */
export function setServerWindow(server: Server, bytes: number): void {
  for (const http2Server of http2ServersOf(server))
    http2Server.on('session', (session: Http2Session) => setWindow(session, bytes));
}
