/**
 * The protocol state of one node and its role transitions (Raft paper, Figure 2).
 *
 * The message handlers (see `step.ts`) modify only the `Raft` object. Outgoing messages and pending writes accumulate
 * here until the next `Ready`.
 *
 * Vote and append responses wait in `afterAppend` until the state that they confirm is durable. Responses to the node
 * itself also wait, so a leader counts towards the quorum only after its own write is durable.
 */
import { type HardState, type LogIndex, NO_NODE, type NodeId, type Term } from '../types.ts';
import { sumOfPayloadBytes } from './entry-size.ts';
import { invariant, RaftInvariantError } from './errors.ts';
import { RaftLog } from './log.ts';
import type { PeerMessage, ProposedEntry } from './message.ts';
import type { CoreConfig, Level } from './options.ts';
import { ReadQueue, type ReadState } from './read-queue.ts';
import { Tracker } from './tracker.ts';

export type Role = 'follower' | 'pre-candidate' | 'candidate' | 'leader';

/** Message types that may be sent only after all pending writes are durable. */
const SENT_AFTER_WRITE: ReadonlySet<Body['type']> = new Set(['append-response', 'vote-response', 'pre-vote-response']);

type WithoutHeader<M> = M extends PeerMessage ? Omit<M, 'from' | 'to' | 'term'> : never;
/** A peer message without its sender, recipient and term. */
export type Body = WithoutHeader<PeerMessage>;

export class Raft {
  readonly config: CoreConfig;
  readonly id: NodeId;
  readonly log: RaftLog;
  readonly tracker: Tracker;
  readonly reads: ReadQueue;

  term: Term = 0;
  vote: NodeId = NO_NODE;
  lead: NodeId = NO_NODE;
  role: Role = 'follower';

  /** Target of the leadership transfer in progress, or `NO_NODE`. A transfer lasts at most one election timeout. */
  transferee: NodeId = NO_NODE;
  /**
   * Index of the latest entry that may be an unapplied configuration change. The leader rejects new changes until it
   * has applied this index.
   */
  pendingConfIndex: LogIndex = 0;
  /** Index of the last restored snapshot. Its configuration includes all changes up to that index. */
  restoredIndex: LogIndex = 0;
  /**
   * Estimated payload size of the entries that this leader has appended but not yet applied. The estimate can be too
   * low, because applying entries of earlier terms also reduces the value.
   */
  uncommittedBytes = 0;

  electionElapsed = 0;
  heartbeatElapsed = 0;
  electionTimeout = 0;

  /** Outgoing messages that do not depend on a pending write. */
  messages: PeerMessage[] = [];
  /** Outgoing messages that must wait until the current state is durable. */
  afterAppend: PeerMessage[] = [];
  readStates: ReadState[] = [];

  constructor(config: CoreConfig) {
    this.config = config;
    this.id = config.id;
    this.log = new RaftLog(config.storage, config.maxCommittedBytesPerReady, config.logger);
    this.tracker = new Tracker(config);
    this.reads = new ReadQueue(config.maxPendingReads);
  }

  get hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.committed };
  }

  logEvent(level: Level, text: () => string): void {
    this.config.logger(level, () => `${this.id.toString(16)} at term ${this.term}: ${text()}`);
  }

  /** Restores the persisted hard state at startup. */
  load({ term, vote, commit }: HardState): void {
    const last = this.log.lastIndex();
    invariant(
      commit >= this.log.committed && commit <= last,
      () => `stored commit index ${commit} is outside the log range [${this.log.committed}, ${last}]`,
    );
    this.log.commitTo(commit);
    this.term = term;
    this.vote = vote;
  }

  // Outgoing messages.

  /**
   * Queues an outgoing message. `term` defaults to the current term. Callers pass the candidate's next term for a
   * pre-vote request or a granted pre-vote, and 0 for a forwarded proposal or read.
   */
  send(to: NodeId, body: Body, term: Term = this.term): void {
    const message = { from: this.id, to, term, ...body } as PeerMessage;
    if (SENT_AFTER_WRITE.has(body.type)) {
      this.afterAppend.push(message);
      return;
    }
    invariant(to !== this.id, () => `node ${this.id} cannot send a ${body.type} message to itself`);
    this.messages.push(message);
  }

  // Role transitions.

  becomeFollower(term: Term, lead: NodeId): void {
    this.#reset(term);
    this.lead = lead;
    this.role = 'follower';
    this.logEvent('info', () => `became follower ${lead === NO_NODE ? 'without a leader' : `of ${lead.toString(16)}`}`);
  }

  /** Enters the pre-vote phase without changing the term or the vote. */
  becomePreCandidate(): void {
    invariant(this.role !== 'leader', () => 'a leader cannot become a pre-candidate');
    this.tracker.resetVotes();
    this.lead = NO_NODE;
    this.role = 'pre-candidate';
    this.logEvent('info', () => 'became pre-candidate');
  }

  becomeCandidate(): void {
    invariant(this.role !== 'leader', () => 'a leader cannot become a candidate');
    this.#reset(this.term + 1);
    this.vote = this.id;
    this.role = 'candidate';
    this.logEvent('info', () => 'became candidate');
  }

  becomeLeader(): void {
    invariant(this.role !== 'follower', () => 'a follower cannot become the leader without an election');
    this.#reset(this.term);
    this.lead = this.id;
    this.role = 'leader';
    const own = this.tracker.progress.get(this.id);
    invariant(own !== undefined, () => `node ${this.id} was elected but is not a member`);
    own.becomeReplicate();
    own.recentActive = true;
    // Block new configuration changes until the existing log is applied, because that log may contain a pending change.
    this.pendingConfIndex = this.log.lastIndex();
    const appended = this.append([{ type: 'normal', data: new Uint8Array(0) }]);
    invariant(appended, () => 'a new leader failed to append the first entry of its term');
    this.logEvent('info', () => 'became leader');
  }

  #reset(term: Term): void {
    if (this.term !== term) {
      invariant(term > this.term, () => `the term cannot decrease from ${this.term} to ${term}`);
      this.term = term;
      this.vote = NO_NODE;
    }
    this.lead = NO_NODE;
    this.electionElapsed = 0;
    this.heartbeatElapsed = 0;
    this.#randomizeElectionTimeout();
    this.transferee = NO_NODE;
    this.tracker.reset(this.id, this.log.lastIndex());
    this.pendingConfIndex = 0;
    this.uncommittedBytes = 0;
    this.reads.clear();
  }

  #randomizeElectionTimeout(): void {
    const { electionTicks, jitterTicks } = this.config;
    const jitter = jitterTicks(electionTicks);
    if (!Number.isSafeInteger(jitter) || jitter < 0 || jitter >= electionTicks)
      throw new RaftInvariantError(
        `jitterTicks returned ${jitter}; expected an integer from 0 to ${electionTicks - 1}`,
      );
    this.electionTimeout = electionTicks + jitter;
  }

  /** True if this node may campaign: it is a voter and has no pending snapshot. */
  get promotable(): boolean {
    return this.tracker.progress.get(this.id)?.isLearner === false && !this.log.hasPendingSnapshot;
  }

  // Appending and committing as the leader.

  /**
   * Appends proposals to the log. Returns false, without appending, if the proposals would raise `uncommittedBytes`
   * above `maxUncommittedBytes`. The limit does not apply if the proposals are empty or `uncommittedBytes` is zero.
   */
  append(proposed: readonly ProposedEntry[]): boolean {
    const bytes = sumOfPayloadBytes(proposed);
    const { maxUncommittedBytes } = this.config;
    if (this.uncommittedBytes > 0 && bytes > 0 && this.uncommittedBytes + bytes > maxUncommittedBytes) {
      this.logEvent(
        'warn',
        () => `dropped a proposal: ${this.uncommittedBytes} bytes are uncommitted (limit ${maxUncommittedBytes})`,
      );
      return false;
    }
    this.uncommittedBytes += bytes;
    const next = this.log.lastIndex() + 1;
    this.log.append(proposed.map(({ type, data }, i) => ({ term: this.term, index: next + i, type, data })));
    // The leader sends itself an acknowledgement, which is delivered only after the entries are durable. Until then,
    // the leader's copy of the entries does not count towards the quorum.
    this.send(this.id, { type: 'append-response', index: this.log.lastIndex() });
    return true;
  }

  tryCommit(): boolean {
    return this.log.tryCommit({ term: this.term, index: this.tracker.quorumMatch() });
  }
}
