/** Refuses mistyped Ethereum addresses among the values of a tree. */
import type { ErrorCode } from './error-table.ts';
import { ZkraftError } from './errors.ts';
import { parseElement } from './field.ts';
import { keccakOfAscii } from './keccak.ts';

/** Whether text is an address in mixed case whose EIP-55 checksum is wrong. An address in one case has no checksum. */
function hasWrongChecksum(text: string): boolean {
  if (text.length !== 42 || !/^0x(?=.*[a-f])(?=.*[A-F])[0-9a-fA-F]{40}$/.test(text)) return false;
  const digits = text.slice(2);
  const hash = keccakOfAscii(digits.toLowerCase());
  const isCapital = (i: number): boolean => ((hash[i >> 1] as number) & (i % 2 === 0 ? 0x80 : 0x08)) !== 0;
  for (let i = 0; i < digits.length; i++) {
    const digit = digits.charAt(i);
    if (digit > '9' && digit < 'a' !== isCapital(i)) return true;
  }
  return false;
}

/** Parses a leaf, a value of a row, or a part of an entry. Like `parseElement`, but also throws for a wrong checksum. */
export function parseTreeValue(value: unknown, field: string, code: ErrorCode = 'invalid_input'): bigint {
  const element = parseElement(value, field, code);
  if (typeof value !== 'string' || !hasWrongChecksum(value)) return element;
  throw new ZkraftError(code, `${field} is an address with a wrong EIP-55 checksum, so it is probably mistyped`, {
    field,
    remedy: 'copy the address from its source again or, if you are sure that it is right, write it in lower case',
  });
}
