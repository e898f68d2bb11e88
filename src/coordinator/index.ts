/**
 * The coordinator: leases tasks to workers, verifies their proofs and writes the results to PostgreSQL.
 *
 * `startCoordinator` binds the gRPC and HTTP ports, opens the Raft log, and runs a `Leader` whenever this node is
 * elected. The coordinator closes the log; the caller closes the store, the artifact store and the verifier.
 */
import { EventEmitter, once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { type HttpServer, listenHttp } from '../common/http/index.ts';
import { isLoopback, type Logger, ZkraftError } from '../common/index.ts';
import { recordCertificateExpiry } from '../common/metrics/index.ts';
import { Connections } from '../common/rpc/index.ts';
import type { Settings } from '../config/index.ts';
import type { LogStatus, ReplicatedLog } from '../raft/index.ts';
import { DatabaseClock } from '../store/index.ts';
import { CircuitCatalog } from './circuits.ts';
import { Leader } from './leader.ts';
import { type CoordinatorMetrics, createMetrics, LEADER_GAUGES, QUEUE_GAUGES } from './metrics.ts';
import { type CoordinatorOptions, withDefaults } from './options.ts';
import { Replica } from './replica.ts';
import { isEncryptionKeyError } from './scheduler/index.ts';
import {
  ArtifactSender,
  CallLimits,
  type CoordinatorStatus,
  createStatusHttp,
  createTokenCheck,
  createWorkerAuth,
  createWorkerService,
  type GrpcServer,
  Joining,
  type LeaderContext,
  notLeaderError,
  ProofValidator,
  Reports,
  startGrpcServer,
  TaskStreams,
  tokenInterceptor,
  WorkerCa,
} from './service/index.ts';
import { STATE_VERSIONS, type StateEvent, slotsUsed } from './state/index.ts';

export { COORDINATOR_METRICS } from './metrics.ts';
export type { CoordinatorOptions, LogHost } from './options.ts';
export { WorkerCa } from './service/index.ts';
export type { StateEvent, StateVersions } from './state/index.ts';

export interface Coordinator {
  readonly grpcPort: number;
  readonly httpPort: number;
  status(): CoordinatorStatus;
  /**
   * Tries to transfer leadership if this node is the leader, then stops the coordinator. Accepted proofs are already
   * durable in the Raft log. It is safe to call this method more than once.
   */
  close(): Promise<void>;
}

const TOKEN_CHARS_MIN = 16;
const CALLS_GRACE_MS = 1_500;
const SINGLE_NODE_ELECTION_MS = 30_000;
const READ_INDEX_RETRY_MS = 20;
const REPORT_INTERVAL_MS = 2_000;
/**
 * Maximum time that a deposed leader waits for the new leader's address in order to redirect workers there. After
 * this time, the deposed leader closes the task streams without a redirect.
 */
const REDIRECT_WAIT_MS = 1_000;
/**
 * Maximum time that a worker's registration waits for a leader to be elected. This time must be shorter than the
 * worker's deadline for the registration call.
 */
const ELECTION_WAIT_MS = 2_000;
/**
 * Delay before the verifier threads preload the verification keys, so that this work does not slow the coordinator's
 * start-up.
 */
const WARM_AFTER_MS = 5_000;

/**
 * Starts a coordinator. On failure, releases all resources and rejects with an error such as `port_in_use`,
 * `already_running`, `log_corrupt`, `foreign_cluster`, `upgrade_needed` or `config_invalid`. An unreachable database is
 * not an error: the coordinator keeps retrying and reports the outage at /health.
 */
export async function startCoordinator(options: CoordinatorOptions): Promise<Coordinator> {
  const node = new CoordinatorNode(options);
  try {
    await node.start();
  } catch (error) {
    await node.close();
    throw error;
  }
  return node;
}

/** Throws `config_invalid` if the worker token is set but too short. */
export function checkWorkerToken({ 'worker.token': token }: Settings): void {
  if (token === '' || token.length >= TOKEN_CHARS_MIN) return;
  const field = 'worker.token';
  throw new ZkraftError('config_invalid', `${field} must have at least ${TOKEN_CHARS_MIN} characters`, { field });
}

class CoordinatorNode implements Coordinator {
  readonly #options: ReturnType<typeof withDefaults>;
  readonly #logger: Logger;
  readonly #metrics: CoordinatorMetrics = createMetrics(() => this.#updateGauges());
  readonly #streams = new TaskStreams();
  readonly #catalog: CircuitCatalog;
  #log: ReplicatedLog<readonly StateEvent[]> | undefined;
  readonly #clock = new DatabaseClock(() => this.#options.store.time());
  #replica: Replica | undefined;
  #leader: Leader | undefined;
  #leaderContext: LeaderContext | undefined;
  #validator: ProofValidator | undefined;
  #grpc: GrpcServer | undefined;
  #joining: Joining | undefined;
  #caFingerprint: string | undefined;
  #http: HttpServer | undefined;
  #httpPort = 0;
  #leading: Promise<void> | undefined;
  /** Emits `leader` when the known leader may have changed, and when this node starts or stops serving as leader. */
  readonly #leaderEvents = new EventEmitter().setMaxListeners(0);
  /**
   * Incremented whenever the Raft log reports a state other than `Leader`, so that a running `#takeOver` can detect
   * that leadership was lost.
   */
  #leaderChanges = 0;
  #isClosed = false;
  #redirectTimer: NodeJS.Timeout | undefined;
  #warmUpTimer: NodeJS.Timeout | undefined;
  /** Promise that resolves when the `Leader` instances from this node's earlier periods of leadership have stopped. */
  #deposing: Promise<unknown> = Promise.resolve();
  #closing: Promise<void> | undefined;

  constructor(options: CoordinatorOptions) {
    this.#options = withDefaults(options);
    this.#logger = options.logger.child({ coordinator_id: this.#options['coordinator.id'] });
    this.#catalog = new CircuitCatalog(options.store, options.artifacts.blobs, options['metrics.circuits']);
  }

  get grpcPort(): number {
    return this.#grpc?.port ?? 0;
  }

  get httpPort(): number {
    return this.#httpPort;
  }

  async start(): Promise<void> {
    const { 'coordinator.id': id, 'coordinator.grpc_host': grpcHost } = this.#options;
    checkWorkerToken(this.#options);
    // Bind the ports first, so that a duplicate coordinator on this machine fails before it opens the log.
    this.#grpc = await this.#bindGrpc();
    await this.#bindHttp();
    const logger = this.#logger;
    const { versions = STATE_VERSIONS, grpcTls } = this.#options;
    if (grpcTls !== undefined) recordCertificateExpiry(this.#metrics.registry, 'grpc', grpcTls.cert);
    const clientAddress = this.#options['coordinator.advertise_address'] || `${grpcHost}:${this.grpcPort}`;
    this.#log = await this.#options.openLog({
      clientAddress,
      stateVersion: versions.supported,
      registry: this.#metrics.registry,
      logger,
    });
    const replica = new Replica({ log: this.#log, now: () => this.#clock.wallNow(), versions, logger });
    this.#replica = replica;
    replica.subscribe((events) => {
      for (const event of events) this.#joining?.onEvent(event);
    });
    // Followers also cache the verification keys of leased tasks, because a follower may become leader during a
    // database outage.
    replica.onLeasedCircuit((digest) => void this.#catalog.prefetch(digest));
    this.#log.onStateChange((status) => this.#onLogStatus(status));
    this.#warmUpTimer = setTimeout(() => void this.#warmVerifier(), WARM_AFTER_MS).unref();
    await replica.start();
    // Wait for leadership only in a single-node cluster, where the node elects itself immediately. A member of a larger
    // cluster may never be elected.
    if (replica.status().peers === 1) await this.#waitUntilLeading(replica);
    void this.#keepReporting(replica, clientAddress);
    logger.info({ grpc_port: this.grpcPort, http_port: this.#httpPort, id }, 'coordinator started');
  }

  async #keepReporting(replica: Replica, address: string): Promise<void> {
    // A report would erase the error with which this coordinator is exiting.
    while (!this.#isClosed && replica.status().state !== 'Shutdown') {
      await this.#storeReport(replica, address);
      await sleep(REPORT_INTERVAL_MS, undefined, { ref: false });
    }
  }

  /** Writes this node's health to the database, where the gateways' diagnosis reads it. Never rejects. */
  async #storeReport(replica: Replica, address: string): Promise<void> {
    const { store, certificates = [] } = this.#options;
    const peers = this.#options['coordinator.raft.peers'].map(({ id }) => id);
    const lacksMasterKey = await store.checkEncryptionKey().then(
      () => false,
      (thrown) => isEncryptionKeyError(ZkraftError.from(thrown)),
    );
    const { nodeId: name, clusterId, leaderId: leader, isFull: isDiskFull } = replica.status();
    const preparations = this.#leader?.status.preparations();
    const versionWorkers = this.#leader?.rollouts.count();
    const state = { isLeader: replica.isLeader, leader, isDiskFull, lacksMasterKey, preparations, versionWorkers };
    const error = this.#leader?.databaseError?.message;
    await store.leaderStatus
      .report({ role: 'coordinator', name, address, peers, certificates, ...state, error }, clusterId)
      .catch((error: unknown) => this.#logger.debug({ err: error }, 'could not store the report; will retry'));
  }

  /**
   * Prepares the cached verification keys in the verifier threads, so that verifying the first proof after an election
   * is not delayed.
   */
  async #warmVerifier(): Promise<void> {
    const { verifier } = this.#options;
    try {
      for (const key of this.#catalog.verificationKeys) await verifier.warmVerifier(key);
    } catch (error) {
      this.#logger.debug({ err: error }, 'could not preload the verification keys in the verifier threads');
    }
  }

  status(): CoordinatorStatus {
    const replica = this.#replica;
    const state = replica?.state;
    const gauges = this.#leader?.gauges.ofLeader();
    const workers = {
      total: state?.workers.size ?? 0,
      active: gauges?.coordinator_workers_active ?? 0,
      suspect: gauges?.coordinator_workers_suspect ?? 0,
      dead: gauges?.coordinator_workers_dead ?? 0,
    };
    let slots = 0;
    for (const worker of state?.workers.values() ?? []) slots += worker.slots;
    return {
      coordinatorId: this.#options['coordinator.id'],
      raft: replica?.status() ?? this.#notStarted(),
      workers,
      capacity: { total: slots, used: state === undefined ? 0 : slotsUsed(state) },
      scheduler: { ...(this.#leader?.scheduler.counts ?? { tasksAssigned: 0, assignmentsFailed: 0, pollCycles: 0 }) },
      outbox: state?.outbox.size ?? 0,
      stateVersion: state?.version ?? 0,
      blockedBy:
        this.#closing === undefined
          ? this.#leader?.blockedBy
          : new ZkraftError('shutting_down', 'this coordinator is shutting down'),
    };
  }

  close(): Promise<void> {
    this.#closing ??= this.#shutDown();
    return this.#closing;
  }

  async #shutDown(): Promise<void> {
    // Transfer leadership while the gRPC server is still up, so that workers are redirected to the new leader.
    await this.#log?.handOver();
    this.#isClosed = true;
    this.#leaderEvents.emit('leader');
    clearTimeout(this.#redirectTimer);
    clearTimeout(this.#warmUpTimer);
    this.#grpc?.setServing(false);
    this.#streams.endAll(
      new ZkraftError('shutting_down', 'this coordinator is shutting down', { remedy: 'connect to the next leader' }),
    );
    // Give worker reports in progress time to commit before the database writer and the Raft log are closed.
    await this.#grpc?.close(CALLS_GRACE_MS);
    await this.#leader?.close();
    await this.#deposing;
    await this.#log?.close();
    await Promise.race([this.#http?.close(), sleep(500, undefined, { ref: false })]);
    this.#logger.info('coordinator stopped');
  }

  #onLogStatus(status: LogStatus): void {
    if (this.#isClosed) return;
    if (status.state === 'Leader') {
      if (this.#leading !== undefined) return;
      clearTimeout(this.#redirectTimer);
      this.#lead().catch((error: unknown) =>
        this.#logger.error({ err: error }, 'this coordinator was elected leader, but could not start serving workers'),
      );
      return;
    }
    const leader = this.#leader;
    this.#leading = undefined;
    this.#leaderChanges += 1;
    this.#leader = undefined;
    this.#leaderContext = undefined;
    this.#grpc?.setServing(false);
    this.#leaderEvents.emit('leader');
    this.#redirectWorkers(status);
    if (leader !== undefined) {
      const { term, leaderId } = status;
      this.#logger.info({ term, leader: leaderId }, 'lost leadership; stopping database writes');
      const deposed = leader.depose().catch((error: unknown) => {
        this.#logger.warn(
          { err: error },
          "could not stop the leader's work cleanly after this coordinator lost leadership",
        );
      });
      this.#deposing = Promise.all([this.#deposing, deposed]);
    }
    if (status.state === 'Shutdown') this.#options.onFatal?.(this.#logFailure());
  }

  #logFailure(): ZkraftError {
    return (
      this.#replica?.failure ??
      new ZkraftError('internal', 'the Raft log has stopped after a fatal error', {
        remedy: 'see the preceding log messages',
      })
    );
  }

  /**
   * Closes the task streams with a redirect to the new leader. Waits up to `REDIRECT_WAIT_MS` if no leader is known
   * yet.
   */
  #redirectWorkers(status: LogStatus): void {
    clearTimeout(this.#redirectTimer);
    const send = (): void => this.#streams.endAll(notLeaderError(this.#replica?.status() ?? status));
    if (status.leaderId !== undefined || status.state === 'Shutdown') send();
    else this.#redirectTimer = setTimeout(send, REDIRECT_WAIT_MS).unref();
  }

  /**
   * Waits up to `SINGLE_NODE_ELECTION_MS` for a single-node cluster to elect this node. Rejects if the database is
   * unusable for this cluster, or if the Raft log stops.
   */
  async #waitUntilLeading(replica: Replica): Promise<void> {
    const deadlineMs = performance.now() + SINGLE_NODE_ELECTION_MS;
    const isStopped = (): boolean => replica.status().state === 'Shutdown';
    while (!replica.isLeader && !isStopped() && performance.now() < deadlineMs) await sleep(2);
    if (!isStopped()) await this.#lead();
    if (isStopped()) throw this.#logFailure();
    const blockedBy = this.#leader?.blockedBy;
    if (blockedBy !== undefined) throw blockedBy;
  }

  #lead(): Promise<void> {
    this.#leading ??= this.#takeOver(this.#leaderChanges);
    return this.#leading;
  }

  async #takeOver(leaderChanges: number): Promise<void> {
    const replica = this.#replica;
    if (replica === undefined || !(await this.#isUpToDate(replica, leaderChanges))) return;
    const now = () => performance.now();
    const { verifier } = this.#options;
    const validator = new ProofValidator({ verifier, catalog: this.#catalog, metrics: this.#metrics });
    const leader = new Leader({
      replica,
      validator,
      busyMs: () => performance.eventLoopUtilization().active,
      store: this.#options.store,
      catalog: this.#catalog,
      streams: this.#streams,
      limits: this.#options,
      caFingerprint: this.#caFingerprint,
      metrics: this.#metrics,
      logger: this.#logger,
      now,
      clock: this.#clock,
      random: Math.random,
    });
    this.#leader = leader;
    await leader.start();
    if (this.#leader !== leader) return;
    const { heartbeats, leases, deliveries, scheduler, fleet } = leader;
    const reports = new Reports({
      replica,
      validator,
      catalog: this.#catalog,
      leases,
      fleet,
      speeds: leader.speeds,
      scheduler,
      suspender: leader.suspender,
      progress: leader.progress,
      metrics: this.#metrics,
      logger: this.#logger,
      now,
    });
    this.#validator = validator;
    this.#leaderContext = {
      replica,
      fleet,
      heartbeats,
      leases,
      deliveries,
      scheduler,
      reports,
      status: leader.status,
      rollouts: leader.rollouts,
      get blockedBy() {
        return leader.blockedBy;
      },
    };
    this.#grpc?.setServing(true);
    this.#leaderEvents.emit('leader');
  }

  /** Waits until `condition` holds after a change of leader, `signal` is aborted or this coordinator shuts down. */
  async #waitForLeader(condition: () => boolean, signal: AbortSignal): Promise<void> {
    while (!this.#isClosed && !signal.aborted && !condition()) {
      await once(this.#leaderEvents, 'leader', { signal }).catch(() => undefined);
    }
  }

  async #nextLeader(clusterId: string, term: number, signal: AbortSignal): Promise<string | undefined> {
    const address = (): string | undefined => {
      const status = this.#replica?.status();
      return status?.clusterId === clusterId && status.term > term ? status.leaderAddress || undefined : undefined;
    };
    await this.#waitForLeader(() => address() !== undefined, signal);
    return address();
  }

  #knowsLeaderAfter(term: number): boolean {
    if (this.#leaderContext !== undefined) return true;
    const status = this.#replica?.status();
    return status !== undefined && status.state !== 'Leader' && status.leaderId !== undefined && status.term > term;
  }

  /**
   * Waits until this node has applied an entry of its own term, and therefore all entries of earlier leaders. Returns
   * false if this node loses leadership or shuts down first.
   */
  async #isUpToDate(replica: Replica, leaderChanges: number): Promise<boolean> {
    while (!this.#isClosed && this.#leaderChanges === leaderChanges) {
      try {
        await replica.log.readIndex();
        return this.#leaderChanges === leaderChanges && !this.#isClosed;
      } catch (error) {
        this.#logger.debug({ err: error }, 'leadership is not confirmed yet; retrying');
        await sleep(READ_INDEX_RETRY_MS);
      }
    }
    return false;
  }

  #bindGrpc(): Promise<GrpcServer> {
    const { 'coordinator.grpc_host': host, 'coordinator.grpc_port': port, 'worker.token': workerToken } = this.#options;
    const { workerCa, grpcTls, heartbeatIntervalMs, artifacts } = this.#options;
    const ca = workerCa && new WorkerCa(workerCa, grpcTls);
    const authenticate = createWorkerAuth(workerToken || undefined);
    const hasWorkerToken = createTokenCheck(workerToken || undefined);
    const connections = new Connections(this.#options.connectionsMax, this.#logger);
    const limits = new CallLimits(
      () => this.#replica?.state,
      () => performance.now(),
    );
    const joining =
      ca &&
      new Joining({
        ca,
        requiresCertificate: grpcTls?.clientCa !== undefined,
        hasWorkerToken,
        connections,
        limits,
        clock: this.#clock,
        replica: () => this.#replica,
        isServing: () => this.#leaderContext !== undefined && !this.#isClosed,
        isPaused: (workerId) => this.#leader?.status.backendProblems.of(workerId) === 'test_failed',
        logger: this.#logger,
      });
    this.#joining = joining;
    this.#caFingerprint = ca?.coordinatorCaFingerprint;
    const service = createWorkerService({
      replica: () => this.#replica,
      streams: this.#streams,
      artifacts: new ArtifactSender(artifacts),
      builtInCircuits: artifacts.circuits,
      leader: () => this.#leaderContext,
      leaderAfter: (term) =>
        this.#waitForLeader(() => this.#knowsLeaderAfter(term), AbortSignal.timeout(ELECTION_WAIT_MS)),
      nextLeader: (clusterId, term, signal) => this.#nextLeader(clusterId, term, signal),
      authenticate,
      limits,
      identityWorkersMax: this.#options.identityWorkersMax,
      joinedIdOf: (authContext) => ca?.identify(authContext)?.workerId,
      heartbeatIntervalMs,
      metrics: this.#metrics,
      logger: this.#logger,
      now: () => performance.now(),
      isClosing: () => this.#isClosed,
    });
    const reflection = this.#options['coordinator.grpc_reflection'];
    const receiveBytesMax = this.#options['zkp.max_proof_size_mb'] * 2 ** 20;
    const tls = ca?.serverTls ?? grpcTls;
    const interceptor = joining?.interceptor ?? tokenInterceptor(connections, hasWorkerToken);
    return startGrpcServer({
      host,
      port,
      service,
      connections,
      interceptor,
      isOwnUserOnly: workerToken === '' && !this.#options['coordinator.private_network'],
      joining: joining?.service,
      tls,
      reflection,
      receiveBytesMax,
    });
  }

  async #bindHttp(): Promise<void> {
    const { 'metrics.host': httpHost, 'coordinator.http_port': httpPort, store } = this.#options;
    this.#http = createStatusHttp({
      isLocal: isLoopback(httpHost),
      store,
      status: () => this.status(),
      logger: this.#logger,
      ...(this.#options['metrics.enabled'] && { registry: this.#metrics.registry }),
      metricsPath: this.#options['metrics.path'],
    });
    const { port } = await listenHttp(this.#http, {
      host: httpHost,
      port: httpPort,
      portSetting: 'coordinator.http_port',
    });
    this.#httpPort = port;
  }

  #updateGauges(): void {
    this.#metrics.set('coordinator_state_version', this.#replica?.state.version ?? 0);
    this.#metrics.set('coordinator_disk_full', Number(this.#log?.briefStatus().isFull === true));
    // Report the verification queue even on a non-leader, because the queue can still hold proofs from an earlier term.
    this.#metrics.set('coordinator_verify_waiting', this.#validator?.waiting ?? 0);
    // Set the leader-only gauges to 0 on a non-leader. Otherwise a former leader would keep its last values, and a sum
    // over all coordinators would count the workers twice.
    const gauges = this.#leader?.gauges.ofLeader();
    for (const gauge of LEADER_GAUGES) this.#metrics.set(gauge, gauges?.[gauge] ?? 0);
    const queue = this.#leader?.gauges.ofQueue();
    for (const gauge of QUEUE_GAUGES) {
      this.#metrics.clear(gauge);
      for (const { value, labels } of queue?.[gauge] ?? []) this.#metrics.set(gauge, value, labels);
    }
  }

  #notStarted(): CoordinatorStatus['raft'] {
    return {
      state: 'Follower',
      nodeId: this.#options['coordinator.id'],
      clusterId: '',
      predecessors: [],
      leaderId: undefined,
      leaderAddress: undefined,
      term: 0,
      commitIndex: 0,
      appliedIndex: 0,
      snapshotIndex: 0,
      peers: 0,
    };
  }
}
