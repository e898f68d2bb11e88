/**
 * Proving does not check that a key's B2 points are in G2. These tests show that this is safe: a component outside G2
 * either cancels in the MSM, and the proof is that of the intact key, or it makes the proof invalid for every r and s.
 */
import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { Fr, G2, isInG2 } from '../../../../src/prover/bn254/index.ts';
import { factorOutsideG2, splitForG2 } from '../../../../src/prover/pairing/split-scalars.ts';
import { withB2Component } from '../../../support/altered-points.ts';
import { chainCircuit } from '../../../support/chain-circuit.ts';
import { cachedSetup } from '../../../support/compiled-circuits.ts';
import { TIER_NAMES } from '../../../support/kernels.ts';
import { pointG2, pointOfOrder, SMALL_ORDERS } from '../../../support/mutated-proofs.ts';
import { closeSnarkjs, snarkjsVerify } from '../../../support/snarkjs-oracle.ts';
import { twistPointOutsideG2 } from '../../../support/twist-point.ts';
import { ProofHarness } from '../../../support/wasm-proofs.ts';
import { writeWtns } from '../../../support/wtns.ts';

after(closeSnarkjs);

const chain = chainCircuit(10);
const { zkey, verificationKey } = await cachedSetup(chain.r1cs);
/** The wires of the chain circuit's public input, of its private input, and of the value that no constraint uses. */
const [TAG, X, UNUSED] = [2, 3, 4];
const wtnsOf = (unused: bigint, x = 3n, tag = 5n) => writeWtns(chain.witness(x, tag).with(UNUSED, unused));

const [ORDER] = SMALL_ORDERS;
const SMALL = pointOfOrder(ORDER);
const LARGE = G2.multiply(twistPointOutsideG2(), R);
const BLINDING = { r: R / 3n, s: R / 5n };
const OUTSIDE = { code: 'proof_malformed', field: 'pi_b' };

const intact = await ProofHarness.create('int2', zkey, wtnsOf(0n), 'plain');
const expected = intact.prove(BLINDING);

it('snarkjs accepts the proof with which the others are compared', async () => {
  assert.equal(await snarkjsVerify(verificationKey, intact.publicSignals, expected), true);
});

/** Returns a scalar whose parts map a point of `order` to infinity. A small change alters only the first part. */
const scalarThatRemoves = (order: bigint): bigint => R / 7n - (factorOutsideG2(splitForG2(R / 7n)) % order);

it('no blinding factor removes a component of small order from B [mutant:blinding-removes-component]', async () => {
  for (const order of SMALL_ORDERS) {
    const altered = withB2Component(zkey, UNUSED, pointOfOrder(order));
    const harness = await ProofHarness.create('int2', altered, wtnsOf(1n), 'plain');
    const blinding = { r: Fr.inverse(scalarThatRemoves(order)), s: 7n };
    await assert.rejects(harness.verify(verificationKey, harness.prove(blinding), harness.publicSignals), OUTSIDE);
    assert.equal(await intact.verify(verificationKey, intact.prove(blinding), intact.publicSignals), true);
  }
});

for (const tier of TIER_NAMES) {
  describe(`points outside G2 with ${tier} kernels`, () => {
    for (const tables of ['plain', 'precomputed', 'streamed'] as const) {
      it(`with ${tables} tables, B is outside G2 unless the scalar cancels the component`, async () => {
        for (const [component, cancelling] of [
          [SMALL, [0n, ORDER, ORDER << 200n]],
          [LARGE, [0n]],
        ] as const) {
          const harness = await ProofHarness.create(tier, withB2Component(zkey, UNUSED, component), wtnsOf(1n), tables);
          for (const value of cancelling) assert.deepEqual(harness.proveFrom(wtnsOf(value), BLINDING), expected);
          for (const proof of [harness.proveInParts(BLINDING, 3), harness.proveFrom(wtnsOf(R / 7n), BLINDING)])
            await assert.rejects(harness.verify(verificationKey, proof, harness.publicSignals), OUTSIDE);
        }
      });
    }

    it('opposite components cancel if their scalars are equal, and equal components do not', async () => {
      const wtns = wtnsOf(0n, R / 7n, R / 7n);
      const prove = async (second: typeof SMALL | null) => {
        const altered = withB2Component(withB2Component(zkey, X, SMALL), TAG, second);
        return (await ProofHarness.create(tier, altered, wtns)).prove(BLINDING);
      };
      assert.deepEqual(await prove(G2.neg(SMALL)), intact.proveFrom(wtns, BLINDING));
      assert.equal(isInG2(pointG2((await prove(SMALL)).pi_b)), false);
    });

    it('a proof from the cached sums of a batch is that of the intact key, or its B is outside G2', async () => {
      const harness = await ProofHarness.create(tier, withB2Component(zkey, UNUSED, SMALL), wtnsOf(0n));
      const batch = harness.incremental();
      // The differences between the last three values wrap around r, so a component remains although the value is 0.
      const outcomes = [0n, 1n, ORDER, 0n, R / 3n + 1n, 2n * (R / 3n + 1n), 0n].map((value) => {
        const { proof } = batch.prove(wtnsOf(value), BLINDING);
        if (!isInG2(pointG2(proof.pi_b))) return 'outside';
        assert.deepEqual(proof, expected);
        return 'intact';
      });
      assert.deepEqual(outcomes, ['intact', 'outside', 'intact', 'intact', 'outside', 'outside', 'outside']);
    });
  });
}
