/** A static file server on the loopback address. It sends no isolation headers, as most hosts do not. */
import { once } from 'node:events';
import { createReadStream, statSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { extname, join } from 'node:path';
import { pipeline } from 'node:stream';

/** Maps the first segment of a URL's path to a file or a directory. The directory named `.` has all other paths. */
export type Site = Readonly<Record<string, string>>;

export interface ServerOptions {
  /** Default: a free port. */
  readonly port?: number | undefined;
  /** The start of every path, with a slash at each end. Default: `/`. */
  readonly base?: string;
  /** Sees each request first, with its path after `base`. Returns true if it answers the request. */
  readonly intercept?: (path: string, request: IncomingMessage, response: ServerResponse) => boolean;
  /** Receives the path on disk of each file that is sent. */
  readonly onFile?: (file: string) => void;
  /** How long browsers may use a file without asking again. Default: 0. */
  readonly cacheSeconds?: number;
}

export const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.mjs': 'text/javascript; charset=utf-8',
  '.json': 'application/json',
  '.txt': 'text/plain; charset=utf-8',
  '.wasm': 'application/wasm',
};

/** A path none of whose segments is empty, escaped or hidden. Such a path cannot leave its directory. */
const PLAIN_PATH = /^[\w@-][\w@.-]*(\/[\w@-][\w@.-]*)*$/;

function fileOf(site: Site, path: string): string | undefined {
  if (!PLAIN_PATH.test(path)) return undefined;
  const [first = '', ...rest] = path.split('/');
  return Object.hasOwn(site, first) ? join(site[first] as string, ...rest) : site['.'] && join(site['.'], path);
}

function statsOf(file: string | undefined) {
  try {
    return file === undefined ? undefined : statSync(file);
  } catch {
    return undefined;
  }
}

/** Serves `site` until the result is disposed. Passes on the errors of `listen`. */
export async function serveSite(site: Site, options: ServerOptions = {}): Promise<Disposable & { readonly url: URL }> {
  const { port = 0, base = '/', intercept, onFile, cacheSeconds = 0 } = options;
  const server = createServer((request, response) => {
    // A request to a proxy has an absolute URL, and therefore ends here.
    if (!request.url?.startsWith(base)) return response.writeHead(404).end();
    const path = request.url.slice(base.length).split('?')[0] || 'index.html';
    if (intercept?.(path, request, response)) return;
    const file = fileOf(site, path);
    const stats = statsOf(file);
    if (file === undefined || !stats?.isFile()) return response.writeHead(404).end();
    const headers = {
      'cache-control': `max-age=${cacheSeconds}`,
      'content-type': CONTENT_TYPES[extname(path)] ?? 'application/octet-stream',
      etag: `"${stats.size}-${stats.mtimeMs}"`,
    };
    if (request.headers['if-none-match'] === headers.etag) return response.writeHead(304, headers).end();
    response.writeHead(200, { ...headers, 'content-length': stats.size });
    if (request.method === 'HEAD') return response.end();
    onFile?.(file);
    return pipeline(createReadStream(file, { highWaterMark: 2 ** 20 }), response, () => {});
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return {
    url: new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}${base}`),
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  };
}
