/**
 * Multiplies transposed constraint matrices by arrays with one point per row: each wire receives the sum of its
 * coefficients times their rows' points. With the Lagrange points of a ptau file, the sums are the points of a key.
 *
 * Most coefficients are small or powers of two, and a row often holds many powers of two. So the method works from the
 * lowest bit upwards: each row's point is doubled in place, and added to the wires whose coefficient has a nonzero
 * signed digit at that bit. All terms of a row share its doublings.
 *
 * Long coefficients, such as Poseidon's, use odd digits of WIDE_BITS bits, which need 36 additions instead of 85. A
 * wire with such terms has a bucket for each magnitude of a digit, and the buckets are combined at the end (Yao's
 * method).
 */
import { R, viewOf } from '../../../common/core/index.ts';
import { type Matrix, R_WORDS, type RowBlock, readRange, TERM_BYTES, toWords } from '../../formats/index.ts';
import { BATCH, type Kernels } from '../../kernels/index.ts';
import { GROUPS, type GroupName, NEGATIVE } from '../../msm/groups.ts';
import type { PointSource } from '../../msm/read-points.ts';
import { QUEUE_SLOTS, SlotQueue, slotQueueBytes } from '../../msm/slot-queue.ts';
import { copyPoint } from './point-arrays.ts';
import { PointSlots, pointSlotsBytes, pointsIn } from './point-slots.ts';

const WIDE_BITS = 6;
/** Number of buckets for the digits 3, 5, and so on. The wire's own slot is the bucket for the digit 1. */
const BUCKETS = 2 ** (WIDE_BITS - 2) - 1;
/** A coefficient with at least this many nonzero 32-bit words uses wide digits. */
const WIDE_WORDS_MIN = 3;
/** Maximum number of wires with buckets in one block. The terms of further wires use narrow digits. */
const WIDE_WIRES_MAX = 4096;
const BITS = 256;
const HALF_TOP_WORD = toWords(R / 2n)[7] as number;

/** A matrix, and the points by which its rows are multiplied. The point for row i has the index `from + i`. */
export interface ProductFactor {
  readonly matrix: Matrix;
  readonly points: PointSource;
}

/** One point per wire in zkey encoding, in shared memory. Threads take `lock`, a single word, to update the points. */
export interface WireSums {
  readonly points: Uint8Array;
  readonly lock: Int32Array;
}

export interface SparseProduct {
  readonly block: RowBlock;
  /** Factors in one curve group, whose products are added together. */
  readonly factors: readonly ProductFactor[];
  readonly sums: WireSums;
}

/** Returns the group and the slot layout. The order is: wires, buckets, the queue's slots, and the rows' points. */
function layoutOf({ block, factors, sums }: SparseProduct) {
  const group: GroupName = factors[0]?.points.group ?? 'g1';
  const wires = sums.points.length / GROUPS[group].fileBytes;
  const firstBucket = Math.min(
    wires,
    factors.reduce((sum, { matrix }) => sum + block.terms[matrix], 0),
  );
  const targets = firstBucket + BUCKETS * Math.min(firstBucket, WIDE_WIRES_MAX);
  const firstRow = targets + QUEUE_SLOTS;
  return { group, wires, firstBucket, targets, firstRow, slots: firstRow + Math.max(block.constraints, BATCH) };
}

/** Returns the size in bytes of the scratch space that `addSparseProduct` needs. */
export function sparseProductBytes(kernels: Kernels, product: SparseProduct): number {
  const { group, targets, slots } = layoutOf(product);
  return slotQueueBytes(targets) + pointSlotsBytes(kernels, group, slots);
}

/**
 * Adds the products for one block of rows to `product.sums`. Threads may run different blocks at the same time. The
 * rows' points are validated as in `readPoints`. `workAt` is the 64-byte-aligned address of `sparseProductBytes` bytes.
 */
export function addSparseProduct(kernels: Kernels, product: SparseProduct, workAt: number): void {
  const sums = new BlockSums(kernels, product, workAt);
  for (const factor of product.factors) if (product.block.terms[factor.matrix] > 0) sums.add(factor);
  sums.combineBuckets();
  const { lock, points } = product.sums;
  while (Atomics.exchange(lock, 0, 1) === 1) Atomics.wait(lock, 0, 1);
  try {
    sums.addTo(points);
  } finally {
    Atomics.store(lock, 0, 0);
    Atomics.notify(lock, 0);
  }
}

/**
 * Length of a term's record, which fills one cache line because the terms are visited in no particular order. Words 0 to
 * 8 hold the smaller of the coefficient and its negation. Word 8 is zero, so that a digit may extend past bit 255.
 */
const RECORD_WORDS = 16;
/** The word with the slot of the row's point, and the bit NEGATIVE if the coefficient was negated. */
const ROW = 9;
/** The word with the slot of the wire. */
const SLOT = 10;
/** The word with the first bucket of the wire, or 0 if the term uses narrow digits. */
const BUCKET = 11;
/** The word that is 1 if the previous digit was negative, so that 1 must be added to the remaining bits. */
const CARRY = 12;

/** The terms of one matrix in a block, which are converted to signed digits on demand. A term is its record's index. */
class Terms {
  readonly words: Int32Array;
  /** For each bit, the terms whose next digit starts at that bit. */
  readonly pending = Array.from({ length: BITS }, (): number[] => []);

  constructor(count: number) {
    this.words = new Int32Array(count * RECORD_WORDS);
  }

  /** Adds a term to the list of its next nonzero digit, at or above bit `from`. Does nothing if no digit remains. */
  advance(term: number, from: number): void {
    const skipped = -(this.words[term + CARRY] as number);
    for (let word = from >> 5, mask = -1 << (from & 31); word < BITS / 32; word++, mask = -1) {
      const bits = ((this.words[term + word] as number) ^ skipped) & mask;
      if (bits === 0) continue;
      this.pending[32 * word + 31 - Math.clz32(bits & -bits)]?.push(term);
      return;
    }
  }

  /** Returns the odd signed digit of a term's magnitude at `bit`, and advances the term to its next digit. */
  takeDigit(term: number, bit: number): number {
    const width = this.words[term + BUCKET] === 0 ? 2 : WIDE_BITS;
    const word = term + (bit >> 5);
    const shift = bit & 31;
    const window = ((this.words[word] as number) >>> shift) | (((this.words[word + 1] as number) << 1) << (31 - shift));
    const value = (window & ((1 << width) - 1)) + (this.words[term + CARRY] as number);
    const carry = value >> (width - 1);
    this.words[term + CARRY] = carry;
    this.advance(term, bit + width);
    return value - (carry << width);
  }
}

/** The sums for the wires that occur in one block. */
class BlockSums {
  readonly #block: RowBlock;
  readonly #view: DataView;
  readonly #layout: ReturnType<typeof layoutOf>;
  readonly #slots: PointSlots;
  readonly #queue: SlotQueue;
  /** For each wire of the circuit, 1 + its slot, or 0. */
  readonly #slotOfWire: Uint32Array;
  /** The wire of each slot in use. */
  readonly #wires: number[] = [];
  /** The first bucket of each slot that has buckets. */
  readonly #buckets = new Map<number, number>();

  constructor(kernels: Kernels, product: SparseProduct, workAt: number) {
    this.#block = product.block;
    this.#view = viewOf(readRange(product.block.file, product.block));
    this.#layout = layoutOf(product);
    const { group, wires, targets, slots } = this.#layout;
    this.#slots = new PointSlots(kernels, group, slots, workAt + slotQueueBytes(targets));
    this.#queue = new SlotQueue(kernels, this.#slots, targets, workAt);
    this.#slotOfWire = new Uint32Array(wires);
  }

  add({ matrix, points }: ProductFactor): void {
    const slots = this.#slots;
    const { firstRow } = this.#layout;
    const { constraints } = this.#block;
    const from = points.from + this.#block.firstRow;
    slots.load(firstRow, { ...points, from, to: from + constraints });
    // For each row, the highest bit at which a digit can start.
    const lastBits = new Uint8Array(constraints);
    const terms = this.#readTerms(matrix, lastBits);
    const rows = new Uint32Array(constraints).map((_, i) => firstRow + i);
    for (let bit = 0, count = constraints; count > 0; bit++) {
      for (const term of terms.pending[bit]?.splice(0) ?? []) {
        const digit = terms.takeDigit(term, bit);
        const row = terms.words[term + ROW] as number;
        if (slots.isEmpty(row & ~NEGATIVE)) continue;
        const bucket = Math.abs(digit) >> 1;
        const slot =
          bucket === 0 ? (terms.words[term + SLOT] as number) : (terms.words[term + BUCKET] as number) + bucket - 1;
        this.#queue.schedule(slot, slots.reference(row & ~NEGATIVE) | ((row ^ digit) & NEGATIVE));
      }
      this.#queue.drain();
      let kept = 0;
      for (let i = 0; i < count; i++) {
        const row = rows[i] as number;
        if ((lastBits[row - firstRow] as number) > bit) {
          rows[kept] = row;
          kept += 1;
        }
      }
      count = kept;
      slots.doubleEach(rows.subarray(0, count));
    }
  }

  #readTerms(matrix: Matrix, lastBits: Uint8Array): Terms {
    const view = this.#view;
    const terms = new Terms(this.#block.terms[matrix]);
    for (let row = 0, at = 0, term = 0; row < this.#block.constraints; row++) {
      for (let current = 0; current < 3; current++) {
        const end = at + 4 + view.getUint32(at, true) * TERM_BYTES;
        for (at += 4; current === matrix && at < end; at += TERM_BYTES, term += RECORD_WORDS) {
          const isNegative = view.getUint32(at + 4 + 28, true) > HALF_TOP_WORD;
          let nonzero = 0;
          let top = 0;
          for (let i = 0, borrow = 0; i < 8; i++) {
            let word = view.getUint32(at + 4 + 4 * i, true);
            if (isNegative) {
              const difference = (R_WORDS[i] as number) - word - borrow;
              borrow = difference < 0 ? 1 : 0;
              word = difference >>> 0;
            }
            if (word === 0) continue;
            terms.words[term + i] = word;
            nonzero++;
            top = i;
          }
          const highest = terms.words[term + top] as number;
          const length = 32 * top + 32 - Math.clz32(highest);
          // A carry can put a digit just above the highest bit, except in a power of two.
          const lastBit = nonzero === 1 && (highest & (highest - 1)) === 0 ? length - 1 : length;
          if (lastBit > (lastBits[row] as number)) lastBits[row] = lastBit;
          const slot = this.#slotOf(view.getUint32(at, true));
          terms.words[term + SLOT] = slot;
          terms.words[term + ROW] = (this.#layout.firstRow + row) | (isNegative ? NEGATIVE : 0);
          if (nonzero >= WIDE_WORDS_MIN) terms.words[term + BUCKET] = this.#bucketsOf(slot);
          terms.advance(term, 0);
        }
        at = end;
      }
    }
    return terms;
  }

  #slotOf(wire: number): number {
    if (!this.#slotOfWire[wire]) {
      this.#wires.push(wire);
      this.#slotOfWire[wire] = this.#wires.length;
    }
    return (this.#slotOfWire[wire] as number) - 1;
  }

  #bucketsOf(slot: number): number {
    const buckets = this.#buckets;
    if (!buckets.has(slot) && buckets.size < WIDE_WIRES_MAX)
      buckets.set(slot, this.#layout.firstBucket + buckets.size * BUCKETS);
    return buckets.get(slot) ?? 0;
  }

  /** Adds 3 times the first bucket, 5 times the second and so on to each wire's slot. */
  combineBuckets(): void {
    const slots = this.#slots;
    const owners = [...this.#buckets];
    const step = (add: (slot: number, first: number) => void): void => {
      for (const [slot, first] of owners) add(slot, first);
      slots.flush();
    };
    const suffixSums = (): void => {
      for (let i = BUCKETS - 1; i > 0; i--) step((_, first) => slots.accumulate(first + i - 1, first + i));
    };
    // After one pass, the first bucket holds the sum of the buckets. After two, bucket i has the weight i + 1 in it.
    suffixSums();
    step((slot, first) => slots.accumulate(slot, first));
    suffixSums();
    slots.doubleEach(Uint32Array.from(this.#buckets.values()));
    step((slot, first) => slots.accumulate(slot, first));
  }

  /** Adds the sums to an array with one point for each wire of the circuit. */
  addTo(points: Uint8Array): void {
    const slots = this.#slots;
    const { group, firstRow } = this.#layout;
    const { fileBytes } = GROUPS[group];
    const earlier = new Uint8Array(BATCH * fileBytes);
    for (let first = 0; first < this.#wires.length; first += BATCH) {
      const wires = this.#wires.slice(first, first + BATCH);
      for (const [i, wire] of wires.entries()) copyPoint(earlier, i, points, wire, fileBytes);
      slots.load(firstRow, { ...pointsIn(earlier, group), to: wires.length });
      slots.addRange(first, firstRow, wires.length);
      const sums = slots.encode(first, wires.length);
      for (const [i, wire] of wires.entries()) copyPoint(points, wire, sums, i, fileBytes);
    }
  }
}
