/** Serves a bundler's output to Chromium, and records what a page does with it. */
import type { TestContext } from 'node:test';
import type { Browser } from 'playwright-core';
import { startHost } from './static-host.ts';

/** The strictest policy under which the browser prover runs. It blocks the workers of the original snarkjs. */
export const STRICT_POLICY = "script-src 'self' 'wasm-unsafe-eval'";

/** A message that is in the code of the original snarkjs, also when minified, and not in zkraft's. */
const ORIGINAL_MARKER = 'FFLONK PROVER STARTED';

/** Serves the files in `directories` until the test ends, with a content security policy if one is given. Returns the origin. */
export async function serveFiles(t: TestContext, directories: readonly string[], policy?: string): Promise<string> {
  const { url, close } = await startHost({ directories, policy });
  t.after(close);
  return url;
}

/** Opens a page in a new profile, until the test ends. */
export async function openPage(t: TestContext, browser: Browser, url: string) {
  const context = await browser.newContext();
  t.after(() => context.close());
  context.setDefaultTimeout(240_000);
  const page = await context.newPage();
  const warnings: string[] = [];
  const workers: string[] = [];
  const scripts: Promise<string>[] = [];
  page.on('console', (message) => message.type() === 'warning' && warnings.push(message.text()));
  page.on('pageerror', (error) => warnings.push(`uncaught: ${error.message}`));
  page.on('worker', (worker) => workers.push(worker.url()));
  page.on('response', (response) => {
    if (response.request().resourceType() === 'script') scripts.push(response.text().catch(() => ''));
  });
  await page.goto(url);
  return {
    page,
    /** The console's warnings, and the uncaught errors. */
    warnings,
    /** Says which provers have started workers, and whether the page has downloaded the original snarkjs. */
    usage: async () => ({
      ownWorkers: workers.some((url) => url.startsWith('http')),
      originalWorkers: workers.some((url) => url.startsWith('blob:')),
      originalCode: (await Promise.all(scripts)).some((text) => text.includes(ORIGINAL_MARKER)),
    }),
  };
}

/** The `usage` of a page on which only zkraft can have proved. */
export const ONLY_ZKRAFT = { ownWorkers: true, originalWorkers: false, originalCode: false };
