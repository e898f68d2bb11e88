/** Tests the errors for snarkjs keys that use a proof system other than Groth16 or a curve other than BN254. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { R } from '../../src/common/index.ts';
import { circuitFromFiles, parseVerificationKey } from '../../src/prover/internal.ts';
import { type Row, writeR1cs } from '../support/chain-circuit.ts';
import { zkraft } from '../support/cli.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { cachedFixture } from '../support/fixture-cache.ts';
import { BLS12_381_R, closeSnarkjs, inMemory, loadSnarkjs, smallPtau } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const { plonk, fflonk, zKey } = await loadSnarkjs();
const directory = temporaryDirectory('unsupported-keys');
after(closeSnarkjs);

const PRODUCT: Row = [[[2, 1n]], [[3, 1n]], [[1, 1n]]];

for (const { name, setup, power, curve, prime } of [
  { name: 'PLONK', setup: plonk.setup, power: 3, curve: 'bn128', prime: R },
  { name: 'FFLONK', setup: fflonk.setup, power: 6, curve: 'bn128', prime: R },
  { name: 'BLS12-381', setup: zKey.newZKey, power: 2, curve: 'bls12381', prime: BLS12_381_R },
]) {
  it(`the library and the "zkraft prove" command reject a ${name} key with an error that names the key type`, async () => {
    const { zkey, verificationKey } = await cachedFixture(['unsupported key', name, power], async () => {
      const r1cs = writeR1cs({ wires: 4, outputs: 1, publicInputs: 0, privateInputs: 2, rows: [PRODUCT], prime });
      const file = inMemory();
      await setup(inMemory(r1cs), inMemory(await smallPtau(power, curve)), file);
      return { zkey: file.data as Uint8Array, verificationKey: await zKey.exportVerificationKey(file) };
    });
    const code = curve === 'bn128' ? 'zkey_invalid' : 'zkey_curve_unsupported';
    await assert.rejects(circuitFromFiles({ zkey }), isCodedError(code, new RegExp(name)));
    assert.throws(() => parseVerificationKey(verificationKey), isCodedError('vkey_invalid', new RegExp(name)));
    const path = join(directory, 'circuit.zkey');
    writeFileSync(path, zkey);
    const run = await zkraft(['prove', '--zkey', path, '--wtns', 'unused', '--out', directory, '--threads', '0']);
    assert.equal(run.code, 2);
    assert.match(run.stderr, new RegExp(`${name}.*\\[${code}\\]`));
  });
}
