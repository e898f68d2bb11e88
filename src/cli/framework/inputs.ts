/** Reads input files, parses numeric arguments and writes `--out` files. */

import { createReadStream, fstatSync } from 'node:fs';
import { constants, open, readdir, rm, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { addAbortSignal } from 'node:stream';
import {
  checkOutput,
  checkRowLength,
  decodeChunks,
  exclusively,
  hashLeaf,
  makeDirectory,
  messageOf,
  type Output,
  parseTreeValue,
  type Replaceable,
  readJsonFile,
  readTextFile,
  SOCKET_STAT,
  SPARSE_DEPTH_MAX,
  sha256Hex,
  splitLines,
  systemCodeOf,
  THREADS_MAX,
  writeOutputs,
  ZkraftError,
} from '../../common/index.ts';
import { parsePastedRow } from '../../common/inputs/pasted-rows.ts';
import { usageError } from './options.ts';
import type { CommandContext } from './run.ts';
import type { Terminal } from './terminal.ts';

/** Enough for the keys of one change. */
const STDIN_CHARS_MAX = 128 * 4096;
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

export type InputContext = Pick<CommandContext, 'terminal' | 'signal'>;

/** A leaf, and the number of values in its row if `--row` gave it. */
export interface Member {
  readonly leaf: bigint;
  readonly rowLength?: number;
}

type MemberArgs = { readonly [Flag in 'leaf' | 'row' | 'hash-columns']?: string | undefined };

/**
 * Returns the hash of `--row`, or else the leaf of `--leaf`. Reads standard input if the flag is `-`, or if both are absent.
 * Errors quote no value.
 */
export async function readMember(argv: MemberArgs, context: InputContext): Promise<Member> {
  const { leaf = '-', row } = argv;
  if (row === undefined) {
    const text = leaf === '-' ? await readStdin('leaf', context) : leaf;
    const field = leaf === '-' ? 'the leaf on standard input' : '--leaf';
    if (!/[,;\t]/.test(text)) return { leaf: parseTreeValue(text, field, 'invalid_leaf') };
    const remedy = `to name a member by the values of its row, use --row${leaf === '-' ? ' -' : ' in place of --leaf'}`;
    throw new ZkraftError('invalid_leaf', `${field} has a separator, but a leaf is one number`, { field, remedy });
  }
  const text = row === '-' ? await readStdin('row', context) : row;
  const values = await parsePastedRow(text, '--row');
  checkRowLength(argv['hash-columns']?.split(',').length ?? null, values.length, '--row');
  return { leaf: hashLeaf(values), rowLength: values.length };
}

export const readKey = async (flag: string, context: InputContext): Promise<bigint> =>
  parseTreeValue(flag === '-' ? await readStdin('key', context) : flag, '--key', 'invalid_entry');

const stdinTooLong = (noun: string): ZkraftError =>
  usageError(`standard input is too long for the ${noun}; the limit is ${STDIN_CHARS_MAX} characters`);

/** Returns the first line of a pipe or a file on standard input, without waiting for more. */
export async function readStdinLine(noun: string, signal: AbortSignal): Promise<string> {
  const texts = decodeChunks(addAbortSignal(signal, process.stdin));
  for await (const [line = ''] of splitLines(texts, STDIN_CHARS_MAX, () => stdinTooLong(noun))) return line;
  return '';
}

/** Like `readStdinText`, without surrounding white space. */
export const readStdin = async (...args: Parameters<typeof readStdinText>): Promise<string> =>
  (await readStdinText(...args)).trim();

/** Returns standard input. Reads only one line of a terminal, unless `isWhole` is set. */
export async function readStdinText(
  noun: string,
  { terminal, signal }: InputContext,
  isWhole = false,
): Promise<string> {
  const { stdin } = process;
  if (stdin.isTTY) terminal.note(`Enter the ${noun}:`);
  signal.addEventListener('abort', () => stdin.destroy(signal.reason));
  let text = '';
  for await (const chunk of decodeChunks(stdin)) {
    text += chunk;
    if (text.length > STDIN_CHARS_MAX) throw stdinTooLong(noun);
    if (stdin.isTTY && !isWhole) break;
  }
  return text;
}

/** Parses one tree depth: from 2 to 254 if `kind` is sparse, and otherwise from 1 to 32. */
export function parseDepth(text: string, flag: string, kind?: string): number {
  const min = kind === 'sparse' ? 2 : 1;
  const max = kind === 'sparse' ? SPARSE_DEPTH_MAX : 32;
  if (/^[1-9]\d*$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text);
  throw new ZkraftError('invalid_depth', `--${flag} must be an integer from ${min} to ${max}, got ${text}`, {
    field: flag,
  });
}

/** Parses `--threads`, if it is present. */
export function parseThreads(text: string | number | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (/^\d+$/.test(String(text)) && Number(text) <= THREADS_MAX) return Number(text);
  throw usageError(`--threads must be an integer from 0 to ${THREADS_MAX}, got ${text}`, 'threads');
}

/** Parses a list such as `8,16` into distinct depths from 1 to 32. */
export function parseDepths(text: string, flag: string): number[] {
  return [...new Set(text.split(',').map((part) => parseDepth(part.trim(), flag)))];
}

/** Parses a leaf index, which the caller must check against the tree size. The error omits `text`, which may be a leaf. */
export function parseIndex(text: string, flag: string): number {
  if (/^\d{1,10}$/.test(text)) return Number(text);
  throw new ZkraftError('invalid_leaf_index', `--${flag} must be a non-negative integer of at most 10 digits`, {
    field: flag,
  });
}

/** Returns whether `output` is, under any name, standard input or one of the files `inputs`. */
export async function isInput(output: string, inputs: readonly (string | undefined)[]): Promise<boolean> {
  const { ino, dev } = await stat(output, SOCKET_STAT);
  const found = await Promise.all(inputs.map((path) => stat(path ?? '', SOCKET_STAT).catch(() => undefined)));
  return [...found, fstatSync(0, SOCKET_STAT)].some((input) => input?.ino === ino && input.dev === dev);
}

/**
 * Applies `checkOutput` to the file of a flag, by default `--out`, if the flag is set. Keeps the command's result out of
 * that file. Returns whether it is a stream, which cannot be written twice.
 */
export async function checkOut(
  { path, ...rule }: Omit<Output, 'path'> & { readonly path: string | undefined },
  terminal: Terminal,
): Promise<boolean> {
  if (path === undefined) return false;
  const { descriptor, method } = await checkOutput({ path, flag: 'out', ...rule });
  if (descriptor === 1) terminal.reserveStdout();
  return method === 'stream';
}

/** Creates a directory for output, and returns its absolute path. Rejects with `file_invalid`. */
export async function makeOutDirectory(dir: string, mode?: number, flag = 'out'): Promise<string> {
  await makeDirectory(dir, mode).catch((cause: unknown) => {
    const message = `--${flag} ${dir} cannot be written: ${messageOf(cause)}`;
    throw new ZkraftError('file_invalid', message, { field: flag, cause });
  });
  return resolve(dir);
}

/**
 * Writes private lines to an output. The lines go to a partial file until they are complete. A later call with the same
 * `identity`, which must determine the lines, continues that file and passes the number of its lines to `linesFrom`.
 */
export async function writeLines(
  output: Output & { readonly isEarlier: Replaceable },
  identity: string,
  linesFrom: (start: number) => AsyncIterable<string>,
  signal: AbortSignal,
): Promise<void> {
  const { path: file, method } = await checkOutput(output);
  if (method !== 'rename') return await writeOutputs({ ...output, content: linesFrom(0) });
  // Another process would rename or remove the partial file of this one.
  await exclusively(file, 'out', write, signal);

  async function write(): Promise<void> {
    await writeOutputs({ ...output, content: completePartial });
    for (const path of (await readdir(dirname(file))).map((name) => join(dirname(file), name))) {
      if (path.startsWith(file) && /^\.[0-9a-f]{16}\.partial$/.test(path.slice(file.length)))
        await rm(path).catch(() => {});
    }
  }

  async function completePartial(): Promise<string> {
    const partial = `${file}.${sha256Hex(identity).slice(0, 16)}.partial`;
    await using handle = await open(partial, constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW, 0o600);
    // In a shared directory, another user could have created the file, to read the lines or to supply false ones.
    const { uid, nlink } = await handle.stat();
    if (uid !== (process.getuid?.() ?? uid) || nlink > 1)
      throw new Error(`${partial} is a link or another user's file`);
    // Some file systems have no modes.
    await handle.chmod(0o600).catch(() => {});
    let lines = 0;
    let start = 0;
    let offset = 0;
    for await (const chunk of createReadStream(partial, 'latin1') as AsyncIterable<string>) {
      // A crash of the machine can leave zero bytes in place of lines.
      const [intact = ''] = chunk.split('\0', 1);
      if (intact.includes('\n')) start = offset + intact.lastIndexOf('\n') + 1;
      lines += intact.split('\n').length - 1;
      offset += intact.length;
      if (intact !== chunk) break;
    }
    for await (const text of linesFrom(lines)) {
      const bytes = Buffer.from(text);
      if ((await handle.write(bytes, 0, bytes.length, start)).bytesWritten < bytes.length)
        throw Object.assign(new Error('the disk is full'), { code: 'ENOSPC' });
      start += bytes.length;
    }
    await handle.truncate(start);
    await handle.sync();
    return partial;
  }
}

/** Formats the contents of a JSON file. */
export const jsonText = (value: unknown, spaces = 1): string => `${JSON.stringify(value, null, spaces)}\n`;
