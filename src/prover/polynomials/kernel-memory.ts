/** Helpers for laying out kernel memory and writing Fr values to it. */

import { writeInteger } from '../../common/core/index.ts';
import { Fr } from '../bn254/index.ts';
import { type KernelModule, type Kernels, WORDS_BYTES } from '../kernels/core.ts';

/** The properties of a kernel module that determine memory layouts. */
export type PackShape = Pick<KernelModule, 'lanes' | 'packBytes'>;

/** Alignment of arrays and tables in bytes, equal to one cache line. */
const ALIGNMENT = 64;
export const aligned = (bytes: number): number => Math.ceil(bytes / ALIGNMENT) * ALIGNMENT;

/** A bump allocator that only computes addresses. `end` is the first unused address. */
export class AddressCounter {
  #next: number;
  constructor(start: number) {
    this.#next = start;
  }
  allocate(bytes: number): number {
    const at = this.#next;
    this.#next += aligned(bytes);
    return at;
  }
  get end(): number {
    return this.#next;
  }
}

export function writeWords(memory: WebAssembly.Memory, at: number, value: bigint): void {
  writeInteger(new DataView(memory.buffer), at, value);
}

/**
 * Writes `values` in Montgomery form to the pack at address `at`, one per SIMD lane, repeating the values if there are
 * more lanes than values. `work` is the address of 32 bytes of scratch space per lane.
 */
export function writePack(kernels: Kernels, at: number, values: readonly bigint[], work: number): void {
  fillPack(kernels, at, values, kernels.element('fr_plain'), work);
}

/**
 * Like `writePack`, but does not convert `values` to Montgomery form. A Montgomery multiplication by the resulting pack
 * therefore also converts the other operand out of Montgomery form.
 */
export function writePlainPack(kernels: Kernels, at: number, values: readonly bigint[], work: number): void {
  fillPack(kernels, at, values, kernels.element('fr_one'), work);
}

function fillPack(kernels: Kernels, at: number, values: readonly bigint[], factor: number, work: number): void {
  for (let lane = 0; lane < kernels.lanes; lane++) {
    writeWords(kernels.memory, work + WORDS_BYTES * lane, Fr.create(values[lane % values.length] ?? 0n));
  }
  kernels.exports.fr_read(at, work, WORDS_BYTES, factor);
}

export function copyBytes(memory: WebAssembly.Memory, to: number, from: number, bytes: number): void {
  new Uint8Array(memory.buffer).copyWithin(to, from, from + bytes);
}

/** One of `count` nearly equal parts into which a computation is divided. `index` counts from 0. */
export interface Share {
  readonly index: number;
  readonly count: number;
}

export const WHOLE: Share = { index: 0, count: 1 };

/** Returns the half-open range of the items that belong to a share, out of `total` items. */
export const rangeOf = ({ index, count }: Share, total: number): [from: number, to: number] => [
  Math.floor((total * index) / count),
  Math.floor((total * (index + 1)) / count),
];
