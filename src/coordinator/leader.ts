/**
 * Connects the components that run only on the leader, and turns state events into side effects.
 *
 * A `Leader` lasts for one period of leadership and rebuilds its deadlines and caches from the replicated state.
 * `DatabaseOwnership` decides when the leader may use the database; `LivenessMonitor` expires leases and workers.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isErrorCode, type Logger, ZkraftError } from '../common/index.ts';
import { quarantineError } from '../common/rpc/index.ts';
import type { DatabaseClock, LaneKey, ScheduledVersion, SchedulingStore } from '../store/index.ts';
import { failureRuleOf } from '../tasks/index.ts';
import { CapacityPublisher } from './capacity.ts';
import type { CircuitCatalog } from './circuits.ts';
import { FaultAttribution, type LeaseEnded } from './fault-attribution.ts';
import { Gauges } from './gauges.ts';
import type { CoordinatorMetrics } from './metrics.ts';
import type { LeaderLimits } from './options.ts';
import { PRESENCE_SAMPLE_MS, PresenceMeter } from './presence.ts';
import { ProgressMonitor } from './progress.ts';
import { DatabaseOwnership } from './projection/index.ts';
import { QueueCounter } from './queue-counter.ts';
import type { Replica } from './replica.ts';
import { ROLLOUTS_INTERVAL_MS, Rollouts } from './rollouts.ts';
import { SAMPLE_INTERVAL_MS, SaturationMonitor } from './saturation.ts';
import {
  Cancellations,
  type CircuitLimits,
  circuitLimits,
  createPolicy,
  Deliveries,
  EncryptionKeyCheck,
  EvictedTasks,
  type Expectation,
  Fleet,
  HeartbeatTable,
  LeaseTable,
  LivenessMonitor,
  PREEMPTION_INTERVAL_MS,
  Preemptor,
  Scheduler,
  type SchedulingPolicy,
  scopeOf,
  WorkerSpeeds,
} from './scheduler/index.ts';
import { CircuitSuspender, type ProofValidator, type TaskStreams } from './service/index.ts';
import {
  identityOf,
  type LeaseRef,
  type LiveTask,
  logFieldsIn,
  type StateEvent,
  tasksSharingEpoch,
  taskUnder,
  type WorkerEnd,
} from './state/index.ts';
import { StatusPublisher } from './status.ts';
import { taskLines } from './task-log.ts';
import { WorkerAdmin } from './worker-admin.ts';

export interface LeaderOptions {
  readonly replica: Replica;
  readonly store: SchedulingStore;
  readonly catalog: CircuitCatalog;
  readonly streams: TaskStreams;
  readonly validator: Pick<ProofValidator, 'waiting' | 'waitingOf'>;
  /** Returns the total time for which the main thread has not been idle. */
  readonly busyMs: () => number;
  readonly limits: LeaderLimits;
  /** Fingerprint that join tokens carry. Undefined if there is no worker CA. */
  readonly caFingerprint?: string | undefined;
  readonly metrics: CoordinatorMetrics;
  readonly logger: Logger;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly clock: DatabaseClock;
  readonly random: () => number;
}

const DATABASE_GRACE_MS = 800;

type EventOf<Kind extends StateEvent['kind']> = Extract<StateEvent, { kind: Kind }>;

const eventsOf = <Kind extends StateEvent['kind']>(events: readonly StateEvent[], kind: Kind): EventOf<Kind>[] =>
  events.filter((event): event is EventOf<Kind> => event.kind === kind);

const LEAVES_TASKS_UNCHANGED: ReadonlySet<StateEvent['kind']> = new Set([
  'worker_refused',
  'worker_revoked',
  'worker_resized',
  'projected',
  'version_raised',
]);

export class Leader {
  readonly heartbeats: HeartbeatTable;
  readonly leases: LeaseTable;
  readonly deliveries: Deliveries;
  readonly scheduler: Scheduler;
  readonly fleet: Fleet;
  readonly policy: SchedulingPolicy;
  readonly speeds = new WorkerSpeeds(() => this.#saturation.isBehind);
  readonly suspender: CircuitSuspender;
  readonly status: StatusPublisher;
  readonly progress: ProgressMonitor;
  readonly gauges: Gauges;
  readonly rollouts: Rollouts;
  readonly #faults: FaultAttribution;
  readonly #queue: QueueCounter;
  readonly #cancellations: Cancellations;
  readonly #database: DatabaseOwnership;
  readonly #monitor: LivenessMonitor;
  readonly #preemptor: Preemptor;
  readonly #saturation: SaturationMonitor;
  readonly #admin: WorkerAdmin;
  readonly #capacity: CapacityPublisher;
  readonly #presence: PresenceMeter;
  readonly #options: LeaderOptions;
  readonly #evicted = new EvictedTasks();
  /** IDs of the tasks to retry as soon as the database shows them as pending. */
  readonly #dueRetries = new Set<string>();
  readonly #subscriptions: (() => void)[] = [];
  readonly #timers: NodeJS.Timeout[] = [];
  #closed = false;
  #isRaising = false;

  constructor(options: LeaderOptions) {
    const { replica, store, streams, catalog, limits, metrics, logger, now, clock } = options;
    const wallNow = () => clock.wallNow();
    this.#options = options;
    this.suspender = new CircuitSuspender(catalog, logger);
    this.heartbeats = new HeartbeatTable(limits['coordinator.heartbeat_timeout']);
    const deadlines = { staleMs: limits['coordinator.stale_task_timeout'], timeoutMs: limits.taskTimeoutMs };
    const limitsOf = (lease: LeaseRef, circuit: ScheduledVersion): CircuitLimits =>
      circuitLimits(circuit, deadlines, this.#expectationOf(lease, circuit));
    this.leases = new LeaseTable({
      leaseMs: limits['coordinator.heartbeat_timeout'],
      deliveryMs: limits.deliveryTimeoutMs,
      sendsMax: 3,
      ...deadlines,
      deadlinesOf: (lease) => {
        const task = taskUnder(replica.state, lease);
        const circuit = task && catalog.cached(task.spec.circuitDigest);
        return circuit && limitsOf(lease, circuit);
      },
    });
    const ownsDatabase = () => this.#database.isOwned;
    const encryptionKey = new EncryptionKeyCheck({ store, now, logger });
    this.deliveries = new Deliveries({
      replica,
      store,
      encryptionKey,
      ownsDatabase,
      channel: streams,
      leases: this.leases,
      catalog,
      limitsOf,
      onOutcome: (error) => this.progress.recordStep('delivery', error),
      now,
      logger,
    });
    const { ageingMs, 'coordinator.min_worker_version': minWorkerVersion, backoffBaseMs, backoffCapMs } = limits;
    const retry = { attemptsMax: limits.maxAttempts, backoffBaseMs, backoffCapMs };
    this.policy = createPolicy({ ageingMs, minWorkerVersion });
    this.#cancellations = new Cancellations({
      replica,
      store,
      evicted: this.#evicted,
      pollIntervalMs: limits['coordinator.poll_interval'],
      outboxMax: limits.outboxMax,
      ownsDatabase,
      logger,
    });
    const isPaused = (workerId: string) => this.status.backendProblems.of(workerId) === 'test_failed';
    this.fleet = new Fleet({
      replica,
      policy: this.policy,
      catalog,
      channel: streams,
      heartbeats: this.heartbeats,
      isPaused,
      reconnectMs: limits['coordinator.heartbeat_timeout'],
      now,
    });
    this.scheduler = new Scheduler({
      replica,
      store,
      encryptionKey,
      policy: this.policy,
      catalog,
      fleet: this.fleet,
      evicted: this.#evicted,
      speeds: this.speeds,
      unverifiedOf: (owner) => options.validator.waitingOf(owner),
      retry,
      pollIntervalMs: limits['coordinator.poll_interval'],
      outboxMax: limits.outboxMax,
      ownsDatabase,
      now,
      wallNow,
      metrics,
      logger,
    });
    const { scheduler, policy, fleet, leases, speeds } = this;
    this.#preemptor = new Preemptor({
      ...options,
      scheduler,
      policy,
      fleet,
      leases,
      speeds,
      evicted: this.#evicted,
    });
    this.rollouts = new Rollouts({ ...options, fleet, isPaused });
    this.#saturation = new SaturationMonitor(options);
    this.progress = new ProgressMonitor({
      ...options,
      saturation: this.#saturation,
      scheduler,
      policy,
      fleet,
      leases,
      wallNow,
    });
    const { progress, suspender } = this;
    this.#faults = new FaultAttribution({ ...options, fleet, leases, speeds, progress, suspender });
    this.#database = new DatabaseOwnership({
      replica,
      store,
      evicted: this.#evicted,
      retry,
      metrics,
      logger,
      random: options.random,
      onOutcome: (error) => this.progress.recordStep('results', error),
      onBlocked: (error) => streams.endAll(error),
      onRecovered: () => {
        this.scheduler.rescan();
        this.#cancellations.wake();
      },
    });
    this.#queue = new QueueCounter({ ...options, speeds, progress: this.progress });
    this.gauges = new Gauges({
      ...options,
      fleet,
      heartbeats: this.heartbeats,
      queue: this.#queue,
      saturation: this.#saturation,
      database: this.#database,
    });
    this.status = new StatusPublisher({
      replica,
      store: store.leaderStatus,
      streams,
      catalog,
      heartbeats: this.heartbeats,
      policy: this.policy,
      breaker: fleet.breaker,
      backlog: () => (this.#queue.latest === null ? null : this.#queue.latest?.backlog),
      pools: () => this.gauges.ofPools(),
      progress: this.progress,
      speeds: this.speeds,
      ownsDatabase,
      logger,
      now,
      clock,
    });
    this.#capacity = new CapacityPublisher({ ...options, fleet, ownsDatabase });
    this.#presence = new PresenceMeter({ ...options, heartbeats: this.heartbeats, ownsDatabase });
    this.#admin = new WorkerAdmin({
      replica,
      requests: store.workerRequests,
      status: this.status,
      capacity: this.#capacity,
      queue: this.#queue,
      caFingerprint: options.caFingerprint,
      ownsDatabase,
      logger,
      now,
      clock,
    });
    this.#monitor = new LivenessMonitor({
      replica,
      heartbeats: this.heartbeats,
      leases: this.leases,
      deliveries: this.deliveries,
      channel: streams,
      heartbeatTimeoutMs: limits['coordinator.heartbeat_timeout'],
      deliveryTimeoutMs: limits.deliveryTimeoutMs,
      reassignTimeoutMs: limits.reassignTimeoutMs,
      ableToRun: ({ spec }) => [...fleet.ableToRun(spec)],
      isPaused,
      now,
      logger,
    });
  }

  /** The error that prevents this leader from serving, for example a database that belongs to another cluster. */
  get blockedBy(): ZkraftError | undefined {
    return this.#database.blockedBy;
  }

  /** The last error that has kept this leader from claiming the database, or from publishing its status there. */
  get databaseError(): ZkraftError | undefined {
    return this.#database.claimError ?? this.status.databaseError;
  }

  /**
   * Starts the leader's components. If claiming ownership of the database for this cluster fails, the leader retries
   * the claim indefinitely in the background.
   */
  async start(): Promise<void> {
    const { replica, store, limits } = this.#options;
    this.#subscriptions.push(replica.subscribe((events) => this.#onEntry(events)));
    // Start the heartbeat and lease timeouts. The leader accepts no heartbeats until its first attempt to claim the
    // database ends, so the liveness monitor's first sweep extends the deadlines by that delay.
    this.#monitor.resetDeadlines();
    await this.#database.start();
    // Stop if `close` was called while the database was being claimed. Otherwise nothing would release the timers and
    // subscriptions created below.
    if (this.#closed) return;
    this.#subscriptions.push(store.onInserted((lanes) => this.#onInserted(lanes)));
    this.#subscriptions.push(store.onCancelRequested(() => this.#cancellations.wake()));
    // Proposed before the first assignment, so that the first tasks of a new cluster also keep their timings.
    void this.#raiseVersion();
    this.scheduler.start();
    this.#cancellations.start();
    this.status.start();
    this.#admin.start();
    if (this.#database.isOwned) void this.rollouts.refresh();
    this.#every(this.#monitor.intervalMs, () => this.#tick());
    this.#every(PRESENCE_SAMPLE_MS, () => this.#presence.sample());
    this.#every(SAMPLE_INTERVAL_MS, () => this.#saturation.sample());
    this.#every(PREEMPTION_INTERVAL_MS, () => {
      if (this.#database.isOwned) void this.#preemptor.run();
    });
    this.#every(ROLLOUTS_INTERVAL_MS, () => {
      if (this.#database.isOwned) void this.rollouts.refresh();
    });
    this.#every(limits['coordinator.cleanup_interval'], () => void this.#cleanUp());
    void this.#queue.run();
  }

  /**
   * Stops after leadership was lost. Unlike `close`, this method immediately stops handling state events and does not
   * write the remaining task changes to the database.
   */
  async depose(): Promise<void> {
    for (const unsubscribe of this.#subscriptions.splice(0)) unsubscribe();
    this.#database.projector.stop();
    await this.close();
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#queue.close();
    this.status.close();
    this.#admin.close();
    for (const timer of this.#timers) clearInterval(timer);
    // Limit the waits below, so that a hung database cannot block shutdown. Task changes that are not yet in the
    // database stay in the replicated state, and the next leader writes them.
    const stopped = Promise.all([
      this.scheduler.close(),
      this.#cancellations.close(),
      this.#presence.write(),
      this.#database.stopClaiming(),
    ]);
    await Promise.race([stopped, delay(DATABASE_GRACE_MS)]);
    await Promise.race([this.#database.projector.close(DATABASE_GRACE_MS), delay(DATABASE_GRACE_MS * 1.5)]);
    for (const unsubscribe of this.#subscriptions.splice(0)) unsubscribe();
  }

  #every(ms: number, callback: () => void): void {
    const timer = setInterval(callback, ms);
    timer.unref();
    this.#timers.push(timer);
  }

  #tick(): void {
    if (this.#database.blockedBy !== undefined) {
      // Extend the deadlines instead of enforcing them. While `blockedBy` is set, the leader rejects all worker calls,
      // including heartbeats.
      this.#monitor.skipSweep();
    } else if (this.#options.replica.log.briefStatus().isFull) {
      // While the disk is full, the Raft log cannot commit workers' reports or lease expiries, so restart the heartbeat
      // and lease timeouts instead of enforcing them.
      this.#monitor.resetDeadlines();
      this.speeds.discardRunning();
    } else {
      void this.#raiseVersion();
      this.#capacity.refresh();
      this.#monitor.sweep();
    }
  }

  /** Handles PostgreSQL's notification of new tasks. `lanes` is undefined if any pending task may be new or changed. */
  #onInserted(lanes: readonly LaneKey[] | undefined): void {
    if (lanes === undefined) this.scheduler.rescan();
    else for (const lane of lanes) this.scheduler.inserted(lane);
    if (this.#database.isOwned) this.#preemptor.noticeTasks(lanes ?? []);
  }

  /** Acts on the events of a committed log entry. One entry can concern thousands of tasks, which are handled together. */
  #onEntry(events: readonly StateEvent[]): void {
    const kinds = new Set<StateEvent['kind']>();
    for (const event of events) {
      kinds.add(event.kind);
      this.#onEvent(event);
    }
    // Proposed by `Scheduler.#lease` in src/coordinator/scheduler/scheduler.ts.
    if (kinds.has('assigned')) this.#onAssigned(eventsOf(events, 'assigned'));
    if (kinds.has('started')) this.#onStarted(eventsOf(events, 'started'));
    // Proposed by `Reports.#commit` in src/coordinator/service/reports.ts.
    if (kinds.has('completed')) this.#onCompleted(eventsOf(events, 'completed'));
    if (kinds.has('lease_ended')) this.#onLeasesEnded(eventsOf(events, 'lease_ended'));
    if (kinds.has('retry_scheduled')) this.#onRetriesScheduled(eventsOf(events, 'retry_scheduled'));
    if (kinds.has('preempted')) this.#onRetriesDue(eventsOf(events, 'preempted'));
    // The projector writes changed tasks to the database.
    if ([...kinds].some((kind) => !LEAVES_TASKS_UNCHANGED.has(kind))) this.#database.projector.wake();
  }

  /** Acts on an event that is handled by itself. */
  #onEvent(event: StateEvent): void {
    const { replica, streams, metrics, logger, now } = this.#options;
    if ('workerId' in event) this.fleet.touch(event.workerId);
    switch (event.kind) {
      case 'worker_added':
        this.heartbeats.seen(event.workerId, now());
        if (event.end !== undefined) this.#reportEnd(event.end, 'a new process registered with its ID');
        logger.info(
          { worker_id: event.workerId, session: event.sessionId, kept: event.kept.length },
          'worker registered',
        );
        this.#warnOfVersion(event.workerId);
        this.status.recordFreed(event.workerId);
        // Gateways report that the network has no worker until this is stored, so it does not wait for the next tick.
        if (replica.state.workers.size === 1) this.#capacity.refresh();
        if (event.replacedSessionId !== undefined) {
          const replaced = new ZkraftError(
            'worker_id_taken',
            'this worker session was replaced by a newer registration with the same worker ID',
          );
          streams.end(event.workerId, replaced, event.replacedSessionId);
        }
        break;
      case 'worker_refused':
        logger.warn(
          { worker_id: event.workerId },
          'registration rejected: the worker ID is registered with a different key',
        );
        break;
      case 'worker_revoked':
        this.heartbeats.forget(event.workerId);
        break;
      case 'worker_removed': {
        this.heartbeats.forget(event.workerId);
        this.fleet.forget(event.workerId);
        this.status.forget(event.workerId);
        this.speeds.forget(event.workerId);
        if (event.end !== undefined) this.#reportEnd(event.end, event.reason);
        else logger.warn({ worker_id: event.workerId, reason: event.reason }, 'worker removed');
        const removed = new ZkraftError(
          'unknown_worker',
          `the leader removed this worker's registration (${event.reason}); the worker must register again`,
        );
        streams.end(event.workerId, removed, event.sessionId);
        break;
      }
      case 'worker_resized':
        this.scheduler.wake();
        break;
      case 'worker_changed':
        logger[event.to === 'quarantined' ? 'warn' : 'info'](
          { worker_id: event.workerId, to: event.to },
          'worker changed state',
        );
        if (event.to === 'quarantined') {
          streams.end(event.workerId, quarantineError(event.workerId));
        }
        for (const id of replica.state.identities.get(identityOf(replica.state, event.workerId)) ?? [event.workerId]) {
          if (event.to === 'released') this.fleet.breaker.release(id);
          if (event.to === 'released') this.status.recordFreed(id);
          this.fleet.touch(id);
        }
        this.scheduler.wake();
        break;
      case 'failed': {
        const isExpired = event.code === 'deadline_exceeded';
        metrics.add('coordinator_tasks_total', isExpired ? { outcome: 'expired' } : { outcome: 'failed' });
        this.scheduler.ended(event.taskId);
        logger[isExpired || this.#faults.isInputFault(event) ? 'info' : 'error'](
          { ...logFieldsIn(replica.state, event.taskId), attempt: event.attempt, code: event.code },
          'task failed',
        );
        this.#faults.checkForCrashes(event.taskId);
        break;
      }
      case 'cancelled':
        metrics.add('coordinator_tasks_total', { outcome: 'cancelled' });
        logger.info(logFieldsIn(replica.state, event.taskId), 'task cancelled');
        this.scheduler.ended(event.taskId);
        break;
      // Proposed by `Projector.#projectBatch` in src/coordinator/projection/projector.ts.
      case 'projected':
        this.#evicted.record(event.evicted);
        this.#releaseRetries(event.evicted);
        // Evicting results may have brought the replicated state back under its limits.
        if (this.scheduler.isThrottled) this.scheduler.wake();
        break;
      case 'version_raised':
        for (const id of replica.state.workers.keys()) this.fleet.touch(id);
        this.#cancellations.wake();
        logger.info(
          { state_version: event.to },
          'raised the format version of the replicated state: all coordinators support the new version',
        );
        break;
    }
  }

  /** Handles the leases of one log entry, which form one assignment. */
  #onAssigned(assigned: readonly EventOf<'assigned'>[]): void {
    const nowMs = this.#options.now();
    const { lease: first } = assigned[0] as EventOf<'assigned'>;
    for (const { lease } of assigned) this.leases.grant(lease, nowMs);
    this.fleet.touch(first.workerId);
    this.progress.recordAssignment(first.workerId);
    this.speeds.leased(first, this.#taskOf(first).spec.circuitDigest, assigned.length, nowMs);
    this.deliveries.send(first);
  }

  /** Handles the start of one assignment. */
  #onStarted(started: readonly EventOf<'started'>[]): void {
    const nowMs = this.#options.now();
    const { lease } = started[0] as EventOf<'started'>;
    this.fleet.touch(lease.workerId);
    this.leases.started(lease, nowMs);
    this.speeds.started(lease, nowMs);
  }

  /** Handles the leases that one log entry has ended without a proof, which have one cause. */
  #onLeasesEnded(ended: readonly LeaseEnded[]): void {
    const workerIds = new Set<string>();
    for (const event of ended) this.#accountForFailure(event);
    this.#faults.recordFailure(ended);
    for (const { lease, code, reported } of ended) {
      workerIds.add(lease.workerId);
      this.leases.end(lease);
      if (reported) this.fleet.recordFailure(lease.workerId);
      else this.deliveries.cancel(lease, code);
    }
    for (const workerId of workerIds) {
      this.fleet.touch(workerId);
      this.status.recordFreed(workerId);
    }
    const preempted = ended.filter(({ code }) => code === 'preempted').length;
    if (preempted > 0) this.#options.metrics.add('coordinator_preemptions_total', {}, preempted);
    this.scheduler.wake();
  }

  #onRetriesScheduled(retries: readonly EventOf<'retry_scheduled'>[]): void {
    const { replica, metrics, logger } = this.#options;
    const delayMsOf = ({ notBeforeMs }: EventOf<'retry_scheduled'>): number => notBeforeMs - replica.state.nowMs;
    const lines = taskLines(
      retries,
      ({ taskId }) => this.#taskOf({ taskId }).spec,
      (a, b) => a.attempt === b.attempt && a.code === b.code && a.notBeforeMs === b.notBeforeMs,
    );
    for (const { first, tasks, fields } of lines) {
      const { attempt, code } = first;
      metrics.add('coordinator_retries_total', { code: isErrorCode(code) ? code : 'internal' }, tasks);
      // The cause, such as a worker's death, has its own warning.
      logger.info({ ...fields, attempt, code, delay_ms: delayMsOf(first) }, 'task retry scheduled');
    }
    for (const delayMs of new Set(retries.map(delayMsOf))) {
      const due = retries.filter((retry) => delayMsOf(retry) === delayMs);
      if (delayMs === 0) this.#onRetriesDue(due);
      else setTimeout(() => this.#onRetriesDue(due), delayMs + 50).unref();
    }
  }

  /** A retry stays in the replicated state until the database shows it as pending, and cannot be leased until then. */
  #onRetriesDue(retries: readonly Pick<LeaseRef, 'taskId'>[]): void {
    const { tasks } = this.#options.replica.state;
    const unwritten = retries.filter(({ taskId }) => tasks.get(taskId)?.phase === 'pending');
    for (const { taskId } of unwritten) this.#dueRetries.add(taskId);
    if (unwritten.length < retries.length) this.scheduler.rescan();
  }

  /** Lets the scheduler find the due retries among the tasks that have left the replicated state. */
  #releaseRetries(evicted: readonly string[]): void {
    const due = this.#dueRetries.size;
    if (due === 0) return;
    for (const taskId of evicted) this.#dueRetries.delete(taskId);
    if (this.#dueRetries.size < due) this.scheduler.rescan();
  }

  #reportEnd({ id, state, host, tasksRetried }: WorkerEnd, reason: string): void {
    const { metrics, logger } = this.#options;
    const fields = { worker_id: id, host, tasks_retried: tasksRetried };
    if (state === 'stopped') {
      logger.info(fields, 'worker shut down');
      return;
    }
    metrics.add('coordinator_worker_deaths_total');
    logger.warn({ ...fields, reason }, 'worker died: it ended without shutting down, or cannot reach the leader');
  }

  #warnOfVersion(workerId: string): void {
    const worker = this.#options.replica.state.workers.get(workerId);
    const problem = worker && this.policy.versionProblem(worker)?.join('; ');
    if (problem !== undefined)
      this.#options.logger.warn({ worker_id: workerId }, `worker will not be assigned tasks: ${problem}`);
  }

  /** Charges the owner for a lease that ended without a proof. It shares the time so far with the rest of its assignment. */
  #accountForFailure(event: LeaseEnded): void {
    const { lease, code, fault } = event;
    // An excused attempt adds nothing to the owner's usage, and costs only the estimate in the fair queue.
    const isExcused = this.#faults.isOwnerExcused(event);
    // After a witness timeout, the worker returns the other tasks, which are excused and so must not take a share.
    const isShared = !isExcused && failureRuleOf(code).deadline !== 'witness';
    const elapsedMs = this.speeds.meter(lease, this.#options.now(), isShared ? Number.POSITIVE_INFINITY : 1);
    this.scheduler.settle(lease.taskId, isExcused ? undefined : elapsedMs);
    const provingMs = isExcused ? 0 : (elapsedMs ?? 0);
    const hasFailed = fault !== undefined && code !== 'shutting_down';
    this.#database.projector.charge(lease.taskId, { workerId: lease.workerId, provingMs, hasFailed });
  }

  #expectationOf(lease: LeaseRef, circuit: ScheduledVersion): Expectation {
    const tasks = tasksSharingEpoch(this.#options.replica.state, lease);
    // A task that has missed a deadline is assigned alone.
    const { attempt = 1, failures } = tasks[0] ?? {};
    const isCached = this.fleet.index.get(lease.workerId)?.cachedCircuits.has(circuit.digest) === true;
    const missedDeadlines = failures?.recent.map(({ code }) => failureRuleOf(code).deadline) ?? [];
    const countedRetries = attempt - 1 - (failures?.excused ?? 0);
    return {
      tasks: tasks.length,
      hasCircuit: isCached && failures === undefined,
      workerMs: this.speeds.of(lease.workerId, circuit.digest),
      fleetMs: this.speeds.estimateMs(circuit),
      missedMs: this.speeds.missedMsOf(lease.workerId, circuit.digest),
      confirmsTimeout: missedDeadlines.includes('witness'),
      retries: missedDeadlines.includes('proof') ? countedRetries : 0,
    };
  }

  /** Returns a task whose lease the current log entry has granted or ended. */
  #taskOf({ taskId }: Pick<LeaseRef, 'taskId'>): LiveTask {
    return this.#options.replica.state.tasks.get(taskId) as LiveTask;
  }

  /** Handles the proofs of one log entry, which belong to one assignment. */
  #onCompleted(completions: readonly EventOf<'completed'>[]): void {
    const { catalog, metrics, now, replica } = this.#options;
    const { lease: last, circuitDigest } = completions.at(-1) as EventOf<'completed'>;
    const nowMs = now();
    const elapsedMs = this.leases.ageMs(last, nowMs);
    const isAssignmentOver = replica.state.leases.get(last.workerId)?.has(last.epoch) !== true;
    const circuitOwner = catalog.cached(circuitDigest)?.owner;
    const scope = scopeOf(this.fleet.taskViewOf(this.#taskOf(last).spec));
    metrics.add('coordinator_tasks_total', { outcome: 'completed' }, completions.length);
    this.fleet.recordSuccess(last.workerId, circuitDigest);
    this.fleet.breaker.recordProof(last.workerId, scope);
    this.status.recordProof(last.workerId, circuitDigest, completions.length);
    this.progress.recordProof(last.workerId, circuitDigest);
    this.speeds.completed(last, circuitDigest, isAssignmentOver, elapsedMs, nowMs, circuitOwner, completions.length);
    metrics.timeEach('coordinator_task_seconds', elapsedMs, completions.length, {
      circuit: catalog.labelOf(circuitDigest),
    });
    for (const { lease } of completions) {
      const task = this.#taskOf(lease);
      this.leases.end(lease);
      this.#faults.refuteClaims(task, lease.workerId, scope);
      this.scheduler.settle(lease.taskId, task.provingMs);
    }
    this.scheduler.slotFreed();
  }

  async #raiseVersion(): Promise<void> {
    if (this.#isRaising) return;
    this.#isRaising = true;
    await this.#options.replica.raiseVersion().catch((thrown: unknown) => {
      const error = ZkraftError.from(thrown);
      if (error.code === 'shutting_down') return;
      this.#options.logger.warn(
        { err: error },
        'could not raise the format version of the replicated state; will retry',
      );
    });
    this.#isRaising = false;
  }

  async #cleanUp(): Promise<void> {
    if (!this.#database.isOwned) return;
    this.#capacity.forget();
    await this.#database.recheck();
  }
}

const delay = (ms: number): Promise<void> => sleep(ms, undefined, { ref: false });
