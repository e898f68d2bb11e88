/**
 * Replaces the field routines of a circom witness calculator with faster ones. See docs/design/prover.md.
 *
 * Every calculator from circom 2.0 to 2.2 starts with the same library of routines, and has the library's constants at
 * the start of its memory. A calculator is rewritten only if all of that is unchanged. Its other code is not touched,
 * and the result is an ordinary module that runs under the same limits.
 */
import { createHash } from 'node:crypto';
import { FIELD_ROUTINES } from './field-routines.ts';
import { leb128, ModuleReader, readSections, SECTION, type Sections, sized, writeSections } from './module.ts';

/** The `libraryDigest` of circom's library for BN254. */
const LIBRARY_DIGEST = '02c2d3dd59b101d8929f03b9f4efa176acbc649cfa84f37723715fdba09add6b';
const LIBRARY_FUNCTIONS = 81;
/** The addresses of the library's constants and scratch space, and of the prime that the calculator reports. */
const LIBRARY_MEMORY = { from: 8, to: 1984 };

/** The part of the library's scratch space to which the added export `readWires` writes. */
export const WIRE_BUFFER = { at: 1024, wires: 28 };

/** V8's limit on the types, imports or exports of a module. It bounds the memory that reading a damaged one takes. */
const ITEMS_MAX = 1_000_000;
const FUNCTION_KIND = 0;
const [CALL, END, I32_CONST] = [0x10, 0x0b, 0x41];
const READER_SIGNATURE = '96,1,127,0';

/**
 * Returns the calculator with zkraft's field routines, or undefined if its own are not recognized. The calculator's
 * functions keep their indices and types. The module also exports `readWires(wire, end, sharedMemoryAt)`.
 */
export function rewriteCalculator(wasm: Uint8Array): Uint8Array | undefined {
  let calculator: ParsedModule;
  try {
    calculator = parse(wasm, LIBRARY_FUNCTIONS);
    if (libraryDigest(calculator) !== LIBRARY_DIGEST) return undefined;
  } catch {
    // The module is malformed, which compiling it will report, or has a feature that circom does not use.
    return undefined;
  }
  const { sections, exports, signatures, functionTypes, imports } = calculator;
  const getWitness = exports.get('getWitness') ?? -1;
  if (signatures[functionTypes[getWitness - imports] ?? -1]?.join() !== READER_SIGNATURE) return undefined;
  if (sections.has(SECTION.start) || exports.has('readWires')) return undefined;
  return link(calculator, parse(Buffer.from(FIELD_ROUTINES, 'base64'), Number.POSITIVE_INFINITY), getWitness);
}

interface ParsedModule {
  readonly sections: Sections;
  /** The encoded function types. */
  readonly signatures: readonly Uint8Array[];
  /** The number of imports, which are all functions. */
  readonly imports: number;
  /** For each of the module's own functions, the index of its signature. */
  readonly functionTypes: readonly number[];
  /** The indices of the exported functions. */
  readonly exports: ReadonlyMap<string, number>;
  /** The code of the first functions, and the remainder of the code section. */
  readonly bodies: readonly Uint8Array[];
  readonly otherCode: Uint8Array;
}

function parse(wasm: Uint8Array, bodiesMax: number): ParsedModule {
  const sections = readSections(wasm);
  const items = <T>(id: number, readItem: (reader: ModuleReader) => T): T[] => {
    if (new ModuleReader(sections.get(id)).integer() > ITEMS_MAX) throw new Error('it has too many items');
    return [...new ModuleReader(sections.get(id)).vector(readItem)];
  };
  const signatures = items(SECTION.type, (type) =>
    Buffer.concat([type.take(1), ...sized(type.sized()), ...sized(type.sized())]),
  );
  const imports = items(SECTION.import, (entry) => {
    const [, , kind] = [entry.sized(), entry.sized(), entry.byte(), entry.integer()];
    if (kind !== FUNCTION_KIND) throw new Error('it imports something other than a function');
  }).length;
  const exports = items(SECTION.export, (entry) => {
    const [name, kind, index] = [Buffer.from(entry.sized()).toString(), entry.byte(), entry.integer()];
    return [name, kind === FUNCTION_KIND ? index : -1] as const;
  });
  const functionTypes = items(SECTION.function, (entry) => entry.integer());
  const code = new ModuleReader(sections.get(SECTION.code));
  if (code.integer() !== functionTypes.length) throw new Error('a function has no code');
  const bodies = functionTypes.slice(0, bodiesMax).map(() => code.sized());
  return { sections, signatures, imports, functionTypes, exports: new Map(exports), bodies, otherCode: code.take() };
}

/**
 * Returns the SHA-256 of the library's signatures, code and initial memory. Names do not count. Calls are counted from
 * the first routine, because the number of imports depends on the release of circom.
 */
function libraryDigest({ sections, signatures, imports, functionTypes, bodies }: ParsedModule): string {
  const hash = createHash('sha256');
  bodies.forEach((body, i) => {
    const code = mapCalls(body, (callee) => (callee < imports ? LIBRARY_FUNCTIONS : callee - imports));
    for (const part of [signatures[functionTypes[i] as number] as Uint8Array, ...sized(code)]) hash.update(part);
  });
  const memory = new Uint8Array(LIBRARY_MEMORY.to);
  for (const { at, bytes } of new ModuleReader(sections.get(SECTION.data)).vector(readSegment)) {
    if (at < memory.length) memory.set(bytes.subarray(0, memory.length - at), at);
  }
  return hash.update(memory.subarray(LIBRARY_MEMORY.from)).digest('hex');
}

/** Reads a data segment with a constant address. An address that is negative as a signed integer fails to load. */
function readSegment(segment: ModuleReader): { at: number; bytes: Uint8Array } {
  const [flags, opcode, at, end] = [segment.byte(), segment.byte(), segment.integer(), segment.byte()];
  if (flags !== 0 || opcode !== I32_CONST || end !== END) throw new Error('it has an unusual data segment');
  return { at, bytes: segment.sized() };
}

/** Returns the number of LEB128 operands of an opcode, for the instructions that the two libraries use. */
function operandCount(opcode: number): number {
  if (opcode >= 0x28 && opcode <= 0x3e) return 2; // loads and stores
  const isControl = (opcode >= 0x02 && opcode <= 0x04) || opcode === 0x0c || opcode === 0x0d;
  return Number(isControl || (opcode >= 0x20 && opcode <= 0x22) || opcode === 0x41 || opcode === 0x42);
}

/** V8's limit on the size of a function. */
const BODY_BYTES_MAX = 7_654_321;

/** Returns a copy of a function's code in which each call goes to `target(callee)`. */
function mapCalls(body: Uint8Array, target: (callee: number) => number): Uint8Array {
  if (body.length > BODY_BYTES_MAX) throw new Error('a function is too long');
  const code = new ModuleReader(body);
  const locals = [...code.vector((group) => [...leb128(group.integer()), group.byte()])];
  const bytes = [...leb128(locals.length), ...locals.flat()];
  while (!code.isAtEnd) {
    const opcode = code.byte();
    bytes.push(opcode);
    if (opcode === CALL) bytes.push(...leb128(target(code.integer())));
    for (let operands = operandCount(opcode); operands > 0; ) {
      const byte = code.byte();
      bytes.push(byte);
      if (byte < 128) operands--;
    }
  }
  return Uint8Array.from(bytes);
}

/**
 * Appends the functions of `routines` to the calculator. A function that is exported under a number then changes places
 * with the library function at that position, and reaches that original where it appears to call itself.
 */
function link(calculator: ParsedModule, routines: ParsedModule, getWitness: number): Uint8Array {
  const { sections, imports, functionTypes, signatures } = calculator;
  const positions = new Map([...routines.exports].flatMap(([name, f]) => (/^\d+$/.test(name) ? [[f, +name]] : [])));
  const appendedAt = (f: number): number => imports + functionTypes.length + f - routines.imports;
  const indexOf = (f: number): number => {
    if (f < routines.imports) return getWitness;
    return positions.has(f) ? imports + (positions.get(f) as number) : appendedAt(f);
  };
  const library = [...calculator.bodies];
  const appended = routines.bodies.map((body, i) => {
    const self = routines.imports + i;
    const linked = mapCalls(body, (callee) => (callee === self ? appendedAt(self) : indexOf(callee)));
    const position = positions.get(self);
    return position === undefined ? linked : (library.splice(position, 1, linked)[0] as Uint8Array);
  });
  const vector = (count: number, parts: readonly Uint8Array[]): Uint8Array =>
    Buffer.concat([Uint8Array.from(leb128(count)), ...parts]);
  const append = (id: number, items: readonly ArrayLike<number>[]): void => {
    const section = new ModuleReader(sections.get(id));
    const count = section.integer() + items.length;
    sections.set(id, vector(count, [section.take(), ...items.map((item) => Uint8Array.from(item))]));
  };
  append(SECTION.type, routines.signatures);
  append(
    SECTION.function,
    routines.functionTypes.map((type) => leb128(signatures.length + type)),
  );
  const readWires = leb128(indexOf(routines.exports.get('readWires') as number));
  append(SECTION.export, [[...Buffer.concat(sized(Buffer.from('readWires'))), FUNCTION_KIND, ...readWires]]);
  const code = [...library.flatMap(sized), calculator.otherCode, ...appended.flatMap(sized)];
  return writeSections(sections.set(SECTION.code, vector(functionTypes.length + appended.length, code)));
}
