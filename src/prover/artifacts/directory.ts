/**
 * An artifact store in a directory. Blobs are stored at `blobs/<first two hex digits>/<digest>`. The file
 * `circuits/<id>` pins a circuit ID by storing the digest of the manifest that the ID permanently refers to.
 *
 * Writes are atomic and durable (temporary file, fsync, rename). A pin file is created under a lock,
 * so only the first of several concurrent processes sets the pin. Files have mode 0600 and directories
 * 0700, because a proving key may be confidential. An unfinished download is `<digest>.partial`, beside its blob.
 */
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { type FileHandle, mkdir, open, readdir, readFile, rename, rm, stat, unlink, writeFile } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { messageOf, systemCodeOf, ZkraftError } from '../../common/core/index.ts';
import {
  DIGEST_HEX,
  diskFailure,
  exclusively,
  freeDiskBytes,
  lockDir,
  slicedSha256Hex,
  syncDirectory,
} from '../../common/node/index.ts';
import { CacheSpaceError } from './cache-space.ts';
import { CIRCUIT_ID, checkCircuitId, parseManifest } from './manifest.ts';
import { collectChunks, completeFile, openPartialFile, verifyChunks } from './streams.ts';
import {
  type BlobStore,
  type ByteChunks,
  CHUNK_BYTES,
  type CircuitRegistry,
  type LocalArtifactStore,
  type LocalBlobStore,
  type ManifestFile,
  type PinnedCircuit,
} from './types.ts';

/** Age at which a temporary file is considered abandoned. */
const ABANDONED_AFTER_MS = 3_600_000;
const PARTIAL = '.partial';

/** Opens the store and creates missing directories. Rejects with `file_not_found` if `dir` is unusable. */
export async function openDirectoryArtifacts(dir: string): Promise<LocalArtifactStore> {
  const root = resolve(dir);
  try {
    for (const directory of ['blobs', 'circuits', 'tmp'])
      await mkdir(join(root, directory), { recursive: true, mode: 0o700 });
    await removeAbandonedFiles(join(root, 'tmp'));
  } catch (cause) {
    throw new ZkraftError('file_not_found', `the artifact directory ${root} cannot be used: ${messageOf(cause)}`, {
      field: 'data.dir',
      cause,
    });
  }
  return readDirectoryArtifacts(root);
}

/** Opens the store for reading, without creating or deleting anything. A missing directory has no circuits. */
export function readDirectoryArtifacts(dir: string): LocalArtifactStore {
  const root = resolve(dir);
  const blobs = new DirectoryBlobs(root);
  return { blobs, circuits: new DirectoryCircuits(root, blobs) };
}

const hasCode = (error: unknown, code: string): boolean => systemCodeOf(error) === code;

/** Writes and syncs a new temporary file, and returns its path. */
async function writeTemporary(root: string, content: Uint8Array | ByteChunks): Promise<string> {
  const path = join(root, 'tmp', randomUUID());
  const handle = await open(path, 'wx', 0o600);
  try {
    await writeFile(handle, content);
    await handle.sync();
  } catch (error) {
    // Remove the partial file so that it does not occupy space on a full disk.
    await unlink(path).catch(() => {});
    throw error;
  } finally {
    await handle.close();
  }
  return path;
}

/** Completes and syncs the file at `path`, if its disk has the space. */
async function completePartial(path: string, file: ManifestFile, rest: (offset: number) => ByteChunks): Promise<void> {
  const handle = await openPartialFile(path);
  try {
    const availableBytes = (await handle.stat()).size + (await freeDiskBytes(dirname(path)));
    if (availableBytes < file.bytes) throw new CacheSpaceError('disk_full', file.bytes, availableBytes);
    await completeFile(handle, file, rest);
    await handle.sync();
  } finally {
    await handle.close();
  }
}

/** Deletes temporary files left by killed processes. Recent files may still be in use and are skipped. */
async function removeAbandonedFiles(directory: string): Promise<void> {
  for (const name of await readdir(directory)) {
    const path = join(directory, name);
    const found = await stat(path).catch(() => undefined);
    if (found && Date.now() - found.mtimeMs > ABANDONED_AFTER_MS) await unlink(path).catch(() => {});
  }
}

class DirectoryBlobs implements LocalBlobStore {
  readonly #root: string;

  constructor(root: string) {
    this.#root = root;
  }

  pathOf(digest: string): string {
    if (!DIGEST_HEX.test(digest)) {
      throw new ZkraftError('artifact_not_found', 'a digest must be 64 lower-case hex digits', { field: 'digest' });
    }
    return join(this.#root, 'blobs', digest.slice(0, 2), digest);
  }

  async put(bytes: Uint8Array): Promise<string> {
    const digest = await slicedSha256Hex(bytes);
    // Verify any existing file, so that storing a blob again repairs a corrupt copy.
    const isIntact = await this.get(digest).then(
      () => true,
      () => false,
    );
    if (!isIntact) await this.#store(digest, bytes, { replace: true });
    return digest;
  }

  write(file: ManifestFile, chunks: ByteChunks): Promise<void> {
    // Keep a copy that another process has stored in the meantime, because a prover may be reading that file.
    return this.#store(file.digest, verifyChunks(file, chunks), { replace: false });
  }

  async resume(file: ManifestFile, rest: (offset: number) => ByteChunks): Promise<void> {
    const path = this.pathOf(file.digest);
    const dir = dirname(path);
    const partial = path + PARTIAL;
    await mkdir(dir, { recursive: true, mode: 0o700 });
    const lockOptions = { file: `${file.digest}.lock`, field: 'data.dir', code: 'storage_unavailable' } as const;
    const lock = await lockDir(dir, lockOptions).catch(() => undefined);
    try {
      // Another worker that shares the directory may be writing the partial blob.
      if (lock === undefined) return await this.write(file, rest(0));
      await completePartial(partial, file, rest);
      await ((await this.has(file.digest)) ? rm(partial, { force: true }) : rename(partial, path));
      await syncDirectory(dir);
    } catch (error) {
      const isFull = !(error instanceof ZkraftError) && diskFailure(error, path, 'internal').code === 'disk_full';
      const written = await stat(partial).catch(() => undefined);
      if (lock && (isFull || hasCode(error, 'artifact_corrupt'))) await rm(partial, { force: true });
      if (!isFull) throw error;
      // The free space does not reflect a quota, but the size that the file has reached does.
      throw new CacheSpaceError('disk_full', file.bytes, written?.size ?? (await freeDiskBytes(dir)));
    } finally {
      lock?.release();
    }
  }

  async #store(digest: string, content: Uint8Array | ByteChunks, { replace }: { replace: boolean }): Promise<void> {
    const path = this.pathOf(digest);
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    await removeAbandonedFiles(join(this.#root, 'tmp'));
    const temporary = await writeTemporary(this.#root, content);
    if (!replace && (await this.has(digest))) return await unlink(temporary);
    await rename(temporary, path);
    await syncDirectory(dirname(path));
  }

  async list(): ReturnType<LocalBlobStore['list']> {
    const blobs = [];
    const names = await readdir(join(this.#root, 'blobs'), { recursive: true });
    for (const name of names) {
      const digest = basename(name, PARTIAL);
      const isPartial = name.endsWith(PARTIAL);
      if (!DIGEST_HEX.test(digest)) continue;
      const found = await stat(join(this.#root, 'blobs', name)).catch(() => undefined);
      if (found) blobs.push({ digest, bytes: found.size, writtenAtMs: found.mtimeMs, isPartial });
    }
    return blobs;
  }

  async remove(digest: string): Promise<void> {
    for (const suffix of ['', PARTIAL]) await rm(this.pathOf(digest) + suffix, { force: true });
  }

  async has(digest: string): Promise<boolean> {
    return await stat(this.pathOf(digest)).then(
      (found) => found.isFile(),
      () => false,
    );
  }

  async size(digest: string): Promise<number> {
    const handle = await this.#open(digest);
    try {
      return (await handle.stat()).size;
    } finally {
      await handle.close();
    }
  }

  async *read(digest: string, offset = 0): AsyncIterable<Uint8Array> {
    const handle = await this.#open(digest);
    try {
      for (let at = offset; ; ) {
        const chunk = new Uint8Array(CHUNK_BYTES);
        const { bytesRead } = await handle.read(chunk, 0, CHUNK_BYTES, at);
        if (bytesRead === 0) return;
        yield chunk.subarray(0, bytesRead);
        at += bytesRead;
      }
    } finally {
      await handle.close();
    }
  }

  async get(digest: string): Promise<Uint8Array> {
    try {
      return await collectChunks({ digest, bytes: await this.size(digest) }, this.read(digest));
    } catch (error) {
      if (!hasCode(error, 'artifact_corrupt')) throw error;
      const text = `the stored blob ${digest} is corrupt`;
      const remedy = `remove ${this.pathOf(digest)} and download or restore it again`;
      throw new ZkraftError('artifact_corrupt', text, { field: 'digest', remedy });
    }
  }

  async #open(digest: string): Promise<FileHandle> {
    const path = this.pathOf(digest);
    try {
      return await open(path, 'r');
    } catch (cause) {
      if (hasCode(cause, 'ENOENT')) {
        throw new ZkraftError('artifact_not_found', `no blob ${digest} is stored in ${this.#root}`, {
          field: 'digest',
        });
      }
      throw new ZkraftError('file_not_found', `${path} cannot be read: ${messageOf(cause)}`, { cause });
    }
  }
}

class DirectoryCircuits implements CircuitRegistry {
  readonly #root: string;
  readonly #blobs: BlobStore;

  constructor(root: string, blobs: BlobStore) {
    this.#root = root;
    this.#blobs = blobs;
  }

  async pin(circuitId: string, digest: string): Promise<PinnedCircuit> {
    checkCircuitId(circuitId);
    const manifest = parseManifest(await this.#blobs.get(digest));
    if (manifest.circuitId !== circuitId) {
      const text = `the manifest ${digest} belongs to circuit ${manifest.circuitId}, not ${circuitId}`;
      throw new ZkraftError('invalid_request', text, { field: 'circuitId' });
    }
    const path = join(this.#root, 'circuits', circuitId);
    const temporary = await writeTemporary(this.#root, new TextEncoder().encode(`${digest}\n`));
    try {
      await exclusively(path, 'data.dir', async () => {
        if (!existsSync(path)) await rename(temporary, path);
      });
      await syncDirectory(dirname(path));
    } catch (cause) {
      throw new ZkraftError('file_not_found', `${path} cannot be written: ${messageOf(cause)}`, { cause });
    } finally {
      await rm(temporary, { force: true });
    }
    const pinned = await this.find(circuitId);
    if (!pinned)
      throw new ZkraftError('artifact_corrupt', `the pin file ${path} was deleted immediately after it was created`);
    return pinned;
  }

  async find(circuitId: string): Promise<PinnedCircuit | undefined> {
    checkCircuitId(circuitId);
    const path = join(this.#root, 'circuits', circuitId);
    let digest: string;
    try {
      digest = (await readFile(path, 'utf8')).trim();
    } catch (cause) {
      if (hasCode(cause, 'ENOENT')) return undefined;
      throw new ZkraftError('file_not_found', `${path} cannot be read: ${messageOf(cause)}`, { cause });
    }
    if (!DIGEST_HEX.test(digest)) {
      throw new ZkraftError('artifact_corrupt', `${path} does not contain a digest`, {
        remedy: 'remove it and run zkraft setup again',
      });
    }
    const manifest = parseManifest(await this.#blobs.get(digest));
    if (manifest.circuitId !== circuitId) {
      throw new ZkraftError(
        'artifact_corrupt',
        `${path} pins the manifest of ${manifest.circuitId}, not of ${circuitId}; the pin file is invalid, so remove it`,
      );
    }
    return { circuitId, digest, manifest };
  }

  async list(): Promise<readonly PinnedCircuit[]> {
    const dir = join(this.#root, 'circuits');
    const entries = await readdir(dir).catch((cause: unknown) => {
      if (hasCode(cause, 'ENOENT')) return [];
      const message = `${dir} cannot be read: ${messageOf(cause)}`;
      throw new ZkraftError('file_not_found', message, { field: 'data.dir', cause });
    });
    const names = entries.filter((name) => CIRCUIT_ID.test(name)).sort();
    const found = await Promise.all(names.map((name) => this.find(name)));
    return found.filter((pinned) => pinned !== undefined);
  }
}
