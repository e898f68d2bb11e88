/** The wire name file of a built-in circuit, from which its witness generator builds a wire map. */
import { ZkraftError } from '../../common/core/index.ts';

const WIRE_NAMES_HEADER = 'zkraft wire names 1';
const ONE = 'one';
const UNNAMED = '-';
/** Size limit of a wire name file, above the size needed for the largest built-in circuit. */
const WIRE_NAMES_BYTES_MAX = 64 * 1024 * 1024;
const NAME = /^[\x21-\x7e]{1,256}$/;

/** Extracts the names of the first `wires` wires from a circom .sym file. Unnamed wires are undefined. */
export function wireNamesOf(symbols: string, wires: number): readonly (string | undefined)[] {
  const names = new Array<string | undefined>(wires).fill(undefined);
  for (const line of symbols.split('\n')) {
    const [, wire, , name] = line.split(',');
    const at = Number(wire);
    // If several signals share a wire, use the name that is listed first.
    if (name !== undefined && at >= 1 && at < wires) names[at] ??= name;
  }
  return names;
}

/**
 * Encodes a wire name file: the header line `zkraft wire names 1`, then one line per wire. Wire 0 is `one`, an unnamed
 * wire is `-`, and the others have their full circom name, such as `main.siblings[3]`.
 */
export function encodeWireNames(symbols: string, wires: number): Uint8Array {
  const [, ...names] = wireNamesOf(symbols, wires);
  return new TextEncoder().encode(`${[WIRE_NAMES_HEADER, ONE, ...names.map((name) => name ?? UNNAMED)].join('\n')}\n`);
}

/** Parses a wire name file into an array indexed by wire. Throws `artifact_corrupt`. */
export function parseWireNames(bytes: Uint8Array): readonly string[] {
  if (bytes.length > WIRE_NAMES_BYTES_MAX) fail(`it has ${bytes.length} bytes; the limit is ${WIRE_NAMES_BYTES_MAX}`);
  // Lenient decoding is safe, because invalid UTF-8 fails the printable-ASCII check below.
  const lines = new TextDecoder().decode(bytes).split('\n');
  if (lines.shift() !== WIRE_NAMES_HEADER) fail(`it does not begin with "${WIRE_NAMES_HEADER}"`);
  if (lines.pop() !== '') fail('the last line is truncated');
  if (lines[0] !== ONE) fail(`wire 0 is not "${ONE}"`);
  const bad = lines.findIndex((name) => !NAME.test(name));
  if (bad >= 0) fail(`the name of wire ${bad} is malformed`);
  return lines;
}

function fail(reason: string): never {
  throw new ZkraftError('artifact_corrupt', `invalid wire name file: ${reason}`, { field: 'wireNames' });
}
