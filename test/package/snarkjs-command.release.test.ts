/** Compares the `snarkjs` command in the tarball of `@zkraft/snarkjs` with the original command. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { closeSnarkjs, smallPtau, snarkjsWtns } from '../support/snarkjs-oracle.ts';
import { Application } from './application.ts';

const app = new Application({ snarkjs: '@zkraft/snarkjs' });
const ROOTS = { original: PACKAGE_ROOT, zkraft: app.directory };
type Side = keyof typeof ROOTS;

/** Makes each process that has loaded the tarball's original snarkjs say so on standard error. */
const spy = app.write(
  'spy.cjs',
  `if (require('node:worker_threads').isMainThread) process.on('exit', () => {
    if (Object.keys(require.cache).some((path) => path.includes('snarkjs-original'))) console.error('forwarded', ...process.argv.slice(2, 5));
  });`,
);

/** Runs shell commands with one side's `snarkjs`. Standard input stays open. The output omits lines of progress. */
function shell(side: Side, script: string, directory: string = side) {
  const PATH = `${ROOTS[side]}/node_modules/.bin:${process.env.PATH}`;
  const options = { cwd: app.path(directory), env: { PATH, NODE_OPTIONS: `--require ${spy}` }, timeout: 240_000 };
  return new Promise<{ code: unknown; stdout: string; stderr: string }>((resolve) =>
    execFile('sh', ['-c', script], options, (error, stdout, stderr) =>
      resolve({ code: error ? error.code : 0, stdout: stdout.replace(/^.*: Reading .*\n/gm, ''), stderr }),
    ),
  );
}

const onBothSides = (script: string) => Promise.all([shell('zkraft', script), shell('original', script)]);
const read = (path: string): string => readFileSync(app.path(path), 'latin1');
const maskRandom = (text: string): string => text.replace(/(?<=Contribution Hash: )[\s\da-f]{152}|\d{60,}/g, '*');

function assertSameFiles(...names: string[]): void {
  for (const name of names) assert.equal(maskRandom(read(`zkraft/${name}`)), maskRandom(read(`original/${name}`)));
}

let scriptRuns: Awaited<ReturnType<typeof onBothSides>>;

before(async () => {
  await app.link([]);
  const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
  const root = await cachedCompile({
    text: 'pragma circom 2.1.6; template Root() { signal input a; a * a === 36; } component main = Root();',
  });
  const files = {
    'circuit.r1cs': r1cs,
    'circuit.wasm': wasm,
    'powersoftau.ptau': await smallPtau(2),
    'input.json': '{ "a": 6 }',
    'witness.wtns': await snarkjsWtns(wasm, { a: 6 }),
    'large.r1cs': chainCircuit(20).r1cs,
    'root.wasm': root.wasm,
    'root.zkey': (await cachedSetup(root.r1cs)).zkey,
    'false.json': '["37"]',
    'wrong.json': '{ "a": 987654 }',
    'broken.json': '{ "a": x987654 }',
  };
  for (const side of Object.keys(ROOTS)) {
    mkdirSync(app.path(side));
    for (const [name, contents] of Object.entries(files)) app.write(`${side}/${name}`, contents);
  }
  scriptRuns = await onBothSides(readFileSync(join(PACKAGE_ROOT, 'test/package/setup-to-verify.sh'), 'utf8'));
});
after(async () => {
  app.remove();
  await closeSnarkjs();
});

it('a script from setup to verification gives the same output and files, and only the export of the key is forwarded', () => {
  const [ours, theirs] = scriptRuns;
  assert.deepEqual([ours.code, theirs.code], [0, 0]);
  assert.equal(maskRandom(ours.stdout), maskRandom(theirs.stdout));
  assert.equal(ours.stderr, 'forwarded zkey export verificationkey\n');
  assertSameFiles('circuit_0000.zkey', 'proof.json', 'public.json');
});

it("each side verifies the other's key and proof, under their default names", async () => {
  const script = 'snarkjs zkey verify && snarkjs groth16 verify';
  const runs = await Promise.all([shell('zkraft', script, 'original'), shell('original', script, 'zkraft')]);
  for (const { code, stdout } of runs) {
    assert.equal(code, 0);
    assert.match(stdout, /contribution #1 First contributor:.*ZKey Ok!.*OK!/s);
  }
});

it('the other operations give the same output and files, also without public signals', async () => {
  const [ours, theirs] = await onBothSides(`set -e
    snarkjs -n=a=b ZKB circuit_0000.zkey beacon.zkey 0a0b 10 --unknown ''
    snarkjs zkesc public.json ../original/proof.json
    snarkjs g16f input.json root.wasm root.zkey root-proof.json empty.json`);
  assert.deepEqual(ours, { ...theirs, code: 0 });
  assertSameFiles('beacon.zkey', 'empty.json');
  const script = 'for name in g16p g16f; do rm proof.json; snarkjs $name; snarkjs g16v; done; snarkjs zkvi';
  assert.match((await shell('zkraft', script)).stdout, /OK!.*OK!.*ZKey Ok!/s);
});

it('a contribution prompts until it has entropy or the input ends, and --verbose shows progress', async () => {
  const contribute = 'snarkjs zkc circuit_0000.zkey other.zkey';
  for (const [script, prompts] of [
    [`${contribute} -e=text --verbose`, 0],
    [`${contribute} < /dev/null`, 1],
    [`(echo; yes) | ${contribute}`, 2],
  ] as const) {
    const { code, stdout } = await shell('zkraft', script);
    assert.deepEqual([code, stdout.split('(Entropy)').length - 1, stdout.includes('DEBUG')], [0, prompts, !prompts]);
  }
});

for (const [args, phrase] of [
  ['g16v verification_key.json false.json', /ERROR.*: Invalid proof\n/],
  ['g16f wrong.json root.wasm root.zkey', /ERROR.*: Error: Error: Assert Failed. Error in template Root_0 line: 1\n/],
  ['g16f broken.json', /ERROR.*: SyntaxError: .*is not valid JSON/],
  ['g16f "$(cat wrong.json)"', /ERROR/],
  ['zkc circuit_0000.zkey', /^Invalid number of parameters/],
  ['g16v a b c d', /^Invalid number of parameters/],
  ['g16p --help', /Usage/],
] as const) {
  it(`snarkjs ${args} has the original's exit code and message, without an input value`, async () => {
    const [ours, theirs] = await onBothSides(`snarkjs ${args}`);
    assert.equal(ours.code, theirs.code);
    for (const { stdout } of [ours, theirs]) assert.match(stdout, phrase);
    assert.doesNotMatch(ours.stdout + ours.stderr, /987654/);
  });
}

for (const [args, phrase] of [
  ['g16s large.r1cs powersoftau.ptau large.zkey', /ERROR.*: circuit too big for this power of tau ceremony/],
  ['zkb circuit_0000.zkey unused.zkey 0a 9', /ERROR.*: Invalid numIterationsExp/],
] as const) {
  it(`snarkjs ${args} has the original's message, but exits with 1`, async () => {
    const [ours, theirs] = await onBothSides(`snarkjs ${args}`);
    assert.deepEqual([ours.code, theirs.code], [1, 0]);
    for (const { stdout } of [ours, theirs]) assert.match(stdout, phrase);
  });
}

it('a result that cannot be printed gives exit code 1', { skip: process.platform !== 'linux' }, async () => {
  assert.equal((await shell('zkraft', 'snarkjs zkesc > /dev/null')).code, 0);
  assert.equal((await shell('zkraft', 'snarkjs zkesc > /dev/full')).code, 1);
});

it('a setup that cannot replace an earlier key keeps it and fails', async () => {
  assert.equal((await shell('zkraft', 'snarkjs g16s large.r1cs')).code, 1);
  assertSameFiles('circuit_0000.zkey');
});

it("zkraft serves every alias that the original's source gives to these operations", async () => {
  const source = readFileSync(join(PACKAGE_ROOT, 'node_modules/snarkjs/cli.js'), 'utf8');
  const entry = /cmd: "(?:groth16|zkey (?:contribute|beacon|verify|export soliditycalldata))(.*)[\s\S]*?alias: (.*),/g;
  const commands = [...source.matchAll(entry)].flatMap(([, parameters = '', aliases = '']) =>
    JSON.parse(aliases).map((alias: string) => alias.split(' -')[0] + ' 10'.repeat(parameters.split('<').length - 1)),
  );
  assert.equal(commands.length, 19);
  const { stdout, stderr } = await shell('zkraft', commands.map((args) => `snarkjs ${args}`).join('\n'), '.');
  assert.deepEqual([stdout.match(/ERROR.*ENOENT/g)?.length, stderr], [commands.length, '']);
});
