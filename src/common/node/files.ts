/** File system helpers: directory creation and fsync, atomic replacement, reads and error conversion. */

import { randomBytes, randomUUID } from 'node:crypto';
import { closeSync, existsSync, openSync, readFileSync, renameSync, rmSync, type Stats, writeFileSync } from 'node:fs';
import { type FileHandle, mkdir, open, rename, rm, stat, statfs, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { ErrorCode } from '../core/error-table.ts';
import { messageOf, systemCodeOf, ZkraftError } from '../core/errors.ts';

/**
 * Creates `path` and any missing parents, tolerating concurrent creation. Rejects with the system error.
 *
 * The function creates one directory level at a time because recursive `mkdir` hangs under /proc on Node 20.
 */
export async function makeDirectory(path: string, mode = 0o777): Promise<void> {
  try {
    await makeSingleDirectory(path, mode);
  } catch (error) {
    const parent = dirname(path);
    if (systemCodeOf(error) !== 'ENOENT' || parent === path) throw error;
    // Create the parent, then retry only once. If ENOENT recurs although the parent exists, `path` cannot be created.
    await makeDirectory(parent, mode);
    await makeSingleDirectory(path, mode);
  }
}

async function makeSingleDirectory(path: string, mode: number): Promise<void> {
  try {
    await mkdir(path, { mode });
  } catch (error) {
    if (systemCodeOf(error) !== 'EEXIST' || !(await stat(path)).isDirectory()) throw error;
  }
}

/** Returns the absolute path `dir`, followed by each of its parents up to the root. */
export const directoryAndParents = (dir: string): string[] =>
  dirname(dir) === dir ? [dir] : [dir, ...directoryAndParents(dirname(dir))];

/**
 * Fsyncs a directory so that its entries survive a power failure. Ignores errors, because some file systems cannot
 * fsync a directory.
 */
export async function syncDirectory(path: string): Promise<void> {
  const handle = await open(path, 'r').catch(() => undefined);
  await handle?.sync().catch(() => {});
  await handle?.close();
}

export type FileContent = string | Uint8Array | Iterable<string> | AsyncIterable<string | Uint8Array>;

/** The ending that `writeBeside` adds to a name. A process that is killed can leave such a file behind. */
export const TEMPORARY_SUFFIX = /\.[0-9a-f]{12}\.tmp$/;

/**
 * Writes a new file beside `path` and returns its path. The name is random, so that it is not that of a user's file, of a
 * planted link or of a concurrent writer's file. Rejects with the system error, and then leaves no file.
 * The complete file gets the mode and the owner of `like`, as far as possible.
 */
export async function writeBeside(
  path: string,
  content: FileContent,
  { mode, flush = true, like }: { mode: number; flush?: boolean; like?: Stats | undefined },
): Promise<string> {
  const temporary = `${path}.${randomBytes(6).toString('hex')}.tmp`;
  const file = await open(temporary, 'wx', mode);
  try {
    await writeFile(file, content);
    if (like) {
      // These calls use the descriptor, because another user who can write the directory could put a link at the name.
      // Some file systems have no modes or owners, and only root can give a file away.
      await file.chmod(like.mode & 0o777).catch(() => {});
      await file.chown(like.uid, like.gid).catch(() => {});
    }
    if (flush) await file.sync();
    await file.close();
    return temporary;
  } catch (error) {
    await file.close().catch(() => {});
    await rm(temporary, { force: true }).catch(() => {});
    throw error;
  }
}

/**
 * Atomically replaces a file that belongs to zkraft. For a file that may be the user's, use `writeOutputs`. Rejects with
 * the system error. A power failure can undo the replacement until the caller has synced the directory.
 */
export async function replaceFile(path: string, content: FileContent, mode = 0o600): Promise<void> {
  const temporary = await writeBeside(path, content, { mode });
  await rename(temporary, path).catch(async (error: unknown) => {
    await rm(temporary, { force: true });
    throw error;
  });
}

/**
 * Like `replaceFile`, but blocks until the file is replaced, and throws. Use it only for a small file with one writer.
 *
 * A process that is killed can leave the temporary file behind, and that file can contain secrets. Its name is therefore
 * fixed, so that the next call removes it.
 */
export function replaceFileSync(path: string, text: string, mode = 0o600): void {
  const temporary = `${path}.tmp`;
  rmSync(temporary, { force: true });
  writeFileSync(temporary, text, { flag: 'wx', mode, flush: true });
  renameSync(temporary, path);
}

/**
 * A private file that lasts until it is closed or the process exits. If other processes can open it through /proc, it is
 * unlinked at once, so that it disappears even if this process is killed.
 */
export class TemporaryFile {
  /** Path by which threads and child processes open the file. */
  readonly path: string;
  readonly descriptor: number;
  /** Closes and removes the file. Idempotent. */
  readonly close: () => void;

  /** Creates the file. Throws file system errors unchanged. */
  constructor(directory: string, prefix: string) {
    const name = join(directory, prefix + randomUUID());
    this.descriptor = openSync(name, 'wx+', 0o600);
    const byDescriptor = `/proc/${process.pid}/fd/${this.descriptor}`;
    this.path = existsSync(byDescriptor) ? byDescriptor : name;
    let isOpen = true;
    this.close = () => {
      if (isOpen) closeSync(this.descriptor);
      isOpen = false;
      process.off('exit', this.close);
      rmSync(name, { force: true });
    };
    if (this.path === name) process.on('exit', this.close);
    else rmSync(name);
  }
}

/** Returns the text of a file, or undefined if the file cannot be read. */
export function tryReadFile(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}

/**
 * Returns the fields of /proc/PID/stat that follow the command name, which can contain spaces and parentheses. Index 0
 * is field 3 of proc(5). Returns undefined if the process or /proc does not exist.
 */
export function processStatFields(pid: number | 'self' | `${number}/task/${number}`): string[] | undefined {
  const text = tryReadFile(`/proc/${pid}/stat`);
  return text?.slice(text.lastIndexOf(')') + 2).split(' ');
}

/** Returns the space that an unprivileged user can still use on the file system of `path`. */
export async function freeDiskBytes(path: string): Promise<number> {
  const { bavail, bsize } = await statfs(path);
  return bavail * bsize;
}

const CHUNK_BYTES = 1024 * 1024;

/**
 * Reads a file in chunks, leaving the handle open. The buffer is reused, so each chunk is valid only until the next
 * iteration.
 */
export async function* fileChunks(file: FileHandle): AsyncGenerator<Uint8Array> {
  const buffer = Buffer.allocUnsafe(CHUNK_BYTES);
  for (let offset = 0; ; ) {
    const { bytesRead } = await file.read(buffer, 0, CHUNK_BYTES, offset);
    if (bytesRead === 0) return;
    offset += bytesRead;
    yield buffer.subarray(0, bytesRead);
  }
}

const DISK_FULL_CODES = new Set<unknown>(['ENOSPC', 'EDQUOT', 'EFBIG']);

/**
 * Converts a file system error to a ZkraftError. The resulting code is `disk_full` if the disk is full or a quota or
 * file size limit was reached, and the `code` argument otherwise. An existing ZkraftError is returned unchanged.
 */
export function diskFailure(error: unknown, path: string, code: ErrorCode): ZkraftError {
  if (error instanceof ZkraftError) return error;
  const systemCode = systemCodeOf(error);
  const reason = messageOf(error);
  if (DISK_FULL_CODES.has(systemCode)) {
    return new ZkraftError('disk_full', `not enough disk space for ${path} (${reason})`, {
      cause: error,
      remedy: 'free some space or choose another location',
    });
  }
  return new ZkraftError(code, `${path}: ${reason}`, { cause: error });
}
