/** Evaluates a pairing equation on the kernels, for points that belong to no verification key. */
import { Fq12, type Fq12Element, FROBENIUS_GAMMA, type G1Point, type G2Point } from '../bn254/core.ts';
import { type Kernels, WORDS_BYTES } from '../kernels/core.ts';
import { LaneMemory } from './lane-memory.ts';
import {
  MILLER_WORK_PACKS,
  millerLoop,
  preparePair,
  TWIST_CONSTANT_PACKS,
  VARIABLE_PAIR_PACKS,
  variablePairAt,
  writeTwistConstants,
} from './miller-loop.ts';
import { putVariablePoint } from './proof-input.ts';
import {
  FinalExponentiation,
  Fq12Lanes,
  TOWER_CONSTANT_PACKS,
  TOWER_WORK_PACKS,
  writeTowerConstants,
} from './tower.ts';

type Pairs = readonly (readonly [G1Point, G2Point])[];

/** Assigns the addresses for a product of `count` pairings, from address `at` on. Writes nothing. */
function layOut(kernels: Kernels, count: number, at: number) {
  const memory = new LaneMemory(kernels, at);
  const allocator = memory.allocator(at + 2 * WORDS_BYTES);
  const towerConstants = allocator.packs(TOWER_CONSTANT_PACKS);
  const twistConstants = allocator.packs(TWIST_CONSTANT_PACKS);
  const tower = new Fq12Lanes(memory, towerConstants, allocator.packs(TOWER_WORK_PACKS));
  const final = new FinalExponentiation(tower, allocator);
  const f = allocator.packs(6);
  const g = allocator.packs(6);
  const work = allocator.packs(MILLER_WORK_PACKS);
  const slots = Array.from({ length: count }, () => variablePairAt(memory, allocator.packs(VARIABLE_PAIR_PACKS)));
  return { memory, towerConstants, twistConstants, tower, final, f, g, work, slots, end: allocator.end };
}

/** Returns the size in bytes of the scratch space that `pairingProduct` needs for `count` pairs. */
export const productWorkBytes = (kernels: Kernels, count: number): number => layOut(kernels, count, 0).end;

/** Returns whether `pairingProduct` is 1, as the BigInt reference `pairingProductIsOne` does. */
export const isProductOne = (kernels: Kernels, pairs: Pairs, at: number): boolean =>
  Fq12.equals(pairingProduct(kernels, pairs, at), Fq12.one);

/**
 * Returns the product of the pairings of all `pairs`. The caller must check that the points are in their groups. `at` is
 * the 16-byte-aligned address of scratch space.
 */
export function pairingProduct(kernels: Kernels, pairs: Pairs, at: number): Fq12Element {
  const { memory, towerConstants, twistConstants, tower, final, f, g, work, slots, end } = layOut(
    kernels,
    pairs.length,
    at,
  );
  memory.requireUpTo(end);
  writeTowerConstants(memory, towerConstants);
  writeTwistConstants(memory, twistConstants, FROBENIUS_GAMMA);
  const finite = slots.filter((slot, i) => {
    const [p, q] = pairs[i] ?? [];
    if (!p || !q) return false;
    memory.putWords(work, p.x);
    memory.putWords(work + WORDS_BYTES, p.y);
    putVariablePoint(memory, slot.point, work, work + WORDS_BYTES);
    memory.putFq2(slot.q, q.x);
    memory.putFq2(slot.q + memory.packBytes, q.y);
    preparePair(memory, slot, twistConstants);
    return true;
  });
  millerLoop(tower, finite, [], twistConstants, f, g, work);
  final.compute(g, f);
  return memory.getFq12(g);
}
