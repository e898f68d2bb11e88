/**
 * Per-key precomputation for verification: Miller loop lines, tables for IC and alpha, and e(alpha, beta).
 *
 * A prepared key is plain data, so it can be sent to any thread that shares the kernel memory. The lines are
 * precomputed for -beta, -gamma and -delta, so the Groth16 verification equation takes the form
 *   e(A, B) e(IC, -gamma) e(C, -delta) = e(alpha, beta).
 *
 * Here e is the pairing, A, B and C are the proof's points, and IC is the key's first IC point plus each later IC point
 * multiplied by the corresponding public signal. Alpha, beta, gamma and delta are points of the key.
 */

import { BN_X, Fq, Fq2, Fq12, FROBENIUS_GAMMA, G1, G2, readG1, readG2Unchecked } from '../bn254/core.ts';
import { parseVerificationKey, type VerificationKey } from '../formats/core.ts';
import { type Kernels, WORDS_BYTES } from '../kernels/core.ts';
import { type FixedBases, fixedBasesBytes, fixedBasesWorkBytes, writeFixedBases } from './fixed-bases.ts';
import { LaneMemory } from './lane-memory.ts';
import {
  FIXED_LINE_PACKS,
  LINES,
  MILLER_WORK_PACKS,
  millerLoop,
  preparePair,
  TWIST_CONSTANT_PACKS,
  VARIABLE_PAIR_PACKS,
  variablePairAt,
  writeFixedLines,
  writeTwistConstants,
} from './miller-loop.ts';
import {
  FinalExponentiation,
  Fq12Lanes,
  TOWER_CONSTANT_PACKS,
  TOWER_WORK_PACKS,
  writeTowerConstants,
} from './tower.ts';

/**
 * A cube root of unity in Fq. For a G1 point P = (x, y), the point (CUBE_ROOT * x, y) equals ENDOMORPHISM_SCALAR * P.
 */
export const CUBE_ROOT = Fq.create(18n * BN_X ** 3n + 18n * BN_X ** 2n + 9n * BN_X + 1n);
export const ENDOMORPHISM_SCALAR = 36n * BN_X ** 3n + 18n * BN_X ** 2n + 6n * BN_X + 1n;

export interface PreparedKey {
  readonly key: VerificationKey;
  /** The first address after the prepared key. */
  readonly end: number;
  /** Tables of precomputed multiples of the key's IC points and of its point alpha, in that order. */
  readonly bases: FixedBases;
  /** Address of the affine point `key.IC[0]`, duplicated in both SIMD lanes. */
  readonly inputBase: number;
  readonly lines: { readonly beta: number; readonly gamma: number; readonly delta: number };
  /** Address of the pairing of the key's points alpha and beta, an Fq12 element. */
  readonly alphaBeta: number;
  readonly one: number;
  readonly towerConstants: number;
  readonly twistConstants: number;
  /** Address of the constant 3 of the G1 curve equation y^2 = x^3 + 3, duplicated in both SIMD lanes. */
  readonly curveB: number;
  readonly twistB: number;
  /** Address of two packs with CUBE_ROOT and its square. */
  readonly cubeRoots: number;
}

/**
 * Returns the number of bytes that `prepareVerificationKey` needs for a key with `publicSignals` public signals. The
 * size includes scratch space after `PreparedKey.end`, which is used only during preparation.
 */
export function preparationBytes(kernels: Kernels, publicSignals: number): number {
  const memory = new LaneMemory(kernels, 0);
  const packs = TOWER_CONSTANT_PACKS + TWIST_CONSTANT_PACKS + 2 + 1 + 1 + 2 + 12 + 3 * LINES * FIXED_LINE_PACKS;
  const bases = publicSignals + 2;
  return (
    packs * memory.packBytes + 2 * WORDS_BYTES + fixedBasesBytes(memory, bases) + fixedBasesWorkBytes(memory, bases)
  );
}

/**
 * Parses the verification key `vkey`, writes its precomputed data at address `at`, and returns the addresses of that
 * data. `preparationBytes` gives the required size. Throws `vkey_invalid` if the key is malformed.
 */
export function prepareVerificationKey(kernels: Kernels, vkey: unknown, at: number): PreparedKey {
  const key = parseVerificationKey(vkey);
  const memory = new LaneMemory(kernels, at);
  memory.requireUpTo(at + preparationBytes(kernels, key.nPublic));
  const allocator = memory.allocator(at + 2 * WORDS_BYTES);
  // `parseVerificationKey` has made the slow subgroup checks.
  const code = 'vkey_invalid';
  const alpha = readG1(key.vk_alpha_1, 'vk_alpha_1', code);
  const ic = key.IC.map((point, i) => readG1(point, `IC[${i}]`, code));

  const fq = (...values: readonly bigint[]): number => {
    const packs = allocator.packs(values.length);
    values.forEach((value, i) => {
      memory.putFq(packs + i * memory.packBytes, value);
    });
    return packs;
  };
  const lines = (): number => allocator.packs(LINES * FIXED_LINE_PACKS);
  const towerConstants = allocator.packs(TOWER_CONSTANT_PACKS);
  writeTowerConstants(memory, towerConstants);
  const twistConstants = allocator.packs(TWIST_CONSTANT_PACKS);
  writeTwistConstants(memory, twistConstants, FROBENIUS_GAMMA);
  const twistB = allocator.packs(1);
  memory.putFq2(twistB, G2.b);
  const alphaBeta = allocator.packs(6);
  const one = allocator.packs(6);
  memory.putFq12(one, Fq12.one);
  const [first] = ic as [ReturnType<typeof readG1>];
  const prepared = {
    key,
    towerConstants,
    twistConstants,
    twistB,
    alphaBeta,
    one,
    curveB: fq(G1.b),
    cubeRoots: fq(CUBE_ROOT, Fq.square(CUBE_ROOT)),
    inputBase: fq(first.x, first.y),
    lines: { beta: lines(), gamma: lines(), delta: lines() },
  };
  const points = [...ic, alpha];
  const tables = allocator.bytes(fixedBasesBytes(memory, points.length));
  writeLines(memory, prepared, allocator.end);
  writeAlphaBeta(memory, prepared, alpha, allocator.end);
  return { ...prepared, bases: writeFixedBases(memory, points, tables, allocator.end), end: allocator.end };
}

/** Writes the lines of -beta, -gamma and -delta. `work` is as in `writeAlphaBeta`. */
function writeLines(
  memory: LaneMemory,
  { key, lines, towerConstants, twistConstants }: Omit<PreparedKey, 'bases' | 'end'>,
  work: number,
): void {
  const scratch = memory.allocator(work);
  const pair = variablePairAt(memory, scratch.packs(VARIABLE_PAIR_PACKS));
  const tower = new Fq12Lanes(memory, towerConstants, scratch.packs(TOWER_WORK_PACKS));
  for (const name of ['beta', 'gamma', 'delta'] as const) {
    const { x, y } = readG2Unchecked(key[`vk_${name}_2`], `vk_${name}_2`, 'vkey_invalid');
    memory.putFq2(pair.q, x);
    memory.putFq2(pair.q + memory.packBytes, Fq2.neg(y));
    preparePair(memory, pair, twistConstants);
    writeFixedLines(tower, lines[name], pair, scratch.end);
  }
}

/**
 * Writes e(alpha, beta) at address `key.alphaBeta`. Computes this value as e(-alpha, -beta), because the key has the
 * lines of -beta. `work` is the address of scratch space; the space that `writeFixedBases` needs is large enough.
 */
function writeAlphaBeta(
  memory: LaneMemory,
  key: Pick<PreparedKey, 'alphaBeta' | 'lines' | 'towerConstants' | 'twistConstants'>,
  alpha: { readonly x: bigint; readonly y: bigint },
  work: number,
): void {
  const scratch = memory.allocator(work);
  const point = scratch.packs(2);
  const f = scratch.packs(6);
  const g = scratch.packs(6);
  const inverseY = Fq.inverse(Fq.neg(alpha.y));
  memory.putFq(point, Fq.mul(alpha.x, inverseY));
  memory.putFq(point + memory.packBytes, inverseY);
  const tower = new Fq12Lanes(memory, key.towerConstants, scratch.packs(TOWER_WORK_PACKS));
  millerLoop(tower, [], [{ lines: key.lines.beta, point }], key.twistConstants, f, g, scratch.packs(MILLER_WORK_PACKS));
  new FinalExponentiation(tower, scratch).compute(key.alphaBeta, f);
}
