/**
 * Reads and edits calculator modules for the tests of the rewrite. It shares no code with the rewrite, and unlike
 * binaryen it leaves every byte that it does not edit unchanged.
 */
import assert from 'node:assert/strict';

const SECTION = { export: 7, code: 10, data: 11 } as const;
const FUNCTION_NAMES = 1;

class Reader {
  readonly #bytes: Buffer;
  at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  }

  take(count: number): Buffer {
    this.at += count;
    return this.#bytes.subarray(this.at - count, this.at);
  }

  integer(): number {
    const byte = this.take(1).readUInt8();
    return byte < 128 ? byte : byte - 128 + 128 * this.integer();
  }

  sized(): Buffer {
    return this.take(this.integer());
  }

  list<T>(read: () => T): T[] {
    return Array.from({ length: this.integer() }, read);
  }

  /** Reads sections, or the subsections of the name section, to the end. */
  sections(): [id: number, payload: Buffer][] {
    const sections: [number, Buffer][] = [];
    while (this.at < this.#bytes.length) sections.push([this.integer(), this.sized()]);
    return sections;
  }
}

const leb128 = (n: number): number[] => (n < 128 ? [n] : [128 + (n % 128), ...leb128(n >> 7)]);
const sized = (bytes: Uint8Array): Buffer => Buffer.concat([Uint8Array.from(leb128(bytes.length)), bytes]);
const sectionsOf = (wasm: Uint8Array) => new Reader(wasm.subarray(8)).sections();

const section = (wasm: Uint8Array, id: number): Reader =>
  new Reader(sectionsOf(wasm).find(([each]) => each === id)?.[1] ?? assert.fail(`no section ${id}`));

/** Returns the index of each function, by the name in the name section. */
export function functionIndexes(wasm: Uint8Array): Map<string, number> {
  const custom = section(wasm, 0);
  assert.equal(custom.sized().toString(), 'name');
  const names = new Reader(new Map(custom.sections()).get(FUNCTION_NAMES) ?? assert.fail('no function names'));
  return new Map(
    names.list(() => {
      const index = names.integer();
      return [names.sized().toString(), index] as const;
    }),
  );
}

/** Returns each function's code, by the function's index. The buffers are views of `wasm`. */
export function functionBodies(wasm: Uint8Array): Map<number, Buffer> {
  const imports = WebAssembly.Module.imports(new WebAssembly.Module(wasm)).length;
  const code = section(wasm, SECTION.code);
  return new Map(code.list(() => code.sized()).map((body, i) => [imports + i, body]));
}

/** Returns the data segments with their addresses, which must be positive. The buffers are views of `wasm`. */
export function dataSegments(wasm: Uint8Array): { address: number; bytes: Buffer }[] {
  const data = section(wasm, SECTION.data);
  return data.list(() => {
    // A segment is: 0 (active), i32.const, the address, end, and the bytes.
    data.take(2);
    const address = data.integer();
    data.take(1);
    return { address, bytes: data.sized() };
  });
}

/** Returns a copy of the module in which `edit` has replaced the payload of one section. */
export function withSection(wasm: Uint8Array, id: number, edit: (payload: Buffer) => Uint8Array): Buffer {
  const sections = sectionsOf(wasm).flatMap(([each, payload]) => [
    Uint8Array.of(each),
    sized(each === id ? edit(payload) : payload),
  ]);
  return Buffer.concat([wasm.subarray(0, 8), ...sections]);
}

/** Returns an edit for `withSection` that appends entries to a section. */
export const appending =
  (entries: readonly Uint8Array[]) =>
  (payload: Buffer): Buffer => {
    const reader = new Reader(payload);
    const count = Uint8Array.from(leb128(reader.integer() + entries.length));
    return Buffer.concat([count, payload.subarray(reader.at), ...entries]);
  };

/** Instantiates a calculator with the given functions as additional exports. Its imports throw. */
export function instantiateWith(wasm: Uint8Array, functions: ReadonlyMap<string, number>) {
  const entries = [...functions].map(([name, index]) =>
    Buffer.concat([sized(Buffer.from(name)), Uint8Array.of(0, ...leb128(index))]),
  );
  const module = new WebAssembly.Module(withSection(wasm, SECTION.export, appending(entries)));
  const runtime = new Proxy({}, { get: (_, name) => () => assert.fail(`the module called ${String(name)}`) });
  const { exports } = new WebAssembly.Instance(module, { runtime });
  return {
    memory: Buffer.from((exports.memory as WebAssembly.Memory).buffer),
    call: (name: string, ...args: number[]) => (exports[name] as (...args: number[]) => number | undefined)(...args),
  };
}

/** Returns a copy of a calculator in which a function's first occurrence of some bytes, given in hex, is replaced. */
export function withChangedCode(wasm: Uint8Array, name: string, from: string, to: string): Buffer {
  const copy = Buffer.from(wasm);
  const body = functionBodies(copy).get(functionIndexes(copy).get(name) ?? -1) ?? assert.fail(`no function ${name}`);
  body.write(to, body.indexOf(from, 0, 'hex'), 'hex');
  return copy;
}

/** Returns a copy of a calculator whose named functions trap if their first argument equals the second or third. */
export function withOverlapTraps(wasm: Uint8Array, names: readonly string[]): Buffer {
  const guarded = names.map((name) => functionIndexes(wasm).get(name));
  // For i = 1 and 2: local.get 0, local.get i, i32.eq, if, unreachable, end.
  const guard = Buffer.from('20002001460440000b20002002460440000b', 'hex');
  const bodies = [...functionBodies(wasm)].map(([index, body]) => {
    if (!guarded.includes(index)) return sized(body);
    const locals = new Reader(body);
    locals.list(() => [locals.integer(), locals.take(1)]);
    return sized(Buffer.concat([body.subarray(0, locals.at), guard, body.subarray(locals.at)]));
  });
  return withSection(wasm, SECTION.code, () => appending(bodies)(Buffer.of(0)));
}
