/** A static web host on the loopback address, which records its requests. */
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';

export interface StaticHost {
  /** Ends with a slash. */
  readonly url: string;
  /** The method, path and headers of each request, in the order of arrival. */
  readonly requests: string[];
  /** Handles a request in place of the host if it returns true. */
  intercept: ((path: string, response: ServerResponse) => unknown) | undefined;
  close(): void;
}

export async function serveDirectory(dir: string): Promise<StaticHost> {
  const server = createServer(async ({ method, url = '', rawHeaders }, response) => {
    host.requests.push(`${method} ${url} ${rawHeaders.join(' ')}`);
    if (host.intercept?.(url, response)) return;
    const bytes = await readFile(join(dir, url)).catch(() => undefined);
    response.writeHead(bytes ? 200 : 404, url.endsWith('.js') ? { 'content-type': 'text/javascript' } : {}).end(bytes);
  });
  // A test that blocks this process would otherwise reuse a connection just as it expires.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const host: StaticHost = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`,
    requests: [],
    intercept: undefined,
    close: () => server.close().closeAllConnections(),
  };
  return host;
}
