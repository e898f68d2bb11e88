/** Refuses mistyped Ethereum addresses among the values of a tree or a task. */
import type { ErrorCode } from './error-table.ts';
import { ZkraftError } from './errors.ts';
import { parseElement } from './field.ts';
import { keccakOfAscii } from './keccak.ts';

/** Whether text is an address in mixed case whose EIP-55 checksum is wrong. An address in one case has no checksum. */
function hasWrongChecksum(text: string): boolean {
  if (text.length !== 42 || text === text.toLowerCase() || !/^0x(?=.*[a-f])(?=.*[A-F])[0-9a-fA-F]{40}$/.test(text))
    return false;
  const digits = text.slice(2);
  const hash = keccakOfAscii(digits.toLowerCase());
  const isCapital = (i: number): boolean => ((hash[i >> 1] as number) & (i % 2 === 0 ? 0x80 : 0x08)) !== 0;
  for (let i = 0; i < digits.length; i++) {
    const digit = digits.charAt(i);
    if (digit > '9' && digit < 'a' !== isCapital(i)) return true;
  }
  return false;
}

/** Throws if `value`, or anything nested in it, is text with a wrong checksum. The caller must have limited the nesting. */
export function checkChecksums(value: unknown, field: string, code: ErrorCode = 'invalid_input'): void {
  if (typeof value === 'object' && value !== null)
    for (const item of Object.values(value)) checkChecksums(item, field, code);
  if (typeof value !== 'string' || !hasWrongChecksum(value)) return;
  throw new ZkraftError(code, `${field} is an address with a wrong EIP-55 checksum, so it is probably mistyped`, {
    field,
    remedy: 'copy the address from its source again or, if you are sure that it is right, write it in lower case',
  });
}

/** Parses a leaf, a value of a row, a part of an entry or an external hash. Like `parseElement`, but checks its checksum. */
export function parseTreeValue(value: unknown, field: string, code: ErrorCode = 'invalid_input'): bigint {
  const element = parseElement(value, field, code);
  checkChecksums(value, field, code);
  return element;
}
