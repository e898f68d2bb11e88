/** Reaches the HTTP/2 layer of a gRPC server, for what grpc-js has no option. */
import type { EventEmitter } from 'node:events';
import type { ServerHttp2Session } from 'node:http2';
import type { Server } from '@grpc/grpc-js';

/** Returns the HTTP/2 servers of a gRPC server, from a private field. Returns none if that field is missing. */
export function http2ServersOf(server: Server): readonly EventEmitter[] {
  const { http2Servers } = server as unknown as { readonly http2Servers?: ReadonlyMap<EventEmitter, unknown> };
  return [...(http2Servers?.keys() ?? [])];
}

/** Sets the flow control window of each new connection to the server, and of each of its streams. */
export function setReceiveWindow(server: Server, bytes: number): void {
  for (const http2Server of http2ServersOf(server)) {
    http2Server.on('session', (session: ServerHttp2Session) => {
      session.settings({ initialWindowSize: bytes });
      session.setLocalWindowSize(bytes);
    });
  }
}
