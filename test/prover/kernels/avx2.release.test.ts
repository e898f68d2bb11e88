/** Shows that the scan of the stack in avx2.integration.test.ts can fail. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { AVX2_SKIP, testKernels } from '../../support/kernels.ts';
import { leavingValues, loadWithProbes } from './avx2-probes.ts';

it('without the wipe, the functions of the avx2 addon leave field elements on the stack', {
  skip: AVX2_SKIP,
}, async () => {
  const addon = loadWithProbes(['  wipe(export->stackBytes);', '']);
  assert.ok(leavingValues(addon, await testKernels('fma2', 1 << 20)).length >= 10);
});
