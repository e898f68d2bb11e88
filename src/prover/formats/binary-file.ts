/** Random access to a file that is either in memory or on disk, from any thread. */
import { type BigIntStats, closeSync, fstatSync, openSync, readSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { isAnyArrayBuffer } from 'node:util/types';
import { ZkraftError } from '../../common/core/index.ts';
import type { BinaryFile, DiskFile, FileSource } from '../types.ts';

export type { BinaryFile, DiskFile, FileSource };

/** Maximum number of bytes per `read` system call. Node rejects lengths of 2 GiB or more. */
const READ_BYTES_MAX = 2 ** 30;
/** Maximum size in bytes of a file or section that is read into one array. */
const ARRAY_BYTES_MAX = 2 ** 31 - 1;

const PATH_CHARS_MAX = 4096;

export const isOnDisk = (file: BinaryFile): file is DiskFile => !ArrayBuffer.isView(file);

/** Copies bytes to shared memory, which all threads can read. */
export function sharedCopy(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(new SharedArrayBuffer(bytes.length));
  copy.set(bytes);
  return copy;
}

/** Returns the `version` of a file on disk, or an empty string for a file in memory. */
export const fileVersionOf = (file: BinaryFile): string => (isOnDisk(file) ? file.version : '');

/**
 * Resolves `source` without reading or copying its contents. `field` names the source in error messages. Throws
 * `file_not_found` or `file_invalid`.
 */
export function openFile(source: FileSource, field: string): BinaryFile {
  if (ArrayBuffer.isView(source)) return new Uint8Array(source.buffer, source.byteOffset, source.byteLength);
  if (isAnyArrayBuffer(source)) return new Uint8Array(source);
  const location: unknown = typeof source === 'string' ? source : source?.href;
  // Later errors quote the path, so reject a string that looks like the contents of a file, which may be private.
  if (typeof location !== 'string' || /^\s*[[{]\s*"|[\0\n]/.test(location) || location.length > PATH_CHARS_MAX) {
    const message = `${field} must be a path, a file: URL, an ArrayBuffer or a typed array`;
    throw new ZkraftError('file_invalid', message, { field });
  }
  const isFileUrl = location.startsWith('file:');
  if (!isFileUrl && (typeof source !== 'string' || /^https?:\/\//i.test(location))) {
    const message = `${field} is a URL with an unsupported scheme; download the file and pass its path or its contents`;
    throw new ZkraftError('file_invalid', message, { field });
  }
  return withFileErrors(location, field, () => {
    const path = isFileUrl ? fileURLToPath(location) : resolve(location);
    const stats = statSync(path, { bigint: true });
    if (!stats.isFile()) throw new ZkraftError('file_invalid', `${field} ${location} is not a regular file`, { field });
    return { path, length: Number(stats.size), version: versionOf(stats), field };
  });
}

/**
 * Fills `target` with the bytes of `file` that start at `offset`. The range must be within the file. Throws
 * `file_not_found` or `file_invalid` if a file on disk was removed or modified after it was opened.
 */
export function readInto(file: BinaryFile, offset: number, target: Uint8Array): void {
  if (!isOnDisk(file)) {
    target.set(file.subarray(offset, offset + target.length));
    return;
  }
  withFileErrors(file.path, file.field, () => {
    const descriptor = openSync(file.path, 'r');
    try {
      for (let done = 0; done < target.length; ) {
        const count = readSync(descriptor, target, done, Math.min(READ_BYTES_MAX, target.length - done), offset + done);
        if (count === 0) throw fileChanged(file.field);
        done += count;
      }
      if (versionOf(fstatSync(descriptor, { bigint: true })) !== file.version) throw fileChanged(file.field);
    } finally {
      closeSync(descriptor);
    }
  });
}

/** A contiguous part of a file. Both numbers are in bytes. */
export interface ByteRange {
  readonly offset: number;
  readonly length: number;
}

/** Returns a part of `file`, by default all of it. For a file in memory, the result is a view and not a copy. */
export function readRange(
  file: BinaryFile,
  { offset, length }: ByteRange = { offset: 0, length: file.length },
): Uint8Array {
  if (!isOnDisk(file)) return file.subarray(offset, offset + length);
  if (length > ARRAY_BYTES_MAX) {
    const message = `${file.field} ${file.path} is too large: this operation must read ${length} bytes into memory, and the limit is 2 GiB`;
    throw new ZkraftError('file_invalid', message, { field: file.field });
  }
  const bytes = new Uint8Array(length);
  readInto(file, offset, bytes);
  return bytes;
}

/** Yields a part of `file` in chunks of at most `chunkBytes` bytes. Each chunk overwrites the previous one. */
export function* readChunks(
  file: BinaryFile,
  { offset, length }: ByteRange,
  chunkBytes: number,
): Generator<Uint8Array> {
  const buffer = new Uint8Array(Math.min(length, chunkBytes));
  for (let done = 0; done < length; done += chunkBytes) {
    const chunk = buffer.subarray(0, Math.min(chunkBytes, length - done));
    readInto(file, offset + done, chunk);
    yield chunk;
  }
}

/** Creates the error for a file whose contents differ between two reads. */
export const fileChanged = (field: string): ZkraftError =>
  new ZkraftError('file_invalid', `the ${field} file changed while the prover was using it`, {
    field,
    remedy: 'load the file again',
  });

const versionOf = ({ dev, ino, size, mtimeNs, ctimeNs }: BigIntStats): string =>
  [dev, ino, size, mtimeNs, ctimeNs].join(':');

function withFileErrors<T>(path: string, field: string, access: () => T): T {
  try {
    return access();
  } catch (cause) {
    if (cause instanceof ZkraftError) throw cause;
    const message = `${field} ${path} cannot be read: ${(cause as Error).message}`;
    throw new ZkraftError('file_not_found', message, { field, cause });
  }
}
