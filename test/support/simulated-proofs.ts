/**
 * Simulates valid Groth16 proofs for arbitrary public signals, without a circuit, using a key with a known trapdoor.
 *
 * The proof is (a * G1, b * G2, c * G1), where:
 * - G1 and G2 are the group generators.
 * - The scalars a and b are random.
 * - The scalar c is (a * b - alpha * beta - (IC_0 + sum of s_i * IC_i) * gamma) / delta.
 * - The s_i are the public signals.
 * - The scalars alpha, beta, gamma, delta and IC_i are the discrete logarithms of the key's points.
 */

import { Fr, G1, G2, g1ToJson, g2ToJson } from '../../src/prover/bn254/index.ts';
import type { Groth16Proof, VerificationKey } from '../../src/prover/formats/index.ts';
import { createFixedBase } from './fixed-base.ts';
import { finite } from './mutated-proofs.ts';
import type { SeededRandom } from './seeded-random.ts';

export interface SimulatedKey {
  readonly key: VerificationKey;
  /**
   * Simulates a proof for the public signals `publics`, which must be canonical Fr elements. `multiples` replaces the
   * random scalars of the proof points A and B; a scalar of 0 gives the point at infinity.
   */
  prove(
    random: SeededRandom,
    publics: readonly bigint[],
    multiples?: readonly [bigint, bigint],
  ): { proof: Groth16Proof; publicSignals: string[] };
}

/** The point at infinity in snarkjs JSON format. */
const INFINITY = {
  g1: ['0', '1', '0'],
  g2: [
    ['0', '0'],
    ['1', '0'],
    ['0', '0'],
  ],
} as const;
const [G1_TABLE, G2_TABLE] = [createFixedBase(G1, G1.generator, 4), createFixedBase(G2, G2.generator, 4)];
const timesG1 = (k: bigint) => (k === 0n ? INFINITY.g1 : g1ToJson(finite(G1_TABLE.multiply(k))));
const timesG2 = (k: bigint) => (k === 0n ? INFINITY.g2 : g2ToJson(finite(G2_TABLE.multiply(k))));

/** Generates a key with a random trapdoor. `inputs` overrides the discrete logarithms of the IC points. */
export function simulatedKey(random: SeededRandom, nPublic: number, inputs?: readonly bigint[]): SimulatedKey {
  const draw = () => random.bigintBelow(Fr.modulus - 1n) + 1n;
  const [alpha, beta, gamma, delta] = [draw(), draw(), draw(), draw()];
  const ic = inputs ?? Array.from({ length: nPublic + 1 }, draw);
  return {
    key: {
      protocol: 'groth16',
      curve: 'bn128',
      nPublic,
      vk_alpha_1: timesG1(alpha),
      vk_beta_2: timesG2(beta),
      vk_gamma_2: timesG2(gamma),
      vk_delta_2: timesG2(delta),
      IC: ic.map(timesG1),
    },
    prove(from, publics, multiples) {
      const drawn = [from, from].map((r) => r.bigintBelow(Fr.modulus - 1n) + 1n) as [bigint, bigint];
      const [a, b] = multiples ?? drawn;
      const input = publics.reduce((sum, s, i) => Fr.add(sum, Fr.mul(s, ic[i + 1] as bigint)), ic[0] as bigint);
      const c = Fr.sub(Fr.sub(Fr.mul(a, b), Fr.mul(alpha, beta)), Fr.mul(input, gamma));
      return {
        proof: {
          pi_a: timesG1(a),
          pi_b: timesG2(b),
          pi_c: timesG1(Fr.mul(c, Fr.inverse(delta))),
          protocol: 'groth16',
          curve: 'bn128',
        },
        publicSignals: publics.map(String),
      };
    },
  };
}
