import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { Fq, Fr, G1, G2, g1ToJson, g2ToJson } from '../../../src/prover/bn254/index.ts';
import { weightModuloR } from '../../../src/prover/pairing/batch.ts';
import { CUBE_ROOT, ENDOMORPHISM_SCALAR } from '../../../src/prover/pairing/prepared-key.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import {
  type Claim,
  MUTATIONS,
  pointG1,
  pointG2,
  pointOfOrder,
  referenceOutcome,
  rerandomised,
} from '../../support/mutated-proofs.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { simulatedKey } from '../../support/simulated-proofs.ts';
import { closeSnarkjs, snarkjsProve, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { type VerificationBench, verificationBench } from '../../support/verification-bench.ts';
import { writeWtns } from '../../support/wtns.ts';

const random = new SeededRandom(SEED);
const signals = (count: number) => Array.from({ length: count }, () => random.bigintBelow(Fr.modulus));
after(closeSnarkjs);

describe('verification of snarkjs proofs', () => {
  it('the verifier accepts a snarkjs proof and rerandomized copies of it, but rejects the proof if a public signal changes', async () => {
    const circuit = chainCircuit(5);
    const { zkey, verificationKey } = await cachedSetup(circuit.r1cs);
    const claim = await snarkjsProve(zkey, writeWtns(circuit.witness(11n, 3n)));
    const bench = await verificationBench(verificationKey);
    assert.ok(bench.verify(claim));
    for (let i = 0; i < scaled(5, 30); i++) {
      const other = rerandomised(claim, verificationKey.vk_delta_2, random);
      assert.ok(bench.verify(other));
      if (i === 0) assert.ok(await snarkjsVerify(verificationKey, other.publicSignals, other.proof));
    }
    const [ax, ay] = claim.proof.pi_a;
    const negative = G2.neg(pointG2(claim.proof.pi_b));
    assert.ok(negative);
    const bothNegated = {
      proof: { ...claim.proof, pi_a: [ax, (Fq.modulus - BigInt(ay)).toString(), '1'], pi_b: g2ToJson(negative) },
      publicSignals: claim.publicSignals,
    };
    assert.ok(bench.verify(bothNegated));
    assert.ok(!bench.verify({ ...claim, publicSignals: ['1', ...claim.publicSignals.slice(1)] }));
  });
});

describe('the kernel verifier', () => {
  const simulated = simulatedKey(random, 2);
  const claims: Claim[] = Array.from({ length: scaled(70, 270) }, () => simulated.prove(random, signals(2)));
  const claimAt = (i: number): Claim => claims[i % claims.length] as Claim;
  let bench: VerificationBench;
  before(async () => {
    bench = await verificationBench(simulated.key);
  });

  it('verify accepts valid proofs', async () => {
    for (const claim of claims) assert.ok(bench.verify(claim));
    for (const claim of claims.slice(0, 4)) {
      assert.ok(await snarkjsVerify(simulated.key, claim.publicSignals, claim.proof));
      assert.equal(referenceOutcome(simulated.key, claim), true);
    }
  });

  it('verify gives the same result or error code as the reference verifier for every kind of mutated proof', () => {
    Object.entries(MUTATIONS).forEach(([name, mutate], i) => {
      const claim = mutate(claimAt(i), random, claimAt(i + 1)) as Claim;
      assert.equal(bench.outcome(claim), referenceOutcome(simulated.key, claim), name);
    });
  });

  it('verify accepts no randomly mutated proof', () => {
    const mutations = Object.entries(MUTATIONS);
    for (let i = 0; i < scaled(200, 1500); i++) {
      const [name, mutate] = mutations[i % mutations.length] as (typeof mutations)[number];
      const at = random.below(claims.length);
      const claim = mutate(claimAt(at), random, claimAt(at + 1)) as Claim;
      assert.notEqual(bench.outcome(claim), true, name);
    }
  });

  it('both verify and snarkjs return false for well-formed invalid proofs', async () => {
    for (const name of [
      'a bit flipped in a signal',
      'A negated',
      'C from another proof',
      'A and C swapped',
      'all signals zero',
    ]) {
      const claim = MUTATIONS[name]?.(claimAt(1), random, claimAt(2)) as Claim;
      assert.equal(await snarkjsVerify(simulated.key, claim.publicSignals, claim.proof), false, name);
      assert.equal(bench.outcome(claim), false, name);
    }
  });

  it('the error for a malformed proof names the invalid field', () => {
    const claim = claimAt(0);
    const off = ['1', '1', '1'];
    for (const field of ['pi_a', 'pi_c']) {
      const wrong = { ...claim, proof: { ...claim.proof, [field]: off } };
      assert.throws(() => bench.verify(wrong), isCodedError('proof_malformed', new RegExp(`^${field} is not a point`)));
    }
    const outsideG2 = { ...claim, proof: { ...claim.proof, pi_b: g2ToJson(pointOfOrder(10069n)) } };
    assert.throws(() => bench.verify(outsideG2), isCodedError('proof_malformed', /^pi_b .*outside the subgroup/));
    assert.throws(() => bench.verify({ ...claim, publicSignals: ['1'] }), isCodedError('public_signals_malformed'));
  });

  for (const count of [0, 1, 3, 70]) {
    it(`the verifier accepts valid proofs with ${count} public signals, both individually and in a batch`, async () => {
      const { key, prove } = simulatedKey(random, count);
      const other = await verificationBench(key);
      const edges = [0n, 1n, 2n, Fr.modulus - 1n, Fr.modulus - 2n];
      const lists = [signals(count), signals(count).map(() => 0n), ...edges.map((e) => signals(count).map(() => e))];
      const claimsHere = lists.map((list) => prove(random, list));
      for (const claim of claimsHere) assert.ok(other.verify(claim));
      assert.deepEqual(other.batch(claimsHere), []);
      assert.equal(referenceOutcome(key, claimsHere[0] as Claim), true);
      if (count === 0) return;
      const first = claimsHere[0] as Claim;
      for (let i = 0; i < count; i += 23) {
        assert.ok(!other.verify({ ...first, publicSignals: first.publicSignals.map((s, j) => (i === j ? '7' : s)) }));
      }
    });
  }

  it('verification is correct when the public input MSM adds equal or opposite points', async () => {
    const specialCases: readonly (readonly [readonly bigint[], readonly (readonly bigint[])[]])[] = [
      [
        [5n, Fr.modulus - 5n],
        [[1n], [2n], [0n]],
      ],
      [
        [5n, 5n, 5n],
        [
          [9n, 9n],
          [9n, Fr.modulus - 9n],
          [Fr.modulus - 1n, 0n],
          [3n, 3n],
          [1n, 1n],
        ],
      ],
      // Signals that are 1 are added in pairs.
      [
        [2n, 3n, 5n, 7n, 11n],
        [
          [1n, 1n, 1n, 1n],
          [1n, 0n, 1n, 1n],
          [0n, 1n, 6n, 1n],
        ],
      ],
    ];
    for (const [inputs, lists] of specialCases) {
      const { key, prove } = simulatedKey(random, inputs.length - 1, inputs);
      const other = await verificationBench(key);
      const all = lists.map((list) => prove(random, list));
      all.forEach((claim) => {
        assert.equal(referenceOutcome(key, claim), true);
        assert.ok(other.verify(claim));
      });
      assert.deepEqual(other.batch(all), []);
      const mixed = { proof: (all[0] as Claim).proof, publicSignals: (all[1] as Claim).publicSignals };
      assert.ok(!other.verify(mixed));
    }
  });

  it('the verifier rejects a verification key that lacks an IC point or whose gamma point is outside G2', async () => {
    await assert.rejects(
      verificationBench({ ...simulated.key, IC: simulated.key.IC.slice(1) }),
      isCodedError('vkey_invalid'),
    );
    await assert.rejects(
      verificationBench({ ...simulated.key, vk_gamma_2: g2ToJson(pointOfOrder(10069n)) }),
      isCodedError('vkey_invalid'),
    );
  });

  describe('batch verification', () => {
    const indices = (items: readonly Claim[]) => bench.batch(items).map(({ index }) => index);
    const swapC = (items: readonly Claim[], at: readonly number[]): Claim[] =>
      items.map((item, i) =>
        at.includes(i)
          ? (MUTATIONS['C from another proof']?.(item, random, claimAt(claims.length - 1)) as Claim)
          : item,
      );

    it('verifyBatch accepts valid batches of 0 to 64 proofs', () => {
      for (const size of [0, 1, 2, 3, 17, 64]) assert.deepEqual(bench.batch(claims.slice(0, size)), []);
      assert.deepEqual(bench.batch(new Array<Claim>(5).fill(claimAt(0))), [], 'five copies of one proof');
    });

    it('verifyBatch identifies every invalid item, whether one, two or all items are invalid', () => {
      const sizes = scaled([1, 2, 3, 8], [1, 2, 3, 8, 21]);
      for (const size of sizes) {
        const items = claims.slice(0, size);
        for (const at of [[0], [size - 1], [Math.floor(size / 2)], [0, size - 1], [...items.keys()]]) {
          assert.deepEqual(
            indices(swapC(items, at)),
            [...new Set(at)].sort((a, b) => a - b),
          );
        }
      }
    });

    it('verifyBatch reports malformed items with their error and verifies the rest', () => {
      const items = [...claims.slice(0, 8)];
      const mutate = (at: number, name: string) => {
        items[at] = MUTATIONS[name]?.(claimAt(at), random, claimAt(9)) as Claim;
      };
      mutate(0, 'B plus a point of small order');
      mutate(2, 'no proof');
      mutate(3, 'C from another proof');
      mutate(5, 'a signal + r');
      mutate(6, 'a bit flipped in A');
      assert.deepEqual(
        bench.batch(items).map(({ index, error }) => [index, error?.code]),
        [
          [0, 'proof_malformed'],
          [2, 'proof_malformed'],
          [3, undefined],
          [5, 'public_signals_malformed'],
          [6, 'proof_malformed'],
        ],
      );
    });

    it('verifyBatch detects two invalid proofs whose errors would cancel in an unweighted sum', () => {
      const shift = G1.multiply(G1.generator, 77n);
      const moved = (claim: Claim, by: typeof shift): Claim => {
        const c = G1.add(pointG1(claim.proof.pi_c), by);
        assert.ok(c);
        return { ...claim, proof: { ...claim.proof, pi_c: g1ToJson(c) } };
      };
      const items = [moved(claimAt(0), shift), claimAt(1), moved(claimAt(2), G1.neg(shift))];
      assert.deepEqual(indices(items), [0, 2]);
    });

    it('verifyBatch draws 128 random bits for each well-formed item, and fails if the random source returns only zeros', () => {
      const drawn: number[] = [];
      const zeros = (count: number) => new Uint8Array(count);
      assert.throws(() => bench.batch(claims.slice(0, 2), zeros), isCodedError('internal', /random/));
      const counting = (count: number) => {
        drawn.push(count);
        return random.bytes(count);
      };
      bench.batch([...claims.slice(0, 3), MUTATIONS['no proof']?.(claimAt(0), random, claimAt(1)) as Claim], counting);
      assert.deepEqual(drawn, [3 * 16]);
    });

    it('the G1 endomorphism equals multiplication by ENDOMORPHISM_SCALAR, and weightModuloR matches a direct computation', () => {
      const p = G1.multiply(G1.generator, 12345n);
      assert.ok(p);
      assert.deepEqual(G1.multiply(p, ENDOMORPHISM_SCALAR), { x: Fq.mul(CUBE_ROOT, p.x), y: p.y });
      const omega = ENDOMORPHISM_SCALAR;
      const digit = [0n, 1n, omega, Fr.mul(omega, omega)];
      for (let i = 0; i < 20; i++) {
        const [high, low] = [random.u64(), random.u64()];
        let plain = 0n;
        for (let j = 63n; j >= 0n; j--) {
          plain = Fr.create(2n * plain + (digit[Number(2n * ((high >> j) & 1n) + ((low >> j) & 1n))] as bigint));
        }
        assert.equal(weightModuloR({ high, low }), plain);
      }
      const small = new Set<bigint>();
      for (let high = 0n; high < 16n; high++)
        for (let low = 0n; low < 16n; low++) small.add(weightModuloR({ high, low }));
      assert.equal(small.size, 256);
    });
  });
});
