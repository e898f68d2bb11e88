/** Tests the tarball of `@zkraft/prover` as an application's only dependency. */
import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { poseidon2 } from 'poseidon-lite';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { semaphoreKeys, semaphorePathSignals } from '../support/foreign-packages.ts';
import { onEachGpuAdapter } from '../support/gpu-adapters.ts';
import { NATIVE_SKIP } from '../support/kernels.ts';
import { closeSnarkjs, inMemory, loadSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { Application } from './application.ts';
import { writeCheckFiles } from './check-files.ts';

const NAME = '@zkraft/prover';

const app = new Application({ [NAME]: NAME });
const installed = (path: string): string => readFileSync(app.path(`node_modules/${NAME}/${path}`), 'utf8');

before(async () => {
  await app.install([]);
  await writeCheckFiles(app);
});
after(() => app.remove());
after(closeSnarkjs);

/** Runs the body of an ES module in which the package's exports are globals. */
const run = (body: string): Promise<string> =>
  app.node(app.write('program.mjs', `Object.assign(globalThis, await import('${NAME}'));\n${body}`));

/** Adds one of this checkout's packages to the application, until the result is disposed. */
function withPackage(name: string): Disposable {
  symlinkSync(join(PACKAGE_ROOT, 'node_modules', name), app.path(`node_modules/${name}`));
  return { [Symbol.dispose]: () => rmSync(app.path(`node_modules/${name}`)) };
}

const proveWith = (
  backend: string,
  kernel = 'auto',
): string => `const prover = await createProver({ backend: '${backend}', kernel: '${kernel}', forceGpu: true, onWarning: console.log });
  const circuit = await circuitFromFiles({ zkey: 'circuit.zkey', wasm: 'circuit.wasm' });
  const { backend, publicSignals } = await prover.prove(circuit, { a: 6 });
  console.log(backend, ...publicSignals);
  await prover.close();`;

it('the installation has at most 9 MB, no GPL package and no install script', async (t) => {
  const bytes = 1024 * Number.parseInt(await app.run('du', ['-skL', 'node_modules']), 10);
  t.diagnostic(`${bytes} bytes on disk`);
  assert.ok(bytes <= 9e6, `${bytes} bytes`);
  assert.deepEqual(Object.keys(JSON.parse(installed('package.json')).dependencies), ['piscina']);
  const paths = readdirSync(app.path('node_modules'), { recursive: true, encoding: 'utf8' });
  for (const path of paths.filter((path) => /^(@[^/]+\/)?[^/]+\/package\.json$/.test(path))) {
    const { license, scripts = {} } = JSON.parse(readFileSync(app.path(`node_modules/${path}`), 'utf8'));
    assert.equal(license, 'MIT', path);
    assert.doesNotMatch(Object.keys(scripts).join(), /install/, path);
  }
  const notices = installed('dist/bundles/prover-standalone.cjs').split('/*! ').at(-1) as string;
  for (const name of ['@noble/hashes', 'csv-parse', 'lru-cache']) assert.ok(notices.includes(name), name);
  assert.doesNotMatch(notices, /GPL/);
  assert.match(await app.check('publint', NAME, '--strict'), /All good/);
});

for (const [file, imports] of Object.entries({
  'exports.mjs': `import { useAll } from './watch.cjs'; import { prover } from './prover-checks.cjs'; import * as zk from '${NAME}';`,
  'exports.cjs': `const { useAll } = require('./watch.cjs'), { prover } = require('./prover-checks.cjs'), zk = require('${NAME}');`,
})) {
  it(`${file} uses every export, and snarkjs verifies its proofs`, async () => {
    const program = `${imports} useAll(zk, prover).then((claims) => console.log(JSON.stringify(claims)));`;
    const claims: Parameters<typeof snarkjsVerify>[] = JSON.parse(await app.node(app.write(file, program)));
    assert.equal(claims.length, 3);
    for (const claim of claims) assert.equal(await snarkjsVerify(...claim), true);
  });
}

it('the examples in the README and the reference print what their comments say', async () => {
  const reference = readFileSync(join(PACKAGE_ROOT, 'docs/reference/sdk.md'), 'utf8').split(/^#+ /m);
  const names =
    'createProver prover.proveMerkle circuitFromFiles loadCircuit MerkleTree.build SparseMerkleTree.build initCeremony contributeToKey applyBeacon verifyCeremony foldKey';
  const sections = names.split(' ').map((name) => reference.find((text) => text.startsWith(`${name}\n`)) ?? '');
  const examples = sections.map((text) => /Example:\s+```ts\n([\s\S]*?)```/.exec(text)?.[1] ?? assert.fail(text));
  const readme =
    installed('README.md').match(/(?<=```js\n)[\s\S]*?(?=```)/g) ?? assert.fail('the README has no example');
  for (const code of [`{${examples.join('}{')}}`, ...readme]) {
    assert.equal(await run(code), code.match(/(?<=; \/\/ ).*/g)?.join('\n'));
  }
});

it('an absent optional backend names the package to install', async () => {
  const output =
    await run(`const report = ({ code, message }) => console.log(code, message.match(/npm install \\w+/)?.[0] ?? message);
    for (const backend of ['snarkjs', 'webgpu']) await createProver({ backend }).catch(report);`);
  assert.deepEqual(
    output.split('\n'),
    ['snarkjs', 'webgpu'].map((name) => `backend_unavailable npm install ${name}`),
  );
});

it('the snarkjs backend proves once snarkjs is installed', async () => {
  using _ = withPackage('snarkjs');
  assert.equal(await run(proveWith('snarkjs')), 'snarkjs 36');
});

it('the package has the addon, which proves on request', { skip: NATIVE_SKIP }, async () => {
  assert.equal(await run(proveWith('wasm', 'native')), 'wasm 36');
});

it('without the addon, a request for native fails with the reason, and the default kernels prove', async (t) => {
  const addon = app.path(`node_modules/${NAME}/dist/src/prover/kernels/binaries/native.node`);
  if (existsSync(addon)) {
    renameSync(addon, `${addon}.hidden`);
    t.after(() => renameSync(`${addon}.hidden`, addon));
  }
  const request = "await createProver({ kernel: 'native' }).catch(({ code, message }) => console.log(code, message));";
  const output = await run(`${request}\n${proveWith('wasm')}`);
  assert.match(output, /^backend_unavailable kernel native cannot run here: .*\nwasm 36$/);
  if (!NATIVE_SKIP) assert.match(output, /native\.node is missing/);
});

it('TypeScript finds valid declarations without the DOM library, from an ES module and from CommonJS', async () => {
  using _ = withPackage('@types');
  const program = `import * as zk from '${NAME}';
    zk.contributeToKey({ zkey: 'a.zkey', out: 'b.zkey' }).then(({ contributions }) => contributions[0].hash.length);
    ${["zk.createProver({ backend: 'none' })", 'zk.setUpCircuit'].map((call) => `// @ts-expect-error\n${call};`).join('\n')}`;
  const files = ['typed.mts', 'typed.cts'].map((name) => app.write(name, program));
  const flags = ['--noEmit', '--strict', '--module', 'node16', '--lib', 'es2022', '--types', 'node'];
  assert.equal(await app.node(join(PACKAGE_ROOT, 'node_modules/typescript/bin/tsc'), ...flags, ...files), '');
});

it('the browser entry has its files beside it, starts nothing in Node, and has declarations for a page', async () => {
  const program = `import { createProver } from '${NAME}/browser';
    createProver().catch((error: { code: string }) => console.log(error.code));`;
  assert.equal(await app.node(app.write('page.mjs', program.replace(': { code: string }', ''))), 'backend_unavailable');
  const names = readdirSync(app.path(`node_modules/${NAME}/dist/bundles/browser`));
  assert.deepEqual(names, ['paths.js', 'prover-worker.js', 'prover.js']);
  const typed = `${program}\ncreateProver().then((prover) => prover.prove({ zkey: new Blob(), wasm: 'a.wasm' }, { a: 1n }));`;
  const flags = ['--noEmit', '--strict', '--module', 'preserve', '--lib', 'es2022,dom', '--types', ''];
  const tsc = join(PACKAGE_ROOT, 'node_modules/typescript/bin/tsc');
  assert.equal(await app.node(tsc, ...flags, app.write('page.ts', typed)), '');
});

it("it proves with Semaphore's published key, and snarkjs verifies the proof", async () => {
  const files = await semaphoreKeys();
  const path = semaphorePathSignals({ index: 5, siblings: Array(20).fill('7') });
  const input = { secret: 1, message: 2, scope: 3, ...path };
  const output = await run(`const circuit = await circuitFromFiles(${JSON.stringify(files)});
    console.log(JSON.stringify(await (await createProver()).prove(circuit, ${JSON.stringify(input)})));`);
  const { proof, publicSignals } = JSON.parse(output);
  assert.deepEqual(publicSignals.slice(1), [`${poseidon2([3, 1])}`, '2', '3']);
  const key = await (await loadSnarkjs()).zKey.exportVerificationKey(inMemory(readFileSync(files.zkey)));
  assert.equal(await snarkjsVerify(key, publicSignals, proof), true);
});

onEachGpuAdapter('the webgpu backend proves once webgpu is installed', async (_run, { env }) => {
  using _ = withPackage('webgpu');
  assert.equal(await run(`Object.assign(process.env, ${JSON.stringify(env)});\n${proveWith('webgpu')}`), 'webgpu 36');
});
