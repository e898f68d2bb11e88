/** The values that requests accept in place of JSON strings, and their validation. */
import { parseTreeValue, WITNESS_WIRES_MAX, witnessTooLarge, ZkraftError } from '../common/core/index.ts';

/** A field element: a decimal string, a 0x-prefixed hexadecimal string or a bigint. */
export type FieldElement = string | bigint;

export type HexString = `0x${string}`;

/** A field of a path that a reference can name. `length` is the number of siblings before padding. */
export type PathField =
  | 'root'
  | 'leaf'
  | 'leaf_index'
  | 'siblings'
  | 'path_indices'
  | 'index'
  | 'version'
  | 'zero_value'
  | 'length'
  | 'key'
  | 'exists'
  | 'value'
  | 'old_key'
  | 'old_value'
  | 'is_old0'
  | 'fnc';

/** A reference to a field of a path. Its text is private, so that no data, such as parsed JSON, can imitate it. */
export class Reference {
  readonly #text: string;

  /** @internal */
  constructor(text: string) {
    this.#text = text;
  }

  /** @internal Returns the text of a reference, or undefined for any other value. */
  static textOf(value: unknown): string | undefined {
    return typeof value === 'object' && value !== null && #text in value ? value.#text : undefined;
  }

  toJSON(): string {
    return this.#text;
  }
}

/**
 * Returns a reference to a field of one of the request's `paths`, for use in an input or in the expected public
 * signals. The gateway replaces it with the field's value. Never pass untrusted data as an argument: a reference to
 * `leaf`, `siblings` or `old_key` in a public signal publishes a leaf or a key.
 *
 * @example
 * await client.prove({
 *   circuit_id: 'claim',
 *   paths: { member: { tree_id: 'airdrop', leaf_index: 3 } },
 *   input: { siblings: ref('member', 'siblings'), index: ref('member', 'leaf_index'), amount: 5 },
 * });
 */
export const ref = (pathName: string, field: PathField): Reference => new Reference(`$${pathName}.${field}`);

/** The value of an input signal. A `number` must be a safe integer. An object is a circom bus. */
export type SignalValue =
  | FieldElement
  | number
  | boolean
  | Reference
  | ArrayLike<SignalValue>
  | { readonly [field: string]: SignalValue };

/** circom's input JSON: the value of each input signal, by name. */
export type CircuitInput = Readonly<Record<string, SignalValue>>;

/** Returns JSON in which each bigint is a decimal string. */
export function jsonOf(value: unknown): string {
  try {
    // A replacer is several times slower, and most values have no bigint.
    return JSON.stringify(value);
  } catch {
    return JSON.stringify(value, (_, item) => (typeof item === 'bigint' ? String(item) : item));
  }
}

export const NESTING_MAX = 64;

/**
 * Converts the numbers in signal values to decimal strings. Throws for values that JSON might not represent exactly: a
 * number that is not a safe integer, and an instance of a class, whose `toJSON` may write a number in a base other than
 * 10. Also throws for a string that the gateway would read as a reference. Errors never quote a value.
 */
export function exactJson(value: unknown, field: string, depth = 0): unknown {
  const invalid = (reason: string, remedy?: string) =>
    new ZkraftError('invalid_input', `${field} ${reason}`, { field, remedy });
  const reference = Reference.textOf(value);
  if (reference !== undefined) return reference;
  if (typeof value === 'string' && value.startsWith('$')) {
    throw invalid(
      'is a string that begins with $',
      'write a reference to a path with ref(pathName, field), or in the file of zkraft submit --template',
    );
  }
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return value;
  if (typeof value === 'bigint' || Number.isSafeInteger(value)) return String(value);
  if (typeof value === 'number') {
    throw invalid('is a number but not a safe integer', 'write an integer of 2^53 or more as a string');
  }
  if (depth > NESTING_MAX) throw invalid(`is nested more than ${NESTING_MAX} levels deep`);
  // Reject a Node.js buffer (the only typed array with `toJSON`), because some witness calculators read a buffer as one
  // number instead of an array.
  if (Array.isArray(value) || (ArrayBuffer.isView(value) && !('toJSON' in value))) {
    return Array.from(value as unknown[], (item, i) => exactJson(item, `${field}[${i}]`, depth + 1));
  }
  if (typeof value !== 'object' || Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) !== null) {
    throw invalid('must be a string, a bigint, a number, a boolean, an array or a plain object');
  }
  // The copy has every key as its own property, so even an assignment to `__proto__` only sets a value.
  const copy: Record<string, unknown> = { ...value };
  for (const name of Object.keys(copy)) copy[name] = exactJson(copy[name], `${field}.${name}`, depth + 1);
  return copy;
}

/** The contents of a `.wtns` file, as bytes or in base64. A string is never a path. */
export type WitnessFile = Uint8Array | string;

/** Size of a `.wtns` file for BN254 without its values, which take 32 bytes each. */
const WTNS_HEADER_BYTES = 76;

/** Returns a witness in base64. Throws `wtns_invalid` for bytes that are too large for any network. */
export function witnessText(witness: WitnessFile | undefined, field: string): string | undefined {
  if (!ArrayBuffer.isView(witness)) return witness;
  const wires = Math.floor((witness.length - WTNS_HEADER_BYTES) / 32);
  if (wires > WITNESS_WIRES_MAX) throw witnessTooLarge(wires, field);
  let binary = '';
  // A function call takes a limited number of arguments.
  for (let at = 0; at < witness.length; at += 8192) binary += String.fromCharCode(...witness.subarray(at, at + 8192));
  return btoa(binary);
}

/** Formats an element in hexadecimal, which is cheaper than decimal to format and to parse. */
export const hexOf = (element: bigint): HexString => `0x${element.toString(16)}`;

/** Validates and formats leaves. `firstIndex` is the index of the first leaf in error messages. */
export function leafLines(leaves: readonly unknown[], firstIndex: number): string[] {
  const parse = (leaf: unknown, i: number) => parseTreeValue(leaf, `leaves[${firstIndex + i}]`, 'invalid_leaf');
  return Array.from(leaves, (leaf, i) => hexOf(parse(leaf, i)));
}

export function checkInteger(value: number, field: string, min: number, max: number): void {
  if (Number.isInteger(value) && value >= min && value <= max) return;
  throw new ZkraftError('invalid_request', `${field} must be an integer from ${min} to ${max}, got ${value}`, {
    field,
  });
}

/**
 * The caller's own strings on a task, such as an order ID: up to 16 pairs. A key has 1 to 64 ASCII letters, digits or
 * characters from `_.:/-`. A value has at most 256 bytes in UTF-8 and no control characters. It is not encrypted.
 */
export type Metadata = Readonly<Record<string, string>>;
