/** A static site for tests of the browser prover, with a strict content security policy and no isolation headers. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { type Resource, type StaticHost, startHost } from '../../support/static-host.ts';

export interface Failure {
  readonly code: string;
  readonly message: string;
  readonly field?: string;
  readonly remedy?: string;
}

/** This policy forbids workers from `blob:` URLs, so they start from a file, which a test can change. */
const POLICY = "default-src 'self'; script-src 'self' 'wasm-unsafe-eval'";
const PAGE_SCRIPT = `
import * as zkraft from './zkraft/prover.js';
Object.assign(globalThis, {
  zkraft,
  failureOf: (call) => call.then(() => ({ code: 'none' }), ({ code, message, field, remedy }) => ({ code, message, field, remedy })),
  bytesAt: async (url) => new Uint8Array(await (await fetch(url)).arrayBuffer()),
});`;

export const builtFile = (name: string): Buffer => readFileSync(join(PACKAGE_ROOT, 'dist/bundles/browser', name));

/** Serves `files`, which a test may change, and the library in `/zkraft`. */
export function serveSite(given: Readonly<Record<string, Resource>>, policy = POLICY): Promise<StaticHost> {
  const files = {
    '/index.html': '<!doctype html><title>prover</title><script type="module" src="page.js"></script>',
    '/page.js': PAGE_SCRIPT,
    ...Object.fromEntries(['prover.js', 'prover-worker.js'].map((name) => [`/zkraft/${name}`, builtFile(name)])),
    ...given,
  };
  return startHost({ files, policy });
}

/** Opens a site in a new page, which has imported the library but has no prover yet. */
export async function openSite(browser: Browser, url: string): Promise<Page> {
  const page = await browser.newPage();
  page.setDefaultTimeout(0);
  await page.goto(`${url}/index.html`);
  return page;
}
