/** The two-input Poseidon hash of Merkle trees. src/common/core/poseidon.ts defines the hash for any number of inputs. */
import { poseidon } from '../../common/core/index.ts';

export { applyMatrix, POSEIDON_FULL_ROUNDS, poseidonParameters } from '../../common/core/index.ts';

/** A pure hash of two field elements. zkraft always uses circomlib's Poseidon(2). */
export type Hash2 = (left: bigint, right: bigint) => bigint;

export const POSEIDON_WIDTH = 3;
export const POSEIDON_PARTIAL_ROUNDS = 57;

/** Computes circomlib's Poseidon([left, right]). */
export const poseidon2Reference = (left: bigint, right: bigint): bigint => poseidon([left, right]);
