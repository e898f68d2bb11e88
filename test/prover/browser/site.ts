/** A static site for tests of the browser prover, with a strict content security policy and no isolation headers. */
import { readFileSync } from 'node:fs';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';

export interface Failure {
  readonly code: string;
  readonly message: string;
  readonly field?: string;
  readonly remedy?: string;
}

export type Resource = string | Uint8Array | ((response: ServerResponse) => void);

const POLICY = "default-src 'self'; script-src 'self' 'wasm-unsafe-eval'";
const TYPES: Readonly<Record<string, string>> = { js: 'text/javascript', html: 'text/html' };
const PAGE_SCRIPT = `
import * as zkraft from './zkraft/prover.js';
Object.assign(globalThis, {
  zkraft,
  failureOf: (call) => call.then(() => ({ code: 'none' }), ({ code, message, field, remedy }) => ({ code, message, field, remedy })),
  bytesAt: async (url) => new Uint8Array(await (await fetch(url)).arrayBuffer()),
});`;

export const builtFile = (name: string): Buffer => readFileSync(join(PACKAGE_ROOT, 'dist/bundles/browser', name));

/** Serves `files`, which a test may change, and the library in `/zkraft`. */
export async function serveSite(given: Readonly<Record<string, Resource>>, policy = POLICY) {
  const files: Record<string, Resource | undefined> = {
    '/index.html': '<!doctype html><title>prover</title><script type="module" src="page.js"></script>',
    '/page.js': PAGE_SCRIPT,
    ...Object.fromEntries(
      ['prover.js', 'prover-worker.js', 'fma2.wasm', 'int2.wasm'].map((name) => [`/zkraft/${name}`, builtFile(name)]),
    ),
    ...given,
  };
  const requests: string[] = [];
  const server = createServer((request, response) => {
    const path = new URL(request.url ?? '/', 'http://localhost').pathname;
    if (path !== '/favicon.ico') requests.push(path);
    const file = files[path];
    response.setHeader('content-security-policy', policy).setHeader('access-control-allow-origin', '*');
    response.setHeader('content-type', TYPES[path.split('.').at(-1) ?? ''] ?? 'application/octet-stream');
    if (file === undefined) response.writeHead(404).end();
    else if (typeof file === 'function') file(response);
    else response.end(file);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const close = (): void => void server.close().closeAllConnections();
  return { url, files, requests, close };
}

/** Opens a site in a new page, which has imported the library but has no prover yet. */
export async function openSite(browser: Browser, url: string): Promise<Page> {
  const page = await browser.newPage();
  page.setDefaultTimeout(0);
  await page.goto(`${url}/index.html`);
  return page;
}
