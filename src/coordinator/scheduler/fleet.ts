/** Combines the replicated state with the leader's own observations into the scheduler's view of the workers. */
import { WORKER_LEASES_BASE } from '../../common/rpc/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { Replica } from '../replica.ts';
import {
  assignmentsOf,
  hasExternalProver,
  isDraining,
  isQuarantined,
  loadMaxOf,
  loadOf,
  type TaskSpec,
  type Worker,
} from '../state/index.ts';
import { chunkSize, taskBytes, WORKER_TASK_BYTES_MAX } from './chunks.ts';
import { CircuitBreaker, scopeOf } from './circuit-breaker.ts';
import type { TaskChannel } from './deliveries.ts';
import type { HeartbeatTable } from './liveness.ts';
import { addTasks, NO_COST, RELIABILITY, type SchedulingPolicy, type TaskView, type WorkerView } from './policy.ts';
import { WorkerIndex } from './worker-index.ts';

export interface FleetOptions {
  readonly replica: Pick<Replica, 'state'>;
  readonly catalog: Pick<CircuitCatalog, 'cached'>;
  readonly policy: SchedulingPolicy;
  readonly channel: Pick<TaskChannel, 'isOpen'>;
  readonly heartbeats: Pick<HeartbeatTable, 'liveness'>;
  /** Returns whether the worker's last heartbeat reported a failed test proof. */
  readonly isPaused: (workerId: string) => boolean;
  /** Time for which a worker without a task stream stays eligible. */
  readonly reconnectMs: number;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

/** Maximum number of circuits that the leader tracks for one worker. */
export const WORKER_CIRCUITS_MAX = 256;

interface Observations {
  readonly cachedCircuits: Set<string>;
  loadedCircuits: Set<string>;
  hasProved: boolean;
  hasFailed: boolean;
  listsChunks: boolean;
}

interface Loan {
  readonly owner: string;
  /** If set, the loan is for one assignment of at least this priority, beside the owner's own work. */
  readonly priority?: number | undefined;
}

export class Fleet {
  readonly breaker: CircuitBreaker;
  /** The eligible workers as of the last `refresh`, with the changes that the current scheduling pass has made. */
  readonly index: WorkerIndex;
  readonly #options: FleetOptions;
  /** IDs of the workers whose entries in `index` may be out of date. */
  readonly #changed: Set<string>;
  /**
   * The circuits that each worker is known to have. Each registration creates a new `Worker` record, which discards the
   * earlier observations.
   */
  readonly #observations = new WeakMap<Worker, Observations>();
  /** Time at which the leader first noticed that a worker had no task stream, by worker ID. */
  readonly #disconnectedMs = new Map<string, number>();
  /** The loans of spare slots, by worker ID. */
  readonly #loans = new Map<string, Loan>();
  /** IDs of the workers for which the current pass has planned a trial task. */
  readonly #trials = new Set<string>();
  /** The workers in service for each task of a pass. Each ejected worker would otherwise search the whole fleet. */
  readonly #inService = new WeakMap<TaskView, Worker[]>();

  constructor(options: FleetOptions) {
    this.#options = options;
    this.breaker = new CircuitBreaker(options.now);
    this.index = new WorkerIndex(options.policy);
    this.#changed = new Set(options.replica.state.workers.keys());
  }

  /** Records that a worker's registration, standing, leases or connection may have changed. */
  touch(workerId: string): void {
    this.#changed.add(workerId);
  }

  /** Finds the changes that no event reports: closed streams, missed heartbeats and paused workers. */
  checkConnections(): void {
    for (const { id, isConnected } of this.index.views()) if (!isConnected || !this.#isConnected(id)) this.touch(id);
  }

  /**
   * Brings the index up to date, and returns the number of free slots that the changed workers had before. Call this
   * only between passes, because it discards chunks that are not leased.
   */
  refresh(): number {
    this.#trials.clear();
    let changedSlots = 0;
    for (const workerId of this.#changed) {
      changedSlots += this.index.get(workerId)?.freeSlots ?? 0;
      const worker = this.#options.replica.state.workers.get(workerId);
      if (worker !== undefined && this.isEligible(worker)) this.index.set(this.#viewOf(worker));
      else this.index.delete(workerId);
    }
    this.#changed.clear();
    return changedSlots;
  }

  /** Takes a free slot for a chunk that starts with `task`. Returns whether the chunk may have further tasks. */
  takeSlot(view: WorkerView, task: TaskView): boolean {
    if (view.freeSlots > 0) view.freeSlots -= 1;
    else view.spareFor = undefined;
    if (this.#loans.get(view.id)?.priority !== undefined) this.#loans.delete(view.id);
    if (this.breaker.stateOf(view.id, scopeOf(task)) === 'trial') this.#trials.add(view.id);
    return view.reliability(task) === RELIABILITY.proven;
  }

  /** Lets an owner use a worker's spare slot whenever the worker is full of other owners' tasks, or once for a `priority`. */
  lend(workerId: string, owner: string, priority?: number): void {
    this.#loans.set(workerId, { owner, priority });
    this.touch(workerId);
  }

  /** Ends the loans of all workers but those in `workerIds`, and all loans for a priority. */
  keepLoans(workerIds: ReadonlySet<string>): void {
    for (const [id, { priority }] of this.#loans) {
      if (workerIds.has(id) && priority === undefined) continue;
      this.#loans.delete(id);
      this.touch(id);
    }
  }

  /** Indexes a view that the current pass has changed. The next `refresh` rebuilds the view. */
  update(view: WorkerView): void {
    this.index.set(view);
    this.touch(view.id);
  }

  /** Returns whether a worker in the index is still connected. If not, the worker loses its free slots. */
  confirmAvailable(view: WorkerView): boolean {
    if (this.#isConnected(view.id)) return true;
    Object.assign(view, { isConnected: false, freeSlots: 0, spareFor: undefined });
    this.update(view);
    return false;
  }

  /** Records an accepted proof, which shows that the worker has the circuit. */
  recordSuccess(workerId: string, circuitDigest: string): void {
    const worker = this.#options.replica.state.workers.get(workerId);
    if (worker === undefined) return;
    this.touch(workerId);
    const observed = this.#observed(worker);
    observed.hasProved = true;
    for (const digests of [observed.cachedCircuits, observed.loadedCircuits]) {
      digests.add(circuitDigest);
      const [oldest = ''] = digests;
      if (digests.size > WORKER_CIRCUITS_MAX) digests.delete(oldest);
    }
  }

  /** Records that a worker has reported the failure of a task. */
  recordFailure(workerId: string): void {
    const worker = this.#options.replica.state.workers.get(workerId);
    if (worker !== undefined) this.#observed(worker).hasFailed = true;
  }

  recordLoaded(worker: Worker, circuitDigests: readonly string[]): void {
    this.#observed(worker).loadedCircuits = new Set(circuitDigests);
    this.touch(worker.id);
  }

  /** Records that a worker lists its leases by chunk, and so can hold as many as its credit allows. */
  recordListsChunks(worker: Worker): void {
    this.#observed(worker).listsChunks = true;
    this.touch(worker.id);
  }

  /** Returns the digests of the circuits that a worker is known to have on its disk, and in its memory. */
  circuitsOf(worker: Worker): Pick<WorkerView, 'cachedCircuits' | 'loadedCircuits'> {
    return this.#observed(worker);
  }

  forget(workerId: string): void {
    this.#disconnectedMs.delete(workerId);
  }

  /** Returns the workers that are eligible for tasks, including busy and reconnecting workers, in a stable order. */
  eligible(): Worker[] {
    return [...this.#options.replica.state.workers.values()].filter((worker) => this.isEligible(worker));
  }

  /** Builds a view of each eligible worker, which costs much more than `eligible`. */
  workers(): WorkerView[] {
    return this.eligible().map((worker) => this.#viewOf(worker));
  }

  /** Returns the scheduler's view of a task in the replicated state, without its failures. */
  taskViewOf({ owner, isDedicated, pool, circuitDigest, payload }: TaskSpec): TaskView {
    const cost = this.#options.catalog.cached(circuitDigest)?.cost ?? NO_COST;
    return { owner, isDedicated, pool, circuitDigest, cost, kind: payload.kind, failures: [] };
  }

  /** Yields the workers that could receive the task if they were idle. */
  *ableToRun(spec: TaskSpec, failures: TaskView['failures'] = []): Generator<Worker> {
    const task = { ...this.taskViewOf(spec), failures };
    for (const worker of this.#able(task)) if (this.#admits(worker, task)) yield worker;
  }

  /** Returns whether an eligible worker without failures can run the task. */
  hasHealthyWorker(task: TaskView): boolean {
    for (const { id } of this.#able(task)) if (this.breaker.stateOf(id, scopeOf(task)) === 'healthy') return true;
    return false;
  }

  *#able(task: TaskView): Generator<Worker> {
    const { replica, policy } = this.#options;
    for (const worker of replica.state.workers.values())
      if (policy.canRun(task, worker) && this.isEligible(worker)) yield worker;
  }

  #admits(worker: Worker, task: TaskView): boolean {
    const healthOf = ({ id }: Worker) => this.breaker.stateOf(id, scopeOf(task));
    const isInService = (other: Worker): boolean => ['healthy', 'failing'].includes(healthOf(other));
    if (isInService(worker) || (healthOf(worker) === 'trial' && !this.#hasTrial(worker.id))) return true;
    // An ejection must not stop a task that no other worker can run, or leave it to those that have failed it.
    const hasFailed = ({ identity }: Worker): boolean => task.failures.some((failure) => failure.identity === identity);
    const others = this.#inService.get(task) ?? [...this.#able(task)].filter(isInService);
    this.#inService.set(task, others);
    return !others.some((other) => hasFailed(worker) || !hasFailed(other));
  }

  #hasTrial(workerId: string): boolean {
    const isTrial = (spec: TaskSpec) => this.breaker.stateOf(workerId, scopeOf(this.taskViewOf(spec))) === 'trial';
    return (
      this.#trials.has(workerId) ||
      assignmentsOf(this.#options.replica.state, workerId).some(({ spec }) => isTrial(spec))
    );
  }

  /** Returns whether a worker can receive tasks, at once or after it has reconnected. */
  isEligible(worker: Worker): boolean {
    const { replica, policy } = this.#options;
    if (isDraining(replica.state, worker) || isQuarantined(replica.state, worker.id)) return false;
    return policy.versionProblem(worker) === undefined && !this.#isAbsent(worker.id);
  }

  /** Returns whether the worker can receive an assignment now. */
  #isConnected(workerId: string): boolean {
    const { channel, heartbeats, isPaused, now } = this.#options;
    return channel.isOpen(workerId) && heartbeats.liveness(workerId, now()) === 'active' && !isPaused(workerId);
  }

  /**
   * Returns whether the worker has had no task stream for at least `reconnectMs`. Such a worker is ineligible even if
   * it sends heartbeats, so that retried tasks do not wait for that worker indefinitely.
   */
  #isAbsent(workerId: string): boolean {
    const { channel, reconnectMs, now } = this.#options;
    if (channel.isOpen(workerId)) {
      this.#disconnectedMs.delete(workerId);
      return false;
    }
    const sinceMs = this.#disconnectedMs.get(workerId) ?? now();
    this.#disconnectedMs.set(workerId, sinceMs);
    return now() - sinceMs >= reconnectMs;
  }

  #viewOf(worker: Worker): WorkerView {
    const { replica, catalog } = this.#options;
    const { id, identity, invitation, slots, memoryBytes, chunkMax } = worker;
    const observed = this.#observed(worker);
    const load = loadOf(replica.state, id);
    const loadMax = loadMaxOf(replica.state, worker);
    const assignments = assignmentsOf(replica.state, id);
    const tasksMax = WORKER_LEASES_BASE + (observed.listsChunks ? (worker.credit ?? 0) : 0);
    // Chunks that date from a time with fewer slots or more credit are longer than `chunkSize` now allows for.
    const freeLeases = tasksMax - assignments.reduce((sum, { tasks }) => sum + tasks, 0);
    const freeChunks = Math.floor(freeLeases / chunkSize({ slots, chunkMax, tasksMax }, 0));
    const isConnected = this.#isConnected(id);
    const view: WorkerView = {
      id,
      identity,
      invitation,
      sessionId: worker.sessionId,
      slots,
      loadMax,
      memoryBytes,
      protocol: worker.protocol,
      softwareVersion: worker.softwareVersion,
      hasExternalProver: hasExternalProver(worker),
      chunkMax,
      tasksMax,
      freeTaskBytes: WORKER_TASK_BYTES_MAX,
      taskKinds: worker.taskKinds,
      owners: worker.owners,
      pool: worker.pool,
      isPoolOnly: worker.isPoolOnly,
      cachedCircuits: observed.cachedCircuits,
      loadedCircuits: observed.loadedCircuits,
      isConnected,
      isReserved: false,
      freeSlots: isConnected ? Math.max(0, Math.min(slots - load, freeChunks)) : 0,
      freeBytes: memoryBytes,
      running: new Map(),
      isUntried: !observed.hasProved && !observed.hasFailed,
      ejectedUntilMs: this.breaker.ejectedUntilMs(id),
      reliability: (task) => {
        const health = this.breaker.stateOf(id, task && scopeOf(task));
        if (health === 'healthy') return observed.hasProved ? RELIABILITY.proven : RELIABILITY.new;
        return health === 'failing' ? RELIABILITY.failing : RELIABILITY.ejected;
      },
      admits: (task) => this.#admits(worker, task),
    };
    const loan = isConnected && load === slots && load < loadMax && freeChunks > 0 ? this.#loans.get(id) : undefined;
    view.spareFor = loan?.owner;
    view.spareFromPriority = loan?.priority ?? 0;
    // The free memory matters only if the worker has a free slot.
    if (view.freeSlots === 0 && view.spareFor === undefined && !view.isUntried) return view;
    for (const { spec, tasks } of assignments) {
      if (spec.owner === view.spareFor && loan?.priority === undefined) view.spareFor = undefined;
      const { circuitDigest } = spec;
      const circuit = catalog.cached(circuitDigest);
      view.freeTaskBytes -= tasks * taskBytes(spec, circuit);
      if (circuit !== undefined) addTasks(view, { circuitDigest, cost: circuit.cost }, tasks);
    }
    return view;
  }

  #observed(worker: Worker): Observations {
    const observed = this.#observations.get(worker) ?? {
      cachedCircuits: new Set(worker.cachedCircuits),
      loadedCircuits: new Set<string>(),
      hasProved: false,
      hasFailed: false,
      listsChunks: false,
    };
    this.#observations.set(worker, observed);
    return observed;
  }
}
