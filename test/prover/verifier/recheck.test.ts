import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { Fr } from '../../../src/prover/bn254/index.ts';
import { RECHECKS_MAX, verifyBatchWithRecheck, verifyWithRecheck } from '../../../src/prover/pairing/verifier.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { simulatedKey } from '../../support/simulated-proofs.ts';

const random = new SeededRandom(7);
const { key, prove } = simulatedKey(random, 2);
const claim = prove(random, [3n, 4n]);
const others = ['3', ((4n + 1n) % Fr.modulus).toString()];

describe('second verification of rejected proofs', () => {
  it('if the first verifier rejects a proof, verifyWithRecheck returns true for a valid proof and false for an invalid one', () => {
    const no = () => false;
    assert.equal(verifyWithRecheck(no, key, claim.proof, claim.publicSignals), true);
    assert.equal(verifyWithRecheck(no, key, claim.proof, others), false);
  });

  it('verifyWithRecheck does not recheck a proof that the first verifier accepts', () => {
    assert.equal(
      verifyWithRecheck(() => true, {}, {}, {}),
      true,
    );
  });

  it('verifyWithRecheck propagates an exception from the first verifier', () => {
    const malformed = () => {
      throw new RangeError('malformed');
    };
    assert.throws(() => verifyWithRecheck(malformed, key, claim.proof, claim.publicSignals), /malformed/);
  });

  it('verifyBatchWithRecheck rechecks only the first four well-formed items that the first verifier rejected, and does not report an item that passes the recheck', () => {
    const bad = { proof: claim.proof, publicSignals: others };
    const items = [claim, bad, claim, bad, bad, bad, claim];
    const malformed = new ZkraftError('proof_malformed', 'malformed');
    const first = () => [
      { index: 0 },
      { index: 1 },
      { index: 2, error: malformed },
      ...[3, 4, 5, 6].map((index) => ({ index })),
    ];
    assert.equal(RECHECKS_MAX, 4);
    assert.deepEqual(verifyBatchWithRecheck(first, key, items), [
      { index: 1, confirmed: true },
      { index: 2, error: malformed, confirmed: true },
      { index: 3, confirmed: true },
      { index: 4, confirmed: true },
      { index: 5, confirmed: false },
      { index: 6, confirmed: false },
    ]);
  });
});
