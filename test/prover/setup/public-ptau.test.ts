import assert from 'node:assert/strict';
import { createHash, Hash, randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { PACKAGE_ROOT, setupStatusOf, sha256Hex } from '../../../src/common/index.ts';
import { publicPtauFor, recognizePtau } from '../../../src/prover/setup/public-ptau.ts';

test("the Hermez files have the names and digests in snarkjs's README", () => {
  const readme = readFileSync(join(PACKAGE_ROOT, 'node_modules/snarkjs/README.md'), 'utf8');
  const rows = [...readme.matchAll(/^\|\s*(\d+)\s*\|[^|]*\|\s*\[(.+?)\]\(.+?\)\s*\|\s*([0-9a-f]{128})/gm)];
  assert.equal(rows.length, 21);
  for (const [, power, name, blake2b] of rows) {
    const file = publicPtauFor(2 ** Number(power));
    assert.deepEqual([file.name, file.blake2b, file.url], [name, blake2b, `https://circom.info/${name}`]);
  }
});

test('a small domain gets the smallest Hermez file, and no file is larger than 2^28', () => {
  assert.equal(publicPtauFor(2).name, 'powersOfTau28_hez_final_08.ptau');
  assert.throws(() => publicPtauFor(2 ** 29), { code: 'circuit_too_large' });
});

test('every domain of a ceremony has an alternative on another host, and never one of an unconfirmed power', () => {
  for (let power = 1; power <= 24; power++) {
    const { url, alternative = assert.fail(`2^${power}`) } = publicPtauFor(2 ** power);
    const expected = Math.max(8, power === 9 || power === 11 ? power + 1 : power);
    assert.equal(alternative.name, `ppot_0080_${String(expected).padStart(2, '0')}.ptau`);
    assert.ok(alternative.url.endsWith(`/${alternative.name}`));
    assert.notEqual(new URL(alternative.url).host, new URL(url).host);
  }
  assert.equal(publicPtauFor(2 ** 25).alternative, undefined);
});

/** Published SHA-256 digests of ppot_0080 files. That of the power 11 has only one source. */
const PPOT_11 = 'e6569fe93a6a3ba25b1d0aee9e314fee91820e4989b6b0eb34518b0149862284';
const PPOT_16 = 'ed3622a7c79b0b49aadd134ebbc5b77df8c8c59bccebdfd0d9bf2c1a51561cf9';

for (const [algorithm, published, name] of [
  ['blake2b512', publicPtauFor(2 ** 13).blake2b, 'powersOfTau28_hez_final_13.ptau'],
  ['sha256', PPOT_16, 'ppot_0080_16.ptau'],
  ['sha256', PPOT_11, 'unrecognized'],
] as const) {
  test(`the ${algorithm} digest of all its bytes identifies a file as ${name}`, async (t) => {
    // The repository contains no public file, so the digest of a random file is replaced with a published one.
    const file = randomBytes(2 ** 20 + 1);
    const own = createHash(algorithm).update(file).digest('hex');
    const digest: (this: Hash, encoding: 'hex') => string = Hash.prototype.digest;
    t.mock.method(Hash.prototype, 'digest', function (this: Hash) {
      return digest.call(this, 'hex').replace(own, published);
    });
    assert.equal((await recognizePtau(file)).ptauFile, name);
    assert.equal((await recognizePtau(file.subarray(0, -1))).ptauFile, 'unrecognized');
  });
}

test('any other file is read to its end and is not recognized', async () => {
  const fractions: number[] = [];
  const onProgress = (fraction: number) => fractions.push(fraction);
  const file = new Uint8Array(2.5 * 2 ** 20);
  assert.deepEqual(await recognizePtau(file, { onProgress }), {
    ptauFile: 'unrecognized',
    ptauDigest: sha256Hex(file),
  });
  assert.deepEqual(fractions, [0.4, 0.8, 1]);
});

test('a manifest that records a ppot_0080 file as unrecognized reports its name', () => {
  const nameOf = (ptauDigest?: string) =>
    setupStatusOf({ trustedSetup: 'ceremony', ptauFile: 'unrecognized', ptauDigest }).ptau_file;
  assert.deepEqual([PPOT_16, PPOT_11, undefined].map(nameOf), ['ppot_0080_16.ptau', 'unrecognized', 'unrecognized']);
});

test('the event loop can cancel the hashing of a file', async () => {
  const controller = new AbortController();
  setImmediate(() => controller.abort());
  await assert.rejects(recognizePtau(new Uint8Array(2 ** 22), { signal: controller.signal }), { code: 'cancelled' });
});
