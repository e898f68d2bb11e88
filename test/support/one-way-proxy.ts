/** A TCP proxy to a local port that can stop passing one direction, so that no flow control window is renewed. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

export async function startOneWayProxy(port: number) {
  const sockets = { client: [] as Socket[], server: [] as Socket[] };
  const listener = createServer((client) => {
    const server = connect(port, '127.0.0.1');
    sockets.client.push(client);
    sockets.server.push(server);
    for (const socket of [client, server]) socket.on('error', () => {});
    client.pipe(server).pipe(client);
  });
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  return {
    port: (listener.address() as AddressInfo).port,
    bytesFromClients: (): number => sockets.client.reduce((sum, { bytesRead }) => sum + bytesRead, 0),
    /** Stops passing on what one side sends. */
    mute(side: 'client' | 'server'): void {
      for (const socket of sockets[side]) socket.unpipe();
    },
    close(): void {
      for (const socket of [...sockets.client, ...sockets.server]) socket.destroy();
      listener.close();
    },
  };
}
