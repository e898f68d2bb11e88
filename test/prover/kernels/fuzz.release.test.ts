/**
 * Fuzzes every field kernel against BigInt. Run this test on each new Node version, because the results also depend on
 * V8's compilers.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { isNativeKernel, loadAddon } from '../../../src/prover/node/index.ts';
import { TIER_NAMES, testKernels } from '../../support/kernels.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { buildWithProbes, fuzzAddon } from './addon-probes.ts';
import { fuzzKernels } from './harness.ts';

const CASES = scaled(100_000, 1_000_000);
/** Elements per fuzzing round. Each round has its own seed, so a failure can be replayed without the earlier rounds. */
const SLICE = 20_000;

describe(`field kernel fuzzing (seed ${SEED})`, () => {
  for (const name of TIER_NAMES) {
    it(`every ${name} field kernel matches BigInt on ${CASES} operands with extreme limbs`, async () => {
      const kernels = await testKernels(name, 1 << 20);
      const fuzz = isNativeKernel(name) ? fuzzAddon.bind(null, loadAddon(buildWithProbes(), name).addon) : fuzzKernels;
      for (let done = 0; done < CASES; done += SLICE) {
        const { failures } = fuzz(kernels, Math.min(SLICE, CASES - done), SEED + done);
        assert.equal(failures.length, 0, `${failures.slice(0, 3).join('; ')}; replay with --seed ${SEED + done}`);
      }
    });
  }
});
