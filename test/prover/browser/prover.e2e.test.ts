/** Runs the built `zkraft/prover/browser` in Chromium, without a bundler. snarkjs verifies the proofs. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import { poseidon2 } from 'poseidon-lite';
import type { BlockPath } from '../../../src/client/index.ts';
import { blockFile, formatHead, headFile } from '../../../src/client/tree-blocks/format.ts';
import { PACKAGE_ROOT, packElements, sha256Hex } from '../../../src/common/index.ts';
import { G1, G2 } from '../../../src/prover/bn254/index.ts';
import type * as Library from '../../../src/prover/browser/index.ts';
import type { BrowserProverOptions, ProofClaim } from '../../../src/prover/browser/index.ts';
import {
  encodeWtns,
  g1ToMontgomery,
  g2ToMontgomery,
  parseZkey,
  type VerificationKey,
  writeZkey,
  type Zkey,
} from '../../../src/prover/formats/index.ts';
import { circuitFromFiles, createProver, singlePartySetup } from '../../../src/prover/internal.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { withDamagedB1 } from '../../support/altered-points.ts';
import { launchBrowser, skipWithoutBrowser } from '../../support/chromium.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { withoutFolded } from '../../support/folded-points.ts';
import { BENIGN_INPUT, hostileCircuit, TRIGGER_INPUT } from '../../support/hostile-calculators.ts';
import { until } from '../../support/polling.ts';
import { scaled } from '../../support/scale.ts';
import { closeSnarkjs, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import type { Resource } from '../../support/static-host.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';
import { builtFile, type Failure, openSite, serveSite } from './site.ts';

// The globals of the page. `failureOf` returns the error of a call as plain data, or the code `none`.
declare const zkraft: typeof Library;
declare const prover: Library.BrowserProver;
declare function failureOf(call: Promise<unknown>): Promise<Failure>;
declare function bytesAt(url: string): Promise<Uint8Array>;

const SOURCE = `pragma circom 2.1.6;
template Main() { signal input a; signal input b; signal output out; signal y[200];
  assert(b != 0); y[0] <== a * b; for (var i = 1; i < 200; i++) { y[i] <== (y[i-1] + i) * (y[i-1] + a); } out <== y[199]; }
component main {public [b]} = Main();`;
const SECRET = 0x1234_5678_9abc_def0_1122_3344_5566_7788_99aa_bbcc_ddee_ff01_0203_0405_0607_0809n;
const INPUT = { a: `${SECRET}`, b: '7' };
const CIRCUIT = { zkey: 'circuit.zkey', wasm: 'circuit.wasm' };
const WORKER = '/zkraft/prover-worker.js';

describe('zkraft/prover/browser', { skip: skipWithoutBrowser }, () => {
  let browser: Browser;
  let files: { r1cs: Uint8Array; wasm: Uint8Array; folded: Uint8Array; zkey: Uint8Array };
  let key: VerificationKey;

  before(async () => {
    const { r1cs, wasm } = await cachedCompile({ text: SOURCE });
    const setup = await cachedSetup(r1cs);
    files = { r1cs, wasm, folded: setup.zkey, zkey: withoutFolded(setup.zkey) };
    key = setup.verificationKey;
    browser = await launchBrowser();
  });
  after(async () => {
    await browser?.close();
    await closeSnarkjs();
  });

  /** Opens a page. Unless `options` is null, creates its prover. */
  async function open(
    t: TestContext,
    more: Record<string, Resource> = {},
    options: BrowserProverOptions | null = {},
    policy?: string,
  ) {
    const site = await serveSite({ '/circuit.zkey': files.zkey, '/circuit.wasm': files.wasm, ...more }, policy);
    const page = await openSite(browser, site.url);
    const uncaught: string[] = [];
    page.on('pageerror', (error) => uncaught.push(error.message));
    t.after(async () => {
      await page.close();
      site.close();
      assert.deepEqual(uncaught, []);
    });
    if (options) await start(page, { threads: 2, ...options });
    return { site, page };
  }

  const start = (page: Page, options: BrowserProverOptions) =>
    page.evaluate(
      async (given) => void Object.assign(globalThis, { prover: await zkraft.createProver(given) }),
      options,
    );
  const prove = (page: Page, circuit = CIRCUIT, input: Record<string, string> = INPUT) =>
    page.evaluate(([c, i]) => prover.prove(c, i), [circuit, input] as const);
  const fail = (page: Page, circuit: object, input: Record<string, string> = INPUT) =>
    page.evaluate(([c, i]) => failureOf(prover.prove({ zkey: 'circuit.zkey', wasm: 'circuit.wasm', ...c }, i)), [
      circuit,
      input,
    ] as const);
  /** Proves, and returns the proof with the phases that the call reported. */
  const phasesOf = (page: Page, circuit = CIRCUIT) =>
    page.evaluate(
      async ([c, i]) => {
        const phases = new Set<string>();
        const claim = await prover.prove(c, i, { onProgress: (phase) => phases.add(phase) });
        return { claim, phases: [...phases].join() };
      },
      [circuit, INPUT] as const,
    );

  async function assertValid({ proof, publicSignals }: ProofClaim, verificationKey = key): Promise<void> {
    assert.equal(await snarkjsVerify(verificationKey, publicSignals, proof), true);
  }

  function assertFailure(failure: Failure, code: string, message: RegExp): void {
    assert.equal(failure.code, code, failure.message);
    assert.match(failure.message, message);
    assert.ok(failure.remedy, `${failure.message} has no remedy`);
    assert.doesNotMatch(failure.message, new RegExp(`${SECRET}|zkp\\.|NODE_OPTIONS`));
  }

  const changed = (change: (zkey: Zkey) => Partial<Zkey> | undefined, from = files.zkey): Uint8Array => {
    const zkey = parseZkey(from.slice(), { level: 'header' });
    return writeZkey({ ...zkey, ...change(zkey) });
  };

  it('importing starts nothing, and with its circuit in memory a page makes no other request', async (t) => {
    const wrong = changed(({ sections }) => void sections.c.set(g1ToMontgomery([G1.generator]), 64 * 5));
    const { site, page } = await open(t, { '/wrong.zkey': wrong }, null, '');
    assert.deepEqual([site.paths, page.workers()], [['/index.html', '/page.js', '/zkraft/prover.js'], []]);
    await page.evaluate(
      "Promise.all(['circuit.zkey', 'circuit.wasm', 'wrong.zkey'].map(bytesAt)).then((files) => void (globalThis.files = files))",
    );
    const { length } = site.paths;
    site.intercept = (_, response) => response.destroy();
    await start(page, {});
    const { codes, claim } = await page.evaluate(async (input) => {
      const [zkey, wasm, wrong] = Reflect.get(globalThis, 'files');
      const cancel = new AbortController();
      const onProgress = (phase: string) => phase === 'prove' && cancel.abort();
      // A cancellation and an invalid proof each make the prover start new workers, which must need no request either.
      const failures = [
        await failureOf(prover.prove({ zkey, wasm }, input, { signal: cancel.signal, onProgress })),
        await failureOf(prover.prove({ zkey: wrong, wasm }, input)),
      ];
      return { codes: failures.map(({ code }) => code), claim: await prover.prove({ zkey, wasm }, input) };
    }, INPUT);
    await assertValid(claim);
    assert.deepEqual([codes, site.paths.slice(length)], [['prover_aborted', 'self_check_failed'], []]);
  });

  it('proves under the policies under which snarkjs does, without its file', async (t) => {
    const { site, page } = await open(t, { [WORKER]: () => {} }, null, '');
    const policies = [
      { 'cross-origin-embedder-policy': 'require-corp' },
      { 'content-security-policy': "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; worker-src blob:" },
      { 'content-security-policy': "script-src 'nonce-a' 'strict-dynamic' 'wasm-unsafe-eval'" },
      { 'content-security-policy': 'sandbox allow-scripts' },
    ];
    for (const headers of policies) {
      site.files['/index.html'] = (response) =>
        response.writeHead(200, headers).end('<script type="module" nonce="a" src="page.js"></script>');
      await page.reload();
      await start(page, { threads: 1 });
      const claim = await page.evaluate(
        ([zkey, wasm, input]) => prover.prove({ zkey: Uint8Array.from(zkey), wasm: Uint8Array.from(wasm) }, input),
        [files.zkey, files.wasm, INPUT].map((each) => (each instanceof Uint8Array ? new Uint8Array(each) : each)) as [
          Uint8Array,
          Uint8Array,
          typeof INPUT,
        ],
      );
      await assertValid(claim);
    }
  });

  it('where blob: workers are forbidden, all workers start at once, and a restart needs only the HTTP cache', async (t) => {
    const { site, page } = await open(t, {}, null);
    await page.evaluate("void Object.defineProperty(navigator, 'hardwareConcurrency', { value: 5 })");
    await start(page, {});
    // A small key has only four shards.
    await until(() => page.workers().length === 6, 'the workers of a large key');
    await page.evaluate('prover.close()');
    await start(page, { threads: 1 });
    const restart = async () => {
      await page.evaluate((circuit) => {
        const cancel = new AbortController();
        const onProgress = (phase: string) => phase === 'load' && cancel.abort();
        return failureOf(prover.warm(circuit, { signal: cancel.signal, onProgress }));
      }, CIRCUIT);
      return await fail(page, {});
    };
    site.files[WORKER] = (response) => response.destroy();
    assertFailure(await restart(), 'backend_unavailable', /prover-worker\.js cannot be downloaded.*cache/);
    site.files[WORKER] = (response) =>
      response.setHeader('cache-control', 'max-age=600').end(builtFile('prover-worker.js'));
    await page.evaluate('prover.close()');
    await start(page, { threads: 1 });
    site.files[WORKER] = (response) => response.destroy();
    assert.equal((await restart()).code, 'none');
  });

  it("downloads with the application's fetch, which receives each URL as it was given", async (t) => {
    const wtns = encodeWtns(new WitnessCalculator(files.wasm).run(INPUT));
    const { site, page } = await open(t, { '/witness.wtns': wtns });
    site.intercept = (_, response) => response.req.headers.authorization !== 'key' && response.writeHead(401).end();
    const { urls, claims, kept, codes } = await page.evaluate(
      async ([circuit, input]) => {
        const [plain, urls] = [fetch, [] as unknown[]];
        const download = (url: string) => plain(url, { headers: { authorization: 'key' } });
        const own = new Uint8Array(await (await download('witness.wtns')).arrayBuffer());
        const stream = new ReadableStream({ start: (queue) => [queue.enqueue(own), queue.close()] });
        const responses: Record<string, unknown> = {
          'app:witness': new Response(stream),
          'app:bytes': { arrayBuffer: async () => own.slice().buffer },
          silent: new Promise(() => {}),
        };
        Object.assign(globalThis, {
          fetch: async (url: string) => (urls.push(url) && responses[url]) || download(url),
        });
        const claims = [await prover.prove(circuit, input), await prover.proveWitness(circuit, 'app:witness')];
        const aborted = await failureOf(prover.warm({ zkey: 'silent' }, { signal: AbortSignal.timeout(50) }));
        for (const url of ['witness.wtns', 'app:bytes']) claims.push(await prover.proveWitness(circuit, url));
        const wrong = await failureOf(prover.proveWitness(circuit, own.slice().fill(1, -32, -31)));
        return { urls: [...new Set(urls)], claims, kept: own.length, codes: [aborted.code, wrong.code] };
      },
      [CIRCUIT, INPUT] as const,
    );
    for (const claim of claims) await assertValid(claim);
    assert.deepEqual(urls, ['circuit.zkey', 'circuit.wasm', 'app:witness', 'silent', 'witness.wtns', 'app:bytes']);
    assert.deepEqual([kept, codes], [wtns.length, ['prover_aborted', 'wtns_invalid']]);
  });

  it("a cancellation aborts a request of the application's fetch, but the failure of the other download does not", async (t) => {
    const { page } = await open(t, { '/silent': () => {} });
    const aborted = await page.evaluate(async () => {
      const [plain, signals] = [fetch, [] as AbortSignal[]];
      function wrapped(url: string, init: { signal: AbortSignal }) {
        if (url === 'silent') signals.push(init.signal);
        return plain(url, init);
      }
      Object.assign(globalThis, { fetch: wrapped });
      await failureOf(prover.warm({ zkey: 'none.zkey', wasm: 'silent' }));
      await failureOf(prover.warm({ zkey: 'silent' }, { signal: AbortSignal.timeout(500) }));
      await failureOf(prover.warm({ zkey: 'none.zkey' }));
      return signals.map((signal) => signal.aborted);
    });
    assert.deepEqual(aborted, [false, true]);
  });

  it('the page in the guide proves', async (t) => {
    const guide = readFileSync(join(PACKAGE_ROOT, 'docs/guides/browser.md'), 'utf8');
    const script = /^```js\n(.*?)^```$/ms.exec(guide)?.[1] ?? assert.fail('the guide has no script');
    const { page } = await open(t, { '/guide.js': `${script}\nexport default { proof, publicSignals };` }, null);
    await assertValid(await page.evaluate("import('./guide.js').then((module) => module.default)"));
  });

  it('the module beside the prover finds a path in exported blocks', async (t) => {
    const root = poseidon2([11n, 22n]);
    const block = packElements([11n, 22n, root]);
    const blocks = [{ sha256: sha256Hex(block), root }];
    const { page } = await open(
      t,
      {
        '/zkraft/paths.js': builtFile('paths.js'),
        [`/group/${headFile(root)}`]: formatHead({ shape: { kind: 'lean' }, size: 2, root, blocks }),
        [`/group/${blockFile(sha256Hex(block))}`]: block,
      },
      null,
    );
    const call = `import('./zkraft/paths.js').then((module) => module.pathFromBlocks('group', { leaf: 22n, root: ${root}n }))`;
    const { siblings, index } = await page.evaluate<BlockPath>(call);
    assert.deepEqual([siblings, index], [[11n], 1]);
  });

  it('proves with any number of shards, both kernels, and standard and folded keys, and blinds each proof anew', async (t) => {
    const { page } = await open(t, { '/folded.zkey': files.folded }, null);
    const proofs = new Set<string>();
    for (const threads of [1, 3]) {
      // The prover detects relaxed SIMD with this function.
      if (threads === 3) await page.evaluate('void (WebAssembly.validate = () => false)');
      await start(page, { threads });
      for (const zkey of ['circuit.zkey', 'folded.zkey', 'circuit.zkey']) {
        const claim = await prove(page, { ...CIRCUIT, zkey });
        await assertValid(claim);
        assert.deepEqual([Object.keys(claim), claim.publicSignals[1]], [['proof', 'publicSignals'], '7']);
        proofs.add(claim.proof.pi_a.join());
      }
    }
    assert.deepEqual([proofs.size, await page.evaluate('prover.tier')], [6, 'int2']);
  });

  it('accepts a Blob, bytes and a witness, recognizes a loaded key in each form, and verifies', async (t) => {
    const wtns = encodeWtns(new WitnessCalculator(files.wasm).run(INPUT));
    const { page } = await open(t, { '/witness.wtns': wtns });
    const { claims, loads, verdicts } = await page.evaluate(
      async ([input, verificationKey]) => {
        let loads = 0;
        const options = { onProgress: (phase: string, done: number) => (loads += Number(phase === 'load' && !done)) };
        const [zkey, wasm] = [await bytesAt('circuit.zkey'), await bytesAt('circuit.wasm')];
        const witness = await bytesAt('witness.wtns');
        const unaligned = Uint8Array.from([0, ...zkey]).subarray(1);
        const calls = [
          prover.prove({ zkey: new Blob([zkey]), wasm: new Blob([wasm]) }, input, options),
          prover.prove({ zkey: unaligned, wasm: wasm.buffer }, input, options),
          prover.proveWitness({ zkey }, witness, options),
          prover.proveWitness({ zkey: zkey.slice() }, 'witness.wtns', options),
        ];
        witness.fill(0);
        Object.assign(input, { b: '0' });
        const claims = await Promise.all(calls);
        const [{ proof, publicSignals }] = claims as [ProofClaim];
        const verdicts = [
          await prover.verify(verificationKey, proof, publicSignals),
          await prover.verify(verificationKey, proof, ['1', '7']),
          (await failureOf(prover.verify(verificationKey, proof, ['1']))).code,
          (await failureOf(prover.verify({ ...verificationKey, vk_delta_2: verificationKey.vk_gamma_2 }, proof, [])))
            .code,
        ];
        await prover.warm({ zkey }, options);
        return { claims, loads, verdicts };
      },
      [INPUT, key] as const,
    );
    for (const claim of claims) await assertValid(claim);
    assert.deepEqual([loads, verdicts], [1, [true, false, 'public_signals_malformed', 'key_refused']]);
  });

  it('reports each phase in order from 0 to 1, and after warm only the proof', async (t) => {
    const tagged: Resource = (response) => response.setHeader('etag', '"1"').end(files.folded);
    const { page } = await open(t, { '/tagged.zkey': tagged });
    const events = await page.evaluate(
      async ([circuit, input]) => {
        const seen: [string, number][] = [];
        await prover.prove(circuit, input, { onProgress: (...event) => seen.push(event) });
        await prover.warm({ ...circuit, zkey: 'tagged.zkey' });
        return seen;
      },
      [CIRCUIT, INPUT] as const,
    );
    const positions = events.map(([phase, done]) => 2 * ['download', 'load', 'prove'].indexOf(phase) + done);
    assert.deepEqual(positions, positions.toSorted());
    for (const position of [1, 2, 3, 4, 5]) assert.ok(positions.includes(position), `${position}`);
    const { claim, phases } = await phasesOf(page, { ...CIRCUIT, zkey: 'tagged.zkey' });
    await assertValid(claim);
    assert.equal(phases, 'prove');
  });

  it('notices that the key at a URL has changed, also behind a redirect, and forgets a damaged download', async (t) => {
    const other = await singlePartySetup(files.r1cs, { threads: 0 });
    const { site, page } = await open(t);
    for (const hasTag of [false, true]) {
      for (const [i, { zkey, verificationKey }] of [{ zkey: files.folded, verificationKey: key }, other].entries()) {
        site.files['/circuit.zkey'] = (response) =>
          (hasTag ? response.setHeader('etag', `"${i}"`) : response).end(zkey);
        await assertValid(await prove(page), verificationKey);
      }
    }
    const tagged =
      (zkey: Uint8Array): Resource =>
      (response) =>
        response.setHeader('etag', '"same"').end(zkey);
    Object.assign(site.files, { '/1.zkey': tagged(files.folded), '/2.zkey': tagged(other.zkey) });
    for (const [location, verificationKey] of [
      ['1.zkey', key],
      ['2.zkey', other.verificationKey],
    ] as const) {
      site.files['/circuit.zkey'] = (response) => response.writeHead(302, { location }).end();
      await assertValid(await prove(page), verificationKey);
    }
    site.files['/circuit.zkey'] = tagged(files.zkey.slice().fill(0, 0, 4));
    assert.equal((await fail(page, {})).code, 'zkey_invalid');
    // This key has a valid header, so the prover loads it, and notices the damage only when the proof fails.
    const wrongPoint = changed(({ sections }) => void sections.c.set(g1ToMontgomery([G1.generator]), 64 * 5));
    site.files['/circuit.zkey'] = tagged(wrongPoint);
    assert.equal((await fail(page, {})).code, 'self_check_failed');
    site.files['/circuit.zkey'] = tagged(files.zkey);
    await assertValid(await prove(page));
  });

  it('forgets a damaged calculator that compiles, although the intact file has the same ETag', async (t) => {
    const { wasm: damaged } = await cachedCompile({ text: SOURCE.replace('b != 0', 'b != 7') });
    const { site, page } = await open(t);
    // Without a Content-Length, the two responses have the same headers.
    const serve = (wasm: Uint8Array): void => {
      site.files['/circuit.wasm'] = (response) => response.writeHead(200, { etag: '"same"' }).end(wasm);
    };
    serve(damaged);
    assert.equal((await fail(page, {})).code, 'unsatisfied_constraint');
    serve(files.wasm);
    await assertValid(await prove(page));
  });

  it('keeps eight keys loaded, and frees them for the ninth', async (t) => {
    const versions = Array.from({ length: 9 }, (_, i) => {
      return [
        `/${i}.zkey`,
        changed(({ sections }) => ({ sections: { ...sections, contributions: Uint8Array.of(i) } })),
      ];
    });
    const { page } = await open(t, Object.fromEntries(versions));
    const loads: number[] = [];
    for (const i of [0, 1, 2, 3, 4, 5, 6, 7, 0, 8, 8, 1]) {
      if ((await phasesOf(page, { ...CIRCUIT, zkey: `${i}.zkey` })).phases.split(',').includes('load')) loads.push(i);
    }
    assert.deepEqual(loads, [0, 1, 2, 3, 4, 5, 6, 7, 8, 1]);
    await until(() => page.workers().length === 3, 'the earlier workers to end');
  });

  it('a wrong file or input gives a coded error, and the next proof works', async (t) => {
    const square = await cachedCompile(SQUARE_CIRCUIT);
    const cut: Resource = (response) => {
      response
        .setHeader('content-length', files.zkey.length)
        .write(files.zkey.subarray(0, 999), () => response.destroy());
    };
    const { site, page } = await open(t, {
      '/short.zkey': files.zkey.subarray(0, -1000),
      '/cut.zkey': cut,
      '/square.wasm': square.wasm,
      '/wrong.zkey': changed(({ sections }) => void sections.c.set(g1ToMontgomery([G1.generator]), 64 * 5)),
    });
    await prove(page);
    const cases: [circuit: object, code: string, message: RegExp, input?: Record<string, string>][] = [
      [{ zkey: 'none.zkey?token=secret' }, 'file_not_found', /^zkey cannot .* http:\S+\/none\.zkey: HTTP status 404/],
      [{ wasm: 'none.wasm' }, 'file_not_found', /^wasm cannot be downloaded/],
      [{ zkey: 'cut.zkey' }, 'file_not_found', /^zkey cannot be downloaded/],
      [{ zkey: 'index.html' }, 'zkey_invalid', /HTML/],
      [{ wasm: 'index.html' }, 'circuit_wasm_invalid', /not a WebAssembly module/],
      [{ zkey: 'short.zkey' }, 'zkey_invalid', /truncated/],
      [{ zkey: 'wrong.zkey' }, 'self_check_failed', /failed verification/],
      [{ wasm: 'square.wasm' }, 'circuit_wasm_invalid', /different circuits/],
      [{ wasm: undefined }, 'file_invalid', /^wasm must be a URL/],
      [{ zkey: JSON.stringify(INPUT) }, 'file_invalid', /^zkey must be a URL/],
      [{}, 'invalid_input', /a signal is missing/, { a: INPUT.a }],
      [{}, 'unsatisfied_constraint', /template Main/, { ...INPUT, b: '0' }],
    ];
    for (const [circuit, code, message, input] of cases) {
      assertFailure(await fail(page, circuit, input), code, message);
      const { claim, phases } = await phasesOf(page);
      await assertValid(claim);
      if (code !== 'self_check_failed') assert.equal(phases, 'download,prove', `${code} must not unload the key`);
    }
    assert.equal((await page.evaluate((c) => failureOf(prover.proveWitness(c, 'none.wtns')), CIRCUIT)).field, 'wtns');
    assert.equal((await phasesOf(page)).phases, 'download,prove', 'a missing witness must not unload the key');
    assert.ok(!site.requests.join().includes(INPUT.a));
  });

  it('a key with a damaged B1 point is refused only after a failed proof [mutant:browser-checks-key-in-warm]', async (t) => {
    const wtns = encodeWtns(new WitnessCalculator(files.wasm).run(INPUT));
    // Change the value of the last wire.
    wtns.fill(7, -32, -16);
    const { page } = await open(t, { '/circuit.zkey': withDamagedB1(files.zkey), '/false.wtns': wtns });
    await page.evaluate((circuit) => prover.warm(circuit), CIRCUIT);
    await assertValid(await prove(page));
    const { code, field } = await page.evaluate((c) => failureOf(prover.proveWitness(c, 'false.wtns')), CIRCUIT);
    assert.deepEqual([code, field], ['key_refused', 'B1[0]']);
  });

  it('refuses the keys that Node refuses, with the same error [mutant:browser-skips-full-check]', async (t) => {
    const flip = (name: 'a' | 'b2' | 'c', point: number) =>
      changed(({ sections }) => void sections[name].fill(1, point * (name === 'b2' ? 128 : 64)));
    const folded = parseZkey(files.folded).sections.folded as Uint8Array;
    const keys = [
      ...(['a', 'b2', 'c'] as const).map((name) => flip(name, parseZkey(files.zkey).header.wires - 4)),
      changed(({ sections }) => void sections.h.fill(0, 64 * 150, 64 * 151)),
      changed(({ sections }) => void sections.b2.set(g2ToMontgomery([twistPointOutsideG2()]), 128 * 150)),
      changed(({ sections }) => void sections.coefficients.fill(9, 4, 8)),
      changed(({ sections }) => ({ sections: { ...sections, folded: folded.subarray(0, -64 * 50) } }), files.folded),
      changed(({ header }) => ({ header: { ...header, delta1: G1.generator } })),
      changed(({ header }) => ({ header: { ...header, beta2: twistPointOutsideG2() } })),
      changed(({ header }) => ({
        header: { ...header, delta1: G1.generator, delta2: G2.generator, gamma2: G2.generator },
      })),
    ];
    const { site, page } = await open(t);
    await using inNode = await createProver({ threads: 0 });
    // Each case restarts the workers. The sample has a damaged point, the subgroup, the folded rows and the policy.
    for (const i of scaled([1, 4, 6, 9], [...keys.keys()])) {
      const zkey = keys[i] ?? assert.fail();
      const expected = await circuitFromFiles({ zkey, wasm: files.wasm })
        .then((circuit) => inNode.prove(circuit, INPUT))
        .then(
          () => assert.fail(`Node accepts key ${i}`),
          (error: Failure) => error,
        );
      site.files['/bad.zkey'] = zkey;
      const call = i % 2 ? 'warm' : 'prove';
      const { code, field } = await page.evaluate<Failure>(
        `failureOf(prover.${call}({ zkey: 'bad.zkey', wasm: 'circuit.wasm' }, ${JSON.stringify(INPUT)}))`,
      );
      // Shards find their faults in any order, so only the section is compared unless one point is damaged.
      const place = (name = '') => (i < 3 ? name.replace(/\[.*/, '') : name);
      assert.deepEqual([code, place(field)], [expected.code, place(expected.field)], `key ${i}`);
    }
    // With this option, the last key passes the checks. Its altered points then spoil the proof.
    assert.equal((await fail(page, { zkey: 'bad.zkey', allowInsecureKey: true })).code, 'self_check_failed');
    await assertValid(await prove(page));
  });

  it('a signal stops an endless calculator, a download and a waiting call, and close stops everything', async (t) => {
    const { wasm, zkey, verificationKey } = await hostileCircuit('loop');
    const { page } = await open(t, { '/loop.wasm': wasm, '/loop.zkey': zkey, '/silent.zkey': () => {} });
    const { codes, claim } = await page.evaluate(
      async ([endless, benign]) => {
        const loop = { zkey: 'loop.zkey', wasm: 'loop.wasm' };
        const [running, waiting, downloading] = [new AbortController(), new AbortController(), new AbortController()];
        await prover.warm(loop);
        const first = new Promise<Failure>((resolve) => {
          const onProgress = (phase: string) => phase === 'prove' && setTimeout(() => running.abort(), 100);
          failureOf(prover.prove(loop, endless, { signal: running.signal, onProgress })).then(resolve);
        });
        const second = failureOf(prover.prove(loop, endless, { signal: waiting.signal }));
        const third = prover.prove(loop, benign);
        waiting.abort();
        const failures = [await second, await first];
        const claim = await third;
        setTimeout(() => downloading.abort(), 100);
        failures.push(await failureOf(prover.warm({ zkey: 'silent.zkey' }, { signal: downloading.signal })));
        const onProgress = () => JSON.parse('');
        failures.push(await failureOf(prover.prove(loop, benign, { onProgress })));
        const unfinished = [prover.prove(loop, endless), prover.prove(loop, benign)].map(failureOf);
        await prover.close();
        failures.push(...(await Promise.all(unfinished)), await failureOf(prover.warm(loop)));
        return { codes: failures.map(({ code }) => code), claim };
      },
      [TRIGGER_INPUT, BENIGN_INPUT] as const,
    );
    assert.deepEqual(codes, [...Array(3).fill('prover_aborted'), 'internal', ...Array(3).fill('shutting_down')]);
    await assertValid(claim, verificationKey);
    await until(() => page.workers().length === 0, 'the workers to end');
  });

  it('a worker that crashes, ends silently or lacks memory fails the call, and the next proof works', async (t) => {
    const onMsm = (action: string) =>
      `addEventListener('message', (event) => { if (event.data.kind === 'msm') { event.stopImmediatePropagation(); ${action}; } });`;
    const smallMemory = `WebAssembly.Memory = new Proxy(WebAssembly.Memory, { construct: (Memory, [size]) => new Memory(size.maximum === 16384 ? { initial: 6, maximum: 6 } : size) });`;
    const cases = [
      [onMsm('throw new Error("broken")'), 'prover_crashed', /crashed .*broken/],
      [onMsm('close()'), 'prover_crashed', /was terminated/],
      [smallMemory, 'out_of_memory', /close other tabs/],
    ] as const;
    const { site, page } = await open(t, {}, null);
    for (const [fault, code, message] of cases) {
      site.files[WORKER] = `${fault}\n${builtFile('prover-worker.js')}`;
      await start(page, { threads: 1 });
      assertFailure(await fail(page, {}), code, message);
      site.files[WORKER] = builtFile('prover-worker.js');
      await assertValid(await prove(page));
      await page.evaluate('prover.close()');
    }
  });

  it('a prover that cannot start rejects with backend_unavailable, at the latest at its deadline', async (t) => {
    const create = (page: Page, options = {}) => page.evaluate((o) => failureOf(zkraft.createProver(o)), options);
    const { site, page } = await open(t, {}, null);
    const workers: [Resource | undefined, RegExp][] = [
      [
        undefined,
        /"script-src 'self' 'wasm-unsafe-eval'" forbids workers from blob: URLs, and .* status 404.*assetsUrl/,
      ],
      [
        (response) => response.setHeader('content-type', 'text/html').end('<!doctype html>'),
        /not served as JavaScript/,
      ],
      ['postMessage({ version: "0.1.0" })', /is not the worker of zkraft/],
    ];
    for (const [worker, message] of workers) {
      site.files[WORKER] = worker;
      assertFailure(await create(page), 'backend_unavailable', message);
    }
    assertFailure(await create(page, { assetsUrl: 'nowhere' }), 'backend_unavailable', /\/nowhere\/.*assetsUrl/);
    assertFailure(await create(page, { threads: 0 }), 'config_invalid', /^threads is 0/);
    assertFailure(
      await create(page, { assetsUrl: 'http://localhost:1' }),
      'backend_unavailable',
      /not on the page's origin/,
    );
    const policies = [
      [
        "default-src 'self' 'wasm-unsafe-eval'; child-src 'none'",
        /"child-src 'none'" forbids .* set worker-src 'self' blob:/,
      ],
      ["script-src 'self'", /allow 'wasm-unsafe-eval'/],
      ["require-trusted-types-for 'script'", /require-trusted-types-for.*Trusted Types policy/],
      ["worker-src 'self'", /"worker-src 'self'" forbids .*Cross-Origin-Embedder-Policy/],
    ] as const;
    for (const [policy, message] of policies) {
      const strict = await serveSite({}, policy);
      t.after(strict.close);
      if (policy.startsWith('worker-src')) {
        strict.intercept = (path, response) =>
          void (path === '/index.html' && response.setHeader('cross-origin-embedder-policy', 'require-corp'));
      }
      await page.goto(`${strict.url}/index.html`);
      assertFailure(await create(page), 'backend_unavailable', message);
    }
    site.files[WORKER] = '// This worker never answers.';
    await page.clock.install();
    await page.goto(`${site.url}/index.html`);
    await page.evaluate('void (globalThis.starting = failureOf(zkraft.createProver()))');
    await page.clock.fastForward(20_000);
    assertFailure(await page.evaluate('starting'), 'backend_unavailable', /within 20 s/);
    await until(() => page.workers().length === 0, 'the workers to end');
  });

  it('proves with its script on another origin', async (t) => {
    const [cdn, site] = [
      await serveSite({}),
      await serveSite({ '/circuit.zkey': files.zkey, '/circuit.wasm': files.wasm }, ''),
    ];
    t.after(() => [cdn.close(), site.close()]);
    const page = await openSite(browser, site.url);
    t.after(() => page.close());
    await page.evaluate(`import('${cdn.url}/zkraft/prover.js').then((module) => void (globalThis.zkraft = module))`);
    await start(page, {});
    await assertValid(await prove(page));
    assert.deepEqual(cdn.paths, ['/zkraft/prover.js']);
  });

  it('no memory of a worker holds the secret after a proof or a failed one [mutant:browser-keeps-scalars]', async (t) => {
    // Keep each worker's memories and received buffers, to search them later. The H scalars are searched for too: a shard
    // computes that MSM last, in the memory of the earlier ones, so a missing wipe would leave those scalars behind.
    const spy = `globalThis.kept = []; globalThis.needles = [];
      addEventListener('message', ({ data }) => data.kind === 'msm' && data.name === 'h' && needles.push(data.scalars.slice(0, 32)));
      WebAssembly.Memory = new Proxy(WebAssembly.Memory, { construct: (Memory, args) => kept[kept.push(new Memory(...args)) - 1] });
      addEventListener('message', ({ data }) => kept.push(...Object.values(data).filter(ArrayBuffer.isView)));`;
    const wtns = encodeWtns(new WitnessCalculator(files.wasm).run(INPUT));
    const { page } = await open(t, { [WORKER]: `${spy}\n${builtFile('prover-worker.js')}`, '/witness.wtns': wtns });
    const needle = Buffer.from(SECRET.toString(16), 'hex').reverse();
    assert.ok(Buffer.from(wtns).includes(needle));
    const search = `kept.map(({ buffer }) => new TextDecoder('latin1').decode(buffer))
      .map((text) => [Uint8Array.of(${needle.join()}), ...needles].some((bytes) => text.includes(new TextDecoder('latin1').decode(bytes))))`;
    const calls = [
      () => prove(page),
      () => fail(page, {}, { ...INPUT, b: '0' }),
      () => page.evaluate(async (circuit) => prover.proveWitness(circuit, await bytesAt('witness.wtns')), CIRCUIT),
    ];
    for (const call of calls) {
      await call();
      const found = await Promise.all(page.workers().map((worker) => worker.evaluate<boolean[]>(search)));
      assert.ok(found.length === 3 && found.every(({ length }) => length > 2));
      assert.ok(!found.flat().includes(true));
    }
  });
});
