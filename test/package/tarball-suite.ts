/**
 * Tests of the `npm pack` tarball. tarball.e2e.test.ts runs these tests with linked dependencies, and
 * install.release.test.ts runs them after a real `npm install`.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before, it } from 'node:test';
import { promisify } from 'node:util';
import { type BuildOptions, buildSync } from 'esbuild';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { NATIVE_SKIP } from '../support/kernels.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { Application } from './application.ts';

/** A preload script that prints, at exit, the packages and zkraft files that the main thread has loaded. */
const LIST_MODULES = `
const session = new (require('node:inspector').Session)();
process.on('exit', () => {
  const names = new Set();
  session.connect();
  session.on('Debugger.scriptParsed', ({ params }) => {
    const [name, ...path] = params.url.split('/node_modules/').slice(1).at(-1)?.split('/') ?? [];
    if (name) names.add(name === 'zkraft' ? path.join('/') : name);
  });
  session.post('Debugger.enable');
  session.disconnect();
  console.log(JSON.stringify([...names].sort()));
});`;

const PROVE = `
async function prove() {
  const circuit = await circuitFromFiles({ zkey: 'square.zkey', wasm: 'square.wasm' });
  const prover = await createProver({ threads: 2 });
  return (await prover.prove(circuit, { a: 6n })).publicSignals;
}`;
const PROVER_ESM = `import { circuitFromFiles, createProver } from 'zkraft/prover';
${PROVE}
prove().then((signals) => console.log(...signals));`;

const JEST_TESTS = `
const { readFileSync } = require('node:fs');
const { createClient } = require('zkraft/client');
const { circuitFromFiles, createProver, MerkleTree, openDirectoryArtifacts } = require('zkraft/prover');
const { groth16 } = require('zkraft/snarkjs');
const { createVerifier } = require('zkraft/verifier');
const key = require('./verification_key.json');
${PROVE}
test('the prover creates a proof', async () => expect(await prove()).toEqual(['36']));
test('groth16 proves from buffers and verifies', async () => {
  const { proof, publicSignals } = await groth16.fullProve({ a: 7 }, readFileSync('square.wasm'), readFileSync('square.zkey'));
  expect(publicSignals).toStrictEqual(['49']);
  expect(await groth16.verify(key, publicSignals, proof)).toBe(true);
});
test('the verifier accepts a kernel module in an ArrayBuffer of another realm', async () => {
  const ForeignArray = require('node:vm').runInNewContext('Uint8Array');
  const load = async (file) => new ForeignArray(readFileSync(require.resolve('zkraft/kernels/' + file))).buffer;
  expect(await (await createVerifier({ load })).verify(key, require('./proof.json'), ['36'])).toBe(true);
});
test('the artifact store recognizes the ENOENT errors of Node', async () => {
  const store = await openDirectoryArtifacts('new/artifacts');
  expect(await store.circuits.find('absent')).toBeUndefined();
});
test('a Merkle tree can be built', async () => {
  expect(typeof (await MerkleTree.build({ depth: 2, leaves: [1n, 2n], threads: 0 })).root).toBe('bigint');
});
test('the Node.js client reports a missing item file', () =>
  expect(require('zkraft/client/node').readItems('absent.csv')).rejects.toMatchObject({ code: 'file_not_found' }));
test('a test network reports why it cannot start', () =>
  expect(require('zkraft/testing').startNetwork({ depths: [99] })).rejects.toMatchObject({ code: 'invalid_depth' }));
test('the client validates its URL', () => expect(() => createClient({ url: 'x' })).toThrow(/url/));`;

const TYPED_PROGRAM = `
import { createClient } from 'zkraft/client';
import { createProver } from 'zkraft/prover';
import { type Groth16Proof, groth16 } from 'zkraft/snarkjs';
import { startNetwork } from 'zkraft/testing';
import { createVerifier } from 'zkraft/verifier';
export const disposed: Promise<void> = startNetwork({ depths: [4] }).then((network) => network[Symbol.asyncDispose]());
export const result: Promise<{ proof: Groth16Proof; publicSignals: string[] }> =
  groth16.fullProve({ a: [1n, '2'] }, 'a.wasm', { type: 'mem', data: new Uint8Array() }, console);
// @ts-expect-error
groth16.prove(1, 2);
// @ts-expect-error
createClient({ url: 1 });
// @ts-expect-error
createProver({ threads: 'two' });
// @ts-expect-error
createVerifier({ kernel: 'none' });`;

const verifierProgram = (options: string): string => `
import { createClient } from 'zkraft/client';
import { createVerifier } from 'zkraft/verifier';
import proof from './proof.json';
import key from './verification_key.json';
createVerifier(${options}).then(async (verifier) => {
  const client = createClient({ url: 'http://127.0.0.1' });
  console.log(await verifier.verify(key, proof, ['36']), await verifier.verify(key, proof, ['-1']).catch((e) => e.code), typeof client);
});`;
const VERIFIER_OUTPUT = 'true public_signals_malformed object';

/** Defines the tests. `install` must add zkraft, Jest and @types/node to the application. */
export function tarballSuite(install: (application: Application) => Promise<unknown>): void {
  const app = new Application();
  let commandModules: string[];

  async function runAndListModules(...args: string[]): Promise<{ output: string; modules: string[] }> {
    const lines = (await app.node('--require', app.write('list.cjs', LIST_MODULES), ...args)).split('\n');
    return { modules: JSON.parse(lines.pop() as string), output: lines.join('\n') };
  }

  function bundle(contents: string, options: BuildOptions): string {
    const outfile = app.path(options.format === 'cjs' ? 'out/bundle.cjs' : 'out/bundle.mjs');
    const stdin = { contents, resolveDir: app.directory };
    buildSync({ stdin, outfile, bundle: true, platform: 'node', logLevel: 'silent', ...options });
    return outfile;
  }

  before(async () => {
    await install(app);
    const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
    const args = ['--zkey', app.write('square.zkey', (await cachedSetup(r1cs)).zkey)];
    args.push('--wasm', app.write('square.wasm', wasm), '--input', app.write('input.json', '{"a":6}'));
    const main = 'node_modules/zkraft/dist/src/cli/main.js';
    commandModules = (await runAndListModules(main, 'prove', ...args, '--out', '.', '--data-dir', 'data')).modules;
  });
  after(() => app.remove());

  it('publint has no errors, warnings or suggestions', async () => {
    assert.match(await app.check('publint', 'zkraft', '--strict'), /All good/);
  });

  it('no file refers to a missing source map', () => {
    assert.deepEqual(app.filesWithoutTheirMaps(), []);
  });

  it('every relative link in a Markdown file of the package points to a file of the package', () => {
    const root = app.path('node_modules/zkraft');
    const pages = readdirSync(root, { recursive: true, encoding: 'utf8' }).filter(
      (path) => path.endsWith('.md') && !path.includes('node_modules'),
    );
    assert.ok(pages.includes('README.md'));
    const broken = pages.flatMap((page) =>
      [...readFileSync(join(root, page), 'utf8').matchAll(/\]\((?!https?:)([^)#\s]+)/g)]
        // The map of a task is for contributors, and says that its links need a clone.
        .filter(([, link = '']) => page !== 'ARCHITECTURE.md' || !link.endsWith('.ts'))
        .filter(([, link = '']) => !existsSync(join(root, dirname(page), link)))
        .map(([, link]) => `${page}: ${link}`),
    );
    assert.deepEqual(broken, []);
  });

  it('the package omits the secrets that cluster init writes', async () => {
    await app.node(
      'node_modules/zkraft/dist/src/cli/main.js',
      'cluster',
      'init',
      '--containers',
      '--out',
      'checkout/docker/secrets',
    );
    for (const path of ['package.json', 'docker']) {
      cpSync(app.path(`node_modules/zkraft/${path}`), app.path(`checkout/${path}`), { recursive: true });
    }
    assert.ok(existsSync(app.path('checkout/docker/secrets/encryption-key')));
    const listing = await app.run('npm', ['pack', './checkout', '--dry-run', '--json', '--ignore-scripts']);
    assert.match(listing, /docker\/compose\.yaml/);
    assert.doesNotMatch(listing, /docker\/secrets/);
  });

  it("an error from the prover's bundle is an instance of the client's error class", async () => {
    const program = `require('zkraft/prover').circuitFromFiles({ zkey: 'absent', wasm: 'absent' })
      .catch(async (error) => console.log(error instanceof (await import('zkraft/client')).ZkraftError));`;
    assert.equal(await app.node('-e', program), 'true');
  });

  it('the sample file that the help cites is found from the directory of an application', async () => {
    const args = ['trees', 'root', '--leaves', 'examples/leaves.json', '--depth', '4'];
    assert.match(await app.node('node_modules/zkraft/dist/src/cli/main.js', ...args), /^\d+$/);
  });

  it("a circom file can include the package's circomlib from a directory that has no node_modules", async () => {
    const source = 'pragma circom 2.0.0; include "circomlib/circuits/gates.circom"; component main = AND();';
    const directory = temporaryDirectory('include');
    writeFileSync(join(directory, 'and.circom'), source);
    const main = await app.node('-p', "require('path').resolve('node_modules/zkraft/dist/src/cli/main.js')");
    const args = [main, 'setup', '--circom', 'and.circom', '--out', '.'];
    assert.match(
      (await promisify(execFile)(process.execPath, args, { cwd: directory })).stdout,
      /Wrote .*circuit\.zkey/,
    );
  });

  it('zkraft prove loads one bundle and only two of the direct dependencies', async () => {
    const dependencies = await app.node('-p', "Object.keys(require('zkraft/package.json').dependencies).join()");
    const outsideBundle = commandModules.filter((name) => !name.startsWith('dist/bundles/cli/'));
    assert.deepEqual(
      outsideBundle.filter((name) => name.startsWith('dist/') || dependencies.split(',').includes(name)),
      ['dist/bundles/code-cache.cjs', 'dist/src/cli/bundle.js', 'dist/src/cli/main.js', 'piscina', 'yargs'],
    );
  });

  it('the entry point of a proving thread loads only its bundle', async () => {
    const { modules } = await runAndListModules('node_modules/zkraft/dist/bundles/proving-thread.cjs');
    assert.deepEqual(modules, ['dist/bundles/proving-thread.cjs']);
  });

  it('an ES module can import the prover and generate a proof from circuit file paths and a bigint input', async () => {
    assert.equal(await app.node(app.write('prove.mjs', PROVER_ESM)), '36');
  });

  it("the command's bundle and the library's find the addon", { skip: NATIVE_SKIP }, async () => {
    const files = ['--zkey=square.zkey', '--wasm=square.wasm', '--input=input.json', '--out=native', '--data-dir=data'];
    const command = [process.execPath, 'node_modules/zkraft/dist/src/cli/main.js', 'prove', ...files];
    await app.run('env', ['ZKRAFT_ZKP_KERNEL=native', ...command]);
    assert.deepEqual(JSON.parse(readFileSync(app.path('native/public.json'), 'utf8')), ['36']);
    assert.equal(
      await app.node(app.write('native.mjs', PROVER_ESM.replace('threads: 2', "$&, kernel: 'native'"))),
      '36',
    );
  });

  for (const [file, load] of [
    ['drop-in.mjs', "import * as snarkjs from 'zkraft/snarkjs';"],
    ['drop-in.cjs', "const snarkjs = require('zkraft/snarkjs');"],
  ] as const) {
    it(`${file} proves with zkraft/snarkjs, loads no GPL package and exits by itself`, async () => {
      const call = "snarkjs.groth16.fullProve({ a: 6n }, 'square.wasm', 'square.zkey')";
      const program = `${load} ${call}.then((result) => console.log(...result.publicSignals));`;
      assert.deepEqual(await runAndListModules(app.write(file, program)), {
        output: '36',
        modules: ['dist/bundles/snarkjs.cjs', 'piscina'],
      });
    });
  }

  it('every zkraft library entry point can be used under Jest in CommonJS mode', async () => {
    app.write('libraries.test.js', JEST_TESTS);
    const flags = ['--runInBand', '--json', '--transform={}', '--testTimeout=300000', '--cacheDirectory=jest-cache'];
    assert.equal(JSON.parse(await app.node('node_modules/jest/bin/jest.js', ...flags)).numPassedTests, 8);
  });

  it('TypeScript finds valid declarations for every zkraft library entry point, from an ES module and from CommonJS', async () => {
    const files = ['typed.mts', 'typed.cts'].map((name) => app.write(name, TYPED_PROGRAM));
    const flags = ['--noEmit', '--strict', '--module', 'node16', '--target', 'es2022', '--types', 'node'];
    const tsc = join(PACKAGE_ROOT, 'node_modules/typescript/bin/tsc');
    // Those declarations need the types of WebGPU, which TypeScript 5 lacks.
    assert.doesNotMatch(await app.node(tsc, '--listFiles', ...flags, ...files), /error TS|webgpu\/device/);
  });

  for (const format of ['cjs', 'esm'] as const) {
    it(`a Node bundle of the verifier and client in ${format} format runs in an application that does not have zkraft installed`, async (t) => {
      const empty = new Application();
      t.after(() => empty.remove());
      const copy = empty.path(format === 'cjs' ? 'bundle.cjs' : 'bundle.mjs');
      cpSync(bundle(verifierProgram(''), { format }), copy);
      assert.equal(await empty.node(copy), VERIFIER_OUTPUT);
    });

    it(`a bundle in ${format} format that includes the prover fails with an error that recommends --external:zkraft`, async () => {
      await assert.rejects(
        app.node(bundle(PROVER_ESM, { format })),
        /Error\]?: zkraft was included .*--external:zkraft/,
      );
    });
  }

  it('a bundle that marks zkraft as external creates a proof', async () => {
    assert.equal(await app.node(bundle(PROVER_ESM, { format: 'cjs', external: ['zkraft'] })), '36');
  });

  it('a browser bundle of the verifier and client can embed a kernel module', async () => {
    const program = `import kernel from 'zkraft/kernels/int2.wasm';
      ${verifierProgram("{ kernel: 'int2', load: async () => kernel }")}`;
    const file = bundle(program, {
      platform: 'browser',
      format: 'esm',
      target: 'es2022',
      loader: { '.wasm': 'binary' },
    });
    assert.equal(await app.node(file), VERIFIER_OUTPUT);
  });
}
