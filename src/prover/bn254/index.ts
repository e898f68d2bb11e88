/** The BigInt reference implementation of BN254, Groth16 and Poseidon. See README.md. */
export * from './core.ts';
export {
  applyMatrix,
  type Hash2,
  POSEIDON_FULL_ROUNDS,
  POSEIDON_PARTIAL_ROUNDS,
  POSEIDON_WIDTH,
  poseidon2Reference,
  poseidonParameters,
} from './poseidon.ts';
export * from './subgroup.ts';
