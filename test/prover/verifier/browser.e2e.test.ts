/** Runs the built `zkraft/verifier` in Chromium, served without cross-origin isolation headers. */

import assert from 'node:assert/strict';
import { readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { Fr } from '../../../src/prover/bn254/index.ts';
import { createProver } from '../../../src/prover/index.ts';
import type { VerifierOptions, VerifierTier } from '../../../src/prover/verifier/index.ts';
import { launchBrowser, skipWithoutBrowser } from '../../support/chromium.ts';
import { makeMerkleKeys } from '../../support/merkle-circuits.ts';
import { type Claim, MUTATIONS } from '../../support/mutated-proofs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { type StaticHost, startHost } from '../../support/static-host.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const GUIDE = 'docs/guides/verify.md';
/** Allows only what the guide requires, and the inline scripts and workers of the test pages. */
const POLICY =
  "default-src 'none'; script-src 'self' 'unsafe-inline' 'wasm-unsafe-eval'; connect-src 'self'; worker-src 'self'";
/** The files and directories of the package that the host serves, by their names there. */
const SERVED = {
  'page.js': 'test/prover/verifier/verifier-page.js',
  dist: 'dist',
  zkraft: 'dist/src',
  elsewhere: 'dist/src/prover/kernels/binaries',
};
const DEPTH = 4;
const BATCH = 8;
const BAD = [2, 5] as const;

/** The result that verifier-page.js returns. */
interface PageResult {
  readonly tier: VerifierTier;
  readonly reasons: readonly string[];
  readonly outcomes: Readonly<Record<string, boolean | string>>;
  readonly bad: readonly { readonly index: number; readonly code: string | null; readonly confirmed: boolean }[];
  readonly isIsolated: boolean;
  readonly loadMs: number;
  readonly firstMs: number;
  /** Mean verification time of each timing round, sorted from fastest to slowest. */
  readonly verifyMs: readonly number[];
}

/** Creates real Merkle proofs, and a batch with one invalid and one malformed item. */
async function makeClaims() {
  const keys = await makeMerkleKeys(DEPTH);
  const prover = await createProver({ threads: 1 });
  try {
    const circuit = keys.circuits.get(DEPTH);
    assert.ok(circuit);
    const leaves = Array.from({ length: BATCH }, (_, i) => BigInt(100 + i));
    const batch: Claim[] = [];
    for (let leafIndex = 0; leafIndex < BATCH; leafIndex++) {
      const statement = { leaves, leafIndex, depth: DEPTH, externalHash: BigInt(leafIndex) };
      const { proof, publicSignals } = await prover.proveMerkle(circuit, statement);
      batch.push({ proof, publicSignals });
    }
    const [good, other] = batch as [Claim, Claim];
    const random = new SeededRandom(5);
    const mutate = (mutation: string, claim: Claim): Claim => MUTATIONS[mutation]?.(claim, random, other) as Claim;
    const outOfRange = (BigInt(good.publicSignals[1] as string) + Fr.modulus).toString();
    return {
      key: circuit.verificationKey,
      good,
      mutated: mutate('C from another proof', good),
      outOfRange: { proof: good.proof, publicSignals: [good.publicSignals[0], outOfRange] },
      batch: batch.map((claim, i) =>
        i === BAD[0] ? mutate('A negated', claim) : i === BAD[1] ? mutate('A.x + q', claim) : claim,
      ),
    };
  } finally {
    await prover.close();
    await keys.remove();
  }
}

describe('zkraft/verifier in a browser', { skip: skipWithoutBrowser }, () => {
  let browser: Browser;
  let server: StaticHost;
  let page: Page;
  let claims: Awaited<ReturnType<typeof makeClaims>>;
  const pageErrors: string[] = [];

  before(async () => {
    browser = await launchBrowser();
    claims = await makeClaims();
    const { key, good } = claims;
    const site = temporaryDirectory('verifier');
    for (const [name, path] of Object.entries(SERVED)) symlinkSync(join(PACKAGE_ROOT, path), join(site, name));
    const files = {
      '/index.html': '<!doctype html><title>verifier</title><script type="module" src="/page.js"></script>',
      '/guide.html':
        /^```html\n(.*?)^```$/ms.exec(readFileSync(join(PACKAGE_ROOT, GUIDE), 'utf8'))?.[1] ?? 'no page in the guide',
      '/verification_key.json': JSON.stringify(key),
      '/proof.json': JSON.stringify(good.proof),
      '/public.json': JSON.stringify(good.publicSignals),
    };
    server = await startHost({ files, directories: [site], policy: POLICY });
    page = await browser.newPage();
    page.setDefaultTimeout(0);
    page.on('console', (message) => message.type() === 'error' && pageErrors.push(message.text()));
    page.on('pageerror', (error) => pageErrors.push(error.message));
    page.on('request', (request) => {
      if (!request.url().startsWith(server.url)) pageErrors.push(`unexpected request for ${request.url()}`);
    });
    await page.goto(server.url);
    await page.waitForFunction('typeof verifyAll === "function"');
  });
  after(async () => {
    await browser?.close();
    server?.close();
  });

  const runInBrowser = async (
    t: TestContext,
    entryPoint: 'verifyAll' | 'verifyAllInWorker',
    options: VerifierOptions,
  ) => {
    const request = JSON.stringify({ ...claims, options });
    const result = (await page.evaluate(`${entryPoint}(${request})`)) as PageResult;
    assert.deepEqual(result.outcomes, {
      good: true,
      mutated: false,
      outOfRange: 'public_signals_malformed',
      insecureKey: 'key_refused',
      closed: 'shutting_down',
    });
    assert.deepEqual(result.bad, [
      { index: BAD[0], code: null, confirmed: true },
      { index: BAD[1], code: 'proof_malformed', confirmed: true },
    ]);
    assert.equal(result.isIsolated, false, 'the page must not be cross-origin isolated');
    assert.deepEqual(
      pageErrors.filter((text) => !/favicon|404/.test(text)),
      [],
    );
    const { tier, loadMs, firstMs, verifyMs } = result;
    const [least, median] = [verifyMs[0], verifyMs[verifyMs.length >> 1]] as [number, number];
    t.diagnostic(
      `${entryPoint} in Chromium ${browser.version()}, ${tier}: median verification ${median.toFixed(2)} ms (minimum ${least.toFixed(2)}); loading ${loadMs.toFixed(0)} ms; first verification ${firstMs.toFixed(0)} ms`,
    );
    return result;
  };

  it('a web page verifies proofs with automatically selected kernels, and fetches only the fma2 module if fma2 is selected', async (t) => {
    const { tier, reasons } = await runInBrowser(t, 'verifyAll', {});
    const kernels = server.paths.filter((path) => path.endsWith('.wasm'));
    if (tier === 'fma2') assert.deepEqual(kernels, ['/dist/src/prover/kernels/binaries/fma2.wasm']);
    // The verifier may fall back to the integer kernels only if the browser lacks relaxed SIMD or fused multiply-add.
    else assert.match(reasons.join(), /relaxed SIMD: not supported|not fused/);
  });

  it('a web page verifies proofs with the int2 kernels if the kernel option is int2', async (t) => {
    assert.equal((await runInBrowser(t, 'verifyAll', { kernel: 'int2' })).tier, 'int2');
  });

  it('a Web Worker verifies proofs with kernels from a custom kernelUrl', async (t) => {
    await runInBrowser(t, 'verifyAllInWorker', { kernel: 'int2', kernelUrl: '/elsewhere' });
    assert.equal(server.paths.filter((path) => path === '/elsewhere/int2.wasm').length, 1);
  });

  it('the example page in verify-in-a-browser.md verifies a proof', async () => {
    const guidePage = await browser.newPage();
    guidePage.setDefaultTimeout(0);
    await guidePage.goto(`${server.url}/guide.html`);
    assert.equal(await guidePage.locator('output').filter({ hasNotText: '...' }).textContent(), 'verified');
    await guidePage.close();
  });
});
