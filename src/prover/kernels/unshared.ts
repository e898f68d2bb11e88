/**
 * Adapts the kernel modules to unshared memory, for browsers.
 *
 * The modules import a shared memory. Some engines allow shared memory only with COOP and COEP headers (WebKit), and
 * others reserve the memory's maximum size up front, which fails on phones. No kernel uses atomics, so clearing the
 * shared bit in the import's limits flags is enough (WebAssembly threads proposal, binary format of limits).
 *
 * Growing an unshared memory detaches its views. Callers must recreate them, as LaneMemory does.
 */
import { ZkraftError } from '../../common/core/index.ts';

const IMPORT_SECTION = 2;
const MEMORY_IMPORT = 2;
const HEADER_BYTES = 8;
const SHARED_BIT = 2;
/**
 * Maximum memory size in 64 KiB pages (1 GiB). The limit includes a margin for fragmentation of the verifier's memory.
 */
const PAGES_MAX = 16_384;

export function createUnsharedMemory(pages = 16): WebAssembly.Memory {
  try {
    return new WebAssembly.Memory({ initial: pages, maximum: PAGES_MAX });
  } catch (error) {
    throw ZkraftError.from(error);
  }
}

/**
 * Returns a copy of a module's bytes, patched to import unshared memory. Throws `backend_unavailable` unless the bytes
 * are a WebAssembly module whose only import is a memory.
 */
export function withoutSharing(bytes: Uint8Array): Uint8Array {
  // Copy with the constructor, because `slice` on a Node Buffer returns a view of the same memory.
  const copy = new Uint8Array(bytes);
  const at = memoryFlagsAt(copy);
  copy[at] = (copy[at] as number) & ~SHARED_BIT;
  return copy;
}

/** Returns the offset of the limits flags of the memory import, which must be the only import. */
function memoryFlagsAt(bytes: Uint8Array): number {
  const magic = [0, 0x61, 0x73, 0x6d, 1, 0, 0, 0];
  if (!magic.every((byte, i) => bytes[i] === byte)) throw invalidModule('it is not WebAssembly');
  let at = HEADER_BYTES;
  const next = (): number => {
    const byte = bytes[at];
    at += 1;
    if (byte === undefined) throw invalidModule('it is truncated');
    return byte;
  };
  /** Reads an unsigned 32-bit LEB128 integer. */
  const number = (): number => {
    let value = 0;
    for (let shift = 0; shift < 35; shift += 7) {
      const byte = next();
      value += (byte & 0x7f) * 2 ** shift;
      if (byte < 0x80) return value;
    }
    throw invalidModule('it contains an invalid LEB128 integer');
  };
  const skip = (count: number): void => {
    at += count;
  };
  for (;;) {
    const id = next();
    const sectionBytes = number();
    if (id !== IMPORT_SECTION) {
      skip(sectionBytes);
      continue;
    }
    if (number() !== 1) throw invalidModule('it must have exactly one import');
    // Skip the import's module name and field name.
    skip(number());
    skip(number());
    if (next() !== MEMORY_IMPORT) throw invalidModule('its import is not a memory');
    return at;
  }
}

const invalidModule = (reason: string): ZkraftError =>
  new ZkraftError('backend_unavailable', `the loaded file is not a kernel module: ${reason}`, {
    field: 'kernel',
    remedy: "serve the package's .wasm files unmodified",
  });
