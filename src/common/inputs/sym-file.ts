/**
 * Reads the signals of a circuit's main component from circom's .sym file, so that the file need not be uploaded.
 *
 * Each line is `signal,wire,component,name`, such as `4,-1,7,main.grid[1][0]`. The lines of the main component come
 * first: its outputs, public inputs, private inputs and then its other signals. Eliminated signals have wire -1.
 */
import { ZkraftError } from '../core/errors.ts';
import { splitLines } from '../core/lines.ts';
import { decodeChunks } from './text.ts';

/** Maximum number of declarations in a registration. It exceeds the number of signals that a manifest can name. */
export const DECLARATIONS_MAX = 8192;

interface SymFile {
  readonly bytes: number;
  read(start: number, end: number): Promise<Uint8Array>;
}

const CHUNK_BYTES = 64 * 1024;
const LINE_CHARS_MAX = 64 * 1024;
/** The gateway accepts declarations of at most this length. */
const DECLARATION_CHARS_MAX = 128;
const LINE = /^(\d+),(-?\d+),(\d+),main\.([\w$.[\]]+)$/;

/**
 * Returns the signals of the main component in order, each with its dimensions: `out`, `grid[2][3]`. Stops at the first
 * signal of another component or with too long a name, and after `DECLARATIONS_MAX` signals. Reads the file in chunks;
 * `onChunk` may throw to stop it. Rejects with `file_invalid`.
 *
 * circom 1 lists the signals in another order than the wires. Set `checksOrder` if no calculator will reveal that.
 */
export async function readDeclarations(file: SymFile, onChunk: () => void, checksOrder = false): Promise<string[]> {
  const declarations: string[] = [];
  let lineNumber = 0;
  let signals = 0;
  let wires = 0;
  let main = '';
  let previous = '';
  function malformed(line: number): ZkraftError {
    const message = `line ${line} of the sym file is not "${signals + 1},wire,component,main.name"`;
    return new ZkraftError('file_invalid', message, {
      field: 'sym',
      remedy: 'use the .sym file that circom --sym writes',
    });
  }
  for await (const lines of splitLines(decodeChunks(chunksOf(file, onChunk)), LINE_CHARS_MAX, malformed)) {
    for (const line of lines.map((text) => text.trim())) {
      lineNumber += 1;
      if (line === '') continue;
      const [, signal, wire, component = '', element = ''] = LINE.exec(line) ?? [];
      if (Number(signal) !== signals + 1) throw malformed(lineNumber);
      signals += 1;
      main ||= component;
      if (component !== main) return declarations;
      const hasWire = wire !== '-1';
      if (hasWire) wires += 1;
      if (checksOrder && hasWire && Number(wire) !== wires) {
        const message = `line ${lineNumber} of the sym file is not in the order of the wires, as in a file from circom 1`;
        throw new ZkraftError('file_invalid', message, { field: 'sym', remedy: 'omit --sym' });
      }
      const [name, declaration] = declarationOf(element);
      if (name === previous) declarations.pop();
      if (declaration.length > DECLARATION_CHARS_MAX || declarations.length === DECLARATIONS_MAX) return declarations;
      declarations.push(declaration);
      previous = name;
    }
  }
  if (signals === 0) throw malformed(1);
  return declarations;
}

/** Returns the name and the declaration of the signal whose last element is `element`: `a[2]` gives `a` and `a[3]`. */
export function declarationOf(element: string): [name: string, declaration: string] {
  const name = element.replace(/(?:\[\d+\])+$/, '');
  return [name, name + element.slice(name.length).replace(/\d+/g, (index) => String(Number(index) + 1))];
}

async function* chunksOf(file: SymFile, onChunk: () => void): AsyncGenerator<Uint8Array> {
  for (let start = 0; start < file.bytes; start += CHUNK_BYTES) {
    onChunk();
    yield await file.read(start, Math.min(file.bytes, start + CHUNK_BYTES));
  }
}
