/**
 * The public API of a Raft node: `ReplicatedLog` plus membership changes and leadership transfer.
 * Startup, bootstrap and join are in `lifecycle.ts`.
 */
import { ZkraftError } from '../../common/index.ts';
import { idsOf, type Member, placeholderMember, roleOf } from '../membership/members.ts';
import { transferLeadership } from '../membership/transfer.ts';
import type { Applied, ProposalOptions, RaftState, ReplicatedLog, StateMachine } from '../replicated-log.ts';
import { type ConfState, NO_NODE } from '../types.ts';
import type { Driver } from './driver.ts';
import { shuttingDown } from './errors.ts';
import type { RunningNode } from './lifecycle.ts';
import { NodeLifecycle, type RaftNodeOptions } from './lifecycle.ts';
import type { Refusal, TransportHost } from './ports.ts';
import { MemberSummaryCache, type NodeGauges, type NodeStatus, type PeerStatus, type SnapshotInfo } from './status.ts';

export class RaftNode<Result> implements ReplicatedLog<Result> {
  readonly #options: RaftNodeOptions;
  readonly #lifecycle: NodeLifecycle<Result>;
  readonly #listeners = new Set<(status: NodeStatus) => void>();
  readonly #memberSummary = new MemberSummaryCache();
  #lastNotified = '';

  constructor(options: RaftNodeOptions) {
    this.#options = options;
    this.#lifecycle = new NodeLifecycle(options, () => this.#notifyListeners());
  }

  /** Opens and validates the node's storage. Must be called before `start`. */
  open(): Promise<void> {
    return this.#lifecycle.open();
  }

  start(machine: StateMachine<Result>): Promise<void> {
    return this.#lifecycle.start(machine);
  }

  /** The interface through which the transport delivers handshakes and messages. */
  get transportHost(): TransportHost {
    return this.#lifecycle;
  }

  // Commands and reads.

  propose(data: Uint8Array, options: ProposalOptions = {}): Promise<Applied<Result>> {
    return this.#withDriver((driver) => driver.propose(data, options.deferrable));
  }

  readIndex(): Promise<number> {
    return this.#withDriver((driver) => driver.readIndex());
  }

  // Status.

  status(): NodeStatus {
    const running = this.#running;
    const { name } = this.#options;
    const { clusterId, nodeId: incarnation } = this.#lifecycle.identity();
    const leader = this.#leader();
    return {
      ...this.briefStatus(),
      nodeId: name,
      clusterId: clusterId ?? '',
      generation: running?.state.members.generation ?? 0,
      predecessors: running?.state.members.predecessors ?? [],
      leaderId: leader?.name,
      leaderAddress: leader?.clientAddress,
      snapshotIndex: running?.driver.snapshotIndex ?? 0,
      incarnation,
      isWaiting: clusterId === undefined,
      ...this.#memberSummary.of(running?.state),
    };
  }

  briefStatus(): Pick<NodeStatus, 'state' | 'term' | 'commitIndex' | 'appliedIndex' | 'isFull'> {
    const running = this.#running;
    return {
      state: this.#state(),
      term: running?.driver.term ?? 0,
      commitIndex: running?.driver.commitIndex ?? 0,
      appliedIndex: running?.state.appliedIndex ?? 0,
      isFull: running !== undefined && this.#options.freeSpace?.isLow === true,
    };
  }

  /** The cluster configuration at this node's applied index. */
  get confState(): ConfState | undefined {
    return this.#running?.state.confState;
  }

  onStateChange(listener: (status: NodeStatus) => void): () => void {
    this.#listeners.add(listener);
    return () => {
      this.#listeners.delete(listener);
    };
  }

  /**
   * Lists the members known to this node, even if the cluster has no leader. On the leader, the result includes each
   * member's replication progress.
   */
  async peers(): Promise<readonly PeerStatus[]> {
    const running = this.#running;
    if (running === undefined) return [];
    const { driver, state } = running;
    const core = driver.isLeader ? await driver.coreStatus().catch(() => undefined) : undefined;
    const nowMs = this.#options.runtime.now();
    return idsOf(state.confState).map((id) => {
      const progress = core?.progress.get(id);
      const link = id === driver.id ? undefined : this.#lifecycle.transport?.link?.(id);
      return {
        ...(state.members.get(id) ?? placeholderMember(id)),
        role: roleOf(state.confState, id) ?? 'learner',
        isSelf: id === driver.id,
        isLeader: id === driver.lead,
        ...(link !== undefined && { link }),
        ...(core !== undefined &&
          progress !== undefined && {
            progress: {
              matchIndex: progress.match,
              lagEntries: core.lastIndex - progress.match,
              state: progress.state,
              isActive: id === driver.id || driver.activity.isActive(id, nowMs),
              silentMs: driver.activity.silentForMs(id, nowMs),
            },
          }),
      };
    });
  }

  /** Lists recently rejected peers, most recent first. `agoMs` is the time since the last rejection. */
  refusals(): readonly (Refusal & { readonly agoMs: number })[] {
    const nowMs = this.#options.runtime.now();
    return (this.#lifecycle.transport?.refusals?.() ?? []).map((refusal) => ({
      ...refusal,
      agoMs: Math.max(0, nowMs - refusal.lastMs),
    }));
  }

  /** Lists the snapshots recorded in this node's log, oldest first. */
  snapshotInfo(): readonly SnapshotInfo[] {
    return (this.#running?.log.recordedSnapshots() ?? []).filter(({ index }) => index > 0);
  }

  async measure(): Promise<NodeGauges> {
    const { state, term, commitIndex, appliedIndex, peers } = this.status();
    const lags = (await this.peers()).flatMap(({ name, isSelf, progress }) =>
      isSelf || progress === undefined ? [] : [[name, progress.lagEntries] as const],
    );
    return {
      state: { Leader: 2, Candidate: 1, Follower: 0, Learner: 0, Shutdown: -1 }[state],
      term,
      commitIndex,
      appliedIndex,
      peers,
      isLeader: state === 'Leader',
      proposalsInFlight: this.#running?.driver.proposalsInFlight ?? 0,
      messagesDropped: this.#running?.driver.messagesDropped ?? 0,
      peerLagEntries: new Map(lags),
    };
  }

  // Members and leadership.

  /** Identifies the node at `raftAddress` and adds it as a learner. */
  async addPeer(raftAddress: string): Promise<Member> {
    const { membership, log } = this.#requireRunning();
    const { clusterId, ...member } = await this.#lifecycle.identify(raftAddress);
    if (clusterId !== undefined && clusterId !== log.identity.clusterId) {
      throw new ZkraftError(
        'membership_refused',
        `"${member.name}" at ${raftAddress} is a member of another cluster, ${clusterId}; clusters cannot be merged. ` +
          'To add that node, restart it with an empty Raft directory',
      );
    }
    return await membership.add(member);
  }

  promote(name: string, force = false): Promise<void> {
    return this.#withRunning(({ membership }) => membership.promote(name, force));
  }

  removePeer(name: string, force = false): Promise<void> {
    return this.#withRunning(({ membership }) => membership.remove(name, force));
  }

  /**
   * Transfers leadership to the member named `to` or, if `to` is omitted, to the most up-to-date active voter. Returns
   * the new leader's name.
   */
  transferLeadership(to?: string): Promise<string> {
    const { runtime, electionTimeoutMs: timeoutMs } = this.#options;
    return this.#withRunning(({ driver, state }) => transferLeadership({ driver, state, runtime, timeoutMs }, to));
  }

  /**
   * Transfers leadership to another voter if possible. Otherwise, this node becomes a follower and the
   * cluster holds an election.
   */
  async stepDown(): Promise<void> {
    try {
      await this.transferLeadership();
    } catch (error) {
      const { code } = ZkraftError.from(error);
      if (code !== 'transfer_failed' && code !== 'membership_refused') throw error;
      await this.#requireRunning().driver.call((core) => core.stepDown());
    }
  }

  async handOver(): Promise<void> {
    if (this.#running?.driver.isLeader !== true || this.#running.state.confState.voters.length < 2) return;
    const { logger } = this.#options;
    await this.transferLeadership().then(
      (to) => logger.info({ to }, 'transferred leadership'),
      // The other nodes elect a leader instead, unless they are stopping too.
      (error: unknown) =>
        logger.info({ reason: ZkraftError.from(error).message }, 'stopping without a leadership transfer'),
    );
  }

  // Shutdown.

  close(): Promise<void> {
    return this.stop({ transfer: false });
  }

  /** Stops the node. With `transfer`, a leader first transfers leadership, which keeps the write outage short. */
  stop(options: { readonly transfer: boolean }): Promise<void> {
    return this.#lifecycle.close(options.transfer ? () => this.handOver() : undefined);
  }

  get #running(): RunningNode<Result> | undefined {
    return this.#lifecycle.running;
  }

  #leader(): Pick<Member, 'name' | 'clientAddress'> | undefined {
    const running = this.#running;
    if (running === undefined || running.driver.lead === NO_NODE) return undefined;
    const { driver, state } = running;
    return driver.lead === driver.id ? this.#options : state.members.get(driver.lead);
  }

  #state(): RaftState {
    const running = this.#running;
    if (running === undefined) return this.#lifecycle.isClosing ? 'Shutdown' : 'Follower';
    const { driver, state } = running;
    if (driver.stopReason !== undefined) return 'Shutdown';
    if (driver.role === 'leader') return 'Leader';
    if (driver.role !== 'follower') return 'Candidate';
    return roleOf(state.confState, driver.id) === 'voter' ? 'Follower' : 'Learner';
  }

  #notifyListeners(): void {
    const status = this.status();
    const fingerprint = JSON.stringify([status.state, status.leaderId, status.leaderAddress, status.peers]);
    if (fingerprint === this.#lastNotified) return;
    this.#lastNotified = fingerprint;
    for (const listener of this.#listeners) listener(status);
  }

  #requireRunning(): RunningNode<Result> {
    if (this.#lifecycle.isClosing && this.#running?.driver.isLeader !== true) throw shuttingDown();
    if (this.#running !== undefined) return this.#running;
    throw new ZkraftError('not_leader', 'this node is waiting to join a cluster', {
      remedy: 'send the request to a member',
    });
  }

  async #withRunning<T>(work: (running: RunningNode<Result>) => Promise<T>): Promise<T> {
    return await work(this.#requireRunning());
  }

  #withDriver<T>(work: (driver: Driver<Result>) => Promise<T>): Promise<T> {
    return this.#withRunning(({ driver }) => work(driver));
  }
}
