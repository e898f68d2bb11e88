/** Tests the tarballs of `@zkraft/client` and `@zkraft/snarkjs` without network access. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { build, buildSync, type Platform, type Plugin } from 'esbuild';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { groth16 } from '../../src/prover/drop-in/index.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { NATIVE_SKIP } from '../support/kernels.ts';
import { Application } from './application.ts';

const app = new Application({ '@zkraft/client': '@zkraft/client', snarkjs: '@zkraft/snarkjs' });

before(async () => {
  await app.link(['@types/node']);
  const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
  const { zkey, verificationKey } = await cachedSetup(r1cs);
  app.write('square.wasm', wasm);
  app.write('square.zkey', zkey);
  app.write('square.json', JSON.stringify(verificationKey));
  app.write('items.csv', 'leaf_index,external_hash\n3,0\n');
});
after(() => app.remove());

/** Returns the files that a bundle of the program includes. Throws if an import cannot be resolved. */
function bundledFiles(contents: string, platform: Platform): string {
  const stdin = { contents, resolveDir: app.directory };
  const { metafile } = buildSync({ stdin, platform, format: 'esm', bundle: true, write: false, metafile: true });
  return Object.keys(metafile.inputs).join('\n');
}

for (const name of ['@zkraft/client', '@zkraft/snarkjs'] as const) {
  it(`publint has no errors, warnings or suggestions for ${name}`, async () => {
    assert.match(await app.check('publint', name, '--strict'), /All good/);
  });
}

it('no file refers to a missing source map', () => {
  assert.deepEqual(app.filesWithoutTheirMaps(), []);
});

for (const [file, imports] of Object.entries({
  'prove.mjs': `import snarkjs, { groth16 } from 'snarkjs';
    import { createClient } from '@zkraft/client';
    import { readItems } from '@zkraft/client/node';
    import { createVerifier } from '@zkraft/client/verifier';
    const require = (await import('node:module')).createRequire(import.meta.url);`,
  'prove.cjs': `const { default: snarkjs, groth16 } = require('snarkjs');
    const { createClient } = require('@zkraft/client');
    const { readItems } = require('@zkraft/client/node');
    const { createVerifier } = require('@zkraft/client/verifier');`,
})) {
  it(`${file} uses both packages, and loads the original snarkjs only for a function that is forwarded`, async () => {
    const program = `${imports}
      const usedOriginal = () => Object.keys(require.cache).some((path) => path.includes('snarkjs-original'));
      groth16.fullProve({ a: 6 }, 'square.wasm', 'square.zkey').then(async ({ proof, publicSignals }) => {
        console.log(await (await createVerifier()).verify(require('./square.json'), proof, publicSignals), usedOriginal());
        console.log((await snarkjs.zKey.exportVerificationKey('square.zkey')).nPublic, usedOriginal());
        await globalThis.curve_bn128.terminate();
        console.log(typeof createClient({ url: 'http://127.0.0.1' }), (await readItems('items.csv')).items.length);
      });`;
    assert.equal(await app.node(app.write(file, program)), 'true false\n1 true\nobject 1');
  });
}

it('the drop-in runs a ceremony on its own threads, and exits by itself', async () => {
  const circuit = join(PACKAGE_ROOT, 'node_modules/circom_tester/node_modules/snarkjs/test/plonk_circuit');
  const program = `const { zKey } = require('snarkjs');
    const files = ${JSON.stringify([join(circuit, 'circuit.r1cs'), join(circuit, 'powersOfTau15_final.ptau')])};
    zKey.newZKey(...files, 'initial.zkey').then(async () => {
      await zKey.contribute('initial.zkey', 'final.zkey');
      console.log(await zKey.verifyFromR1cs(...files, 'final.zkey'));
    });`;
  assert.equal(await app.node(app.write('ceremony.cjs', program)), 'true');
});

it('the drop-in proves and the client can be cancelled with the globals of jsdom', async () => {
  const program = `
    const { setTimeout: start } = require('node:timers');
    Object.assign(globalThis, { setImmediate: undefined, TextDecoder: undefined, TextEncoder: undefined });
    globalThis.setTimeout = (...args) => +start(...args);
    AbortSignal.any = undefined;
    const stop = new AbortController();
    const fetch = (_, { signal }) => new Promise((_, reject) => { signal.onabort = reject; stop.abort(); });
    const client = require('@zkraft/client').createClient({ url: 'http://127.0.0.1', fetch });
    client.verificationKey('any', undefined, { signal: stop.signal }).catch(async ({ code }) => {
      console.log(code);
      globalThis.AbortController = class {
        signal = { aborted: false, addEventListener() {}, removeEventListener() {} };
        abort() {}
      };
      console.log(...(await require('snarkjs').groth16.fullProve({ a: 6 }, 'square.wasm', 'square.zkey')).publicSignals);
    });`;
  assert.equal(await app.node(app.write('jsdom.cjs', program)), 'cancelled\n36');
});

it('the verifier for edge runtimes imports its kernel module, and compiles nothing', async () => {
  const contents = `import { createVerifier } from '@zkraft/client/verifier';
    import key from './square.json';
    WebAssembly.compile = WebAssembly.Module = undefined;
    console.log(await (await createVerifier()).verify(key, JSON.parse(process.argv[2]), ['36']));`;
  const loader: Plugin = {
    name: 'compiled-modules',
    setup: (plugin) =>
      plugin.onLoad({ filter: /\.wasm$/ }, ({ path }) => ({
        contents: `export default new WebAssembly.Module(Buffer.from('${readFileSync(path, 'base64')}', 'base64'));`,
      })),
  };
  const [stdin, outfile] = [{ contents, resolveDir: app.directory }, app.path('edge.mjs')];
  await build({ stdin, outfile, format: 'esm', bundle: true, conditions: ['workerd'], plugins: [loader] });
  const { proof } = await groth16.fullProve({ a: 6 }, app.path('square.wasm'), app.path('square.zkey'));
  assert.equal(await app.node(outfile, JSON.stringify(proof)), 'true');
});

it('the command and the files of snarkjs are where scripts and libraries look for them', async () => {
  for (const command of ['.bin/snarkjs', 'snarkjs/cli.js', 'snarkjs/build/cli.cjs']) {
    await app.node(`node_modules/${command}`, 'zkey', 'export', 'solidityverifier', 'square.zkey', 'Verifier.sol');
    assert.match(readFileSync(app.path('Verifier.sol'), 'utf8'), /function verifyProof\(.*\) external /);
    app.write('Verifier.sol', '');
  }
  const root = join(await app.node('-p', "require.resolve('snarkjs')"), '../..');
  for (const protocol of ['groth16', 'plonk', 'fflonk']) {
    const template = readFileSync(join(root, `templates/verifier_${protocol}.sol.ejs`), 'utf8');
    assert.match(template, /function verifyProof\(.*\) external /);
  }
  for (const path of ['build/snarkjs.min.js', 'COPYING']) {
    assert.ok(readFileSync(join(root, path)).equals(readFileSync(join(PACKAGE_ROOT, 'node_modules/snarkjs', path))));
  }
  assert.equal(await app.node('-p', "require('snarkjs/package.json').license"), 'MIT AND GPL-3.0');
});

it('a browser bundle gets the browser prover and the browser build of the original snarkjs, from import and from require', () => {
  for (const program of ["export { default, groth16 } from 'snarkjs';", "export default require('snarkjs');"]) {
    const files = bundledFiles(program, 'browser');
    assert.match(files, /snarkjs\/dist\/bundles\/browser\/snarkjs\.js/);
    assert.match(files, /snarkjs-original\/build\/browser\.esm\.js/);
  }
  const path = 'dist/bundles/browser/prover-worker.js';
  assert.ok(readFileSync(app.path(`node_modules/snarkjs/${path}`)).equals(readFileSync(join(PACKAGE_ROOT, path))));
});

it('the drop-in proves in the addon on request', { skip: NATIVE_SKIP }, async () => {
  const program = `process.env.ZKRAFT_KERNEL = 'native';
    require('snarkjs').groth16.fullProve({ a: 6 }, 'square.wasm', 'square.zkey').then(({ publicSignals }) =>
      console.log(...publicSignals, require('node:fs').readFileSync('/proc/self/maps', 'utf8').includes('native.node')));`;
  assert.equal(await app.node(app.write('native.cjs', program)), '36 true');
});

it('the client neither contains the addon nor refers to it', async () => {
  assert.equal(await app.run('find', ['node_modules/@zkraft/client', '-name', '*.node']), '');
  const dist = app.path('node_modules/@zkraft/client/dist');
  const modules = readdirSync(dist, { recursive: true, encoding: 'utf8' }).filter((path) => /\.[cm]?js$/.test(path));
  assert.deepEqual(
    modules.filter((path) => /native\.node|dlopen/.test(readFileSync(join(dist, path), 'utf8'))),
    [],
  );
});

it('the client contains the packages that it imports on first use, with their licences', () => {
  assert.equal(bundledFiles("export * from '@zkraft/client/node';", 'node').match(/dist\/vendor\//g)?.length, 4);
  const notices = readFileSync(app.path('node_modules/@zkraft/client/licences.txt'), 'utf8');
  for (const name of ['@noble/hashes', 'csv-parse', 'micro-eth-signer']) assert.ok(notices.includes(`\n${name} `));
  assert.doesNotMatch(notices, /GPL/);
});

it('TypeScript finds valid declarations for both packages, from an ES module and from CommonJS', async () => {
  const program = `
    import { createClient } from '@zkraft/client';
    import { readItems } from '@zkraft/client/node';
    import { createVerifier } from '@zkraft/client/verifier';
    import snarkjs, { type CircuitSignals, groth16, type NumericString, plonk } from 'snarkjs';
    const input: CircuitSignals = {};
    input.a = '6' as NumericString;
    snarkjs.groth16.fullProve(input, 'a.wasm', 'a.zkey');
    plonk.fullProve(input, 'a.wasm', 'a.zkey').then(({ proof }) => proof);
    ${['groth16.prove(1, 2)', 'createClient({ url: 1 })', 'readItems(1)', "createVerifier({ kernel: 'none' })"].map((call) => `// @ts-expect-error\n${call};`).join('\n')}`;
  const files = ['typed.mts', 'typed.cts'].map((name) => app.write(name, program));
  const flags = ['--noEmit', '--strict', '--module', 'node16', '--target', 'es2022', '--types', 'node'];
  assert.equal(await app.node(join(PACKAGE_ROOT, 'node_modules/typescript/bin/tsc'), ...flags, ...files), '');
});
