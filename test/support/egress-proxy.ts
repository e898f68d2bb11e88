/** An HTTP proxy that tunnels every host name to 127.0.0.1, so that a name under .invalid works only through it. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { pipeline } from 'node:stream';

export async function startEgressProxy() {
  const tunnels: string[] = [];
  const sockets: Socket[] = [];
  const server = createServer().on('connection', (socket) => sockets.push(socket.on('error', () => {})));
  server.on('connect', ({ url = '', headers }, socket) => {
    if (headers['proxy-authorization'] !== `Basic ${btoa('user:hunter2@/')}`)
      return void socket.end('HTTP/1.1 407 Proxy Authentication Required\r\n\r\n');
    tunnels.push(url);
    if (url.startsWith('silent.')) return;
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    pipeline(socket, connect(Number(url.split(':').at(-1)), '127.0.0.1'), socket, () => {});
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return {
    address,
    /** The proxy's URL, with the credentials that it requires. */
    url: `http://user:hunter2%40%2F@${address}`,
    /** The `host:port` of each authorized request. A request for `silent.*` gets no response. */
    tunnels,
    close(): void {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
}
