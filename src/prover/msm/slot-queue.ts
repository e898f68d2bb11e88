/**
 * Adds points to the slots of a `SlotBatch` in any order, even if many additions have the same slot.
 *
 * A batch can write a slot only once, so an addition whose slot is already in the batch is queued. If the queue fills
 * up, the queued points are summed pairwise per slot in temporary slots, so that batches stay large for any input.
 */
import { BATCH } from '../kernels/index.ts';
import { align } from './groups.ts';
import type { SlotBatch } from './slot-batch.ts';

/** Maximum number of queued additions. */
const QUEUE_MAX = 4096;
/** Number of temporary slots that a queue needs. */
export const QUEUE_SLOTS = QUEUE_MAX / 2;

/** Returns the size in bytes of a queue for additions to the first `slots` slots of a batch. */
export const slotQueueBytes = (slots: number): number => 2 * align(4 * QUEUE_MAX) + align(4 * slots);

export class SlotQueue {
  readonly #batch: SlotBatch;
  readonly #slots: Uint32Array;
  readonly #operands: Int32Array;
  /**
   * For each slot, 1 + the queue index of the point that `#sumQueue` has not yet paired. The value is 0 if the slot has
   * no unpaired point.
   */
  readonly #partner: Int32Array;
  readonly #firstPair: number;
  #nextPair = 0;
  #queued = 0;

  /**
   * Creates a queue for additions to the first `slots` slots of `batch`. The next QUEUE_SLOTS slots are its temporary
   * slots. `at` is the address of `slotQueueBytes` bytes.
   */
  constructor(batch: SlotBatch, slots: number, at: number) {
    const { buffer } = batch.stamps;
    this.#batch = batch;
    this.#slots = new Uint32Array(buffer, at, QUEUE_MAX);
    this.#operands = new Int32Array(buffer, at + align(4 * QUEUE_MAX), QUEUE_MAX);
    this.#partner = new Int32Array(buffer, at + 2 * align(4 * QUEUE_MAX), slots).fill(0);
    this.#firstPair = slots;
  }

  /** Executes all scheduled additions. Their operands must not change before this call. */
  drain(): void {
    const batch = this.#batch;
    while (this.#queued > 0 || batch.adds > 0 || batch.copies > 0) {
      batch.flush();
      this.#sumQueue();
    }
  }

  /**
   * Schedules the addition of the point that `operand` refers to into slot `slot`. The addition joins the current
   * batch, or is queued if that batch already writes to the slot.
   */
  schedule(slot: number, operand: number): void {
    const batch = this.#batch;
    const stamp = batch.stamps[slot] as number;
    if (stamp === batch.now) {
      this.#slots[this.#queued] = slot;
      this.#operands[this.#queued] = operand;
      this.#queued += 1;
      if (this.#queued === QUEUE_MAX) this.flushAndRetry();
    } else if (stamp === 0) {
      batch.copy(slot, operand);
      if (batch.copies === BATCH) this.flushAndRetry();
    } else {
      batch.add(slot, operand);
      if (batch.adds === BATCH) this.flushAndRetry();
    }
  }

  /**
   * Flushes the batch, then retries the queued additions. If the queue is more than half full, sums the queued points
   * pairwise instead of retrying.
   */
  flushAndRetry(): void {
    this.#batch.flush();
    if (this.#queued > QUEUE_MAX / 2) {
      this.#sumQueue();
      return;
    }
    const batch = this.#batch;
    const queued = this.#queued;
    let kept = 0;
    for (let i = 0; i < queued; i++) {
      const slot = this.#slots[i] as number;
      const stamp = batch.stamps[slot] as number;
      // Stop one operation short of a full batch, because `schedule` adds to the batch before checking the batch size.
      if (stamp === batch.now || batch.adds === BATCH - 1 || batch.copies === BATCH - 1) {
        this.#slots[kept] = slot;
        this.#operands[kept] = this.#operands[i] as number;
        kept += 1;
      } else if (stamp === 0) {
        batch.copy(slot, this.#operands[i] as number);
      } else {
        batch.add(slot, this.#operands[i] as number);
      }
    }
    this.#queued = kept;
  }

  /**
   * Sums the queued operands of each slot as a binary tree and adds the sum to the slot. The batch must be empty.
   */
  #sumQueue(): void {
    const batch = this.#batch;
    this.#nextPair = this.#firstPair;
    while (this.#pairQueue()) batch.flush();
    const queued = this.#queued;
    this.#queued = 0;
    // Each slot now occurs once, so none of these additions is queued again.
    for (let i = 0; i < queued; i++) this.schedule(this.#slots[i] as number, this.#operands[i] as number);
    batch.flush();
  }

  /** Schedules one level of the trees of `#sumQueue`. Returns false if no slot has two queued operands. */
  #pairQueue(): boolean {
    const batch = this.#batch;
    const slots = this.#slots;
    const operands = this.#operands;
    const partners = this.#partner;
    const queued = this.#queued;
    // The references to temporary slots never have the sign bit set, so a range check identifies them.
    const pairsFrom = batch.reference(this.#firstPair);
    const pairsTo = batch.reference(this.#firstPair + QUEUE_MAX / 2);
    let kept = 0;
    let hasPaired = false;
    for (let i = 0; i < queued; i++) {
      const slot = slots[i] as number;
      const operand = operands[i] as number;
      const isPair = operand >= pairsFrom && operand < pairsTo;
      if (isPair && batch.isEmpty(batch.slotOf(operand))) continue;
      const partner = (partners[slot] as number) - 1;
      if (partner < 0) {
        slots[kept] = slot;
        operands[kept] = operand;
        kept += 1;
        partners[slot] = kept;
        continue;
      }
      hasPaired = true;
      partners[slot] = 0;
      const other = operands[partner] as number;
      let sum = isPair ? operand : other;
      if (sum < pairsFrom || sum >= pairsTo) {
        batch.copy(this.#nextPair, other);
        sum = batch.reference(this.#nextPair);
        this.#nextPair += 1;
      }
      operands[partner] = sum;
      batch.add(batch.slotOf(sum), isPair ? other : operand);
      if (batch.adds === BATCH) batch.flush();
    }
    this.#queued = kept;
    for (let i = 0; i < kept; i++) partners[slots[i] as number] = 0;
    return hasPaired;
  }
}
