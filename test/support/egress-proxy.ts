/** An HTTP proxy that tunnels every host name to 127.0.0.1, so that a name under .invalid works only through it. */
import { createServer } from 'node:http';
import { connect, type Socket } from 'node:net';
import { pipeline } from 'node:stream';
import type { TestContext } from 'node:test';
import { listen } from './listen.ts';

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
  const { address } = await listen(server);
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

/** Starts a proxy, and names it in the environment variable `variable` until the test ends. */
export async function useEgressProxy(t: TestContext, variable: string) {
  const proxy = await startEgressProxy();
  const { env } = process;
  const others = Object.entries(env).filter(([name]) => !/_proxy$/i.test(name));
  process.env = { ...Object.fromEntries(others), [variable]: proxy.url };
  t.after(() => {
    process.env = env;
    proxy.close();
  });
  return proxy;
}
