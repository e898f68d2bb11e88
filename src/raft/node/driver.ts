/**
 * The event loop of a node, and the only owner of its Raft core (safety rule 2 in ../README.md).
 *
 * All inputs are events in one mailbox. Each iteration passes the pending events to the core, takes one `Ready`, starts
 * the I/O that the `Ready` requires and applies a limited number of committed entries, then yields to Node's event
 * loop. Appends are sent while the local write is still in progress. Votes and acknowledgements, including the leader's
 * own, wait until the write is durable.
 *
 * The driver stops if a write fails or an iteration throws. Pending proposals that are already in the log then reject
 * with `outcome_unknown`.
 */
import { ZkraftError } from '../../common/index.ts';
import {
  type CoreStatus,
  LostEntriesError,
  type Message,
  type PeerMessage,
  type RawNode,
  type Ready,
  type SoftState,
} from '../core/index.ts';
import { encodeMembers, type Member } from '../membership/members.ts';
import type { Applied } from '../replicated-log.ts';
import { CatchUps } from '../snapshot/catch-ups.ts';
import { type SnapshotPolicy, Snapshotter } from '../snapshot/snapshotter.ts';
import { REPLACE_NODE, type SnapshotStore } from '../storage/index.ts';
import { NO_NODE, type NodeId, type SnapshotMetadata } from '../types.ts';
import { AppliedWaiters, ApplyQueue } from './apply.ts';
import { CommitNotifier, ProposalBatcher } from './batching.ts';
import { type CoreSettings, createCore, ELECTION_TICKS, READS_MAX, ReadAhead } from './core-view.ts';
import { notLeader, outcomeUnknown, shuttingDown } from './errors.ts';
import { DiskHealth, type DiskHealthOptions, LeaderExitDetector, PeerActivity } from './health.ts';
import type { NodeObserver, PeerEvents, PeerTransport, Runtime } from './ports.ts';
import { type Proposal, type ProposalLimits, ProposalTable } from './proposals.ts';
import { PendingReads } from './reads.ts';
import { StorageWriter, splitByDurability } from './storage-writer.ts';

export interface DriverOptions<Result> extends CoreSettings<Result>, DiskHealthOptions {
  readonly self: Member;
  readonly store: SnapshotStore;
  readonly transport: PeerTransport;
  readonly observer: NodeObserver;
  /**
   * Minimum time for which a follower waits to hear from its leader before it campaigns. The leader sends ten
   * heartbeats in this period.
   */
  readonly heartbeatTimeoutMs: number;
  /** Minimum time for which a candidate waits for votes before it campaigns again. */
  readonly electionTimeoutMs: number;
  readonly proposals: ProposalLimits;
  readonly snapshots: SnapshotPolicy;
  /** Called when the role, leader or membership changes, and when the driver stops. */
  readonly changed: () => void;
  /** Called at the end of each tick, inside a driver iteration. */
  readonly ticked: () => void;
  readonly failed: (error: ZkraftError) => void;
}

type DriverEvent =
  | { readonly kind: 'tick' }
  | { readonly kind: 'message'; readonly message: PeerMessage }
  | { readonly kind: 'stored' }
  | { readonly kind: 'flush' }
  | { readonly kind: 'call'; readonly work: (core: RawNode) => void };

const EVENTS_PER_ITERATION_MAX = 1_024;
const MESSAGES_MAX = 8_192;
const IDLE_FLUSH_TICKS = 20;

export class Driver<Result> implements PeerEvents {
  readonly #options: DriverOptions<Result>;
  readonly #core: RawNode;
  readonly #mailbox = new Mailbox<DriverEvent>(MESSAGES_MAX);
  readonly #writer: StorageWriter;
  readonly #applies: ApplyQueue;
  readonly #catchUps: CatchUps;
  readonly #snapshots: Snapshotter<Result>;
  readonly #reads = new PendingReads(READS_MAX);
  readonly #proposals: ProposalTable<Result>;
  readonly activity: PeerActivity;
  readonly #leaderExit: LeaderExitDetector;
  #soft: SoftState = { lead: NO_NODE, role: 'follower' };
  #term: number;
  #commitIndex: number;
  #isScheduled = false;
  readonly #batcher: ProposalBatcher;
  #stopReason: 'stopped' | 'failed' | undefined;
  readonly #ticker: Ticker;
  readonly #disk: DiskHealth;
  readonly #commits: CommitNotifier;
  #ticks = 0;
  /** True during a leadership transfer, when new proposals and reads are rejected. */
  #holdsProposals = false;
  readonly #waiters = new AppliedWaiters();

  constructor(options: DriverOptions<Result>) {
    const { log, state, runtime, observer } = options;
    this.#options = options;
    const { hardState } = log.initialState();
    this.#term = hardState.term;
    this.#commitIndex = Math.max(hardState.commit, state.appliedIndex);
    this.activity = new PeerActivity(options.heartbeatTimeoutMs);
    this.#leaderExit = new LeaderExitDetector({ ...options, activity: this.activity });
    this.#proposals = new ProposalTable(options.proposals);
    this.#applies = new ApplyQueue(runtime.now);
    this.#batcher = new ProposalBatcher(runtime, () => this.#post({ kind: 'flush' }));
    this.#writer = new StorageWriter({
      log,
      now: runtime.now,
      done: () => this.#post({ kind: 'stored' }),
      install: (metadata, restored) => this.#install(metadata, restored),
      failed: (error) => this.fail(error),
      appended: (durationMs, entries) => observer.appended?.(durationMs, entries),
    });
    this.#catchUps = new CatchUps({
      ...options,
      progress: () => this.#core.status().progress,
      silentForMs: (id) => this.activity.silentForMs(id, runtime.now()),
    });
    this.#snapshots = new Snapshotter({
      ...options,
      policy: options.snapshots,
      flushCommit: () => this.#writer.flushCommit(),
      catchUps: this.#catchUps,
      enqueue: (work) => this.#post({ kind: 'call', work }),
      failed: (error) => this.fail(error),
    });
    this.#disk = new DiskHealth(options);
    this.#ticker = new Ticker({
      runtime,
      tickMs: () => this.#tickMs(),
      tick: () => this.#post({ kind: 'tick' }),
      lag: (lagMs) => observer.eventLoopLag?.(lagMs),
    });
    this.#commits = new CommitNotifier({ ...options, enqueue: (work) => this.#enqueue(work) });
    const readAhead = new ReadAhead({
      log,
      enqueue: (work) => this.#enqueue((core) => work(() => core.reportEntriesLoaded())),
      failed: (error) => this.fail(error),
    });
    this.#core = createCore(
      options,
      readAhead,
      () => this.#snapshots.requestSnapshot(),
      () => this.#holdsProposals,
    );
  }

  // State.

  get id(): NodeId {
    return this.#options.id;
  }

  get role(): SoftState['role'] {
    return this.#soft.role;
  }

  /** Current leader, or `NO_NODE` if unknown. */
  get lead(): NodeId {
    return this.#soft.lead;
  }

  get isLeader(): boolean {
    return this.#soft.role === 'leader' && this.#stopReason === undefined;
  }

  get term(): number {
    return this.#term;
  }

  get commitIndex(): number {
    return this.#commitIndex;
  }

  get snapshotIndex(): number {
    return this.#snapshots.index;
  }

  get stopReason(): 'stopped' | 'failed' | undefined {
    return this.#stopReason;
  }

  get proposalsInFlight(): number {
    return this.#proposals.inFlight;
  }

  get messagesDropped(): number {
    return this.#mailbox.dropped;
  }

  /** True during a leadership transfer. The leader's periodic duties must not start new work then. */
  get isTransferring(): boolean {
    return this.#holdsProposals;
  }

  // Inputs.

  /** Starts the driver. Resolves once all entries known to be committed have been applied. */
  async start(): Promise<void> {
    await this.#disk.checkFreeSpace();
    const { state, log, id, self } = this.#options;
    const { voters, votersOutgoing } = state.confState;
    this.#ticker.start();
    // A sole voter campaigns without waiting for an election timeout, because no other node can be the leader.
    if (voters.length === 1 && voters[0] === id && votersOutgoing.length === 0) {
      // Record the initial configuration as entry 1, so that joining nodes learn the configuration from the log. If a
      // crash loses that entry, the node finds an empty log at its next start and writes the entry again.
      const isNewCluster = log.lastIndex() === 0;
      if (isNewCluster) this.#core.bootstrap([{ id, context: encodeMembers([self]) }]);
      // Wait until the committed entries are applied, because the core does not campaign while a committed
      // configuration change is still unapplied.
      const applied = this.whenApplied(isNewCluster ? 1 : this.#commitIndex);
      void applied.then(() => this.call((core) => core.campaign())).catch(() => {});
    }
    this.#schedule();
    await this.whenApplied(this.#commitIndex);
  }

  receive(message: PeerMessage): void {
    if (this.#stopReason === undefined && this.#mailbox.postMessage({ kind: 'message', message })) this.#schedule();
  }

  unreachable(nodeId: NodeId): void {
    this.#enqueue((core) => core.reportUnreachable(nodeId));
  }

  peerExited(nodeId: NodeId): void {
    this.#enqueue(() => this.#leaderExit.peerExited(nodeId));
  }

  snapshotSent(nodeId: NodeId, outcome: 'arrived' | 'failed'): void {
    this.#enqueue((core) => core.reportSnapshot(nodeId, outcome));
  }

  /** Runs `work` in a driver iteration. Other modules access the core only in this way. */
  call<T>(work: (core: RawNode) => T): Promise<T> {
    const rejection = this.#stoppedError();
    if (rejection !== undefined) return Promise.reject(rejection);
    return new Promise<T>((resolve, reject) => {
      this.#post({
        kind: 'call',
        work: (core) => {
          const stopped = this.#stoppedError();
          if (stopped !== undefined) return reject(stopped);
          // An exception from `work` rejects the caller's promise and must not stop the driver.
          try {
            resolve(work(core));
          } catch (error) {
            reject(error);
          }
        },
      });
    });
  }

  coreStatus(): Promise<CoreStatus> {
    return this.call((core) => core.status());
  }

  /** Queues a proposal and resolves once it is applied. See `ProposalOptions` for `deferrable`. */
  propose(data: Uint8Array, deferrable = false): Promise<Applied<Result>> {
    const rejection = this.#notServingError() ?? this.#disk.diskFullError() ?? this.#proposals.limitError(data.length);
    if (rejection !== undefined) return Promise.reject(rejection);
    const { runtime, observer } = this.#options;
    return new Promise((resolve, reject) => {
      const proposedMs = runtime.now();
      const done = (applied: Applied<Result>): void => {
        observer.committed?.(runtime.now() - proposedMs);
        resolve(applied);
      };
      this.#proposals.enqueue({ data, resolve: done, reject });
      if (deferrable) this.#batcher.flushSoon();
      else if (this.#proposals.hasAppended) this.#batcher.flushAfterApply();
      else this.#batcher.flushNow();
    });
  }

  readIndex(): Promise<number> {
    const rejection = this.#notServingError();
    if (rejection !== undefined) return Promise.reject(rejection);
    if (this.#reads.isFull) {
      return Promise.reject(
        new ZkraftError('overloaded', `too many reads are waiting for the Raft leader (limit ${READS_MAX})`, {
          remedy: 'retry later',
        }),
      );
    }
    return new Promise((resolve, reject) => {
      this.#reads.enqueue({ resolve, reject });
      this.#batcher.flushNow();
    });
  }

  /** Runs `append`, which proposes one entry directly to the core, and resolves once that entry is applied. */
  proposeDirect(append: (core: RawNode) => { index: number; term: number }): Promise<Applied<Result>> {
    return new Promise<Applied<Result>>((resolve, reject) => {
      const proposal: Proposal<Result> = { data: NO_BYTES, resolve, reject };
      this.call((core) => {
        const { index, term } = append(core);
        this.#proposals.adopt(proposal, index, term);
      }).catch(reject);
    });
  }

  whenApplied(index: number): Promise<void> {
    const isDone = this.#options.state.appliedIndex >= index || this.#stopReason !== undefined;
    return isDone ? Promise.resolve() : this.#waiters.until(index);
  }

  /**
   * Blocks or unblocks new proposals and reads for a leadership transfer. Proposals and reads that were already
   * accepted are not affected.
   */
  holdProposals(holds: boolean): void {
    this.#holdsProposals = holds;
  }

  async stop(): Promise<void> {
    if (this.#stopReason !== undefined) return;
    await this.#snapshots.settled();
    const flushed = this.#writer.flushCommit();
    this.#finish('stopped', outcomeUnknown('this node stopped'));
    await flushed;
  }

  fail(error: unknown): void {
    if (this.#stopReason !== undefined) return;
    const failure =
      error instanceof LostEntriesError
        ? new ZkraftError('log_corrupt', `the Raft directory is an older copy: ${error.message}`, {
            field: 'raft_dir',
            cause: error,
            remedy: REPLACE_NODE,
          })
        : ZkraftError.from(error);
    // The host logs the error itself, as the one with which it exits.
    this.#options.logger.error({ code: failure.code }, 'Raft node failed and is stopping');
    this.#finish('failed', outcomeUnknown('this node failed', error));
    this.#options.failed(failure);
  }

  // The event loop.

  #post(event: DriverEvent): void {
    if (this.#stopReason !== undefined && event.kind !== 'call') return;
    this.#mailbox.post(event);
    this.#schedule();
  }

  /** Queues `work` for a driver iteration. The work is dropped if the driver stops first. */
  #enqueue(work: (core: RawNode) => void): void {
    if (this.#stopReason !== undefined) return;
    this.#post({ kind: 'call', work: (core) => this.#stopReason === undefined && work(core) });
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#options.runtime.defer(() => {
      this.#isScheduled = false;
      try {
        this.#iterate();
      } catch (error) {
        this.fail(error);
      }
      // A stopped driver also empties its mailbox, so that every queued call is rejected.
      if (this.#mailbox.size > 0) this.#schedule();
    });
  }

  #iterate(): void {
    for (const event of this.#mailbox.take(EVENTS_PER_ITERATION_MAX)) {
      // Continue after a failure, because the remaining events may include calls that must be rejected.
      try {
        this.#handle(event);
      } catch (error) {
        this.fail(error);
      }
    }
    if (this.#stopReason !== undefined) return;
    if (this.#core.hasReady()) this.#handleReady(this.#core.ready());
    this.#commits.poll(this.#core);
    this.#applySlice();
    if (!this.#applies.isEmpty || this.#core.hasReady()) this.#schedule();
  }

  #handle(event: DriverEvent): void {
    if (this.#stopReason !== undefined && event.kind !== 'call') return;
    switch (event.kind) {
      case 'tick':
        this.#tick();
        return;
      case 'message':
        this.#step(event.message);
        return;
      case 'stored':
        for (const message of this.#writer.takeDone()) this.#dispatch(message);
        return;
      case 'flush':
        this.#batcher.flushed();
        this.#proposals.flush(this.#core, this.#options.maxMessageBytes, () => this.notLeader());
        this.#flushReads();
        return;
      case 'call':
        event.work(this.#core);
    }
  }

  #step(message: PeerMessage): void {
    if (message.to !== this.#options.id) return;
    this.activity.recordMessage(message.from, this.#options.runtime.now());
    this.#leaderExit.recordMessage(message.from);
    // If the disk is nearly full, drop the append as if the network had lost it. The leader will send it again.
    if (message.type === 'append' && message.entries.length > 0 && this.#disk.isFull) return;
    this.#core.step(message);
  }

  #flushReads(): void {
    if (this.#reads.queued === 0) return;
    if (this.#core.readIndex(this.#reads.startBatch()) === 'dropped') this.#reads.fail(this.notLeader());
  }

  #handleReady(ready: Ready): void {
    if (ready.hardState !== undefined) {
      if (ready.hardState.term !== this.#term) this.#reads.fail(this.notLeader());
      this.#term = ready.hardState.term;
      this.#commitIndex = ready.hardState.commit;
    }
    if (ready.softState !== undefined) this.#updateRole(ready.softState);
    const { immediate, afterWrite } = splitByDurability(ready.messages, ready.storageAppend !== undefined);
    for (const message of immediate) this.#dispatch(message);
    if (ready.snapshot !== undefined) this.#snapshots.installStarted();
    if (ready.storageAppend !== undefined) this.#writer.write(ready.storageAppend, afterWrite);
    if (ready.storageApply !== undefined) this.#applies.push(ready.storageApply);
    for (const { context, index } of ready.readStates) this.#reads.confirmed(context, index);
    this.#reads.applied(this.#options.state.appliedIndex);
  }

  #dispatch(message: Message): void {
    const isLocal = message.type === 'storage-append-response' || message.type === 'storage-apply-response';
    if (isLocal || message.to === this.#options.id) this.#core.step(message);
    else if (message.type === 'snapshot') {
      this.#catchUps.started(message.to);
      this.#options.transport.sendSnapshot(message);
    } else this.#options.transport.send(message);
  }

  #updateRole(soft: SoftState): void {
    const before = this.#soft;
    this.#soft = soft;
    if (soft.lead !== before.lead && soft.lead !== NO_NODE) this.#options.observer.leaderChanged?.();
    if (before.role === 'leader' && soft.role !== 'leader') {
      this.#holdsProposals = false;
      this.#proposals.rejectAppended(outcomeUnknown('this node lost its leadership'));
      this.#proposals.dropQueue(this.notLeader());
      this.#reads.fail(this.notLeader());
    }
    const { role, lead } = soft;
    this.#options.logger.info({ role, lead: this.#nameOf(lead), term: this.#term }, 'Raft role or leader changed');
    this.#options.changed();
  }

  // Applying committed entries.

  #applySlice(): void {
    if (this.#applies.isEmpty) return;
    const { runtime, observer, state } = this.#options;
    const startMs = runtime.now();
    const count = this.#applies.run(
      (entry) => {
        const members = state.members;
        const applied = state.apply(entry, (change) => this.#core.applyConfChange(change, entry.index));
        this.#proposals.applied(entry.index, entry.term)?.resolve(applied);
        if (entry.type !== 'normal' || state.members !== members) this.#membersChanged();
      },
      (response) => this.#core.step(response),
    );
    if (count > 0) observer.applied?.(runtime.now() - startMs, count);
    this.#reads.applied(state.appliedIndex);
    this.#waiters.applied(state.appliedIndex);
    if (!this.#proposals.hasAppended) this.#batcher.applied();
    this.#snapshots.poll();
  }

  #membersChanged(): void {
    const members = this.#options.state.members.all();
    this.activity.keepOnly(members.map(({ nodeId }) => nodeId));
    this.#options.transport.setMembers(members);
    this.#options.changed();
  }

  /** Reads a snapshot received from the leader, and restores it after the entries already queued have been applied. */
  #install(metadata: SnapshotMetadata, restored: () => void): void {
    this.#snapshots.load(metadata).then(
      (image) => {
        this.#applies.pushRestore(this.#options.state.restore(image, metadata), () => {
          this.#snapshots.installed(metadata);
          this.#membersChanged();
          restored();
        });
        this.#schedule();
      },
      (error: unknown) => this.fail(error),
    );
  }

  // Ticks.

  #tickMs(): number {
    const { heartbeatTimeoutMs, electionTimeoutMs } = this.#options;
    const isCandidate = this.#soft.role === 'candidate' || this.#soft.role === 'pre-candidate';
    return (isCandidate ? electionTimeoutMs : heartbeatTimeoutMs) / ELECTION_TICKS;
  }

  #tick(): void {
    this.#ticks += 1;
    if (this.#ticks % IDLE_FLUSH_TICKS === 0 && this.#writer.inFlight === 0) void this.#writer.flushCommit();
    this.#snapshots.poll();
    // A node with a stalled disk steps down. The core also receives no ticks, so that the node does not campaign.
    if (this.#disk.mayLead()) {
      this.#core.tick();
      this.#leaderExit.tick(this.#core, this.#soft);
    } else this.#core.stepDown();
    this.#options.ticked();
  }

  // Errors and shutdown.

  notLeader(): ZkraftError {
    const { id, state } = this.#options;
    return notLeader(this.#soft.lead, this.#soft.lead === id ? undefined : state.members.get(this.#soft.lead));
  }

  #stoppedError(): ZkraftError | undefined {
    return this.#stopReason === undefined ? undefined : shuttingDown();
  }

  #notServingError(): ZkraftError | undefined {
    if (this.#stopReason !== undefined) return this.#stoppedError();
    return this.isLeader && !this.#holdsProposals ? undefined : this.notLeader();
  }

  #nameOf(id: NodeId): string | undefined {
    return id === NO_NODE ? undefined : (this.#options.state.members.get(id)?.name ?? String(id));
  }

  #finish(stopReason: 'stopped' | 'failed', outcomeError: ZkraftError): void {
    this.#stopReason = stopReason;
    this.#ticker.stop();
    this.#commits.stop();
    this.#batcher.stop();
    this.#soft = { lead: NO_NODE, role: 'follower' };
    const stopping = shuttingDown();
    this.#proposals.rejectAppended(outcomeError);
    this.#proposals.dropQueue(stopping);
    this.#reads.fail(stopping);
    this.#waiters.applied(Number.POSITIVE_INFINITY);
    this.#options.changed();
  }
}

const NO_BYTES = new Uint8Array(0);

/**
 * The driver's FIFO event queue. Peer messages beyond a limit are dropped, which Raft tolerates. Local events, such as
 * completed writes, are bounded by their sources and are never dropped.
 */
export class Mailbox<Event> {
  readonly #messagesMax: number;
  #events: { readonly event: Event; readonly isMessage: boolean }[] = [];
  #messages = 0;
  #dropped = 0;

  constructor(messagesMax: number) {
    this.#messagesMax = messagesMax;
  }

  get size(): number {
    return this.#events.length;
  }

  /** Number of peer messages dropped since the node started. */
  get dropped(): number {
    return this.#dropped;
  }

  post(event: Event): void {
    this.#events.push({ event, isMessage: false });
  }

  /** Queues a peer message. If the message limit has been reached, drops the message and returns false. */
  postMessage(event: Event): boolean {
    if (this.#messages >= this.#messagesMax) {
      this.#dropped += 1;
      return false;
    }
    this.#messages += 1;
    this.#events.push({ event, isMessage: true });
    return true;
  }

  take(countMax: number): readonly Event[] {
    const taken = this.#events.splice(0, countMax);
    for (const { isMessage } of taken) if (isMessage) this.#messages -= 1;
    return taken.map(({ event }) => event);
  }
}

export interface TickerOptions {
  readonly runtime: Runtime;
  readonly tickMs: () => number;
  readonly tick: () => void;
  /** Called with the delay of each tick beyond its scheduled time. */
  readonly lag: (lagMs: number) => void;
}

/**
 * Generates the core's ticks. Missed ticks are not replayed, so a process that was paused does not time out at once
 * when it resumes. It can first handle the messages that arrived during the pause.
 */
export class Ticker {
  readonly #options: TickerOptions;
  #cancel: () => void = () => {};

  constructor(options: TickerOptions) {
    this.#options = options;
  }

  start(): void {
    const { runtime, tickMs, tick, lag } = this.#options;
    const waitMs = tickMs();
    const dueMs = runtime.now() + waitMs;
    this.#cancel = runtime.after(waitMs, () => {
      lag(Math.max(0, runtime.now() - dueMs));
      this.start();
      tick();
    });
  }

  stop(): void {
    this.#cancel();
  }
}
