/**
 * The simulator's invariant checker. It observes each node's sent messages, durable writes and applied entries.
 *
 * The invariants are listed in `violation.ts`. Several come from Figure 3 of the Raft paper.
 */
import type { PeerMessage } from '../../../src/raft/core/index.ts';
import type { LogEntry } from '../../../src/raft/replicated-log.ts';
import type { LogAppend, LogStorage } from '../../../src/raft/storage/index.ts';
import type { ConfState, Entry, LogIndex, NodeId, Term } from '../../../src/raft/types.ts';
import { CommitHistory } from './commit-history.ts';
import type { Coverage } from './coverage.ts';
import { DurableTerms } from './durable-terms.ts';
import { type Invariant, Violation } from './violation.ts';

/** The state that a node reports after it handles an event. */
export interface NodeView {
  readonly nodeId: NodeId;
  readonly isLeader: boolean;
  readonly term: Term;
  readonly commitIndex: LogIndex;
  readonly appliedIndex: LogIndex;
  readonly confState: ConfState | undefined;
}

interface NodeRecord {
  log: LogStorage;
  durable: DurableTerms;
  view: NodeView | undefined;
  /** Highest term in which the node has voted, acknowledged entries or led. */
  promisedTerm: Term;
  /** Candidate that the node voted for, by term. */
  readonly votes: Map<Term, NodeId>;
}

export class Oracle {
  readonly #coverage: Coverage;
  readonly #nodes = new Map<NodeId, NodeRecord>();
  readonly #leaders = new Map<Term, NodeId>();
  /** Maps each leader's term to the entries that the leader sent, as a map from entry index to entry term. */
  readonly #sent = new Map<Term, Map<LogIndex, Term>>();
  /** Every written entry, keyed by its index and then its term. `previousTerm` is the term of the preceding entry. */
  readonly #entries = new Map<LogIndex, Map<Term, { readonly entry: Entry; readonly previousTerm: Term }>>();
  readonly commits = new CommitHistory();
  #violation: Violation | undefined;

  constructor(coverage: Coverage) {
    this.#coverage = coverage;
  }

  /**
   * The first violation found. The oracle records the violation instead of throwing, because checks run inside a node's
   * call stack, and the node would treat the exception as its own failure.
   */
  get violation(): Violation | undefined {
    return this.#violation;
  }

  /** Returns the index of a node's last durable entry. */
  lastOf(nodeId: NodeId): LogIndex | undefined {
    return this.#nodes.get(nodeId)?.durable.last;
  }

  violated(invariant: Invariant, message: string): void {
    this.#violation ??= new Violation(invariant, message);
  }

  /** Registers a node's log after creation or restart. */
  opened(nodeId: NodeId, log: LogStorage): void {
    const before = this.#nodes.get(nodeId);
    const known: NodeRecord = before ?? {
      log,
      durable: DurableTerms.of(log),
      view: undefined,
      promisedTerm: 0,
      votes: new Map(),
    };
    known.log = log;
    known.durable = DurableTerms.of(log);
    known.view = undefined;
    this.#nodes.set(nodeId, known);
    const { term } = log.initialState().hardState;
    if (term < known.promisedTerm) {
      this.violated(
        'durable-promise',
        `node ${nodeId} restarted in term ${term} after acting in term ${known.promisedTerm}`,
      );
    }
  }

  written(nodeId: NodeId, write: LogAppend): void {
    const known = this.#node(nodeId);
    const { replaced, isReset } = known.durable.write(write);
    if (isReset) this.#coverage.add('logsReplaced');
    if (replaced.length > 0) this.#coverage.add('truncations');
    const now = write.hardState?.term ?? known.log.initialState().hardState.term;
    for (const { index, term } of replaced) {
      // If the entry was committed in term T, a leader of a term before T may still overwrite the entry on a minority
      // of nodes. That is not a violation.
      const inTerm = this.commits.committedIn(index) ?? Number.POSITIVE_INFINITY;
      if (this.commits.term(index) === term && now >= inTerm) {
        this.violated('leader-completeness', `node ${nodeId} overwrote committed entry ${index} of term ${term}`);
      }
    }
    for (const entry of write.entries ?? []) this.#register(known, nodeId, entry);
  }

  compacted(nodeId: NodeId, to: LogIndex): void {
    this.#node(nodeId).durable.compact(to);
  }

  /** Checks a message that a node is sending. */
  sends(nodeId: NodeId, message: PeerMessage): void {
    const known = this.#node(nodeId);
    const { hardState } = known.log.initialState();
    switch (message.type) {
      case 'append':
        this.#leads(nodeId, message.term);
        this.#noteSent(message.term, message.entries);
        return;
      case 'heartbeat':
      case 'snapshot':
      case 'timeout-now':
        this.#leads(nodeId, message.term);
        return;
      case 'vote-response':
        if (message.granted) this.#votes(known, nodeId, message.term, message.to, hardState);
        return;
      case 'append-response':
        if (message.rejected === undefined && message.term > 0) this.#acknowledges(known, nodeId, message, hardState);
        return;
    }
  }

  /** Checks a node's state after the node has handled an event. */
  check(view: NodeView): void {
    const known = this.#nodes.get(view.nodeId);
    if (known === undefined) return;
    const before = known.view;
    known.view = view;
    if (view.isLeader) this.#leads(view.nodeId, view.term);
    if (before !== undefined) {
      for (const name of ['term', 'commitIndex', 'appliedIndex'] as const) {
        if (view[name] < before[name]) {
          this.violated('monotone', `${name} of node ${view.nodeId} decreased from ${before[name]} to ${view[name]}`);
        }
      }
    }
    if (view.appliedIndex > view.commitIndex) {
      this.violated('monotone', `node ${view.nodeId} applied ${view.appliedIndex}, but committed ${view.commitIndex}`);
    }
    if (view.commitIndex > this.commits.last) this.#checkCommit(view, before);
  }

  /** Checks an applied entry. `chain` is the digest of all entries that the node has applied, including `entry`. */
  applies(nodeId: NodeId, entry: LogEntry, chain: number): void {
    const first = this.commits.apply(entry, chain);
    if (first !== undefined && (first.chain !== chain || first.entry.term !== entry.term)) {
      this.violated(
        'state-machine-safety',
        `node ${nodeId} applies entry ${entry.index} of term ${entry.term}; another applied a different one, of term ${first.entry.term}`,
      );
    }
  }

  restores(nodeId: NodeId, index: LogIndex, chain: number): void {
    const expected = this.commits.chainAt(index);
    if (expected !== undefined && expected !== chain) {
      this.violated('state-machine-safety', `node ${nodeId} restored a divergent snapshot at index ${index}`);
    }
  }

  #register(known: NodeRecord, nodeId: NodeId, entry: Entry): void {
    const { index, term } = entry;
    const previousTerm = known.durable.term(index - 1) ?? 0;
    const atIndex = this.#entries.get(index) ?? new Map<Term, { entry: Entry; previousTerm: Term }>();
    this.#entries.set(index, atIndex);
    const same = atIndex.get(term);
    if (same === undefined) atIndex.set(term, { entry, previousTerm });
    else if (!isSameEntry(same.entry, entry)) {
      this.violated('log-matching', `entry ${index} of term ${term} differs between node ${nodeId} and another node`);
    } else if (same.previousTerm !== previousTerm && index - 1 > known.durable.base) {
      this.violated(
        'log-matching',
        `before entry ${index} of term ${term}, node ${nodeId} has term ${previousTerm}, another has ${same.previousTerm}`,
      );
    }
    if (this.#leaders.get(term) !== nodeId) return;
    if (previousTerm !== term) this.#checkCompleteness(known, nodeId, entry);
    if (entry.type !== 'normal' && entry.data.length > 0) this.#checkChangeIsSerial(nodeId, entry);
  }

  /**
   * Checks leader completeness (Raft paper, section 5.4.3). Called once the first entry of a leader's term is durable.
   * At that point, all earlier entries in the leader's log are durable too. The leader must have every entry that was
   * committed in an earlier term.
   */
  #checkCompleteness(known: NodeRecord, nodeId: NodeId, { index, term }: Entry): void {
    const last = Math.min(this.commits.last, index);
    for (let at = known.durable.base + 1; at <= last; at += 1) {
      const committed = this.commits.term(at);
      const inTerm = this.commits.committedIn(at) ?? Number.POSITIVE_INFINITY;
      const has = at === index ? term : known.durable.term(at);
      if (committed !== undefined && inTerm < term && has !== committed) {
        this.violated(
          'leader-completeness',
          `node ${nodeId} leads term ${term} without entry ${at} of term ${committed}, committed in term ${inTerm}; it has term ${has}`,
        );
      }
    }
  }

  #checkChangeIsSerial(nodeId: NodeId, { index, term }: Entry): void {
    if (!this.commits.hasCommitOf(term) && index > 1) {
      this.violated(
        'serial-membership-changes',
        `node ${nodeId} appended a membership change at ${index} before committing an entry of its term ${term}`,
      );
    }
    for (let at = index - 1; at > this.commits.last; at -= 1) {
      const known = this.#node(nodeId);
      const before = this.#entries.get(at)?.get(known.durable.term(at) ?? 0)?.entry;
      if (before !== undefined && before.type !== 'normal' && before.data.length > 0) {
        this.violated(
          'serial-membership-changes',
          `node ${nodeId} appended a membership change at ${index} while the one at ${at} was uncommitted`,
        );
      }
    }
  }

  #leads(nodeId: NodeId, term: Term): void {
    const other = this.#leaders.get(term);
    if (other === nodeId) return;
    if (other !== undefined) this.violated('election-safety', `nodes ${other} and ${nodeId} both lead term ${term}`);
    this.#leaders.set(term, nodeId);
    this.#coverage.add('leaderChanges');
    const known = this.#node(nodeId);
    // A leader has implicitly voted for itself.
    const vote = known.votes.get(term);
    if (vote !== undefined && vote !== nodeId) {
      this.violated('one-vote', `node ${nodeId} leads term ${term}, in which it voted for ${vote}`);
    }
    known.votes.set(term, nodeId);
    known.promisedTerm = Math.max(known.promisedTerm, term);
  }

  #noteSent(term: Term, entries: readonly Entry[]): void {
    const sent = this.#sent.get(term) ?? new Map<LogIndex, Term>();
    this.#sent.set(term, sent);
    for (const entry of entries) sent.set(entry.index, entry.term);
  }

  #votes(known: NodeRecord, nodeId: NodeId, term: Term, to: NodeId, durable: { term: Term; vote: NodeId }): void {
    const before = known.votes.get(term);
    if (before !== undefined && before !== to) {
      this.violated('one-vote', `node ${nodeId} votes for ${before} and for ${to} in term ${term}`);
    }
    known.votes.set(term, to);
    known.promisedTerm = Math.max(known.promisedTerm, term);
    if (durable.term < term || (durable.term === term && durable.vote !== to)) {
      this.violated('durable-promise', `node ${nodeId} sent its vote for ${to} in term ${term} before it was durable`);
    }
  }

  #acknowledges(
    known: NodeRecord,
    nodeId: NodeId,
    { index, term }: { readonly index: LogIndex; readonly term: Term },
    hardState: { readonly term: Term },
  ): void {
    known.promisedTerm = Math.max(known.promisedTerm, term);
    if (hardState.term < term) {
      this.violated(
        'durable-promise',
        `node ${nodeId} acknowledged in term ${term}, but its durable term is ${hardState.term}`,
      );
    }
    // Skip the log checks if the entry is compacted or the node has moved to another term. A delayed response to a
    // deposed leader may acknowledge entries that a newer leader has since overwritten.
    if (hardState.term !== term || index <= known.durable.base) return;
    if (known.durable.last < index) {
      this.violated(
        'durable-promise',
        `node ${nodeId} acknowledged entry ${index} in term ${term}, but its durable log ends at ${known.durable.last}`,
      );
    }
    const ofLeader = this.#sent.get(term)?.get(index);
    const here = known.durable.term(index);
    if (ofLeader !== undefined && ofLeader !== here) {
      this.violated(
        'durable-promise',
        `node ${nodeId} acknowledged entry ${index} of term ${ofLeader}, but stored one of term ${here}`,
      );
    }
  }

  #checkCommit(view: NodeView, before: NodeView | undefined): void {
    const { nodeId, commitIndex } = view;
    if (this.#leaders.size === 0) {
      // The bootstrap entry is committed without a leader, because the cluster has no other member yet.
      this.commits.commit(commitIndex, view.term, () => undefined);
      return;
    }
    // The event that advanced the commit index may also have changed the leader's term or configuration, so accept a
    // quorum under either the old or the new values.
    const terms = [before?.term, view.term].filter((term) => term !== undefined);
    const configurations = [before?.confState, view.confState].filter((state) => state !== undefined);
    for (const term of terms) {
      if (this.#leaders.get(term) !== nodeId) continue;
      for (const confState of configurations) {
        if (!this.#isOnQuorum(confState, commitIndex, term)) continue;
        const holder = this.#holder(confState, commitIndex, term);
        this.#coverage.add('commits', commitIndex - this.commits.last);
        this.commits.commit(commitIndex, term, (index) => holder?.term(index));
        return;
      }
    }
    this.violated(
      'durable-commit',
      `node ${nodeId} committed index ${commitIndex} in term ${view.term}, but no quorum stores an entry of that term there`,
    );
  }

  #isOnQuorum({ voters }: ConfState, index: LogIndex, term: Term): boolean {
    const holders = voters.filter((id) => this.#nodes.get(id)?.durable.has(index, term) === true);
    return voters.length === 0 || holders.length > voters.length / 2;
  }

  /** Returns the least compacted log among the voters that store the entry. */
  #holder({ voters }: ConfState, index: LogIndex, term: Term): DurableTerms | undefined {
    const holders = voters.flatMap((id) => {
      const durable = this.#nodes.get(id)?.durable;
      return durable?.has(index, term) === true ? [durable] : [];
    });
    return holders.sort((a, b) => a.base - b.base)[0];
  }

  #node(nodeId: NodeId): NodeRecord {
    const known = this.#nodes.get(nodeId);
    if (known === undefined) throw new Error(`node ${nodeId} has no log`);
    return known;
  }
}

const isSameEntry = (a: Entry, b: Entry): boolean =>
  a === b || (a.type === b.type && Buffer.compare(a.data, b.data) === 0);
