/** Combines the replicated state with the leader's own observations into the scheduler's view of the workers. */
import {
  isDraining,
  isLive,
  isQuarantined,
  loadOf,
  mayServe,
  standingOf,
  tasksOf,
  type Worker,
} from '../state/index.ts';
import { Allowances, type AllowancesOptions } from './allowances.ts';
import type { TaskChannel } from './deliveries.ts';
import type { HeartbeatTable } from './liveness.ts';
import { addTasks, type SchedulingPolicy, type TaskView, type WorkerView } from './policy.ts';
import { WorkerIndex } from './worker-index.ts';

export interface FleetOptions extends AllowancesOptions {
  readonly policy: SchedulingPolicy;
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
  /** The circuits for which the worker has sent a proof. The other sets also contain the worker's own claims. */
  readonly provedCircuits: Set<string>;
}

export class Fleet {
  readonly allowances: Allowances;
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
  /** IDs of the workers that would be eligible but for a pause, and of those that are eligible and not paused. */
  readonly #paused = new Set<string>();
  readonly #unpaused = new Set<string>();
  /** IDs of the workers whose free slots are withheld, because an allowance that they share is used up. */
  readonly #withheld = new Set<string>();
  #haveDoubtsChanged = true;

  constructor(options: FleetOptions) {
    this.#options = options;
    this.allowances = new Allowances(options);
    this.index = new WorkerIndex(options.policy);
    this.#changed = new Set(options.replica.state.workers.keys());
  }

  /** Records that a worker's registration, standing, leases or connection may have changed. */
  touch(workerId: string): void {
    this.#changed.add(workerId);
  }

  /** Records that a task failed or ended after a failure, which changes the doubts in the replicated state. */
  touchDoubts(): void {
    this.#haveDoubtsChanged = true;
  }

  /** Records a strike or a release, which can affect every worker of an identity or invitation. */
  touchAll(): void {
    this.touchDoubts();
    for (const workerId of this.#options.replica.state.workers.keys()) this.touch(workerId);
  }

  /** Finds the changes that no event reports: closed streams, missed heartbeats, and expired pauses and doubts. */
  checkConnections(): void {
    this.touchDoubts();
    for (const workerId of this.#paused) this.touch(workerId);
    for (const { id, isConnected } of this.index.views()) if (!isConnected || !this.#isConnected(id)) this.touch(id);
  }

  /**
   * Brings the index up to date, and returns the number of free slots that the changed workers had before. Call this
   * only between passes, because it discards chunks that are not leased.
   */
  refresh(): number {
    this.#refreshAllowances();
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

  #refreshAllowances(): void {
    const { workers } = this.#options.replica.state;
    if (this.#haveDoubtsChanged) this.allowances.countDoubts();
    this.#haveDoubtsChanged = false;
    for (const workerId of this.#changed) this.allowances.update(workerId);
    for (const workerId of this.#withheld) {
      const worker = workers.get(workerId);
      if (worker !== undefined && this.allowances.room(worker) > 0) this.touch(workerId);
    }
    for (const workerId of this.#changed) {
      for (const ids of [this.#paused, this.#unpaused, this.#withheld]) ids.delete(workerId);
      const worker = workers.get(workerId);
      if (worker === undefined || !this.#isAvailable(worker)) continue;
      (this.#isPaused(worker) ? this.#paused : this.#unpaused).add(workerId);
      if (this.allowances.room(worker) === 0) this.#withheld.add(workerId);
    }
  }

  /** Takes a free slot, and part of the worker's allowance, for a planned chunk of at most `tasks` tasks. */
  takeSlot(view: WorkerView, owner: string, tasks: number): void {
    this.allowances.plan(view.id, owner, tasks);
    view.freeSlots = this.allowances.room(view) === 0 ? 0 : view.freeSlots - 1;
    this.update(view);
  }

  /** Indexes a view that the current pass has changed. The next `refresh` rebuilds the view. */
  update(view: WorkerView): void {
    this.index.set(view);
    this.touch(view.id);
  }

  /**
   * Returns whether a worker in the index is still connected and has room in its allowance, which other workers may
   * have used. If not, the worker loses its free slots.
   */
  confirmAvailable(view: WorkerView): boolean {
    const room = this.allowances.room(view);
    view.isConnected = this.#isConnected(view.id);
    if (view.isConnected && room > 0) {
      view.chunkMax = Math.min(view.chunkMax, room);
      return true;
    }
    view.freeSlots = 0;
    this.update(view);
    return false;
  }

  /** Records an accepted proof, which shows that the worker has the circuit, and may have raised its allowance. */
  recordSuccess(workerId: string, circuitDigest: string): void {
    const { workers, identities } = this.#options.replica.state;
    const worker = workers.get(workerId);
    if (worker === undefined) return;
    this.touch(workerId);
    if (this.index.get(workerId)?.isTrusted !== true) {
      for (const sibling of identities.get(worker.identity) ?? []) this.touch(sibling);
      this.touchDoubts();
    }
    const observed = this.#observed(worker);
    for (const digests of [observed.cachedCircuits, observed.loadedCircuits, observed.provedCircuits]) {
      digests.add(circuitDigest);
      const [oldest = ''] = digests;
      if (digests.size > WORKER_CIRCUITS_MAX) digests.delete(oldest);
    }
  }

  recordLoaded(worker: Worker, circuitDigests: readonly string[]): void {
    this.#observed(worker).loadedCircuits = new Set(circuitDigests);
    this.touch(worker.id);
  }

  forget(workerId: string): void {
    this.#disconnectedMs.delete(workerId);
  }

  /** Returns the workers that are eligible for tasks, including busy and reconnecting workers, in a stable order. */
  workers(): WorkerView[] {
    const registered = [...this.#options.replica.state.workers.values()];
    return registered.filter((worker) => this.#isEligible(worker)).map((worker) => this.#viewOf(worker));
  }

  /** Returns the eligible workers that could run the task if they were idle. */
  ableToRun(task: TaskView): WorkerView[] {
    return this.workers().filter((worker) => this.#options.policy.canRun(task, worker));
  }

  #isEligible(worker: Worker): boolean {
    return this.#isAvailable(worker) && !(this.#isPaused(worker) && this.#hasSubstitute(worker));
  }

  /** Returns whether a worker is paused for all owners. */
  #isPaused(worker: Worker): boolean {
    const pause = this.allowances.pauseOf(worker);
    return pause !== undefined && pause !== 'owner';
  }

  #admits(worker: Worker, task: TaskView): boolean {
    const { replica, policy } = this.#options;
    if (task.failures.length > 0) return replica.state.recalled.get(task.id ?? '')?.task.workerId !== worker.id;
    if (!this.allowances.admits(worker, task.owner)) return false;
    if (!this.allowances.bars(worker, task.owner)) return true;
    // A bar must not stop the owner's tasks, so it applies only while another identity can take them.
    for (const [identity, ids] of replica.state.identities) {
      for (const id of identity === worker.identity ? [] : ids) {
        const other = this.index.get(id);
        if (other !== undefined && policy.canRun(task, other) && !this.allowances.bars(other, task.owner)) return false;
      }
    }
    return true;
  }

  /** Returns whether an unpaused worker serves a paused worker's owners. If not, the pause would stop their tasks. */
  #hasSubstitute({ identity, owners }: Worker): boolean {
    const { state } = this.#options.replica;
    const { dedicatedOwner } = standingOf(state, identity);
    const isDedicated = dedicatedOwner !== undefined;
    const served = isDedicated ? [dedicatedOwner] : (owners ?? ['']);
    return served.every((owner) => {
      for (const id of this.#unpaused) if (mayServe(state.workers.get(id) ?? {}, { owner, isDedicated })) return true;
      return false;
    });
  }

  #isAvailable(worker: Worker): boolean {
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
    const { id, identity, invitation, memoryBytes } = worker;
    const observed = this.#observed(worker);
    const allowance = this.allowances.of(worker);
    const room = this.allowances.room(worker);
    const slots = Math.min(worker.slots, allowance);
    const isTrusted = allowance === Number.POSITIVE_INFINITY;
    const isProven = standingOf(replica.state, identity).trust > 0;
    // Unproven workers get single tasks, so that the allowance which they share lets as many as possible earn trust.
    const chunkShare = isProven || isTrusted ? Math.floor(allowance / slots) : 1;
    const isConnected = this.#isConnected(id);
    const view: WorkerView = {
      id,
      identity,
      invitation,
      sessionId: worker.sessionId,
      slots,
      memoryBytes,
      softwareVersion: worker.softwareVersion,
      chunkMax: Math.min(worker.chunkMax, chunkShare),
      taskKinds: worker.taskKinds,
      owners: worker.owners,
      // A worker could attract tasks by claiming to have every key, so its claims count only once it is fully trusted.
      cachedCircuits: isTrusted ? observed.cachedCircuits : observed.provedCircuits,
      loadedCircuits: isTrusted ? observed.loadedCircuits : observed.provedCircuits,
      isConnected,
      isReserved: false,
      freeSlots: isConnected ? Math.max(0, Math.min(room, slots - loadOf(replica.state, id))) : 0,
      freeBytes: memoryBytes,
      running: new Map(),
      isProven,
      isTrusted,
      admits: (task) => this.#admits(worker, task),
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
      provedCircuits: new Set<string>(),
    };
    this.#observations.set(worker, observed);
    return observed;
  }
}
