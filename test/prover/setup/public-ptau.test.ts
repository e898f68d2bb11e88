import assert from 'node:assert/strict';
import { createHash, Hash, randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { hermezFileFor, recognizePtau } from '../../../src/prover/setup/hermez.ts';

test("the Hermez files have the names, addresses and digests in snarkjs's README", () => {
  const readme = readFileSync(join(PACKAGE_ROOT, 'node_modules/snarkjs/README.md'), 'utf8');
  const rows = [...readme.matchAll(/^\|\s*(\d+)\s*\|[^|]*\|\s*\[(.+?)\]\((.+?)\)\s*\|\s*([0-9a-f]{128})/gm)];
  assert.equal(rows.length, 21);
  for (const [, power, name, url, blake2b] of rows) {
    assert.deepEqual(hermezFileFor(2 ** Number(power)), { name, url, blake2b });
  }
});

test('a small domain gets the smallest Hermez file, and no file is larger than 2^28', () => {
  assert.equal(hermezFileFor(2).name, 'powersOfTau28_hez_final_08.ptau');
  assert.throws(() => hermezFileFor(2 ** 29), { code: 'circuit_too_large' });
});

test('a file is recognized by the BLAKE2b-512 digest of all its bytes', async (t) => {
  // The repository contains no Hermez file, so the digest of a random file is replaced with a published one.
  const file = randomBytes(2 ** 20 + 1);
  const own = createHash('blake2b512').update(file).digest('hex');
  const digest: (this: Hash, encoding: 'hex') => string = Hash.prototype.digest;
  t.mock.method(Hash.prototype, 'digest', function (this: Hash) {
    return digest.call(this, 'hex').replace(own, hermezFileFor(2 ** 13).blake2b);
  });
  assert.equal(await recognizePtau(file), 'powersOfTau28_hez_final_13.ptau');
  assert.equal(await recognizePtau(file.subarray(0, -1)), undefined);
});

test('any other file is read to its end and is not recognized', async () => {
  const fractions: number[] = [];
  const onProgress = (fraction: number) => fractions.push(fraction);
  assert.equal(await recognizePtau(new Uint8Array(2.5 * 2 ** 20), { onProgress }), undefined);
  assert.deepEqual(fractions, [0.4, 0.8, 1]);
});

test('the event loop can cancel the hashing of a file', async () => {
  const controller = new AbortController();
  setImmediate(() => controller.abort());
  await assert.rejects(recognizePtau(new Uint8Array(2 ** 22), { signal: controller.signal }), { code: 'cancelled' });
});
