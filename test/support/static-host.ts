/** A static web host on the loopback address, which records its requests. It sends no isolation or cache headers. */
import { readFile } from 'node:fs/promises';
import { createServer, type ServerResponse } from 'node:http';
import { extname, join } from 'node:path';
import { CONTENT_TYPES } from '../../bench/browser/server.ts';
import { listen } from './listen.ts';

export type Resource = string | Uint8Array | ((response: ServerResponse) => void);

export interface HostOptions {
  /** Resources by path. They take precedence over `directories`. */
  readonly files?: Readonly<Record<string, Resource>>;
  readonly directories?: readonly string[];
  /** A content security policy. */
  readonly policy?: string | undefined;
}

export interface StaticHost {
  /** The origin. */
  readonly url: string;
  /** A test may change these resources. */
  readonly files: Record<string, Resource | undefined>;
  /** The path of each request, in the order of arrival. */
  readonly paths: string[];
  /** The method, URL and headers of each request, in the order of arrival. */
  readonly requests: string[];
  /** Handles a request in place of the host if it returns true. */
  intercept: ((path: string, response: ServerResponse) => unknown) | undefined;
  close(): void;
}

export async function startHost({ files, directories = [], policy }: HostOptions): Promise<StaticHost> {
  const server = createServer(async ({ method, url = '', rawHeaders }, response) => {
    const path = new URL(url, host.url).pathname.replace(/\/$/, '/index.html');
    if (path !== '/favicon.ico') host.paths.push(path);
    host.requests.push(`${method} ${url} ${rawHeaders.join(' ')}`);
    if (host.intercept?.(path, response)) return;
    const resource =
      host.files[path] ?? (await Promise.any(directories.map((each) => readFile(join(each, path)))).catch(() => {}));
    if (policy) response.setHeader('content-security-policy', policy);
    response.setHeader('access-control-allow-origin', '*');
    response.setHeader('content-type', CONTENT_TYPES[extname(path)] ?? 'application/octet-stream');
    if (resource === undefined) response.writeHead(404).end();
    else if (typeof resource === 'function') resource(response);
    else response.end(resource);
  });
  // A test that blocks this process would otherwise reuse a connection just as it expires.
  server.keepAliveTimeout = 0;
  const { url } = await listen(server);
  const host: StaticHost = {
    url,
    files: { ...files },
    paths: [],
    requests: [],
    intercept: undefined,
    close: () => void server.close().closeAllConnections(),
  };
  return host;
}
