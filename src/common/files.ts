/** File system helpers: directory creation and fsync, chunked reads and error conversion. */
import { type FileHandle, mkdir, open, stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import type { ErrorCode } from './error-table.ts';
import { systemCodeOf, ZkraftError } from './errors.ts';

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

/**
 * Fsyncs a directory so that its entries survive a power failure. Ignores errors, because some file systems cannot
 * fsync a directory.
 */
export async function syncDirectory(path: string): Promise<void> {
  const handle = await open(path, 'r').catch(() => undefined);
  await handle?.sync().catch(() => {});
  await handle?.close();
}

const CHUNK_BYTES = 1024 * 1024;

/**
 * Reads a file in chunks from byte offset `from`, leaving the handle open. The buffer is reused, so each chunk is valid
 * only until the next iteration.
 */
export async function* fileChunks(file: FileHandle, from = 0): AsyncGenerator<Uint8Array> {
  const buffer = Buffer.allocUnsafe(CHUNK_BYTES);
  for (let offset = from; ; ) {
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
  const reason = error instanceof Error ? error.message : String(error);
  if (DISK_FULL_CODES.has(systemCode)) {
    return new ZkraftError(
      'disk_full',
      `not enough disk space for ${path} (${reason}); free some space or choose another location`,
      {
        cause: error,
      },
    );
  }
  return new ZkraftError(code, `${path}: ${reason}`, { cause: error });
}
