/** Opens files on disk. Importing this module lets the formats read them on the importing thread. */
import { type BigIntStats, closeSync, fstatSync, openSync, readSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { isAnyArrayBuffer } from 'node:util/types';
import { ZkraftError } from '../../common/core/index.ts';
import {
  type BinaryFile,
  type DiskFile,
  type FileSource,
  fileChanged,
  looksLikeContents,
  setDiskReader,
} from '../formats/binary-file.ts';

/** Maximum number of bytes per `read` system call. Node rejects lengths of 2 GiB or more. */
const READ_BYTES_MAX = 2 ** 30;

setDiskReader(readFromDisk);

/**
 * Resolves `source` without reading or copying its contents. `field` names the source in error messages. Throws
 * `file_not_found` or `file_invalid`.
 */
export function openFile(source: FileSource, field: string): BinaryFile {
  if (ArrayBuffer.isView(source)) return new Uint8Array(source.buffer, source.byteOffset, source.byteLength);
  if (isAnyArrayBuffer(source)) return new Uint8Array(source);
  const location: unknown = typeof source === 'string' ? source : source?.href;
  if (typeof location !== 'string' || looksLikeContents(location)) {
    const message = `${field} must be a path, a file: URL, an ArrayBuffer or a typed array`;
    throw new ZkraftError('file_invalid', message, { field });
  }
  const isFileUrl = location.startsWith('file:');
  if (!isFileUrl && (typeof source !== 'string' || /^https?:\/\//i.test(location))) {
    const message = `${field} is a URL with an unsupported scheme`;
    const remedy = 'download the file and pass its path or its contents';
    throw new ZkraftError('file_invalid', message, { field, remedy });
  }
  return withFileErrors(location, field, () => {
    const path = isFileUrl ? fileURLToPath(location) : resolve(location);
    const stats = statSync(path, { bigint: true });
    if (!stats.isFile()) throw new ZkraftError('file_invalid', `${field} ${location} is not a regular file`, { field });
    return { path, length: Number(stats.size), version: versionOf(stats), field };
  });
}

function readFromDisk(file: DiskFile, offset: number, target: Uint8Array): void {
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
