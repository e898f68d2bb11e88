/** Compares the ceremony functions of `zkraft/snarkjs` with those of snarkjs. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { zKey } from '../../src/prover/drop-in/index.ts';
import { foldKey } from '../../src/prover/internal.ts';
import { chainCircuit, writeR1cs } from '../support/chain-circuit.ts';
import { BLS12_381_R, closeSnarkjs, inMemory, loadSnarkjs, smallPtau } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const snarkjs = (await loadSnarkjs()).zKey as unknown as typeof zKey;
const { r1cs } = chainCircuit(6);
const ptau = await smallPtau(4);
const directory = temporaryDirectory('drop-in-zkey');
const [initial, contributed] = [inMemory(), inMemory()];
await snarkjs.newZKey(r1cs, ptau, initial);
await snarkjs.contribute(initial, contributed, 'Alice', 'entropy');
process.env.ZKRAFT_THREADS = '0';
after(closeSnarkjs);

const OUT = Symbol('a new file in memory');

/** Calls a function with a logger. Returns its result, its output file, and its messages apart from progress. */
async function observe(library: typeof zKey, name: keyof typeof zKey, ...args: unknown[]) {
  const [out, log] = [inMemory(), [] as string[]];
  const logger = {
    debug: () => {},
    info: (message: string) => message.startsWith('Reading') || log.push(message),
    error: () => log.push('error'),
  };
  const result = await library[name](...args.map((arg) => (arg === OUT ? out : arg)), logger);
  return { result, log, data: result instanceof Uint8Array ? out.data : undefined };
}

/** Asserts that both libraries behave identically, and returns what they did. */
async function compare(name: keyof typeof zKey, ...args: unknown[]) {
  const ours = await observe(zKey, name, ...args);
  assert.deepEqual(ours, await observe(snarkjs, name, ...args));
  return ours;
}

// This test must be first, because the original stays loaded.
it('a ceremony runs on paths and file objects, replaces its output, and does not load the original snarkjs', async () => {
  const fileName = join(directory, 'key.zkey');
  writeFileSync(fileName, 'old');
  await zKey.newZKey(inMemory(r1cs), ptau, fileName);
  assert.deepEqual(new Uint8Array(readFileSync(fileName)), initial.data);
  const key = inMemory();
  await zKey.contribute({ type: 'file', fileName }, key, 'Bob');
  await zKey.beacon(key, { type: 'file', fileName }, undefined, 'ab', 10);
  assert.equal(await zKey.verifyFromR1cs(r1cs, ptau, fileName), true);
  assert.equal(await zKey.verifyFromInit(initial, ptau, fileName), true);
  assert.ok(!Object.keys(createRequire(import.meta.url).cache).some((path) => path.includes('node_modules/snarkjs/')));
});

it('newZKey and beacon give the bytes, results and messages of snarkjs, which truncates a long name', async () => {
  assert.deepEqual((await compare('newZKey', r1cs, ptau, OUT)).data, initial.data);
  assert.equal((await compare('beacon', contributed, OUT, 'é'.repeat(70), '00Ff', '10')).result.length, 64);
});

it('contribute returns and logs the hash that both libraries then verify and list', async () => {
  const { result, log, data } = await observe(zKey, 'contribute', contributed, OUT, 'n'.repeat(70), 'entropy');
  const final = (await observe(zKey, 'beacon', data, OUT, '', 'abcd', 11)).data;
  const verified = await compare('verifyFromR1cs', r1cs, ptau, final).then(({ log }) => log.join('\n'));
  const [circuitHash = '', hash = ''] = log;
  assert.equal(hash.replace(/\s/g, ''), `ContributionHash:${Buffer.from(result).toString('hex')}`);
  assert.ok(verified.includes(circuitHash));
  assert.ok(verified.includes(hash.replace('Contribution Hash: ', `contribution #2 ${'n'.repeat(64)}:`)));
});

it('bad arguments give the same results as in snarkjs', async () => {
  assert.equal((await compare('newZKey', chainCircuit(20).r1cs, ptau, OUT)).result, -1);
  await assert.rejects(zKey.newZKey(r1cs, ptau.subarray(0, -100), inMemory()), { code: 'ptau_invalid' });
  for (const [hash, exponent] of [
    ['abc', 10],
    ['0xab', 10],
    ['ab'.repeat(256), 10],
    ['ab', 9],
    ['ab', 64],
  ]) {
    assert.equal((await compare('beacon', contributed, OUT, 'name', hash, exponent)).result, false);
  }
  const other = await observe(zKey, 'newZKey', chainCircuit(7).r1cs, ptau, OUT);
  assert.equal((await compare('verifyFromInit', other.data, ptau, contributed)).result, false);
  assert.equal(await zKey.verifyFromR1cs(chainCircuit(7).r1cs, ptau, contributed), false);
});

it('verifyFromInit accepts a folded key, and the original snarkjs handles bigMem files and BLS12-381', async () => {
  const big = { type: 'bigMem', data: [] as Uint8Array[] };
  await zKey.newZKey(r1cs, ptau, big);
  assert.deepEqual(new Uint8Array(Buffer.concat(big.data)), initial.data);

  const folded = join(directory, 'folded.zkey');
  await foldKey({ zkey: contributed.data as Uint8Array, r1cs, out: folded }, { threads: 0 });
  assert.equal(await zKey.verifyFromInit(initial, ptau, folded), true);

  const x = [[2, 1n]] as const;
  const sizes = { wires: 3, outputs: 1, publicInputs: 0, privateInputs: 1 };
  const blsR1cs = writeR1cs({ ...sizes, prime: BLS12_381_R, rows: [[x, x, [[1, 1n]]]] });
  const blsPtau = await smallPtau(2, 'bls12381');
  const [first, second] = [inMemory(), inMemory()];
  await zKey.newZKey(blsR1cs, blsPtau, first);
  await zKey.contribute(first, second, 'name', 'entropy');
  assert.equal(await zKey.verifyFromR1cs(blsR1cs, blsPtau, second), true);
  assert.equal(await zKey.newZKey(r1cs, blsPtau, inMemory()), -1);
});
