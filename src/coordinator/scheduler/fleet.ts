/** Combines the replicated state with the leader's own observations into the scheduler's view of the workers. */
import type { CircuitCatalog } from '../circuits.ts';
import type { Replica } from '../replica.ts';
import { isDraining, isLive, isQuarantined, loadOf, tasksOf, type Worker } from '../state/index.ts';
import type { TaskChannel } from './deliveries.ts';
import type { HeartbeatTable } from './liveness.ts';
import { addTasks, type SchedulingPolicy, type TaskView, type WorkerView } from './policy.ts';
import { Reputation } from './reputation.ts';
import { WorkerIndex } from './worker-index.ts';

export interface FleetOptions {
  readonly replica: Pick<Replica, 'state'>;
  readonly policy: SchedulingPolicy;
  readonly catalog: Pick<CircuitCatalog, 'cached'>;
  readonly channel: Pick<TaskChannel, 'isOpen'>;
  readonly heartbeats: Pick<HeartbeatTable, 'liveness'>;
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
}

export class Fleet {
  readonly reputation = new Reputation();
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

  constructor(options: FleetOptions) {
    this.#options = options;
    this.index = new WorkerIndex(options.policy);
    this.#changed = new Set(options.replica.state.workers.keys());
  }

  /** Records that a worker's registration, standing, leases or connection may have changed. */
  touch(workerId: string): void {
    this.#changed.add(workerId);
  }

  /** Finds the changes that no event reports: closed streams and missed heartbeats. */
  checkConnections(): void {
    for (const { id, isConnected } of this.index.views()) if (!isConnected || !this.#isConnected(id)) this.touch(id);
  }

  /**
   * Brings the index up to date, and returns the number of free slots that the changed workers had before. Call this
   * only between passes, because it discards chunks that are not leased.
   */
  refresh(): number {
    let changedSlots = 0;
    for (const workerId of this.#changed) {
      changedSlots += this.index.get(workerId)?.freeSlots ?? 0;
      const worker = this.#options.replica.state.workers.get(workerId);
      if (worker !== undefined && this.#isEligible(worker)) this.index.set(this.#viewOf(worker));
      else this.index.delete(workerId);
    }
    this.#changed.clear();
    return changedSlots;
  }

  /** Indexes a view that the current pass has changed. The next `refresh` rebuilds the view. */
  update(view: WorkerView): void {
    this.index.set(view);
    this.touch(view.id);
  }

  /** Returns whether a worker in the index is still connected. If it is not, the worker loses its free slots. */
  confirmConnected(view: WorkerView): boolean {
    if (this.#isConnected(view.id)) return true;
    view.isConnected = false;
    view.freeSlots = 0;
    this.update(view);
    return false;
  }

  /** Records an accepted proof, which raises the worker's reputation and shows that the worker has the circuit. */
  recordSuccess(workerId: string, circuitDigest: string): void {
    const worker = this.#options.replica.state.workers.get(workerId);
    if (worker === undefined) return;
    this.reputation.recordSuccess(workerId);
    this.touch(workerId);
    const { cachedCircuits, loadedCircuits } = this.#observed(worker);
    for (const digests of [cachedCircuits, loadedCircuits]) {
      digests.add(circuitDigest);
      const [oldest = ''] = digests;
      if (digests.size > WORKER_CIRCUITS_MAX) digests.delete(oldest);
    }
  }

  /** Lowers a worker's reputation for the failed assignment that `epoch` identifies. Ignores unregistered workers. */
  recordFailure(workerId: string, epoch: number): void {
    if (this.#options.replica.state.workers.has(workerId)) this.reputation.recordFailure({ workerId, epoch });
    this.touch(workerId);
  }

  recordLoaded(worker: Worker, circuitDigests: readonly string[]): void {
    this.#observed(worker).loadedCircuits = new Set(circuitDigests);
    this.touch(worker.id);
  }

  forget(workerId: string): void {
    this.reputation.forget(workerId);
    this.#disconnectedMs.delete(workerId);
  }

  /** Returns the workers that are eligible for tasks, including busy and reconnecting workers, in a stable order. */
  workers(): WorkerView[] {
    const registered = [...this.#options.replica.state.workers.values()];
    return registered.filter((worker) => this.#isEligible(worker)).map((worker) => this.#viewOf(worker));
  }

  /** Returns the IDs of the eligible workers that could run the task if they were idle. */
  ableToRun(task: TaskView): string[] {
    return this.workers().flatMap((worker) => (this.#options.policy.canRun(task, worker) ? [worker.id] : []));
  }

  #isEligible(worker: Worker): boolean {
    const { replica, policy } = this.#options;
    if (isDraining(replica.state, worker) || isQuarantined(replica.state, worker.id)) return false;
    return policy.versionProblem(worker.softwareVersion) === undefined && !this.#isAbsent(worker.id);
  }

  /** Returns whether the worker can receive an assignment now. */
  #isConnected(workerId: string): boolean {
    const { channel, heartbeats, now } = this.#options;
    return channel.isOpen(workerId) && heartbeats.liveness(workerId, now()) === 'active';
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
    const { id, slots, memoryBytes } = worker;
    const { cachedCircuits, loadedCircuits } = this.#observed(worker);
    const isConnected = this.#isConnected(id);
    const view: WorkerView = {
      id,
      sessionId: worker.sessionId,
      slots,
      memoryBytes,
      softwareVersion: worker.softwareVersion,
      chunkMax: worker.chunkMax,
      taskKinds: worker.taskKinds,
      owners: worker.owners,
      cachedCircuits,
      loadedCircuits,
      isConnected,
      isReserved: false,
      freeSlots: isConnected ? Math.max(0, slots - loadOf(replica.state, id)) : 0,
      freeBytes: memoryBytes,
      running: new Map(),
      reliable: this.reputation.isReliable(id),
    };
    // The free memory matters only if the worker has a free slot.
    if (view.freeSlots === 0) return view;
    for (const { spec } of tasksOf(replica.state, id).filter(isLive)) {
      const cost = catalog.cached(spec.circuitDigest)?.cost;
      if (cost !== undefined) addTasks(view, { circuitDigest: spec.circuitDigest, cost }, 1);
    }
    return view;
  }

  #observed(worker: Worker): Observations {
    const observed = this.#observations.get(worker) ?? {
      cachedCircuits: new Set(worker.cachedCircuits),
      loadedCircuits: new Set<string>(),
    };
    this.#observations.set(worker, observed);
    return observed;
  }
}
