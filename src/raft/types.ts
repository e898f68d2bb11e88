/**
 * Types shared by all Raft modules: entries, hard state, configurations and snapshots.
 *
 * The types follow the Raft paper (Figure 2) and Ongaro's thesis (chapter 4). Terms, indexes and IDs are safe integers.
 * Indexes start at 1, and 0 means "none". All values are immutable and can be retained without copying.
 */

/** Raft ID of a node: a positive safe integer, or `NO_NODE`. A node that has lost its disk gets a new ID. */
export type NodeId = number;
export type Term = number;
export type LogIndex = number;

export const NO_NODE: NodeId = 0;

/**
 * Kind of log entry. `conf-change` holds one membership change. `conf-change-v2` holds any number of changes and
 * specifies whether to use joint consensus. An empty `conf-change-v2` entry ends a joint configuration.
 */
export type EntryType = 'normal' | 'conf-change' | 'conf-change-v2';

export interface Entry {
  readonly term: Term;
  readonly index: LogIndex;
  readonly type: EntryType;
  /** Payload. Empty in the no-op entry that starts a leader's term. */
  readonly data: Uint8Array;
}

/** State that must be durable before any message that depends on it is sent. */
export interface HardState {
  readonly term: Term;
  /** Candidate that received this node's vote in `term`, or `NO_NODE`. */
  readonly vote: NodeId;
  /** Commit index. A change needs no fsync of its own, because the node can learn the index again from the leader. */
  readonly commit: LogIndex;
}

export const EMPTY_HARD_STATE: HardState = { term: 0, vote: NO_NODE, commit: 0 };

/** Cluster membership as stored in snapshots. Joint consensus is in effect while `votersOutgoing` is not empty. */
export interface ConfState {
  readonly voters: readonly NodeId[];
  /**
   * Voters of the old configuration. During joint consensus, elections and commits also need a majority of these
   * voters.
   */
  readonly votersOutgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /** Outgoing voters that become learners when the joint configuration ends. */
  readonly learnersNext: readonly NodeId[];
  /**
   * Whether the leader automatically proposes to end the joint configuration once that configuration is applied.
   */
  readonly autoLeave: boolean;
}

export const EMPTY_CONF_STATE: ConfState = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
};

export interface SnapshotMetadata {
  /** Index of the last entry included in the snapshot. */
  readonly index: LogIndex;
  readonly term: Term;
  /** Configuration after the last included entry. */
  readonly confState: ConfState;
}

export interface Snapshot {
  /** Serialised state, opaque to the core. Empty when the state is kept in the snapshot store instead. */
  readonly data: Uint8Array;
  readonly metadata: SnapshotMetadata;
}
