/**
 * Transfers field elements between BigInts and the verifier's two-lane kernel memory.
 *
 * A pack holds one field element per SIMD lane, and is passed as a 16-byte-aligned address. In identifiers, "words"
 * means a fully reduced field element stored as 32 little-endian bytes.
 */

import { readInteger, writeInteger } from '../../common/core/index.ts';
import type { Fq2Element, Fq12Element } from '../bn254/core.ts';
import { type KernelExports, type Kernels, WORDS_BYTES } from '../kernels/core.ts';

/** An allocator that assigns consecutive 16-byte-aligned addresses and never frees them. */
export class BumpAllocator {
  #next: number;
  readonly #packBytes: number;
  constructor(at: number, packBytes: number) {
    if (at % 16 !== 0) throw new RangeError(`the address ${at} is not a multiple of 16`);
    this.#next = at;
    this.#packBytes = packBytes;
  }
  get end(): number {
    return this.#next;
  }
  bytes(count: number): number {
    const at = this.#next;
    this.#next += Math.ceil(count / 16) * 16;
    return at;
  }
  packs(count: number): number {
    return this.bytes(count * this.#packBytes);
  }
}

export class LaneMemory {
  readonly exports: KernelExports;
  readonly packBytes: number;
  readonly cellBytes: number;
  readonly one: number;
  readonly #plain: number;
  readonly #memory: WebAssembly.Memory;
  /** Address of the scratch space for conversions. */
  readonly #words: number;
  #view: DataView;
  #bytes: Uint8Array;

  /** Wraps a kernel instance. `words` is the address of 64 bytes of scratch space. */
  constructor(kernels: Kernels, words: number) {
    this.exports = kernels.exports;
    this.packBytes = kernels.packBytes;
    this.cellBytes = kernels.cellBytes;
    this.one = kernels.element('fq_one');
    this.#plain = kernels.element('fq_plain');
    this.#memory = kernels.memory;
    this.#words = words;
    this.#view = new DataView(kernels.memory.buffer);
    this.#bytes = new Uint8Array(kernels.memory.buffer);
  }

  /**
   * Ensures that the cached views of the memory cover its first `end` bytes, recreating the views if necessary. Throws
   * a RangeError if the memory itself is too small.
   */
  requireUpTo(end: number): void {
    if (end > this.#view.byteLength) {
      this.#view = new DataView(this.#memory.buffer);
      this.#bytes = new Uint8Array(this.#memory.buffer);
    }
    if (end > this.#view.byteLength)
      throw new RangeError(`the kernel memory has ${this.#view.byteLength} bytes, but ${end} are needed`);
  }

  allocator(at: number): BumpAllocator {
    return new BumpAllocator(at, this.packBytes);
  }

  setUint32(at: number, value: number): void {
    this.#view.setUint32(at, value, true);
  }

  getUint16(at: number): number {
    return this.#view.getUint16(at, true);
  }

  putWords(at: number, x: bigint): void {
    writeInteger(this.#view, at, x);
  }

  getWords(at: number): bigint {
    return readInteger(this.#view, at);
  }

  /**
   * Fills the pack at address `pack` from two canonical 32-byte values: lane 0 from address `first`, and lane 1 from
   * address `second`.
   */
  read(pack: number, first: number, second: number): void {
    this.exports.fq_read(pack, first, second - first, this.#plain);
  }

  /** Writes the two lanes of the pack at address `pack` as canonical 32-byte values at addresses `at` and `at + 32`. */
  write(at: number, pack: number): void {
    this.exports.fq_write(at, WORDS_BYTES, pack);
  }

  copy(target: number, source: number, packs: number): void {
    this.copyBytes(target, source, packs * this.packBytes);
  }

  copyBytes(target: number, source: number, count: number): void {
    this.#bytes.copyWithin(target, source, source + count);
  }

  /** Writes the Fq element `x` to both lanes of the pack at address `pack`. */
  putFq(pack: number, x: bigint): void {
    this.putWords(this.#words, x);
    this.read(pack, this.#words, this.#words);
  }

  putFq2(pack: number, { c0, c1 }: Fq2Element): void {
    this.putWords(this.#words, c0);
    this.putWords(this.#words + WORDS_BYTES, c1);
    this.read(pack, this.#words, this.#words + WORDS_BYTES);
  }

  getFq2(pack: number): Fq2Element {
    this.write(this.#words, pack);
    return { c0: this.getWords(this.#words), c1: this.getWords(this.#words + WORDS_BYTES) };
  }

  /** Returns, for each lane of the pack at address `pack`, whether its field element is zero. */
  zeroLanes(pack: number): readonly [boolean, boolean] {
    this.write(this.#words, pack);
    const isZero = (at: number): boolean => {
      let bits = 0;
      for (let i = 0; i < WORDS_BYTES; i += 4) bits |= this.#view.getUint32(at + i, true);
      return bits === 0;
    };
    return [isZero(this.#words), isZero(this.#words + WORDS_BYTES)];
  }

  isZero(pack: number): boolean {
    const [first, second] = this.zeroLanes(pack);
    return first && second;
  }

  /**
   * Writes the Fq12 element c0 + c1 * w as six packs at address `at`: its Fq2 coefficients of w^0 to w^5, where w
   * generates Fq12 (see tower.ts). `c0` supplies the even powers and `c1` supplies the odd powers.
   */
  putFq12(at: number, { c0, c1 }: Fq12Element): void {
    [c0.c0, c1.c0, c0.c1, c1.c1, c0.c2, c1.c2].forEach((c, i) => {
      this.putFq2(at + i * this.packBytes, c);
    });
  }

  getFq12(at: number): Fq12Element {
    const c = (i: number): Fq2Element => this.getFq2(at + i * this.packBytes);
    return { c0: { c0: c(0), c1: c(2), c2: c(4) }, c1: { c0: c(1), c1: c(3), c2: c(5) } };
  }
}
