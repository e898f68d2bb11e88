/**
 * Types for snarkjs's Groth16 proofs and verification keys.
 *
 * Field elements are decimal strings. Points are in projective coordinates [x, y, z], with z = 1 except for the point
 * at infinity. A G2 coordinate [c0, c1] represents `c0 + c1 * u` in the quadratic extension field, where `u^2 = -1`.
 */
export type G1Json = readonly [string, string, string];
export type G2Json = readonly [readonly [string, string], readonly [string, string], readonly [string, string]];

/** A proof, as in snarkjs's proof.json. Points are projective coordinates in decimal strings. */
export interface Groth16Proof {
  readonly pi_a: G1Json;
  readonly pi_b: G2Json;
  readonly pi_c: G1Json;
  readonly protocol: 'groth16';
  readonly curve: 'bn128';
}

/** A verification key, as in snarkjs's verification_key.json. `nPublic` is the number of public signals. */
export interface VerificationKey {
  readonly protocol: 'groth16';
  readonly curve: 'bn128';
  readonly nPublic: number;
  readonly vk_alpha_1: G1Json;
  readonly vk_beta_2: G2Json;
  readonly vk_gamma_2: G2Json;
  readonly vk_delta_2: G2Json;
  /** The pairing e(alpha, beta), as snarkjs exports it. The zkraft verifiers do not rely on this value. */
  readonly vk_alphabeta_12?: unknown;
  /** The `nPublic + 1` points from which the verifier computes IC[0] + the sum of publicSignals[i] * IC[i + 1]. */
  readonly IC: readonly G1Json[];
}
