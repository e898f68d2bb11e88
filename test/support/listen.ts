import { once } from 'node:events';
import type { AddressInfo, Server } from 'node:net';

/** Starts `server` on a free port of the loopback address. `address` is `host:port`, and `url` its HTTP origin. */
export async function listen(server: Server): Promise<{ port: number; address: string; url: string }> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  return { port, address: `127.0.0.1:${port}`, url: `http://127.0.0.1:${port}` };
}
