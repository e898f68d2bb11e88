/**
 * Maintains the worker's session with the leader: discovery, registration, the task stream, heartbeats and
 * reconnection.
 *
 * - There is at most one session at a time. It ends as soon as a follower reports a later leader (leader-watch.ts).
 * - Heartbeats have their own timer and never wait for proofs or reports.
 * - Two consecutive heartbeat failures close the connection, because a deposed or paused leader often keeps its sockets
 *   open.
 * - The reconnect backoff resets only after an acknowledged heartbeat or a registration in a later term, so a
 *   coordinator that accepts and then drops connections does not cause a tight loop.
 * - Messages from an older term than the highest seen since registration are ignored.
 */
import { randomBytes } from 'node:crypto';
import {
  type BackendProblem,
  type BackoffOptions,
  backoffMs,
  type Logger,
  STOPPING_ADVICE,
  type WorkerFigures,
  workerAdvice,
  ZkraftError,
} from '../../common/index.ts';
import {
  type Backend,
  type CircuitPreparation,
  type CircuitRef,
  type Lease,
  type Preload,
  type PreloadResult,
  type ReceiveTasksResponse,
  type RegisterWorkerResponse,
  RemoteError,
  type TaskAssignment,
  type TaskCancellation,
  WORKER_PROTOCOL,
  type WorkerCondition,
  type WorkerUsage,
} from '../../common/rpc/index.ts';
import { TASK_KINDS } from '../../tasks/index.ts';
import { type Clock, sleep } from '../clock.ts';
import { checkPlaintext, type WorkerAccess, type WorkerOptions } from '../options.ts';
import { Connection } from './connection.ts';
import {
  CHECK_NETWORK,
  type Condition,
  ConnectionFaults,
  describeFault,
  type Fault,
  shortened,
} from './connection-faults.ts';
import { endedLeases, LISTED_MAX, listChunks } from './held-leases.ts';
import { LeaderWatch } from './leader-watch.ts';
import { leaseKey } from './report.ts';

/** Callbacks through which `Link` reads the worker's state and delivers events. */
export interface LinkHost {
  heldLeases(): Lease[];
  cachedCircuits(): CircuitRef[];
  /** Returns the manifest digests of the circuits whose keys are in memory. */
  loadedCircuits(): Uint8Array[];
  preparations(): CircuitPreparation[];
  preloadResults(): PreloadResult[];
  figures(): WorkerFigures;
  backendProblem(): BackendProblem | undefined;
  /** Returns the number of slots that the worker offers now, and the fewest and the most that it has offered. */
  slots(): { readonly now: number; readonly least: number; readonly peak: number };
  onAssignment(assignment: TaskAssignment, connection: Connection): void;
  onCancellation(cancellation: TaskCancellation): void;
  /** Called with the leases that the worker must give up, according to a registration or heartbeat response. */
  onDrop(leases: readonly Lease[]): void;
  onPreloads(preloads: readonly Preload[]): void;
  onReconnect(): void;
  /**
   * Called when the cluster's ID has changed or its term has decreased, as after a restore from a backup. The leader may
   * then grant leases with the same task ID, attempt and epoch as earlier leases of the worker.
   */
  onRestored(): void;
  onHeartbeat(lagMs: number, acknowledged: boolean): void;
}

export interface LinkOptions {
  readonly workerId: string;
  readonly addresses: readonly string[];
  /** See `WorkerOptions.unjoinedDir`. */
  readonly unjoinedDir: string | undefined;
  readonly memoryBytes: number;
  readonly chunkMax: number;
  readonly backends: Backend[];
  readonly softwareVersion: string;
  readonly hostName: string;
  readonly heartbeatIntervalMs: number;
  /** Number of consecutive failed registrations after which the worker stops trying to connect. 0 means unlimited. */
  readonly registerRetries: number;
  readonly backoff: BackoffOptions;
  readonly workerKey: string;
  readonly access: () => WorkerAccess;
  readonly allowPlaintext: boolean;
  readonly rejoin?: WorkerOptions['rejoin'];
  readonly previousProcessDied?: boolean | undefined;
  readonly clock: Clock;
  readonly random: () => number;
  readonly logger: Logger;
}

/** Error codes that indicate a misconfigured worker. They are fatal only before the first successful registration. */
const FATAL_CODES = new Set(['invalid_worker_id', 'unauthenticated', 'forbidden']);
/**
 * Number of times that this worker's session must be replaced within `EVICTION_WINDOW_MS` before the worker concludes
 * that a second process has the same worker ID.
 */
const EVICTIONS_MAX = 4;
const EVICTION_WINDOW_MS = 300_000;
const HEARTBEAT_MS_MIN = 20;
const HEARTBEAT_MS_MAX = 60_000;
const HEARTBEAT_DEADLINE_MS_MIN = 500;
const HEARTBEAT_DEADLINE_MS_MAX = 5_000;
/**
 * Time without a response to a heartbeat after which the worker tells its operator that it is disconnected. It keeps the
 * connection until two heartbeats have failed, because the leader may only be busy.
 */
const SILENCE_MS = 3_000;

const WORKING: Condition = { state: 'active', ...workerAdvice() };

export class Link {
  readonly #options: LinkOptions;
  readonly #host: LinkHost;
  readonly #book: AddressBook;
  readonly #stop = new AbortController();
  readonly #waiters = new Set<() => void>();
  readonly #faults = new ConnectionFaults();
  readonly #processNonce = randomBytes(8).readBigUInt64BE();
  #leaderView = WORKING;
  /** Time at which the oldest unanswered heartbeat of this connection was sent. */
  #silentSinceMs: number | undefined;
  #connection: Connection | undefined;
  #watch: LeaderWatch | undefined;
  #everRegistered = false;
  /** Whether the current connection attempt has registered successfully. */
  #registered = false;
  #heartbeatAcknowledged = false;
  #draining = false;
  #failures = 0;
  #retries = 0;
  #term = 0n;
  #clusterId = '';
  /** Address of the coordinator that most recently accepted this worker's registration. */
  #lastLeader: string | undefined;
  #leaderLost = false;
  /** Recent times at which another process registered under this worker's ID. */
  #evictedMs: number[] = [];
  #heartbeatNow: () => Promise<void> | undefined = () => undefined;

  constructor(options: LinkOptions, host: LinkHost) {
    this.#options = options;
    this.#host = host;
    this.#book = new AddressBook(options.addresses);
  }

  /** The registered connection, or undefined while disconnected. */
  get current(): Connection | undefined {
    return this.#connection;
  }

  /** The leader's latest view of this worker, or why there is none. */
  get condition(): Condition {
    const { workerId, unjoinedDir, clock } = this.#options;
    if (this.#draining) return { state: 'stopping', ...STOPPING_ADVICE };
    if (this.#connection === undefined) {
      if (this.#everRegistered) return this.#faults.explain(workerId);
      const condition = this.#faults.explain(workerId, unjoinedDir);
      const hasFailed = condition.remedy !== null;
      return hasFailed ? condition : { ...condition, state: 'starting' };
    }
    const isLeaderSilent = this.#silentSinceMs !== undefined && clock.nowMs() - this.#silentSinceMs >= SILENCE_MS;
    if (!isLeaderSilent) return this.#leaderView;
    const reason = `The leader at ${this.#connection.address} does not respond to heartbeats.`;
    return { state: 'disconnected', ...workerAdvice(reason, CHECK_NETWORK) };
  }

  /** The memory that the worker offers the leader. */
  get memoryBytes(): number {
    return this.#options.memoryBytes;
  }

  get term(): bigint {
    return this.#term;
  }

  /**
   * Waits for a registered connection. Rejects with the signal's reason if `signal` is aborted, or with `shutting_down`
   * if the link is closed.
   */
  async connected(signal?: AbortSignal): Promise<Connection> {
    for (;;) {
      if (signal?.aborted) throw signal.reason;
      if (this.#stop.signal.aborted) throw new ZkraftError('shutting_down', 'the worker is stopping');
      if (this.#connection?.isClosed === false) return this.#connection;
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          this.#waiters.delete(wake);
          signal?.removeEventListener('abort', wake);
          resolve();
        };
        this.#waiters.add(wake);
        signal?.addEventListener('abort', wake, { once: true });
      });
    }
  }

  /**
   * Makes all further heartbeats report that the worker is draining. Resolves when a leader has acknowledged one, or the
   * link is closed. A worker that has never registered or is quarantined does not wait for a leader.
   */
  async drain(): Promise<void> {
    this.#draining = true;
    await this.#heartbeatNow();
    const isQuarantined = this.#faults.explain(this.#options.workerId).state === 'quarantined';
    // A new connection becomes current only after its first heartbeat.
    if (this.#everRegistered && !isQuarantined) await this.connected().catch(() => {});
  }

  /** Sends a heartbeat at once if connected, so that the leader learns the worker's slots and backend problem. */
  announce(): void {
    void this.#heartbeatNow();
  }

  close(): void {
    this.#stop.abort();
    this.#connection?.end(new RemoteError('shutting_down', 'the worker is stopping'));
    this.#wake();
  }

  /**
   * Connects and reconnects until `close` is called. Rejects if `registerRetries` is exhausted, if another process
   * keeps using the worker's ID, or, before the worker has ever registered, if a coordinator refuses the ID or
   * credentials or needs a connection that `checkPlaintext` refuses.
   */
  async run(): Promise<void> {
    const { clock, logger } = this.#options;
    while (!this.#stop.signal.aborted) {
      const address = this.#book.current;
      this.#registered = false;
      this.#heartbeatAcknowledged = false;
      const access = this.#options.access();
      const endReason = await this.#attempt(address, access).catch(asRefusal);
      const error = await this.#rejoinAfter(endReason, address);
      if (this.#stop.signal.aborted) return;
      if (error === undefined) {
        const waitMs = this.#nextBackoffMs();
        await sleep(clock, waitMs, this.#stop.signal);
        continue;
      }
      // A redirect to the leader does not count as a failed registration.
      const isRedirect = !this.#registered && Boolean(error.leaderGrpcAddress);
      if (this.#registered) this.#host.onReconnect();
      else if (!isRedirect) this.#failures += 1;
      const timing = this.#retryTiming(error, this.#heartbeatAcknowledged);
      const waitMs = timing === 'now' ? 0 : this.#nextBackoffMs();
      const details = { coordinator: address, code: error.code, retry_in_ms: Math.round(waitMs) };
      const fault = describeFault(address, error, this.#registered ? undefined : access.credentials !== undefined);
      this.#faults.record(address, error, fault, clock.nowMs());
      // The monitor warns of a fault that lasts, once instead of at every attempt.
      if (this.#registered) logger.info(details, `lost the leader: ${fault.problem}`);
      logger.debug(details, error.message);
      this.#throwIfFatal(error, fault);
      if (this.#registered && error.code === 'worker_id_taken') this.#recordEviction();
      await sleep(clock, waitMs, this.#stop.signal);
    }
  }

  /**
   * Joins again if `error` shows that an ephemeral worker was forgotten, or that its certificate has expired. Returns the
   * error that remains, if any. A stopping worker does not join, because it has lost its leases.
   */
  async #rejoinAfter(error: RemoteError, address: string): Promise<RemoteError | undefined> {
    const isIdentityRejected = error.isTyped && ['worker_revoked', 'unauthenticated'].includes(error.code);
    if (this.#draining || !isIdentityRejected) return error;
    try {
      const hasRejoined = await this.#options.rejoin?.(address, this.#stop.signal);
      return hasRejoined ? undefined : error;
    } catch (thrown) {
      const { code, message, ...quotes } = ZkraftError.from(thrown);
      if (code !== 'join_token_rejected') return new RemoteError(code, message, { isTyped: true, quotes });
      return new RemoteError('worker_revoked', `this worker was revoked or forgotten, and ${message}`, { quotes });
    }
  }

  #retryTiming({ code, leaderGrpcAddress }: RemoteError, wasHealthy: boolean): RetryTiming {
    // If the session had an acknowledged heartbeat, retry the same address first, unless that coordinator is no longer
    // the leader, quarantined this worker or timed out. A coordinator that timed out may be paused, so a retry would
    // probably time out too.
    const needsOtherAddress = ['not_leader', 'worker_quarantined', 'request_timeout'].includes(code);
    if (wasHealthy && !needsOtherAddress) return 'now';
    // If the last known leader failed, later registrations carry that leader's term as `lostTerm`. A follower then
    // waits for a newer leader instead of redirecting the worker to the failed leader.
    if (this.#book.current === this.#lastLeader) this.#leaderLost = true;
    return code === 'not_leader' ? this.#book.redirected(leaderGrpcAddress) : this.#book.failed();
  }

  /**
   * Records that another registration replaced this worker's session, and throws `worker_id_taken` if that happens
   * repeatedly. Without this check, two workers with the same ID and key, such as cloned machines, would replace each
   * other's sessions forever.
   */
  #recordEviction(): void {
    const { clock, workerId } = this.#options;
    const nowMs = clock.nowMs();
    this.#evictedMs = [...this.#evictedMs.filter((ms) => nowMs - ms < EVICTION_WINDOW_MS), nowMs];
    if (this.#evictedMs.length < EVICTIONS_MAX) return;
    throw new ZkraftError(
      'worker_id_taken',
      `this worker's registration was repeatedly replaced, so another process is probably running as worker ${workerId} with a copy of the same data directory: give each process its own worker.id and data.dir`,
      { field: 'worker.id' },
    );
  }

  #throwIfFatal(error: RemoteError, { problem, remedy }: Fault): void {
    const { registerRetries } = this.#options;
    // Treat a code in `FATAL_CODES` as fatal only if the error has an `ErrorDetail` (`isTyped`), which shows that a
    // coordinator sent the error. A proxy can return the same gRPC status codes.
    const isMisconfigured = (error.isTyped && FATAL_CODES.has(error.code)) || error.code === 'plaintext_refused';
    if (isMisconfigured && !this.#everRegistered) throw error;
    if (error.code === 'worker_revoked') throw error;
    if (registerRetries > 0 && this.#failures >= registerRetries) {
      throw new ZkraftError(
        'coordinator_unavailable',
        `the worker could not register with a coordinator and gave up after ${this.#failures} consecutive failed registrations (worker.register_retries); last error: ${problem}. ${remedy}`,
        { cause: error, field: 'worker.coordinator_address' },
      );
    }
  }

  /**
   * Connects, registers and receives tasks until the connection closes. Resolves with the error that ended the attempt.
   */
  async #attempt(address: string, access: WorkerAccess): Promise<RemoteError> {
    const connection = this.#connect(address, access);
    const stop = (): void => connection.end(new RemoteError('shutting_down', 'the worker is stopping'));
    this.#stop.signal.addEventListener('abort', stop, { once: true });
    let stopHeartbeats: () => void = () => undefined;
    try {
      const intervalMs = await this.#register(connection);
      // The leader assumes that a new session accepts tasks, and assigns them as soon as the task stream is open.
      if (this.#draining) await this.#sendHeartbeat(connection, intervalMs, 0);
      if (connection.isClosed) return await connection.ended;
      connection.receiveTasks((message) => this.#onMessage(message, connection));
      stopHeartbeats = this.#startHeartbeats(connection, intervalMs);
      const { least, peak } = this.#host.slots();
      const mayOfferOtherSlots = peak > least;
      if (mayOfferOtherSlots) this.announce();
      this.#connection = connection;
      this.#wake();
      return await connection.ended;
    } catch (thrown) {
      return thrown instanceof RemoteError ? thrown : new RemoteError('internal', String(thrown), { cause: thrown });
    } finally {
      stopHeartbeats();
      this.#watch?.follow([]);
      this.#connection = undefined;
      this.#stop.signal.removeEventListener('abort', stop);
      connection.end(new RemoteError('coordinator_unavailable', 'the connection to the coordinator is closed'));
    }
  }

  /** Opens every connection, also to an address that a coordinator has named. Throws `plaintext_refused`. */
  #connect(address: string, access: WorkerAccess): Connection {
    const { workerId, workerKey, allowPlaintext } = this.#options;
    checkPlaintext(address, access, allowPlaintext);
    const { workerToken, credentials } = access;
    return new Connection({ address, workerId, workerToken, workerKey, credentials });
  }

  #watchFollowers(connection: Connection, { clusterId, term, followerAddresses }: RegisterWorkerResponse): void {
    const { access, clock, random } = this.#options;
    this.#watch = new LeaderWatch({
      leader: { clusterId, term },
      connect: (address) => this.#connect(address, access()),
      onReplaced: (leaderGrpcAddress) =>
        connection.end(new RemoteError('not_leader', 'another leader was elected', { leaderGrpcAddress })),
      clock,
      random,
    });
    this.#setFollowers(followerAddresses);
  }

  #setFollowers(addresses: readonly string[]): void {
    this.#book.learn(addresses);
    this.#watch?.follow(addresses);
  }

  /** Registers and returns the heartbeat interval in milliseconds. */
  async #register(connection: Connection): Promise<number> {
    const { workerId, softwareVersion, chunkMax, backends, hostName, logger } = this.#options;
    const held = this.#host.heldLeases();
    // The leader fits an invitation's limit to the registered slots, so they do not follow the prover's demand. But it
    // keeps only the assignments that have a slot, and some may date from a time with more.
    const { least, peak } = this.#host.slots();
    const heldChunks = listChunks(held);
    const slots = Math.min(peak, Math.max(least, heldChunks.chunks.length));
    const response = await connection.register({
      workerId,
      protocol: WORKER_PROTOCOL,
      softwareVersion,
      slots,
      memoryBytes: BigInt(this.#options.memoryBytes),
      backends,
      cachedCircuits: this.#host.cachedCircuits(),
      heldLeases: held.slice(0, LISTED_MAX),
      heldChunks,
      host: hostName,
      chunkMax,
      taskKinds: [...TASK_KINDS],
      usage: toUsage(this.#host.figures()),
      lostTerm: this.#leaderLost ? this.#term : 0n,
      processNonce: this.#processNonce,
      previousProcessDied: this.#everRegistered ? undefined : this.#options.previousProcessDied,
    });
    if (response.term > this.#term) this.#resetBackoff();
    this.#enterTerm(response);
    this.#watchFollowers(connection, response);
    connection.sessionId = response.sessionId;
    connection.takesChunks = response.remainders !== undefined;
    const kept = new Set(response.keep.map(leaseKey));
    const ended = response.remainders
      ? endedLeases(held, response.remainders)
      : held.filter((lease) => !kept.has(leaseKey(lease)));
    this.#failures = 0;
    this.#registered = true;
    this.#everRegistered = true;
    this.#lastLeader = connection.address;
    this.#leaderLost = false;
    logger.info(
      {
        coordinator: connection.address,
        term: String(response.term),
        held: held.length,
        kept: held.length - ended.length,
        backends,
      },
      'registered with the leader',
    );
    this.#faults.clear();
    this.#recordResponse(response.condition);
    this.#host.onDrop(ended);
    const requestedMs = Number(response.heartbeatIntervalMs);
    const intervalMs = requestedMs > 0 ? requestedMs : this.#options.heartbeatIntervalMs;
    return Math.min(HEARTBEAT_MS_MAX, Math.max(HEARTBEAT_MS_MIN, intervalMs));
  }

  #recordResponse(condition: WorkerCondition | undefined): void {
    this.#silentSinceMs = undefined;
    const { state = 'active', reason = '', remedy = '', command = '' } = condition ?? {};
    const advice = workerAdvice(shortened(reason), shortened(remedy), shortened(command));
    this.#leaderView = { state: shortened(state), ...advice };
  }

  /**
   * Adopts the term of a registration response. A deposed leader cannot commit a registration, so a lower term from the
   * same cluster means that the cluster was restored from a backup. Terms of different clusters are not comparable.
   */
  #enterTerm({ clusterId, term }: RegisterWorkerResponse): void {
    const isSameCluster = clusterId === this.#clusterId;
    const isRestored = isSameCluster && term < this.#term;
    if (isRestored) {
      this.#options.logger.warn(
        { term: String(term), seen: String(this.#term) },
        'the Raft term decreased; assuming the cluster was restored from a backup',
      );
    }
    if (isRestored || !isSameCluster) this.#host.onRestored();
    this.#clusterId = clusterId;
    this.#term = term;
  }

  /** Returns whether a message is from an older term, and logs it if so. */
  #isStale(term: bigint): boolean {
    if (term < this.#term) {
      this.#options.logger.warn(
        { term: String(term), seen: String(this.#term) },
        'ignored a coordinator message from an older Raft term',
      );
      return true;
    }
    return false;
  }

  #onMessage({ term, event }: ReceiveTasksResponse, connection: Connection): void {
    if (connection.isClosed || this.#isStale(term)) return;
    this.#term = term;
    switch (event?.$case) {
      case 'assignment':
        // An assignment ends the reason for which the worker was idle.
        if (this.#leaderView.state === 'active') this.#leaderView = WORKING;
        this.#host.onAssignment(event.value, connection);
        break;
      case 'cancellation':
        this.#host.onCancellation(event.value);
        break;
      default:
        this.#options.logger.warn(
          'ignored a coordinator message of an unsupported kind; the coordinator may run a newer release',
        );
    }
  }

  /** Starts periodic heartbeats. Returns a function that stops them. */
  #startHeartbeats(connection: Connection, intervalMs: number): () => void {
    const { clock } = this.#options;
    let cancel: () => void = () => undefined;
    let inFlight = false;
    const beat = async (lagMs: number): Promise<void> => {
      // Skip this heartbeat while another is in flight, to avoid adding load to a slow coordinator.
      if (inFlight) return;
      inFlight = true;
      await this.#sendHeartbeat(connection, intervalMs, lagMs);
      inFlight = false;
    };
    const schedule = (): void => {
      const dueMs = clock.nowMs() + intervalMs;
      cancel = clock.after(intervalMs, () => {
        schedule();
        void beat(clock.nowMs() - dueMs);
      });
    };
    // `#heartbeatNow` announces a change, such as draining. The function sends a heartbeat even if another is in
    // flight, because the earlier heartbeat may have been sent before the change.
    this.#heartbeatNow = () => this.#sendHeartbeat(connection, intervalMs, 0);
    schedule();
    return () => {
      this.#heartbeatNow = () => undefined;
      cancel();
    };
  }

  /** Sends a heartbeat and, if it fails, retries once immediately. A second failure closes the connection. */
  async #sendHeartbeat(connection: Connection, intervalMs: number, lagMs: number): Promise<void> {
    const deadlineMs = Math.min(HEARTBEAT_DEADLINE_MS_MAX, Math.max(intervalMs, HEARTBEAT_DEADLINE_MS_MIN));
    for (let tries = 1; !connection.isClosed; tries += 1) {
      try {
        const held = this.#host.heldLeases();
        const status = {
          heldLeases: connection.takesChunks ? [] : held.slice(0, LISTED_MAX),
          heldChunks: connection.takesChunks ? listChunks(held) : undefined,
          draining: this.#draining,
          backendProblem: this.#host.backendProblem(),
          slots: this.#host.slots().now,
          loadedCircuits: this.#host.loadedCircuits(),
          preparations: this.#host.preparations(),
          preloadResults: { results: this.#host.preloadResults() },
          usage: toUsage(this.#host.figures()),
        };
        this.#silentSinceMs ??= this.#options.clock.nowMs();
        const response = await connection.heartbeat(status, deadlineMs);
        const { term, drop, remainders, followerAddresses, condition, preloads } = response;
        this.#host.onHeartbeat(lagMs, true);
        if (connection.isClosed || this.#isStale(term)) return;
        this.#term = term;
        this.#heartbeatAcknowledged = true;
        this.#recordResponse(condition);
        this.#resetBackoff();
        this.#setFollowers(followerAddresses);
        this.#host.onDrop(remainders ? endedLeases(held, remainders) : drop);
        this.#host.onPreloads(preloads);
        return;
      } catch (thrown) {
        this.#host.onHeartbeat(lagMs, false);
        if (tries < 2) continue;
        connection.end(thrown instanceof RemoteError ? thrown : new RemoteError('internal', String(thrown)));
        return;
      }
    }
  }

  /** Counts a retry, and returns the time to wait before it. */
  #nextBackoffMs(): number {
    const { backoff, random } = this.#options;
    const waitMs = backoffMs(this.#retries, backoff, random());
    this.#retries += 1;
    return waitMs;
  }

  #resetBackoff(): void {
    this.#book.succeeded();
    this.#retries = 0;
  }

  #wake(): void {
    for (const wake of [...this.#waiters]) wake();
  }
}

/** Makes `plaintext_refused` the fault of one address, because another coordinator may be usable. Rethrows other errors. */
function asRefusal(thrown: unknown): RemoteError {
  const error = ZkraftError.from(thrown);
  if (error.code !== 'plaintext_refused') throw thrown;
  return new RemoteError(error.code, error.message, { field: error.field, quotes: error });
}

const toUsage = (figures: WorkerFigures): WorkerUsage => ({
  threads: figures.threads,
  busyThreads: figures.busy_threads,
  memoryUsedBytes: BigInt(figures.memory_used_bytes),
  proofsCompleted: BigInt(figures.proofs_completed),
  proofsFailed: BigInt(figures.proofs_failed),
  proofsPerMinute: figures.proofs_per_minute,
  uptimeSeconds: figures.uptime_seconds,
  kernel: figures.kernel,
  cpus: figures.cpus,
  cpuPercent: figures.cpu_percent,
  notes: figures.notes,
});

const REDIRECTS_MAX = 3;

export type RetryTiming = 'now' | 'wait';

/**
 * Chooses the next coordinator address to try.
 *
 * The configured addresses are tried in order, followed by those learned from the leader. A redirect to the leader is followed immediately, even to an unlisted
 * address. The caller must wait after each unsuccessful pass through the list and after more than `REDIRECTS_MAX`
 * consecutive redirects, so that coordinators that redirect to each other do not cause a tight loop.
 */
export class AddressBook {
  readonly #configured: readonly string[];
  #listed: readonly string[];
  #index = 0;
  #leader: string | undefined;
  #failures = 0;
  #redirects = 0;

  /** `listed` contains the configured coordinator addresses as `host:port`. The list must not be empty. */
  constructor(listed: readonly string[]) {
    this.#configured = listed;
    this.#listed = listed;
  }

  /** Adds the leader's followers to the configured addresses, so that one configured address suffices for failover. */
  learn(followers: readonly string[]): void {
    const { current } = this;
    this.#listed = [...new Set([...this.#configured, ...followers])];
    this.#index %= this.#listed.length;
    if (this.current !== current) this.#leader = current;
  }

  get current(): string {
    return this.#leader ?? (this.#listed[this.#index] as string);
  }

  /** Records that the current address works, which resets the failure and redirect counts. */
  succeeded(): void {
    this.#failures = 0;
    this.#redirects = 0;
  }

  /** Advances to the next configured address after a failure. Returns whether to connect now or wait first. */
  failed(): RetryTiming {
    const failed = this.current;
    // Advance in the list even if the failed address came from a redirect, because the coordinator that sent the
    // redirect would only repeat the redirect.
    this.#leader = undefined;
    this.#index = (this.#index + 1) % this.#listed.length;
    // Skip the next configured address if it is the one that just failed, which can happen after a redirect.
    if (this.current === failed) this.#index = (this.#index + 1) % this.#listed.length;
    this.#failures += 1;
    const hasTriedAll = this.#failures % this.#listed.length === 0;
    return hasTriedAll ? this.#backOff() : 'now';
  }

  /** Handles a `not_leader` response. `leader` is the address in the response, if any. */
  redirected(leader: string | undefined): RetryTiming {
    if (leader === undefined || leader === this.current) return this.failed();
    this.#leader = leader;
    this.#redirects += 1;
    return this.#redirects > REDIRECTS_MAX ? this.#backOff() : 'now';
  }

  #backOff(): RetryTiming {
    this.#redirects = 0;
    return 'wait';
  }
}
