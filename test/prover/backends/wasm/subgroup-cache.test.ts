import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { existsSync, mkdtempSync, readdirSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import {
  hasPassedSubgroupCheck,
  recordSubgroupCheck,
} from '../../../../src/prover/backends/wasm/groth16/subgroup-cache.ts';
import { G2_BYTES, g2ToMontgomery, parseZkey } from '../../../../src/prover/formats/index.ts';
import { chainCase } from '../../../support/proof-cases.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { twistPointOutsideG2 } from '../../../support/twist-point.ts';
import { hostFixture } from './host-fixture.ts';

const root = temporaryDirectory('subgroup-cache');

const { zkey } = await chainCase(4, 7n);
const b2Of = (key: Uint8Array): Uint8Array => parseZkey(key, { level: 'header' }).sections.b2;
const entryOf = (dir: string, key: Uint8Array) => ({
  dir,
  digest: createHash('sha256').update(b2Of(key)).digest('hex'),
});

function withLastB2Point(point: Uint8Array): Uint8Array {
  const key = new Uint8Array(zkey);
  b2Of(key).subarray(-G2_BYTES).set(point);
  return key;
}

const outsideG2 = withLastB2Point(g2ToMontgomery([twistPointOutsideG2()]));

describe('the subgroup cache', () => {
  it('WasmHost records a valid key in the subgroup cache, but rechecks and does not record a copy with one point outside G2', async () => {
    const cacheDir = join(root, 'new', 'directory');
    const { load } = await hostFixture({ cacheDir, circuitsMax: 0, onWarning: assert.fail });
    await load('key', zkey);
    assert.equal(hasPassedSubgroupCheck(entryOf(cacheDir, zkey)), true);
    await assert.rejects(load('key', outsideG2), { code: 'key_refused', message: /outside the subgroup/ });
    assert.equal(readdirSync(cacheDir).length, 1);
  });

  it('after a subgroup cache hit, WasmHost skips the subgroup check but still checks that points are on the curve', async () => {
    const cacheDir = join(root, 'forged');
    const offCurve = withLastB2Point(Buffer.alloc(G2_BYTES, 1));
    for (const key of [outsideG2, offCurve]) await recordSubgroupCheck(entryOf(cacheDir, key));
    const { load } = await hostFixture({ cacheDir });
    await assert.doesNotReject(load('outside G2', outsideG2));
    await assert.rejects(load('off the curve', offCurve), { code: 'key_refused', message: /not on the twisted curve/ });
  });

  it('if the cache directory cannot be created, a valid key loads with one warning and an invalid key is rejected', async () => {
    // A path below a regular file is unwritable even for root.
    writeFileSync(join(root, 'file'), '');
    const cacheDir = join(root, 'file', 'cache');
    const warnings: string[] = [];
    const { load } = await hostFixture({ cacheDir, onWarning: (message) => warnings.push(message) });
    await load('valid', zkey);
    await assert.rejects(load('invalid', outsideG2), { code: 'key_refused' });
    assert.deepEqual(
      warnings.map((message) => message.includes(cacheDir)),
      [true],
    );
  });

  it('a full subgroup cache deletes its oldest entries and keeps unrelated files', async () => {
    const dir = mkdtempSync(join(root, 'full-'));
    const create = (name: string, modifiedSeconds: number): void => {
      writeFileSync(join(dir, name), '');
      utimesSync(join(dir, name), modifiedSeconds, modifiedSeconds);
    };
    create('unrelated', 0);
    const has = (i: number): boolean => hasPassedSubgroupCheck({ dir, digest: String(i) });
    let count = 0;
    do {
      assert.ok(count < 20_000, 'the cache must be bounded');
      for (const end = count + 700; count < end; count++) create(`${count}.in-g2`, count + 1);
      assert.equal(await recordSubgroupCheck({ dir, digest: 'newest' }), undefined);
    } while (has(0));
    const kept = Array.from({ length: count }, (_, i) => has(i));
    assert.equal(kept.lastIndexOf(false) + 1, kept.indexOf(true));
    assert.ok(hasPassedSubgroupCheck({ dir, digest: 'newest' }) && existsSync(join(dir, 'unrelated')));
  });
});
