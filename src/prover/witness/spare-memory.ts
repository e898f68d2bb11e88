/**
 * Lets a thread's next calculator instance use the memory of the previous one. For a rewritten calculator, the page
 * faults of a new memory take as long as the computation.
 *
 * Nothing passes from one run to the next: the instance is new, the memory is zeroed, and a memory that has grown is
 * not kept.
 */
import { concatBytes } from '../../common/core/index.ts';
import { appendItems, ModuleReader, PAGE_BYTES, SECTION, type Sections, sized } from './module.ts';

/** A larger memory is not kept, but freed as soon as its run ends. */
export const SPARE_BYTES_MAX = 32 * 2 ** 20;

const MEMORY_KIND = 2;

/** The size of a memory in pages of 64 KiB. */
export interface MemoryPages {
  readonly initial: number;
  readonly maximum?: number;
}

/** Makes a module import its memory as `runtime.memory`, if the memory is small enough to keep. Returns its size. */
export function importMemory(sections: Sections): MemoryPages | undefined {
  const type = sections.get(SECTION.memory) ?? Uint8Array.of();
  const section = new ModuleReader(type);
  const count = section.byte();
  const flags = section.byte();
  const initial = section.integer();
  if (count !== 1 || flags > 1 || initial * PAGE_BYTES > SPARE_BYTES_MAX) return undefined;
  const names = ['runtime', 'memory'].flatMap((name) => sized(new TextEncoder().encode(name)));
  appendItems(sections, SECTION.import, [concatBytes([...names, Uint8Array.of(MEMORY_KIND), type.subarray(1)])]);
  sections.delete(SECTION.memory);
  return flags === 1 ? { initial, maximum: section.integer() } : { initial };
}

let spare: { readonly memory: WebAssembly.Memory; readonly pages: MemoryPages } | undefined;

/** Returns a memory that contains only zeros. */
export function takeMemory(pages: MemoryPages): WebAssembly.Memory {
  const kept = spare;
  spare = undefined;
  const fits = kept?.pages.initial === pages.initial && kept.pages.maximum === pages.maximum;
  return fits ? kept.memory : new WebAssembly.Memory(pages);
}

/** Keeps the memory of an instance that will not be called again, unless it has grown. Returns whether it was kept. */
export function keepMemory(memory: WebAssembly.Memory, pages: MemoryPages): boolean {
  if (memory.buffer.byteLength !== pages.initial * PAGE_BYTES) return false;
  new Uint8Array(memory.buffer).fill(0);
  spare = { memory, pages };
  return true;
}
