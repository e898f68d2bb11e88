import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { commonCalls } from '../../../src/prover/backends/common-calls.ts';
import { ProofFinisher } from '../../../src/prover/backends/wasm/thread.ts';
import { Fr } from '../../../src/prover/bn254/index.ts';
import type { Verifier } from '../../../src/prover/pairing/verifier.ts';
import { ThreadlessVerifier } from '../../../src/prover/verifier/proof-verifier.ts';
import type { WitnessProvider } from '../../../src/prover/witness/provider.ts';
import { packClaim } from '../../support/mutated-proofs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { simulatedKey } from '../../support/simulated-proofs.ts';

const random = new SeededRandom(7);
const { key, prove } = simulatedKey(random, 2);
const claim = prove(random, [3n, 4n]);
const others = ['3', ((4n + 1n) % Fr.modulus).toString()];

const bad = { proof: claim.proof, publicSignals: others };
const items = [claim, bad, claim, bad, bad, bad, claim];
const error = new ZkraftError('proof_malformed', 'malformed');
/** A faulty verifier, which rejects every proof. Only the BigInt verifier can then accept one. */
const faulty = {
  verify: () => false,
  verifyBatch: () => items.map((_, index) => (index === 2 ? { index, error } : { index })),
} as unknown as Verifier;
const calls = commonCalls(new ProofFinisher(faulty), {} as WitnessProvider);

describe('second verification of rejected proofs', () => {
  it('a recheck covers the first four well-formed rejections, and drops those of valid proofs', async () => {
    const found = await calls['verify-packed']({ verificationKey: key, items: items.map(packClaim) });
    assert.deepEqual(
      found.map(({ index, confirmed }) => [index, confirmed]),
      [1, 2, 3, 4, 5, 6].map((index) => [index, index < 5]),
    );
    assert.equal(found[1]?.error?.code, 'proof_malformed');
  });

  it("a proving thread rechecks only the leader's calls", async () => {
    assert.equal(await calls.verify({ verificationKey: key, ...claim }), false);
    assert.equal((await calls['verify-batch']({ verificationKey: key, items })).length, items.length);
  });

  it('zkraft/verifier never rechecks', async () => {
    const verifier = new ThreadlessVerifier(faulty, 'int2', []);
    assert.equal(await verifier.verify(key, claim.proof, claim.publicSignals), false);
    assert.equal((await verifier.verifyBatch(key, items)).length, items.length);
  });
});
