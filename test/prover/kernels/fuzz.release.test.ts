/**
 * Fuzzes every field kernel against BigInt. Runs are deterministic. Set FUZZ_SEED to change the operands, and
 * FUZZ_CASES to change the number of elements per kernel. Run this test on each new Node version, because the results
 * also depend on V8's compilers.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { TIER_NAMES, testKernels } from '../../support/kernels.ts';
import { fuzzAddon, loadWithProbes } from './avx2-probes.ts';
import { fuzzKernels } from './harness.ts';

const SEED = Number(process.env.FUZZ_SEED ?? 1);
const CASES = Number(process.env.FUZZ_CASES ?? 1_000_000);
/** Elements per fuzzing round. Each round has its own seed, so a failure can be replayed without the earlier rounds. */
const SLICE = 20_000;

describe(`field kernel fuzzing (FUZZ_SEED=${SEED})`, () => {
  for (const name of TIER_NAMES) {
    it(`every ${name} field kernel matches BigInt on ${CASES} operands with extreme limbs`, async () => {
      assert.ok(Number.isInteger(SEED) && CASES >= 1, 'FUZZ_SEED must be an integer and FUZZ_CASES at least 1');
      const kernels = await testKernels(name, 1 << 20);
      const fuzz = name === 'avx2' ? fuzzAddon.bind(null, loadWithProbes()) : fuzzKernels;
      for (let done = 0; done < CASES; done += SLICE) {
        const { failures } = fuzz(kernels, Math.min(SLICE, CASES - done), SEED + done);
        assert.equal(failures.length, 0, `${failures.slice(0, 3).join('; ')}; replay with FUZZ_SEED=${SEED + done}`);
      }
    });
  }
});
