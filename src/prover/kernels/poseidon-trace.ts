/**
 * The trace layout and parameters of the `poseidon2_trace` kernel, which witness generation uses.
 *
 * The trace records intermediate values of the hash in round order. Each value takes one pack (one field element per
 * SIMD lane). With x as the S-box input of a state element, each round records:
 *   full round      x, x^2, x^4 of elements 0, 1 and 2, then the three values x^5 + c
 *   partial round   x, x^2, x^4 of element 0
 * Here c is the constant that circomlib's optimized form adds before multiplying by the mixing matrix. S-box inputs are
 * identical in the kernel (see `sparseParameters`), in circomlib and in the Poseidon paper; only the elements that
 * bypass the S-box in partial rounds differ.
 */

import { invariant } from '../../common/core/index.ts';
import {
  applyMatrix,
  Fr,
  POSEIDON_FULL_ROUNDS,
  POSEIDON_PARTIAL_ROUNDS,
  POSEIDON_WIDTH,
  poseidonParameters,
} from '../bn254/index.ts';
import { inverseMatrix, writePacks } from './hash-parameters.ts';
import type { Kernels } from './kernels.ts';

const HALF = POSEIDON_FULL_ROUNDS / 2;
export const SBOX_PACKS = 3;
/** Offset in packs of the three recorded S-box outputs within a full round's trace. */
export const SBOX_OUTPUT_OFFSET = SBOX_PACKS * POSEIDON_WIDTH;
export const FULL_ROUND_PACKS = SBOX_OUTPUT_OFFSET + POSEIDON_WIDTH;

/**
 * Index of the first parameter that only the trace needs. There are three such parameters per full round, stored after
 * the permutation's parameters.
 */
export const TRACE_PARAMETERS_OFFSET =
  POSEIDON_WIDTH ** 2 + POSEIDON_FULL_ROUNDS * POSEIDON_WIDTH + 6 * POSEIDON_PARTIAL_ROUNDS + 4;

export const POSEIDON_TRACE_PACKS = FULL_ROUND_PACKS * POSEIDON_FULL_ROUNDS + SBOX_PACKS * POSEIDON_PARTIAL_ROUNDS;

/** Returns the trace index at which a full round (0 to 7) starts. Rounds 4 to 7 follow the partial rounds. */
const fullRound = (round: number): number =>
  FULL_ROUND_PACKS * round + (round < HALF ? 0 : SBOX_PACKS * POSEIDON_PARTIAL_ROUNDS);

/**
 * Returns the index of the trace pack that holds x^power, where x is the S-box input of state element `element` in full
 * round `round` (0 to 7).
 */
export const fullSboxPack = (round: number, element: number, power: 1 | 2 | 4): number =>
  fullRound(round) + SBOX_PACKS * element + Math.log2(power);

/**
 * Returns the index of the trace pack that holds x^5 + c. Here x is the S-box input of state element `element` in full
 * round `round`, and c is the constant that circomlib adds before multiplying by the mixing matrix. That constant is
 * zero in the last round.
 */
export const sboxOutputPack = (round: number, element: number): number =>
  fullRound(round) + SBOX_OUTPUT_OFFSET + element;

/**
 * Returns the index of the trace pack that holds x^power, where x is the S-box input of partial round `round`
 * (0 to 56).
 */
export const partialSboxPack = (round: number, power: 1 | 2 | 4): number =>
  FULL_ROUND_PACKS * HALF + SBOX_PACKS * round + Math.log2(power);

type Block = readonly [readonly [bigint, bigint], readonly [bigint, bigint]];

const entry = <T>(list: readonly T[], i: number): T => {
  const found = list[i];
  if (found === undefined) throw new RangeError(`index ${i} is out of range for a list of length ${list.length}`);
  return found;
};

/**
 * Returns the parameters of `poseidon2_trace`: the mixing matrix, each round's parameters, and then the constants that
 * only the trace needs.
 */
function parameterList(): bigint[] {
  const list = sparseParameters();
  invariant(
    list.length === TRACE_PARAMETERS_OFFSET,
    'the Poseidon parameter count must match the offset compiled into the kernels',
  );
  return [...list, ...constantsAfterBoxes().flat()];
}

/**
 * Returns the constants that circomlib adds to the S-box outputs, one vector per full round. circomlib adds round
 * constants before the mixing matrix, so each round's constants are multiplied by the inverse matrix. In a partial
 * round only the first constant stays, because it feeds an S-box; the other two are added to the previous round's
 * constants.
 */
function constantsAfterBoxes(): bigint[][] {
  const { roundConstants, matrix } = poseidonParameters();
  const inverse = inverseMatrix(matrix);
  const before = (round: number): bigint[] => applyMatrix(inverse, entry(roundConstants, round));
  let pending = before(HALF + POSEIDON_PARTIAL_ROUNDS);
  for (let round = HALF + POSEIDON_PARTIAL_ROUNDS - 1; round >= HALF; round--) {
    pending = entry(roundConstants, round).map((c, i) => (i === 0 ? c : Fr.add(c, entry(pending, i))));
    pending = applyMatrix(inverse, pending);
  }
  const rounds = Array.from({ length: HALF - 1 }, (_, i) => i);
  return [
    ...rounds.map((i) => before(1 + i)),
    pending,
    ...rounds.map((i) => before(HALF + POSEIDON_PARTIAL_ROUNDS + 1 + i)),
    [0n, 0n, 0n],
  ];
}

/**
 * Returns the permutation's parameters with sparse matrices for the partial rounds (eprint 2019/458, appendix B).
 *
 * An S-box on the first element commutes with any matrix that acts only on the other elements. A partial round's matrix
 * M is therefore factored as diag(1, B) * S, where B is M without its first row and column. The first row of the sparse
 * matrix S is the first row of M. The rest of the first column of S is B^-1 times the rest of the first column of M.
 * The remaining block of S is the identity. diag(1, B) is merged into the next round's matrix, so one multiplication by
 * diag(1, B) remains after the last partial round. The round constants of elements 1 and 2 similarly move forward into
 * the next full round.
 */
function sparseParameters(): bigint[] {
  const { roundConstants, matrix } = poseidonParameters();
  const m = (i: number, j: number): bigint => entry(entry(matrix, i), j);
  const list = matrix.flatMap((row) => [...row]);
  for (let round = 0; round < HALF; round++) list.push(...entry(roundConstants, round));

  let pending = [0n, 0n, 0n];
  let block: Block = [
    [1n, 0n],
    [0n, 1n],
  ];
  for (let round = HALF; round < HALF + POSEIDON_PARTIAL_ROUNDS; round++) {
    const constants = entry(roundConstants, round).map((c, i) => Fr.add(c, entry(pending, i)));
    const [k, ...others] = constants as [bigint, bigint, bigint];
    pending = applyMatrix(matrix, [0n, ...others]);
    // Multiply the mixing matrix by diag(1, block), the factor left over from the previous round.
    const first = [m(0, 1), m(0, 2)] as const;
    const v = [0, 1].map((j) => Fr.add(Fr.mul(first[0], entry(block[0], j)), Fr.mul(first[1], entry(block[1], j))));
    const column = [m(1, 0), m(2, 0)] as const;
    block = [0, 1].map((i) =>
      [0, 1].map((j) => Fr.add(Fr.mul(m(1 + i, 1), entry(block[0], j)), Fr.mul(m(1 + i, 2), entry(block[1], j)))),
    ) as unknown as Block;
    list.push(k, m(0, 0), ...v, ...solve(block, column));
  }
  list.push(...block[0], ...block[1]);
  for (let round = HALF + POSEIDON_PARTIAL_ROUNDS; round < POSEIDON_FULL_ROUNDS + POSEIDON_PARTIAL_ROUNDS; round++) {
    list.push(...entry(roundConstants, round).map((c, i) => Fr.add(c, entry(pending, i))));
    pending = [0n, 0n, 0n];
  }
  return list;
}

/** Returns block^-1 * [a, b], where `block` is a 2 x 2 matrix and [a, b] is a column vector. */
function solve(block: Block, [a, b]: readonly [bigint, bigint]): [bigint, bigint] {
  const [[p, q], [r, s]] = block;
  const scale = Fr.inverse(Fr.sub(Fr.mul(p, s), Fr.mul(q, r)));
  return [Fr.mul(scale, Fr.sub(Fr.mul(s, a), Fr.mul(q, b))), Fr.mul(scale, Fr.sub(Fr.mul(p, b), Fr.mul(r, a)))];
}

const COUNT = TRACE_PARAMETERS_OFFSET + POSEIDON_FULL_ROUNDS * POSEIDON_WIDTH;

/** Returns the number of bytes that `writePoseidonParameters` writes. */
export const poseidonParameterBytes = (kernels: Pick<Kernels, 'packBytes'>): number => COUNT * kernels.packBytes;

/** Writes the parameters of `poseidon2_trace` at address `at`. One copy serves all instances that share a memory. */
export function writePoseidonParameters(kernels: Kernels, at: number): void {
  writePacks(kernels, at, parameterList());
}
