/**
 * Replaces the field routines of a circom witness calculator with faster ones. See docs/design/prover.md.
 *
 * Every calculator from circom 2.0 to 2.3 starts with the same library of routines, and has the library's constants at
 * the start of its memory. A calculator is rewritten only if all of that is unchanged. Its other code is not touched,
 * and the result is an ordinary module that runs under the same limits.
 */
import { concatBytes } from '../../common/core/index.ts';
import { FIELD_ROUTINES } from './field-routines.ts';
import {
  appendItems,
  leb128,
  ModuleReader,
  type ParsedModule,
  parseModule,
  SECTION,
  type Sections,
  sized,
} from './module.ts';

/**
 * The SHA-256 of circom's library for BN254 (see `libraryOf`), by the number of the calculator's imports. That number shifts the
 * indices with which the routines call each other.
 */
const LIBRARY_DIGESTS: Readonly<Record<number, string>> = {
  2: '5f7d69c1b49d08a382f9b3c08b7ed3d94c6a41612ec871270829d5fe764260d6', // circom 2.0.0 to 2.0.6
  4: 'c5ae288d4ca99e11d05321fb75d334554d7674034c2364175e04784cd9b1f15b', // 2.0.7 to 2.3.0
  5: '25dd30e4fcd9a4fdb9aad52cd3d83b63ee8e05c06ef4811423065753060ba312', // 2.2.0
};
const LIBRARY_FUNCTIONS = 81;
/** The addresses of the library's constants and scratch space, and of the prime that the calculator reports. */
const LIBRARY_MEMORY = { from: 8, to: 1984 };

/** The part of the library's scratch space to which the added export `readWires` writes. */
export const WIRE_BUFFER = { at: 1024, wires: 28 };

/** The encoded type of a function with one i32 parameter and no result. */
const READER_SIGNATURE = Uint8Array.of(0x60, 1, 0x7f, 0);
const END = 0x0b;
const I32_CONST = 0x41;

export type Sha256Hex = (bytes: Uint8Array) => string;

/**
 * Returns the calculator's sections with zkraft's field routines, or undefined if its own are not recognized. Its
 * functions keep their indices and types. The module also exports `readWires(wire, end, sharedMemoryAt)`.
 */
export function rewriteCalculator(wasm: Uint8Array, sha256Hex: Sha256Hex): Sections | undefined {
  try {
    const calculator = parseModule(wasm, LIBRARY_FUNCTIONS);
    const { sections, exports, signatures, imports } = calculator;
    const getWitness = exports.get('getWitness') ?? -1;
    const isRecognized =
      sha256Hex(libraryOf(calculator)) === LIBRARY_DIGESTS[imports] &&
      signatures[getWitness - imports]?.join() === READER_SIGNATURE.join() &&
      !sections.has(SECTION.start) &&
      !exports.has('readWires');
    return isRecognized ? link(calculator, getWitness) : undefined;
  } catch {
    // The module is malformed, which compiling it will report, or has a feature that circom does not use.
    return undefined;
  }
}

/** Returns the library's signatures, code and initial memory. Names do not count. */
function libraryOf({ sections, signatures, bodies }: ParsedModule): Uint8Array {
  const functions = bodies.flatMap((body, i) => [signatures[i] as Uint8Array, body]);
  const memory = new Uint8Array(LIBRARY_MEMORY.to);
  new ModuleReader(sections.get(SECTION.data)).vector((data) => {
    const flags = data.byte();
    const opcode = data.byte();
    const at = data.integer();
    const end = data.byte();
    if (flags !== 0 || opcode !== I32_CONST || end !== END) throw new Error('a data segment has no constant address');
    const bytes = data.sized();
    if (at < memory.length) memory.set(bytes.subarray(0, memory.length - at), at);
  });
  return concatBytes([...functions, memory.subarray(LIBRARY_MEMORY.from)]);
}

function fromBase64(text: string): Uint8Array {
  const characters = atob(text);
  const bytes = new Uint8Array(characters.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = characters.charCodeAt(i);
  return bytes;
}

/**
 * Appends zkraft's routines to the calculator. A routine that replaces one of the library then changes places with that
 * original, which it reaches where it appears to call itself.
 */
function link({ sections, imports, signatures, bodies, otherCode }: ParsedModule, getWitness: number): Sections {
  const appendedAt = (routine: number): number => imports + signatures.length + routine;
  const library = [...bodies];
  const appended = FIELD_ROUTINES.map(({ replaces, code, calls }, self) => {
    const body = fromBase64(code);
    for (const [at, callee] of calls) {
      const position = FIELD_ROUTINES[callee]?.replaces;
      const own = position === undefined || callee === self ? appendedAt(callee) : imports + position;
      const index = callee < 0 ? getWitness : own;
      body.set([128 | (index & 127), 128 | ((index >> 7) & 127), index >> 14], at);
    }
    return replaces === undefined ? body : (library.splice(replaces, 1, body)[0] as Uint8Array);
  });
  const types = FIELD_ROUTINES.map(({ signature }) => fromBase64(signature));
  const firstType = appendItems(sections, SECTION.type, types);
  const functions = types.map((_, i) => leb128(firstType + i));
  appendItems(sections, SECTION.function, functions);
  const readWires = [
    ...sized(new TextEncoder().encode('readWires')),
    Uint8Array.of(0),
    leb128(appendedAt(types.length - 1)),
  ];
  appendItems(sections, SECTION.export, [concatBytes(readWires)]);
  const count = leb128(signatures.length + appended.length);
  sections.set(SECTION.code, concatBytes([count, ...library, otherCode, ...appended]));
  return sections;
}
