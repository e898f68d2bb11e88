/**
 * Parses a proof from snarkjs's JSON and loads its points into kernel memory. The G1 points A and C take one SIMD lane
 * each, and the G2 point B takes both lanes.
 *
 * Parsing applies the same format checks as the parsers in ../../formats. The curve and subgroup checks run separately
 * on the kernels, because those checks are slow in BigInt arithmetic.
 */

import { ZkraftError } from '../../common/core/index.ts';
import { readG1Unchecked, readG2Unchecked } from '../bn254/core.ts';
import { requireProofObject } from '../formats/groth16-json.ts';
import { WORDS_BYTES } from '../kernels/core.ts';
import type { BumpAllocator, LaneMemory } from './lane-memory.ts';
import { VARIABLE_PAIR_PACKS, type VariablePair, variablePairAt } from './miller-loop.ts';
import type { PreparedKey } from './prepared-key.ts';

const CODE = 'proof_malformed';

/** The canonical coordinates of a proof: A.x, A.y, B.x.c0, B.x.c1, B.y.c0, B.y.c1, C.x and C.y. */
export type Coordinates = readonly bigint[];
const COORDINATES = 8;

export function readProof(json: unknown): Coordinates {
  const object = requireProofObject(json);
  const a = readG1Unchecked(object.pi_a, 'pi_a', CODE);
  const b = readG2Unchecked(object.pi_b, 'pi_b', CODE);
  const c = readG1Unchecked(object.pi_c, 'pi_c', CODE);
  return [a.x, a.y, b.x.c0, b.x.c1, b.y.c0, b.y.c1, c.x, c.y];
}

export const PROOF_POINTS_PACKS = 2 + VARIABLE_PAIR_PACKS;
export const PROOF_POINTS_BYTES = COORDINATES * WORDS_BYTES;

export interface ProofPoints {
  /** Address of the 32-byte values A.x, A.y, B.x.c0, B.x.c1, B.y.c0, B.y.c1, C.x and C.y. */
  readonly words: number;
  /** Address of two packs with the x and y coordinates of the proof's points A (lane 0) and C (lane 1). */
  readonly ac: number;
  readonly pair: VariablePair;
}

export function proofPointsIn(memory: LaneMemory, allocator: BumpAllocator): ProofPoints {
  return {
    words: allocator.bytes(PROOF_POINTS_BYTES),
    ac: allocator.packs(2),
    pair: variablePairAt(memory, allocator.packs(VARIABLE_PAIR_PACKS)),
  };
}

/**
 * Writes a proof's `coordinates` to the addresses in `points`. Throws `proof_malformed` if A, B or C is not on its
 * curve. `work` is the address of 2 scratch packs.
 */
export function putProofPoints(
  memory: LaneMemory,
  prepared: PreparedKey,
  points: ProofPoints,
  coordinates: Coordinates,
  work: number,
): void {
  const { exports: k, packBytes } = memory;
  const word = (i: number): number => points.words + i * WORDS_BYTES;
  coordinates.forEach((c, i) => {
    memory.putWords(word(i), c);
  });
  const x = points.ac;
  const y = points.ac + packBytes;
  memory.read(x, word(0), word(6));
  memory.read(y, word(1), word(7));
  const left = work;
  const right = work + packBytes;
  k.fq_sqr(left, y);
  k.fq_sqr(right, x);
  k.fq_mul(right, right, x);
  k.fq_sub(left, left, right);
  k.fq_sub(left, left, prepared.curveB);
  const [isA, isC] = memory.zeroLanes(left);
  if (!isA) throw offCurve('pi_a', 'curve');
  if (!isC) throw offCurve('pi_c', 'curve');

  const bx = points.pair.q;
  const by = points.pair.q + packBytes;
  memory.read(bx, word(2), word(3));
  memory.read(by, word(4), word(5));
  k.f2_sqr(left, by);
  k.f2_sqr(right, bx);
  k.f2_mul(right, right, bx);
  k.f2_sub(left, left, right);
  k.f2_sub(left, left, prepared.twistB);
  if (!memory.isZero(left)) throw offCurve('pi_b', 'twisted curve');
}

const offCurve = (field: string, curve: string): ZkraftError =>
  new ZkraftError('proof_malformed', `${field} is not a point of the ${curve}`, { field });

export const outsideSubgroup = (): ZkraftError =>
  new ZkraftError('proof_malformed', 'pi_b is on the twisted curve but outside the subgroup of order r', {
    field: 'pi_b',
  });

/**
 * Reads the 32-byte affine coordinates x and y of a G1 point from addresses `xWords` and `yWords`. Writes the four
 * packs (-2y, 3x, y, -x) that the Miller loop needs at address `point`, with each value in both lanes.
 */
export function putVariablePoint(memory: LaneMemory, point: number, xWords: number, yWords: number): void {
  const { exports: k, packBytes } = memory;
  const minus2y = point;
  const triple = point + packBytes;
  const y = point + 2 * packBytes;
  const minusX = point + 3 * packBytes;
  memory.read(y, yWords, yWords);
  memory.read(triple, xWords, xWords);
  k.f2_neg(minusX, triple);
  k.f2_double(minus2y, triple);
  k.f2_add(triple, minus2y, triple);
  k.f2_double(minus2y, y);
  k.f2_neg(minus2y, minus2y);
}

/** Addresses of the 32-byte coordinates of a Jacobian point. */
export interface JacobianWords {
  readonly x: number;
  readonly y: number;
  readonly z: number;
}

/**
 * Converts two Jacobian G1 `points` to the form (x / y, 1 / y) that `FixedPair.point` requires, where x and y are the
 * affine coordinates. Writes the results to the two addresses in `operands`. `work` is the address of
 * FIXED_POINTS_WORK_PACKS scratch packs.
 */
export function putFixedPoints(
  memory: LaneMemory,
  points: readonly [JacobianWords, JacobianWords],
  operands: readonly [number, number],
  work: number,
): void {
  const { exports: k, packBytes } = memory;
  const x = work;
  const y = work + packBytes;
  const z = work + 2 * packBytes;
  const cube = work + 3 * packBytes;
  const scratch = work + 4 * packBytes;
  const [first, second] = points;
  memory.read(x, first.x, second.x);
  memory.read(y, first.y, second.y);
  memory.read(z, first.z, second.z);
  k.fq_inverse(y, y, scratch);
  k.fq_sqr(cube, z);
  k.fq_mul(cube, cube, z);
  k.fq_mul(cube, cube, y);
  k.fq_mul(x, x, z);
  k.fq_mul(x, x, y);
  // Each lane holds the value for one point. Store the two values, then load each value into both lanes of that point's
  // output.
  for (const [i, value] of [x, cube].entries()) {
    memory.write(scratch, value);
    operands.forEach((operand, lane) => {
      memory.read(operand + i * packBytes, scratch + lane * WORDS_BYTES, scratch + lane * WORDS_BYTES);
    });
  }
}
/** Number of scratch packs that `putFixedPoints` needs: 4 for temporaries and 17 for the inversion. */
export const FIXED_POINTS_WORK_PACKS = 21;
