/** Reads input files, and names their flags in errors. */

import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import {
  decodeChunks,
  messageOf,
  readJsonFile,
  readTextFile,
  splitLines,
  systemCodeOf,
  ZkraftError,
} from '../../common/index.ts';

/** The line of a proof has each public signal three times, so 4,096 signals with the longest names take 1.5 MB. */
const LINE_CHARS_MAX = 2 * 1024 * 1024;

/** Names a file by its flag. `paths` is the positional argument of the commands that read proofs. */
const nameOf = (path: string, flag: string): string => (flag === 'paths' ? path : `--${flag} ${path}`);

/** Converts the error of a function that reads a file. */
function readFailure(cause: unknown, path: string, flag: string): ZkraftError {
  if (cause instanceof ZkraftError) return cause;
  const problem = cause instanceof SyntaxError ? 'is not JSON' : 'cannot be read';
  const code = systemCodeOf(cause) === undefined ? 'file_invalid' : 'file_not_found';
  return new ZkraftError(code, `${nameOf(path, flag)} ${problem}: ${messageOf(cause)}`, { field: flag, cause });
}

/** Calls `read` with the size of a regular file, and names the file in any error. */
async function readRegularFile<T>(path: string, flag: string, read: (bytes: number) => T): Promise<T> {
  try {
    const stats = await stat(path);
    if (stats.isFile()) return read(stats.size);
    throw new ZkraftError('file_invalid', `${nameOf(path, flag)} is not a regular file`, { field: flag });
  } catch (cause) {
    throw readFailure(cause, path, flag);
  }
}

/** Reads a small text file. */
export const readText = (path: string, flag: string): Promise<string> =>
  readRegularFile(path, flag, () => readTextFile(path));

/** Reads a JSON file. Errors never quote the contents, which may be private. */
export const readJson = (path: string, flag: string): Promise<unknown> =>
  readRegularFile(path, flag, () => readJsonFile(path));

/** A line of a file, without surrounding white space. */
interface Line {
  readonly text: string;
  /** The line's number, from 1. */
  readonly number: number;
  /** The part of the file that precedes the line, from 0 to 1. It reaches only 0.5 in UTF-16. */
  readonly fraction: number;
}

/** Yields the lines of a file of proofs that are not blank, in bounded memory. */
export async function* readProofLines(path: string, flag: string): AsyncGenerator<Line, void> {
  const bytes = await readRegularFile(path, flag, (size) => size);
  function tooLong(line: number): ZkraftError {
    const message = `line ${line} of ${nameOf(path, flag)} is too long for a proof; the limit is ${LINE_CHARS_MAX} characters`;
    return new ZkraftError('file_invalid', message, { field: flag });
  }
  let number = 0;
  let offset = 0;
  try {
    for await (const lines of splitLines(decodeChunks(createReadStream(path)), LINE_CHARS_MAX, tooLong)) {
      for (const line of lines) {
        number += 1;
        const text = line.trim();
        if (text !== '') yield { text, number, fraction: offset / bytes };
        offset += line.length;
      }
    }
  } catch (cause) {
    throw readFailure(cause, path, flag);
  }
}
