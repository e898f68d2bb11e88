/**
 * Messages that a Raft node exchanges with its peers and its storage, and the outcomes of passing messages to the core.
 *
 * See Figures 2 and 13 of the Raft paper and sections 3.10, 6.4 and 9.6 of the thesis. `from` is always the immediate
 * sender; a forwarded request names the requesting node in `origin`. Proposals and read requests have term 0.
 */
import type { Entry, EntryType, HardState, LogIndex, NodeId, Snapshot, Term } from '../types.ts';

/** Identifier of an entry. Two logs that contain the same ID are identical up to that entry. */
export interface EntryId {
  readonly term: Term;
  readonly index: LogIndex;
}

interface Header {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly term: Term;
}

export interface ProposedEntry {
  readonly type: EntryType;
  readonly data: Uint8Array;
}

export interface ProposeMessage extends Header {
  readonly type: 'propose';
  readonly origin: NodeId;
  readonly entries: readonly ProposedEntry[];
}

export interface AppendMessage extends Header {
  readonly type: 'append';
  /** The entry that precedes `entries`. A follower whose log lacks this entry rejects the message. */
  readonly previous: EntryId;
  readonly entries: readonly Entry[];
  readonly commit: LogIndex;
}

export interface AppendResponse extends Header {
  readonly type: 'append-response';
  /**
   * On success, the follower's last durable index known to match the leader's log. On rejection, the request's
   * `previous.index`.
   */
  readonly index: LogIndex;
  /** Present only on rejection: the follower's last entry that could match the leader's log (term 0 if unknown). */
  readonly rejected?: EntryId;
}

export interface VoteMessage extends Header {
  /** A pre-vote request carries the candidate's next term, which the candidate has not entered yet. */
  readonly type: 'vote' | 'pre-vote';
  readonly last: EntryId;
  /** True for a leadership transfer. Voters then respond even if they have an active leader. */
  readonly transfer: boolean;
}

export interface VoteResponse extends Header {
  readonly type: 'vote-response' | 'pre-vote-response';
  readonly granted: boolean;
}

export interface SnapshotMessage extends Header {
  readonly type: 'snapshot';
  readonly snapshot: Snapshot;
}

export interface HeartbeatMessage extends Header {
  readonly type: 'heartbeat';
  /** The leader's commit index, limited to the highest index that the follower is known to have replicated. */
  readonly commit: LogIndex;
  /**
   * Sequence number of the newest read that awaits confirmation by a quorum, or 0 if no read is waiting. See
   * `read-queue.ts`.
   */
  readonly readRound: number;
}

export interface HeartbeatResponse extends Header {
  readonly type: 'heartbeat-response';
  readonly readRound: number;
}

/** The leader's instruction to a transfer target to start an election immediately. */
export interface TimeoutNowMessage extends Header {
  readonly type: 'timeout-now';
}

/** A leadership transfer request, forwarded by a follower to the leader. */
export interface TransferLeaderMessage extends Header {
  readonly type: 'transfer-leader';
  readonly transferee: NodeId;
}

export interface ReadIndexMessage extends Header {
  readonly type: 'read-index';
  readonly origin: NodeId;
  readonly context: Uint8Array;
}

export interface ReadIndexResponse extends Header {
  readonly type: 'read-index-response';
  readonly index: LogIndex;
  readonly context: Uint8Array;
}

/** Any message that is sent over the network. */
export type PeerMessage =
  | ProposeMessage
  | AppendMessage
  | AppendResponse
  | VoteMessage
  | VoteResponse
  | SnapshotMessage
  | HeartbeatMessage
  | HeartbeatResponse
  | TimeoutNowMessage
  | TransferLeaderMessage
  | ReadIndexMessage
  | ReadIndexResponse;

/** An asynchronous write request. The host must process these requests in order. */
export interface StorageAppend {
  readonly type: 'storage-append';
  readonly from: NodeId;
  /** The new hard state, if it has changed. */
  readonly hardState?: HardState;
  readonly entries: readonly Entry[];
  /** A snapshot from the leader, which replaces the existing log. */
  readonly snapshot?: Snapshot;
  /** Messages to deliver only after the write is durable. The host passes messages addressed to this node to `step`. */
  readonly responses: readonly Message[];
}

/** Acknowledgement that a write requested in `term` is durable. */
export interface StorageAppendResponse {
  readonly type: 'storage-append-response';
  readonly to: NodeId;
  readonly term: Term;
  /** Last entry of the log when the write was requested. Absent if all entries were already durable. */
  readonly last?: EntryId;
  readonly snapshot?: Snapshot;
}

/** An asynchronous request to apply entries. The host must process these requests in order. */
export interface StorageApply {
  readonly type: 'storage-apply';
  readonly from: NodeId;
  readonly entries: readonly Entry[];
  /** Messages to pass to `step` after all entries have been applied. */
  readonly responses: readonly StorageApplyResponse[];
}

export interface StorageApplyResponse {
  readonly type: 'storage-apply-response';
  readonly to: NodeId;
  readonly entries: readonly Entry[];
}

/** Any input to `RawNode.step`. */
export type Message = PeerMessage | StorageAppendResponse | StorageApplyResponse;

/** Checks whether a message is a response. The core ignores responses from non-members. */
export const isResponse = (message: PeerMessage): boolean => message.type.endsWith('-response');

export type DropReason =
  /** This node does not know of a leader. */
  | 'no-leader'
  /** This node is a follower and proposal forwarding is disabled. */
  | 'not-leader'
  /** The leader has been removed from the configuration. */
  | 'not-a-member'
  /** A leadership transfer is in progress. */
  | 'transferring'
  /** The proposal would exceed `maxUncommittedBytes`. */
  | 'too-much-uncommitted';

export type ProposalOutcome =
  /**
   * The leader appended the proposal. The proposal is known to be committed once an entry with this term and index is
   * applied.
   */
  | { readonly status: 'appended'; readonly term: Term; readonly index: LogIndex; readonly changeRejection?: string }
  /** The proposal was forwarded to the leader, without a delivery guarantee. */
  | { readonly status: 'forwarded'; readonly to: NodeId }
  /** The proposal had no effect. */
  | { readonly status: 'dropped'; readonly reason: DropReason };

/** Outcome of `readIndex`. A `pending` read produces a `ReadState` unless leadership changes or a message is lost. */
export type ReadOutcome = 'pending' | 'dropped';

/**
 * Outcome of `step`. `dropped` means that the core dropped a forwarded proposal. `unknown-peer` means that the core
 * ignored a response from a non-member.
 */
export type StepOutcome = 'handled' | 'dropped' | 'unknown-peer';
