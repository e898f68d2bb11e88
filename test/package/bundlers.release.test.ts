/**
 * Bundles unmodified Semaphore, whose dependency on snarkjs is overridden, and `@zkraft/prover/browser` with Vite,
 * webpack, Next.js and esbuild, without a setting. Proves in Chromium, in the page and in the application's own worker. Needs the npm registry.
 */
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { after, before, describe, it, type TestContext } from 'node:test';
import { verifyProof } from '@semaphore-protocol/proof';
import { build } from 'esbuild';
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
  ...['next@16.5.3', 'react@19.3.1', 'react-dom@19.3.1', 'vite@8.4.6', 'vite7@npm:vite@7.3.8', 'webpack@5.114.5'],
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
import { zKey } from 'snarkjs';

export const program = {
  async semaphore() {
    const identity = new Identity('a member');
    const group = new Group([1n, 2n, 3n, identity.commitment, 5n]);
    const files = { wasm: '/semaphore.wasm', zkey: '/semaphore.zkey' };
    const proof = await generateProof(identity, group, 'a message', 'a scope', 20, files);
    return { proof, verdicts: [await verifyProof(proof), await verifyProof({ ...proof, message: '1' })] };
  },
  async direct() {
    const prover = await createProver();
    return await prover.prove({ wasm: '/area.wasm', zkey: '/area.zkey' }, ${JSON.stringify(input)});
  },
  forwarded: () => zKey.exportVerificationKey('/area.zkey'),
};`;

/** Runs the same program in the application's own worker. */
const WORKER = `import { program } from './program.js';
onmessage = ({ data }) => program[data]().then(postMessage, (error) => postMessage(String(error)));`;

const MAIN = `import { program } from './program.js';
let worker;
function inWorker(name) {
  worker ??= new Worker(new URL('./worker.js', import.meta.url), { type: 'module' });
  worker.postMessage(name);
  return new Promise((resolve, reject) => Object.assign(worker, { onmessage: ({ data }) => resolve(data), onerror: reject }));
}
Object.assign(globalThis, { program, inWorker });`;

/** Vite embeds this worker in the page's script, and starts it from a blob: URL. */
const INLINE_MAIN = `import Inline from './inline-worker.js?worker&inline';
globalThis.program = new Promise((resolve) => (new Inline().onmessage = ({ data }) => resolve(data)));`;

const INLINE_WORKER = `import { zKey } from 'snarkjs';
zKey.exportVerificationKey(location.origin + '/area.zkey').then(postMessage, (error) => postMessage(String(error)));`;

const NEXT_PAGE = `'use client';
import { useEffect } from 'react';
import { program } from '../program.js';

export default function Page() {
  useEffect(() => void import('../main.js'), []);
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
    for (const directory of ['public', 'app', 'html', 'inline']) mkdirSync(app.path(directory));
    for (const type of ['wasm', 'zkey'] as const) cpSync(semaphore[type], app.path(`public/semaphore.${type}`));
    app.write('public/area.wasm', wasm);
    app.write('public/area.zkey', zkey);
    app.write('program.js', PROGRAM);
    app.write('main.js', MAIN);
    app.write('worker.js', WORKER);
    app.write('index.html', '<script type="module" src="/main.js"></script>');
    app.write('html/index.html', '<script src="/main.js"></script>');
    app.write('inline/index.html', `<script type="module">${INLINE_MAIN}</script>`);
    app.write('inline/inline-worker.js', INLINE_WORKER);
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

  /**
   * Proves with Semaphore and with `@zkraft/prover`, and then calls the original snarkjs: in a page, and in its own worker.
   * Returns what each page had used before that last call.
   */
  async function runProgram(t: TestContext, url: string, callers = ['program.NAME()', 'inWorker("NAME")']) {
    const usages = [];
    for (const caller of callers) {
      const { page, warnings, usage } = await open(t, url);
      async function call<T>(name: string): Promise<T> {
        const result = await page.evaluate<T>(caller.replace('NAME', name));
        return typeof result === 'string' ? assert.fail(result) : result;
      }
      const member = await call<{ proof: object; verdicts: boolean[] }>('semaphore');
      assert.deepEqual([...member.verdicts, await verifyProof(member.proof)], [true, false, true]);
      const { proof, publicSignals } = await call<{ proof: Groth16Proof; publicSignals: string[] }>('direct');
      assert.equal(await snarkjsVerify(verificationKey, publicSignals, proof), true);
      usages.push(await usage());
      assert.deepEqual((await call<typeof verificationKey>('forwarded')).IC, verificationKey.IC);
      assert.deepEqual(warnings, []);
      await page.close();
    }
    return usages;
  }

  async function assertZkraftProves(t: TestContext, url: string): Promise<void> {
    assert.deepEqual(await runProgram(t, url), [ONLY_ZKRAFT, ONLY_ZKRAFT]);
  }

  /** Starts a bundler's own server. `args` must end with the flag for the port. */
  async function startServer(t: TestContext, program: string, ...args: string[]) {
    const port = String(await freePort());
    const server = new TestProcess(program, [`node_modules/${program}`, ...args, port], { cwd: app.directory });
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

  for (const name of ['vite7', 'vite']) {
    const vite = `${name}/bin/vite.js`;

    it(`zkraft proves in a build of ${name}, under a strict policy`, async (t) => {
      await app.node(`node_modules/${vite}`, 'build');
      await assertZkraftProves(t, await serve(t, ['dist'], STRICT_POLICY));
    });

    it(`an inline worker in a build of ${name} loads the original`, async (t) => {
      await app.node(`node_modules/${vite}`, 'build', 'inline');
      const { page } = await open(t, await serve(t, ['inline/dist', 'public'], ''));
      const key = await page.evaluate<typeof verificationKey>('program');
      assert.deepEqual(key.IC ?? key, verificationKey.IC);
    });

    it(`zkraft proves on the development server of ${name}`, async (t) => {
      await assertZkraftProves(t, (await startServer(t, vite, '--force', '--host', '127.0.0.1', '--port')).url);
    });
  }

  it('zkraft proves in a build of webpack, under a strict policy', async (t) => {
    assert.equal(await app.node(app.write('webpack.cjs', WEBPACK)), 'webpack compiled successfully');
    await assertZkraftProves(t, await serve(t, ['webpack', 'html', 'public'], STRICT_POLICY));
    // A service worker, or a page whose scripts are on another origin, could not import the asset that Vite's builds use.
    const isAsset = (file: string) => /export default \w+;\s*$/.test(readFileSync(app.path(`webpack/${file}`), 'utf8'));
    assert.deepEqual(readdirSync(app.path('webpack')).filter(isAsset), []);
  });

  it('zkraft proves in a client component of Next.js that the server renders', async (t) => {
    // Next.js starts a page with inline scripts.
    const headers = [{ key: 'content-security-policy', value: `${STRICT_POLICY} 'unsafe-inline'` }];
    const routes = JSON.stringify([{ source: '/:path*', headers }]);
    app.write('next.config.js', `module.exports = { headers: async () => ${routes} };`);
    app.write('app/page.js', NEXT_PAGE);
    app.write(
      'app/layout.js',
      `export const dynamic = 'force-dynamic';
      export default ({ children }) => <html><body>{children}</body></html>;`,
    );
    await app.node('node_modules/.bin/next', 'build');
    const { server, url } = await startServer(t, '.bin/next', 'start', '--hostname', '127.0.0.1', '--port');
    assert.match(await (await fetch(url)).text(), /<p>semaphore,direct,forwarded<\/p>/);
    await assertZkraftProves(t, url);
    assert.equal(server.stderr, '');
  });

  for (const format of ['iife', 'esm'] as const) {
    it(`zkraft proves in a build of esbuild in the format ${format}, which copies no file`, async (t) => {
      const isSplit = format === 'esm';
      const options = { bundle: true, outdir: format, format, splitting: isSplit, logLevel: 'error' } as const;
      await build({ absWorkingDir: app.directory, entryPoints: ['main.js', 'worker.js'], ...options });
      cpSync(app.path(isSplit ? 'index.html' : 'html/index.html'), app.path(`${format}/index.html`));
      const url = await serve(t, [format, 'public']);
      if (isSplit) return await assertZkraftProves(t, url);
      // In this format, the page cannot compute the URL of its own worker.
      assert.deepEqual(await runProgram(t, url, ['program.NAME()']), [{ ...ONLY_ZKRAFT, originalCode: true }]);
    });
  }
});
