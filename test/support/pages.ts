/** Serves a bundler's output to Chromium, and records what a page does with it. */
import type { TestContext } from 'node:test';
import type { Browser } from 'playwright-core';
import { startHost } from './static-host.ts';

/** This policy forbids workers from `blob:` URLs. It blocks those of the original snarkjs, and zkraft's start from a file. */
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
  const workerNames = new Set<unknown>();
  const scripts: Promise<string>[] = [];
  page.on('console', (message) => message.type() === 'warning' && warnings.push(message.text()));
  page.on('pageerror', (error) => warnings.push(`uncaught: ${error.message}`));
  // A worker whose script is missing never answers.
  page.on('worker', (worker) =>
    worker.evaluate('name').then(
      (name) => workerNames.add(name),
      () => {},
    ),
  );
  page.on('response', (response) => {
    if (response.ok() && /script/.test(response.headers()['content-type'] ?? ''))
      scripts.push(response.text().catch(() => ''));
  });
  await page.goto(url);
  return {
    page,
    /** The console's warnings, and the uncaught errors. */
    warnings,
    /** Says whether zkraft has started workers, and whether the page has downloaded the original snarkjs. */
    usage: async () => ({
      ownWorkers: workerNames.has('zkraft'),
      originalCode: (await Promise.all(scripts)).some((text) => text.includes(ORIGINAL_MARKER)),
    }),
  };
}

/** The `usage` of a page on which only zkraft can have proved. */
export const ONLY_ZKRAFT = { ownWorkers: true, originalCode: false };
