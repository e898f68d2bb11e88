/**
 * Enforces the memory limit of `WitnessLimits` on a witness calculator that is not trusted.
 *
 * A calculator defines its own memory, so the host can limit that memory only by rewriting the module.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { leb128, ModuleReader, PAGE_BYTES, readSections, SECTION, type Sections } from './module.ts';

const PAGES_MAX = 65_536;
/** Maximum size of the module's function table. circom generates one entry per template instance. */
const TABLE_ENTRIES_MAX = 100_000;

const FUNCTION_TYPE = 0x60;
const FUNCTION_REFERENCE = 0x70;
const INTEGER_TYPES = [0x7f, 0x7e];
const HAS_MAXIMUM = 1;

/** Allowance for the copies and the compiled code of a calculator, as a multiple of its file size. */
const CODE_FACTOR = 10;

/** Returns the memory of a calculator's instance together with its code. */
export const withCodeBytes = (memoryBytes: number, wasmBytes: number): number => memoryBytes + CODE_FACTOR * wasmBytes;

/** Limit on the total size of the calculators that one thread caches. */
export const CALCULATOR_CACHE_BYTES = 64 * 2 ** 20;

/** Returns whether an untrusted calculator's code exceeds a thread's cache, and so counts toward the memory limit. */
export const isLargeCalculator = (wasmBytes: number): boolean => withCodeBytes(0, wasmBytes) > CALCULATOR_CACHE_BYTES;

/** Estimates the memory of a calculator. It also stores the signals that circom eliminated, often more than the wires. */
export const estimateWitnessBytes = (wires: number, wasmBytes: number): number => 4 * 2 ** 20 + wasmBytes + 320 * wires;

export function memoryExceeded(memoryBytes: number, neededBytes?: number): ZkraftError {
  const needed = neededBytes ? `${neededBytes} bytes, ` : '';
  const message = `the witness calculator needs ${needed}more than its limit of ${memoryBytes} bytes of memory`;
  return new ZkraftError('witness_memory_exceeded', message, {
    field: 'wasm',
    remedy:
      'check the circuit, or register it with this input as the sample and enough circuits.validation_memory_bytes_max',
  });
}

/** Returns the memory that a calculator declares, which holds all of its signals, or 0 if the file is malformed. */
export function calculatorMemoryBytes(wasm: Uint8Array): number {
  try {
    const section = new ModuleReader(readSections(wasm).get(SECTION.memory));
    section.integer(); // The number of memories.
    section.byte(); // The flags of the first memory.
    const pages = section.integer();
    return Math.min(pages, PAGES_MAX) * PAGE_BYTES;
  } catch {
    return 0;
  }
}

/**
 * Changes a module so that its memory cannot exceed `memoryBytes` and its table cannot grow. Throws
 * `witness_memory_exceeded` if the initial memory is too large. Throws a plain error if the module is malformed, or
 * declares a feature with which it could allocate other memory or block the thread.
 */
export function capModule(sections: Sections, memoryBytes: number): void {
  for (const [id, payload] of sections) {
    sections.set(id, capSection(id, new ModuleReader(payload), memoryBytes) ?? payload);
  }
}

/** Checks a section. Returns its new payload, or undefined if the section needs no change. */
function capSection(id: number, section: ModuleReader, memoryBytes: number): Uint8Array | undefined {
  if (id === SECTION.start) throw unsupported('a start function');
  if (id > SECTION.dataCount) throw unsupported(`a section with ID ${id}`);
  if (id === SECTION.type) checkTypes(section);
  if (id !== SECTION.table && id !== SECTION.memory) return undefined;
  if (section.integer() !== 1) throw unsupported('several memories or tables');
  if (id === SECTION.table && section.byte() !== FUNCTION_REFERENCE) throw unsupported('a table of objects');
  const flags = section.byte();
  if (flags > HAS_MAXIMUM) throw unsupported('a shared or 64-bit memory or table');
  const initial = section.integer();
  if (id === SECTION.table) {
    if (initial > TABLE_ENTRIES_MAX) throw unsupported(`a table of more than ${TABLE_ENTRIES_MAX} entries`);
    return Uint8Array.of(1, FUNCTION_REFERENCE, HAS_MAXIMUM, ...leb128(initial), ...leb128(initial));
  }
  const maximum = Math.min(flags === HAS_MAXIMUM ? section.integer() : PAGES_MAX, Math.floor(memoryBytes / PAGE_BYTES));
  if (initial > maximum) throw memoryExceeded(memoryBytes, initial * PAGE_BYTES);
  return Uint8Array.of(1, HAS_MAXIMUM, ...leb128(initial), ...leb128(maximum));
}

/**
 * Throws unless every type is a function type with only integer parameters and results. WebAssembly structs and arrays
 * would be allocated on the JavaScript heap, outside the memory limit.
 */
function checkTypes(section: ModuleReader): void {
  const readsIntegers = (): boolean => section.sized().every((type) => INTEGER_TYPES.includes(type));
  for (let remaining = section.integer(); remaining > 0; remaining--) {
    // A function type lists its parameters and then its results.
    if (section.byte() !== FUNCTION_TYPE || !readsIntegers() || !readsIntegers()) {
      throw unsupported('a type other than a function of integers');
    }
  }
}

const unsupported = (feature: string): Error => new Error(`it has ${feature}, which circom never generates`);
