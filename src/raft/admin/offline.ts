/**
 * Inspects and copies the data directory of a stopped node.
 *
 * The directory is validated as it is at startup. Membership is computed from the newest valid snapshot and the entries
 * known to be committed. No Raft data is modified except the clean-shutdown marker.
 */

import { existsSync } from 'node:fs';
import { mkdir, open, readdir, rm, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { digestChunks, fileChunks, ZkraftError } from '../../common/index.ts';
import { RawNode } from '../core/index.ts';
import { idsOf, type Member, type MemberRole, placeholderMember, roleOf } from '../membership/members.ts';
import { DirectoryStorage, type OpenStorage } from '../node/node-storage.ts';
import { ReplicatedState } from '../node/replicated-state.ts';
import type { SnapshotInfo } from '../node/status.ts';
import { syncDir } from '../storage/durable-files.ts';
import { DiskStallWatch, type LogIdentity } from '../storage/index.ts';
import type { ConfState, HardState } from '../types.ts';

export interface DirectoryReport {
  readonly identity: LogIdentity;
  readonly hardState: HardState;
  /** Generation of the cluster: 1 for a new cluster, incremented by each forced recovery. */
  readonly generation: number;
  /** IDs of the clusters that this cluster was recovered from, oldest first. */
  readonly predecessors: readonly string[];
  readonly firstIndex: number;
  readonly lastIndex: number;
  /**
   * Term of the last entry. Among several nodes, the most up-to-date log has the highest `lastTerm`, with ties broken
   * by `lastIndex`.
   */
  readonly lastTerm: number;
  readonly snapshots: readonly (SnapshotInfo & { readonly bytes: number | undefined; readonly problem?: string })[];
  /** Configuration at the last entry known to be committed. */
  readonly confState: ConfState;
  readonly peers: readonly (Member & { readonly role: MemberRole; readonly isSelf: boolean })[];
}

/**
 * Describes a stopped node's directory. Rejects with `already_running` if the directory is in use, `log_corrupt` if the
 * directory is damaged, or `config_invalid` if there is no Raft log.
 */
export async function inspectDirectory(dir: string): Promise<DirectoryReport> {
  const storage = await openOffline(dir);
  try {
    return await buildReport(storage);
  } finally {
    await storage.log.close();
  }
}

async function buildReport(storage: OpenStorage): Promise<DirectoryReport> {
  const { log, store } = storage;
  const snapshots: DirectoryReport['snapshots'][number][] = [];
  for (const { index, term, confState } of log.recordedSnapshots()) {
    if (index === 0) continue;
    const metadata = { index, term, confState };
    try {
      snapshots.push({ ...metadata, bytes: (await store.verify(metadata)).stateBytes });
    } catch (error) {
      snapshots.push({ ...metadata, bytes: undefined, problem: ZkraftError.from(error).message });
    }
  }
  const state = await replayMembers(storage);
  return {
    identity: log.identity,
    hardState: log.initialState().hardState,
    generation: state.members.generation,
    predecessors: state.members.predecessors,
    firstIndex: log.firstIndex(),
    lastIndex: log.lastIndex(),
    lastTerm: log.term(log.lastIndex()) ?? 0,
    snapshots,
    confState: state.confState,
    peers: idsOf(state.confState).map((id) => ({
      ...(state.members.get(id) ?? placeholderMember(id)),
      role: roleOf(state.confState, id) ?? 'learner',
      isSelf: id === log.identity.nodeId,
    })),
  };
}

export async function openOffline(dir: string): Promise<OpenStorage> {
  const stallWatch = new DiskStallWatch({ electionTimeoutMs: 60_000, now: () => performance.now() });
  const storage = await new DirectoryStorage({ dir, stallWatch }).open();
  if (storage !== undefined) return storage;
  const reason = !existsSync(dir)
    ? 'does not exist; specify the Raft directory of a node (coordinator.raft.raft_dir)'
    : existsSync(join(dir, 'incarnation.json'))
      ? 'belongs to a node that is waiting to join a cluster and has no log yet'
      : 'contains no Raft log; specify the Raft directory of a node (coordinator.raft.raft_dir)';
  throw new ZkraftError('config_invalid', `${dir} ${reason}`, { field: 'raft-dir' });
}

/** Replays the committed log with a no-op state machine, to obtain the members and the configuration. */
async function replayMembers({ log, store }: OpenStorage): Promise<ReplicatedState<undefined>> {
  const machine = { apply: () => undefined, snapshot: () => new Uint8Array(0), restore: () => {} };
  const state = new ReplicatedState<undefined>(machine);
  await state.load({ log, store }, () => {});
  const core = new RawNode({
    id: log.identity.nodeId,
    storage: log,
    electionTicks: 10,
    heartbeatTicks: 1,
    jitterTicks: () => 0,
    applied: state.appliedIndex,
  });
  const { commit } = log.initialState().hardState;
  while (state.appliedIndex < commit) {
    const page = log.entries(state.appliedIndex + 1, commit + 1, 4 * 1024 * 1024) ?? [];
    if (page.length === 0)
      throw new ZkraftError('log_corrupt', `committed entry ${state.appliedIndex + 1} is missing from the Raft log`);
    for (const entry of page) state.apply(entry, (change) => core.applyConfChange(change));
  }
  return state;
}

/**
 * The data directory of a stopped node, held under LevelDB's lock so that the directory can be copied for a backup.
 *
 * Only LevelDB compaction can still change the files; `copyTo` starts again if that happens. `copyTo` never opens the
 * lock file, because closing any descriptor of that file would release the POSIX lock.
 */
export interface LockedDirectory {
  readonly report: DirectoryReport;
  /** Total size of the files that `copyTo` copies. */
  readonly bytes: number;
  /**
   * Copies the node's files durably into the empty directory `to`. Rejects with `artifact_corrupt` if a copy fails
   * verification, with `overloaded` if the files keep changing, or with a file system error.
   */
  copyTo(to: string, options?: CopyOptions): Promise<void>;
  release(): Promise<void>;
}

export interface CopyOptions {
  readonly onProgress?: (copiedBytes: number) => void;
  readonly signal?: AbortSignal | undefined;
}

const SINGLE_FILES = ['end.mark', 'incarnation.json', 'identity.json'] as const;
/** LevelDB's lock file and diagnostic logs. */
const NOT_COPIED = /^(LOCK|LOG(\.old)?)$/;
const COPY_ATTEMPTS_MAX = 5;

/** Locks a stopped node's directory until `release` is called. Rejects with the same errors as `inspectDirectory`. */
export async function lockDirectory(dir: string): Promise<LockedDirectory> {
  const storage = await openOffline(dir);
  try {
    const report = await buildReport(storage);
    const bytes = [...(await listFiles(dir)).values()].reduce((sum, size) => sum + size, 0);
    return {
      report,
      bytes,
      copyTo: (to, options = {}) => copyUntilStable(dir, to, options),
      release: () => storage.log.close(),
    };
  } catch (error) {
    await storage.log.close();
    throw error;
  }
}

async function copyUntilStable(dir: string, to: string, options: CopyOptions): Promise<void> {
  for (let attempt = 0; attempt < COPY_ATTEMPTS_MAX; attempt += 1) {
    const before = await listFiles(dir);
    let copiedBytes = 0;
    const onBytes = (bytes: number): void => {
      copiedBytes += bytes;
      options.onProgress?.(copiedBytes);
    };
    try {
      for (const path of before.keys()) await copyFile(join(dir, path), join(to, path), onBytes, options.signal);
      for (const subdirectory of new Set([...before.keys()].map(dirname))) await syncDir(join(to, subdirectory));
      if (JSON.stringify([...before]) === JSON.stringify([...(await listFiles(dir))])) return;
    } catch (error) {
      // Retry the copy if a file is missing: LevelDB compaction can delete a table file after `listFiles` has listed
      // that file.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
    for (const name of await readdir(to)) await rm(join(to, name), { recursive: true });
  }
  throw new ZkraftError('overloaded', `the files in ${dir} kept changing during the copy`, { remedy: 'try again' });
}

/** Returns the size of each file to copy, keyed by its path relative to `dir`. */
async function listFiles(dir: string): Promise<Map<string, number>> {
  const paths: string[] = [];
  for (const name of await readdir(join(dir, 'log'))) if (!NOT_COPIED.test(name)) paths.push(join('log', name));
  const snapshots = await readdir(join(dir, 'snapshots')).catch(() => []);
  for (const name of snapshots) if (name.endsWith('.snap')) paths.push(join('snapshots', name));
  const present = await readdir(dir);
  for (const name of SINGLE_FILES) if (present.includes(name)) paths.push(name);
  const sizes = new Map<string, number>();
  for (const path of paths.sort()) sizes.set(path, (await stat(join(dir, path))).size);
  return sizes;
}

async function copyFile(
  from: string,
  to: string,
  onBytes: (bytes: number) => void,
  signal: AbortSignal | undefined,
): Promise<void> {
  await mkdir(dirname(to), { recursive: true, mode: 0o700 });
  const source = await open(from, 'r');
  try {
    const target = await open(to, 'wx+', 0o600);
    try {
      const original = await digestChunks(fileChunks(source), async (chunk) => {
        signal?.throwIfAborted();
        await target.writeFile(chunk);
        onBytes(chunk.length);
      });
      await target.sync();
      const copy = await digestChunks(fileChunks(target));
      if (copy.sha256 !== original.sha256) {
        throw new ZkraftError('artifact_corrupt', `the copy ${to} differs from its source`, {
          remedy: 'check the destination disk',
        });
      }
    } finally {
      await target.close();
    }
  } finally {
    await source.close();
  }
}
