/**
 * Creates and opens durable logs, and selects the snapshot to start from.
 *
 * When a log is created, its identity file is written last. If that file is missing, either creation was interrupted
 * and can safely be repeated, or the directory is damaged.
 */
import { messageOf, ZkraftError } from '../../common/index.ts';
import { type ConfState, EMPTY_CONF_STATE, EMPTY_HARD_STATE, type SnapshotMetadata } from '../types.ts';
import { ENTRY_RANGE, encodeRecord, FIRST_DIGEST, HEAD_KEY, LINK_RANGE, linkKey, nextHead } from './batch-record.ts';
import type { Disk } from './disk.ts';
import { DurableLog, type DurableLogOptions, writeMarks } from './durable-log.ts';
import { checkIdentity, decodeIdentity, encodeIdentity, IDENTITY_FILE } from './identity.ts';
import type { LogIdentity, LogStorage } from './log-storage.ts';
import { LogTail } from './log-tail.ts';
import type { SnapshotStore, VerifiedSnapshot } from './snapshot-store.ts';
import { isEnvironmentError, readLog, toReadError } from './verify-log.ts';

/**
 * Default size of the in-memory cache of recent entries. The default is small because cached entries use considerably
 * more heap memory than their encoded size.
 */
const RESIDENT_BYTES_MAX = 4 * 1024 * 1024;

export interface CreateLogOptions extends DurableLogOptions {
  readonly identity: LogIdentity;
  /** Initial cluster configuration. Empty for a node that joins an existing cluster. */
  readonly confState?: ConfState;
}

export interface OpenLogOptions extends DurableLogOptions {
  /** Expected node name. A log that belongs to a different node is rejected. */
  readonly nodeName?: string;
}

/**
 * Opens and verifies a log. The log takes ownership of `disk`. May reject with `already_running`, `disk_full`, `log_corrupt` or
 * `log_write_failed`. Rejects with `config_invalid` if the log is absent, is inaccessible, has another format or belongs to another node.
 */
export async function openLog(disk: Disk, options: OpenLogOptions = {}): Promise<LogStorage> {
  const identity = await readIdentity(disk);
  if (identity === undefined) {
    if (!(await disk.isEmpty())) {
      throw toReadError(
        disk.location,
        new ZkraftError('log_corrupt', `${IDENTITY_FILE} is missing, although the directory contains log data`),
      );
    }
    throw new ZkraftError('config_invalid', `${disk.location} contains no Raft log`, {
      field: 'raft_dir',
      remedy: 'bootstrap a new cluster, join a cluster or specify the directory of an existing log',
    });
  }
  if (options.nodeName !== undefined && options.nodeName !== identity.nodeName) {
    throw new ZkraftError(
      'config_invalid',
      `this node is "${options.nodeName}", but ${disk.location} belongs to "${identity.nodeName}"`,
      {
        field: 'node_name',
        remedy: `set coordinator.raft.node_id to "${identity.nodeName}" or use a different Raft directory`,
      },
    );
  }
  try {
    await disk.open(false);
  } catch (error) {
    throw toReadError(disk.location, error);
  }
  try {
    const tail = new LogTail(options.residentBytesMax ?? RESIDENT_BYTES_MAX);
    const head = await readLog(disk, identity, tail);
    // Durably clear the `closed` flag in `end.mark` before the first write. Otherwise, startup after a crash could find
    // batches after a supposedly clean close and report the log as corrupt.
    await checkWrite(disk, writeMarks(disk, head, false));
    return new DurableLog(disk, identity, head, tail, options);
  } catch (error) {
    await disk.close();
    throw toReadError(disk.location, error);
  }
}

/**
 * Creates a log, or opens it if it exists with the same identity. Rejects with `config_invalid` if the identity
 * differs.
 */
export async function createLog(disk: Disk, options: CreateLogOptions): Promise<LogStorage> {
  const { identity, confState } = options;
  checkIdentity(identity);
  const known = await readIdentity(disk);
  if (known === undefined) await initializeLog(disk, identity, confState ?? EMPTY_CONF_STATE);
  else if (encodeIdentity(known).toString() !== encodeIdentity(identity).toString()) {
    throw new ZkraftError(
      'config_invalid',
      `${disk.location} already contains the log of node "${known.nodeName}" (${known.nodeId}) of cluster ${known.clusterId}; ` +
        'an existing log is never overwritten. Start that node or use an empty directory',
      { field: 'raft_dir' },
    );
  }
  return await openLog(disk, options);
}

/**
 * Awaits a write and reports its failure as `log_write_failed`, so that the failure is not mistaken for corruption of
 * existing data. Permission and resource errors are rethrown unchanged.
 */
async function checkWrite(disk: Disk, write: Promise<void>): Promise<void> {
  await write.catch((error: unknown) => {
    const reason = messageOf(error);
    if (isEnvironmentError(error)) throw error;
    throw new ZkraftError('log_write_failed', `a write to the Raft log in ${disk.location} failed (${reason})`, {
      cause: error,
      remedy: 'check the disk, then restart the node',
    });
  });
}

async function readIdentity(disk: Disk): Promise<LogIdentity | undefined> {
  try {
    const bytes = await disk.readFile(IDENTITY_FILE);
    return bytes === undefined ? undefined : decodeIdentity(bytes, disk.location);
  } catch (error) {
    throw toReadError(disk.location, error);
  }
}

/**
 * Checks whether a log exists. Returns false if its creation never started or was interrupted, in which case
 * `createLog` may be called. Rejects with the same errors as `openLog`.
 */
export async function hasLog(disk: Disk): Promise<boolean> {
  if ((await readIdentity(disk)) !== undefined) return true;
  if (await disk.isEmpty()) return false;
  try {
    await disk.open(true);
    try {
      await assertOnlyInitialBatch(disk);
    } finally {
      await disk.close();
    }
  } catch (error) {
    throw toReadError(disk.location, error);
  }
  return false;
}

/** Throws `log_corrupt` if a log without an identity file has more data than an interrupted creation can leave. */
async function assertOnlyInitialBatch(disk: Disk): Promise<void> {
  for (const range of [ENTRY_RANGE, LINK_RANGE]) {
    for await (const [key] of disk.scan(range)) {
      if (key !== linkKey(1))
        throw new ZkraftError('log_corrupt', `${IDENTITY_FILE} is missing, although the directory contains log data`);
    }
  }
}

async function initializeLog(disk: Disk, identity: LogIdentity, confState: ConfState): Promise<void> {
  await disk.open(true);
  try {
    await assertOnlyInitialBatch(disk);
    const first: SnapshotMetadata = { index: 0, term: 0, confState };
    const origin = { sequence: 0, digest: FIRST_DIGEST };
    const initial = nextHead(origin, identity, {
      hardState: EMPTY_HARD_STATE,
      baseIndex: 0,
      baseTerm: 0,
      baseCrc: 0,
      lastIndex: 0,
      lastCrc: 0,
      snapshots: [first],
    });
    const firstBatch = disk.write([
      { key: HEAD_KEY, value: encodeRecord(initial.head) },
      { key: linkKey(1), value: encodeRecord(initial.link) },
    ]);
    await checkWrite(disk, firstBatch);
    await checkWrite(disk, writeMarks(disk, initial.head, false));
    await checkWrite(disk, disk.writeFile(IDENTITY_FILE, encodeIdentity(identity)));
  } catch (error) {
    throw toReadError(disk.location, error);
  } finally {
    await disk.close();
  }
}

/**
 * Selects the snapshot to restore at startup: the newest intact snapshot for which the log holds all later entries.
 * Returns `undefined` if the node should replay from entry 1. Calls `onDamage` for each snapshot that fails
 * verification. Rejects with `log_corrupt` if neither a snapshot nor a full replay can restore the state.
 */
export async function chooseSnapshot(
  log: LogStorage,
  store: SnapshotStore,
  onDamage: (error: ZkraftError) => void,
): Promise<VerifiedSnapshot | undefined> {
  const problems: string[] = [];
  let inaccessible: unknown;
  for (const metadata of log.recordedSnapshots().toReversed()) {
    if (log.firstIndex() > metadata.index + 1) {
      problems.push(
        `the log starts at entry ${log.firstIndex()}, leaving a gap after the snapshot at index ${metadata.index}`,
      );
      continue;
    }
    try {
      // The record at index 0 holds the initial configuration and has no file.
      const verified = metadata.index === 0 ? undefined : await store.verify(metadata);
      log.startFrom(metadata);
      return verified;
    } catch (error) {
      const failure = ZkraftError.from(error);
      onDamage(failure);
      problems.push(failure.message);
      if (isEnvironmentError(error)) inaccessible = error;
    }
  }
  throw toReadError(store.location, inaccessible ?? new ZkraftError('log_corrupt', problems.join('; ')));
}
