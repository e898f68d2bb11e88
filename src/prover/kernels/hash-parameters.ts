/**
 * Derives the parameters of the bulk Poseidon kernel, which evaluates the partial rounds as a recurrence.
 *
 * A partial round applies the S-box only to the first state element u, so the vector h of the other n elements, where
 * n is the number of inputs, evolves linearly. By linearity, the round constants of h can be moved to later values of
 * u. Round i, with the remaining constant k_i, has the S-box input y_i = u_i + k_i and output x_i = y_i^5, and the
 * mixing matrix maps (x_i, h_i) to (u_(i+1), h_(i+1)).
 *
 * The last n rounds determine h, so the state is a linear function of the 2n values in the *window*
 *   u_i, x_(i-1), u_(i-1), x_(i-2), ..., u_(i-n+1), x_(i-n)
 * The kernel therefore keeps only the window, with y in place of u, and computes y_(i+1) from x_i and the window. This
 * takes 2n + 1 products and one reduction; the sparse matrices of eprint 2019/458 take as many products and n + 1
 * reductions. The first window describes n imaginary earlier rounds, in which u is 0 and x is chosen to give the right
 * h. After the last partial round, h is recovered from the window.
 *
 * Scaling saves one product per row: the kernel holds each value divided by a factor, which is chosen so that the first
 * coefficient of the value's row is 1. The exceptions are the rows of x_(-2) to x_(-n), whose first coefficient is
 * zero, and the final row, which yields the hash.
 */
import { invariant, writeInteger } from '../../common/core/index.ts';
import { applyMatrix, Fr, POSEIDON_FULL_ROUNDS, poseidonParameters } from '../bn254/index.ts';
import type { Kernels } from './kernels.ts';

/**
 * Scratch space that `poseidon_words` needs, in packs (one field element per SIMD lane): two states of up to 17
 * elements, a window of up to 32, and two packs for each of up to 70 partial rounds.
 */
export const HASH_WORK_PACKS = 2 * 17 + 32 + 2 * 70;

const HALF = POSEIDON_FULL_ROUNDS / 2;

type Row = readonly bigint[];
type Matrix = readonly Row[];

const fifth = (x: bigint): bigint => Fr.pow(x, 5n);
const unitRow = (length: number, one: number): Row => Array.from({ length }, (_, i) => (i === one ? 1n : 0n));

function multiply(left: Matrix, right: Matrix): Matrix {
  const columns = (right[0] as Row).map((_, j) => right.map((row) => row[j] as bigint));
  return left.map((row) => applyMatrix(columns, row));
}

/** Inverts a square matrix over Fr by Gauss-Jordan elimination. */
export function inverseMatrix(matrix: Matrix): Matrix {
  const size = matrix.length;
  let rows: Row[] = matrix.map((row, i) => [...row, ...unitRow(size, i)]);
  for (let column = 0; column < size; column++) {
    const found = rows.findIndex((row, i) => i >= column && row[column] !== 0n);
    invariant(found >= 0, 'the matrix must be invertible');
    const [row] = rows.splice(found, 1) as [Row];
    const scale = Fr.inverse(row[column] as bigint);
    const pivot = row.map((x) => Fr.mul(x, scale));
    rows = rows.map((other) => other.map((x, j) => Fr.sub(x, Fr.mul(other[column] as bigint, pivot[j] as bigint))));
    rows.splice(column, 0, pivot);
  }
  return rows.map((row) => row.slice(size));
}

/** Returns the matrix that maps a window to the state. It expresses both in terms of h_(i-n) and the n values of x. */
function stateOfWindow(matrix: Matrix): Matrix {
  const n = matrix.length - 1;
  let state: Matrix = matrix.map((_, i) => unitRow(2 * n, i - 1));
  const window: Row[] = [];
  for (let round = 0; round < n; round++) {
    const x = unitRow(2 * n, n + round);
    state = multiply(matrix, [x, ...state.slice(1)]);
    window.unshift(state[0] as Row, x);
  }
  return multiply(state, inverseMatrix(window));
}

/** Returns the number of partial rounds of the hash of `arity` inputs. */
export const partialRounds = (arity: number): number =>
  poseidonParameters(arity).roundConstants.length - POSEIDON_FULL_ROUNDS;

/**
 * Returns the parameters for 1 to 16 inputs, in the order in which `poseidon_words` reads
 * them. A row consists of its coefficients, without a leading 1, and then its constant.
 */
export function hashParameterList(arity: number): bigint[] {
  const { roundConstants, matrix } = poseidonParameters(arity);
  const after = HALF + partialRounds(arity);
  const constants = (round: number): Row => roundConstants[round] as Row;
  // State element 0 starts at zero, so its first S-box output is precomputed.
  const list = constants(0).map((k, i) => (i === 0 ? fifth(k) : k));

  /** Appends a row whose operands are held divided by `factors`, and returns the factor of its result. */
  const append = (row: Row, factors: Row, constant: bigint, isScaled = true): bigint => {
    const terms = [...row.map((x, i) => Fr.mul(x, factors[i] as bigint)), constant];
    const factor = isScaled ? (terms.shift() as bigint) : 1n;
    const scale = Fr.inverse(factor);
    list.push(...terms.map((x) => Fr.mul(x, scale)));
    return factor;
  };
  /** Appends the three matrix steps that follow the S-boxes of `round`, and returns the factors of the last S-boxes. */
  const appendFullRounds = (round: number, boxed: Row): Row =>
    roundConstants
      .slice(round + 1, round + HALF)
      .reduce((factors, added) => matrix.map((row, i) => fifth(append(row, factors, added[i] as bigint))), boxed);

  const opening = appendFullRounds(0, new Array(arity + 1).fill(1n));
  const toState = stateOfWindow(matrix);
  const [next] = multiply(matrix, [new Array(2 * arity).fill(0n), ...toState.slice(1)]) as [Row];
  const fromState = inverseMatrix(toState.map((row) => row.filter((_, j) => j === 0 || j % 2 === 1)));

  // `pending` holds the constants that the state lacks, and `offsets` those that the window has in excess: k for a y.
  let pending = constants(HALF);
  const offsets: bigint[] = new Array(2 * arity).fill(0n).with(0, pending[0]);
  const withoutOffsets = (row: Row, i: number): bigint =>
    Fr.sub(pending[i] as bigint, applyMatrix([row], offsets)[0] as bigint);
  const window = multiply(fromState, matrix).flatMap((row, i) =>
    i === 0 ? [append(row, opening, pending[0] as bigint)] : [append(row, opening, 0n, i === 1), 0n],
  );
  for (let round = HALF + 1; round <= after; round++) {
    const carried = applyMatrix(matrix, pending.with(0, 0n));
    pending = constants(round).map((k, i) => Fr.add(k, carried[i] as bigint));
    window.unshift(fifth(window[0] as bigint));
    window.unshift(append([matrix[0]?.[0] as bigint, ...next], window, withoutOffsets(next, 0)));
    offsets.unshift(pending[0] as bigint, 0n);
  }
  const state = toState.map((row, i) =>
    i === 0 ? (window[0] as bigint) : append(row, window, withoutOffsets(row, i)),
  );
  append(matrix[0] as Row, appendFullRounds(after, state.map(fifth)), 0n, false);
  return list;
}

/** Writes Fr elements to consecutive packs at address `at`, each duplicated in all lanes. */
export function writePacks(kernels: Kernels, at: number, values: readonly bigint[]): void {
  const view = new DataView(kernels.memory.buffer);
  values.forEach((value, i) => {
    // Convert in place: a pack is larger than 32 bytes, and fr_read loads all of its input before it stores.
    const pack = at + i * kernels.packBytes;
    writeInteger(view, pack, value);
    kernels.exports.fr_read(pack, pack, 0, kernels.element('fr_plain'));
  });
}
