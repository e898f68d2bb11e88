import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { Fq, Fr, G1, G2, g1ToJson, g2ToJson } from '../../../src/prover/bn254/index.ts';
import {
  decodeProofUnchecked,
  type Groth16Proof,
  PROOF_BYTES,
  parseProof,
  parsePublicSignals,
  parseVerificationKey,
  proofToBytes,
  type VerificationKey,
} from '../../../src/prover/formats/index.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';

type Json = Record<string, unknown>;

const g1 = (k: bigint) => {
  const p = G1.multiply(G1.generator, k);
  assert.ok(p);
  return g1ToJson(p);
};
const g2 = (k: bigint) => {
  const p = G2.multiply(G2.generator, k);
  assert.ok(p);
  return g2ToJson(p);
};

const proof: Groth16Proof = { pi_a: g1(5n), pi_b: g2(6n), pi_c: g1(7n), protocol: 'groth16', curve: 'bn128' };
const [ax, ay] = proof.pi_a;
const [bx, by] = proof.pi_b;
const STRAY = g2ToJson(twistPointOutsideG2());

describe('parseProof', () => {
  it('parseProof returns a valid proof unchanged', () => {
    assert.deepEqual(parseProof(JSON.parse(JSON.stringify(proof))), proof);
  });

  const wrong: readonly (readonly [string, unknown, RegExp])[] = [
    ['null', null, /^proof is null/],
    ['a list', [proof], /^proof/],
    ['text', JSON.stringify(proof), /^proof/],
    ['no pi_b', { ...proof, pi_b: undefined }, /^pi_b/],
    ['another protocol', { A: proof.pi_a, protocol: 'plonk' }, /^protocol.*PLONK proof.*snarkjs plonk verify/],
    ['another curve', { ...proof, curve: 'bls12381' }, /^curve.*BLS12-381/],
    ['A.x + q', { ...proof, pi_a: [(BigInt(ax) + Fq.modulus).toString(), ay, '1'] }, /^pi_a\[0\]/],
    ['q itself', { ...proof, pi_a: [Fq.modulus.toString(), ay, '1'] }, /^pi_a\[0\]/],
    ['a plus sign', { ...proof, pi_a: [`+${ax}`, ay, '1'] }, /^pi_a\[0\]/],
    ['a minus sign', { ...proof, pi_a: [ax, `-${ay}`, '1'] }, /^pi_a\[1\]/],
    ['white space', { ...proof, pi_a: [`${ax} `, ay, '1'] }, /^pi_a\[0\]/],
    ['a line end', { ...proof, pi_a: [`${ax}\n`, ay, '1'] }, /^pi_a\[0\]/],
    ['full-width digits', { ...proof, pi_a: ['１', '２', '1'] }, /^pi_a\[0\]/],
    ['an empty string', { ...proof, pi_a: ['', ay, '1'] }, /^pi_a\[0\]/],
    ['an unsafe number', { ...proof, pi_a: [2 ** 53, 2, '1'] }, /^pi_a\[0\]/],
    ['a thousand digits', { ...proof, pi_a: ['1'.repeat(1000), ay, '1'] }, /^pi_a\[0\]/],
    ['z = 2', { ...proof, pi_a: [ax, ay, '2'] }, /^pi_a is not a point/],
    ['infinity', { ...proof, pi_a: ['0', '1', '0'] }, /^pi_a\[2\]/],
    ['zeros', { ...proof, pi_a: ['0', '0', '1'] }, /^pi_a is not a point/],
    ['too few coordinates', { ...proof, pi_a: [ax] }, /^pi_a/],
    ['too many coordinates', { ...proof, pi_a: [ax, ay, '1', '1'] }, /^pi_a/],
    ['a point off the curve', { ...proof, pi_c: [ax, (BigInt(ay) + 1n).toString(), '1'] }, /^pi_c is not/],
    ['a G2 point off the curve', { ...proof, pi_b: [by, bx, ['1', '0']] }, /^pi_b is not/],
    ['a G2 point outside the subgroup', { ...proof, pi_b: STRAY }, /^pi_b .*subgroup/],
    [
      'a G2 coordinate + q',
      { ...proof, pi_b: [[bx[0], (BigInt(bx[1]) + Fq.modulus).toString()], by, ['1', '0']] },
      /^pi_b\[0\]\[1\]/,
    ],
    ['a G2 z that is not one', { ...proof, pi_b: [bx, by, ['1', '1']] }, /^pi_b is not a point/],
    [
      'infinity in G2',
      {
        ...proof,
        pi_b: [
          ['0', '0'],
          ['1', '0'],
          ['0', '0'],
        ],
      },
      /^pi_b\[2\]/,
    ],
    ['a flat G2 point', { ...proof, pi_b: [...bx, ...by] }, /^pi_b/],
  ];

  it('parseProof rejects malformed proofs and names the invalid field', () => {
    for (const [name, json, message] of wrong) {
      assert.throws(() => parseProof(json), isCodedError('proof_malformed', message), name);
    }
  });

  it('parseProof rejects a proof after a small number is added to one of its point coordinates', () => {
    const coordinates: readonly (readonly [keyof Groth16Proof, number, number?])[] = [
      ['pi_a', 0],
      ['pi_a', 1],
      ['pi_b', 0, 0],
      ['pi_b', 1, 1],
      ['pi_c', 0],
      ['pi_c', 1],
    ];
    for (const [field, i, k] of coordinates) {
      for (let step = 1n; step <= 20n; step++) {
        const json = JSON.parse(JSON.stringify(proof)) as Record<string, (string | string[])[]>;
        const list = json[field] ?? [];
        const inner = k === undefined ? list : (list[i] as string[]);
        const at = k ?? i;
        inner[at] = (BigInt(inner[at] as string) + step).toString();
        assert.throws(() => parseProof(json), isCodedError('proof_malformed', new RegExp(`^${field}`)));
      }
    }
  });
});

describe('the binary proof encoding', () => {
  it('proofToBytes writes the points A, B and C as 256 bytes of big-endian coordinates, and decodeProofUnchecked restores the proof', () => {
    const bytes = proofToBytes(proof);
    assert.equal(bytes.length, PROOF_BYTES);
    const words = [ax, ay, ...bx, ...by, proof.pi_c[0], proof.pi_c[1]].map((v) =>
      BigInt(v).toString(16).padStart(64, '0'),
    );
    assert.equal(Buffer.from(bytes).toString('hex'), words.join(''));
    assert.deepEqual(decodeProofUnchecked(bytes), proof);
  });

  it('the encoding rejects the wrong length and a malformed number', () => {
    const bytes = proofToBytes(proof);
    for (const bad of [bytes.subarray(1), Buffer.concat([bytes, Buffer.alloc(1)]), new Uint8Array()]) {
      assert.throws(() => decodeProofUnchecked(bad), isCodedError('proof_malformed'));
    }
    assert.throws(() => proofToBytes({ ...proof, pi_a: ['x', ay, '1'] }), isCodedError('proof_malformed', /A\.x/));
  });
});

describe('public signals', () => {
  it('parsePublicSignals accepts every scalar, and an empty list', () => {
    const signals = ['0', '1', (Fr.modulus - 1n).toString()];
    assert.deepEqual(parsePublicSignals(signals, 3), signals);
    assert.deepEqual(parsePublicSignals([]), []);
  });

  it('parsePublicSignals rejects malformed or out-of-range values and a wrong number of signals [mutant:signal-range-unchecked]', () => {
    const cases: readonly (readonly [unknown, number | undefined, RegExp])[] = [
      [['1'], 2, /length 1, but the key requires exactly 2/],
      [['1', '0'], 1, /length 2/],
      [[Fr.modulus.toString()], undefined, /\[0\]/],
      [['1', Fr.modulus], undefined, /\[1\]/],
      [[-1n], undefined, /\[0\]/],
      [['-1'], undefined, /\[0\]/],
      [[2 ** 53], undefined, /\[0\]/],
      [[null], undefined, /\[0\]/],
      // A sparse array cannot come from JSON, but a library caller can pass one.
      [new Array(1), undefined, /\[0\]/],
      ['1', undefined, /list/],
      [{ length: 1, 0: '1' }, undefined, /list/],
      [new Array(70_000).fill('1'), undefined, /at most/],
    ];
    for (const [json, count, message] of cases) {
      assert.throws(() => parsePublicSignals(json, count), isCodedError('public_signals_malformed', message));
    }
  });
});

describe('parseVerificationKey', () => {
  let key: VerificationKey;
  before(async () => {
    key = (await cachedSetup(chainCircuit(1).r1cs)).verificationKey;
  });

  it('parseVerificationKey accepts a valid key with or without vk_alphabeta_12', () => {
    assert.deepEqual(parseVerificationKey(JSON.parse(JSON.stringify(key))), key);
    const { vk_alphabeta_12: _, ...without } = key;
    assert.deepEqual(parseVerificationKey(without), without);
  });

  it('parseVerificationKey rejects malformed keys and names the invalid field', () => {
    const cases: readonly (readonly [Json, RegExp])[] = [
      [{ protocol: 'fflonk', vk_alpha_1: undefined }, /^protocol.*FFLONK verification key/],
      [{ curve: 'bls12381' }, /^curve/],
      [{ nPublic: 1 }, /^IC .*list of 2/],
      [{ nPublic: -1 }, /^nPublic/],
      [{ nPublic: 1.5 }, /^nPublic/],
      [{ nPublic: 1e9 }, /^nPublic/],
      [{ IC: key.IC.slice(1) }, /^IC/],
      [{ IC: [...key.IC, key.IC[0]] }, /^IC/],
      [{ IC: [key.IC[0], key.IC[1], ['0', '1', '0']] }, /^IC\[2\]\[2\]/],
      [{ IC: 'none' }, /^IC/],
      [{ vk_alpha_1: undefined }, /^vk_alpha_1/],
      [{ vk_alpha_1: ['1', '3', '1'] }, /^vk_alpha_1/],
      [{ vk_beta_2: STRAY }, /^vk_beta_2 .*subgroup/],
      [{ vk_gamma_2: STRAY }, /^vk_gamma_2 .*subgroup/],
      [{ vk_delta_2: STRAY }, /^vk_delta_2 .*subgroup/],
      [
        {
          vk_delta_2: [
            ['0', '0'],
            ['1', '0'],
            ['0', '0'],
          ],
        },
        /^vk_delta_2\[2\]/,
      ],
      [{ vk_alphabeta_12: [] }, /^vk_alphabeta_12/],
      [{ vk_alphabeta_12: 'x' }, /^vk_alphabeta_12/],
    ];
    for (const [change, message] of cases) {
      const json = JSON.parse(JSON.stringify({ ...key, ...change })) as unknown;
      assert.throws(
        () => parseVerificationKey(json),
        isCodedError('vkey_invalid', message),
        JSON.stringify(change).slice(0, 60),
      );
    }
    assert.throws(() => parseVerificationKey(undefined), isCodedError('vkey_invalid'));
  });
});
