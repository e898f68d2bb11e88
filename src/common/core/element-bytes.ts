/**
 * Binary encoding of BN254 scalar field elements: 32 bytes, big-endian, with a value below the field order r.
 *
 * The little-endian encodings of snarkjs files are handled in src/prover/formats.
 */
import { readInteger, viewOf } from './byte-views.ts';
import { ZkraftError } from './errors.ts';
import { R } from './field.ts';

export const ELEMENT_BYTES = 32;

/** Encodes `value`, which must be in [0, 2^256), as 32 big-endian bytes. */
export const toBytesBE = (value: bigint): Uint8Array => packElements([value]);

// Conversions pass through this array, because a view of a small array moves its contents off the heap, which is slow.
const scratch = new Uint8Array(ELEMENT_BYTES);
const scratchView = viewOf(scratch);

/** Decodes a big-endian unsigned integer of at most 32 bytes. Does not check that it is below the scalar field order r. */
export function fromBytesBE(bytes: Uint8Array): bigint {
  scratch.set(bytes, ELEMENT_BYTES - bytes.length);
  scratch.reverse();
  const value = readInteger(scratchView, 0);
  scratch.fill(0);
  return value;
}

/** Like `fromBytesBE`, for the 32 bytes at offset `at`. */
export const readElement = (view: DataView, at: number): bigint =>
  (((view.getBigUint64(at) << 64n) | view.getBigUint64(at + 8)) << 128n) |
  ((view.getBigUint64(at + 16) << 64n) | view.getBigUint64(at + 24));

/** Writes `value`, which must be in [0, 2^256), as 32 big-endian bytes at offset `at`. */
export function writeElement(bytes: Uint8Array, at: number, value: bigint): void {
  scratchView.setBigUint64(0, value >> 192n);
  scratchView.setBigUint64(8, value >> 128n);
  scratchView.setBigUint64(16, value >> 64n);
  scratchView.setBigUint64(24, value);
  for (let i = 0; i < ELEMENT_BYTES; i++) {
    bytes[at + i] = scratch[i] as number;
    scratch[i] = 0;
  }
}

/** Encodes each value as 32 big-endian bytes and concatenates the results. */
export function packElements(values: readonly bigint[]): Uint8Array {
  const bytes = new Uint8Array(values.length * ELEMENT_BYTES);
  for (let i = 0; i < values.length; i++) writeElement(bytes, i * ELEMENT_BYTES, values[i] as bigint);
  return bytes;
}

/**
 * Decodes the output of `packElements`. Throws `invalid_input` if the length is not a multiple of 32 bytes or a value
 * is not below the scalar field order r.
 */
export function unpackElements(bytes: Uint8Array, field: string): bigint[] {
  if (bytes.length % ELEMENT_BYTES !== 0) {
    throw new ZkraftError(
      'invalid_input',
      `${field} is ${bytes.length} bytes, not a multiple of 32 (the size of a field element)`,
      { field },
    );
  }
  const view = viewOf(bytes);
  const values: bigint[] = [];
  for (let i = 0; i < bytes.length / ELEMENT_BYTES; i++) {
    const value = readElement(view, i * ELEMENT_BYTES);
    if (value >= R)
      throw new ZkraftError('invalid_input', `${field}[${i}] is not below r, the order of BN254's scalar field`, {
        field,
      });
    values.push(value);
  }
  return values;
}
