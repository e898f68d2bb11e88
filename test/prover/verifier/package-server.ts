/** A static server for the built package. It sends a Content-Security-Policy, but no cross-origin isolation headers. */

import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';

export interface PackageServer {
  readonly url: string;
  /** The requested paths, in order. */
  readonly requestedPaths: readonly string[];
  close(): Promise<void>;
}

const TYPES: readonly (readonly [RegExp, string])[] = [
  [/\.js$/, 'text/javascript'],
  [/\.wasm$/, 'application/wasm'],
];
/**
 * A Content-Security-Policy that allows only what docs/guides/verify.md requires, plus the inline scripts
 * and workers of the test pages.
 */
const POLICY =
  "default-src 'none'; script-src 'self' 'unsafe-inline' 'wasm-unsafe-eval'; connect-src 'self'; worker-src 'self'";
const KERNELS = 'dist/src/prover/kernels/binaries';

/**
 * Starts a server with these paths:
 *
 * - /page.js: the file `script`
 * - /dist: the dist/ directory
 * - /zkraft: the dist/src/ directory
 * - /elsewhere: the kernel modules
 * - Each key of `texts`: the corresponding text
 */
export async function servePackage(
  script: string,
  texts: Readonly<Record<string, string>> = {},
): Promise<PackageServer> {
  const requestedPaths: string[] = [];
  const server = createServer(async (request, response) => {
    const path = new URL(request.url ?? '/', 'http://localhost').pathname;
    requestedPaths.push(path);
    const text =
      path === '/'
        ? '<!doctype html><title>verifier</title><script type="module" src="/page.js"></script>'
        : texts[path];
    if (text !== undefined) {
      response.writeHead(200, { 'content-type': 'text/html', 'content-security-policy': POLICY }).end(text);
      return;
    }
    const kernel = /^\/elsewhere\/([a-z0-9-]+\.wasm)$/.exec(path)?.[1];
    const file =
      path === '/page.js' ? script : kernel ? `${KERNELS}/${kernel}` : path.slice(1).replace(/^zkraft\//, 'dist/src/');
    const type = TYPES.find(([ending]) => ending.test(file))?.[1];
    const isServed = file === script || /^dist\/[\w./-]+$/.test(file);
    try {
      if (!isServed || type === undefined || file.includes('..')) throw new RangeError(`${path} is not served`);
      const bytes = await readFile(join(PACKAGE_ROOT, file));
      response.writeHead(200, { 'content-type': type }).end(bytes);
    } catch {
      response.writeHead(404).end();
    }
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`,
    requestedPaths,
    close: () =>
      new Promise((resolve) => {
        server.closeAllConnections();
        server.close(() => resolve());
      }),
  };
}
