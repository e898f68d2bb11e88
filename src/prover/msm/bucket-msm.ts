/**
 * Multi-scalar multiplication (MSM) over point tables by the bucket method. For each signed digit d of a scalar,
 * a multiple of the scalar's point is added to or subtracted from bucket |d|. The result is the sum of d * bucket[d].
 *
 * Additions run in batches with distinct buckets. If many digits are equal, a `SlotQueue` keeps the batches large.
 *
 * The buckets are reduced as a binary tree. In step s, bucket p + 2^s is added to bucket p for each multiple p of
 * 2^(s + 1), and the same batches sum the buckets that were the operands of earlier steps. Finally bucket 2^j holds the
 * sum of all buckets whose index has bit j set, and Horner's rule combines these sums. The tree takes two additions per
 * bucket, as does the usual running-sum method. However, the additions within one step of the tree are independent and
 * do not systematically produce equal operands.
 */
import { secureRandomBytes } from '../../common/core/index.ts';
import { BATCH, type Kernels, RECODED_WORDS } from '../kernels/index.ts';
import { align, GROUPS, type PlainPoint, referenceTo } from './groups.ts';
import { bucketsOf, digitWidths, type MsmShape, slotsOf } from './plan.ts';
import { RecodedScalars, recodedScalarsBytes } from './recode.ts';
import { SlotBatch } from './slot-batch.ts';
import { SlotQueue, slotQueueBytes } from './slot-queue.ts';
import type { PointTable } from './table.ts';

/**
 * Index of the point slot that accumulates the weighted sum of the buckets. Slot d holds the first set's bucket for
 * digit d, and slot 0 is available because zero digits are skipped.
 */
const RESULT = 0;

/** The position of one pass's digit in each block of a scalar. The bucket for digit d is in slot `base` + d. */
interface Pass {
  readonly bitOffset: number;
  readonly width: number;
  readonly base: number;
}

const lastBucketOf = ({ width, base }: Pass): number => base + bucketsOf(width);

export class BucketMsm {
  readonly #kernels: Kernels;
  readonly #shape: MsmShape;
  readonly #pointsMax: number;
  /** The passes from the most significant digit downwards, in rounds of those that run side by side. */
  readonly #rounds: Pass[][] = [];
  /** A scalar's reference is that (address / 16) of the first precomputed multiple of its point. */
  readonly #recoded: RecodedScalars;
  readonly #batch: SlotBatch;
  readonly #queue: SlotQueue;
  readonly #total: number;
  /** Address of scratch space for the coordinates of the total. */
  readonly #wordsAt: number;

  /**
   * Creates an MSM that accepts up to `pointsMax` points per call to `add`. `at` is the 16-byte-aligned address of the
   * MSM's scratch space, whose size is given by `msmWorkBytes`.
   */
  constructor(kernels: Kernels, shape: MsmShape, pointsMax: number, at: number) {
    this.#kernels = kernels;
    this.#shape = shape;
    this.#pointsMax = pointsMax;
    const widths = digitWidths(shape);
    const { buckets, total } = slotsOf(shape);
    const { sets = 1 } = shape;
    let bitOffset = shape.spacingBits;
    for (const [i, width] of widths.toReversed().entries()) {
      bitOffset -= width;
      if (i % sets === 0) this.#rounds.push([]);
      this.#rounds.at(-1)?.push({ bitOffset, width, base: ((i % sets) * buckets) / sets });
    }
    let next = at;
    const allocate = (bytes: number): number => {
      const address = next;
      next += align(bytes);
      return address;
    };
    this.#recoded = new RecodedScalars(
      kernels,
      { ...shape, widths },
      pointsMax,
      allocate(recodedScalarsBytes(pointsMax)),
    );
    this.#wordsAt = allocate(GROUPS.g2.fileBytes);
    const queueAt = allocate(slotQueueBytes(buckets + 2));
    this.#batch = new SlotBatch(kernels, GROUPS[shape.group], total, next);
    this.#queue = new SlotQueue(kernels, this.#batch, buckets + 2, queueAt);
    this.#total = buckets + 1;
    this.clear();
  }

  /** Number of point additions executed so far, excluding the doublings of Horner's rule. */
  get additions(): number {
    return this.#batch.additions;
  }

  /** Resets the total to the point at infinity. */
  clear(): void {
    this.#batch.clear(this.#total, this.#total + 1);
  }

  /**
   * Multiplies each point of `tables` by its scalar, and adds the products to the running total. `scalarsAt` is the
   * address of an array of canonical 32-byte little-endian scalars, which the tables' scalar indices refer to.
   * A negative index omits its entry. An MSM with a plain shape also accepts a precomputed table, and ignores its
   * multiples.
   */
  add(tables: readonly PointTable[], scalarsAt: number): void {
    const recoded = this.#recoded;
    recoded.count = 0;
    recoded.units[0] = 0;
    for (const table of tables) {
      this.#requireFit({ ...table, points: recoded.count + (recoded.units[0] as number) + table.points });
      recoded.append(table, scalarsAt, referenceTo(table.at), table.stored * this.#batch.referenceStep, true);
    }
    this.#addUnits();
    this.#accumulate(recoded.count);
  }

  /**
   * Adds a random linear combination of the points of `table` to the running total. The MSM's shape must consist of
   * one digit. Each weight is uniform over the 2^spacingBits consecutive integers that the digit can represent.
   */
  addRandomCombination(table: Pick<PointTable, 'at' | 'points'>): void {
    this.#requireFit({ ...this.#shape, points: table.points });
    const weights = new Uint16Array(secureRandomBytes(2 * table.points).buffer);
    const { words, references, lastBits } = this.#recoded;
    for (let i = 0; i < table.points; i++) {
      words[i * RECODED_WORDS] = weights[i] as number;
      references[i] = referenceTo(table.at) + i * this.#batch.referenceStep;
      lastBits[i] = 0;
    }
    this.#accumulate(table.points);
  }

  #requireFit(table: Omit<PointTable, 'at' | 'indicesAt'>): void {
    const { group, spacingBits, stored } = this.#shape;
    const fitsShape = stored === 1 || (table.spacingBits === spacingBits && table.stored === stored);
    if (table.group !== group || !fitsShape) {
      throw new RangeError('the table must have the same group, spacing and number of multiples as the MSM');
    }
    if (table.points > this.#pointsMax) {
      throw new RangeError(`the MSM has ${table.points} points, but its capacity is ${this.#pointsMax}`);
    }
  }

  /**
   * Adds the points whose scalar is 1 or -1 to the running total. In a circuit of bits, these are most of the points, and
   * they would all wait for one bucket. They are dealt out to many slots instead, which are then summed as a binary tree.
   */
  #addUnits(): void {
    const batch = this.#batch;
    const { units } = this.#recoded;
    const count = units[0] as number;
    if (count === 0) return;
    const slots = Math.min(count, BATCH, this.#total - 1);
    batch.restart(this.#total);
    for (let from = 0; from < count; from += slots) {
      const listAt = units.byteOffset + 4 * (1 + from);
      this.#kernels.exports.msm_spread(batch.state.byteOffset, listAt, Math.min(slots, count - from));
      batch.flush();
    }
    for (let distance = 1; distance < slots; distance *= 2) {
      this.#join(1, 1 + slots, distance);
      batch.flush();
    }
    this.#addSlot(this.#total, 1);
    batch.flush();
  }

  /** Adds the products of the first `points` recoded scalars and their points to the running total. */
  #accumulate(points: number): void {
    const batch = this.#batch;
    batch.restart(this.#total);
    for (const passes of this.#rounds) {
      batch.clear(1, this.#total);
      // The passes take turns, so that each batch is spread over all sets of buckets.
      const turn = passes.length === 1 ? points : Math.ceil(BATCH / (passes.length * this.#shape.stored));
      for (let from = 0; from < points; from += turn) {
        for (const pass of passes) this.#collect(from, Math.min(points, from + turn), pass);
      }
      this.#queue.drain();
      this.#reduceBuckets(passes);
    }
    this.#addSlot(this.#total, RESULT);
    batch.flush();
  }

  /**
   * Writes the affine x and y of the running total to address `target`, 32 bytes per Fq component, and returns true. If
   * the total is the point at infinity, writes nothing and returns false.
   */
  writeTotal(target: number): boolean {
    if (this.#batch.isEmpty(this.#total)) return false;
    this.#batch.write(this.#total, target);
    return true;
  }

  /** Returns the running total of the calls to `add`, or null if the total is the point at infinity. */
  total(): PlainPoint | null {
    const parts = GROUPS[this.#shape.group].parts;
    const words = new DataView(this.#kernels.memory.buffer, this.#wordsAt, 2 * 32 * parts);
    if (!this.writeTotal(words.byteOffset)) return null;
    const part = (i: number): bigint =>
      [3, 2, 1, 0].reduce((sum, word) => (sum << 64n) | words.getBigUint64(32 * i + 8 * word, true), 0n);
    return {
      x: Array.from({ length: parts }, (_, i) => part(i)),
      y: Array.from({ length: parts }, (_, i) => part(parts + i)),
    };
  }

  /**
   * Processes the recoded scalars [from, to). Each scalar consists of blocks of `spacingBits` bits, with one table
   * point per block. Reads the pass's signed digit in each block. For each nonzero digit d, schedules the addition of the
   * block's table point to the pass's bucket |d|. The point is negated if d is negative.
   */
  #collect(from: number, to: number, { bitOffset, width, base }: Pass): void {
    const { spacingBits, stored } = this.#shape;
    const { words, references, lastBits } = this.#recoded;
    for (let point = from; point < to; ) {
      // Generated by `collectKernel` in kernels/slot-kernels.ts.
      // biome-ignore format: The lines group the arguments as the kernel's documentation does.
      point = this.#kernels.exports.msm_collect(
        this.#batch.state.byteOffset, point, to,
        words.byteOffset, references.byteOffset, lastBits.byteOffset,
        bitOffset, width, base, spacingBits, stored,
      );
      if (point < to) this.#queue.flushAndRetry();
    }
  }

  /**
   * For each pass in turn, multiplies the point in slot RESULT by 2^width, and adds d * bucket[d] to that slot for every
   * bucket index d. Overwrites the buckets.
   */
  #reduceBuckets(passes: readonly Pass[]): void {
    const batch = this.#batch;
    const bucketsMax = bucketsOf(Math.max(...passes.map(({ width }) => width)));
    for (let distance = 1; distance < bucketsMax; distance *= 2) {
      for (const pass of passes) {
        const end = lastBucketOf(pass);
        this.#join(pass.base + 2 * distance, end, distance);
        for (let first = 1; first < distance; first *= 2) this.#join(pass.base + first, end, distance);
      }
      batch.flush();
    }
    // Horner's rule leaves each pass's sum in its last bucket. The passes share the inversion of each step.
    for (let weight = bucketsMax / 2; weight >= 1; weight /= 2) {
      const started = passes.filter(({ width }) => weight < bucketsOf(width));
      batch.doubleEach(Uint32Array.from(started, lastBucketOf));
      for (const pass of started) this.#addSlot(lastBucketOf(pass), pass.base + weight);
      batch.flush();
    }
    for (const pass of passes) {
      batch.doubleEach(Uint32Array.of(RESULT), pass.width);
      this.#addSlot(RESULT, lastBucketOf(pass));
      batch.flush();
    }
  }

  /** Schedules the addition of the point in slot `operand`, if there is one, to slot `target`. */
  #addSlot(target: number, operand: number): void {
    if (!this.#batch.isEmpty(operand)) this.#queue.schedule(target, this.#batch.reference(operand));
  }

  /**
   * Schedules the addition of slot p + distance to slot p, for p = first, first + 2 * distance, and so on while
   * p + distance is below `end`.
   */
  #join(first: number, end: number, distance: number): void {
    const last = end - distance;
    for (let slot = first; slot < last; ) {
      slot = this.#kernels.exports.msm_join(this.#batch.state.byteOffset, slot, last, distance);
      if (slot < last) this.#batch.flush();
    }
  }
}
