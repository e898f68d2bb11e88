/**
 * The backup manifest, `manifest.json`, which describes the contents of a backup and lists the digest of each file.
 *
 * The manifest also contains its own digest, so that a corrupt manifest is not reported as a corrupt data file.
 */

import { type FileHandle, open, readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { digestChunks, fileChunks, formatBytes, sha256Hex, ZkraftError } from '../common/index.ts';

export const MANIFEST_FILE = 'manifest.json';
export const DUMP_FILE = 'database.dump';
export const RAFT_DIRECTORY = 'raft';
/** Holds the copies of S3 objects, named by their digests. */
export const FILES_DIRECTORY = 'files';
/** The only backup format that this release supports. */
export const FORMAT = 2;

export interface BackupFile {
  /** Path relative to the backup directory, with `/` separators. */
  readonly path: string;
  readonly bytes: number;
  /** Hex-encoded digest of the file's contents. */
  readonly sha256: string;
}

export interface DatabasePart {
  readonly name: string;
  /** PostgreSQL version, for example `18.4`. */
  readonly server_version: string;
  readonly pg_dump_version: string;
  /** Version of the latest applied migration. */
  readonly schema_version: number;
  /** ID of the cluster that owns the database, or null if no leader has claimed the database yet. */
  readonly cluster_id: string | null;
  readonly generation: number | null;
  /** Index of the last Raft log entry whose changes have been written to the database. */
  readonly applied_index: number | null;
  /** Task counts by status. */
  readonly tasks: Readonly<Record<string, number>>;
  /** IDs of the master keys that are required to read the trees and task inputs in the dump. */
  readonly master_key_ids: readonly string[];
  /** Keys of the S3 objects that hold circuit files. */
  readonly s3_keys: readonly string[];
  /** The path of each of those objects in the backup, by key. Absent if the backup does not contain them. */
  readonly s3_copies?: Readonly<Record<string, string>>;
}

export interface RaftPart {
  readonly node: string;
  readonly incarnation: number;
  readonly cluster_id: string;
  readonly generation: number;
  /** IDs of the clusters from which this cluster was recovered. */
  readonly succeeds: readonly string[];
  readonly term: number;
  /** Commit index stored on disk. In a single-node cluster, log entries after this index are also committed. */
  readonly commit_index: number;
  readonly last_index: number;
  readonly snapshot_index: number;
  /** Names of all cluster members, including this node. */
  readonly members: readonly string[];
}

export interface Manifest {
  readonly format: number;
  readonly zkraft_version: string;
  /** Time at which the backup started, as an RFC 3339 timestamp in UTC. */
  readonly started_at: string;
  readonly finished_at: string;
  readonly database: DatabasePart | null;
  readonly raft: RaftPart | null;
  readonly files: readonly BackupFile[];
}

const digestOf = (manifest: Manifest): string => sha256Hex(JSON.stringify(manifest));

export const encodeManifest = (manifest: Manifest): Uint8Array =>
  Buffer.from(`${JSON.stringify({ ...manifest, sha256: digestOf(manifest) }, null, 2)}\n`);

/**
 * Parses the manifest of the backup in `dir`. Throws `backup_invalid` if the manifest is corrupt or has an unsupported
 * format.
 */
export function decodeManifest(bytes: Uint8Array, dir: string): Manifest {
  const invalid = (reason: string, remedy = 'use another backup'): ZkraftError =>
    new ZkraftError('backup_invalid', `${dir}/${MANIFEST_FILE} ${reason}`, { field: 'from', remedy });
  let parsed: Manifest & { readonly sha256?: unknown };
  try {
    parsed = JSON.parse(Buffer.from(bytes).toString('utf8'));
  } catch {
    throw invalid('is not valid JSON');
  }
  if (typeof parsed !== 'object' || parsed === null) throw invalid('is not a JSON object');
  const { sha256, ...manifest } = parsed;
  if (manifest.format !== FORMAT && Number.isSafeInteger(manifest.format)) {
    throw invalid(
      `has format ${manifest.format}, but this release supports only format ${FORMAT}`,
      'restore the backup with the zkraft build that created it',
    );
  }
  if (sha256 !== digestOf(manifest)) throw invalid('does not match its checksum');
  const { files } = manifest;
  if (!Array.isArray(files) || !files.every(isValidFileEntry)) throw invalid('has an invalid file list');
  return manifest;
}

/** Checks that a file entry is well-formed and that its path cannot escape the backup directory. */
function isValidFileEntry({ path, bytes, sha256 }: BackupFile): boolean {
  return (
    typeof path === 'string' &&
    path.split('/').every((part) => /^[A-Za-z0-9_][A-Za-z0-9._-]*$/.test(part)) &&
    Number.isSafeInteger(bytes) &&
    /^[0-9a-f]{64}$/.test(sha256)
  );
}

export interface DigestOptions {
  readonly signal?: AbortSignal | undefined;
  readonly onBytes?: (bytes: number) => void;
}

/** Syncs a file to disk and returns its manifest entry. */
export async function syncAndDigest(dir: string, path: string, options: DigestOptions = {}): Promise<BackupFile> {
  const file = await open(join(dir, path), 'r+');
  try {
    await file.sync();
    return { path, ...(await digest(file, options)) };
  } finally {
    await file.close();
  }
}

/** Lists all files under `dir` as sorted relative paths with `/` separators. */
export async function listFiles(dir: string, subdirectory = ''): Promise<string[]> {
  const paths: string[] = [];
  for (const entry of await readdir(join(dir, subdirectory), { withFileTypes: true })) {
    const path = subdirectory === '' ? entry.name : `${subdirectory}/${entry.name}`;
    if (entry.isDirectory()) paths.push(...(await listFiles(dir, path)));
    else paths.push(path);
  }
  return paths.sort();
}

/** Enough for a million files. */
const MANIFEST_BYTES_MAX = 256 * 1024 * 1024;

/**
 * Reads the manifest without checking the files it lists. Rejects with `backup_invalid` if the manifest is missing or
 * invalid.
 */
export async function readManifest(dir: string): Promise<Manifest> {
  let bytes: Uint8Array;
  try {
    const path = join(dir, MANIFEST_FILE);
    if ((await stat(path)).size > MANIFEST_BYTES_MAX) {
      const message = `${path} is larger than the limit of ${formatBytes(MANIFEST_BYTES_MAX)}`;
      const remedy = 'specify a directory created by zkraft admin backup';
      throw new ZkraftError('backup_invalid', message, { field: 'from', remedy });
    }
    bytes = await readFile(path);
  } catch (cause) {
    if (cause instanceof ZkraftError) throw cause;
    const names = await readdir(dir).catch(() => undefined);
    const reason =
      names === undefined
        ? 'cannot be read; specify a directory created by zkraft admin backup'
        : names.length === 0
          ? 'is empty; specify a directory created by zkraft admin backup'
          : `has no readable ${MANIFEST_FILE}, so it is probably not a backup or the backup was interrupted; use another backup`;
    throw new ZkraftError('backup_invalid', `${dir} ${reason}`, { field: 'from', cause });
  }
  return decodeManifest(bytes, dir);
}

/** Checks each file's size and digest. Rejects with `backup_invalid` at the first unreadable or modified file. */
export async function verifyFiles(
  dir: string,
  files: readonly BackupFile[],
  options: DigestOptions = {},
): Promise<void> {
  for (const { path, bytes, sha256 } of files) {
    const failure = (reason: string, cause?: unknown): ZkraftError =>
      new ZkraftError('backup_invalid', `${join(dir, path)} ${reason}. Nothing was restored`, {
        field: 'from',
        cause,
        remedy: 'use another backup',
      });
    let found: { readonly sha256: string };
    try {
      const file = await open(join(dir, path), 'r');
      try {
        const { size } = await file.stat();
        if (size !== bytes) throw failure(`has ${size} bytes, but the manifest specifies ${bytes}`);
        found = await digest(file, options);
      } finally {
        await file.close();
      }
    } catch (error) {
      if (error instanceof ZkraftError) throw error;
      throw failure(`cannot be read: ${(error as Error).message}`, error);
    }
    if (found.sha256 !== sha256) throw failure('does not match the SHA-256 digest in the manifest');
  }
}

const digest = (file: FileHandle, { signal, onBytes }: DigestOptions) =>
  digestChunks(fileChunks(file), (chunk) => {
    signal?.throwIfAborted();
    onBytes?.(chunk.length);
  });
