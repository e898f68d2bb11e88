/**
 * Parses BN254 scalar field elements from text: `0|[1-9][0-9]*` or `0x[0-9a-fA-F]{1,64}`. See element-bytes.ts for the
 * binary encoding.
 *
 * A value greater than or equal to the field order r is rejected, never reduced modulo r: reducing a leaf would
 * silently prove a different value from the one that the client sent.
 */

import type { ErrorCode } from './error-table.ts';
import { ZkraftError } from './errors.ts';

/** Order r of the BN254 groups, which is also the modulus of the scalar field (EIP-196). */
export const R = 21888242871839275222246405745257275088548364400416034343698204186575808495617n;
/** Modulus q of the BN254 base field (EIP-196). */
export const Q = 21888242871839275222246405745257275088696311157297823662689037894645226208583n;

const TEXT = /^(?:0|[1-9][0-9]{0,77}|0x[0-9a-fA-F]{1,64})$/;

/**
 * Returns the scalar field element of a string or a bigint. Throws an error with the given `code` if the text is
 * malformed or the value is not below the field order r. `field` is the name of the input, for the error message. The
 * message never quotes the value, which may be private.
 */
export function parseElement(given: unknown, field: string, code: ErrorCode = 'invalid_input'): bigint {
  if (typeof given === 'bigint' && given >= 0n && given < R) return given;
  const text = typeof given === 'bigint' ? String(given) : given;
  if (typeof text !== 'string' || !TEXT.test(text)) {
    const actual = typeof text === 'string' ? `a string of ${text.length} characters` : `type ${typeof text}`;
    throw new ZkraftError(code, `${field} is not a field element (got ${actual})`, {
      field,
      remedy: `write it as a decimal or 0x string without a sign, spaces or leading zeros, such as "7" or "0x1f"`,
    });
  }
  const value = BigInt(text);
  if (value >= R) {
    throw new ZkraftError(code, `${field} is not below r, the order of BN254's scalar field (${R})`, {
      field,
      remedy: `${byteOrderHint(value)}hash larger values to a number below r first`,
    });
  }
  return value;
}

/**
 * Some libraries write field elements in little-endian order, which are then mostly too large. If `value` would be below
 * `modulus` with its 32 bytes reversed, returns a hint that another remedy must follow. Otherwise returns an empty string.
 */
export function byteOrderHint(value: bigint, modulus = R): string {
  if (value >> 256n !== 0n) return '';
  let reversed = 0n;
  for (let shift = 0n; shift < 256n; shift += 8n) reversed = (reversed << 8n) | ((value >> shift) & 0xffn);
  if (reversed >= modulus) return '';
  return 'it would fit in the opposite byte order, so if it is little-endian, reverse its 32 bytes; otherwise ';
}
