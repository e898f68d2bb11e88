/** The BigInt reference implementation of BN254, Groth16 and Poseidon. See README.md. */
export * from './bn254.ts';
export * from './decimal-points.ts';
export * from './groth16.ts';
export * from './pairing.ts';
export {
  applyMatrix,
  type Hash2,
  POSEIDON_FULL_ROUNDS,
  POSEIDON_PARTIAL_ROUNDS,
  POSEIDON_WIDTH,
  poseidon2Reference,
  poseidonParameters,
} from './poseidon.ts';
export * from './prime-field.ts';
export * from './subgroup.ts';
export * from './tower.ts';
export * from './weierstrass.ts';
