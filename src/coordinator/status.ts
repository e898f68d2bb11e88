/**
 * Publishes the leader's view of the Raft members and the workers in the database. Gateways therefore need
 * no connection to a coordinator.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import {
  BACKEND_ADVICE,
  formatMs,
  isInvitationName,
  type Logger,
  quarantineAdvice,
  STOPPING_ADVICE,
  type WorkerAdvice,
  type WorkerFigures,
  workerAdvice,
  ZkraftError,
} from '../common/index.ts';
import { provingFiles } from '../prover/internal.ts';
import type {
  DatabaseClock,
  PoolStatus,
  PublishedStatus,
  ServiceReport,
  StatusStore,
  WorkerStatus,
} from '../store/index.ts';
import { BackendProblems } from './backend-problems.ts';
import type { Backlog } from './backlog.ts';
import type { CircuitCatalog } from './circuits.ts';
import type { ProgressMonitor } from './progress.ts';
import type { Replica } from './replica.ts';
import type { CircuitBreaker, HeartbeatTable, SchedulingPolicy, WorkerSpeeds } from './scheduler/index.ts';
import type { TaskStreams } from './service/index.ts';
import {
  type CoordinatorState,
  DEADLINES_VERSION,
  ENDS_MAX,
  identityOf,
  isDrained,
  isQuarantined,
  loadOf,
  recentDeaths,
  standingOf,
  tasksOf,
  type Worker,
  type WorkerEnd,
} from './state/index.ts';

export interface StatusPublisherOptions {
  readonly replica: Replica;
  readonly heartbeats: HeartbeatTable;
  readonly streams: Pick<TaskStreams, 'certificateExpiryOf' | 'isOpen'>;
  readonly policy: Pick<SchedulingPolicy, 'versionProblem'>;
  readonly breaker: Pick<CircuitBreaker, 'ejectionsOf' | 'stateOf'>;
  /** Returns the last count of the pending tasks: undefined before the first, and null if the count failed. */
  readonly backlog: () => Backlog | null | undefined;
  readonly pools: () => PoolStatus[];
  readonly progress: Pick<ProgressMonitor, 'symptoms' | 'restart'>;
  readonly store: StatusStore;
  readonly catalog: Pick<CircuitCatalog, 'cached'>;
  readonly speeds: Pick<WorkerSpeeds, 'of'>;
  readonly ownsDatabase: () => boolean;
  readonly logger: Logger;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly clock: Pick<DatabaseClock, 'refresh' | 'wallNow'>;
}

const INTERVAL_MS = 1_000;
/** Limit on the workers in the status. An administrator lists all workers with requests to the leader. */
const WORKERS_MAX = 1_000;
/** Limit on the dead and stopped workers in the status, which is written to the database every second. */
const ENDED_MAX = 20;
/** Limit on the workers whose recent deaths the diagnosis names. */
const DEATHS_MAX = 3;
/** Ratio of the pause after a queue sample to the sample's duration, so that a slow database is sampled less often. */
const SAMPLE_PAUSE_FACTOR = 30;
/** Limit on that pause. Without it, one sample that a database stall delayed would postpone the next for minutes. */
const PAUSE_MS_MAX = 10_000;
/** Proofs are counted per worker in windows of this length, of which the last minute's are kept. */
const WINDOW_MS = 2_000;
const WINDOWS = 60_000 / WINDOW_MS;

/** Time that a worker may take from its registration to opening its task stream. */
const CONNECTING_MS = 3_000;

const ASK_ITS_HOST = ["On the worker's host, run this command in its directory:", 'zkraft status'] as const;

function explainEnd({ state, wasStopping, hasFailedTest }: WorkerEnd): WorkerAdvice {
  if (hasFailedTest)
    return workerAdvice(
      'The worker ended after its backend failed its test proof.',
      "Correct the cause that the worker's log gives, and start the worker again.",
    );
  if (state === 'stopped') return workerAdvice('The worker has shut down.');
  if (wasStopping)
    return workerAdvice(
      'The worker began to shut down, but ended before it had finished or returned its tasks.',
      'After the first signal, give a worker more than worker.drain_timeout before a second signal or a kill.',
    );
  return workerAdvice('The worker ended without shutting down, or cannot reach the leader.', ...ASK_ITS_HOST);
}

/** The recent deaths of one worker, and the time of the last. */
interface DeathTotals {
  readonly count: number;
  readonly tasksRetried: number;
  readonly atMs: number;
}

/** Names first the workers that died most often, so that the single deaths in a large fleet do not hide a crash loop. */
function summarizeDeaths(
  byWorker: ReadonlyMap<string, DeathTotals>,
  knownIds: ReadonlySet<string>,
): NonNullable<PublishedStatus['recent_deaths']> {
  const sum = (field: keyof DeathTotals): number => [...byWorker.values()].reduce((n, totals) => n + totals[field], 0);
  const named = [...byWorker]
    .filter(([id]) => knownIds.has(id))
    .sort(([, a], [, b]) => b.count - a.count || b.atMs - a.atMs)
    .slice(0, DEATHS_MAX);
  return {
    count: sum('count'),
    workers: byWorker.size,
    is_partial: sum('count') === ENDS_MAX,
    tasks_retried: sum('tasksRetried'),
    latest: named.map(([id, { count, atMs, tasksRetried }]) => ({
      worker_id: id,
      ended_at: new Date(atMs).toISOString(),
      tasks_retried: tasksRetried,
      count,
    })),
  };
}

interface Output {
  circuitDigest: string;
  lastProofMs: number;
  readonly proofsByWindow: Map<number, number>;
}

export class StatusPublisher {
  readonly backendProblems: BackendProblems;
  readonly #options: StatusPublisherOptions;
  readonly #outputs = new Map<string, Output>();
  /** When each worker last registered with this leader, was released or lost a lease. */
  readonly #freedMs = new Map<string, number>();
  readonly #usages = new WeakMap<Worker, WorkerFigures | undefined>();
  readonly #downloadedBytes = new WeakMap<Worker, ReadonlyMap<string, number>>();
  readonly #stop = new AbortController();
  /** The latest publication that was requested, and the same promise for as long as it has not started. */
  #latest = Promise.resolve();
  #queued: Promise<void> | undefined;
  /** Time since which every publication has succeeded, and has listed the members in `#membership`. */
  #steadySinceMs: number | undefined;
  #membership = '';
  /** The error with which the database rejected the last publication, if it did. */
  databaseError: ZkraftError | undefined;

  constructor(options: StatusPublisherOptions) {
    this.#options = options;
    this.backendProblems = new BackendProblems(options.now);
  }

  start(): void {
    const { replica, store, clock } = this.#options;
    void this.#repeat(0, () => clock.refresh());
    void this.#repeat(0, () => this.publish());
    void this.#repeat(SAMPLE_PAUSE_FACTOR, () => store.sampleQueue(replica.status().clusterId));
  }

  close(): void {
    this.#stop.abort();
  }

  recordProof(workerId: string, circuitDigest: string, count: number): void {
    const output = this.#outputs.get(workerId) ?? { circuitDigest, lastProofMs: 0, proofsByWindow: new Map() };
    this.#outputs.set(workerId, output);
    output.circuitDigest = circuitDigest;
    output.lastProofMs = this.#options.now();
    const window = this.#window();
    output.proofsByWindow.set(window, (output.proofsByWindow.get(window) ?? 0) + count);
    const [oldest = window] = output.proofsByWindow.keys();
    if (oldest <= window - WINDOWS) output.proofsByWindow.delete(oldest);
  }

  /** Records an event, other than a proof, after which a worker may be free for the waiting tasks. */
  recordFreed(workerId: string): void {
    if (this.#options.replica.state.workers.has(workerId)) this.#freedMs.set(workerId, this.#options.now());
  }

  recordUsage(workerId: string, usage: WorkerFigures | undefined): void {
    const worker = this.#options.replica.state.workers.get(workerId);
    if (worker !== undefined) this.#usages.set(worker, usage);
  }

  /** Records the downloaded bytes, by circuit digest, of the circuits for which a worker's tasks wait. */
  recordPreparations(worker: Worker, downloadedBytes: ReadonlyMap<string, number>): void {
    this.#downloadedBytes.set(worker, downloadedBytes);
  }

  /** Returns the downloads and loads for which leased tasks wait, up to `WORKERS_MAX`. */
  preparations(): NonNullable<ServiceReport['preparations']> {
    const { replica, catalog } = this.#options;
    const entries = [...replica.state.workers.values()].flatMap((worker) => {
      const reported = this.#downloadedBytes.get(worker);
      const tasks = reported?.size ? tasksOf(replica.state, worker.id) : [];
      return [...new Set(tasks.map(({ spec }) => spec.circuitDigest))].flatMap((digest) => {
        const downloadedBytes = reported?.get(digest);
        const circuit = catalog.cached(digest);
        if (downloadedBytes === undefined || circuit === undefined) return [];
        const totalBytes = provingFiles(circuit.manifest).reduce((sum, { bytes }) => sum + bytes, 0);
        return [[`${worker.id}/${digest}`, { workerId: worker.id, downloadedBytes, totalBytes }] as const];
      });
    });
    return Object.fromEntries(entries.slice(0, WORKERS_MAX));
  }

  /** Returns the figures that a worker sent last, or null if it is not connected. */
  usageOf(workerId: string): WorkerFigures | null {
    const { replica, streams, heartbeats, now } = this.#options;
    const worker = replica.state.workers.get(workerId);
    const isConnected = streams.isOpen(workerId) && heartbeats.liveness(workerId, now()) === 'active';
    return (isConnected && worker && this.#usages.get(worker)) || null;
  }

  forget(workerId: string): void {
    this.#outputs.delete(workerId);
    this.#freedMs.delete(workerId);
    this.backendProblems.removed(workerId);
  }

  #window(): number {
    return Math.floor(this.#options.now() / WINDOW_MS);
  }

  async #repeat(pauseFactor: number, step: () => Promise<void>): Promise<void> {
    const { ownsDatabase, logger, now } = this.#options;
    const { signal } = this.#stop;
    while (!signal.aborted) {
      const startMs = now();
      if (ownsDatabase()) {
        await step().catch((error: unknown) =>
          logger.debug({ err: error }, 'could not sample the queue or the clock; will retry'),
        );
      }
      const pauseMs = Math.min(PAUSE_MS_MAX, Math.max(INTERVAL_MS, pauseFactor * (now() - startMs)));
      await sleep(pauseMs, undefined, { signal, ref: false }).catch(() => {});
    }
  }

  /**
   * Publishes the status as of this call or later, and never rejects. Publications run one at a time, so that an older
   * status cannot overwrite a newer one, and concurrent callers share a publication.
   */
  publish(): Promise<void> {
    const { replica, store, progress, logger } = this.#options;
    this.#queued ??= this.#latest
      .then(async () => {
        this.#queued = undefined;
        // Gateways take a fresh status as evidence of a majority, so do not wait for the leader to notice its loss.
        await replica.log.readIndex();
        const status = await this.#status();
        // A deposed leader already knows the next term, and must not publish a status under it.
        if (!replica.isLeader) return;
        this.databaseError = await store
          .publishStatus(replica.status().clusterId, status)
          .then(() => undefined, ZkraftError.from);
        if (this.databaseError) throw this.databaseError;
      })
      .catch((error: unknown) => {
        this.#steadySinceMs = undefined;
        progress.restart();
        logger.debug({ err: error }, 'could not publish the status; will retry');
      });
    this.#latest = this.#queued;
    return this.#latest;
  }

  async #status(): Promise<PublishedStatus> {
    const { replica, now } = this.#options;
    const peers = await replica.log.peers();
    const membership = peers.map(({ name, role }) => `${name} ${role}`).join();
    if (membership !== this.#membership) this.#steadySinceMs = undefined;
    this.#membership = membership;
    this.#steadySinceMs ??= now();
    const { nodeId, term } = replica.status();
    const { ends } = replica.state;
    const wallNowMs = this.#options.clock.wallNow();
    const ids = knownWorkerIds(replica.state, wallNowMs);
    // The diagnosis needs the quarantined invitations, however many workers there are.
    const present = [...new Set([...ids.filter(isInvitationName), ...ids.filter((id) => !ends.has(id))])];
    const lastEnded = [...ends.keys()].slice(-ENDED_MAX).reverse();
    return {
      leader: nodeId,
      term,
      ...(this.#options.replica.state.version < DEADLINES_VERSION && { lacks_deadlines: true }),
      steady_ms: now() - this.#steadySinceMs,
      symptoms: this.#options.progress.symptoms(),
      members: peers.map(({ name, role, isLeader, raftAddress, progress, link }) => ({
        name,
        role,
        is_leader: isLeader,
        is_active: progress?.isActive ?? isLeader,
        lag_entries: progress?.lagEntries ?? 0,
        raft_address: raftAddress,
        ...(link?.problem && { link_problem: link.problem }),
      })),
      workers: this.describeWorkers([...present.slice(0, WORKERS_MAX), ...lastEnded]),
      pools: this.#options.pools(),
      worker_count: ids.length,
      ended_count: ends.size,
      recent_deaths: summarizeDeaths(this.#deathsByWorker(), new Set(ids)),
      backend_problems: this.backendProblems.list(),
    };
  }

  #deathsByWorker(): Map<string, DeathTotals> {
    const { replica, clock } = this.#options;
    const byWorker = new Map<string, DeathTotals>();
    for (const { id, atMs, tasksRetried } of recentDeaths(replica.state, clock.wallNow())) {
      const earlier = byWorker.get(id) ?? { count: 0, tasksRetried: 0 };
      byWorker.set(id, { count: earlier.count + 1, tasksRetried: earlier.tasksRetried + tasksRetried, atMs });
    }
    return byWorker;
  }

  /**
   * Returns a worker's state, and why it receives no tasks. `isCalling` is true if the result goes to the worker itself,
   * whose task stream may not be open yet.
   */
  conditionOf(workerId: string, isCalling = false): Pick<WorkerStatus, 'state'> & WorkerAdvice {
    const { replica, streams, policy, breaker } = this.#options;
    const { state } = replica;
    const worker = state.workers.get(workerId);
    const identity = identityOf(state, workerId);
    const standing = standingOf(state, identity);
    const release = (name: string): string => `zkraft admin workers release ${name}`;
    const end = state.ends.get(workerId);
    if (end !== undefined) {
      const advice = explainEnd(end);
      const drain = isDrained(state, workerId) ? ' It is also drained, and stays so when it returns.' : '';
      const restriction = isQuarantined(state, workerId) ? ' It is also quarantined, so it cannot return.' : drain;
      return { state: end.state, ...advice, reason: `${advice.reason}${restriction}` };
    }
    if (isQuarantined(state, workerId))
      return { state: 'quarantined', ...quarantineAdvice(standing.quarantined ? identity : workerId) };
    const versionProblem = worker && policy.versionProblem(worker);
    if (versionProblem !== undefined) {
      const [problem, remedy] = versionProblem;
      return { state: 'incompatible', ...workerAdvice(`The ${problem}.`, `To receive tasks, ${remedy}.`) };
    }
    if (isDrained(state, workerId)) {
      const reason = 'An administrator drained the worker, so it receives no new tasks.';
      return {
        state: 'drained',
        ...workerAdvice(
          reason,
          'Release the worker, with an admin key:',
          release(standing.drained ? identity : workerId),
        ),
      };
    }
    const liveness = this.#livenessOf(workerId);
    const isConnected = liveness === 'active' && (isCalling || streams.isOpen(workerId));
    // The worker itself knows more about its backend.
    const problem = isCalling ? undefined : this.backendProblems.of(workerId);
    if (problem === 'test_failed') {
      const state = worker?.draining ? 'stopping' : 'paused';
      return { state: liveness === 'active' ? state : liveness, ...BACKEND_ADVICE[problem] };
    }
    if (worker?.draining && liveness === 'active') return { state: 'stopping', ...STOPPING_ADVICE };
    if (isConnected && breaker.stateOf(workerId) === 'ejected') {
      const reason = 'The leader ejected the worker, for some or all owners, after repeated failures.';
      const remedy =
        "Find the cause in the worker's log. Then wait for its trial task, or release the worker, with an admin key:";
      return { state: 'ejected', ...workerAdvice(reason, remedy, release(workerId)) };
    }
    if (worker !== undefined && isConnected)
      return { state: 'active', ...(problem ? BACKEND_ADVICE[problem] : this.#explainIdle(worker)) };
    // After an election, the worker must find the new leader, register and then open its task stream.
    const nowMs = this.#options.now();
    const registeredForMs = nowMs - (this.#freedMs.get(workerId) ?? nowMs);
    if (liveness === 'active' && registeredForMs < CONNECTING_MS)
      return { state: 'active', ...workerAdvice('The worker has yet to connect to the leader.') };
    return { state: liveness, ...workerAdvice('The worker is not connected to the leader.', ...ASK_ITS_HOST) };
  }

  /** A silent worker stays suspect until its end is committed, so a dead worker always has a record. */
  #livenessOf(workerId: string): WorkerStatus['liveness'] {
    const { replica, heartbeats, now } = this.#options;
    if (!replica.state.workers.has(workerId)) return replica.state.ends.get(workerId)?.state ?? 'unregistered';
    return heartbeats.liveness(workerId, now()) === 'active' ? 'active' : 'suspect';
  }

  #explainIdle(worker: Worker): WorkerAdvice {
    const backlog = this.#options.backlog();
    if (backlog === undefined || loadOf(this.#options.replica.state, worker.id) > 0) return workerAdvice();
    if (backlog === null)
      return workerAdvice('The leader cannot read the queue.', "Check PostgreSQL and the leader's log.");
    const lastProofMs = this.#outputs.get(worker.id)?.lastProofMs ?? 0;
    // The worker may have proved the very tasks that were counted.
    const isOutdated = !backlog.isEmpty && lastProofMs > backlog.countedAtMs;
    const freeSinceMs = Math.max(lastProofMs, this.#freedMs.get(worker.id) ?? this.#options.now());
    return isOutdated ? workerAdvice() : backlog.explainIdle(worker, freeSinceMs);
  }

  describeWorkers(workerIds: readonly string[]): WorkerStatus[] {
    const deaths = this.#deathsByWorker();
    return workerIds.map((id) => this.describeWorker(id, deaths));
  }

  /** Describes a worker. An ID that the replicated state does not contain is described as unregistered. */
  describeWorker(workerId: string, deaths: ReadonlyMap<string, DeathTotals> = this.#deathsByWorker()): WorkerStatus {
    const { replica, policy, breaker, catalog, speeds } = this.#options;
    const { state } = replica;
    const worker = state.workers.get(workerId);
    const identity = identityOf(state, workerId);
    const standing = standingOf(state, identity);
    const drained = isDrained(state, workerId);
    const quarantined = isQuarantined(state, workerId);
    const joined = state.joined.get(workerId);
    const end = state.ends.get(workerId);
    const lastKnown = worker ?? end;
    const lastEnd = worker?.lastEnd;
    const condition = this.conditionOf(workerId);
    const ejections = breaker.ejectionsOf(workerId).map(({ scope, remainingMs }) => {
      const circuits = scope && ` from the circuits of owner ${scope}`;
      const remaining = formatMs(1_000 * Math.ceil(remainingMs / 1_000));
      return remainingMs > 0 && `ejected after repeated failures${circuits}, for another ${remaining}`;
    });
    const reasons = [
      quarantined && 'quarantined',
      drained && 'drained',
      ...ejections,
      (end ? end.hasFailedTest : this.backendProblems.of(workerId) === 'test_failed')
        ? 'its backend failed a test proof'
        : worker?.draining && 'stopping',
      worker && policy.versionProblem(worker)?.join('; '),
    ];
    const { circuitDigest = '', proofsByWindow = [] } = this.#outputs.get(workerId) ?? {};
    const recent = [...proofsByWindow].filter(([window]) => window > this.#window() - WINDOWS);
    const circuitId = catalog.cached(circuitDigest)?.circuitId;
    const ms = speeds.of(workerId, circuitDigest);
    const expiresAtMs = joined?.expiresAtMs ?? this.#options.streams.certificateExpiryOf(workerId);
    const kernel = (worker && this.#usages.get(worker)?.kernel) ?? lastKnown?.kernel;
    return {
      worker_id: workerId,
      identity,
      state: condition.state,
      reason: condition.reason,
      liveness: this.#livenessOf(workerId),
      ended_at: end === undefined ? null : new Date(end.atMs).toISOString(),
      tasks_retried: end?.tasksRetried ?? null,
      last_end: lastEnd
        ? { state: lastEnd.state, ended_at: new Date(lastEnd.atMs).toISOString(), tasks_retried: lastEnd.tasksRetried }
        : null,
      recent_deaths: deaths.get(workerId)?.count ?? 0,
      host: lastKnown?.host ?? '',
      software_version: lastKnown?.softwareVersion ?? '',
      backends: [...(lastKnown?.backends ?? [])],
      ...(kernel && { kernel }),
      notes: this.usageOf(workerId)?.notes ?? [],
      slots: lastKnown?.slots ?? 0,
      owners: joined?.limits?.owners?.slice() ?? null,
      slots_max: joined?.limits?.slots ?? null,
      pool: joined?.limits?.pool ?? null,
      pool_only: joined?.limits?.isPoolOnly === true,
      used: loadOf(state, workerId),
      proofs_last_minute: recent.reduce((sum, [, proofs]) => sum + proofs, 0),
      speed:
        circuitId === undefined || ms === undefined ? null : { circuit_id: circuitId, ms_per_proof: Math.round(ms) },
      drained,
      quarantined,
      unschedulable_reason: reasons.filter(Boolean).join('; ') || (end?.state ?? null),
      bad_proofs: standing.badProofs,
      cached_circuits: worker?.cachedCircuits.length ?? 0,
      session_id: worker?.sessionId ?? null,
      certificate_expires_at: expiresAtMs === undefined ? null : new Date(expiresAtMs).toISOString(),
    };
  }
}

/**
 * Returns, in order, the IDs of the workers that are registered, have a recorded end or have an unexpired certificate
 * from a join, and the names that are drained, are quarantined or have sent invalid proofs but have no registered worker.
 */
export function knownWorkerIds(state: CoordinatorState, nowMs: number): string[] {
  const { workers, ends, identities, standings, joined } = state;
  const ids = new Set([...workers.keys(), ...ends.keys()]);
  for (const [id, { expiresAtMs }] of joined) if (expiresAtMs > nowMs) ids.add(id);
  for (const [name, { drained, quarantined, badProofs }] of standings) {
    if ((drained || quarantined || badProofs > 0) && !identities.has(name)) ids.add(name);
  }
  return [...ids].sort();
}
