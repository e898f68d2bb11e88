/**
 * Unusual inputs that snarkjs 0.7.6 accepts, with zkraft's result for each. Every input satisfies the pairing equation.
 * Keep this list consistent with docs/guides/prove-locally.md.
 */
import type { ErrorCode } from '../../src/common/index.ts';
import { Fq, Fr, G2, g2ToJson } from '../../src/prover/bn254/index.ts';
import { forge } from './forged-proofs.ts';
import { finite, pointG2 } from './mutated-proofs.ts';
import { SeededRandom } from './seeded-random.ts';
import { simulatedKey } from './simulated-proofs.ts';

export interface Example {
  readonly key: unknown;
  readonly proof: unknown;
  readonly publicSignals: unknown;
}

export interface SnarkjsDifference {
  /** Description of the difference. */
  readonly name: string;
  readonly code: ErrorCode | 'accepted';
  readonly examples: readonly Example[];
}

/** Builds the examples from seeded keys with two public signals. The second signal is zero. */
export function snarkjsDifferences(seed: number): readonly SnarkjsDifference[] {
  const random = new SeededRandom(seed);
  const draw = () => random.bigintBelow(Fr.modulus - 1n) + 1n;
  const { key, prove } = simulatedKey(random, 2);
  const { proof, publicSignals } = prove(random, [draw(), 0n]);
  const [first] = publicSignals as [string];
  const [ax, ay] = proof.pi_a;
  const [bx, by, bz] = proof.pi_b;
  const [cx, cy] = proof.pi_c;
  const hex = (text: string): string => `0x${BigInt(text).toString(16)}`;
  const plusQ = (text: string): string => (BigInt(text) + Fq.modulus).toString();
  const without = (object: object, field: string): object =>
    Object.fromEntries(Object.entries(object).filter(([name]) => name !== field));

  const proofs = (...changes: readonly object[]): Example[] =>
    changes.map((change) => ({ key, proof: { ...proof, ...change }, publicSignals }));
  const signals = (...lists: readonly unknown[]): Example[] =>
    lists.map((list) => ({ key, proof, publicSignals: list }));
  const keys = (...changed: readonly object[]): Example[] => changed.map((one) => ({ key: one, proof, publicSignals }));
  const row = (name: string, code: ErrorCode | 'accepted', examples: readonly Example[]): SnarkjsDifference => ({
    name,
    code,
    examples,
  });

  const z = draw();
  const zz = Fq.mul(z, z);
  const jacobianG2 = (point: readonly (readonly string[])[]) =>
    [zz, Fq.mul(zz, z), z].map((factor, i) => point[i]?.map((c) => Fq.mul(BigInt(c), factor)));
  const jacobian = [Fq.mul(BigInt(ax), zz), Fq.mul(BigInt(ay), Fq.mul(zz, z)), z].map(String);
  // Set only the proof point A to infinity. Both snarkjs and zkraft reject a proof whose point B is at infinity.
  const infinite = [{ key, ...prove(random, [1n, 0n], [0n, draw()]) }];
  const blank = simulatedKey(random, 2, [draw(), draw(), 0n]);
  const forgeries = ([1, -1] as const).map((sign): Example => {
    const delta = sign === 1 ? key.vk_gamma_2 : g2ToJson(finite(G2.neg(pointG2(key.vk_gamma_2))));
    const forgeableKey = { ...key, vk_delta_2: delta };
    return { key: forgeableKey, proof: forge(forgeableKey, publicSignals, sign), publicSignals };
  });

  return [
    row(
      'a coordinate plus q',
      'proof_malformed',
      proofs({ pi_a: [plusQ(ax), ay, '1'] }, { pi_b: [bx, [plusQ(by[0]), by[1]], bz] }, { pi_c: [cx, plusQ(cy), '1'] }),
    ),
    row('a coordinate in hexadecimal', 'accepted', proofs({ pi_a: [hex(ax), ay, '1'] })),
    row('a coordinate with leading zeros', 'accepted', proofs({ pi_c: [`0${cx}`, cy, '1'] })),
    row('a coordinate that is not a string', 'accepted', proofs({ pi_a: [BigInt(ax), ay, '1'] })),
    row(
      'a projective point with z other than 1',
      'accepted',
      proofs({ pi_a: jacobian }, { pi_b: jacobianG2(proof.pi_b) }),
    ),
    row(
      'a missing or non-canonical z coordinate',
      'accepted',
      proofs({ pi_a: [ax, ay, 1] }, { pi_a: [ax, ay, '0x1'] }, { pi_a: [ax, ay] }, { pi_b: [bx, by] }),
    ),
    row(
      'a point with extra coordinates',
      'proof_malformed',
      proofs({ pi_a: [ax, ay, '1', '7'] }, { pi_b: [[...bx, '7'], by, bz] }),
    ),
    row('A at infinity', 'proof_malformed', infinite),
    row('a proof with a wrong protocol', 'proof_malformed', proofs({ protocol: 'plonk' })),
    row('a proof with a wrong curve', 'proof_malformed', proofs({ curve: 'bls12381' })),
    row(
      'a proof without a protocol or curve',
      'accepted',
      ['protocol', 'curve'].map((name) => ({ key, proof: without(proof, name), publicSignals })),
    ),
    row('a key without a protocol or nPublic', 'accepted', keys(without(key, 'protocol'), without(key, 'nPublic'))),
    row('a key with a malformed vk_alphabeta_12', 'accepted', keys({ ...key, vk_alphabeta_12: [] })),
    row(
      'a key with hexadecimal or bigint coordinates',
      'accepted',
      keys({ ...key, vk_alpha_1: key.vk_alpha_1.map(hex) }, { ...key, vk_alpha_1: key.vk_alpha_1.map(BigInt) }),
    ),
    row('a proof with an unknown field', 'accepted', proofs({ extra: '1' })),
    row('omitted trailing zero signals', 'public_signals_malformed', signals([first])),
    row(
      'a signal in hexadecimal or with leading zeros',
      'accepted',
      signals([hex(first), '0'], [`0${first}`, '0'], [first, '00']),
    ),
    row('a signal that is not a string', 'accepted', signals([first, 0], [BigInt(first), '0'])),
    row('signals that are not an array', 'public_signals_malformed', signals({ 0: first, 1: '0', length: 2 })),
    row('a key with a wrong protocol', 'vkey_invalid', keys({ ...key, protocol: 'plonk' })),
    row('a key with an alternative curve name', 'accepted', keys({ ...key, curve: 'bn254' })),
    row('a key whose nPublic is wrong', 'vkey_invalid', keys({ ...key, nPublic: 1 })),
    row('a key with extra IC points', 'vkey_invalid', keys({ ...key, IC: [...key.IC, key.IC[0]] })),
    row('a key with an unknown field', 'accepted', keys({ ...key, extra: '1' })),
    row(
      'a key with a coordinate plus q',
      'vkey_invalid',
      keys({ ...key, vk_alpha_1: [plusQ(key.vk_alpha_1[0]), key.vk_alpha_1[1], '1'] }),
    ),
    row('a key with a point at infinity', 'vkey_invalid', [{ key: blank.key, ...blank.prove(random, [draw(), 0n]) }]),
    row('a key with delta = +-gamma', 'key_refused', forgeries),
    row('a key with delta = gamma in a different encoding', 'key_refused', [
      { ...(forgeries[0] as Example), key: { ...key, vk_delta_2: jacobianG2(key.vk_gamma_2) } },
    ]),
  ];
}
