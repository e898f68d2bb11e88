import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import {
  Fr,
  G1,
  type G1Point,
  G2,
  type G2Point,
  rootOfUnity,
  verifyGroth16Reference,
} from '../../../src/prover/bn254/index.ts';
import { parseWtns, parseZkey } from '../../../src/prover/formats/index.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { lagrangeAt } from '../../support/lagrange.ts';
import { ceremonyCase, chainCase, merkleCase, noPublicSignalsCase, type ProofCase } from '../../support/proof-cases.ts';
import {
  inverseNttReference,
  nttByDefinition,
  nttReference,
  proveGroth16Reference,
  quotientScalars,
  toOddPointsReference,
} from '../../support/reference-prover.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { snarkjsProveWith } from '../../support/snarkjs-blinding.ts';
import { closeSnarkjs, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { writeWtns } from '../../support/wtns.ts';

const random = new SeededRandom(11);
const scalar = () => random.bigintBelow(Fr.modulus);
const scalars = (count: number) => Array.from({ length: count }, scalar);

after(closeSnarkjs);

describe('reference NTT', () => {
  it('the radix-2 NTT matches the definition and is undone by the inverse NTT', () => {
    for (const size of [1, 2, 4, 8, 32, 128]) {
      const edge = Array.from({ length: size }, (_, i) => (i % 3 === 0 ? Fr.modulus - 1n : 0n));
      for (const values of [scalars(size), edge]) {
        assert.deepEqual(nttReference(values), nttByDefinition(values), `size ${size}`);
        assert.deepEqual(inverseNttReference(nttReference(values)), values, `size ${size}, back`);
      }
    }
  });

  it('the NTT evaluates a polynomial at the powers of the root of unity', () => {
    // Evaluate 5 + 7 x^3 at w^2.
    const w = rootOfUnity(8);
    const values = nttReference([5n, 0n, 0n, 7n, 0n, 0n, 0n, 0n]);
    assert.equal(values[2], Fr.add(5n, Fr.mul(7n, Fr.pow(w, 6n))));
  });

  it('toOddPointsReference on 8 values matches Lagrange interpolation at the odd powers of the 16th root of unity', () => {
    const values = scalars(8);
    const shift = rootOfUnity(16);
    toOddPointsReference(values).forEach((value, i) => {
      const basis = lagrangeAt(8, Fr.pow(shift, BigInt(2 * i + 1)));
      const expected = basis.reduce((sum, l, j) => Fr.add(sum, Fr.mul(l, values[j] as bigint)), 0n);
      assert.equal(value, expected, `point ${2 * i + 1}`);
    });
  });

  it('the NTT rejects a size that is not a power of two', () => {
    for (const wrong of [0, 3, 12]) assert.throws(() => nttReference(scalars(wrong)), RangeError);
  });
});

describe('reference MSM', () => {
  it('msm equals the sum of the products in G1 and G2', () => {
    const special = [0n, 1n, Fr.modulus - 1n, 2n, 255n, 256n, 1n << 253n];
    const ks = [...special, ...scalars(6), 0n, 3n, 3n, 5n, Fr.modulus - 5n];
    const p1: G1Point[] = ks.map((_, i) => (i === 3 ? null : G1.multiply(G1.generator, BigInt(i + 1))));
    const p2: G2Point[] = ks.map((_, i) => (i === 3 ? null : G2.multiply(G2.generator, BigInt(i + 1))));
    // Include equal points with equal scalars, and two terms whose sum is the point at infinity.
    for (const list of [p1, p2] as unknown[][]) {
      list[ks.length - 3] = list[ks.length - 4];
      list[ks.length - 1] = list[ks.length - 2];
    }
    assert.ok(G1.equals(G1.msm(p1, ks), p1.map((p, i) => G1.multiply(p, ks[i] as bigint)).reduce(G1.add)));
    assert.ok(G2.equals(G2.msm(p2, ks), p2.map((p, i) => G2.multiply(p, ks[i] as bigint)).reduce(G2.add)));
    assert.equal(G1.msm([], []), null);
    assert.equal(G1.msm([p1[0] as G1Point, p1[0] as G1Point], [7n, Fr.modulus - 7n]), null);
  });
});

describe('reference Groth16 prover', () => {
  let cases: readonly ProofCase[];
  before(async () => {
    cases = [
      await ceremonyCase(),
      await merkleCase(),
      await chainCase(20, 7n),
      await chainCase(4, Fr.modulus - 1n),
      await noPublicSignalsCase(),
    ];
  });

  const prove = ({ zkey, wtns }: ProofCase, r: bigint, s: bigint) =>
    proveGroth16Reference(parseZkey(zkey), parseWtns(wtns), { r, s });

  it('the reference proof is byte-identical to the snarkjs proof for the same blinding factors', async () => {
    for (const each of cases) {
      for (const [r, s] of [
        [scalar(), scalar()],
        [1n, 1n],
        [Fr.modulus - 1n, 0n],
      ] as const) {
        const expected = await snarkjsProveWith(each.zkey, each.wtns, { r, s });
        const { proof, publicSignals } = prove(each, r, s);
        assert.equal(JSON.stringify(proof), JSON.stringify(expected.proof), each.name);
        assert.deepEqual(publicSignals, expected.publicSignals, each.name);
      }
    }
  });

  it('snarkjs and the reference verifier accept reference proofs', async () => {
    for (const each of cases) {
      const { proof, publicSignals } = prove(each, scalar(), scalar());
      assert.equal(verifyGroth16Reference(each.verificationKey, proof, publicSignals), true, each.name);
      assert.equal(await snarkjsVerify(each.verificationKey, publicSignals, proof), true, each.name);
    }
  });

  it('different blinding factors give a different proof with the same public signals', () => {
    const [one] = cases as [ProofCase];
    assert.notDeepEqual(prove(one, 1n, 2n).proof, prove(one, 2n, 1n).proof);
    assert.deepEqual(prove(one, 1n, 2n).publicSignals, prove(one, 2n, 1n).publicSignals);
  });

  it('the reference prover and snarkjs produce the same invalid proof from a witness that violates the constraints', async () => {
    const circuit = chainCircuit(20);
    const witness = circuit.witness(7n, 12345n);
    witness[9] = Fr.add(witness[9] ?? 0n, 1n);
    const { zkey, verificationKey } = cases[2] as ProofCase;
    const blinding = { r: scalar(), s: scalar() };
    const { proof, publicSignals } = proveGroth16Reference(parseZkey(zkey), parseWtns(writeWtns(witness)), blinding);
    assert.equal(verifyGroth16Reference(verificationKey, proof, publicSignals), false);
    const expected = await snarkjsProveWith(zkey, writeWtns(witness), blinding);
    assert.equal(JSON.stringify(proof), JSON.stringify(expected.proof));
  });

  it('quotientScalars returns only zeros for an all-zero witness, and at least one nonzero value for a valid witness', () => {
    const zkey = parseZkey((cases[2] as ProofCase).zkey);
    const nothing = new Array<bigint>(zkey.header.wires).fill(0n);
    assert.ok(quotientScalars(zkey, nothing).every((value) => value === 0n));
    const witness = chainCircuit(20).witness(7n, 12345n);
    assert.ok(quotientScalars(zkey, witness).some((value) => value !== 0n));
  });

  it('the reference prover rejects a witness of another circuit and out-of-range blinding factors', () => {
    const [small, , chain] = cases as [ProofCase, ProofCase, ProofCase];
    assert.throws(
      () => prove({ ...small, wtns: chain.wtns }, 1n, 1n),
      isCodedError('wtns_invalid', /25 wires, but the proving key has 14/),
    );
    assert.throws(() => prove(small, Fr.modulus, 1n), RangeError);
    assert.throws(() => prove(small, 1n, -1n), RangeError);
  });
});
