/**
 * Holds the leaves of a source outside the JavaScript heap, in 32 bytes each, and finds them with a hash table of 6 bytes
 * per leaf. Every comparison is between complete leaves.
 *
 * The ID of a leaf is its first position in the list, so two leaves of the list are equal exactly if their IDs are.
 */

/** The ID of the zero value, which is no member. */
export const EMPTY = -1;
/** The ID of every leaf that the list lacks. */
const ABSENT = -2;
const WORDS = 8;
/** Leaves are allocated in blocks, because a growing buffer would need twice its size while it is copied. */
const BLOCK_LEAVES = 4096;
const SLOTS_PER_LEAF = 1.5;

export class LeafList {
  size = 0;
  #hasZero = false;
  readonly #zero: bigint;
  readonly #blocks: Int32Array[] = [];
  /** One leaf, as limbs and as words of the same memory. */
  readonly #limbs = new BigUint64Array(WORDS / 2);
  readonly #words = new Int32Array(this.#limbs.buffer);
  /** The hash function is random, so that nobody can prepare a list with many collisions. */
  readonly #factors = Int32Array.from({ length: 2 * WORDS }, () => Math.random() * 2 ** 32);
  /** Each slot has an ID plus 1, or 0 if it is empty. */
  #slots = new Int32Array(1);
  /** Each position minus its ID. This is mostly 0, and memory that is never written costs nothing. */
  #distances = new Int32Array();

  constructor(zero: bigint) {
    this.#zero = zero;
  }

  add(leaf: bigint): void {
    if (this.size % BLOCK_LEAVES === 0) this.#blocks.push(new Int32Array(BLOCK_LEAVES * WORDS));
    this.#hasZero ||= leaf === this.#zero;
    this.#encode(leaf);
    this.#blockOf(this.size).set(this.#words, offsetOf(this.size));
    this.size += 1;
  }

  /** Assigns the IDs. Call it after the last `add`, and before `idAt` or `idOf`. */
  index(): void {
    this.#slots = new Int32Array(Math.ceil(SLOTS_PER_LEAF * this.size) + 1);
    this.#distances = new Int32Array(this.size);
    for (let position = 0; position < this.size; position++) {
      this.#load(position);
      const slot = this.#slot();
      this.#slots[slot] ||= position + 1;
      const id = this.#hasZero && this.leaf(position) === this.#zero ? EMPTY : (this.#slots[slot] as number) - 1;
      if (id !== position) this.#distances[position] = position - id;
    }
  }

  /** Returns the leaf at a position, or with an ID. */
  leaf(position: number): bigint {
    if (position === EMPTY) return this.#zero;
    this.#load(position);
    return this.#limbs.reduceRight((leaf, limb) => (leaf << 64n) | limb, 0n);
  }

  idAt(position: number): number {
    return position - (this.#distances[position] as number);
  }

  idOf(leaf: bigint): number {
    if (leaf === this.#zero) return EMPTY;
    this.#encode(leaf);
    const entry = this.#slots[this.#slot()] as number;
    return entry === 0 ? ABSENT : entry - 1;
  }

  #blockOf(position: number): Int32Array {
    return this.#blocks[Math.floor(position / BLOCK_LEAVES)] as Int32Array;
  }

  #encode(leaf: bigint): void {
    for (let i = 0, rest = leaf; i < WORDS / 2; i++, rest >>= 64n) this.#limbs[i] = rest;
  }

  #load(position: number): void {
    const block = this.#blockOf(position);
    for (let i = 0, at = offsetOf(position); i < WORDS; i++) this.#words[i] = block[at + i] as number;
  }

  /** Returns the slot of the leaf in `#words`, or the empty slot where it belongs, by linear probing. */
  #slot(): number {
    let hash = 0;
    for (let i = 0; i < WORDS; i++) {
      const word = this.#words[i] as number;
      hash +=
        Math.imul(word & 0xffff, this.#factors[i] as number) +
        Math.imul(word >>> 16, this.#factors[WORDS + i] as number);
    }
    hash = Math.imul(hash ^ (hash >>> 16), 0x9e3779b1);
    const slots = this.#slots;
    let slot = ((hash ^ (hash >>> 16)) >>> 1) % slots.length;
    while (slots[slot] !== 0 && !this.#isAt((slots[slot] as number) - 1)) slot = (slot + 1) % slots.length;
    return slot;
  }

  #isAt(position: number): boolean {
    const block = this.#blockOf(position);
    for (let i = 0, at = offsetOf(position); i < WORDS; i++) if (block[at + i] !== this.#words[i]) return false;
    return true;
  }
}

const offsetOf = (position: number): number => (position % BLOCK_LEAVES) * WORDS;
