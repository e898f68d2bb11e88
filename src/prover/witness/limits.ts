/**
 * Enforces `WitnessLimits` on a witness calculator that is not trusted.
 *
 * A calculator defines its own memory, so the host can limit that memory only by rewriting the module. The binary
 * format is defined in chapter 5 of the WebAssembly Core Specification.
 */
import { setFlagsFromString } from 'node:v8';
import { type Context, createContext, runInNewContext, Script } from 'node:vm';
import { systemCodeOf, timerMs, ZkraftError } from '../../common/index.ts';

const PREAMBLE_BYTES = 8;
const PAGE_BYTES = 65_536;
const PAGES_MAX = 65_536;
/** Maximum size of the module's function table. circom generates one entry per template instance. */
const TABLE_ENTRIES_MAX = 100_000;

const SECTION = { type: 1, table: 4, memory: 5, start: 8, dataCount: 12 } as const;
const FUNCTION_TYPE = 0x60;
const FUNCTION_REFERENCE = 0x70;
const INTEGER_TYPES = [0x7f, 0x7e];
const HAS_MAXIMUM = 1;

/** Allowance for the copies and the compiled code of a calculator, as a multiple of its file size. */
const CODE_FACTOR = 10;

/** Returns the memory of a calculator's instance together with its code. */
export const withCodeBytes = (memoryBytes: number, wasmBytes: number): number => memoryBytes + CODE_FACTOR * wasmBytes;

export const memoryExceeded = (memoryBytes: number): ZkraftError =>
  new ZkraftError(
    'witness_memory_exceeded',
    `the witness calculator needs more than its limit of ${memoryBytes} bytes of memory; check the circuit, or raise the limit`,
    { field: 'wasm' },
  );

/**
 * Returns a copy of the module whose memory cannot exceed `memoryBytes` and whose table cannot grow. Throws
 * `witness_memory_exceeded` if the initial memory is too large. Throws a plain error if the module is malformed, or
 * declares a feature with which it could allocate other memory or block the thread.
 */
export function capModule(wasm: Uint8Array, memoryBytes: number): Uint8Array {
  const module = new ModuleReader(wasm);
  const parts = [module.take(PREAMBLE_BYTES)];
  while (!module.isAtEnd) {
    const id = module.byte();
    const payload = module.take(module.integer());
    // Drop custom sections, which hold only debugging data.
    if (id === 0) continue;
    if (parts.length > 2 * SECTION.dataCount) throw new Error('it has a duplicate section');
    const capped = capSection(id, new ModuleReader(payload), memoryBytes) ?? payload;
    parts.push(Uint8Array.of(id, ...leb128(capped.length)), capped);
  }
  return Buffer.concat(parts);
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
  if (initial > maximum) throw memoryExceeded(memoryBytes);
  return Uint8Array.of(1, HAS_MAXIMUM, ...leb128(initial), ...leb128(maximum));
}

/**
 * Throws unless every type is a function type with only integer parameters and results. WebAssembly structs and arrays
 * would be allocated on the JavaScript heap, outside the memory limit.
 */
function checkTypes(section: ModuleReader): void {
  const readsIntegers = (): boolean => section.take(section.integer()).every((type) => INTEGER_TYPES.includes(type));
  for (let remaining = section.integer(); remaining > 0; remaining--) {
    // A function type lists its parameters and then its results.
    if (section.byte() !== FUNCTION_TYPE || !readsIntegers() || !readsIntegers()) {
      throw unsupported('a type other than a function of integers');
    }
  }
}

const unsupported = (feature: string): Error => new Error(`it has ${feature}, which circom never generates`);

const leb128 = (value: number): number[] =>
  value < 128 ? [value] : [128 + (value % 128), ...leb128(Math.floor(value / 128))];

class ModuleReader {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  get isAtEnd(): boolean {
    return this.#at === this.#bytes.length;
  }

  take(count: number): Uint8Array {
    if (count > this.#bytes.length - this.#at) throw new Error('it is truncated');
    this.#at += count;
    return this.#bytes.subarray(this.#at - count, this.#at);
  }

  byte(): number {
    return this.take(1)[0] as number;
  }

  /** Reads an unsigned LEB128 integer of at most five bytes. */
  integer(): number {
    for (let value = 0, i = 0; i < 5; i++) {
      const byte = this.byte();
      value += (byte % 128) * 128 ** i;
      if (byte < 128) return value;
    }
    throw new Error('it has a malformed integer');
  }
}

let caller: { readonly script: Script; readonly context: Context } | undefined;

/**
 * Calls a synchronous function, and throws `witness_timeout` if it has not returned after `timeoutMs`. The timeout of
 * `node:vm` interrupts WebAssembly with an exception that the module cannot catch, and leaves the thread usable.
 */
export function withDeadline<T>(timeoutMs: number, run: () => T): T {
  caller ??= { script: new Script('run()'), context: createContext() };
  const { script, context } = caller;
  context.run = run;
  try {
    return script.runInContext(context, { timeout: Math.max(1, Math.ceil(timerMs(timeoutMs))), displayErrors: false });
  } catch (error) {
    if (systemCodeOf(error) !== 'ERR_SCRIPT_EXECUTION_TIMEOUT') throw error;
    const message = `the witness calculator did not finish within ${timeoutMs} ms; check the circuit for an endless loop, or raise its timeout`;
    throw new ZkraftError('witness_timeout', message, { field: 'wasm' });
  } finally {
    context.run = undefined;
  }
}

let collect: (() => void) | undefined;

/** Frees this thread's unreachable WebAssembly memories and modules, which have no method to release them. */
export function collectGarbage(): void {
  if (collect === undefined) {
    setFlagsFromString('--expose-gc');
    collect = runInNewContext('gc') as () => void;
  }
  collect();
  // V8 frees buffers in the background. A second collection waits until the first has freed them.
  collect();
}
