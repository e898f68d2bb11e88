/** Runs the shaders from the timing page, on Chromium's software adapter. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { withB2Component } from '../support/altered-points.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { startService } from '../support/cli.ts';
import type { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { twistPointOutsideG2 } from '../support/twist-point.ts';
import { directory, pageFlags, paths, SECRET, writeCircuit } from './browser-circuit.ts';

const bundle = (path: string): string => readFileSync(join(PACKAGE_ROOT, 'dist/bundles', path), 'utf8');
const ROW = String.raw`^zkraft on WebGPU \(google swiftshader.*, a software adapter\): `;
const OTHER_ROWS = /^zkraft \(.*first proof.*\nsnarkjs \(.*first proof/m;

describe('WebGPU on the timing page', { skip: skipWithoutBrowser }, () => {
  let server: TestProcess;
  let browser: Browser;
  before(async () => {
    const flags = ['--enable-unsafe-webgpu', '--use-webgpu-adapter=swiftshader', '--disable-gpu-watchdog'];
    [server, browser] = await Promise.all([
      startService('bench', ['page', ...pageFlags()]),
      launchBrowser(flags),
      writeCircuit(),
    ]);
  });
  after(() => Promise.all([browser?.close(), server?.stop('SIGINT')]));

  /** Starts a run with the GPU. `fault` is code that runs first in the GPU's worker. */
  async function start(
    t: TestContext,
    { fault = '', zkey = paths.zkey, within = browser, hasFakeClock = false } = {},
  ): Promise<Page> {
    const page = await within.newPage();
    t.after(() => page.close());
    page.setDefaultTimeout(900_000);
    const body = `{${fault}}\n${bundle('timing/gpu-worker.js')}`;
    if (fault) await page.route('**/gpu-worker.js', (route) => route.fulfill({ body, contentType: 'text/javascript' }));
    if (hasFakeClock) await page.clock.install();
    await page.goto(`${server.ready.url}`);
    await page.getByLabel('Your own').check();
    await page.getByText('Options').click();
    await page.getByLabel('Rounds').fill('1');
    await page.getByLabel('Proving key').setInputFiles(zkey);
    await page.getByLabel('Witness calculator').setInputFiles(paths.wasm);
    await page.getByLabel('Input').setInputFiles(paths.input);
    await page.getByLabel('WebGPU').check();
    await page.getByRole('button', { name: 'Time the proofs' }).click();
    return page;
  }

  async function finish(page: Page) {
    await page.getByText(/^Finished/).waitFor();
    const report = await page.getByLabel('Report text').inputValue();
    assert.doesNotMatch(report, new RegExp(SECRET));
    return { report, errors: await page.getByRole('alert').innerText() };
  }

  it('only the worker of the timing page contains the shaders', () => {
    const files = [
      'timing/gpu-worker.js',
      'timing/page.js',
      'timing/frame.js',
      'browser/prover.js',
      'browser/prover-worker.js',
    ];
    assert.deepEqual(
      files.filter((file) => /@compute|requestAdapter/.test(bundle(file))),
      ['timing/gpu-worker.js'],
    );
  });

  it('a run can be cancelled, and the next one times proofs that snarkjs accepts, and names the adapter', async (t) => {
    // A fast machine would finish the run before the click, so the first run never gets its shaders.
    const fault = 'GPUDevice.prototype.createComputePipelineAsync = () => new Promise(() => {});';
    const page = await start(t, { fault });
    await page.getByText('compiling the shader').waitFor();
    await page.getByRole('button', { name: 'Cancel' }).click();
    await page.getByText('Cancelled.').waitFor();
    await until(() => page.workers().length === 0, 'the worker to end');

    await page.unrouteAll();
    await page.getByRole('button', { name: 'Time the proofs' }).click();
    const { report, errors } = await finish(page);
    assert.equal(errors, '');
    assert.match(report, new RegExp(`${ROW}first proof [\\d.]+ .*; later proofs`, 'm'));
    assert.match(await page.getByRole('row', { name: 'WebGPU' }).innerText(), /a software adapter/);
    const screenshots = process.env.ZKRAFT_SCREENSHOTS;
    await page.setViewportSize({ width: 375, height: 740 });
    if (screenshots) await page.screenshot({ path: join(screenshots, 'timing-gpu-phone.png'), fullPage: true });
  });

  it('a wrong result gives no time', async (t) => {
    // The witness is the only buffer of three values that starts with 1.
    const fault = `const { writeBuffer } = GPUQueue.prototype;
      GPUQueue.prototype.writeBuffer = function (buffer, at, bytes) {
        writeBuffer.call(this, buffer, at, bytes.length === 96 && bytes[0] === 1 ? bytes.with(64, bytes[64] ^ 1) : bytes);
      };`;
    const { report, errors } = await finish(await start(t, { fault }));
    assert.match(errors, /^zkraft on WebGPU: the proof from the GPU is invalid/);
    assert.match(report, new RegExp(`${ROW}failed with self_check_failed$`, 'm'));
    assert.match(report, OTHER_ROWS);
  });

  it('the report says that the device was lost', async (t) => {
    const fault = `const { createComputePipelineAsync: create } = GPUDevice.prototype;
      GPUDevice.prototype.createComputePipelineAsync = function (options) {
        return create.call(this, options).finally(() => this.destroy());
      };`;
    const { report } = await finish(await start(t, { fault }));
    assert.match(report, new RegExp(`${ROW}failed with prover_crashed: the GPU was lost`, 'm'));
    assert.match(report, OTHER_ROWS);
  });

  for (const [kind, body] of Object.entries({ waits: 'return new Promise(() => {});', blocks: 'for (;;);' })) {
    it(`the report names the shader of a compilation that ${kind} for ever`, async (t) => {
      const fault = `GPUDevice.prototype.createComputePipelineAsync = () => { ${body} };`;
      const page = await start(t, { fault, hasFakeClock: true });
      await page.getByText('compiling the shader test-fr').waitFor();
      await page.clock.fastForward(300_000);
      const { report, errors } = await finish(page);
      assert.match(report, new RegExp(`${ROW}failed .* did not compile the shader test-fr within 300 s$`, 'm'));
      assert.match(errors, /the GPU \(google swiftshader.*run without WebGPU/);
      assert.match(report, OTHER_ROWS);
    });
  }

  it('reports a key with a point outside G2 as refused, and not as a fault of the GPU', async (t) => {
    const bytes = withB2Component(readFileSync(paths.zkey), 0, twistPointOutsideG2());
    const zkey = join(directory, 'damaged.zkey');
    writeFileSync(zkey, bytes);
    assert.match((await finish(await start(t, { zkey }))).report, new RegExp(`${ROW}failed with key_refused$`, 'm'));
  });

  it('without an adapter, the page says so and times the other provers', async (t) => {
    const within = await launchBrowser();
    try {
      const { report, errors } = await finish(await start(t, { within }));
      assert.match(errors, /^zkraft on WebGPU: no GPU was found; use a current browser/);
      assert.match(report, OTHER_ROWS);
    } finally {
      await within.close();
    }
  });

  it('without WebGPU, the choice is disabled', async (t) => {
    const page = await browser.newPage();
    t.after(() => page.close());
    await page.addInitScript('delete Navigator.prototype.gpu');
    await page.goto(`${server.ready.url}`);
    assert.ok(await page.getByLabel('needs a browser with WebGPU').isDisabled());
  });
});
