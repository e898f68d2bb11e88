/** Validates keys that snarkjs generated, with and without their powers-of-tau file. */
import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { sha256Hex } from '../../../src/common/index.ts';
import { validateCircuit } from '../../../src/prover/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { hostileCircuit } from '../../support/hostile-calculators.ts';
import { closeSnarkjs, inMemory, loadSnarkjs, type MemoryFile, smallPtau } from '../../support/snarkjs-oracle.ts';
import { requestFor } from './requests.ts';

const { wasm, r1cs } = await hostileCircuit('honest');
const { zKey } = await loadSnarkjs();
const ptau = await smallPtau(3);
after(closeSnarkjs);

async function written(write: (file: MemoryFile) => Promise<unknown>): Promise<Uint8Array> {
  const file = inMemory();
  await write(file);
  return file.data as Uint8Array;
}
const contribute = (from: Uint8Array) => written((to) => zKey.contribute(inMemory(from), to, 'test', 'entropy'));
const beacon = (from: Uint8Array) => written((to) => zKey.beacon(inMemory(from), to, 'beacon', '0123', 10));
const initial = await written((to) => zKey.newZKey(inMemory(r1cs), inMemory(ptau), to));
const one = await beacon(await contribute(initial));
const two = await contribute(one);

it('validation reports a ceremony only for a verified key with at least two secret phase 2 contributions', async () => {
  for (const [files, expected] of [
    [{ zkey: one }, ['single-party', 'unverified', 1, undefined]],
    [{ zkey: one, ptau }, ['single-party', 'verified', 1, sha256Hex(ptau)]],
    [{ zkey: two }, ['unknown', 'unverified', 2, undefined]],
    [{ zkey: two, ptau }, ['ceremony', 'verified', 2, sha256Hex(ptau)]],
  ] as const) {
    const { manifest } = await validateCircuit(requestFor({ wasm, r1cs, ...files }));
    assert.deepEqual(
      [manifest.trustedSetup, manifest.setupCheck, manifest.contributions, manifest.ptauDigest],
      expected,
    );
  }
});

it('validation rejects a key that has no secret phase 2 contribution or was not derived from the ptau file', async () => {
  for (const [files, code, message] of [
    [{ zkey: initial }, 'key_refused', /no phase 2 contribution/],
    [{ zkey: await beacon(initial) }, 'key_refused', /only a public beacon/],
    [{ zkey: two, ptau: await smallPtau(3) }, 'key_refused', /zkey verify rejected the key \(Invalid alpha1/],
    [{ zkey: two, ptau: ptau.subarray(0, -9) }, 'ptau_invalid', /truncated/],
  ] as const) {
    await assert.rejects(validateCircuit(requestFor({ wasm, r1cs, ...files })), isCodedError(code, message));
  }
});
