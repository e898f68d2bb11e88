/**
 * The public interface of the Raft core. The host submits events and collects the resulting work as a `Ready`.
 *
 * All methods are synchronous and must not be called re-entrantly. README.md lists the host's obligations, including
 * the required order of writes and sends.
 */
import { type ConfState, EMPTY_HARD_STATE, type HardState, type LogIndex, NO_NODE, type NodeId } from '../types.ts';
import { type ConfChange, encodeConfChange } from './conf-change.ts';
import type { Configuration } from './configuration.ts';
import { invariant, RaftConfigError } from './errors.ts';
import { onSnapshotReport, onUnreachable, proposeAsLeader, transferTo } from './leader.ts';
import { applyConfChange, restoreConfiguration } from './membership.ts';
import {
  isResponse,
  type Message,
  type ProposalOutcome,
  type ProposedEntry,
  type ReadOutcome,
  type StepOutcome,
} from './message.ts';
import { type CoreOptions, completeOptions } from './options.ts';
import type { Progress } from './progress.ts';
import { Raft } from './raft.ts';
import { readAsLeader } from './reads.ts';
import {
  appendWork,
  applyAcknowledgement,
  applyWork,
  isEmptyHardState,
  type Ready,
  type SoftState,
  sameHardState,
  sameSoftState,
  writeAcknowledgement,
} from './ready.ts';
import { broadcastCommit, holdsCommit, sendPendingEntries } from './replication.ts';
import { startElection, step, tick } from './step.ts';

export interface BootstrapMember {
  readonly id: NodeId;
  /** Opaque data, such as an address, stored in the entry that adds the member. */
  readonly context?: Uint8Array;
}

export class RawNode {
  readonly #raft: Raft;
  readonly #async: boolean;
  /** The leader and role that were last reported to the host, used to detect changes. */
  #softState: SoftState;
  /** The term, vote and commit index that the host last received for storage, used to detect changes. */
  #hardState: HardState;
  /** Self-addressed messages that the next `advance` delivers (synchronous writes only). */
  #onAdvance: Message[] | undefined;

  constructor(options: CoreOptions) {
    const config = completeOptions(options);
    const raft = new Raft(config);
    const { hardState, confState } = config.storage.initialState();
    restoreConfiguration(raft, confState);
    if (!isEmptyHardState(hardState)) raft.load(hardState);
    if (config.applied > 0) raft.log.appliedTo(config.applied, 0);
    raft.becomeFollower(raft.term, NO_NODE);
    this.#raft = raft;
    this.#async = config.asyncStorageWrites;
    this.#softState = this.#currentSoftState();
    this.#hardState = raft.hardState;
  }

  // Inputs.

  tick(): void {
    tick(this.#raft);
  }

  /** Starts an election, with a pre-vote if enabled. Has no effect on a leader or on a node that may not campaign. */
  campaign(): void {
    startElection(this.#raft);
  }

  /** Processes a message from a peer, or a response to an asynchronous write or apply request. */
  step(message: Message): StepOutcome {
    const fromStorage = message.type === 'storage-append-response' || message.type === 'storage-apply-response';
    if (!fromStorage && isResponse(message) && !this.#raft.tracker.progress.has(message.from)) return 'unknown-peer';
    return step(this.#raft, message);
  }

  propose(data: Uint8Array): ProposalOutcome {
    return this.#propose([{ type: 'normal', data }]);
  }

  /**
   * Proposes several entries together, so that they can share append messages. The leader appends either the whole
   * batch or nothing. The outcome contains the index of the batch's last entry.
   */
  proposeBatch(batch: readonly Uint8Array[]): ProposalOutcome {
    return this.#propose(batch.map((data) => ({ type: 'normal', data })));
  }

  /**
   * Proposes a configuration change, which takes effect when the host passes the committed entry to `applyConfChange`.
   * If the leader rejects the change, the leader appends an empty entry instead and gives the reason in the outcome.
   */
  proposeConfChange(change: ConfChange): ProposalOutcome {
    return this.#propose([encodeConfChange(change)]);
  }

  #propose(entries: readonly ProposedEntry[]): ProposalOutcome {
    const raft = this.#raft;
    if (raft.role === 'leader') return proposeAsLeader(raft, entries);
    if (raft.role !== 'follower' || raft.lead === NO_NODE) return { status: 'dropped', reason: 'no-leader' };
    if (!raft.config.forwardProposals) return { status: 'dropped', reason: 'not-leader' };
    raft.send(raft.lead, { type: 'propose', origin: raft.id, entries }, 0);
    return { status: 'forwarded', to: raft.lead };
  }

  /**
   * Applies a committed configuration change, and returns the `ConfState` to store in snapshots. The host must call
   * this method for every committed configuration entry. To skip a change, the host instead passes an `update` step for
   * node ID 0, which has no effect.
   *
   * With asynchronous writes, pass the entry's `index`, so that the core can skip a change that a more recent snapshot
   * already includes.
   */
  applyConfChange(change: ConfChange, index?: LogIndex): ConfState {
    return applyConfChange(this.#raft, change, index);
  }

  /**
   * Requests a linearizable read. If the leader confirms the read, a later `Ready` contains a `ReadState` with the same
   * `context`.
   */
  readIndex(context: Uint8Array): ReadOutcome {
    const raft = this.#raft;
    if (raft.role === 'leader') return readAsLeader(raft, { origin: raft.id, context });
    if (raft.role !== 'follower' || raft.lead === NO_NODE) return 'dropped';
    raft.send(raft.lead, { type: 'read-index', origin: raft.id, context }, 0);
    return 'pending';
  }

  /**
   * Requests a leadership transfer to a voter. A follower forwards the request to the leader. The leader abandons a
   * transfer that does not complete within one election timeout.
   */
  transferLeader(to: NodeId): void {
    const raft = this.#raft;
    if (raft.role === 'leader') transferTo(raft, to);
    else if (raft.role === 'follower' && raft.lead !== NO_NODE)
      raft.send(raft.lead, { type: 'transfer-leader', transferee: to });
  }

  /** Makes a leader a follower in the same term, for example because its disk has stalled. */
  stepDown(): void {
    const raft = this.#raft;
    if (raft.role === 'leader') raft.becomeFollower(raft.term, NO_NODE);
  }

  /**
   * Makes a follower forget its current leader, so that the follower can grant votes without waiting for an election
   * timeout. Has no effect with lease-based reads.
   */
  forgetLeader(): void {
    const raft = this.#raft;
    if (raft.role === 'follower' && raft.config.readOnly !== 'lease-based') raft.lead = NO_NODE;
  }

  /** Reports that a message to a peer could not be sent. */
  reportUnreachable(id: NodeId): void {
    if (this.#raft.role === 'leader') onUnreachable(this.#raft, id);
  }

  /** Reports the result of a snapshot transfer. Without this report, replication to the peer can stall indefinitely. */
  reportSnapshot(id: NodeId, status: 'arrived' | 'failed'): void {
    if (this.#raft.role === 'leader') onSnapshotReport(this.#raft, id, status === 'arrived');
  }

  /** Reports that entries for which `StorageView.isLoaded` returned false may now be in memory. */
  reportEntriesLoaded(): void {
    if (this.#raft.role === 'leader') sendPendingEntries(this.#raft);
  }

  /**
   * True if this leader could send a follower a newer commit index but has not done so yet. See
   * `CoreOptions.holdCommits`.
   */
  get holdsCommit(): boolean {
    return this.#raft.role === 'leader' && holdsCommit(this.#raft);
  }

  /** Sends a deferred commit index to the followers that need it. */
  broadcastCommit(): void {
    if (this.#raft.role === 'leader') broadcastCommit(this.#raft);
  }

  // Outputs.

  hasReady(): boolean {
    const { log, messages, afterAppend, readStates, hardState } = this.#raft;
    return (
      messages.length > 0 ||
      afterAppend.length > 0 ||
      readStates.length > 0 ||
      log.unstable.hasPendingEntries ||
      log.unstable.pendingSnapshot() !== undefined ||
      log.hasCommittedPage(!this.#async) ||
      !sameSoftState(this.#currentSoftState(), this.#softState) ||
      (!isEmptyHardState(hardState) && !sameHardState(hardState, this.#hardState))
    );
  }

  /**
   * Returns the pending work. Each item is returned only once. With synchronous writes, the host must call `advance`
   * before it calls `ready` again.
   */
  ready(): Ready {
    const raft = this.#raft;
    invariant(this.#onAdvance === undefined, () => 'ready was called twice without advance being called in between');
    const { hardState } = raft;
    const softState = this.#currentSoftState();
    const snapshot = raft.log.unstable.pendingSnapshot();
    const entries = raft.log.unstable.pendingEntries();
    const committedEntries = raft.log.committedPage(!this.#async);
    const written = {
      entries,
      hardState: sameHardState(hardState, this.#hardState) ? undefined : hardState,
      snapshot,
    };
    const afterWrite = this.#async ? [] : raft.afterAppend.filter(({ to }) => to !== raft.id);
    // Set every field, even to `undefined`. Adding optional fields with object spreads made the Raft simulator about
    // 10% slower.
    const ready: Ready = {
      entries,
      hardState: written.hardState,
      snapshot,
      softState: sameSoftState(softState, this.#softState) ? undefined : softState,
      readStates: raft.readStates,
      committedEntries,
      messages: afterWrite.length === 0 ? raft.messages : [...raft.messages, ...afterWrite],
      mustSync:
        entries.length > 0 || hardState.term !== this.#hardState.term || hardState.vote !== this.#hardState.vote,
      storageAppend: this.#async ? appendWork(raft, written) : undefined,
      storageApply: this.#async ? applyWork(raft, committedEntries) : undefined,
    };
    if (!this.#async) this.#onAdvance = this.#toSelf(ready);
    this.#accept(ready, softState, hardState);
    return ready;
  }

  #toSelf(ready: Ready): Message[] {
    const raft = this.#raft;
    const toSelf: Message[] = raft.afterAppend.filter(({ to }) => to === raft.id);
    const written = writeAcknowledgement(raft, ready);
    if (written !== undefined) toSelf.push(written);
    if (ready.committedEntries.length > 0) toSelf.push(applyAcknowledgement(raft, ready.committedEntries));
    return toSelf;
  }

  #accept(ready: Ready, softState: SoftState, hardState: HardState): void {
    const raft = this.#raft;
    this.#softState = softState;
    this.#hardState = hardState;
    raft.messages = [];
    raft.afterAppend = [];
    raft.readStates = [];
    raft.log.unstable.markInProgress();
    raft.log.applyingPage(ready.committedEntries, !this.#async);
  }

  /** Reports that the host has written, sent and applied the last `Ready`. For synchronous writes only. */
  advance(): void {
    invariant(!this.#async, () => 'advance must not be called on a node that uses asynchronous writes');
    const toSelf = this.#onAdvance ?? [];
    this.#onAdvance = undefined;
    for (const message of toSelf) step(this.#raft, message);
  }

  /**
   * Initializes a new cluster by appending one committed configuration change per member. The storage must be empty,
   * and all initial members must pass the same list.
   */
  bootstrap(members: readonly BootstrapMember[]): void {
    const raft = this.#raft;
    if (members.length === 0) throw new RaftConfigError('bootstrap needs at least one member');
    if (raft.config.storage.lastIndex() !== 0 || raft.log.lastIndex() !== 0)
      throw new RaftConfigError('bootstrap needs empty storage, but the log already has entries');
    const changes = members.map(
      ({ id, context }): ConfChange => ({
        version: 1,
        change: { kind: 'add-voter', nodeId: id },
        context: context ?? new Uint8Array(0),
      }),
    );
    this.#hardState = EMPTY_HARD_STATE;
    raft.becomeFollower(1, NO_NODE);
    raft.log.append(changes.map((change, i) => ({ term: 1, index: i + 1, ...encodeConfChange(change) })));
    raft.log.commitTo(members.length);
    // Apply the changes now, so that an election is possible. The host later applies the same changes from the
    // committed entries, which is harmless.
    for (const change of changes) applyConfChange(raft, change, undefined);
  }

  // Inspection.

  status(): CoreStatus {
    return statusOf(this.#raft);
  }

  /** Overrides the randomized election timeout until it is next reset. For simulations and tests. */
  setElectionTimeout(ticks: number): void {
    this.#raft.electionTimeout = ticks;
  }

  #currentSoftState(): SoftState {
    return { lead: this.#raft.lead, role: this.#raft.role };
  }
}

/** A point-in-time copy of the core's state. */
export interface CoreStatus extends HardState, SoftState {
  readonly id: NodeId;
  readonly applied: LogIndex;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly transferee: NodeId;
  readonly configuration: Configuration;
  /** Replication progress by node ID. Empty unless this node is the leader. */
  readonly progress: ReadonlyMap<NodeId, Progress>;
}

function statusOf(raft: Raft): CoreStatus {
  const { log, tracker } = raft;
  const progress = new Map<NodeId, Progress>();
  if (raft.role === 'leader') for (const [id, known] of tracker.progress) progress.set(id, known.clone());
  return {
    ...raft.hardState,
    id: raft.id,
    lead: raft.lead,
    role: raft.role,
    applied: log.applied,
    firstIndex: log.firstIndex(),
    lastIndex: log.lastIndex(),
    transferee: raft.transferee,
    configuration: tracker.configuration,
    progress,
  };
}
