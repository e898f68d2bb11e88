/** Tests `zkraft/snarkjs` in Chromium. test/package/bundlers.release.test.ts tests the tarball with other bundlers. */
import assert from 'node:assert/strict';
import { cpSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import { type BuildOptions, build } from 'esbuild';
import type { Browser } from 'playwright-core';
import { type Groth16Proof, PACKAGE_ROOT } from '../../src/common/index.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { writeR1cs } from '../support/chain-circuit.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { circom1Circuit } from '../support/circom1.ts';
import { ONLY_ZKRAFT, openPage, STRICT_POLICY } from '../support/pages.ts';
import { until } from '../support/polling.ts';
import {
  BLS12_381_R,
  closeSnarkjs,
  inMemory,
  loadSnarkjs,
  smallPtau,
  snarkjsVerify,
} from '../support/snarkjs-oracle.ts';
import { startHost } from '../support/static-host.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { writeWtns } from '../support/wtns.ts';

const { zkey, wasm, wtns, verificationKey, uncontributedZkey } = await areaCircuit();
const site = temporaryDirectory('drop-in-browser');
const write = (name: string, contents: string | Uint8Array): void => writeFileSync(join(site, name), contents);

/** What the programs of the tests can use. `fails` resolves to the code and message of a rejection. */
const PRELUDE = `import snarkjs from 'zkraft/snarkjs';
  Object.assign(globalThis, snarkjs, {
    key: ${JSON.stringify(verificationKey)},
    area: (input = { w: 6, h: 7 }, zkey = 'area.zkey', logger) => snarkjs.groth16.fullProve(input, 'area.wasm', zkey, logger),
    bytes: async (url) => new Uint8Array(await (await fetch(url)).arrayBuffer()),
    fails: (call) => call.then(() => 'resolved', ({ code, message }) => code + ': ' + message),
  });`;

function bundle(name: string, program: string, options: BuildOptions) {
  const stdin = { contents: PRELUDE + program, resolveDir: PACKAGE_ROOT };
  return build({ stdin, bundle: true, outdir: site, entryNames: name, logLevel: 'error', ...options });
}

describe('zkraft/snarkjs in a browser', { skip: skipWithoutBrowser }, () => {
  let browser: Browser;

  before(async () => {
    for (const [type, bytes] of Object.entries({ zkey, wasm, wtns })) write(`area.${type}`, bytes);
    write('uncontributed.zkey', uncontributedZkey);
    // esbuild does not copy the workers' file, so under a strict policy the prover starts only if ZKRAFT_ASSETS_URL is set.
    cpSync(join(PACKAGE_ROOT, 'dist/bundles/browser'), join(site, 'assets'), { recursive: true });
    write('index.html', '<a id="ZKRAFT_ASSETS_URL" href="/assets/"></a><script type="module" src="main.js"></script>');
    await bundle('main', '', { format: 'esm', splitting: true });
    browser = await launchBrowser();
  });
  after(() => Promise.all([browser?.close(), closeSnarkjs()]));

  /** Opens the page. `run` runs the body of an async function in it. */
  async function open(t: TestContext, { hasAssets = true, policy = STRICT_POLICY } = {}) {
    const host = await startHost({ directories: [site], policy });
    t.after(host.close);
    const visit = await openPage(t, browser, host.url);
    if (hasAssets) await visit.page.evaluate("globalThis.ZKRAFT_ASSETS_URL = '/assets/'");
    return { ...visit, host, run: <T>(body: string) => visit.page.evaluate<T>(`(async () => { ${body} })()`) };
  }

  it("proves and verifies by the rules of Node's drop-in, without the original", async (t) => {
    const { page, run, usage, warnings } = await open(t);
    assert.deepEqual(await usage(), { ...ONLY_ZKRAFT, ownWorkers: false });

    const results = await run<{ proof: Groth16Proof; publicSignals: string[] }[]>(`
      const [key, witness, input] = [await bytes('area.zkey'), await bytes('area.wtns'), { w: 2, h: 7 }];
      const proofs = [area(input, { type: 'mem', data: key }), groth16.prove({ type: 'bigMem', data: [key] }, witness)];
      input.w = 3;
      witness.fill(0);
      return Promise.all([...proofs, area(input, { type: 'file', fileName: 'area.zkey' })]);`);
    for (const [i, { proof, ...rest }] of results.entries()) {
      assert.deepEqual(rest, { publicSignals: [['14', '42', '21'][i]] });
      assert.equal(await snarkjsVerify(verificationKey, rest.publicSignals, proof), true);
    }

    const log = await run<string[]>(`
      const log = [];
      const logger = Object.fromEntries(['debug', 'info', 'error'].map((level) => [level, (line) => log.push(line)]));
      const { proof } = await area(undefined, undefined, logger);
      for (const signals of [['42'], ['43'], []]) log.push(await groth16.verify(key, signals, proof, logger));
      log.push(await fails(area({ w: 6 })), await fails(area(undefined, 'missing.zkey')));
      log.push(await fails(area(undefined, 'area.wasm')), await fails(area(undefined, 'uncontributed.zkey')));
      return log;`);
    assert.match(
      log.join('|'),
      /Starting the prove stage\|OK!\|true\|Invalid proof\|false\|Invalid proof\n.*\|false\|invalid_input: Not all inputs have been set.*\|file_not_found: .*\|zkey_invalid: area.wasm: Invalid File format.*\|key_refused: /s,
    );
    assert.deepEqual(warnings, []);

    await run(`${/set (globalThis.*) for/.exec(log.at(-1) as string)?.[1]};
      for (const i of [1, 2]) await area(undefined, 'uncontributed.zkey');`);
    assert.match(warnings.join('\n'), /^\[ZKRAFT_INSECURE_KEY\].*$/);

    // `terminate` lets an earlier proof finish, and a later proof starts the workers again.
    const finished =
      'await area(); const proof = area(); await curve_bn128.terminate(); return (await proof).publicSignals;';
    for (const _ of [1, 2]) {
      assert.deepEqual(await run(finished), ['42']);
      await until(() => page.workers().length === 0);
    }
    assert.deepEqual(await usage(), ONLY_ZKRAFT);
  });

  it('a page that has loaded proves offline, without a setting and without another request', async (t) => {
    const { page, host, run, usage, warnings } = await open(t, { policy: '', hasAssets: false });
    await run("globalThis.files = [await bytes('area.wasm'), await bytes('area.zkey')];");
    assert.deepEqual([page.workers(), host.paths.filter((path) => /worker/.test(path))], [[], []]);
    await page.context().setOffline(true);
    const prove = 'return (await groth16.fullProve({ w: 6, h: 7 }, ...files)).publicSignals;';
    assert.deepEqual([await run(prove), await run(`await curve_bn128.terminate(); ${prove}`)], [['42'], ['42']]);
    assert.deepEqual([await usage(), warnings], [ONLY_ZKRAFT, []]);
  });

  it("under a strict policy, the import downloads the workers' file, so that the page can prove offline", async (t) => {
    await bundle('early', "globalThis.ZKRAFT_ASSETS_URL = '/assets/';", { format: 'esm', splitting: true });
    write('early.html', '<script type="module" src="early.js"></script>');
    const { page, host, run, usage } = await open(t);
    host.intercept = (_, response) => void response.setHeader('cache-control', 'max-age=600');
    const downloaded = page.waitForResponse('**/assets/prover-worker.js');
    await page.goto(`${host.url}/early.html`);
    await (await downloaded).finished();
    await run("globalThis.files = [await bytes('area.wasm'), await bytes('area.zkey')];");
    assert.deepEqual(await usage(), { ...ONLY_ZKRAFT, ownWorkers: false });
    host.close();
    assert.deepEqual(await run('return (await groth16.fullProve({ w: 6, h: 7 }, ...files)).publicSignals;'), ['42']);
    assert.deepEqual(await usage(), ONLY_ZKRAFT);
  });

  it("downloads the circuit with the application's fetch", async (t) => {
    const { host, run, usage } = await open(t, { policy: '' });
    host.intercept = (_, response) => response.req.headers.authorization !== 'key' && response.writeHead(401).end();
    const signals = await run(`const plain = fetch;
      globalThis.fetch = (url, options) => plain(url, { ...options, headers: { authorization: 'key' } });
      return (await area()).publicSignals;`);
    assert.deepEqual([signals, await usage()], [['42'], ONLY_ZKRAFT]);
  });

  for (const [policy, remedy] of [
    [STRICT_POLICY, /"script-src 'self' 'wasm-unsafe-eval'" forbids.*ZKRAFT_ASSETS_URL/],
    ["worker-src 'none'", /"worker-src 'none'" forbids/],
  ] as const) {
    it(`warns once and uses the original while its prover cannot start, under the policy "${policy}"`, async (t) => {
      // The element whose ID is ZKRAFT_ASSETS_URL must not count as the setting.
      const { run, usage, warnings } = await open(t, { policy, hasAssets: policy !== STRICT_POLICY });
      const verdicts = await run(`
        const [{ proof }] = await Promise.all([area({ w: 0, h: 7 }), area()]);
        return [await groth16.verify(key, ['0'], proof), await groth16.verify(key, [], proof)];`);
      assert.deepEqual(verdicts, [true, false]);
      assert.match(warnings.join('\n'), /^\[ZKRAFT_FALLBACK\].*$/);
      assert.match(warnings.join(), remedy);
      assert.deepEqual(await usage(), { ownWorkers: false, originalCode: true });
    });
  }

  it('waiting calls share a failed start, and a later call starts the prover again', async (t) => {
    const { host, run, usage } = await open(t);
    // Each failed start asks the host why the file did not load.
    const attempts = () => host.requests.filter((line) => line.startsWith('HEAD')).length;
    host.files['/assets/prover-worker.js'] = (response) => response.writeHead(503).end();
    await run('await Promise.all([area(), area(), area()]);');
    assert.deepEqual([attempts(), (await usage()).ownWorkers], [1, false]);
    host.files['/assets/prover-worker.js'] = undefined;
    assert.match(await run('return fails(area({ w: 6 }));'), /^invalid_input/);
  });

  for (const policy of [STRICT_POLICY, '']) {
    it(`forwards circom 1, BLS12-381 and other functions, under the policy "${policy}"`, async (t) => {
      const old = await circom1Circuit();
      const [x, blsKey, blsWtns] = [[[2, 1n]] as const, inMemory(), writeWtns([1n, 36n, 6n])];
      const sizes = { wires: 3, outputs: 1, publicInputs: 0, privateInputs: 1 };
      const r1cs = writeR1cs({ ...sizes, prime: BLS12_381_R, rows: [[x, x, [[1, 1n]]]] });
      await (await loadSnarkjs()).zKey.newZKey(inMemory(r1cs), inMemory(await smallPtau(2, 'bls12381')), blsKey);
      // The modulus is at offset 28.
      blsWtns.set(Buffer.from(BLS12_381_R.toString(16), 'hex').reverse(), 28);
      const files = { 'old.wasm': old.wasm, 'old.zkey': old.zkey, 'bls.zkey': blsKey.data, 'bls.wtns': blsWtns };
      for (const [name, bytes] of Object.entries(files)) write(name, bytes as Uint8Array);

      const { page, run, warnings } = await open(t, { policy });
      const results = await run(`
        const [input, witness] = [{ w: 6, h: 7 }, { type: 'mem' }];
        const calculated = wtns.calculate(input, 'area.wasm', witness, { memorySize: 1 });
        input.w = 1;
        await calculated;
        // This is the original's only synchronous function.
        await r1cs.print({ constraints: [] }, {});
        const old = await groth16.fullProve({ a: 1, b: 2 }, 'old.wasm', 'old.zkey', null, { memorySize: 2000 });
        const bls = await groth16.prove('bls.zkey', 'bls.wtns');
        const results = [(await groth16.prove('area.zkey', witness)).publicSignals, old.publicSignals, bls.proof.curve];
        results.push(await groth16.verify(await zKey.exportVerificationKey('bls.zkey'), ['36'], bls.proof));
        results.push((await zKey.exportVerificationKey('area.zkey')).nPublic);
        await Promise.all([curve_bn128.terminate(), curve_bls12381.terminate()]);
        return results;`);
      assert.deepEqual(results, [['42'], ['7776', '1'], 'bls12381', true, 1]);
      assert.deepEqual(warnings, []);
      await until(() => page.workers().length === 0);
    });
  }

  /** Proves twice in a service worker. Returns the results, and then the warnings. */
  async function proveInServiceWorker(t: TestContext, options: BuildOptions): Promise<string> {
    const program = `const warnings = [];
      console.warn = (message) => warnings.push(message);
      const prove = () => area().then(({ proof }) => groth16.verify(key, ['42'], proof), ({ code, message }) => code + ': ' + message);
      onmessage = async ({ ports }) => ports[0].postMessage([await prove(), await prove(), ...warnings].join('\\n'));`;
    await bundle('service-worker', program, options);
    return await (await open(t)).run(`
      await navigator.serviceWorker.register('service-worker.js', { type: '${options.splitting ? 'module' : 'classic'}' });
      const { port1, port2 } = new MessageChannel();
      (await navigator.serviceWorker.ready).active.postMessage(0, [port2]);
      return new Promise((resolve) => { port1.onmessage = ({ data }) => resolve(data); });`);
  }

  it('warns once and uses the original in a service worker that is a single file', async (t) => {
    assert.match(await proveInServiceWorker(t, { format: 'iife' }), /^true\ntrue\n\[ZKRAFT_FALLBACK\].*$/);
  });

  it('rejects with a remedy in a service worker that would have to import the original', async (t) => {
    assert.match(
      await proveInServiceWorker(t, { format: 'esm', splitting: true }),
      /^(backend_unavailable: .*as a single file.*\n){2}\[ZKRAFT_FALLBACK\].*$/,
    );
  });
});
