/**
 * Batch verification for one key, at little more than one Miller loop per proof. The batch equation uses random weights
 * w_i (the small exponents test of Bellare, Garay and Rabin, EUROCRYPT 1998):
 *
 *   prod e(w_i A_i, B_i) * e(sum of w_i IC(s_i), -gamma) e(sum of w_i C_i, -delta) e((sum of w_i) alpha, -beta) = 1
 *
 * Here e is the pairing, and A_i, B_i and C_i are the points of proof i. IC(s_i) is the key's first IC point plus each
 * later IC point multiplied by the corresponding value in s_i, the public signals of proof i. Alpha, beta, gamma and
 * delta are points of the key.
 *
 * After the subgroup checks, the ratio between the two sides of each proof's verification equation is in a group of
 * prime order r, so an invalid proof passes with probability about 2^-128. A failing batch is bisected. Bisection can
 * safely reuse the weights, because they are sampled after all proofs have been received and no result is revealed
 * until bisection has finished.
 *
 * A weight is an element of Z[omega], where the cube root of unity omega acts on G1 as (x, y) -> (CUBE_ROOT * x, y):
 *   w = sum of u_j 2^j for 0 <= j < 64, with u_j in {0, 1, omega, omega^2}
 * The four digit values are distinct modulo 2 in Z[omega], so all 2^128 weights are distinct. The weights are also
 * distinct modulo r, because their magnitude is below 2^65 and a nonzero element that vanishes modulo r has norm at
 * least r. Multiplying a point by a weight takes 64 doublings instead of 128. A_i and C_i have the same weight and are
 * processed in two SIMD lanes.
 */
import { invariant, R, viewOf, ZkraftError } from '../../common/core/index.ts';
import { G1, type G1Point } from '../bn254/core.ts';
import { isMalformedClaim, readPublicSignals } from '../formats/core.ts';
import { type Kernels, WORDS_BYTES } from '../kernels/core.ts';
import { JACOBIAN_PACKS } from './fixed-bases.ts';
import type { BumpAllocator } from './lane-memory.ts';
import { isInSubgroup } from './miller-loop.ts';
import { ENDOMORPHISM_SCALAR, type PreparedKey } from './prepared-key.ts';
import {
  type JacobianWords,
  outsideSubgroup,
  PROOF_POINTS_BYTES,
  PROOF_POINTS_PACKS,
  type ProofPoints,
  proofPointsIn,
  putProofPoints,
  putVariablePoint,
  readProof,
} from './proof-input.ts';
import { Workspace } from './verify.ts';

export interface BatchItem {
  readonly proof: unknown;
  readonly publicSignals: unknown;
}

/** An invalid batch item. If it is malformed, `error` is the error that `verify` would throw. */
export interface InvalidItem {
  readonly index: number;
  readonly error?: ZkraftError;
}

const WEIGHT_BYTES = 16;
const WEIGHT_DIGITS = 64;
/**
 * Number of packs per batch item. These packs hold the proof's points, the points A and C multiplied by the random
 * weight, and a prefix product for the batch inversion.
 */
const ITEM_PACKS = PROOF_POINTS_PACKS + JACOBIAN_PACKS + 1;
const BATCH_PACKS = 6 + JACOBIAN_PACKS + 3 + 17;

interface ItemLayout {
  readonly points: ProofPoints;
  /** Address of the proof's points A (lane 0) and C (lane 1) after multiplication by the item's random weight. */
  readonly weighted: number;
  readonly before: number;
}
interface Candidate extends ItemLayout {
  readonly index: number;
  readonly signals: readonly bigint[];
}
interface WeightedItem extends Candidate {
  /** The item's random weight, as an integer modulo the group order r. */
  readonly weight: bigint;
}

/**
 * A random weight of 64 digits. Bit j of `high` and bit j of `low` together encode digit j: 00, 01, 10 and 11 mean 0,
 * 1, omega and omega^2, where omega is a cube root of unity (see the file header).
 */
interface Weight {
  readonly high: bigint;
  readonly low: bigint;
}

/** Returns `count` independent nonzero weights. They are drawn together, because each call of the CSPRNG is slow. */
function sampleWeights(randomBytes: (count: number) => Uint8Array, count: number): Weight[] {
  for (let attempt = 0; attempt < 8; attempt++) {
    const view = viewOf(randomBytes(count * WEIGHT_BYTES));
    const weights = Array.from({ length: count }, (_, i) => ({
      high: view.getBigUint64(i * WEIGHT_BYTES, true),
      low: view.getBigUint64(i * WEIGHT_BYTES + 8, true),
    }));
    if (weights.every(({ high, low }) => high !== 0n || low !== 0n)) return weights;
  }
  throw new ZkraftError(
    'internal',
    'cannot sample a weight for batch verification: the random source returned only zero bytes',
  );
}

/** Returns the 64 digits of a weight, most significant first, as the two-bit codes described at `Weight`. */
function digitsOf({ high, low }: Weight): number[] {
  const half = (word: bigint, bit: number): number => Number((word >> BigInt(bit)) & 0xffff_ffffn);
  const digits: number[] = [];
  for (const from of [WEIGHT_DIGITS / 2, 0]) {
    const h = half(high, from);
    const l = half(low, from);
    for (let j = 31; j >= 0; j--) digits.push(2 * ((h >>> j) & 1) + ((l >>> j) & 1));
  }
  return digits;
}

/**
 * Converts a weight to an integer modulo the group order r. The cube root of unity omega in the weight's digits becomes
 * ENDOMORPHISM_SCALAR, and omega^2 becomes -1 - omega.
 */
export function weightModuloR({ high, low }: Weight): bigint {
  const both = high & low;
  const one = (low ^ both) - both;
  const omega = (high ^ both) - both;
  return (((one + omega * ENDOMORPHISM_SCALAR) % R) + R) % R;
}

class Batch {
  readonly #space: Workspace;
  readonly #allocator: BumpAllocator;
  /**
   * Address of the current proof's points A and C multiplied by each nonzero weight digit. For a point (x, y), these
   * multiples are (x, y), (c * x, y) and (c^2 * x, y), where c is CUBE_ROOT.
   */
  readonly #digitPoints: number;
  readonly #sum: number;
  readonly #sumWords: number;
  readonly #affine: number;
  readonly #work: number;

  constructor(kernels: Kernels, prepared: PreparedKey, at: number) {
    const space = new Workspace(kernels, prepared, at);
    const allocator = space.memory.allocator(space.end);
    this.#space = space;
    this.#allocator = allocator;
    this.#digitPoints = allocator.packs(6);
    this.#sum = allocator.packs(JACOBIAN_PACKS);
    this.#sumWords = allocator.bytes(2 * JACOBIAN_PACKS * WORDS_BYTES);
    this.#affine = allocator.packs(3);
    this.#work = allocator.packs(17);
  }

  /** Lays out the memory for `count` items and checks that the layout fits in the kernel memory. */
  allocateItems(count: number): ItemLayout[] {
    const { memory } = this.#space;
    const layouts = Array.from({ length: count }, () => ({
      points: proofPointsIn(memory, this.#allocator),
      weighted: this.#allocator.packs(JACOBIAN_PACKS),
      before: this.#allocator.packs(1),
    }));
    this.#space.begin(this.#allocator.end);
    return layouts;
  }

  /**
   * Parses a batch item, loads its points at the addresses in `layout`, and throws if a point is not on its curve. The
   * subgroup check of the proof's point B is done later, because that check uses the result of the Miller loop.
   */
  read(layout: ItemLayout, index: number, { proof, publicSignals }: BatchItem): Candidate {
    const { memory, prepared, work } = this.#space;
    const coordinates = readProof(proof);
    const signals = readPublicSignals(publicSignals, prepared.key.nPublic);
    putProofPoints(memory, prepared, layout.points, coordinates, work);
    this.#space.preparePair(layout.points.pair);
    return { ...layout, index, signals };
  }

  /**
   * Multiplies the proof's points A and C by `weight` using double-and-add, with one point in each SIMD lane. Writes
   * the Jacobian results at address `entry.weighted`.
   */
  applyWeight(entry: Candidate, weight: Weight): void {
    const { memory, prepared } = this.#space;
    const { exports: k, packBytes } = memory;
    const t = entry.weighted;
    const points = this.#digitPoints;
    const x = entry.points.ac;
    const y = entry.points.ac + packBytes;
    for (const i of [0, 1, 2]) {
      if (i === 0) memory.copy(points, x, 1);
      else k.f2_scale(points + 2 * i * packBytes, x, prepared.cubeRoots + (i - 1) * packBytes);
      memory.copy(points + (2 * i + 1) * packBytes, y, 1);
    }
    let started = false;
    for (const digit of digitsOf(weight)) {
      if (started) k.j1_double(t, this.#work);
      if (digit === 0) continue;
      const point = points + 2 * (digit - 1) * packBytes;
      if (started) {
        k.j1_add_affine(t, point, this.#work);
      } else {
        memory.copy(t, point, 2);
        memory.copy(t + 2 * packBytes, memory.one, 1);
        started = true;
      }
    }
  }

  /**
   * Converts all weighted points to affine form with one inversion, and prepares each weighted A for the Miller loop.
   */
  normalise(entries: readonly WeightedItem[]): void {
    const { memory, work } = this.#space;
    const { exports: k, packBytes } = memory;
    const product = this.#affine;
    const inverse = this.#affine + packBytes;
    const square = this.#affine + 2 * packBytes;
    memory.copy(product, memory.one, 1);
    for (const { weighted, before } of entries) {
      memory.copy(before, product, 1);
      k.fq_mul(product, product, weighted + 2 * packBytes);
    }
    // Check that the product of the Z coordinates is invertible. The points have prime order r and the weights are
    // nonzero modulo r, so no weighted point can be at infinity (Z = 0).
    invariant(
      !memory.zeroLanes(product).includes(true),
      'a proof point multiplied by its random weight must not be the point at infinity',
    );
    k.fq_inverse(product, product, this.#work);
    for (const { weighted, before, points } of entries.toReversed()) {
      const x = weighted;
      const y = weighted + packBytes;
      const z = weighted + 2 * packBytes;
      k.fq_mul(inverse, product, before);
      k.fq_mul(product, product, z);
      k.fq_sqr(square, inverse);
      k.j1_redmul(x, x, square);
      k.fq_mul(square, square, inverse);
      k.j1_redmul(y, y, square);
      memory.write(work, x);
      memory.write(work + 2 * WORDS_BYTES, y);
      putVariablePoint(memory, points.pair.point, work, work + 2 * WORDS_BYTES);
    }
  }

  /**
   * Runs the Miller loop for the batch equation in the file header. The equation has one pair (weight * A, B) per item
   * of `entries`, and three shared pairs for the key's gamma, delta and beta. `isProductOne` tests the result.
   */
  millerLoop(entries: readonly WeightedItem[]): void {
    const { prepared } = this.#space;
    const sums = new Array<bigint>(prepared.key.nPublic + 1).fill(0n);
    for (const { weight, signals } of entries) {
      sums[0] = (sums[0] as bigint) + weight;
      signals.forEach((s, i) => {
        sums[i + 1] = ((sums[i + 1] as bigint) + weight * s) % R;
      });
    }
    const scalars = sums.map((sum) => sum % R);
    const alpha = prepared.key.nPublic + 1;
    const fixed = this.#space.fixedPairs([
      [this.#space.msmOfBases(0, 0, scalars, false), prepared.lines.gamma],
      [this.#sumOfCs(entries), prepared.lines.delta],
      [this.#space.msmOfBases(1, alpha, scalars.slice(0, 1), false), prepared.lines.beta],
    ]);
    this.#space.millerLoop(
      entries.map(({ points }) => points.pair),
      fixed,
    );
  }

  isOfOrderR({ points }: WeightedItem): boolean {
    return isInSubgroup(this.#space.memory, points.pair, this.#space.work);
  }

  isProductOne(): boolean {
    return this.#space.isPairingProduct(this.#space.prepared.one);
  }

  /**
   * Sums the weighted C points of `entries`, which must be affine. Returns the addresses of the sum's coordinates, or
   * undefined if the sum is the point at infinity.
   */
  #sumOfCs(entries: readonly WeightedItem[]): JacobianWords | undefined {
    const { memory } = this.#space;
    const { exports: k, packBytes } = memory;
    const t = this.#sum;
    entries.forEach(({ weighted }, i) => {
      if (i > 0) {
        k.j1_add_affine(t, weighted, this.#work);
        return;
      }
      memory.copy(t, weighted, 2);
      memory.copy(t + 2 * packBytes, memory.one, 1);
    });
    const at = (i: number): number => this.#sumWords + (2 * i + 1) * WORDS_BYTES;
    const sum = { x: at(0), y: at(1), z: at(2) };
    // The C points are in lane 1. Adding equal or opposite points leaves Z = 0 there.
    const hasAdditionFailed = memory.zeroLanes(t + 2 * packBytes)[1];
    if (hasAdditionFailed) return this.#referenceSumOfCs(entries, sum);
    for (let i = 0; i < JACOBIAN_PACKS; i++) memory.write(this.#sumWords + 2 * i * WORDS_BYTES, t + i * packBytes);
    return sum;
  }

  /**
   * The BigInt fallback of `#sumOfCs`, used when the kernel's addition meets equal or opposite points. Writes the sum's
   * coordinates to the addresses `x`, `y` and `z` and returns those addresses. Returns undefined if the sum is the
   * point at infinity.
   */
  #referenceSumOfCs(entries: readonly WeightedItem[], { x, y, z }: JacobianWords): JacobianWords | undefined {
    const { memory } = this.#space;
    const terms = entries.map(({ weighted }) => ({
      x: memory.getFq2(weighted).c1,
      y: memory.getFq2(weighted + memory.packBytes).c1,
    }));
    const sum = terms.reduce<G1Point>((total, term) => G1.add(total, term), null);
    if (sum === null) return undefined;
    memory.putWords(x, sum.x);
    memory.putWords(y, sum.y);
    memory.putWords(z, 1n);
    return { x, y, z };
  }
}

/** Finds the invalid items of a failing batch by bisection. `isValid` returns whether a subset passes verification. */
function bisect(
  entries: readonly WeightedItem[],
  isValid: (entries: readonly WeightedItem[]) => boolean,
): WeightedItem[] {
  if (entries.length === 1) return [...entries];
  const half = Math.ceil(entries.length / 2);
  const left = entries.slice(0, half);
  const right = entries.slice(half);
  const inLeft = isValid(left) ? [] : bisect(left, isValid);
  // The set `entries` is known to contain an invalid item. If the left half is valid, bisect the right half without a
  // test, because that half must contain the invalid item.
  const isRightValid = inLeft.length > 0 && isValid(right);
  const inRight = isRightValid ? [] : bisect(right, isValid);
  return [...inLeft, ...inRight];
}

/** Returns the size in bytes of the scratch space that `verifyBatch` needs for `count` items. */
export function batchWorkBytes(kernels: Kernels, prepared: PreparedKey, count: number): number {
  const entry = ITEM_PACKS * kernels.packBytes + PROOF_POINTS_BYTES;
  const batch = BATCH_PACKS * kernels.packBytes + 2 * JACOBIAN_PACKS * WORDS_BYTES;
  return new Workspace(kernels, prepared, 0).end + batch + count * entry;
}

/**
 * Verifies all `items` against one key, and returns the invalid ones in index order. `randomBytes` must be a CSPRNG
 * whose output the provers cannot predict. `work` is the address of scratch space, whose size is given by
 * `batchWorkBytes`.
 */
export function verifyBatch(
  kernels: Kernels,
  prepared: PreparedKey,
  items: readonly BatchItem[],
  randomBytes: (count: number) => Uint8Array,
  work: number,
): InvalidItem[] {
  const batch = new Batch(kernels, prepared, work);
  const layouts = batch.allocateItems(items.length);
  const invalid: InvalidItem[] = [];
  const candidates: Candidate[] = [];
  items.forEach((item, index) => {
    try {
      candidates.push(batch.read(layouts[index] as ItemLayout, index, item));
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (!isMalformedClaim(error)) throw thrown;
      invalid.push({ index, error });
    }
  });
  // Sample the weights only after all items have been read, so that no item can depend on the weights.
  const weights = sampleWeights(randomBytes, candidates.length);
  let entries = candidates.map((candidate, i): WeightedItem => {
    const weight = weights[i] as Weight;
    batch.applyWeight(candidate, weight);
    return { ...candidate, weight: weightModuloR(weight) };
  });
  if (entries.length > 0) batch.normalise(entries);
  const isValid = (subset: readonly WeightedItem[]): boolean => {
    batch.millerLoop(subset);
    return batch.isProductOne();
  };
  let allValid = true;
  if (entries.length > 0) {
    batch.millerLoop(entries);
    const outside = new Set(entries.filter((entry) => !batch.isOfOrderR(entry)));
    for (const { index } of outside) invalid.push({ index, error: outsideSubgroup() });
    entries = entries.filter((entry) => !outside.has(entry));
    // The product includes the items that were just removed, so it can be used only if there were none.
    if (outside.size === 0) allValid = batch.isProductOne();
    else if (entries.length > 0) allValid = isValid(entries);
  }
  if (!allValid) invalid.push(...bisect(entries, isValid).map(({ index }) => ({ index })));
  return invalid.sort((a, b) => a.index - b.index);
}
