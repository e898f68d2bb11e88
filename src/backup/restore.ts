/**
 * Restores a backup in six steps. Existing data is not modified until step 4.
 *
 * 1. Verify the digest of every file in the backup.
 * 2. Check the master keys, the backup's schema, the S3 objects, the target database and the target Raft directory.
 *    Find the removals from trees that the restore would undo, and require their confirmation.
 * 3. Copy the Raft data to a staging directory and validate the copy.
 * 4. Upload the missing S3 objects. Restore the database, with its later revocations of API keys, in a single transaction.
 * 5. Rename the staged Raft data into place.
 * 6. Migrate the database, if an earlier release made the backup.
 *
 * A member of a multi-node cluster can be restored only as a new cluster. The backup lacks the votes and log entries
 * that the member stored after the backup was created. If the member rejoined its old cluster, that cluster could lose
 * committed entries.
 */
import { existsSync } from 'node:fs';
import { copyFile, mkdir, readdir, rm, rmdir } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import {
  diskFailure,
  formatBytes,
  GIT_IGNORE,
  makePrivateDirectory,
  messageOf,
  shellFlag,
  shellPath,
  ZkraftError,
} from '../common/index.ts';
import {
  checkDirectoryFormat,
  inspectDirectory,
  lockDirectory,
  type RecoveryResult,
  recoverDirectory,
  swapDirectory,
} from '../raft/index.ts';
import {
  checkMasterKeys,
  type DatabaseOptions,
  masterKeyId,
  migrate,
  NO_CLUSTER,
  type S3Options,
  whyUnusable,
} from '../store/index.ts';
import type { DatabaseSummary, DumpSource } from './database.ts';
import { assignDatabase, auditRestore, inspectTarget, readDumpedMigrations, restoreDatabase } from './database.ts';
import { findLosses, type Losses } from './losses.ts';
import {
  type DatabasePart,
  DUMP_FILE,
  listFiles,
  type Manifest,
  RAFT_DIRECTORY,
  type RaftPart,
  readManifest,
  syncAndDigest,
  verifyFiles,
} from './manifest.ts';
import { findMissingS3Files, restoreS3Files, type S3File } from './s3-objects.ts';

export interface RestoreBackupOptions {
  readonly from: string;
  /** Component to restore, or undefined to restore everything in the backup. */
  readonly only: 'database' | 'raft' | undefined;
  /** The components that the backup must contain, because the user has named their destinations. */
  readonly expected?: { readonly database: boolean; readonly raft: boolean };
  readonly database: DatabaseOptions;
  /** Configured master keys, which must include every key that the backup requires. Omit to skip this check. */
  readonly encryptionKeys?: readonly Uint8Array[] | undefined;
  /** The bucket for the objects to which the backup refers. With `skipS3Check`, it is neither read nor written. */
  readonly s3?: S3Options | undefined;
  readonly skipS3Check?: boolean;
  /** Destination of the Raft data. */
  readonly raftDir: string | undefined;
  /**
   * Raft directory of a stopped coordinator whose cluster takes over the restored database, even if the backup is from
   * another cluster. It is ignored if the directory does not exist.
   */
  readonly assignTo?: string | undefined;
  /** Name of the target database, as confirmation that its contents may be replaced. */
  readonly replaceDatabase?: string | undefined;
  /** Says, for messages, how the user sets `replaceDatabase`. Default: with `--replace-database`. */
  readonly replaceOption?: (database: string) => string;
  /** Whether the restore may bring back removed members of trees and drop later entries. */
  readonly confirmsLosses?: boolean;
  /** Says, for messages, how the user sets `confirmsLosses`. Default: `--yes`. */
  readonly confirmOption?: string;
  /** Path of the target Raft directory, as confirmation that its contents may be moved aside. */
  readonly replaceRaftDir?: string | undefined;
  /** Number of entries in `coordinator.raft.peers`. Both 0 and 1 mean a single-node cluster. */
  readonly peersListed?: number;
  /**
   * Whether to restore the node as a new single-node cluster with a higher generation. If only the database is restored,
   * the first cluster that connects takes it over.
   */
  readonly forceNewCluster: boolean;
  /** Directory that contains pg_restore. By default, the directories from `binDirectories` are searched. */
  readonly binDir?: string | undefined;
  readonly env: NodeJS.ProcessEnv;
  readonly signal?: AbortSignal;
  readonly onProgress?: (fraction: number, stage: string) => void;
}

export interface RestoredBackup {
  readonly manifest: Manifest;
  /** Summary of the restored database, or undefined if the database was not restored. */
  readonly database: DatabaseSummary | undefined;
  /** The confirmed losses, one line for each tree or circuit version. */
  readonly undone: readonly string[];
  /** Number of objects that were put back into the bucket. */
  readonly uploadedFiles: number;
  /** The schema version to which the restored database was migrated, if the backup had an earlier one. */
  readonly migratedVersion: number | undefined;
  readonly raft:
    | {
        readonly dir: string;
        /** Directory to which the previous contents of the Raft directory were moved, if there were any. */
        readonly previousDataDir: string | undefined;
        /** Details of the new cluster, if `forceNewCluster` was set. */
        readonly recovered: RecoveryResult | undefined;
      }
    | undefined;
}

const STAGING = 'restore-new';
/** Directory entries that are ignored when checking whether the target directory is empty. */
const IGNORED_ENTRIES = new Set([STAGING, GIT_IGNORE, 'lost+found']);
const NO_LOSSES: Losses = { keepsRevocations: false, undone: [] };
const REJOIN_REMEDY =
  'If a majority of the cluster is available, remove this node and add it again with an empty directory. If all nodes are lost, retry with --force-new-cluster';

/**
 * Restores a backup. Rejects with `backup_invalid`, `usage`, `file_invalid`, `target_not_empty`, `already_running`,
 * `postgres_missing`, `schema_outdated`, `restore_failed`, `migration_failed`, `disk_full`, `cancelled`, `database_unavailable`,
 * `encryption_key_missing`, `encryption_key_wrong` or an error of `findMissingS3Files`.
 */
export async function restoreBackup(options: RestoreBackupOptions): Promise<RestoredBackup> {
  const { signal, onProgress } = options;
  const from = resolve(options.from);
  const manifest = await readManifest(from);
  const totalBytes = manifest.files.reduce((sum, { bytes }) => sum + bytes, 0);
  let read = 0;
  const onBytes = (bytes: number): void => {
    read += bytes;
    onProgress?.((0.3 * read) / Math.max(1, totalBytes), 'verifying the backup');
  };
  await verifyFiles(from, manifest.files, { signal, onBytes });
  const parts = selectParts(manifest, options);
  const isReplacing = parts.database !== undefined && (await checkDatabase(from, parts.database, options));
  const checksS3 = parts.database !== undefined && !options.skipS3Check;
  const missing = checksS3 ? await findMissingS3Files(manifest, options.s3, signal) : [];
  const { assignTo } = options;
  const owner = assignTo !== undefined && existsSync(assignTo) ? await inspectDirectory(assignTo) : undefined;
  const target = parts.raft && (await checkRaftDir(options));
  const losses = parts.database && isReplacing ? await checkLosses(from, parts.database, options) : NO_LOSSES;
  const recovered = target && (await stage(from, manifest, target, options));
  let database: DatabaseSummary | undefined;
  try {
    signal?.throwIfAborted();
    await uploadFiles(from, missing, options);
    if (parts.database) onProgress?.(0.7, 'restoring the database');
    database = parts.database && (await restoreAndVerifyDatabase(from, parts.database, losses, options));
    if (database) await auditRestore(options.database, manifest.started_at);
    const clusterId = owner?.identity.clusterId ?? (options.forceNewCluster && !target ? NO_CLUSTER : undefined);
    if (database && clusterId) await assignDatabase(options.database, clusterId);
  } catch (error) {
    if (target !== undefined) await unstage(target);
    throw error;
  }
  if (target) onProgress?.(0.95, 'installing the Raft directory');
  const previousDataDir = target && (await installRaftDir(target, database !== undefined));
  const migratedVersion = database && (await migrateRestored(options, database.schemaVersion));
  const raft = target && { dir: target.dir, previousDataDir, recovered };
  return { manifest, database, undone: losses.undone, uploadedFiles: missing.length, migratedVersion, raft };
}

async function uploadFiles(from: string, files: readonly S3File[], options: RestoreBackupOptions): Promise<void> {
  const { s3, signal, onProgress } = options;
  if (s3 === undefined) return;
  await restoreS3Files(from, files, {
    s3,
    signal,
    onProgress: (done, total) =>
      onProgress?.(
        0.4 + (0.3 * done) / total,
        `copying the circuit files to S3: ${formatBytes(done)} of ${formatBytes(total)}`,
      ),
  });
}

/** Returns the new schema version, if the database needed a migration. */
async function migrateRestored(
  { database, onProgress }: RestoreOptions,
  restoredVersion: number,
): Promise<number | undefined> {
  const reportStep = (_: number, step: string): void => onProgress?.(0.95, `migrating the database: ${step}`);
  const { current } = await migrate(database, 'up', { onProgress: reportStep }).catch((cause: unknown) => {
    throw new ZkraftError('migration_failed', `the backup was restored, but not migrated: ${messageOf(cause)}`, {
      cause,
      remedy: 'remove the cause, and run zkraft admin migrate up',
    });
  });
  return current === restoredVersion ? undefined : current;
}

/** Moves the staged Raft data into place. Returns the new location of the previous contents, if there were any. */
async function installRaftDir({ dir, hasData }: RaftTarget, isDatabaseDone: boolean): Promise<string | undefined> {
  const previousDataDir = hasData
    ? join(dir, `before-restore-${new Date().toISOString().replace(/[:.]/g, '-')}`)
    : undefined;
  try {
    // Check again, because a process supervisor may have started a coordinator since `checkRaftDir` ran.
    if (hasData) await checkNotRunning(dir);
    await swapDirectory(dir, join(dir, STAGING), previousDataDir);
  } catch (error) {
    const hint = isDatabaseDone ? '. The database was restored; retry with --only raft' : '';
    const reason = `cannot install the restored Raft directory: ${(error as Error).message}${hint}`;
    throw new ZkraftError('restore_failed', reason, { field: 'raft-dir', cause: error });
  }
  return previousDataDir;
}

interface Parts {
  readonly database: DatabasePart | undefined;
  readonly raft: RaftPart | undefined;
}

/**
 * Selects the components to restore. Throws `usage` if the backup lacks the requested component, or if the Raft
 * directory has no destination or cannot be restored safely.
 */
function selectParts(manifest: Manifest, options: RestoreBackupOptions): Parts {
  const { only, raftDir, forceNewCluster, peersListed = 0 } = options;
  const database = only === 'raft' ? undefined : (manifest.database ?? undefined);
  const raft = only === 'database' ? undefined : (manifest.raft ?? undefined);
  const failure = (reason: string, field: string, remedy?: string): ZkraftError =>
    new ZkraftError('usage', reason, { field, remedy });
  if (only === 'database' && database === undefined)
    throw failure('the backup does not contain a database', 'only', 'omit --only or use another backup');
  if (only === 'raft' && raft === undefined)
    throw failure('the backup does not contain a Raft directory', 'only', 'omit --only or use another backup');
  if (options.expected?.database && manifest.database === null)
    throw failure('the backup does not contain a database', 'from', 'use another backup, or omit --replace-database');
  if (options.expected?.raft && manifest.raft === null)
    throw failure('the backup does not contain a Raft directory', 'from', 'use another backup, or omit --raft-dir');
  if (raft === undefined) return { database, raft };
  if (raftDir === undefined) {
    throw failure(
      'the backup contains a Raft directory',
      'raft-dir',
      'specify its destination with --raft-dir, or skip it with --only database',
    );
  }
  if (forceNewCluster) return { database, raft };
  const { node, members } = raft;
  if (members.length > 1) {
    throw failure(
      `${node} was one of ${members.length} members (${members.join(', ')}) and cannot safely rejoin them from a backup, because the backup lacks the votes and log entries that the node stored later. ${REJOIN_REMEDY}`,
      'force-new-cluster',
    );
  }
  if (peersListed > 1) {
    throw failure(
      `${node} was a single-node cluster when it was backed up, but the settings list ${peersListed} coordinators, so the restored node could elect itself while the other coordinators have their own leader. ${REJOIN_REMEDY}`,
      'force-new-cluster',
    );
  }
  const appliedIndex = database?.applied_index ?? 0;
  if (appliedIndex > raft.last_index) {
    throw failure(
      `the backup's Raft log ends at entry ${raft.last_index}, but the backup's database has applied entry ${appliedIndex}`,
      'force-new-cluster',
      'retry with --force-new-cluster so that a new cluster takes over the database',
    );
  }
  return { database, raft };
}

const dumpOf = (from: string, part: DatabasePart, { env, binDir, signal }: RestoreBackupOptions): DumpSource => ({
  file: join(from, DUMP_FILE),
  pgDumpMajor: majorOf(part.pg_dump_version),
  env,
  binDir,
  signal,
});

/** Rejects unless the backup can be restored to the target database. Returns whether that has contents to replace. */
async function checkDatabase(from: string, part: DatabasePart, options: RestoreBackupOptions): Promise<boolean> {
  const { server_version, master_key_ids } = part;
  if (options.encryptionKeys !== undefined) {
    checkMasterKeys('nothing was restored: the backup', master_key_ids, options.encryptionKeys.map(masterKeyId));
  }
  const problem = whyUnusable(await readDumpedMigrations(dumpOf(from, part, options)));
  if (problem !== undefined) {
    throw new ZkraftError('backup_invalid', `nothing was restored from ${from}, because ${problem}`, {
      field: 'from',
      remedy: 'restore the backup with the zkraft build that created it',
    });
  }
  const found = await inspectTarget(options.database);
  const { name, serverMajor, schemaVersion, isEmpty, connections } = found;
  if (serverMajor < majorOf(server_version)) {
    throw new ZkraftError(
      'restore_failed',
      `a dump from PostgreSQL ${server_version} cannot be restored to PostgreSQL ${found.serverVersion}`,
      { field: 'database', remedy: 'use the same or a newer major version. Nothing was restored' },
    );
  }
  if (connections > 0) {
    throw new ZkraftError(
      'already_running',
      `zkraft processes such as coordinators or gateways have ${connections} open connections in database ${name}`,
      { field: 'database', remedy: 'stop those processes before restoring' },
    );
  }
  const { replaceDatabase, replaceOption = (database) => shellFlag('replace-database', database) } = options;
  if (replaceDatabase !== undefined && replaceDatabase !== name) {
    throw new ZkraftError('usage', `${replaceOption(replaceDatabase)} does not match the configured database ${name}`, {
      field: 'replace-database',
      remedy: 'correct the flag or DATABASE_URL',
    });
  }
  if (isEmpty) return false;
  if (replaceDatabase === undefined) {
    throw new ZkraftError('target_not_empty', `the schema zkraft of database ${name} is not empty`, {
      field: 'replace-database',
      remedy: `use an empty database, or replace the schema's contents with ${replaceOption(name)}`,
    });
  }
  if (schemaVersion === 0) {
    throw new ZkraftError(
      'target_not_empty',
      `the schema zkraft of database ${name} has no applied migration, and will not be replaced`,
      { field: 'replace-database', remedy: 'use an empty database' },
    );
  }
  return true;
}

/** Rejects with `usage` if the restore would undo removals that the caller has not confirmed. */
async function checkLosses(from: string, part: DatabasePart, options: RestoreBackupOptions): Promise<Losses> {
  const { confirmsLosses, confirmOption = '--yes' } = options;
  options.onProgress?.(0.3, 'comparing the database with the backup');
  const losses = await findLosses(options.database, dumpOf(from, part, options));
  if (confirmsLosses || losses.undone.length === 0) return losses;
  const lines = [
    'the restore can bring back what has been removed, or drop later entries:',
    ...losses.undone.map((line) => `  ${line}`),
    'Nothing was restored',
  ];
  throw new ZkraftError('usage', lines, {
    field: 'yes',
    remedy: `to keep a tree's changes, start the network, save them with zkraft trees export TREE, and stop it again. Then confirm with ${confirmOption}`,
  });
}

async function restoreAndVerifyDatabase(
  from: string,
  part: DatabasePart,
  { keepsRevocations }: Losses,
  options: RestoreBackupOptions,
): Promise<DatabaseSummary> {
  const { database, replaceDatabase } = options;
  const replace = replaceDatabase !== undefined;
  const summary = await restoreDatabase({ ...dumpOf(from, part, options), database, replace, keepsRevocations });
  const found = JSON.stringify([summary.schemaVersion, summary.cluster?.cursor ?? null, summary.tasks]);
  if (found === JSON.stringify([part.schema_version, part.applied_index, part.tasks])) return summary;
  throw new ZkraftError(
    'restore_failed',
    `database ${summary.name} was restored, but its schema version, applied index or task counts differ from the manifest; the restored values are ${found}. Make sure that no zkraft process uses the database, and restore again`,
  );
}

interface RaftTarget {
  readonly dir: string;
  /** Whether the restore creates the directory. */
  readonly isNew: boolean;
  /** Whether the directory has contents that must be moved aside. */
  readonly hasData: boolean;
}

async function checkRaftDir({ raftDir, replaceRaftDir }: RestoreBackupOptions): Promise<RaftTarget> {
  const dir = resolve(raftDir ?? '');
  if (replaceRaftDir !== undefined && resolve(replaceRaftDir) !== dir) {
    throw new ZkraftError('usage', `--replace-raft-dir ${replaceRaftDir} does not match the Raft directory ${dir}`, {
      field: 'replace-raft-dir',
      remedy: 'correct --replace-raft-dir or --raft-dir',
    });
  }
  const names = await readdir(dir).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return undefined;
    throw new ZkraftError('file_invalid', `--raft-dir ${dir} is not a readable directory: ${error.message}`, {
      field: 'raft-dir',
    });
  });
  if (names === undefined) return { dir, isNew: true, hasData: false };
  if (names.every((name) => IGNORED_ENTRIES.has(name))) return { dir, isNew: false, hasData: false };
  if (replaceRaftDir === undefined) {
    throw new ZkraftError('target_not_empty', `${dir} is not empty`, {
      field: 'replace-raft-dir',
      remedy: `use an empty directory, or move its contents aside with --replace-raft-dir ${shellPath(dir)}`,
    });
  }
  await checkNotRunning(dir);
  return { dir, isNew: false, hasData: true };
}

async function checkNotRunning(dir: string): Promise<void> {
  // A directory of another format cannot be locked, so nothing would show that its coordinator still runs.
  checkDirectoryFormat(dir, { field: 'raft-dir', remedy: 'stop its coordinator, and move the directory aside' });
  try {
    await (await lockDirectory(dir)).release();
  } catch (error) {
    // Ignore other errors: a corrupt or missing log may be the reason for the restore.
    if (ZkraftError.from(error).code === 'already_running') {
      throw new ZkraftError('already_running', `a running coordinator is using ${dir}`, {
        field: 'raft-dir',
        cause: error,
        remedy: 'stop the coordinator before restoring',
      });
    }
  }
}

/**
 * Copies the Raft data to the staging directory and validates the copy. If `forceNewCluster` is set, also converts the
 * copy to a new single-node cluster and returns the details of that cluster.
 */
async function stage(
  from: string,
  { files }: Manifest,
  target: RaftTarget,
  { forceNewCluster, signal, onProgress }: RestoreBackupOptions,
): Promise<RecoveryResult | undefined> {
  const stagingDir = join(target.dir, STAGING);
  onProgress?.(0.3, 'copying the Raft directory');
  try {
    await makePrivateDirectory(target.dir);
    await rm(stagingDir, { recursive: true, force: true });
    for (const { path } of files) {
      if (!path.startsWith(`${RAFT_DIRECTORY}/`)) continue;
      signal?.throwIfAborted();
      const to = join(stagingDir, path.slice(RAFT_DIRECTORY.length + 1));
      await mkdir(dirname(to), { recursive: true, mode: 0o700 });
      await copyFile(join(from, path), to);
    }
    onProgress?.(0.4, 'verifying the Raft directory');
    await inspectDirectory(stagingDir);
    const recovered = forceNewCluster ? await recoverDirectory({ dir: stagingDir, consent: true }) : undefined;
    // `recoverDirectory` saves a copy of the original data. Delete that copy, because the backup already contains the
    // data.
    if (recovered !== undefined) await rm(recovered.backup, { recursive: true });
    for (const path of await listFiles(stagingDir)) await syncAndDigest(stagingDir, path);
    return recovered;
  } catch (error) {
    await unstage(target);
    throw diskFailure(error, stagingDir, 'restore_failed');
  }
}

async function unstage({ dir, isNew }: RaftTarget): Promise<void> {
  await rm(join(dir, STAGING), { recursive: true, force: true });
  if (isNew) await rm(join(dir, GIT_IGNORE), { force: true });
  // Remove the directory if the restore created it. If another process has added files, rmdir fails and the directory
  // remains.
  if (isNew) await rmdir(dir).catch(() => {});
}

const majorOf = (version: string): number => Number.parseInt(version, 10);
