/** Shows that the search for remaining values in addon.integration.test.ts can fail, and tests the compiler's flags. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';
import { NATIVE_TIERS } from '../../../src/prover/node/index.ts';
import { NATIVE_SKIP, TIER_SKIPS, testKernels } from '../../support/kernels.ts';
import { buildChanged, buildWithProbes, leavingValues } from './addon-probes.ts';

/** Parts of the wipe: where each removes values, the tiers that need it, and a change to addon.c that removes it. */
const WIPES = [
  ['the stack', 'stack', NATIVE_TIERS, ['  wipe_stack(export->stackBytes);', '']],
  ['the 16 vector registers', 'registers', ['avx2'], ['{ _mm256_zeroall(); }', '{}']],
  ['the first 16 vector registers', 'registers', ['avx512'], ['  _mm256_zeroall();\n', '']],
  ['the last vector register', 'registers', ['avx512'], [',31; vpxord', '; vpxord']],
  ['the last mask register', 'registers', ['avx512'], [',7; kxorw', '; kxorw']],
] as const;

for (const [part, place, tiers, change] of WIPES) {
  for (const tier of tiers) {
    it(`without the wipe of ${part}, the functions of ${tier} leave values`, { skip: TIER_SKIPS[tier] }, async () => {
      const leaving = leavingValues(buildWithProbes(change), tier, await testKernels('fma2', 1 << 20));
      assert.ok(leaving[place].length >= 8, `${leaving[place]}`);
    });
  }
}

it('options in $CC that enable AVX-512 everywhere do not change the addon', { skip: NATIVE_SKIP }, (t) => {
  const expected = readFileSync(buildChanged());
  const compiler = process.env.CC || 'cc';
  t.after(() => Object.assign(process.env, { CC: compiler }));
  process.env.CC = `${compiler} -march=skylake-avx512 -mavx512bw`;
  assert.ok(readFileSync(buildChanged()).equals(expected));
});
