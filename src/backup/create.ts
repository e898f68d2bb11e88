/**
 * Creates a backup of the database with its circuit files in S3, a coordinator's Raft directory, or both.
 *
 * The Raft directory is locked first, so the backup fails early if a running coordinator is using that directory. The
 * database is dumped next, and then the Raft directory and the S3 objects are copied. The manifest is written last, so a
 * backup that a crash left incomplete has no manifest and cannot be restored. After an error or cancellation, the partial output is
 * removed.
 */
import { readdir, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import {
  diskFailure,
  formatBytes,
  GIT_IGNORE,
  hideFromGit,
  makeDirectory,
  makePrivateDirectory,
  VERSION,
  ZkraftError,
} from '../common/index.ts';
import {
  type DirectoryReport,
  inspectDirectory,
  type LockedDirectory,
  lockDirectory,
  syncDir,
  writeFileDurably,
} from '../raft/index.ts';
import type { DatabaseOptions, S3Options } from '../store/index.ts';
import { type Dump, dumpDatabase } from './database.ts';
import {
  type DatabasePart,
  DUMP_FILE,
  encodeManifest,
  FILES_DIRECTORY,
  FORMAT,
  listFiles,
  MANIFEST_FILE,
  type Manifest,
  RAFT_DIRECTORY,
  type RaftPart,
  readManifest,
  syncAndDigest,
} from './manifest.ts';
import { requireBucket, type S3File, saveS3Files } from './s3-objects.ts';

export interface BackupOptions {
  /** Destination directory. If the directory exists, it must be empty. */
  readonly to: string;
  /** Database to dump, or undefined to omit the database. */
  readonly database: DatabaseOptions | undefined;
  /** The network's bucket. It is required if the database refers to circuit files in S3, unless `withoutFiles` is set. */
  readonly s3?: S3Options | undefined;
  readonly withoutFiles?: boolean;
  /** Raft directory to copy, or undefined to omit the Raft data. */
  readonly raftDir: string | undefined;
  /** Directory that contains pg_dump and pg_restore. By default, the usual locations are searched. */
  readonly binDir?: string | undefined;
  readonly env: NodeJS.ProcessEnv;
  readonly signal?: AbortSignal;
  readonly onProgress?: (fraction: number, stage: string) => void;
}

export interface Backup {
  readonly dir: string;
  readonly manifest: Manifest;
  readonly bytes: number;
}

/**
 * Creates a backup. Rejects with `file_exists`, `file_invalid`, `already_running`, `log_corrupt`, `foreign_cluster`
 * (the database and the Raft directory belong to different clusters), `postgres_missing`, `backup_failed`, `disk_full`,
 * `cancelled`, `schema_outdated`, `database_unavailable`, `config_invalid` or `storage_unavailable`.
 */
export async function createBackup(options: BackupOptions): Promise<Backup> {
  const dir = resolve(options.to);
  const isNew = await prepare(dir);
  try {
    for (const name of [DUMP_FILE, RAFT_DIRECTORY, FILES_DIRECTORY]) await hideFromGit(join(dir, name));
    const manifest = await writeBackup(dir, options);
    return { dir, manifest, bytes: manifest.files.reduce((sum, { bytes }) => sum + bytes, 0) };
  } catch (error) {
    // The destination was empty or did not exist, so it is safe to remove everything in it.
    for (const name of isNew ? [] : await readdir(dir)) {
      if (name !== GIT_IGNORE) await rm(join(dir, name), { recursive: true, force: true });
    }
    if (isNew) await rm(dir, { recursive: true, force: true });
    throw diskFailure(error, dir, 'backup_failed');
  }
}

/** Ensures that `dir` is an empty directory. Returns true if it had to be created. */
async function prepare(dir: string): Promise<boolean> {
  const names = await readdir(dir).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return undefined;
    throw new ZkraftError('file_invalid', `--to ${dir} is not a readable directory: ${error.message}`, {
      field: 'to',
      cause: error,
    });
  });
  if (names === undefined) {
    await makePrivateDirectory(dir).catch((error: unknown) => {
      throw diskFailure(error, dir, 'file_invalid');
    });
    return true;
  }
  // `rm -r DIR/*` leaves the .gitignore of an earlier backup.
  if (names.every((name) => name === GIT_IGNORE)) return false;
  const hasBackup = await readManifest(dir).then(
    () => true,
    () => false,
  );
  const remedy = hasBackup ? 'it already contains a backup; choose a new directory' : 'choose a new or empty directory';
  throw new ZkraftError('file_exists', `--to ${dir} is not empty: ${remedy}`, { field: 'to' });
}

async function writeBackup(dir: string, options: BackupOptions): Promise<Manifest> {
  const { database, raftDir, signal } = options;
  const startedAt = new Date();
  const locked = raftDir === undefined ? undefined : await lockRaftSource(raftDir);
  let dump: Dump | undefined;
  try {
    if (database !== undefined) dump = await dumpInto(dir, database, options);
    if (locked !== undefined) {
      checkSameCluster(dump, locked.report);
      await copyInto(dir, locked, options);
    }
  } finally {
    await locked?.release();
  }
  const copies = options.withoutFiles ? [] : (dump?.s3Files ?? []);
  if (copies.length > 0) await downloadInto(dir, copies, options);
  options.onProgress?.(0.9, 'computing checksums');
  const files = copies.map(({ file }) => file);
  for (const path of await listFiles(dir)) {
    const needsDigest = path !== GIT_IGNORE && !path.startsWith(`${FILES_DIRECTORY}/`);
    if (needsDigest) files.push(await syncAndDigest(dir, path, { signal }));
  }
  const manifest: Manifest = {
    format: FORMAT,
    zkraft_version: VERSION,
    started_at: startedAt.toISOString(),
    finished_at: new Date().toISOString(),
    database: dump === undefined ? null : databasePart(dump, copies),
    raft: locked === undefined ? null : raftPart(locked.report),
    files,
  };
  await syncDir(dir);
  signal?.throwIfAborted();
  await writeFileDurably(join(dir, MANIFEST_FILE), encodeManifest(manifest));
  return manifest;
}

async function lockRaftSource(raftDir: string): Promise<LockedDirectory> {
  try {
    return await lockDirectory(raftDir);
  } catch (error) {
    if (ZkraftError.from(error).code !== 'already_running') throw error;
    throw new ZkraftError('already_running', `a running coordinator is using ${raftDir}`, {
      field: 'raft-dir',
      cause: error,
      remedy: 'stop the coordinator during the backup, or back up only the database with --only database',
    });
  }
}

async function dumpInto(dir: string, database: DatabaseOptions, options: BackupOptions): Promise<Dump> {
  const { env, binDir, signal, onProgress } = options;
  onProgress?.(0, 'dumping the database');
  return await dumpDatabase({
    database,
    file: join(dir, DUMP_FILE),
    env,
    binDir,
    signal,
    onS3Files: (files) => {
      if (files.length > 0 && !options.withoutFiles) requireBucket(options.s3);
    },
    onProgress: (written, totalBytes) =>
      onProgress?.(
        0.4 * Math.min(1, written / Math.max(1, totalBytes)),
        `dumping the database: ${formatBytes(written)}`,
      ),
  });
}

async function copyInto(dir: string, locked: LockedDirectory, { signal, onProgress }: BackupOptions): Promise<void> {
  const copy = join(dir, RAFT_DIRECTORY);
  await makeDirectory(copy, 0o700);
  await locked.copyTo(copy, {
    signal,
    onProgress: (copied) =>
      onProgress?.(
        0.4 + 0.1 * Math.min(1, copied / Math.max(1, locked.bytes)),
        `copying the Raft directory: ${formatBytes(copied)}`,
      ),
  });
  onProgress?.(0.5, 'verifying the copy of the Raft directory');
  // Validate the copy by reading its log entries and snapshots.
  const found = await inspectDirectory(copy);
  if (JSON.stringify(found) !== JSON.stringify(locked.report)) {
    throw new ZkraftError('backup_failed', `the copy of the Raft directory in ${copy} differs from the original`, {
      remedy: 'check the destination disk',
    });
  }
  for (const name of ['LOCK', 'LOG', 'LOG.old']) await rm(join(copy, 'log', name), { force: true });
  for (const subdirectory of ['log', 'snapshots', '.']) await syncDir(join(copy, subdirectory));
}

function downloadInto(dir: string, files: readonly S3File[], { s3, signal, onProgress }: BackupOptions): Promise<void> {
  return saveS3Files(dir, files, {
    s3: requireBucket(s3),
    signal,
    onProgress: (done, total) =>
      onProgress?.(
        0.5 + 0.4 * Math.min(1, done / total),
        `copying the circuit files from S3: ${formatBytes(done)} of ${formatBytes(total)}`,
      ),
  });
}

function checkSameCluster(dump: Dump | undefined, { identity, predecessors: succeeds }: DirectoryReport): void {
  const databaseClusterId = dump?.cluster?.clusterId;
  if (
    databaseClusterId === undefined ||
    databaseClusterId === identity.clusterId ||
    succeeds.includes(databaseClusterId)
  )
    return;
  throw new ZkraftError(
    'foreign_cluster',
    `the database belongs to cluster ${databaseClusterId}, but the Raft directory belongs to cluster ${identity.clusterId}`,
    {
      field: 'raft-dir',
      remedy: 'check DATABASE_URL and --raft-dir, or create separate backups with --only database and --only raft',
    },
  );
}

const databasePart = (dump: Dump, copies: readonly S3File[]): DatabasePart => ({
  name: dump.name,
  server_version: dump.serverVersion,
  pg_dump_version: dump.pgDumpVersion,
  schema_version: dump.schemaVersion,
  cluster_id: dump.cluster?.clusterId ?? null,
  generation: dump.cluster?.generation ?? null,
  applied_index: dump.cluster?.cursor ?? null,
  tasks: dump.tasks,
  master_key_ids: dump.masterKeyIds,
  s3_keys: dump.s3Files.map(({ key }) => key),
  ...(copies.length > 0 && { s3_copies: Object.fromEntries(copies.map(({ key, file }) => [key, file.path])) }),
});

const raftPart = ({
  identity,
  hardState,
  generation,
  predecessors: succeeds,
  lastIndex,
  snapshots,
  peers,
}: DirectoryReport): RaftPart => ({
  node: identity.nodeName,
  incarnation: identity.nodeId,
  cluster_id: identity.clusterId,
  generation,
  succeeds,
  term: hardState.term,
  commit_index: hardState.commit,
  last_index: lastIndex,
  snapshot_index: Math.max(0, ...snapshots.map(({ index }) => index)),
  members: peers.map(({ name, nodeId }) => name || String(nodeId)),
});
