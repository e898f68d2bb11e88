/**
 * Checks that the native tiers give the same proofs as `fma2` on the benchmark's circuits. TIER_CIRCUITS lists other
 * circuits. The keys of `email` and `dense-20` take several minutes each.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, it } from 'node:test';
import { type CircuitName, compileBuiltIn } from '../../../../bench/circuits/fixtures.ts';
import { R } from '../../../../src/common/index.ts';
import { singlePartySetup } from '../../../../src/prover/internal.ts';
import { benchCircuit } from '../../../support/bench-circuits.ts';
import { NATIVE_SKIP, NATIVE_TIER_NAMES } from '../../../support/kernels.ts';
import { verificationKeyFromZkey } from '../../../support/key-request.ts';
import { closeSnarkjs, snarkjsVerify } from '../../../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { ProofHarness } from '../../../support/wasm-proofs.ts';

const NAMES = (process.env.TIER_CIRCUITS ?? 'merkle-20,semaphore-20,sha256,dense-16').split(',') as CircuitName[];
const BLINDING = { r: R / 3n, s: R / 7n };

after(closeSnarkjs);

for (const name of NAMES) {
  it(`all tiers give the same valid proof of ${name}, also at addresses above 2 GiB`, {
    skip: NATIVE_SKIP,
  }, async (t) => {
    const paths = await benchCircuit(name);
    const wtns = readFileSync(paths.wtns);
    const keys = new Map<string, Uint8Array>([['standard', readFileSync(paths.zkey)]]);
    // Folded points need the constraints, which are not published with these keys.
    if (name !== 'semaphore-20' && name !== 'authv2') {
      const { r1cs } = await compileBuiltIn(name, temporaryDirectory(name), { signal: t.signal, onStage: () => {} });
      keys.set('folded', (await singlePartySetup(r1cs)).zkey);
    }
    for (const [kind, zkey] of keys) {
      const wasm = await ProofHarness.create('fma2', zkey, wtns, 'plain');
      assert.equal(wasm.circuit.key.isFolded, kind === 'folded');
      const expected = wasm.prove(BLINDING);
      assert.ok(await snarkjsVerify(verificationKeyFromZkey(zkey), wasm.publicSignals, expected));
      for (const tier of NATIVE_TIER_NAMES) {
        const low = await ProofHarness.create(tier, zkey, wtns, 'precomputed');
        assert.deepEqual(low.prove(BLINDING), expected, `${tier}, ${kind}`);
        const high = await ProofHarness.create(tier, zkey, wtns, 'plain', 2 ** 31);
        assert.ok(high.circuit.tables.h.indicesAt > 2 ** 31);
        assert.deepEqual(high.proveInParts(BLINDING, 3), expected, `${tier}, ${kind}, above 2 GiB`);
      }
    }
  });
}
