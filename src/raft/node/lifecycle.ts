/**
 * Starts and stops a node, and admits the peers that connect to it.
 *
 * A node that has a log resumes from that log. A node without a log creates a new cluster if `bootstrap` is set and no
 * existing cluster is found among the listed peers. Otherwise the node waits for a leader to connect, and then creates
 * a log for that leader's cluster (safety rule 7 in ../README.md).
 */
import { randomUUID } from 'node:crypto';
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { PeerMessage } from '../core/index.ts';
import { checkMember, peerRefused } from '../membership/admission.ts';
import { Announcements } from '../membership/announcements.ts';
import { type ListedPeer, PeerEnroller, waitUntilSafeToBootstrap } from '../membership/bootstrap.ts';
import { MembershipChanges, type MembershipRules } from '../membership/changes.ts';
import type { Member } from '../membership/members.ts';
import { AutoPromoter } from '../membership/promotion.ts';
import { transferLeadership } from '../membership/transfer.ts';
import type { StateMachine } from '../replicated-log.ts';
import type { SnapshotPolicy } from '../snapshot/snapshotter.ts';
import type { DiskStallWatch, FreeSpaceGuard, SnapshotStore } from '../storage/index.ts';
import { EMPTY_CONF_STATE, NO_NODE, type NodeId } from '../types.ts';
import { Driver } from './driver.ts';
import { shuttingDown } from './errors.ts';
import { FullDiskHandover } from './health.ts';
import type { Incarnation, NodeStorage, OpenStorage } from './node-storage.ts';
import type { ConnectTransport, NodeObserver, NodeTransport, PeerIdentity, Runtime, TransportHost } from './ports.ts';
import type { ProposalLimits } from './proposals.ts';
import { ReplicatedState } from './replicated-state.ts';

/** Fully resolved node options. `OpenNodeOptions` documents them. */
export interface RaftNodeOptions {
  readonly name: string;
  /** Address to which peers connect, as host:port. */
  readonly raftAddress: string;
  /** Address of the application's service, as host:port. Other nodes redirect clients to this address. */
  readonly clientAddress: string;
  readonly hostVersion?: number;
  readonly storage: NodeStorage;
  /** Whether to create a new cluster. Ignored if the node has a log or one of `peers` belongs to a cluster. */
  readonly bootstrap: boolean;
  readonly beforeBootstrap?: (() => Promise<void>) | undefined;
  readonly peers?: readonly ListedPeer[];
  readonly connect: ConnectTransport;
  readonly heartbeatTimeoutMs: number;
  readonly electionTimeoutMs: number;
  readonly snapshots: SnapshotPolicy;
  readonly proposals: ProposalLimits;
  readonly membership: MembershipRules;
  readonly maxMessageBytes: number;
  readonly maxAppendEntries: number;
  readonly commitTimeoutMs: number;
  readonly stall: DiskStallWatch;
  readonly freeSpace: FreeSpaceGuard | undefined;
  readonly runtime: Runtime;
  readonly observer: NodeObserver;
  readonly logger: Logger;
  /** Called after an unrecoverable error, such as a failed disk write. The process should exit. */
  readonly onFatal: (error: ZkraftError) => void;
}

export class NodeLifecycle<Result> implements TransportHost {
  readonly #options: RaftNodeOptions;
  readonly #onStatusChange: () => void;
  #incarnation: Incarnation = { nodeId: NO_NODE, incarnationId: '' };
  #storage: OpenStorage | undefined;
  #machine: StateMachine<Result> | undefined;
  #transport: NodeTransport | undefined;
  #running: RunningNode<Result> | undefined;
  #joining: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  /** Cached result of `identity`, which the transport calls for every message. */
  #identity: PeerIdentity | undefined;

  constructor(options: RaftNodeOptions, onStatusChange: () => void) {
    this.#options = options;
    this.#onStatusChange = onStatusChange;
  }

  /** The node's components, or `undefined` until the node has started with a log. */
  get running(): RunningNode<Result> | undefined {
    return this.#running;
  }

  get transport(): NodeTransport | undefined {
    return this.#transport;
  }

  get isClosing(): boolean {
    return this.#closing !== undefined;
  }

  async open(): Promise<void> {
    const { storage } = this.#options;
    this.#storage = await storage.open();
    const { nodeId, incarnationId } = this.#storage?.log.identity ?? (await storage.incarnation());
    this.#incarnation = { nodeId, incarnationId };
    this.#identity = undefined;
  }

  async start(machine: StateMachine<Result>): Promise<void> {
    if (this.#machine !== undefined) throw new ZkraftError('internal', 'the Raft node was started twice');
    this.#machine = machine;
    this.#transport = await this.#options.connect(this);
    const { bootstrap, peers = [], logger, name } = this.#options;
    const others = peers.filter((peer) => peer.name !== name);
    if (this.#storage === undefined && bootstrap && others.length === 0) await this.#bootstrap();
    if (this.#storage !== undefined) return await this.#run(this.#storage);
    if (bootstrap) void this.#bootstrapWhenSafe(others);
    else
      logger.info({ node: name }, 'this node has no Raft log yet; waiting for a leader to add this node to a cluster');
  }

  /** Stops the node. Repeated calls return the same promise. `beforeStop` runs while the driver is still active. */
  close(beforeStop?: () => Promise<void>): Promise<void> {
    this.#closing ??= this.#shutDown(beforeStop);
    return this.#closing;
  }

  /** Requests the identity of the node at `address`. */
  identify(address: string): Promise<PeerIdentity> {
    return this.#transport?.identify(address) ?? Promise.reject(shuttingDown());
  }

  // Calls from the transport.

  identity(): PeerIdentity {
    const clusterId = this.#storage?.log.identity.clusterId;
    if (this.#identity === undefined || this.#identity.clusterId !== clusterId) {
      this.#identity = { ...this.#self(), clusterId };
    }
    return this.#identity;
  }

  async admit(peer: PeerIdentity, to: NodeId): Promise<void> {
    if (this.isClosing) throw shuttingDown();
    const { name } = this.#options;
    if (to !== this.#incarnation.nodeId) {
      throw peerRefused(
        `"${peer.name}" expects node ID ${to} for "${name}", but found ${this.#incarnation.nodeId}: "${name}" lost its ` +
          `disk or was replaced. Remove "${name}" from the cluster, then add it again`,
      );
    }
    const { clusterId: peerClusterId } = peer;
    if (peerClusterId === undefined)
      throw peerRefused(
        `"${peer.name}" does not belong to a cluster yet`,
        'add it with zkraft admin raft add-peer HOST:PORT',
      );
    if (this.#storage === undefined) await this.#join(peerClusterId);
    const { clusterId } = this.identity();
    if (peerClusterId !== clusterId) {
      throw peerRefused(
        `"${peer.name}" belongs to cluster ${peerClusterId}, not ${clusterId}; clusters cannot be merged. To add that node, restart it with an empty Raft directory`,
      );
    }
    if (this.#running === undefined) return;
    const { driver, state } = this.#running;
    checkMember(peer, { id: driver.id, lead: driver.lead, members: state.members, confState: state.confState });
  }

  receive(message: PeerMessage): void {
    this.#running?.driver.receive(message);
  }

  unreachable(nodeId: NodeId): void {
    this.#running?.driver.unreachable(nodeId);
  }

  peerExited(nodeId: NodeId): void {
    this.#running?.driver.peerExited(nodeId);
  }

  snapshotSent(nodeId: NodeId, outcome: 'arrived' | 'failed'): void {
    this.#running?.driver.snapshotSent(nodeId, outcome);
  }

  snapshots(): SnapshotStore | undefined {
    return this.#running?.store;
  }

  /** Creates the log of a new cluster in which this node is the only voter. */
  async #bootstrap(): Promise<OpenStorage> {
    const { storage, logger, name, beforeBootstrap } = this.#options;
    if (beforeBootstrap) await beforeBootstrap();
    const clusterId = randomUUID();
    const { nodeId } = this.#incarnation;
    this.#storage = await storage.create(clusterId, this.#incarnation, { ...EMPTY_CONF_STATE, voters: [nodeId] });
    logger.info({ cluster_id: clusterId, node: name, incarnation: nodeId }, 'bootstrapped a new cluster');
    return this.#storage;
  }

  /**
   * Bootstraps once this node and the peers that respond form a majority of the listed nodes, and no responding peer
   * belongs to a cluster. Does not bootstrap if a leader adds this node first.
   */
  async #bootstrapWhenSafe(others: readonly ListedPeer[]): Promise<void> {
    const { name, runtime, logger, heartbeatTimeoutMs: retryMs, onFatal } = this.#options;
    const identify = (address: string) => this.identify(address);
    const isCancelled = (): boolean => this.#storage !== undefined || this.#joining !== undefined || this.isClosing;
    if (!(await waitUntilSafeToBootstrap({ name, others, identify, isCancelled, runtime, retryMs, logger }))) return;
    // Store the promise in `#joining`. If another cluster's leader connects during the bootstrap, `admit` then waits
    // for the bootstrap and rejects that leader, instead of creating a second log.
    this.#joining = this.#bootstrap().then((storage) => this.#run(storage));
    await this.#joining.catch((error: unknown) => {
      if (!this.isClosing) onFatal(ZkraftError.from(error));
    });
  }

  async #join(clusterId: string): Promise<void> {
    this.#joining ??= this.#createLogAndRun(clusterId).catch((thrown: unknown) => {
      this.#joining = undefined;
      const error = ZkraftError.from(thrown);
      // After `disk_full`, the node can join once space has been freed. Any other failure is fatal, because a partially
      // created log may remain.
      if (error.code !== 'disk_full' && !this.isClosing) this.#options.onFatal(error);
      throw error;
    });
    await this.#joining;
  }

  async #createLogAndRun(clusterId: string): Promise<void> {
    const { storage, logger } = this.#options;
    this.#storage = await storage.create(clusterId, this.#incarnation, EMPTY_CONF_STATE);
    logger.info({ cluster_id: clusterId, incarnation: this.#incarnation.nodeId }, 'joining a cluster');
    await this.#run(this.#storage);
  }

  async #run(open: OpenStorage): Promise<void> {
    const machine = this.#machine;
    const transport = this.#transport;
    if (machine === undefined || transport === undefined) throw shuttingDown();
    const changed = this.#onStatusChange;
    const running = await assemble(this.#options, { open, machine, transport, self: this.#self(), changed });
    this.#running = running;
    await running.driver.start();
    if (running.driver.stopReason !== undefined) throw running.failure() ?? shuttingDown();
  }

  async #shutDown(beforeStop: (() => Promise<void>) | undefined): Promise<void> {
    const { logger } = this.#options;
    await this.#joining?.catch(() => {});
    await beforeStop?.();
    await this.#running?.driver.stop().catch(() => {});
    await this.#transport?.close();
    await this.#storage?.log.close().catch((err: unknown) => logger.error({ err }, 'failed to close the Raft log'));
    this.#onStatusChange();
  }

  #self(): Member {
    const { name, raftAddress, clientAddress, hostVersion = 0 } = this.#options;
    return { ...this.#incarnation, name, raftAddress, clientAddress, ...(hostVersion > 0 && { hostVersion }) };
  }
}

export interface RunningNode<Result> extends OpenStorage {
  readonly driver: Driver<Result>;
  readonly state: ReplicatedState<Result>;
  readonly membership: MembershipChanges<Result>;
  /** Returns the error that stopped the driver, or `undefined` if the driver has not failed. */
  readonly failure: () => ZkraftError | undefined;
}

interface NodeParts<Result> {
  readonly open: OpenStorage;
  readonly machine: StateMachine<Result>;
  readonly transport: NodeTransport;
  readonly self: Member;
  /** Called when the node's status may have changed. */
  readonly changed: () => void;
}

/**
 * Restores the replicated state and creates the driver and the membership components, without starting the driver.
 * Rejects with `log_corrupt` if the state cannot be restored.
 */
async function assemble<Result>(
  options: RaftNodeOptions,
  { open, machine, transport, self, changed }: NodeParts<Result>,
): Promise<RunningNode<Result>> {
  const { log, store } = open;
  const { logger, runtime, membership: rules, heartbeatTimeoutMs: retryMs } = options;
  const state = new ReplicatedState<Result>(machine);
  const isRestored = await state.load(open, (error) => logger.error({ err: error }, 'skipped a damaged snapshot'));
  if (isRestored) transport.setMembers(state.members.all());
  let failure: ZkraftError | undefined;
  const driver: Driver<Result> = new Driver<Result>({
    ...options,
    id: log.identity.nodeId,
    self,
    log,
    store,
    state,
    transport,
    changed,
    ticked: () => {
      void promotion.poll();
      void enroller.poll();
      void announcements.poll();
      void fullDiskHandover.poll();
    },
    failed: (error) => {
      failure = error;
      options.onFatal(error);
    },
  });
  const membership = new MembershipChanges<Result>({ driver, state, runtime, rules });
  const promotion = new AutoPromoter<Result>({ driver, state, membership, runtime, rules, retryMs, logger });
  // A leader's member list may be stale until the leader has applied an entry of its own term. Three duties wait for
  // that: adding configured peers, updating member records, and transferring leadership when the disk is nearly full.
  const isLeader = (): boolean => driver.isLeader && !driver.isTransferring && state.appliedTerm === driver.term;
  const isChanging = (): boolean => membership.isChanging;
  const enroller = new PeerEnroller({
    peers: options.peers ?? [],
    self: options.name,
    isLeader,
    isChanging,
    member: (name) => state.members.named(name),
    identify: (address) => transport.identify(address),
    add: (member) => membership.add(member),
    now: runtime.now,
    retryMs,
    logger,
  });
  const announcements = new Announcements({
    self,
    isLeader,
    isChanging,
    members: () => state.members.all(),
    announced: (id) => transport.identityOf?.(id),
    announce: (member) => membership.announce(member),
    now: runtime.now,
    retryMs,
    logger,
  });
  const { electionTimeoutMs: timeoutMs } = options;
  const fullDiskHandover = new FullDiskHandover({
    mayHandOver: () => isLeader() && !isChanging(),
    isFull: () => options.freeSpace?.isLow === true,
    self: driver.id,
    voters: () => state.confState.voters,
    probeReplication: () => membership.probeReplication(),
    handOver: (to) => transferLeadership({ driver, state, runtime, timeoutMs }, state.members.get(to)?.name),
    now: runtime.now,
    logger,
  });
  return { log, store, driver, state, membership, failure: () => failure };
}
