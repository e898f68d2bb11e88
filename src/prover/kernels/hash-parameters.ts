/**
 * Derives the parameters of the bulk Poseidon kernel, which evaluates the partial rounds as a recurrence.
 *
 * A partial round applies the S-box only to the first state element u, so the vector h of the other two elements
 * evolves linearly. Write the mixing matrix in blocks as [[m, v], [w, B]], with a scalar m, a row v, a column w and a
 * 2 x 2 matrix B. Round i, with round constant k_i, has the S-box input y_i = u_i + k_i and output x_i = y_i^5. Then
 *   u_(i+1) = m * x_i + v * h_i     h_(i+1) = B * h_i + w * x_i
 * By linearity, the round constants of h can be moved to later values of u. B^2 = t * B - d, where t is the trace and
 * d the determinant of B (Cayley-Hamilton), which eliminates h:
 *   u_(i+1) = m * x_i + t * u_i - d * u_(i-1) + a * x_(i-1) + b * x_(i-2)
 *   where a = v * w - t * m and b = v * B * w - t * v * w + d * m.
 * This takes five products and one reduction; the sparse matrices of eprint 2019/458 take five products and three
 * reductions. Scaling saves another product: the kernel holds s_i * y_i and s_i^5 * x_i, with scale factors that
 * satisfy s_(i+1) = s_i^5 / m, so the coefficient of the scaled x_i is 1.
 *
 * The initial values x_(-1) and x_(-2) are chosen to reproduce the initial h. Both values are linear in the state, so
 * they are folded into the preceding round's matrix. After the last partial round, h is recovered from the last two
 * values of x and y. Every matrix row is scaled so that its first coefficient is 1, with two exceptions: the row of
 * x_(-2), whose first coefficient is zero, and the final row, which yields the hash.
 */
import { invariant } from '../../common/index.ts';
import {
  Fr,
  POSEIDON_FULL_ROUNDS,
  POSEIDON_PARTIAL_ROUNDS,
  POSEIDON_WIDTH,
  poseidonParameters,
} from '../bn254/index.ts';
import type { Kernels } from './kernels.ts';
import { writeWords } from './known-answers.ts';

/** Scratch space that `poseidon2_words` needs, in packs (one field element per SIMD lane). */
export const HASH_WORK_PACKS = 10;

const HALF = POSEIDON_FULL_ROUNDS / 2;
const AFTER = HALF + POSEIDON_PARTIAL_ROUNDS;
const { add, sub, mul, neg, inverse } = Fr;

type Row = readonly [bigint, bigint, bigint];
const sum = (...terms: readonly bigint[]): bigint => terms.reduce((x, y) => add(x, y), 0n);
const scaled = (k: bigint, row: Row): Row => row.map((x) => mul(k, x)) as unknown as Row;
const plus = (...rows: readonly Row[]): Row =>
  [0, 1, 2].map((i) => sum(...rows.map((row) => row[i] as bigint))) as unknown as Row;
/** Multiplies a row vector by a matrix. */
const times = (row: Row, matrix: readonly Row[]): Row => plus(...row.map((x, i) => scaled(x, matrix[i] as Row)));

/** Returns the parameters in the order in which `poseidon2_words` and the GPU Poseidon shader read them. */
export function hashParameterList(): bigint[] {
  const { roundConstants, matrix } = poseidonParameters() as unknown as {
    readonly roundConstants: readonly Row[];
    readonly matrix: readonly [Row, Row, Row];
  };
  const constants = (round: number): Row => roundConstants[round] as Row;
  const [[m, v0, v1], [w0, b00, b01], [w1, b10, b11]] = matrix;
  const trace = add(b00, b11);
  const determinant = sub(mul(b00, b11), mul(b01, b10));
  /**
   * The row vectors v and v * B from the file header, each with a leading zero to match the width of the state.
   */
  const v: Row = [0n, v0, v1];
  const vB: Row = [0n, add(mul(v0, b00), mul(v1, b10)), add(mul(v0, b01), mul(v1, b11))];
  const through = (row: Row): bigint => add(mul(row[1], w0), mul(row[2], w1));
  const a = sub(through(v), mul(trace, m));
  const b = sum(through(vB), neg(mul(trace, through(v))), mul(determinant, m));

  // Keep one constant per partial round, for state element 0, in `k`. The constants of the other two elements are
  // carried through the matrix into the next round, and finally into the first full round that follows.
  const k: bigint[] = [];
  let pending: Row = [0n, 0n, 0n];
  for (let round = HALF; round < AFTER; round++) {
    const [first, ...others] = plus(constants(round), pending);
    k.push(first);
    pending = matrix.map((row) => add(mul(row[1], others[0]), mul(row[2], others[1]))) as unknown as Row;
  }
  const last = plus(constants(AFTER), pending);
  k.push(last[0]);
  const constant = (i: number): bigint => k[i] ?? 0n;

  // Start with the first round's constants. State element 0 starts at zero, so its S-box output is precomputed.
  const list: bigint[] = [fifth(constants(0)[0]), ...constants(0).slice(1)];
  let sboxScales: Row = [1n, 1n, 1n];
  /**
   * Appends `rows` and their round constants `added` to `list`. Each row is scaled so that its first coefficient is 1,
   * and that coefficient is omitted. Returns each row's scale factor.
   */
  const write = (rows: readonly Row[], added: readonly bigint[]): Row =>
    rows.map((row, j) => {
      const over = row.map((factor, i) => mul(factor, inverse(sboxScales[i] as bigint)));
      const to = inverse(over[0] as bigint);
      list.push(...[over[1], over[2], added[j]].map((x) => mul(to, x as bigint)));
      return to;
    }) as unknown as Row;
  const afterSboxes = (scales: Row): Row => scales.map(fifth) as unknown as Row;
  for (let round = 1; round < HALF; round++) sboxScales = afterSboxes(write(matrix, constants(round)));

  // Derive the rows that start the recurrence (see the file header). These rows give the S-box outputs x_(-1) and
  // x_(-2) of two imaginary earlier rounds; the S-box input y_(-1) is taken to be 0.
  const first: Row = [1n, 0n, 0n];
  const x1 = scaled(inverse(b), plus(vB, scaled(neg(trace), v), scaled(determinant, first)));
  const x2 = scaled(inverse(b), plus(v, scaled(neg(trace), first), scaled(neg(a), x1)));
  const [yScale, x1Scale] = write([times(first, matrix), times(x1, matrix)], [constant(0), 0n]);
  // Append the row of x_(-2) directly. Its first coefficient is zero, so `write` could not scale that coefficient to 1.
  list.push(...times(x2, matrix).map((factor, i) => mul(factor, inverse(sboxScales[i] as bigint))));

  const n = POSEIDON_PARTIAL_ROUNDS;
  const scales = [yScale];
  for (let i = 0; i < n; i++) scales.push(mul(inverse(m), fifth(scales[i] as bigint)));
  const scale = (i: number): bigint => scales[i] ?? 1n;
  const sboxOutputScale = (i: number): bigint => (i === -1 ? x1Scale : i < 0 ? 1n : fifth(scale(i)));
  for (let i = 0; i < n; i++) {
    const to = scale(i + 1);
    const over = (factor: bigint, from: bigint): bigint => mul(mul(factor, to), inverse(from));
    list.push(
      over(trace, scale(i)),
      i === 0 ? 0n : over(neg(determinant), scale(i - 1)),
      over(a, sboxOutputScale(i - 1)),
      over(b, sboxOutputScale(i - 2)),
      mul(to, sum(constant(i + 1), neg(mul(trace, constant(i))), mul(determinant, constant(i - 1)))),
    );
  }

  sboxScales = afterSboxes([scale(n), ...appendRecoveryRows()] as unknown as Row);
  for (let round = 1; round < HALF; round++) sboxScales = afterSboxes(write(matrix, constants(AFTER + round)));
  list.push(...matrix[0].map((factor, i) => mul(factor, inverse(sboxScales[i] as bigint))));
  return list;

  /**
   * Appends the matrix rows that recover state elements 1 and 2 after the last partial round and add the next round's
   * constants. Returns the rows' scale factors.
   */
  function appendRecoveryRows(): bigint[] {
    const from = [sboxOutputScale(n - 1), scale(n), scale(n - 1), sboxOutputScale(n - 2)].map((s) => inverse(s));
    // Solve for h from v * h = a * x + t * u - d * u1 + b * x1 and v * B * h = t * v * h - d * u + b * x. The file
    // header defines the symbols; u1 and x1 are the previous round's values.
    const vh = [a, trace, neg(determinant), b];
    const vBh = vh.map((factor) => mul(trace, factor));
    vBh[0] = add(vBh[0] as bigint, b);
    vBh[1] = sub(vBh[1] as bigint, determinant);
    const over = inverse(sub(mul(v[1], vB[2]), mul(v[2], vB[1])));
    const solved = [
      [vB[2], neg(v[2])],
      [neg(vB[1]), v[1]],
    ] as const;
    return solved.map(([p, q], i) => {
      const factors = vh.map((factor, j) => mul(over, add(mul(p, factor), mul(q, vBh[j] as bigint))));
      const rest = add(mul(factors[1] as bigint, constant(n)), mul(factors[2] as bigint, constant(n - 1)));
      const row = factors.map((factor, j) => mul(factor, from[j] as bigint));
      const to = inverse(row[0] as bigint);
      list.push(...[row[1], row[2], row[3], sub(last[1 + i] as bigint, rest)].map((x) => mul(to, x as bigint)));
      return to;
    });
  }
}

const fifth = (x: bigint): bigint => mul(x, Fr.square(Fr.square(x)));

/** Number of parameters in the matrix step of a full round: two factors and a round constant per row. */
const MIX = 3 * POSEIDON_WIDTH;
/**
 * Total number of parameters. In order, the terms of the sum count the parameters of:
 * - the first S-boxes
 * - the opening full rounds
 * - the transition to the partial rounds
 * - the partial rounds
 * - the recovery of the state
 * - the closing full rounds
 * - the output row
 */
const COUNT = 3 + (HALF - 1) * MIX + MIX + 5 * POSEIDON_PARTIAL_ROUNDS + 2 * 4 + (HALF - 1) * MIX + POSEIDON_WIDTH;

/** Returns the number of bytes that `writeHashParameters` writes. */
export const hashParameterBytes = (kernels: Pick<Kernels, 'packBytes'>): number => COUNT * kernels.packBytes;

/** Writes the parameters of `poseidon2_words` at address `at`. One copy serves all instances that share a memory. */
export function writeHashParameters(kernels: Kernels, at: number): void {
  const list = hashParameterList();
  invariant(list.length === COUNT, 'the hash parameters must exactly fill the space reserved for them');
  writePacks(kernels, at, list);
}

/** Writes Fr elements to consecutive packs at address `at`, each duplicated in all lanes. */
export function writePacks(kernels: Kernels, at: number, values: readonly bigint[]): void {
  const view = new DataView(kernels.memory.buffer);
  values.forEach((value, i) => {
    // Convert in place: a pack is larger than 32 bytes, and fr_read loads all of its input before it stores.
    const pack = at + i * kernels.packBytes;
    writeWords(view, pack, value);
    kernels.exports.fr_read(pack, pack, 0, kernels.element('fr_plain'));
  });
}
