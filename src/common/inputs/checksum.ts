/** Refuses mistyped Ethereum addresses among the values of a tree. */
import { keccak_256 } from '@noble/hashes/sha3';
import { type ErrorCode, parseElement, ZkraftError } from '../core/index.ts';

/** Whether text is an address in mixed case whose EIP-55 checksum is wrong. An address in one case has no checksum. */
export function hasWrongChecksum(text: string): boolean {
  if (text.length !== 42 || !/^0x(?=.*[a-f])(?=.*[A-F])[0-9a-fA-F]{40}$/.test(text)) return false;
  const digits = text.slice(2);
  const hash = keccak_256(digits.toLowerCase());
  const isCapital = (i: number): boolean => ((hash[i >> 1] as number) & (i % 2 === 0 ? 0x80 : 0x08)) !== 0;
  return [...digits].some((digit, i) => digit > '9' && digit < 'a' !== isCapital(i));
}

/** Parses a leaf, a value of a row, or a part of an entry. Like `parseElement`, but also throws for a wrong checksum. */
export function parseTreeValue(value: unknown, field: string, code: ErrorCode): bigint {
  const element = parseElement(value, field, code);
  if (typeof value !== 'string' || !hasWrongChecksum(value)) return element;
  throw new ZkraftError(code, `${field} is an address with a wrong EIP-55 checksum, so it is probably mistyped`, {
    field,
    remedy: 'copy the address from its source again or, if you are sure that it is right, write it in lower case',
  });
}
