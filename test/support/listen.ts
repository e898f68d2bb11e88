import { once } from 'node:events';
import type { AddressInfo, Server } from 'node:net';

/** Starts `server` on a free port of a loopback address. `address` is `host:port`, and `url` its HTTP origin. */
export async function listen(
  server: Server,
  host = '127.0.0.1',
): Promise<{ port: number; address: string; url: string }> {
  await once(server.listen(0, host), 'listening');
  const { port } = server.address() as AddressInfo;
  return { port, address: `${host}:${port}`, url: `http://${host}:${port}` };
}
