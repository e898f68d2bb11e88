/**
 * Reads circuit inputs in every form that snarkjs or circom's generated witness_calculator.js accepts.
 *
 * Both of those tools convert each value with `BigInt(value)` and reduce the result modulo r, the scalar field modulus.
 * This module applies the same conversion, but rejects numbers that are not safe integers and magnitudes of r or more,
 * because the proof would be about a different value from the one that the caller intended. No error quotes a value.
 */
import { byteOrderHint, R, ZkraftError } from '../../common/core/index.ts';
import type { CircuitInput } from '../types.ts';

/** Maximum depth of nested arrays and buses. */
const NESTING_MAX = 64;
/** Maximum length of a value's text. `BigInt` takes more than linear time to parse a decimal string. */
const TEXT_CHARS_MAX = 4096;
const NAME_CHARS_MAX = 200;

/**
 * Copies an input into a form that a structured clone preserves, so that the input can be sent to a thread. Typed
 * arrays become arrays, and number objects such as BN become primitives. An unusable value becomes null, which
 * `readSignals` rejects later, so that one invalid input does not end a batch.
 */
export function cloneableInput(input: CircuitInput): CircuitInput {
  const ancestors: unknown[] = [];
  const copy = (value: unknown): unknown => {
    if (typeof value === 'function' || typeof value === 'symbol') return null;
    if (!isObject(value)) return value;
    if (ancestors.length > NESTING_MAX || ancestors.includes(value)) return null;
    ancestors.push(value);
    try {
      if (Array.isArray(value)) return value.map(copy);
      // The calculators of circom 2.0 and 2.1 read a Buffer as the text of one number, not as an array of bytes.
      if ((value.constructor as { isBuffer?(value: object): boolean } | undefined)?.isBuffer?.(value))
        return value.toString();
      if (ArrayBuffer.isView(value)) return Array.from(value as Uint8Array);
      const primitive = ancestors.length > 1 ? numericPrimitive(value) : undefined;
      return primitive ?? Object.fromEntries(Object.entries(value).map(([name, field]) => [name, copy(field)]));
    } catch {
      // A getter threw. Discard its error, which may contain private values.
      return null;
    } finally {
      ancestors.pop();
    }
  };
  return copy(input) as CircuitInput;
}

/** Returns the value of a number object such as BN, or undefined if `BigInt` cannot convert the object. */
function numericPrimitive(value: object): bigint | number | undefined {
  try {
    const primitive: unknown =
      Symbol.toPrimitive in value
        ? (value[Symbol.toPrimitive] as (hint: string) => unknown)('number')
        : value.valueOf();
    // Return a `number` unchanged, so that `readValue` can reject a number that is not a safe integer.
    return typeof primitive === 'number' ? primitive : BigInt(primitive as string);
  } catch {
    return undefined;
  }
}

/**
 * Returns the field elements of each signal, by qualified name such as `points[1].x`. Arrays of values are flattened in
 * row-major order. Throws `invalid_input`.
 */
export function readSignals(input: CircuitInput): Map<string, bigint[]> {
  const signals = new Map<string, bigint[]>();
  for (const { name, length, valueAt } of flattenSignals(cloneableInput(input))) {
    const values: bigint[] = [];
    for (let i = 0; i < length; i++) values.push(valueAt(i));
    signals.set(name, values);
  }
  return signals;
}

/** An input signal whose values have not been converted yet. */
export interface FlatSignal {
  readonly name: string;
  readonly length: number;
  /** Converts one value to a field element. Throws `invalid_input`, whose `field` begins with `fieldPrefix`. */
  valueAt(i: number, fieldPrefix?: string): bigint;
}

/** Yields the signals of an input that consists of plain data, such as parsed JSON. Throws `invalid_input`. */
export function* flattenSignals(input: unknown): Generator<FlatSignal> {
  if (!isObject(input) || Array.isArray(input)) {
    throw inputError('input', 'must be an object that maps signal names to values', { reason: 'shape' });
  }
  for (const [name, value] of Object.entries(input)) yield* flattenSignal(name, value);
}

function* flattenSignal(name: string, value: unknown): Generator<FlatSignal> {
  if (!startsWithBus(value)) {
    const items: unknown[] = [];
    const append = (item: unknown): void => {
      if (Array.isArray(item)) for (const part of item) append(part);
      else items.push(item);
    };
    append(value);
    const valueAt = (i: number, fieldPrefix = ''): bigint => {
      const item = items[i];
      if (typeof item === 'bigint' && item >= 0n && item < R) return item;
      return readValue(item, fieldPrefix + (Array.isArray(value) ? `${name}[${i}]` : name));
    };
    yield { name, length: items.length, valueAt };
  } else if (Array.isArray(value)) {
    for (const [i, item] of value.entries()) yield* flattenSignal(`${name}[${i}]`, item);
  } else {
    for (const [field, item] of Object.entries(value)) yield* flattenSignal(`${name}.${field}`, item);
  }
}

const isObject = (value: unknown): value is object => typeof value === 'object' && value !== null;

/**
 * Returns true for a circom bus (an object of named signals), and for an array whose first element at the deepest level
 * is a bus.
 */
const startsWithBus = (value: unknown): value is object =>
  Array.isArray(value) ? startsWithBus(value[0]) : isObject(value);

function readValue(value: unknown, name: string): bigint {
  if (typeof value === 'number' && !Number.isSafeInteger(value)) {
    const details = Number.isInteger(value) ? {} : ({ reason: 'fraction' } as const);
    throw inputError(
      name,
      'is a number but not a safe integer',
      details,
      'write an integer of 2^53 or more as a string',
    );
  }
  if (typeof value === 'string' && value.length > TEXT_CHARS_MAX) {
    throw inputError(name, `is longer than ${TEXT_CHARS_MAX} characters`);
  }
  let integer: bigint;
  try {
    integer = BigInt(value as string);
  } catch {
    const reason = value === null ? 'null' : value === undefined ? 'undefined' : 'text';
    // The error from `BigInt` quotes the value, so do not attach that error as the cause.
    throw inputError(
      name,
      'is not an integer',
      {
        reason,
      },
      'use a bigint, a number, a boolean or a string such as "7" or "0x1f"',
    );
  }
  if (integer >= R || integer <= -R) {
    throw inputError(
      name,
      "has a magnitude that is not below r, the order of BN254's scalar field",
      undefined,
      `${byteOrderHint(integer)}reduce the value modulo r if that is intended`,
    );
  }
  return integer < 0n ? integer + R : integer;
}

/** Creates an `invalid_input` error about the signal `name`. */
export function inputError(
  name: string,
  reason: string,
  details?: ZkraftError['details'],
  remedy?: string,
): ZkraftError {
  const field = name.slice(0, NAME_CHARS_MAX);
  return new ZkraftError('invalid_input', `${field} ${reason}`, { field, details, remedy });
}

/** Computes the 64-bit FNV-1a hash (RFC 9923) of an ASCII signal name, as the two halves that circom expects. */
export function fnv1a64(name: string): { readonly high: number; readonly low: number } {
  let high = 0xcbf29ce4;
  let low = 0x84222325;
  for (let at = 0; at < name.length; at++) {
    low = (low ^ name.charCodeAt(at)) >>> 0;
    // Multiply by the prime 2^40 + 0x1b3.
    high = (high * 0x1b3 + (low << 8) + Math.floor((low * 0x1b3) / 2 ** 32)) >>> 0;
    low = (low * 0x1b3) >>> 0;
  }
  return { high, low };
}

/** Returns the hash by which a witness calculator identifies an input signal, as 16 hex digits. */
export function signalNameHash(name: string): string {
  const { high, low } = fnv1a64(name);
  // V8 formats small integers several times faster than those of 32 bits.
  const hex = (bits: number): string => (bits & 0xffff).toString(16).padStart(4, '0');
  return hex(high >>> 16) + hex(high) + hex(low >>> 16) + hex(low);
}
