/** Durable storage for one node's Raft log and snapshots. See README.md. */

import { LevelDisk } from './level-disk.ts';
import type { LogStorage } from './log-storage.ts';
import { type CreateLogOptions, createLog, hasLog, type OpenLogOptions, openLog } from './open.ts';

export { DiskStallWatch, FreeSpaceGuard } from './disk-guards.ts';
export { syncDir, writeFileDurably } from './durable-files.ts';
export { checkDirectoryFormat } from './identity.ts';
export type { LogAppend, LogIdentity, LogStorage } from './log-storage.ts';
export { type CreateLogOptions, chooseSnapshot, createLog, hasLog, type OpenLogOptions, openLog } from './open.ts';
export { FileSnapshotDirectory, type SnapshotDirectory } from './snapshot-directory.ts';
export {
  SNAPSHOT_CHUNK_BYTES,
  SnapshotStore,
  type SnapshotStoreOptions,
  type SnapshotWriter,
} from './snapshot-store.ts';

/** Opens the LevelDB log in `dir`. See `openLog`. */
export const openLevelLog = (dir: string, options?: OpenLogOptions): Promise<LogStorage> =>
  openLog(new LevelDisk(dir), options);

/** Checks whether `dir` contains a fully created log. See `hasLog`. */
export const hasLevelLog = (dir: string): Promise<boolean> => hasLog(new LevelDisk(dir));

export const createLevelLog = (dir: string, options: CreateLogOptions): Promise<LogStorage> =>
  createLog(new LevelDisk(dir), options);
export { REPLACE_NODE } from './verify-log.ts';
