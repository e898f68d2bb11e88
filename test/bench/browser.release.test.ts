/** Runs `bench circuits --browser` and the timing page in Chromium. */
import assert from 'node:assert/strict';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { gzipSync } from 'node:zlib';
import type { Browser, Page } from 'playwright-core';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { benchCircuit } from '../support/bench-circuits.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { startService } from '../support/cli.ts';
import type { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { CIRCUIT_FLAGS, directory, pageFlags, paths, SECRET, writeCircuit } from './browser-circuit.ts';
import { assertAbove, benchReport, rowsOf, valuesOf } from './reports.ts';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const SLOW_FRAME = `const now = performance.now.bind(performance);
  performance.now = () => 1000 * now();
  await import('./frame.js?real');`;

describe('benchmarks in Chromium', { skip: skipWithoutBrowser }, () => {
  let sampleBytes = 0;
  let server: TestProcess;
  let browser: Browser;
  before(async () => {
    const sample = await benchCircuit('merkle-20');
    for (const file of [sample.zkey, sample.wasm, sample.input]) sampleBytes += statSync(file).size;
    [server, browser] = await Promise.all([
      startService('bench', ['page', ...pageFlags(sample)]),
      launchBrowser(),
      writeCircuit(),
    ]);
  });
  after(async () => {
    await browser.close();
    assert.equal(await server.stop('SIGINT'), 0);
  });

  async function openPage(rounds = 1): Promise<Page> {
    const page = await browser.newPage({ permissions: ['clipboard-read', 'clipboard-write'] });
    page.setDefaultTimeout(120_000);
    await page.goto(`${server.ready.url}`);
    await page.getByText('Options').click();
    await page.getByLabel('Rounds').fill(`${rounds}`);
    return page;
  }

  async function start(page: Page, { zkey = paths.zkey, wasm = paths.wasm, input = paths.input } = {}): Promise<void> {
    await page.getByLabel('Your own').check();
    await page.getByLabel('Proving key').setInputFiles(zkey);
    await page.getByLabel('Witness calculator').setInputFiles(wasm);
    await page.getByLabel('Input').setInputFiles(input);
    await page.getByRole('button', { name: 'Time the proofs' }).click();
  }

  function fileWith(contents: string | Uint8Array): string {
    writeFileSync(join(directory, 'other'), contents);
    return join(directory, 'other');
  }

  it('bench circuits times both provers, and counts the code that zkraft downloads', {
    skip: process.platform !== 'linux',
  }, async () => {
    const flags = ['--browser', 'chromium', '--runs', '1', '--measures', 'first,later', '--threads', '1'];
    const report = await benchReport('circuits', ...CIRCUIT_FLAGS, ...flags);
    for (const title of [/^first proof of circuit in Chromium$/, /^later proof/]) {
      const rows = rowsOf(report, title);
      assert.match(rows.map(({ name }) => name).join(), /^zkraft \S+ \((fma|int)2\),snarkjs 0\.7\.6$/);
      assert.deepEqual(valuesOf(rows, 'threads'), [1, 1]);
      assertAbove(rows, 'wall_ms', 0);
    }
    const [ours] = rowsOf(report, /^costs/);
    const { length } = gzipSync(readFileSync(join(PACKAGE_ROOT, 'dist/bundles/browser/prover.js')));
    assert.equal(ours?.figures.code_kb, Number((length / 1000).toPrecision(4)));
  });

  it('the page times its sample without any file, and shows the answer on the first screen of a phone', async () => {
    const page = await openPage();
    await page.setViewportSize({ width: 390, height: 844 });
    assert.match(
      await page.locator('form').innerText(),
      new RegExp(`Downloads ${(sampleBytes / 2 ** 20).toFixed(1)} MiB`),
    );
    const press = () => page.getByRole('button', { name: 'Time the proofs' }).click();
    await page.route('**/sample.zkey', (route) => route.fulfill({ status: 404 }));
    await press();
    await page.getByText('cannot load sample.zkey').waitFor();
    await page.unrouteAll();

    await press();
    await page.getByText('Finished. All proofs are valid.').waitFor();
    assert.match(
      await page.getByLabel('Report text').inputValue(),
      /^Circuit: the sample merkle-20, [\d,]{4,} constr/m,
    );
    assert.equal(await page.getByText('Warning').count(), 0);
    const box = await page
      .getByText(/^Once loaded, zkraft proves in .* snarkjs in a single run/)
      .first()
      .boundingBox();
    assert.ok(box && box.y >= 0 && box.y + box.height <= 844, JSON.stringify(box));
  });

  it('the page refuses bad files, can be cancelled, and then times the provers in turns, without uploading', async () => {
    const page = await openPage(2);
    const requests: string[] = [];
    page.on('request', (request) => requests.push(`${request.method()} ${request.url()}`));
    await start(page, { input: fileWith(`{"a": ${SECRET}x`) });
    await page.getByText('the input file is not valid JSON').waitFor();
    await start(page, { zkey: fileWith(readFileSync(paths.zkey).subarray(0, 900)) });
    await page.getByText('[zkey_invalid]').waitFor();

    // Without its script, the prover's frame waits.
    await page.route('**/zkraft/prover.js', () => {});
    await start(page);
    await page.getByText('Round 1, zkraft: proof 1').waitFor();
    await page.getByRole('button', { name: 'Cancel' }).click();
    await page.getByText('Cancelled.').waitFor();
    assert.equal(await page.locator('iframe').count(), 0);
    await page.unrouteAll();

    await page.evaluate(`globalThis.statuses = [];
      new MutationObserver(([{ target }]) => statuses.push(target.textContent))
        .observe(document.getElementById('status'), { childList: true });`);
    await start(page);
    await page.getByText('Finished. All proofs are valid.').waitFor();
    const statuses = await page.evaluate<string[]>('statuses');
    const turns = new Set(statuses.flatMap((text) => /^Round (\d, \w+)/.exec(text)?.[1] ?? []));
    assert.deepEqual([...turns], ['1, zkraft', '1, snarkjs', '2, snarkjs', '2, zkraft']);
    assert.match(statuses.join('\n'), /^Round 2.*about \d+ s left$/m);
    await until(() => page.workers().length === 0, 'the workers to end');
    const interval = String.raw`\([\d.,]+ to [\d.,]+\)`;
    const time = String.raw`[\d.]+ m?s ${interval}`;
    const ratio = String.raw`[\d.]+ ${interval} times as (fast|slow) as snarkjs( \(inconclusive\))?`;
    assert.match(
      await page.getByRole('row', { name: /^zkraft/ }).innerText(),
      new RegExp(String.raw`(${time}\s+${ratio}\s*){2}`),
    );
    await page.getByRole('button', { name: 'Copy the report' }).click();
    await page.getByText('Copied.').waitFor();
    const report = await page.evaluate<string>('navigator.clipboard.readText()');
    const lines = [
      `Once loaded, zkraft proves in ${time}. That is ${ratio}.(\nWarning: the samples vary.*)?`,
      String.raw`zkraft \d\S+ beside snarkjs 0\.7\.6, [\d-]+`,
      'Browser: Mozilla.*',
      String.raw`Cores: \d+`,
      String.raw`Circuit: 1 constraint, 3 wires, key of [\d.]+ KiB\.`,
      "Rounds: 2. In parentheses: .*Student's t.*95%.*",
      String.raw`zkraft \(\d+ threads?, (fma|int)2 kernel\): first proof ${time}, ${ratio}; later proofs ${time}, ${ratio}`,
      String.raw`snarkjs \(\d+ threads?\): first proof ${time}; later proofs ${time}`,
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

  it('the page gives no time and no further turn to a prover whose proof is invalid', async () => {
    const page = await openPage(2);
    const body = `import { createProver as create } from './prover.js?real';
      export async function createProver() {
        const prover = await create();
        return { prove: async (...args) => ({ ...(await prover.prove(...args)), publicSignals: ['1'] }) };
      }`;
    await page.route('**/zkraft/prover.js', (route) => route.fulfill({ body, contentType: 'text/javascript' }));
    await start(page);
    await page.getByText('Finished with errors.').waitFor();
    assert.match(await page.getByLabel('Report text').inputValue(), /zkraft: failed with proof_invalid\nsnarkjs \(/);
    assert.equal(await page.getByRole('alert').locator('p').count(), 1);
  });

  it('the page warns if the samples vary widely', async () => {
    const page = await openPage(2);
    // In the first frame only, every time appears a thousand times as long.
    await page.route('**/frame.js', (route) => route.fulfill({ body: SLOW_FRAME, contentType: 'text/javascript' }), {
      times: 1,
    });
    await start(page);
    await page.getByText('Finished. All proofs are valid.').waitFor();
    assert.match(await page.getByRole('region', { name: 'Results' }).innerText(), /^Warning: the samples vary widely/);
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
