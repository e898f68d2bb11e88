/** Checks and writes the files and directories of `--out`. */
import { createReadStream, fstatSync } from 'node:fs';
import { constants, open, readdir, rm, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import {
  checkOutput,
  exclusively,
  makeDirectory,
  messageOf,
  type Output,
  type Replaceable,
  SOCKET_STAT,
  sha256Hex,
  writeOutputs,
  ZkraftError,
} from '../../common/index.ts';
import type { Terminal } from './terminal.ts';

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
