/**
 * Binary encoding of BN254 scalar field elements: 32 bytes, big-endian, with a value below the field order r.
 *
 * This module uses Buffer for fast hexadecimal conversion, so it is not browser-safe. The little-endian encodings of
 * snarkjs files are handled in src/prover/formats.
 */
import { ZkraftError } from './errors.ts';
import { R } from './field.ts';

export const ELEMENT_BYTES = 32;

/** Encodes `value`, which must be in [0, 2^256), as 32 big-endian bytes. */
export function toBytesBE(value: bigint): Uint8Array {
  return new Uint8Array(Buffer.from(hexOf(value), 'hex'));
}

/** Decodes a big-endian unsigned integer. Does not check that it is below the scalar field order r. */
export function fromBytesBE(bytes: Uint8Array): bigint {
  return BigInt(`0x${Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex') || '0'}`);
}

/** Encodes each value as 32 big-endian bytes and concatenates the results. */
export function packElements(values: readonly bigint[]): Uint8Array {
  return new Uint8Array(Buffer.from(values.map(hexOf).join(''), 'hex'));
}

const hexOf = (value: bigint): string => value.toString(16).padStart(2 * ELEMENT_BYTES, '0');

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
  const hex = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex');
  return Array.from({ length: bytes.length / ELEMENT_BYTES }, (_, i) => {
    const value = BigInt(`0x${hex.slice(i * 2 * ELEMENT_BYTES, (i + 1) * 2 * ELEMENT_BYTES)}`);
    if (value >= R)
      throw new ZkraftError('invalid_input', `${field}[${i}] is not below r, the order of BN254's scalar field`, {
        field,
      });
    return value;
  });
}
