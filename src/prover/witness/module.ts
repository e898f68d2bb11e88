/**
 * Reads and writes the sections of a WebAssembly module, as defined in chapter 5 of the WebAssembly Core Specification.
 * Malformed data causes a plain `Error`.
 */
import { concatBytes } from '../../common/core/index.ts';

const PREAMBLE = Uint8Array.of(0, 0x61, 0x73, 0x6d, 1, 0, 0, 0);

/** Bounds the memory that reading a hostile module takes. circom generates two functions per template instance. */
const ITEMS_MAX = 250_000;
/** The engines' limit on the parameters, and on the results, of a function. Many functions can share one large type. */
const PARAMETERS_MAX = 1_000;
const FUNCTION_KIND = 0;

export const PAGE_BYTES = 65_536;

export const SECTION = {
  type: 1,
  import: 2,
  function: 3,
  table: 4,
  memory: 5,
  export: 7,
  start: 8,
  code: 10,
  data: 11,
  dataCount: 12,
} as const;

/** The payload of each section by ID, in the order of the module. */
export type Sections = Map<number, Uint8Array>;

/** Returns views of the sections, without the custom sections, which hold only debugging data. */
export function readSections(wasm: Uint8Array): Sections {
  const module = new ModuleReader(wasm);
  if (module.take(PREAMBLE.length).join() !== PREAMBLE.join()) throw new Error('it has an unknown version');
  const sections: Sections = new Map();
  while (!module.isAtEnd) {
    const id = module.byte();
    const payload = module.sized();
    if (sections.has(id)) throw new Error('it has a duplicate section');
    if (id !== 0) sections.set(id, payload);
  }
  return sections;
}

export const writeSections = (sections: Sections): Uint8Array =>
  concatBytes([PREAMBLE, ...[...sections].flatMap(([id, payload]) => [Uint8Array.of(id), ...sized(payload)])]);

/** Adds encoded items to a section, and returns the index of the first. */
export function appendItems(sections: Sections, id: number, items: readonly Uint8Array[]): number {
  const section = new ModuleReader(sections.get(id));
  const count = section.integer();
  sections.set(id, concatBytes([leb128(count + items.length), section.take(), ...items]));
  return count;
}

export interface ParsedModule {
  readonly sections: Sections;
  /** The number of imports, which are all functions. */
  readonly imports: number;
  /** The encoded type of each of the module's own functions. */
  readonly signatures: readonly Uint8Array[];
  /** The index of each exported function. Other exports map to -1. */
  readonly exports: ReadonlyMap<string, number>;
  /** The code of the first `bodiesMax` functions, each with its length, and the remainder of the code section. */
  readonly bodies: readonly Uint8Array[];
  readonly otherCode: Uint8Array;
}

export function parseModule(wasm: Uint8Array, bodiesMax = ITEMS_MAX): ParsedModule {
  const sections = readSections(wasm);
  const section = (id: number): ModuleReader => new ModuleReader(sections.get(id));
  const types = section(SECTION.type).vector((type) =>
    type.span(() => {
      type.byte(); // The tag of a function type.
      type.sized(PARAMETERS_MAX); // The parameters.
      type.sized(PARAMETERS_MAX); // The results.
    }),
  );
  const imports = section(SECTION.import).vector((entry) => {
    entry.sized(); // The name of the module.
    entry.sized(); // The name of the import.
    const kind = entry.byte();
    entry.integer(); // The index of a function's type.
    if (kind !== FUNCTION_KIND) throw new Error('it imports something other than a function');
  }).length;
  // `TextDecoder` cannot read a view of shared memory in every runtime, so it gets a copy of each name.
  const names = new TextDecoder();
  const exports = section(SECTION.export).vector((entry) => {
    const name = names.decode(entry.sized().slice());
    const kind = entry.byte();
    const index = entry.integer();
    return [name, kind === FUNCTION_KIND ? index : -1] as const;
  });
  const signatures = section(SECTION.function).vector((entry) => types[entry.integer()] ?? Uint8Array.of());
  const code = section(SECTION.code);
  if (code.integer() !== signatures.length) throw new Error('a function has no code');
  const bodies = signatures.slice(0, bodiesMax).map(() => code.span(() => code.sized()));
  return { sections, imports, signatures, exports: new Map(exports), bodies, otherCode: code.take() };
}

export const leb128 = (value: number): Uint8Array =>
  value < 128 ? Uint8Array.of(value) : Uint8Array.of(128 + (value % 128), ...leb128(Math.floor(value / 128)));

/** Returns the length of `bytes`, followed by `bytes`. */
export const sized = (bytes: Uint8Array): Uint8Array[] => [leb128(bytes.length), bytes];

export class ModuleReader {
  readonly #bytes: Uint8Array;
  #at = 0;

  /** A missing section reads as an empty vector. */
  constructor(bytes: Uint8Array = Uint8Array.of(0)) {
    // A Buffer's `subarray` is several times slower.
    this.#bytes = new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
  }

  get isAtEnd(): boolean {
    return this.#at === this.#bytes.length;
  }

  take(count = this.#bytes.length - this.#at): Uint8Array {
    if (count > this.#bytes.length - this.#at) throw new Error('it is truncated');
    this.#at += count;
    return this.#bytes.subarray(this.#at - count, this.#at);
  }

  byte(): number {
    if (this.isAtEnd) throw new Error('it is truncated');
    const byte = this.#bytes[this.#at] as number;
    this.#at += 1;
    return byte;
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

  /** Reads a length, and then that many bytes. */
  sized(lengthMax = Number.POSITIVE_INFINITY): Uint8Array {
    const length = this.integer();
    if (length > lengthMax) throw new Error('an item is too long');
    return this.take(length);
  }

  /** Returns the bytes that `read` consumes. */
  span(read: () => unknown): Uint8Array {
    const from = this.#at;
    read();
    return this.#bytes.subarray(from, this.#at);
  }

  /** Reads a count, and then that many items. */
  vector<T>(readItem: (reader: ModuleReader) => T): T[] {
    const length = this.integer();
    if (length > ITEMS_MAX) throw new Error('a section has too many items');
    return Array.from({ length }, () => readItem(this));
  }
}
