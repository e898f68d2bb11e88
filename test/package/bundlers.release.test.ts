/**
 * Bundles unmodified Semaphore, whose dependency on snarkjs is overridden, and `@zkraft/prover/browser` with Vite,
 * webpack, Next.js and esbuild, and proves in Chromium. Needs the npm registry.
 */
import assert from 'node:assert/strict';
import { cpSync, mkdirSync } from 'node:fs';
import { after, before, describe, it, type TestContext } from 'node:test';
import { verifyProof } from '@semaphore-protocol/proof';
import { type BuildOptions, build } from 'esbuild';
import type { Browser } from 'playwright-core';
import type { Groth16Proof } from '../../src/common/index.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { semaphoreKeys } from '../support/foreign-packages.ts';
import { freePort } from '../support/free-port.ts';
import { TestProcess } from '../support/network/process.ts';
import { ONLY_ZKRAFT, openPage, STRICT_POLICY, serveFiles } from '../support/pages.ts';
import { until } from '../support/polling.ts';
import { closeSnarkjs, loadSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { Application } from './application.ts';

const PACKAGES = [
  ...['group', 'identity', 'proof'].map((name) => `@semaphore-protocol/${name}@4.14.3`),
  ...['next@16.5.3', 'react@19.3.1', 'react-dom@19.3.1', 'vite@8.4.6', 'webpack@5.114.5'],
];

Object.assign(process.env, { NEXT_TELEMETRY_DISABLED: '1', NO_COLOR: '1' });

// Loading another copy of snarkjs after Semaphore's has verified would lose the curve whose threads must be ended.
await loadSnarkjs();
const { zkey, wasm, input, verificationKey } = await areaCircuit();

const PROGRAM = `
import { Group } from '@semaphore-protocol/group';
import { Identity } from '@semaphore-protocol/identity';
import { generateProof, verifyProof } from '@semaphore-protocol/proof';
import { createProver } from '@zkraft/prover/browser';

export const program = {
  async semaphore() {
    const identity = new Identity('a member');
    const group = new Group([1n, 2n, 3n, identity.commitment, 5n]);
    const files = { wasm: '/semaphore.wasm', zkey: '/semaphore.zkey' };
    const proof = await generateProof(identity, group, 'a message', 'a scope', 20, files);
    return { proof, verdicts: [await verifyProof(proof), await verifyProof({ ...proof, message: '1' })] };
  },
  async direct(options) {
    const prover = await createProver(options);
    return await prover.prove({ wasm: '/area.wasm', zkey: '/area.zkey' }, ${JSON.stringify(input)});
  },
};`;

const NEXT_PAGE = `'use client';
import { useEffect } from 'react';
import { program } from '../program.js';

export default function Page() {
  useEffect(() => void Object.assign(globalThis, { program }), []);
  return <p>{Object.keys(program).join()}</p>;
}`;

const WEBPACK = `
const output = { path: require('node:path').resolve('webpack'), filename: 'main.js' };
require('webpack')({ mode: 'production', entry: './main.js', output, performance: false }, (error, stats) => {
  console.log(error ?? stats.toString('errors-warnings'));
});`;

describe('bundlers', { skip: skipWithoutBrowser }, () => {
  const app = new Application({ snarkjs: '@zkraft/snarkjs', '@zkraft/prover': '@zkraft/prover' });
  let browser: Browser;

  before(async () => {
    await app.install(PACKAGES);
    const semaphore = await semaphoreKeys();
    for (const directory of ['public', 'app', 'html']) mkdirSync(app.path(directory));
    for (const type of ['wasm', 'zkey'] as const) cpSync(semaphore[type], app.path(`public/semaphore.${type}`));
    app.write('public/area.wasm', wasm);
    app.write('public/area.zkey', zkey);
    app.write('program.js', PROGRAM);
    app.write('main.js', "import { program } from './program.js'; Object.assign(globalThis, { program });");
    app.write('index.html', '<script type="module" src="/main.js"></script>');
    app.write('html/index.html', '<script src="/main.js"></script>');
    browser = await launchBrowser();
  });
  after(async () => {
    await Promise.all([browser?.close(), closeSnarkjs()]);
    app.remove();
  });

  async function open(t: TestContext, url: string) {
    const visit = await openPage(t, browser, url);
    await until(() => visit.page.evaluate('globalThis.program !== undefined'));
    return visit;
  }

  /** Proves and verifies with Semaphore in a page, and checks the proof with the original snarkjs. */
  async function runSemaphore(t: TestContext, url: string, settings = {}) {
    const { page, warnings, usage } = await open(t, url);
    await page.evaluate((globals) => void Object.assign(globalThis, globals), settings);
    const { proof, verdicts } = await page.evaluate<{ proof: object; verdicts: boolean[] }>('program.semaphore()');
    assert.deepEqual([...verdicts, await verifyProof(proof)], [true, false, true]);
    return { warnings, ...(await usage()) };
  }

  async function assertProvesDirectly(t: TestContext, url: string, options?: object): Promise<void> {
    const { page } = await open(t, url);
    const call = `program.direct(${JSON.stringify(options)})`;
    const { proof, publicSignals } = await page.evaluate<{ proof: Groth16Proof; publicSignals: string[] }>(call);
    assert.equal(await snarkjsVerify(verificationKey, publicSignals, proof), true);
  }

  async function assertZkraftProves(t: TestContext, url: string): Promise<void> {
    assert.deepEqual(await runSemaphore(t, url), { warnings: [], ...ONLY_ZKRAFT });
    await assertProvesDirectly(t, url);
  }

  /** Starts a bundler's own server. `args` must end with the flag for the port. */
  async function startServer(t: TestContext, program: string, ...args: string[]) {
    const port = String(await freePort());
    const server = new TestProcess(program, [`node_modules/.bin/${program}`, ...args, port], { cwd: app.directory });
    t.after(() => server.kill());
    const url = `http://127.0.0.1:${port}`;
    await until(async () => server.hasExited || (await fetch(url).then(Boolean, () => false)));
    if (server.hasExited) throw server.failure('did not start');
    return { server, url };
  }

  const serve = (t: TestContext, directories: string[], policy?: string) =>
    serveFiles(
      t,
      directories.map((directory) => app.path(directory)),
      policy,
    );

  it('zkraft proves in a build of Vite, under a strict policy', async (t) => {
    await app.node('node_modules/.bin/vite', 'build');
    await assertZkraftProves(t, await serve(t, ['dist'], STRICT_POLICY));
  });

  it("zkraft proves on Vite's development server, under a strict policy", async (t) => {
    const server = { headers: { 'content-security-policy': STRICT_POLICY } };
    app.write('vite.config.mjs', `export default ${JSON.stringify({ server })};`);
    await assertZkraftProves(t, (await startServer(t, 'vite', '--host', '127.0.0.1', '--port')).url);
  });

  it('zkraft proves in a build of webpack, under a strict policy', async (t) => {
    assert.equal(await app.node(app.write('webpack.cjs', WEBPACK)), 'webpack compiled successfully');
    await assertZkraftProves(t, await serve(t, ['webpack', 'html', 'public'], STRICT_POLICY));
  });

  it('zkraft proves in a client component of Next.js that the server renders', async (t) => {
    // Next.js starts a page with inline scripts.
    const headers = [{ key: 'content-security-policy', value: `${STRICT_POLICY} 'unsafe-inline'` }];
    const routes = JSON.stringify([{ source: '/:path*', headers }]);
    app.write(
      'next.config.js',
      `module.exports = { serverExternalPackages: ['snarkjs'], headers: async () => ${routes} };`,
    );
    app.write('app/page.js', NEXT_PAGE);
    app.write(
      'app/layout.js',
      `export const dynamic = 'force-dynamic';
      export default ({ children }) => <html><body>{children}</body></html>;`,
    );
    await app.node('node_modules/.bin/next', 'build');
    const { server, url } = await startServer(t, 'next', 'start', '--hostname', '127.0.0.1', '--port');
    assert.match(await (await fetch(url)).text(), /<p>semaphore,direct<\/p>/);
    await assertZkraftProves(t, url);
    assert.equal(server.stderr, '');
  });

  const esbuild = (outdir: string, options?: BuildOptions) =>
    build({ absWorkingDir: app.directory, entryPoints: ['main.js'], bundle: true, outdir, ...options });

  for (const format of ['iife', 'esm'] as const) {
    it(`with esbuild's format ${format}, the original proves after one warning, and zkraft once it has its files`, async (t) => {
      await esbuild(format, { format, splitting: format === 'esm', logLevel: 'error' });
      cpSync(app.path(format === 'esm' ? 'index.html' : 'html/index.html'), app.path(`${format}/index.html`));
      const { warnings, originalWorkers } = await runSemaphore(t, await serve(t, [format, 'public']));
      assert.equal(warnings.length, 1);
      assert.match(warnings[0] as string, /ZKRAFT_FALLBACK.*ZKRAFT_ASSETS_URL/);
      assert.equal(originalWorkers, true);

      cpSync(app.path('node_modules/snarkjs/dist/bundles/browser'), app.path(`${format}/zkraft`), { recursive: true });
      const url = await serve(t, [format, 'public'], STRICT_POLICY);
      const usage = await runSemaphore(t, url, { ZKRAFT_ASSETS_URL: '/zkraft/' });
      assert.deepEqual(usage, { warnings: [], ...ONLY_ZKRAFT, originalCode: format === 'iife' });
      await assertProvesDirectly(t, url, { assetsUrl: '/zkraft/' });
    });
  }
});
