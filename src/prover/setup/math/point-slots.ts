/** A `SlotBatch` that exchanges ranges of points with files, and applies one operation to a whole range. */
import { Fq } from '../../bn254/index.ts';
import { BATCH, type Kernels, WORDS_BYTES } from '../../kernels/index.ts';
import { align, GROUPS, type GroupName, NEGATIVE } from '../../msm/groups.ts';
import { plainShape } from '../../msm/plan.ts';
import { countFinitePoints, type PointSource, readPoints, readWorkBytes } from '../../msm/read-points.ts';
import { SlotBatch, slotBatchBytes } from '../../msm/slot-batch.ts';
import { writeWords } from '../../polynomials/kernel-memory.ts';

/** Number of points that are converted at a time. They fit in the scratch space of `readPoints`. */
const PIECE = 2048;

/** Returns the size in bytes of the scratch space for conversions: that of `readPoints`, two packs and an index list. */
const scratchBytes = (kernels: Kernels): number => readWorkBytes(kernels) + align(2 * kernels.packBytes) + 4 * PIECE;

export const pointSlotsBytes = (kernels: Kernels, group: GroupName, slots: number): number =>
  scratchBytes(kernels) + slotBatchBytes(kernels, GROUPS[group], slots);

/** Describes an array of points in zkey encoding that an earlier step has computed or validated. */
export const pointsIn = (file: Uint8Array, group: GroupName = 'g1'): PointSource => ({
  file,
  offset: 0,
  from: 0,
  to: file.length / GROUPS[group].fileBytes,
  group,
  name: 'intermediate point',
  allowsInfinity: true,
});

export class PointSlots extends SlotBatch {
  readonly group: GroupName;
  readonly #kernels: Kernels;
  readonly #stagingAt: number;
  readonly #packsAt: number;
  readonly #indices: Uint32Array;

  /** Creates `slots` empty slots in the `pointSlotsBytes` bytes at the 64-byte-aligned address `at`. */
  constructor(kernels: Kernels, group: GroupName, slots: number, at: number) {
    super(kernels, GROUPS[group], slots, at + scratchBytes(kernels));
    this.group = group;
    this.#kernels = kernels;
    this.#stagingAt = at;
    this.#packsAt = at + readWorkBytes(kernels);
    this.#indices = new Uint32Array(kernels.memory.buffer, this.#packsAt + align(2 * kernels.packBytes), PIECE);
    this.clear(0, slots);
  }

  /** Validates the points of `source` as `readPoints` does, and stores them in consecutive slots from `first` on. */
  load(first: number, source: PointSource): void {
    const indices = this.#indices;
    for (let from = source.from; from < source.to; from += PIECE) {
      const piece = { ...source, from, to: Math.min(from + PIECE, source.to) };
      const slot = first + from - source.from;
      const count = piece.to - from;
      const points = countFinitePoints(piece);
      const at = 16 * this.reference(slot);
      const table = { ...plainShape(this.group), points, at, indicesAt: indices.byteOffset };
      readPoints(this.#kernels, piece, table, this.#stagingAt);
      // The table omits the points at infinity. Move each point to its own slot, the last one first.
      const step = 2 * this.referenceStep;
      const words = new Float64Array(indices.buffer, at, count * step);
      this.clear(slot, slot + count);
      for (let entry = points - 1; entry >= 0; entry--) {
        const index = (indices[entry] as number) - from;
        this.stamps[slot + index] = 1;
        if (index !== entry) words.copyWithin(index * step, entry * step, (entry + 1) * step);
      }
    }
  }

  /** Returns the points in `count` slots from `first` on, in zkey encoding. */
  encode(first: number, count: number): Uint8Array {
    const { exports: kernel, cellBytes, lanes, memory } = this.#kernels;
    const { fileBytes, parts } = GROUPS[this.group];
    const out = new Uint8Array(count * fileBytes);
    const [pack, factor] = this.#factor(Fq.create(1n << 256n));
    const list = this.#indices;
    for (let from = 0; from < count; from += PIECE) {
      const size = Math.min(PIECE, count - from);
      for (let i = 0; i < size; i += lanes) {
        for (let lane = 0; lane < lanes; lane++)
          list[lane] = this.reference(first + from + Math.min(i + lane, size - 1));
        for (let part = 0; part < 2 * parts; part++) {
          kernel.fq_gather(pack, list.byteOffset, part * cellBytes);
          kernel.fq_mul(pack, pack, factor);
          kernel.fq_write(this.#stagingAt + i * fileBytes + WORDS_BYTES * part, fileBytes, pack);
        }
      }
      out.set(new Uint8Array(memory.buffer, this.#stagingAt, size * fileBytes), from * fileBytes);
    }
    for (let i = 0; i < count; i++) if (this.isEmpty(first + i)) out.fill(0, i * fileBytes, (i + 1) * fileBytes);
    return out;
  }

  /** Schedules the addition of slot `operand`, or of its negation, to `slot`. Either slot may be empty. */
  accumulate(slot: number, operand: number, isNegated = false): void {
    if (this.stamps[operand] === 0) return;
    const reference = this.reference(operand) | (isNegated ? NEGATIVE : 0);
    if (this.stamps[slot] === 0) this.copy(slot, reference);
    else this.add(slot, reference);
    if (this.adds === BATCH || this.copies === BATCH) this.flush();
  }

  /** Adds or subtracts slot `operands + i` to slot `targets + i`, for each i below `count`. */
  addRange(targets: number, operands: number, count: number, isNegated = false): void {
    for (let i = 0; i < count; i++) this.accumulate(targets + i, operands + i, isNegated);
    this.flush();
  }

  copyRange(targets: number, operands: number, count: number): void {
    this.clear(targets, targets + count);
    this.addRange(targets, operands, count);
  }

  /** Multiplies the x coordinates in `count` slots from `first` on by an element of Fq. */
  scaleX(first: number, count: number, by: bigint): void {
    const { exports: kernel, cellBytes, lanes } = this.#kernels;
    const [pack, factor] = this.#factor(by);
    const list = this.#indices;
    for (let i = 0; i < count; i += lanes) {
      for (let lane = 0; lane < lanes; lane++) list[lane] = this.reference(first + Math.min(i + lane, count - 1));
      for (let part = 0; part < GROUPS[this.group].parts; part++) {
        kernel.fq_gather(pack, list.byteOffset, part * cellBytes);
        kernel.fq_mul(pack, pack, factor);
        kernel.fq_scatter(list.byteOffset, part * cellBytes, pack);
      }
    }
  }

  /** Returns the addresses of a scratch pack and of a pack with `value` in every lane. */
  #factor(value: bigint): [pack: number, factor: number] {
    const { exports: kernel, memory, packBytes, element } = this.#kernels;
    writeWords(memory, this.#stagingAt, value);
    kernel.fq_read(this.#packsAt + packBytes, this.#stagingAt, 0, element('fq_plain'));
    return [this.#packsAt, this.#packsAt + packBytes];
  }
}
