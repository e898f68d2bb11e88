/** Reads input files, parses numeric arguments and writes `--out` files. */

import { createReadStream, fstatSync } from 'node:fs';
import { constants, open, readdir, readFile, rm, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import {
  checkOutput,
  checkRowLength,
  describeJsonError,
  type ErrorCode,
  hashLeaf,
  hasWrongChecksum,
  makeDirectory,
  messageOf,
  type Output,
  POSEIDON_INPUTS_MAX,
  parseElement,
  SOCKET_STAT,
  SPARSE_DEPTH_MAX,
  sha256Hex,
  THREADS_MAX,
  writeOutputs,
  ZkraftError,
} from '../../common/index.ts';
import { usageError } from './options.ts';
import type { CommandContext } from './run.ts';
import type { Terminal } from './terminal.ts';

const TEXT_BYTES_MAX = 64 * 1024 * 1024;
const KEY_BYTES_MAX = 2 * 1024 * 1024 * 1024;
/** Enough for the keys of one change. */
const STDIN_CHARS_MAX = 128 * 4096;

/** Names a file by its flag. `paths` is the positional argument of the commands that read proofs. */
const nameOf = (path: string, flag: string): string => (flag === 'paths' ? path : `--${flag} ${path}`);

export async function readBytes(path: string, flag: string, bytesMax = KEY_BYTES_MAX): Promise<Uint8Array> {
  try {
    const stats = await stat(path);
    if (!stats.isFile())
      throw new ZkraftError('file_invalid', `${nameOf(path, flag)} is not a regular file`, { field: flag });
    const { size } = stats;
    if (size > bytesMax) {
      throw new ZkraftError('file_invalid', `${nameOf(path, flag)} is ${size} bytes; the limit is ${bytesMax} bytes`, {
        field: flag,
      });
    }
    return new Uint8Array(await readFile(path));
  } catch (cause) {
    if (cause instanceof ZkraftError) throw cause;
    throw new ZkraftError('file_not_found', `${nameOf(path, flag)} cannot be read: ${(cause as Error).message}`, {
      field: flag,
      cause,
    });
  }
}

/** Reads a JSON file. Errors never quote the contents, which may be private. */
export async function readJson(path: string, flag: string): Promise<unknown> {
  const bytes = await readBytes(path, flag, TEXT_BYTES_MAX);
  // Some releases of rapidsnark pad their output files with NUL bytes.
  const content = bytes.subarray(0, bytes.findLastIndex((byte) => byte !== 0) + 1);
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(content));
  } catch (thrown) {
    const reason = thrown instanceof SyntaxError ? describeJsonError(thrown) : 'it is not UTF-8 text';
    throw new ZkraftError('file_invalid', `${nameOf(path, flag)} is not JSON: ${reason}`, { field: flag });
  }
}

type InputContext = Pick<CommandContext, 'terminal' | 'signal'>;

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
    if (!text.includes(',')) return { leaf: parseElement(text, field, 'invalid_leaf') };
    const remedy = `to name a member by the values of its row, use --row${leaf === '-' ? ' -' : ' in place of --leaf'}`;
    throw new ZkraftError('invalid_leaf', `${field} has a comma, but a leaf is one number`, { field, remedy });
  }
  const texts = (row === '-' ? await readStdin('row', context) : row).split(',');
  if (texts.length > POSEIDON_INPUTS_MAX) {
    const message = `--row has ${texts.length} values, but a row has at most ${POSEIDON_INPUTS_MAX}`;
    throw new ZkraftError('invalid_leaf', message, { field: '--row' });
  }
  checkRowLength(argv['hash-columns']?.split(',').length ?? null, texts.length, '--row');
  const parse = (text: string, i: number) => parseKey(text.trim(), `value ${i + 1} of --row`, context, 'invalid_leaf');
  return { leaf: hashLeaf(await Promise.all(texts.map(parse))), rowLength: texts.length };
}

export const readKey = async (flag: string, context: InputContext): Promise<bigint> =>
  await parseKey(flag === '-' ? await readStdin('key', context) : flag, '--key', context);

/** Parses the key of a sparse tree or a value of a row, and warns if it is an address with a wrong checksum. */
export async function parseKey(
  text: string,
  name: string,
  { terminal }: InputContext,
  code: ErrorCode = 'invalid_entry',
): Promise<bigint> {
  if (await hasWrongChecksum(text)) terminal.warn(`an address may be mistyped: ${name} has a wrong EIP-55 checksum.`);
  return parseElement(text, name, code);
}

/** Returns standard input, or one line of a terminal, without surrounding white space. */
export async function readStdin(noun: string, { terminal, signal }: InputContext): Promise<string> {
  const { stdin } = process;
  if (stdin.isTTY) terminal.note(`Enter the ${noun}:`);
  signal.addEventListener('abort', () => stdin.destroy(signal.reason));
  let text = '';
  for await (const chunk of stdin) {
    text += chunk;
    if (text.length > STDIN_CHARS_MAX) throw usageError(`standard input is too long for the ${noun}`);
    if (stdin.isTTY) break;
  }
  return text.trim();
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

/** Expands a list such as `0,3,5..9` into indices. Throws if there are more than `countMax` indices. */
export function parseIndices(text: string, flag: string, countMax = 1000): number[] {
  const ranges = parseRanges(text, flag);
  if (ranges.reduce((count, { from, to }) => count + to - from + 1, 0) > countMax) {
    throw new ZkraftError('invalid_leaf_index', `--${flag} ${text} selects more than ${countMax} leaves`, {
      field: flag,
      remedy: 'split the list',
    });
  }
  return ranges.flatMap(({ from, to }) => Array.from({ length: to - from + 1 }, (_, i) => from + i));
}

/** An inclusive range of leaf indices. */
export interface Range {
  readonly from: number;
  readonly to: number;
}

/** Parses a list such as `0,3,5..9` into ranges, preserving order and overlaps. */
export function parseRanges(text: string, flag: string): Range[] {
  return text.split(',').map((piece, position) => {
    const part = piece.trim();
    const match = /^(\d{1,10})(?:\.\.(\d{1,10}))?$/.exec(part);
    const range = { from: Number(match?.[1]), to: Number(match?.[2] ?? match?.[1]) };
    if (match && range.from <= range.to) return range;
    const message = `--${flag}: entry ${position + 1} must be an index or an ascending range such as 0..255`;
    throw new ZkraftError('invalid_leaf_index', message, { field: flag });
  });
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
  output: Output,
  identity: string,
  linesFrom: (start: number) => AsyncIterable<string>,
): Promise<void> {
  const { path: file, method } = await checkOutput(output);
  if (method !== 'rename') return await writeOutputs({ ...output, content: linesFrom(0) });
  await writeOutputs({ ...output, content: completePartial });
  for (const path of (await readdir(dirname(file))).map((name) => join(dirname(file), name))) {
    if (path.startsWith(file) && /^\.[0-9a-f]{16}\.partial$/.test(path.slice(file.length)))
      await rm(path).catch(() => {});
  }

  async function completePartial(): Promise<string> {
    const partial = `${file}.${sha256Hex(identity).slice(0, 16)}.partial`;
    // Writes have explicit positions, so that two processes which share the file write the same bytes.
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
        throw new Error('the disk is full');
      start += bytes.length;
    }
    await handle.truncate(start);
    await handle.sync();
    return partial;
  }
}

/** Formats the contents of a JSON file. */
export const jsonText = (value: unknown, spaces = 1): string => `${JSON.stringify(value, null, spaces)}\n`;
