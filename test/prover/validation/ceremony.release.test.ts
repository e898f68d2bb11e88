/** Validates the keys of a ceremony, with and without their powers-of-tau file and folded points. */
import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { PTAU_SECRETS } from '../../../bench/internal/ceremony/ptau.ts';
import { sha256Hex } from '../../../src/common/index.ts';
import { validateCircuit } from '../../../src/prover/internal.ts';
import { ours, snarkjs, withPtau } from '../../support/ceremonies.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { withFolded } from '../../support/folded-points.ts';
import { hostileCircuit } from '../../support/hostile-calculators.ts';
import { closeSnarkjs } from '../../support/snarkjs-oracle.ts';
import { requestFor, validateHere } from './requests.ts';

after(closeSnarkjs);

const { wasm, r1cs } = await hostileCircuit('honest');
const { ptau } = await withPtau(r1cs);
const initial = await ours.init({ r1cs, ptau });
const one = await ours.beacon(await ours.contribute(initial));
const two = await snarkjs.contribute(one);
const { zkey: development } = await cachedSetup(r1cs);

it('validation reports a ceremony only for a verified key with at least two secret contributions, folded or not', async () => {
  for (const [files, expected] of [
    [{ zkey: development }, ['single-party', 'unverified', 0, undefined]],
    [{ zkey: await ours.contribute(await ours.contribute(development)) }, ['single-party', 'unverified', 2, undefined]],
    [{ zkey: one }, ['single-party', 'unverified', 1, undefined]],
    [{ zkey: one, ptau }, ['single-party', 'verified', 1, sha256Hex(ptau)]],
    [{ zkey: two }, ['unknown', 'unverified', 2, undefined]],
    [{ zkey: two, ptau }, ['ceremony', 'verified', 2, sha256Hex(ptau)]],
  ] as const) {
    for (const zkey of [files.zkey, await ours.fold(files.zkey, r1cs)]) {
      const { manifest } = await validateCircuit(requestFor({ wasm, r1cs, ...files, zkey }));
      assert.deepEqual(
        [manifest.trustedSetup, manifest.setupCheck, manifest.contributions, manifest.ptauDigest],
        expected,
      );
    }
  }
});

it('validation rejects a key that has no secret contribution or was not derived from the ptau file, folded or not', async () => {
  const other = await withPtau(r1cs, { secrets: { ...PTAU_SECRETS, alpha: 5n } });
  for (const [files, code, message] of [
    [{ zkey: initial }, 'key_refused', /no phase 2 contribution/],
    [{ zkey: await ours.beacon(initial) }, 'key_refused', /only a public beacon/],
    [{ zkey: development, ptau }, 'key_refused', /alpha1 differs/],
    [{ zkey: two, ptau: other.ptau }, 'key_refused', /alpha1 differs/],
    [{ zkey: two, ptau: ptau.subarray(0, -9) }, 'ptau_invalid', /truncated/],
  ] as const) {
    for (const zkey of [files.zkey, await ours.fold(files.zkey, r1cs)]) {
      await assert.rejects(validateHere({ wasm, r1cs, ...files, zkey }), isCodedError(code, message));
    }
  }
});

it('validation with an r1cs file rejects a wrong folded point [mutant:folded-points-registered]', async () => {
  // Replace the point of the last row with delta.
  const zkey = withFolded(await ours.fold(two, r1cs), (points) => points.copyWithin(-64, 0, 64));
  for (const files of [{ r1cs }, { r1cs, ptau }]) {
    const validating = validateHere({ wasm, zkey, ...files });
    await assert.rejects(validating, isCodedError('key_refused', /folded points do not match/));
  }
});
