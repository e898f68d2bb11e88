/**
 * The interface between the coordinator and the Raft implementation.
 *
 * The application supplies a `StateMachine`. The state machine may change in only two ways: the node applies committed
 * entries in order, or the node restores a snapshot. The proposer receives the index and the result of `apply`. Callers
 * must assume that a proposal rejected with `outcome_unknown`, `internal` or `shutting_down` may still be applied.
 */
export interface LogEntry {
  /** Position in the log. Indexes start at 1 and have no gaps. */
  readonly index: number;
  readonly term: number;
  readonly data: Uint8Array;
}

export interface StateMachine<Result> {
  /** Applies a committed entry. This method must be deterministic. If it throws, the node stops. */
  apply(entry: LogEntry): Result;
  /**
   * Returns the current state. The node sends no heartbeats during this call, so a large state should be returned in
   * pieces that are encoded on demand. The node applies further entries between the pieces, which must not affect them.
   */
  snapshot(): Uint8Array | Iterable<Uint8Array>;
  /**
   * Replaces the state. A generator can divide long work into steps. Between them, the node handles messages but applies
   * no entries, and the old state must remain until the last step.
   */
  restore(snapshot: Uint8Array, index: number): void | Iterable<void>;
}

/** A node's role, spelled as in `/health` and the CLI. */
export type RaftState = 'Leader' | 'Follower' | 'Candidate' | 'Learner' | 'Shutdown';

export interface LogStatus {
  readonly state: RaftState;
  /** Node name chosen by the operator. */
  readonly nodeId: string;
  /** Cluster ID. Empty while the node is waiting to join. */
  readonly clusterId: string;
  /** IDs of the clusters from which this cluster was recovered, oldest first. */
  readonly predecessors: readonly string[];
  readonly leaderId: string | undefined;
  /** Address of the leader's gRPC service, to which workers connect. */
  readonly leaderAddress: string | undefined;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly snapshotIndex: number;
  /** Number of members, including this node. */
  readonly peers: number;
  /** Addresses of the members' gRPC services, including this node's. */
  readonly clientAddresses?: readonly string[];
  /**
   * Newest format version of state machine commands that all members can apply. The value is 0 until every member has
   * reported its version.
   */
  readonly hostVersion?: number;
  /** True while the node has no log and is waiting to bootstrap or join a cluster. */
  readonly isWaiting?: boolean;
  /** True while the disk is nearly full. A leader then rejects proposals with `disk_full`. */
  readonly isFull?: boolean;
}

/** A member of the cluster. */
export interface LogPeer {
  readonly name: string;
  readonly raftAddress: string;
  readonly role: 'voter' | 'learner';
  readonly isLeader: boolean;
  /** The connection from this node to the member. `problem` is empty unless it has failed. */
  readonly link?: { readonly problem: string };
  /** Replication progress, reported only by the leader. */
  readonly progress?: { readonly lagEntries: number; readonly isActive: boolean };
}

export interface Applied<Result> {
  readonly index: number;
  readonly term: number;
  readonly result: Result;
}

export interface ProposalOptions {
  /**
   * Whether the proposal may be delayed by up to 20 ms to share a disk write. Set this option when no client is waiting
   * for the result. The order of proposals is preserved.
   */
  readonly deferrable?: boolean;
}

export interface ReplicatedLog<Result> {
  /**
   * Restores the newest valid snapshot, replays the committed entries and starts serving. Rejects with `log_corrupt` if
   * the stored state cannot be restored.
   */
  start(machine: StateMachine<Result>): Promise<void>;
  /**
   * Resolves once the entry is committed and applied locally. Rejects with `not_leader`, `overloaded`, `disk_full`,
   * `invalid_request` (too large), `shutting_down` or `outcome_unknown`.
   */
  propose(data: Uint8Array, options?: ProposalOptions): Promise<Applied<Result>>;
  /** Confirms leadership with a quorum and waits until earlier commits are applied. Returns the applied index. */
  readIndex(): Promise<number>;
  status(): LogStatus;
  /** Lists the members that this node knows. */
  peers(): Promise<readonly LogPeer[]>;
  /** Returns a subset of `status` that is cheap enough for hot paths. */
  briefStatus(): Pick<LogStatus, 'state' | 'term' | 'isFull'>;
  /** Subscribes to changes of role, leader or member count. Returns a function that unsubscribes. */
  onStateChange(listener: (status: LogStatus) => void): () => void;
  /** Tries to transfer leadership before a planned shutdown, if this node is the leader. Never rejects. */
  handOver(): Promise<void>;
  close(): Promise<void>;
}
