/** Verifies, splits, collects and saves streams of blob content. */
import { createHash } from 'node:crypto';
import { constants, type FileHandle, open } from 'node:fs/promises';
import { systemCodeOf, ZkraftError } from '../../common/core/index.ts';
import { diskFailure, fileChunks } from '../../common/node/index.ts';
import { type BlobStore, type ByteChunks, CHUNK_BYTES, type ManifestFile } from './types.ts';

const MEMORY_BYTES_MAX = 2 ** 31 - 1;

/**
 * Yields `chunks`, but never more than `file.bytes` bytes. Throws `artifact_corrupt` if the size or digest is wrong, so
 * the content can be trusted only after the iteration has ended.
 */
export async function* verifyChunks(file: ManifestFile, chunks: ByteChunks): AsyncGenerator<Uint8Array> {
  const hash = createHash('sha256');
  let bytes = 0;
  for await (const chunk of chunks) {
    bytes += chunk.length;
    if (bytes > file.bytes) break;
    hash.update(chunk);
    yield chunk;
  }
  if (bytes !== file.bytes || hash.digest('hex') !== file.digest) {
    throw new ZkraftError('artifact_corrupt', `the content of blob ${file.digest} does not match its size or digest`);
  }
}

/** Checks a stored blob without holding it in memory. Rejects with `artifact_corrupt` or `artifact_not_found`. */
export async function verifyBlob(blobs: Pick<BlobStore, 'read'>, file: ManifestFile): Promise<void> {
  for await (const _ of verifyChunks(file, blobs.read(file.digest)));
}

/** Yields the same bytes in chunks of exactly `CHUNK_BYTES`, except for the last chunk. */
export async function* uniformChunks(chunks: ByteChunks): AsyncGenerator<Uint8Array> {
  let buffer = new Uint8Array(CHUNK_BYTES);
  let filled = 0;
  for await (const chunk of chunks) {
    for (let at = 0; at < chunk.length; ) {
      const slice = chunk.subarray(at, at + CHUNK_BYTES - filled);
      buffer.set(slice, filled);
      at += slice.length;
      filled += slice.length;
      if (filled < CHUNK_BYTES) continue;
      yield buffer;
      buffer = new Uint8Array(CHUNK_BYTES);
      filled = 0;
    }
  }
  if (filled > 0) yield buffer.subarray(0, filled);
}

/**
 * Reads a blob into memory. Rejects with `artifact_corrupt` if the size or digest is wrong, and with
 * `artifact_too_large` if the blob has 2 GiB or more.
 */
export async function collectChunks(file: ManifestFile, chunks: ByteChunks): Promise<Uint8Array> {
  if (file.bytes > MEMORY_BYTES_MAX) {
    const message = `blob ${file.digest} has ${file.bytes} bytes; at most ${MEMORY_BYTES_MAX} can be read into memory`;
    throw new ZkraftError('artifact_too_large', message);
  }
  const content = new Uint8Array(file.bytes);
  let at = 0;
  for await (const chunk of verifyChunks(file, chunks)) {
    content.set(chunk, at);
    at += chunk.length;
  }
  return content;
}

/** Opens a file for `completeFile`, and creates it if necessary. */
export const openPartialFile = (path: string): Promise<FileHandle> =>
  open(path, constants.O_RDWR | constants.O_CREAT, 0o600);

/**
 * Adds the rest of `file` to the bytes that `handle` already has, and verifies all of it. Each write names its
 * position, so two processes that complete one file only repeat the same bytes.
 */
export async function completeFile(
  handle: FileHandle,
  file: ManifestFile,
  rest: (offset: number) => ByteChunks,
  signal?: AbortSignal,
): Promise<void> {
  let offset = 0;
  let isStored = true;
  const chunks = async function* () {
    if ((await handle.stat()).size > 0) yield* fileChunks(handle);
    isStored = false;
    if (offset < file.bytes) yield* rest(offset);
  };
  for await (const chunk of verifyChunks(file, chunks())) {
    signal?.throwIfAborted();
    for (let at = 0; !isStored && at < chunk.length; )
      at += (await handle.write(chunk, at, chunk.length - at, offset + at)).bytesWritten;
    offset += chunk.length;
  }
}

/**
 * Streams a blob to a local file and verifies the content. If the file exists, it is taken as an unfinished copy, and
 * only the rest is read. On failure, keeps the file and rejects with `artifact_corrupt`, `disk_full`,
 * `storage_unavailable`, an error of `blobs.read`, or `signal.reason`.
 */
export async function saveBlob(
  blobs: Pick<BlobStore, 'read'>,
  file: ManifestFile,
  path: string,
  signal?: AbortSignal,
): Promise<void> {
  try {
    const handle = await openPartialFile(path);
    const complete = () => completeFile(handle, file, (offset) => blobs.read(file.digest, offset), signal);
    try {
      const isResumed = (await handle.stat()).size > 0;
      await complete().catch(async (thrown) => {
        // A crash may have damaged the unfinished copy, so only a new copy can show that the blob is corrupt.
        if (!isResumed || systemCodeOf(thrown) !== 'artifact_corrupt') throw thrown;
        await handle.truncate();
        await complete();
      });
    } finally {
      await handle.close();
    }
  } catch (thrown) {
    signal?.throwIfAborted();
    throw diskFailure(thrown, path, 'storage_unavailable');
  }
}
