/**
 * The working buffers of the GPU, which all keys share and keep between calls. They hold private data during a call, and
 * the call's last steps leave them zero.
 */
import type { Gpu, Overwrite } from './gpu.ts';

/** The size in bytes of each buffer that some work needs. */
export type ScratchSizes<Name extends string> = Readonly<Record<Name, number>>;
export type ScratchBuffers<Name extends string> = Readonly<Record<Name, GPUBuffer>>;

export const totalOf = (sizes: Iterable<number>): number => [...sizes].reduce((sum, bytes) => sum + bytes, 0);

/** Returns the sizes that suffice for each of several pieces of work. */
export function largestOf<Name extends string>(all: readonly ScratchSizes<Name>[]): ScratchSizes<Name> {
  const largest: Record<string, number> = {};
  for (const [name, bytes] of all.flatMap(Object.entries<number>)) largest[name] = Math.max(largest[name] ?? 0, bytes);
  return largest as ScratchSizes<Name>;
}

/** Returns the steps that wipe the used part of each buffer. */
export const wipesOf = <Name extends string>(
  buffers: ScratchBuffers<NoInfer<Name>>,
  used: ScratchSizes<Name>,
): Overwrite[] => Object.entries<number>(used).map(([name, bytes]) => ({ target: buffers[name as Name], bytes }));

export class Scratch {
  readonly bytesMax: number;
  readonly #gpu: Gpu;
  readonly #buffers = new Map<string, GPUBuffer>();

  constructor(gpu: Gpu, bytesMax: number) {
    this.#gpu = gpu;
    this.bytesMax = bytesMax;
  }

  /** Returns buffers of at least these sizes. It drops those of earlier work before they would grow beyond `bytesMax`. */
  take<Name extends string>(sizes: ScratchSizes<Name>): ScratchBuffers<Name> {
    const held = Object.fromEntries([...this.#buffers].map(([name, { size }]) => [name, size]));
    const totalWith = (other: ScratchSizes<string>): number => totalOf(Object.values(largestOf([held, other])));
    if (totalWith(sizes) > Math.max(this.bytesMax, totalWith({}))) this.clear();
    for (const [name, bytes] of Object.entries<number>(sizes)) {
      const buffer = this.#buffers.get(name);
      if (buffer && buffer.size >= bytes) continue;
      buffer?.destroy();
      this.#buffers.set(name, this.#gpu.buffer(bytes));
    }
    return Object.fromEntries(this.#buffers) as ScratchBuffers<Name>;
  }

  /** Wipes and frees the buffers. Call this after work has failed, because it has then not wiped them. */
  clear(): void {
    this.#gpu.wipe([...this.#buffers.values()]);
    for (const buffer of this.#buffers.values()) buffer.destroy();
    this.#buffers.clear();
  }
}
