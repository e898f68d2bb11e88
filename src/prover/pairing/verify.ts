/**
 * Verifies one Groth16 proof (eprint 2016/260) on the kernels:
 *
 *   e(A, B) e(IC_0 + sum of s_i IC_i, -gamma) e(C, -delta) = e(alpha, beta)
 *
 * Here e is the pairing, A, B and C are the proof's points, and s_i are the public signals. Alpha, beta, gamma, delta
 * and IC_i are points of the verification key.
 *
 * Encodings, counts, ranges and curve membership are checked first. The subgroup check of B reuses the result of the
 * Miller loop. The verifier rejects everything that the parsers in ../../formats reject.
 */

import { G1, type G1Point, G2, type G2Point, readG1 } from '../bn254/core.ts';
import { readPublicSignals } from '../formats/core.ts';
import { type Kernels, WORDS_BYTES } from '../kernels/core.ts';
import { fixedBaseMsm, JACOBIAN_PACKS, MSM_WORK_PACKS } from './fixed-bases.ts';
import { LaneMemory } from './lane-memory.ts';
import {
  type FixedPair,
  isInSubgroup,
  MILLER_WORK_PACKS,
  millerLoop,
  preparePair,
  type VariablePair,
} from './miller-loop.ts';
import type { PreparedKey } from './prepared-key.ts';
import {
  FIXED_POINTS_WORK_PACKS,
  type JacobianWords,
  outsideSubgroup,
  PROOF_POINTS_BYTES,
  PROOF_POINTS_PACKS,
  proofPointsIn,
  putFixedPoints,
  putProofPoints,
  putVariablePoint,
  readProof,
} from './proof-input.ts';
import { FinalExponentiation, Fq12Lanes, TOWER_WORK_PACKS } from './tower.ts';

/** Returns the size in bytes of the scratch space that `verify` needs. */
export function verificationWorkBytes(kernels: Kernels, prepared: PreparedKey): number {
  return new Workspace(kernels, prepared, 0).end + PROOF_POINTS_BYTES + PROOF_POINTS_PACKS * kernels.packBytes;
}

/**
 * Returns whether a proof in snarkjs's JSON encoding is valid for the key and public signals. Throws `proof_malformed`
 * or `public_signals_malformed` for malformed input. `work` is the address of scratch space, whose size is given by
 * `verificationWorkBytes`. Concurrent calls must not share that space.
 */
export function verify(
  kernels: Kernels,
  prepared: PreparedKey,
  proof: unknown,
  publicSignals: unknown,
  work: number,
): boolean {
  const coordinates = readProof(proof);
  const signals = readPublicSignals(publicSignals, prepared.key.nPublic);
  const { space, pair, c } = loadPoints(kernels, prepared, coordinates, work);
  const fixed = space.fixedPairs([
    [space.msmOfBases(0, 1, signals, true), prepared.lines.gamma],
    [c, prepared.lines.delta],
  ]);
  space.millerLoop([pair], fixed);
  if (!isInSubgroup(space.memory, pair, space.work)) throw outsideSubgroup();
  return space.isPairingProduct(prepared.alphaBeta);
}

/**
 * Returns whether the G1 point `point` and the key's G2 point `name` are the same multiple of their groups' generators.
 * `work` is the address of `verificationWorkBytes` bytes of scratch space.
 */
export function matchesKeyPoint(
  kernels: Kernels,
  prepared: PreparedKey,
  name: 'beta' | 'delta',
  point: G1Point,
  work: number,
): boolean {
  if (point === null) return false;
  const g1 = G1.generator as NonNullable<G1Point>;
  const g2 = G2.generator as NonNullable<G2Point>;
  // Check that e(point, g2) * e(g1, -K) = 1, where K is the key's G2 point and g1 and g2 are the generators. `point`,
  // g2 and g1 take the places of a proof's A, B and C.
  const coordinates = [point.x, point.y, g2.x.c0, g2.x.c1, g2.y.c0, g2.y.c1, g1.x, g1.y];
  const { space, pair, c } = loadPoints(kernels, prepared, coordinates, work);
  space.millerLoop([pair], space.fixedPairs([[c, prepared.lines[name]]]));
  return space.isPairingProduct(prepared.one);
}

/** Creates a workspace at address `work` and stores a proof's points in it: A and B as `pair`, and C as `c`. */
function loadPoints(
  kernels: Kernels,
  prepared: PreparedKey,
  coordinates: readonly bigint[],
  work: number,
): { readonly space: Workspace; readonly pair: VariablePair; readonly c: JacobianWords } {
  const space = new Workspace(kernels, prepared, work);
  const { memory } = space;
  const allocator = memory.allocator(space.end);
  const points = proofPointsIn(memory, allocator);
  space.begin(allocator.end);
  putProofPoints(memory, prepared, points, coordinates, space.work);

  const word = (i: number): number => points.words + i * WORDS_BYTES;
  putVariablePoint(memory, points.pair.point, word(0), word(1));
  space.preparePair(points.pair);
  return { space, pair: points.pair, c: { x: word(6), y: word(7), z: space.oneWords } };
}

/** One thread's scratch memory for a verification, with the steps that single and batch verification share. */
export class Workspace {
  readonly memory: LaneMemory;
  readonly tower: Fq12Lanes;
  readonly prepared: PreparedKey;
  /** Address of general scratch space, sized for the largest step. */
  readonly work: number;
  /** Address of the 32-byte value 1. */
  readonly oneWords: number;
  readonly #jacobian: number;
  /** Addresses of the two buffers that receive the results of `msmOfBases`. */
  readonly #msmResults: readonly JacobianWords[];
  readonly #operands: readonly number[];
  readonly #final: FinalExponentiation;
  readonly #f: number;
  readonly #g: number;
  /** The first address after the workspace. */
  readonly end: number;

  constructor(kernels: Kernels, prepared: PreparedKey, at: number) {
    const memory = new LaneMemory(kernels, at);
    const allocator = memory.allocator(at + 2 * WORDS_BYTES);
    this.memory = memory;
    this.prepared = prepared;
    this.work = allocator.packs(Math.max(MSM_WORK_PACKS, MILLER_WORK_PACKS, FIXED_POINTS_WORK_PACKS));
    this.oneWords = allocator.bytes(WORDS_BYTES);
    this.#jacobian = allocator.packs(JACOBIAN_PACKS);
    this.#msmResults = [0, 1].map(() => {
      const words = allocator.bytes(6 * WORDS_BYTES);
      return { x: words, y: words + 2 * WORDS_BYTES, z: words + 4 * WORDS_BYTES };
    });
    this.#operands = [0, 1, 2, 3].map(() => allocator.packs(2));
    this.tower = new Fq12Lanes(memory, prepared.towerConstants, allocator.packs(TOWER_WORK_PACKS));
    this.#final = new FinalExponentiation(this.tower, allocator);
    this.#f = allocator.packs(6);
    this.#g = allocator.packs(6);
    this.end = allocator.end;
  }

  /**
   * Initializes the workspace and checks that the memory extends to address `end`. The caller must call `begin` before
   * any other method.
   */
  begin(end: number): void {
    this.memory.requireUpTo(end);
    this.memory.putWords(this.oneWords, 1n);
  }

  /**
   * Multiplies base points of the key by `scalars` and sums the products. Returns the addresses of the sum's
   * coordinates, or undefined for the point at infinity.
   *
   * - `slot`: which of the two result buffers receives the sum.
   * - `from`: the index in `prepared.bases` of the point for `scalars[0]`. Later scalars use the following points.
   * - `plusFirst`: whether to add the key's first IC point to the sum.
   */
  msmOfBases(slot: 0 | 1, from: number, scalars: readonly bigint[], plusFirst: boolean): JacobianWords | undefined {
    const { memory, prepared } = this;
    const { exports: k, packBytes } = memory;
    const t = this.#jacobian;
    const z = this.#jacobian + 2 * packBytes;
    const words = this.#msmResults[slot] as JacobianWords;
    const any = fixedBaseMsm(memory, prepared.bases, from, scalars, t, this.work);
    if (!any && !plusFirst) return undefined;
    if (!any) {
      memory.copy(t, prepared.inputBase, 2);
      memory.copy(z, memory.one, 1);
    } else if (plusFirst) {
      k.j1_add_affine(t, prepared.inputBase, this.work);
    }
    if (!memory.isZero(z)) {
      [words.x, words.y, words.z].forEach((at, i) => {
        memory.write(at, t + i * packBytes);
      });
      return words;
    }
    // Z is zero if an addition had equal or opposite operands, which the kernel does not handle. Recompute the sum with
    // BigInt arithmetic.
    const { IC, vk_alpha_1 } = prepared.key;
    const bases = [...IC, vk_alpha_1].map((point, i) => readG1(point, `base ${i}`, 'internal'));
    const sum = G1.msm(
      [...bases.slice(from, from + scalars.length), ...bases.slice(0, plusFirst ? 1 : 0)],
      [...scalars, ...(plusFirst ? [1n] : [])],
    );
    if (sum === null) return undefined;
    memory.putWords(words.x, sum.x);
    memory.putWords(words.y, sum.y);
    memory.putWords(words.z, 1n);
    return words;
  }

  /**
   * Prepares up to four pairing inputs, each a G1 point and the address of a G2 point's precomputed lines. Omits an
   * input whose G1 point is at infinity (undefined), because the pairing of that input is 1.
   */
  fixedPairs(pairs: readonly (readonly [JacobianWords | undefined, number])[]): FixedPair[] {
    const points: JacobianWords[] = [];
    const fixed: FixedPair[] = [];
    pairs.forEach(([words, lines], i) => {
      if (words === undefined) return;
      points.push(words);
      fixed.push({ lines, point: this.#operands[i] as number });
    });
    // Convert two points at a time, one in each lane. If their number is odd, the last point is in both lanes.
    for (let first = 0; first < fixed.length; first += 2) {
      const second = Math.min(first + 1, fixed.length - 1);
      putFixedPoints(
        this.memory,
        [points[first] as JacobianWords, points[second] as JacobianWords],
        [(fixed[first] as FixedPair).point, (fixed[second] as FixedPair).point],
        this.work,
      );
    }
    return fixed;
  }

  preparePair(pair: VariablePair): void {
    preparePair(this.memory, pair, this.prepared.twistConstants);
  }

  /** Runs the Miller loop. Afterwards `isPairingProduct` and `isInSubgroup` can use its results. */
  millerLoop(variable: readonly VariablePair[], fixed: readonly FixedPair[]): void {
    millerLoop(this.tower, variable, fixed, this.prepared.twistConstants, this.#f, this.#g, this.work);
  }

  /**
   * Applies the final exponentiation to the result of the last Miller loop, and returns whether the value equals the
   * Fq12 element at address `expected`.
   */
  isPairingProduct(expected: number): boolean {
    this.#final.compute(this.#g, this.#f);
    return this.tower.isEqual(this.#g, expected);
  }
}
