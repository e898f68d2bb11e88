/**
 * A first-fit allocator for kernel memory. The allocator grows the memory on demand.
 *
 * Only one thread may allocate from a memory. In the prover's shared memories, only the main thread allocates.
 * WebAssembly memory never shrinks, so freed regions are reused. The caller specifies whether a region must be wiped.
 */
import { allocationError, ZkraftError } from '../../common/core/index.ts';

const PAGE_BYTES = 65_536;
/** Alignment of regions in bytes, a multiple of both the cache line size and the size of a SIMD vector. */
const ALIGNMENT = 128;

export interface Region {
  readonly at: number;
  readonly bytes: number;
}

interface Gap {
  at: number;
  bytes: number;
}

export const aligned = (bytes: number): number => Math.ceil(bytes / ALIGNMENT) * ALIGNMENT;

export const alignedDown = (bytes: number): number => Math.floor(bytes / ALIGNMENT) * ALIGNMENT;

export class MemoryRegions {
  readonly #memory: WebAssembly.Memory;
  readonly #bytesMax: number;
  /** Free ranges in address order. Adjacent ranges are always coalesced. */
  readonly #gaps: Gap[] = [];
  readonly #allocated = new Map<number, number>();
  #end: number;
  #used = 0;

  /** Creates an allocator for at most `bytesMax` bytes, starting at address `from`. */
  constructor(memory: WebAssembly.Memory, from: number, bytesMax: number) {
    this.#memory = memory;
    this.#end = aligned(from);
    this.#bytesMax = bytesMax;
  }

  get usedBytes(): number {
    return this.#used;
  }

  /** The address after the highest one that has ever been allocated. */
  get end(): number {
    return this.#end;
  }

  /**
   * Returns the sizes of the largest free range below `end`, and of the free range that ends there, as they would be if
   * the regions `freed` were freed.
   */
  freeRanges(freed: readonly Region[] = []): { gapBytes: number; tailBytes: number } {
    let from = 0;
    let to = 0;
    let gapBytes = 0;
    for (const { at, bytes } of [...this.#gaps, ...freed].sort((a, b) => a.at - b.at)) {
      if (at !== to) from = at;
      to = at + bytes;
      gapBytes = Math.max(gapBytes, to - from);
    }
    return { gapBytes, tailBytes: to === this.#end ? to - from : 0 };
  }

  /**
   * Allocates at least `bytes` bytes. Throws `overloaded` if the total allocated would exceed the limit, or if the
   * memory cannot grow.
   */
  allocate(bytes: number): Region {
    const size = Math.max(ALIGNMENT, aligned(bytes));
    if (this.#used + size > this.#bytesMax) {
      throw new ZkraftError(
        'overloaded',
        `prover memory limit reached: ${this.#used} of ${this.#bytesMax} bytes are in use and ${size} more are needed`,
        { remedy: 'run fewer proofs at once' },
      );
    }
    const gap = this.#gaps.find((candidate) => candidate.bytes >= size);
    const at = gap === undefined ? this.#grow(size) : this.#split(gap, size);
    this.#allocated.set(at, size);
    this.#used += size;
    return { at, bytes: size };
  }

  /** Returns the address at which an allocation of `bytes` would end. */
  endOfNext(bytes: number): number {
    const size = Math.max(ALIGNMENT, aligned(bytes));
    return (this.#gaps.find((gap) => gap.bytes >= size)?.at ?? this.#tail) + size;
  }

  /** Start of the free space at the end of the memory. */
  get #tail(): number {
    const last = this.#gaps.at(-1);
    return last !== undefined && last.at + last.bytes === this.#end ? last.at : this.#end;
  }

  #split(gap: Gap, size: number): number {
    const { at } = gap;
    gap.at += size;
    gap.bytes -= size;
    if (gap.bytes === 0) this.#gaps.splice(this.#gaps.indexOf(gap), 1);
    return at;
  }

  #grow(size: number): number {
    const at = this.#tail;
    const missing = at + size - this.#memory.buffer.byteLength;
    if (missing > 0) {
      try {
        this.#memory.grow(Math.ceil(missing / PAGE_BYTES));
      } catch (cause) {
        throw (
          allocationError(cause) ??
          new ZkraftError('overloaded', `failed to grow the prover memory by ${missing} bytes`, {
            cause,
            remedy: 'run fewer proofs at once',
          })
        );
      }
    }
    if (at !== this.#end) this.#gaps.pop();
    this.#end = at + size;
    return at;
  }

  /** Frees a region. Set `wipe` if the region may contain secrets. Throws a RangeError on a double free. */
  free(region: Region, options: { readonly wipe: boolean }): void {
    const bytes = this.#allocated.get(region.at);
    if (bytes !== region.bytes)
      throw new RangeError(`no region of ${region.bytes} bytes is allocated at address ${region.at}`);
    this.#allocated.delete(region.at);
    this.#used -= bytes;
    if (options.wipe) wipeMemory(this.#memory, region.at, bytes);
    const after = this.#gaps.findIndex((gap) => gap.at > region.at);
    const index = after < 0 ? this.#gaps.length : after;
    this.#gaps.splice(index, 0, { at: region.at, bytes });
    this.#coalesce(index);
    this.#coalesce(index - 1);
  }

  /** Frees all but the first `bytes` bytes of a region, without wiping, and returns the rest. */
  shrink(region: Region, bytes: number): Region {
    const kept = { at: region.at, bytes: Math.max(ALIGNMENT, aligned(bytes)) };
    if (kept.bytes >= region.bytes) return region;
    const freed = { at: kept.at + kept.bytes, bytes: region.bytes - kept.bytes };
    this.#allocated.set(kept.at, kept.bytes);
    this.#allocated.set(freed.at, freed.bytes);
    this.free(freed, { wipe: false });
    return kept;
  }

  #coalesce(i: number): void {
    const gap = this.#gaps[i];
    const next = this.#gaps[i + 1];
    if (gap === undefined || next === undefined || gap.at + gap.bytes !== next.at) return;
    gap.bytes += next.bytes;
    this.#gaps.splice(i + 1, 1);
  }
}

/** Zeroes `bytes`. V8 fills shared arrays element by element, so filling 64-bit elements is much faster than filling bytes. */
export function wipeBytes(bytes: Uint8Array): void {
  const words = bytes.byteOffset % 8 === 0 ? Math.floor(bytes.length / 8) : 0;
  if (words > 0) new BigUint64Array(bytes.buffer, bytes.byteOffset, words).fill(0n);
  bytes.fill(0, 8 * words);
}

/** Zeroes `bytes` bytes at address `at`. */
export function wipeMemory(memory: WebAssembly.Memory, at: number, bytes: number): void {
  wipeBytes(new Uint8Array(memory.buffer, at, bytes));
}
