/** Runs `bench circuits --browser` and the timing page in Chromium. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { gzipSync } from 'node:zlib';
import type { Browser, Page } from 'playwright-core';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { startService } from '../support/cli.ts';
import type { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { CIRCUIT_FLAGS, directory, paths, SECRET, writeCircuit } from './browser-circuit.ts';
import { assertAbove, benchReport, rowsOf, valuesOf } from './reports.ts';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

describe('benchmarks in Chromium', { skip: skipWithoutBrowser }, () => {
  let server: TestProcess;
  let browser: Browser;
  before(async () => {
    [server, browser] = await Promise.all([startService('bench', ['page']), launchBrowser(), writeCircuit()]);
  });
  after(async () => {
    await browser.close();
    assert.equal(await server.stop('SIGINT'), 0);
  });

  async function openPage(): Promise<Page> {
    const page = await browser.newPage({ permissions: ['clipboard-read', 'clipboard-write'] });
    page.setDefaultTimeout(120_000);
    await page.goto(`${server.ready.url}`);
    return page;
  }

  async function start(page: Page, { zkey = paths.zkey, wasm = paths.wasm, input = paths.input } = {}): Promise<void> {
    await page.getByLabel('Proving key').setInputFiles(zkey);
    await page.getByLabel('Witness calculator').setInputFiles(wasm);
    await page.getByLabel('Input').setInputFiles(input);
    await page.getByRole('button', { name: 'Time the proofs' }).click();
  }

  function fileWith(contents: string | Uint8Array): string {
    writeFileSync(join(directory, 'other'), contents);
    return join(directory, 'other');
  }

  it('bench circuits times both provers, and counts the code of one kernel', {
    skip: process.platform !== 'linux',
  }, async () => {
    const flags = ['--browser', 'chromium', '--runs', '1', '--measures', 'first,later', '--threads', '1'];
    const report = await benchReport('circuits', ...CIRCUIT_FLAGS, ...flags);
    for (const title of [/^first proof of circuit in Chromium \d/, /^later proof/]) {
      const rows = rowsOf(report, title);
      assert.match(rows.map(({ name }) => name).join(), /^zkraft \S+ \((fma|int)2\),snarkjs 0\.7\.6$/);
      assert.deepEqual(valuesOf(rows, 'threads'), [1, 1]);
      assertAbove(rows, 'wall_ms', 0);
    }
    const [ours] = rowsOf(report, /^costs/);
    const files = ['prover.js', 'prover-worker.js', `${/\((\w+)\)/.exec(ours?.name ?? '')?.[1]}.wasm`];
    const sizes = files.map((file) => gzipSync(readFileSync(join(PACKAGE_ROOT, 'dist/bundles/browser', file))).length);
    assert.equal(ours?.figures.code_kb, Number((sizes.reduce((sum, size) => sum + size) / 1000).toPrecision(4)));
  });

  it('the page refuses bad files, can be cancelled, and then gives both times and a report, without uploading', async () => {
    const page = await openPage();
    const requests: string[] = [];
    page.on('request', (request) => requests.push(`${request.method()} ${request.url()}`));
    await start(page, { input: fileWith(`{"a": ${SECRET}x`) });
    await page.getByText('the input file is not valid JSON').waitFor();
    await start(page, { zkey: fileWith(readFileSync(paths.zkey).subarray(0, 900)) });
    await page.getByText('[zkey_invalid]').waitFor();

    // Without its kernel, the prover waits with a running worker.
    await page.route('**/*2.wasm', () => {});
    await start(page);
    await page.getByText('zkraft: proof 1 of 5').waitFor();
    await page.getByRole('button', { name: 'Cancel' }).click();
    await page.getByText('Cancelled.').waitFor();
    assert.equal(await page.locator('iframe').count(), 0);
    await page.unrouteAll();

    await start(page);
    await page.getByText('Finished. All proofs are valid.').waitFor();
    await until(() => page.workers().length === 0, 'the workers to end');
    assert.match(
      await page.getByRole('row', { name: 'zkraft' }).innerText(),
      /(\d m?s\s+(About the same|[\d.]+ times as \w+)\s*[\d.]*){2}/,
    );
    await page.getByRole('button', { name: 'Copy the report' }).click();
    await page.getByText('Copied.').waitFor();
    const report = await page.evaluate<string>('navigator.clipboard.readText()');
    const times = String.raw`first proof [\d.]+ m?s, later proofs [\d.]+ m?s \(median of 4\)`;
    const lines = [
      String.raw`zkraft \d\S+ beside snarkjs 0\.7\.6, [\d-]+`,
      'Browser: Mozilla.*',
      String.raw`Cores: \d+`,
      String.raw`Circuit: 1 constraint, 3 wires, key of [\d.]+ KiB`,
      String.raw`zkraft \(\d+ threads?, (fma|int)2 kernel\): ${times}`,
      String.raw`snarkjs \(\d+ threads?\): ${times}`,
    ];
    assert.match(report, new RegExp(`^${lines.join('\n')}$`));
    const isOwnFile = (line: string) => new RegExp(`^GET (blob:|data:|${server.ready.url}[\\w/.-]+$)`).test(line);
    assert.deepEqual(
      requests.filter((line) => !isOwnFile(line)),
      [],
    );

    await page.evaluate(AXE);
    for (const [width, colorScheme] of [
      [1200, 'light'],
      [360, 'dark'],
    ] as const) {
      await page.setViewportSize({ width, height: 800 });
      await page.emulateMedia({ colorScheme });
      const found = await page.evaluate(`axe.run().then(({ violations }) => violations.map(({ id }) => id))`);
      assert.deepEqual([found, await page.evaluate('document.documentElement.scrollWidth')], [[], width]);
    }
  });

  it("the page shows each prover's error, and never the input", async () => {
    const page = await openPage();
    await start(page, { input: fileWith(`{"a": "${SECRET}x"}`) });
    await page.getByText('Finished with errors.').waitFor();
    const report = await page.getByLabel('Report text').inputValue();
    assert.match(report, /zkraft: failed with invalid_input\nsnarkjs: failed with bench_failed$/);
    assert.doesNotMatch(await page.locator('main').innerText(), new RegExp(SECRET));
  });

  it('the page gives no time for a prover whose proof is invalid', async () => {
    const page = await openPage();
    const body = `import { createProver as create } from './prover.js?real';
      export async function createProver() {
        const prover = await create();
        return { prove: async (...args) => ({ ...(await prover.prove(...args)), publicSignals: ['1'] }) };
      }`;
    await page.route('**/zkraft/prover.js', (route) => route.fulfill({ body, contentType: 'text/javascript' }));
    await start(page);
    await page.getByText('Finished with errors.').waitFor();
    assert.match(await page.getByLabel('Report text').inputValue(), /zkraft: failed with proof_invalid\nsnarkjs \(/);
  });

  it('under a policy that blocks the workers of snarkjs, the page says so and times zkraft', async () => {
    const page = await openPage();
    await page.route('**/frame.html', async (route) => {
      const headers = {
        'content-type': 'text/html',
        'content-security-policy': "script-src 'self' 'wasm-unsafe-eval'",
      };
      await route.fulfill({ response: await route.fetch(), headers });
    });
    await start(page);
    await page.getByText('Finished with errors.').waitFor();
    assert.match(await page.getByRole('alert').innerText(), /^snarkjs: the host's content security policy/);
    assert.match(await page.getByLabel('Report text').inputValue(), /^zkraft \(.*first proof/m);
  });
});
