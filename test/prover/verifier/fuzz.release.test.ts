/** Differential fuzzing of the verifier against snarkjs and the BigInt reference. */
import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { Fr } from '../../../src/prover/bn254/index.ts';
import { type Claim, MUTATIONS, referenceOutcome, rerandomised } from '../../support/mutated-proofs.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { simulatedKey } from '../../support/simulated-proofs.ts';
import { snarkjsDifferences } from '../../support/snarkjs-differences.ts';
import { closeSnarkjs, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { verificationBench } from '../../support/verification-bench.ts';
import { fuzzVerification } from './differential-fuzzer.ts';

const CASES = scaled(500, 5_000);
after(closeSnarkjs);

describe(`verifier fuzzing (seed ${SEED})`, () => {
  it('the kernel verifier agrees with the reference on rerandomized and mutated proofs', async () => {
    const random = new SeededRandom(SEED);
    const signals = () => Array.from({ length: 3 }, () => random.bigintBelow(Fr.modulus));
    const { key, prove } = simulatedKey(random, 3);
    const bench = await verificationBench(key);
    const claims: Claim[] = Array.from({ length: 20 }, () => prove(random, signals()));
    const mutations = Object.values(MUTATIONS);
    const claimAt = () => claims[random.below(claims.length)] as Claim;
    for (let i = 0; i < CASES / 8; i++) {
      const mutate = mutations[i % mutations.length] as (typeof mutations)[number];
      const claim =
        i % 5 === 0 ? rerandomised(claimAt(), key.vk_delta_2, random) : (mutate(claimAt(), random, claimAt()) as Claim);
      const expected = referenceOutcome(key, claim);
      assert.equal(bench.outcome(claim), expected, JSON.stringify(claim));
      if (expected === true) assert.ok(await snarkjsVerify(key, claim.publicSignals, claim.proof));
    }
  });

  it('on fuzzed proofs, the verifier disagrees with snarkjs only where its documented checks are stricter', async (t) => {
    const { failures, stricter, rejectedByBoth, batches } = await fuzzVerification({
      valid: Math.ceil(CASES / 5),
      mutated: CASES,
      seed: SEED,
    });
    t.diagnostic(`${rejectedByBoth} rejected by both, ${batches} batches, ${JSON.stringify(stricter)}`);
    assert.deepEqual(failures, []);
    assert.ok(rejectedByBoth > 150 && batches > 5);
    assert.ok(Object.keys(stricter).length >= 2);
    const listed = new Set(snarkjsDifferences(47).map(({ name }) => name));
    assert.deepEqual(
      Object.keys(stricter).filter((name) => !listed.has(name)),
      [],
    );
  });

  it('verifyBatch identifies exactly the mutated items of random batches', async () => {
    const random = new SeededRandom(SEED + 1);
    const { key, prove } = simulatedKey(random, 1);
    const bench = await verificationBench(key);
    const claims: Claim[] = Array.from({ length: 80 }, () => prove(random, [random.bigintBelow(Fr.modulus)]));
    const names = Object.keys(MUTATIONS);
    for (let i = 0; i < CASES / 50; i++) {
      const size = 1 + random.below(64);
      const share = [0, 1, 4, 16][i % 4] as number;
      const bad: number[] = [];
      const items = claims.slice(0, size).map((claim, index) => {
        if (random.below(16) >= share) return claim;
        bad.push(index);
        const mutate = MUTATIONS[names[random.below(names.length)] as string];
        return mutate?.(claim, random, claims[79] as Claim) as Claim;
      });
      assert.deepEqual(
        bench.batch(items).map(({ index }) => index),
        bad,
      );
    }
  });
});
