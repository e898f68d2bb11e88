/** A violation of an invariant, with a message that describes what the simulator observed. */
export class Violation extends Error {
  readonly invariant: Invariant;

  constructor(invariant: Invariant, message: string) {
    super(message);
    this.name = 'Violation';
    this.invariant = invariant;
  }
}

export type Invariant =
  /** Each term has at most one leader. */
  | 'election-safety'
  /** Entries with the same index and term are identical, and so are all entries before them. */
  | 'log-matching'
  /** A leader's log contains every entry that was committed before the leader's term. */
  | 'leader-completeness'
  /** All nodes apply the same entries in the same order, and a restored snapshot matches those entries. */
  | 'state-machine-safety'
  /** A leader advances its commit index only to an entry that has the current term and is durable on a quorum. */
  | 'durable-commit'
  /** A node sends a vote or acknowledgement only after the term, vote and entries that it confirms are durable. */
  | 'durable-promise'
  /** A node votes for at most one candidate per term. */
  | 'one-vote'
  /**
   * The term, commit index and applied index of a running node never decrease, and the applied index never exceeds the
   * commit index.
   */
  | 'monotone'
  /** Membership changes run one at a time, and only after the leader has committed an entry of its term. */
  | 'serial-membership-changes'
  /** A node fails only because of an injected disk fault, and the simulation itself neither crashes nor hangs. */
  | 'no-fault'
  /**
   * The cluster forms on a fault-free network. After all faults are healed, the cluster elects a leader, commits and
   * converges.
   */
  | 'recovery'
  /** Every acknowledged command is applied exactly once, and every unacknowledged command at most once. */
  | 'exactly-once'
  /** The history of client operations is linearizable. */
  | 'linearizability';
