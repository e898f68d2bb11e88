/** Opens a Raft node in a directory, validating its options and applying defaults. */
import type { Logger, ZkraftError } from '../../common/index.ts';
import type { ListedPeer } from '../membership/bootstrap.ts';
import { MEMBERSHIP_RULES } from '../membership/changes.ts';
import { TRAILING_ENTRIES } from '../snapshot/snapshotter.ts';
import { DiskStallWatch, FreeSpaceGuard } from '../storage/index.ts';
import type { RaftNodeOptions } from './lifecycle.ts';
import { DirectoryStorage } from './node-storage.ts';
import type { ConnectTransport, NodeObserver, Runtime } from './ports.ts';
import { systemRuntime } from './ports.ts';
import { PROPOSAL_LIMITS } from './proposals.ts';
import { RaftNode } from './raft-node.ts';

/** The options that operators tune. The settings table holds their defaults and limits (`coordinator.raft.*`). */
export interface NodeTuning {
  /**
   * Minimum time for which a follower waits to hear from its leader before it campaigns. The heartbeat interval is a
   * tenth of this value.
   */
  readonly heartbeatTimeoutMs: number;
  /** Minimum time for which a candidate waits for votes before it campaigns again. */
  readonly electionTimeoutMs: number;
  /**
   * Maximum time for which the leader delays sending a new commit index, so that an append can carry the index. The
   * value 0 disables the delay.
   */
  readonly commitTimeoutMs: number;
  /** Maximum number of entries in one message to a follower. */
  readonly maxAppendEntries: number;
  readonly snapshotIntervalMs: number;
  readonly snapshotThreshold: number;
}

export interface OpenNodeOptions extends NodeTuning {
  readonly dir: string;
  /** Node name, which must match the node's certificate. */
  readonly name: string;
  readonly raftAddress: string;
  readonly clientAddress: string;
  /**
   * Newest format version of state machine commands that this node can apply. By default, the node reports no version
   * to its peers.
   */
  readonly hostVersion?: number;
  readonly bootstrap?: boolean;
  /** Awaited before this node creates a new cluster. It is not called if the node has a log or joins a cluster. */
  readonly beforeBootstrap?: (() => Promise<void>) | undefined;
  /**
   * Nodes that should form the cluster; the list may include this node. The leader adds each listed node that does not
   * belong to a cluster yet.
   */
  readonly peers?: readonly ListedPeer[];
  readonly connect: ConnectTransport;
  readonly trailingEntries?: number;
  /** Time for which a learner must keep responding to the leader to qualify for promotion. Default: 10,000 ms. */
  readonly promoteAfterActiveMs?: number;
  /** Whether this node, as leader, automatically promotes learners that are ready. Default: true. */
  readonly autoPromote?: boolean;
  /** Free disk space below which new entries are rejected; 0 disables the check. Default: 512 MiB. */
  readonly freeBytesMin?: number;
  readonly runtime?: Runtime;
  readonly observer?: NodeObserver;
  readonly logger: Logger;
  readonly onFatal: (error: ZkraftError) => void;
}

const MAX_MESSAGE_BYTES = 1024 * 1024;

/**
 * Opens a node, which the caller must then `start`. Rejects with `config_invalid` for an invalid option, or with an
 * error from `openLog`.
 */
export async function openRaftNode<Result>(options: OpenNodeOptions): Promise<RaftNode<Result>> {
  const node = new RaftNode<Result>(resolveNodeOptions(options));
  await node.open();
  return node;
}

/** Applies the defaults without performing any I/O. */
export function resolveNodeOptions(options: OpenNodeOptions): RaftNodeOptions {
  const { dir, name, logger, runtime = systemRuntime, heartbeatTimeoutMs, electionTimeoutMs } = options;
  const stall = new DiskStallWatch({ electionTimeoutMs, now: runtime.now });
  const freeSpace =
    options.freeBytesMin === 0
      ? undefined
      : new FreeSpaceGuard({
          location: dir,
          now: runtime.now,
          ...(options.freeBytesMin !== undefined && { freeBytesMin: options.freeBytesMin }),
        });
  return {
    name,
    raftAddress: options.raftAddress,
    clientAddress: options.clientAddress,
    hostVersion: options.hostVersion ?? 0,
    // The snapshot store checks free space itself. For log entries, the driver performs the check.
    storage: new DirectoryStorage({ dir, nodeName: name, stallWatch: stall, ...(freeSpace && { freeSpace }) }),
    bootstrap: options.bootstrap ?? false,
    beforeBootstrap: options.beforeBootstrap,
    peers: options.peers ?? [],
    connect: options.connect,
    heartbeatTimeoutMs,
    electionTimeoutMs,
    snapshots: {
      intervalMs: options.snapshotIntervalMs,
      threshold: options.snapshotThreshold,
      trailingEntries: options.trailingEntries ?? TRAILING_ENTRIES,
    },
    proposals: PROPOSAL_LIMITS,
    membership: {
      ...MEMBERSHIP_RULES,
      ...(options.promoteAfterActiveMs !== undefined && { promoteAfterActiveMs: options.promoteAfterActiveMs }),
      ...(options.autoPromote !== undefined && { autoPromote: options.autoPromote }),
    },
    maxMessageBytes: MAX_MESSAGE_BYTES,
    maxAppendEntries: options.maxAppendEntries,
    commitTimeoutMs: options.commitTimeoutMs,
    stall,
    freeSpace,
    runtime,
    observer: options.observer ?? {},
    logger,
    onFatal: options.onFatal,
  };
}
