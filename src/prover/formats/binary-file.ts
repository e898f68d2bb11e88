/** Random access to a file that is either in memory or on disk, from any thread. */
import { invariant, ZkraftError } from '../../common/core/index.ts';
import type { BinaryFile, DiskFile, FileSource } from '../types.ts';

export type { BinaryFile, DiskFile, FileSource };

/** Maximum size in bytes of a file or section that is read into one array. */
const ARRAY_BYTES_MAX = 2 ** 31 - 1;

export const isOnDisk = (file: BinaryFile): file is DiskFile => !ArrayBuffer.isView(file);

const PATH_CHARS_MAX = 4096;

/** Returns whether a path seems to be the contents of a file, which may be private, so that no error may quote it. */
export const looksLikeContents = (path: string): boolean =>
  /^\s*[[{]\s*"|[\0\n]/.test(path) || path.length > PATH_CHARS_MAX;

/** Copies bytes to shared memory, which all threads can read. */
export function sharedCopy(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(new SharedArrayBuffer(bytes.length));
  copy.set(bytes);
  return copy;
}

/** Returns the `version` of a file on disk, or an empty string for a file in memory. */
export const fileVersionOf = (file: BinaryFile): string => (isOnDisk(file) ? file.version : '');

type DiskReader = (file: DiskFile, offset: number, target: Uint8Array) => void;

let readFromDisk: DiskReader = () => invariant(false, 'a thread that reads from disk must import node/disk-files.ts');

/** Sets how this thread reads a `DiskFile`. A file is posted between threads, so it cannot carry the function itself. */
export function setDiskReader(reader: DiskReader): void {
  readFromDisk = reader;
}

/**
 * Fills `target` with the bytes of `file` that start at `offset`. The range must be within the file. Throws
 * `file_not_found` or `file_invalid` if a file on disk was removed or modified after it was opened.
 */
export function readInto(file: BinaryFile, offset: number, target: Uint8Array): void {
  if (isOnDisk(file)) readFromDisk(file, offset, target);
  else target.set(file.subarray(offset, offset + target.length));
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
