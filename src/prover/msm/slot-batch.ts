/**
 * An array of curve points (slots) with batched "slot += operand" operations. All additions of a batch share one field
 * inversion.
 *
 * The kernel rejects a batch if the two points of any addition have the same x coordinate. SlotBatch then doubles each
 * slot that equals its operand, empties each slot that is the negation of its operand, and reruns the other additions.
 *
 * `stamps` records the number of the last batch that wrote each slot: 0 means that the slot is empty, and `now` is the
 * number of the pending batch. Callers must check `stamps` to avoid adding to a slot twice in one batch.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { BATCH, type KernelSizes, type Kernels, LANES, POINT_SCRATCH_PACKS, SLOT_STATE } from '../kernels/index.ts';
import { align, type BatchFunctions, batchFunctions, type Group, pointBytes, referenceTo } from './groups.ts';

const LIST_BYTES = align(4 * (BATCH + LANES));
const LISTS = 5;
const STATE_BYTES = align(4 * SLOT_STATE.length);

type StateWord = (typeof SLOT_STATE)[number];

/** Returns the index of a word in `SlotBatch.state`. */
export const stateIndex = (word: StateWord): number => SLOT_STATE.indexOf(word);

const NOW = stateIndex('now');
const ADDS = stateIndex('adds');
const COPIES = stateIndex('copies');

export function kernelWorkBytes({ lanes, packBytes }: KernelSizes, group: Group): number {
  return align((POINT_SCRATCH_PACKS + group.parts * (Math.ceil(BATCH / lanes) + 1)) * packBytes);
}

export function slotBatchBytes(kernels: KernelSizes, group: Group, slots: number): number {
  const point = pointBytes(group, kernels.cellBytes);
  return (
    STATE_BYTES +
    LISTS * LIST_BYTES +
    kernelWorkBytes(kernels, group) +
    align((kernels.lanes + 1) * point) +
    align(4 * slots) +
    align(slots * point)
  );
}

export class SlotBatch {
  readonly stamps: Int32Array;
  /** The words of SLOT_STATE, through which the kernels extend the pending batch. */
  readonly state: Int32Array;
  /** Total number of additions flushed, for statistics. */
  additions = 0;

  readonly firstReference: number;
  readonly referenceStep: number;
  readonly #kernels: Kernels;
  readonly #group: Group;
  readonly #functions: BatchFunctions;
  readonly #pointBytes: number;
  readonly #targets: Uint32Array;
  readonly #operands: Uint32Array;
  readonly #copyTargets: Uint32Array;
  readonly #copyOperands: Uint32Array;
  readonly #doubled: Uint32Array;
  readonly #work: number;
  readonly #workWords: Uint32Array;
  readonly #padding: Float64Array;
  readonly #initialPadding: Float64Array;
  readonly #equal = new Uint8Array(2 * LANES);

  /**
   * Lays out storage for `slots` points at the 16-byte-aligned address `at`. `slotBatchBytes` gives the required size.
   */
  constructor(kernels: Kernels, group: Group, slots: number, at: number) {
    const { buffer } = kernels.memory;
    this.#kernels = kernels;
    this.#group = group;
    this.#functions = batchFunctions(kernels, group);
    this.#pointBytes = pointBytes(group, kernels.cellBytes);
    let next = at;
    const allocate = (bytes: number): number => {
      const address = next;
      next += align(bytes);
      return address;
    };
    this.state = new Int32Array(buffer, allocate(STATE_BYTES), SLOT_STATE.length);
    const list = (): Uint32Array => new Uint32Array(buffer, allocate(LIST_BYTES), BATCH + LANES);
    this.#targets = list();
    this.#operands = list();
    this.#copyTargets = list();
    this.#copyOperands = list();
    this.#doubled = list();
    this.#work = allocate(kernelWorkBytes(kernels, group));
    this.#workWords = new Uint32Array(buffer, this.#work, kernelWorkBytes(kernels, group) / 4);
    this.#padding = new Float64Array(
      buffer,
      allocate((kernels.lanes + 1) * this.#pointBytes),
      ((kernels.lanes + 1) * this.#pointBytes) / 8,
    );
    this.#initialPadding = this.#padding.slice().fill(0);
    this.stamps = new Int32Array(buffer, allocate(4 * slots), slots);
    this.firstReference = referenceTo(allocate(slots * this.#pointBytes));
    this.referenceStep = this.#pointBytes / 16;
    this.setState({
      now: 1,
      adds: 0,
      copies: 0,
      stamps: this.stamps.byteOffset,
      targets: this.#targets.byteOffset,
      operands: this.#operands.byteOffset,
      copyTargets: this.#copyTargets.byteOffset,
      copyOperands: this.#copyOperands.byteOffset,
      firstReference: this.firstReference,
      referenceStep: this.referenceStep,
    });
    // Dummy points fill the unused SIMD lanes. These points need not be on the curve, but their y coordinates must be
    // nonzero, and the x coordinate of each dummy target must differ from that of the dummy operand.
    const coordinate = (this.#group.parts * kernels.cellBytes) / 8;
    for (let pad = 0; pad <= kernels.lanes; pad++) {
      this.#initialPadding[2 * coordinate * pad] = pad === kernels.lanes ? 2 : 1;
      this.#initialPadding[2 * coordinate * pad + coordinate] = 1;
    }
  }

  setState(values: Partial<Record<StateWord, number>>): void {
    for (const [word, value] of Object.entries(values)) this.state[stateIndex(word as StateWord)] = value;
  }

  get now(): number {
    return this.state[NOW] as number;
  }

  /** Number of additions in the pending batch. Neither `adds` nor `copies` may exceed BATCH. */
  get adds(): number {
    return this.state[ADDS] as number;
  }

  get copies(): number {
    return this.state[COPIES] as number;
  }

  reference(slot: number): number {
    return this.firstReference + slot * this.referenceStep;
  }

  slotOf(reference: number): number {
    return ((reference & 0x7fff_ffff) - this.firstReference) / this.referenceStep;
  }

  isEmpty(slot: number): boolean {
    return this.stamps[slot] === 0;
  }

  /** Empties the slots in [from, to). */
  clear(from: number, to: number): void {
    this.stamps.fill(0, from, to);
  }

  /** Empties all slots except `kept`, and resets the batch counter so that it cannot overflow. */
  restart(kept: number): void {
    const occupied = this.stamps[kept] !== 0;
    this.stamps.fill(0);
    this.state[NOW] = 2;
    if (occupied) this.stamps[kept] = 1;
  }

  /**
   * Schedules the addition of a point to slot `slot`. `operand` is the point's reference (address / 16, with an
   * optional sign bit). The slot must contain a point or have a pending copy, and must have no pending addition.
   */
  add(slot: number, operand: number): void {
    this.stamps[slot] = this.now;
    this.#targets[this.adds] = this.firstReference + slot * this.referenceStep;
    this.#operands[this.adds] = operand;
    this.state[ADDS] = this.adds + 1;
  }

  /** Schedules a copy of the point that `operand` refers to into slot `slot`. `flush` runs copies before additions. */
  copy(slot: number, operand: number): void {
    this.stamps[slot] = this.now;
    this.#copyTargets[this.copies] = this.firstReference + slot * this.referenceStep;
    this.#copyOperands[this.copies] = operand;
    this.state[COPIES] = this.copies + 1;
  }

  /** Executes the pending copies and additions. */
  flush(): void {
    this.state[NOW] = this.now + 1;
    if (this.copies > 0) {
      const n = this.#pad(this.#copyTargets, this.#copyOperands, this.copies);
      this.#functions.copy(this.#copyTargets.byteOffset, this.#copyOperands.byteOffset, n, this.#work);
      this.state[COPIES] = 0;
    }
    if (this.adds > 0) {
      this.additions += this.adds;
      if (!this.#accumulate()) this.#handleEqualX();
      this.state[ADDS] = 0;
    }
  }

  /** Doubles the points in the given slots `times` times, immediately. The slots must be distinct, and may be empty. */
  doubleEach(slots: Uint32Array, times = 1): void {
    for (let i = 0; i < slots.length; ) {
      let n = 0;
      for (; i < slots.length && n < BATCH; i++) {
        const slot = slots[i] as number;
        if (this.stamps[slot] === 0) continue;
        this.#doubled[n] = this.firstReference + slot * this.referenceStep;
        n += 1;
      }
      for (let done = 0; done < times && n > 0; done++) this.#doubleAll(n);
    }
  }

  /** Writes the canonical x and y of the point in slot `slot` to address `target`, 32 bytes per Fq component. */
  write(slot: number, target: number): void {
    const { fq_gather, fq_write } = this.#kernels.exports;
    this.#doubled.fill(this.reference(slot), 0, LANES);
    for (let part = 0; part < 2 * this.#group.parts; part++) {
      fq_gather(this.#work, this.#doubled.byteOffset, part * this.#kernels.cellBytes);
      fq_write(target + 32 * part, 0, this.#work);
    }
  }

  /**
   * Pads `targets` and `operands`, which hold `n` point references each, with dummy points to a multiple of the SIMD
   * lane count. Returns the padded length. The dummy points are reset first, because the kernels overwrite them.
   */
  #pad(targets: Uint32Array, operands: Uint32Array | undefined, n: number): number {
    const { lanes } = this.#kernels;
    if (n % lanes === 0) return n;
    this.#padding.set(this.#initialPadding);
    let padded = n;
    for (let pad = 0; padded % lanes !== 0; pad++) {
      targets[padded] = referenceTo(this.#padding.byteOffset + pad * this.#pointBytes);
      if (operands) operands[padded] = referenceTo(this.#padding.byteOffset + lanes * this.#pointBytes);
      padded++;
    }
    return padded;
  }

  /**
   * Runs the pending additions and returns true. If the two points of any addition have equal x coordinates, changes no
   * slot and returns false.
   */
  #accumulate(): boolean {
    const n = this.#pad(this.#targets, this.#operands, this.adds);
    return this.#functions.accumulate(this.#targets.byteOffset, this.#operands.byteOffset, n, this.#work) === 0;
  }

  #doubleAll(n: number): void {
    const padded = this.#pad(this.#doubled, undefined, n);
    if (this.#functions.double(this.#doubled.byteOffset, padded, this.#work) !== 0) {
      throw new ZkraftError('zkey_invalid', 'the zkey contains a point of order two, which cannot be in G1 or G2', {
        field: 'zkey',
      });
    }
  }

  #handleEqualX(): void {
    const { lanes } = this.#kernels;
    const targets = this.#targets;
    const operands = this.#operands;
    const equal = this.#equal;
    const n = this.adds;
    let kept = 0;
    let doubled = 0;
    for (let i = 0; i < n; i += lanes) {
      this.#compare(i, 'x', 0);
      this.#compare(i, 'y', LANES);
      for (let lane = 0; lane < lanes && i + lane < n; lane++) {
        const target = targets[i + lane] as number;
        if (equal[lane] === 0) {
          targets[kept] = target;
          operands[kept] = operands[i + lane] as number;
          kept += 1;
        } else if (equal[LANES + lane] !== 0) {
          this.#doubled[doubled] = target;
          doubled += 1;
        } else {
          this.stamps[this.slotOf(target)] = 0;
        }
      }
    }
    this.state[ADDS] = kept;
    if (kept > 0 && !this.#accumulate())
      throw new Error('the point addition kernel rejected a batch although no pair in it has equal x coordinates');
    if (doubled > 0) this.#doubleAll(doubled);
  }

  /**
   * For each SIMD lane, compares the given coordinate of the two points of pending addition `i + lane`. Sets
   * `#equal[to + lane]` to 1 if the coordinates are equal, and to 0 otherwise.
   */
  #compare(i: number, coordinate: 'x' | 'y', to: number): void {
    const { exports, lanes, packBytes, cellBytes } = this.#kernels;
    const { parts } = this.#group;
    const a = this.#work;
    const b = this.#work + packBytes;
    const words = this.#work + 2 * packBytes;
    const gather = coordinate === 'x' ? exports.fq_gather : exports.fq_gather_signed;
    this.#equal.fill(1, to, to + lanes);
    for (let part = 0; part < parts; part++) {
      const offset = ((coordinate === 'x' ? 0 : parts) + part) * cellBytes;
      exports.fq_gather(a, this.#targets.byteOffset + 4 * i, offset);
      gather(b, this.#operands.byteOffset + 4 * i, offset);
      exports.fq_sub(a, a, b);
      exports.fq_write(words, 32, a);
      for (let lane = 0; lane < lanes; lane++) {
        const first = (2 * packBytes + 32 * lane) / 4;
        let bits = 0;
        for (let word = 0; word < 8; word++) bits |= this.#workWords[first + word] as number;
        if (bits !== 0) this.#equal[to + lane] = 0;
      }
    }
  }
}
