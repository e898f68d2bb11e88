/**
 * The interface to Raft's persistent state (Raft paper, Figure 2).
 *
 * Reads are synchronous and return only durable data. Writes take effect in call order and resolve after an fsync. A
 * write that violates a log invariant, or is rejected with `disk_full` or `overloaded`, has no effect. An I/O error is
 * fatal, because the disk contents are unknown after a failed fsync: that write and all later ones reject with
 * `log_write_failed`.
 */
import type { StorageView } from '../core/storage-view.ts';
import type { Entry, HardState, LogIndex, NodeId, SnapshotMetadata } from '../types.ts';

/** The node and cluster that own a log. The identity is assigned when the log is created and never changes. */
export interface LogIdentity {
  readonly clusterId: string;
  /** Operator-assigned name, which a node keeps even if it loses its storage. */
  readonly nodeName: string;
  /** ID used in votes and configurations. A node that loses its storage gets a new ID. */
  readonly nodeId: NodeId;
  /** Random UUID, sent in handshakes. A node that loses its storage gets a new UUID. */
  readonly incarnationId: string;
}

/** One atomic write. The snapshot is applied first, then the entries, then the hard state. */
export interface LogAppend {
  /**
   * A peer's snapshot, which must already be durable in the snapshot store. If the log contains the snapshot's last
   * entry, later entries are retained. Otherwise, the whole log is discarded (Raft paper, section 7).
   */
  readonly snapshot?: SnapshotMetadata;
  /** Contiguous entries. They replace all stored entries from the index of the first new entry onward. */
  readonly entries?: readonly Entry[];
  readonly hardState?: HardState;
}

/**
 * A durable Raft log.
 *
 * `entries` blocks the event loop while it reads uncached entries from disk; call `load` first to avoid this. `term`
 * never reads the disk. `snapshot` returns only metadata, because the transport streams the data from the
 * `SnapshotStore`.
 */
export interface LogStorage extends StorageView {
  readonly identity: LogIdentity;
  /** Returns the exclusive end of the in-memory range that starts at `lo`, or `lo` if that entry is not in memory. */
  residentTo(lo: LogIndex): LogIndex;
  /**
   * Caches the entries in [lo, hi) for a lagging follower, up to `DurableLogOptions.windowBytesMax`. They replace the
   * entries that the previous call cached.
   */
  load(lo: LogIndex, hi: LogIndex): Promise<void>;

  append(write: LogAppend): Promise<void>;
  /** Records a local snapshot for use at restart. The snapshot must already be durable in the snapshot store. */
  recordSnapshot(metadata: SnapshotMetadata): Promise<void>;
  /**
   * Returns the metadata of up to two snapshots, oldest first. A record with log index 0 is a placeholder that holds
   * the initial configuration and has no file.
   */
  recordedSnapshots(): readonly SnapshotMetadata[];
  /**
   * Selects the recorded snapshot to restore at startup. Drops the in-memory records of all newer snapshots, which the
   * caller found unusable.
   */
  startFrom(metadata: SnapshotMetadata): void;
  /** Deletes entries up to and including `to`, which must not exceed the index of the oldest recorded snapshot. */
  compact(to: LogIndex): Promise<void>;
  /** Completes queued writes, records a clean close and releases the disk. */
  close(): Promise<void>;
}
