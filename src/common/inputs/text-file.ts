/** Reads a user's text file whole, in bounded memory. */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { describeJsonError } from '../core/errors.ts';
import { SOCKET_STAT } from '../node/processes.ts';
import { decodeText } from './text.ts';

const MIB = 2 ** 20;
const BLOCK_BYTES = 64 * 1024;

/** Maximum size of a file with settings, a secret, a token, headers or PEM data. */
export const SMALL_TEXT_BYTES_MAX = MIB;
/** Maximum size of a JSON file or a circom source. */
export const LARGE_TEXT_BYTES_MAX = 64 * MIB;

/**
 * Returns the text of a file, a pipe or a device. Throws the system error, or a RangeError beyond `bytesMax` or for a NUL. The message of
 * the RangeError continues "FILE cannot be read:", and omits the path, which a mistake can make a secret.
 */
export function readTextFile(path: string, bytesMax = SMALL_TEXT_BYTES_MAX): string {
  const descriptor = openSync(path, 'r');
  try {
    const size = Number(fstatSync(descriptor, SOCKET_STAT).size);
    const blocks: Buffer[] = [];
    // A pipe or a device has no size, so the bytes are also counted.
    for (let total = 0; Math.max(size, total) <= bytesMax; ) {
      const block = Buffer.allocUnsafe(BLOCK_BYTES);
      const count = readSync(descriptor, block);
      if (count === 0) return checkNoNul(decodeText(Buffer.concat(blocks)));
      // Copy a short read, so that a slow pipe does not keep a whole block for each byte.
      blocks.push(count < BLOCK_BYTES ? Buffer.from(block.subarray(0, count)) : block);
      total += count;
    }
    throw new RangeError(`it is larger than the limit of ${bytesMax / MIB} MiB`);
  } finally {
    closeSync(descriptor);
  }
}

/** UTF-32, and UTF-16 without a byte order mark, would otherwise be reported as a syntax error. NUL may pad the end. */
function checkNoNul(text: string): string {
  if (/\0[^\0]/.test(text)) throw new RangeError('it holds NUL characters; if it is text, save it as UTF-8');
  return text;
}

/** Returns the text of a small file, or undefined if `readTextFile` throws. */
export function tryReadTextFile(path: string): string | undefined {
  try {
    return readTextFile(path);
  } catch {
    return undefined;
  }
}

/** Returns the value of a JSON file. Throws as `readTextFile` does, or a SyntaxError that quotes none of the text. */
export function readJsonFile(path: string, bytesMax = LARGE_TEXT_BYTES_MAX): unknown {
  const text = readTextFile(path, bytesMax);
  // Some releases of rapidsnark pad their output files with NUL bytes.
  let end = text.length;
  while (text[end - 1] === '\0') end -= 1;
  try {
    return JSON.parse(text.slice(0, end));
  } catch (thrown) {
    throw new SyntaxError(describeJsonError(thrown));
  }
}
