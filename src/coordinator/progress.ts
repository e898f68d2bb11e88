/**
 * Observes whether tasks become proofs, so that the diagnosis can report an outage whose cause it does not know. The
 * observations are in the leader's memory, and never affect scheduling. See "Diagnosis" in docs/design/gateway.md.
 */
import { FairCache, ZkraftError } from '../common/index.ts';
import {
  type FailedAttempts,
  type LeaderStep,
  laneName,
  type PendingCount,
  readyFromStart,
  type SchedulingStore,
  type Symptoms,
} from '../store/index.ts';
import type { CircuitCatalog } from './circuits.ts';
import type { Replica } from './replica.ts';
import type { SaturationMonitor } from './saturation.ts';
import {
  type Fleet,
  type LeaseTable,
  preparationMsOf,
  RELIABILITY,
  type Scheduler,
  type SchedulingPolicy,
  taskViewOf,
  type WorkerView,
} from './scheduler/index.ts';
import { type LeaseRef, type LiveTask, liveLease, loadOf, mayServe } from './state/index.ts';

export interface ProgressMonitorOptions {
  readonly replica: Pick<Replica, 'state'>;
  readonly store: Pick<SchedulingStore, 'readyTasks'>;
  readonly catalog: Pick<CircuitCatalog, 'cached'>;
  readonly fleet: Pick<Fleet, 'workers'>;
  readonly policy: Pick<SchedulingPolicy, 'choose'>;
  readonly scheduler: Pick<Scheduler, 'reservations' | 'hasRoom'>;
  readonly saturation: Pick<SaturationMonitor, 'stage'>;
  readonly leases: Pick<LeaseTable, 'ageMs'>;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly wallNow: () => number;
}

/** Time after which an unassigned task, a failing step or a single failed attempt is reported. */
const STALL_MS = 20_000;
/** Time without a further error after which a step no longer counts as failing. */
const STEP_SILENCE_MS = 45_000;
/** The number of failed attempts, and the time that they span, from which the network's attempts count as failing. */
const OUTAGE = { failures: 3, ms: 10_000 };
/** Shortest time for which failures are remembered. */
const RECENT_MS = 300_000;
/** Time by which a running attempt must have outlasted the failed ones to be evidence that proving works. */
const OUTLAST_MS = 5_000;
/** Shortest time after which an attempt that has not started is reported. */
const UNSTARTED_MS = 60_000;
/** Limit on the lanes whose next tasks a check reads, and on each published list. */
const SAMPLE_MAX = 16;
/** The key of the streak that covers all circuits. The key of any other streak is the digest of its circuit. */
const NETWORK = '';

/** The failed attempts since the last proof. */
interface Streak {
  readonly firstMs: number;
  readonly lastMs: number;
  readonly longestMs: number;
  /** By owner, the number of failures that its registered circuits may have caused. */
  readonly explained: Map<string, number>;
  readonly attempts: FailedAttempts;
}

export class ProgressMonitor {
  readonly #options: ProgressMonitorOptions;
  readonly #streaks = new FairCache<Streak>({ max: 256 });
  /** The log index of each worker's last failure, until its next proof. */
  readonly #failedAt = new Map<string, number>();
  readonly #steps = new Map<LeaderStep, { firstMs: number; lastMs: number; error: string }>();
  /** The workers that have received a task since the last check. */
  readonly #served = new Set<string>();
  /** The tasks that a free worker could have run at every check since `firstMs`, by ID. */
  #unassigned = new Map<string, { firstMs: number; workerId: string }>();
  #checked: Pick<Symptoms, 'unstarted' | 'unschedulable'> = {};

  constructor(options: ProgressMonitorOptions) {
    this.#options = options;
  }

  recordAssignment(workerId: string): void {
    this.#served.add(workerId);
    for (const id of this.#unassigned.keys())
      if (this.#options.replica.state.tasks.has(id)) this.#unassigned.delete(id);
    this.recordStep('queue');
  }

  recordProof(workerId: string, circuitDigest: string): void {
    this.#failedAt.delete(workerId);
    this.#streaks.delete(NETWORK);
    this.#streaks.delete(circuitDigest);
    this.recordStep('verification');
  }

  /**
   * Records a worker or infrastructure fault, before its lease leaves the lease table. `suspects` are the owners whose
   * circuits may have caused it. The failures of leases that a worker held at the same time count once.
   */
  recordFailure(lease: LeaseRef, circuitDigest: string, code: string, suspects: ReadonlySet<string>): void {
    if (lease.epoch < (this.#failedAt.get(lease.workerId) ?? 0)) return;
    this.#failedAt.set(lease.workerId, this.#options.replica.state.index);
    for (const key of [NETWORK, circuitDigest]) {
      const { explained } = this.#extendStreak(key, lease, circuitDigest, code);
      for (const owner of suspects) explained.set(owner, (explained.get(owner) ?? 0) + 1);
    }
  }

  /** Records an unknown fault. Owners can cause any number of them, so they never count towards an outage. */
  recordUnknownFault(lease: LeaseRef, circuitDigest: string, code: string): void {
    this.#extendStreak(circuitDigest, lease, circuitDigest, code);
  }

  #extendStreak(key: string, lease: LeaseRef, circuitDigest: string, code: string): Streak {
    const { catalog, leases, now } = this.#options;
    const { firstMs = now(), longestMs = 0, explained = new Map(), attempts } = this.#streak(key) ?? {};
    const streak = {
      firstMs,
      lastMs: now(),
      longestMs: Math.max(longestMs, leases.ageMs(lease, now())),
      explained,
      attempts: {
        failures: (attempts?.failures ?? 0) + 1,
        code,
        circuit: this.#circuitOf(circuitDigest),
        task_id: lease.taskId,
        worker_id: lease.workerId,
      },
    };
    this.#streaks.set(key, streak, catalog.cached(key)?.owner);
    return streak;
  }

  /** Records that one of the leader's own steps has failed, or without `thrown`, that it has succeeded. */
  recordStep(step: LeaderStep, thrown?: unknown): void {
    if (thrown === undefined) {
      this.#steps.delete(step);
      return;
    }
    const nowMs = this.#options.now();
    const firstMs = this.#steps.get(step)?.firstMs ?? nowMs;
    this.#steps.set(step, { firstMs, lastMs: nowMs, error: ZkraftError.from(thrown).message });
  }

  /** Forgets the effects of an outage of the database or the majority, which the diagnosis sees for itself. */
  restart(): void {
    this.#steps.clear();
    this.#unassigned.clear();
  }

  /** Compares a count of the pending tasks with the fleet. Rejects if the queue cannot be read. */
  async check(pending: readonly PendingCount[]): Promise<void> {
    const { replica, catalog, fleet } = this.#options;
    for (const id of this.#failedAt.keys()) if (!replica.state.workers.has(id)) this.#failedAt.delete(id);
    const workers = pending.length === 0 ? [] : fleet.workers().map((view) => this.#withIdleSlots(view));
    this.#served.clear();
    const waiting: (PendingCount & { readonly bytes: number })[] = [];
    for (const count of pending) {
      const circuit = catalog.cached(count.circuitDigest);
      if (circuit === undefined || circuit.isSuspended) continue;
      waiting.push({ ...count, bytes: circuit.cost.keyBytes + circuit.cost.proofBytes });
    }
    const fitsAny = (count: (typeof waiting)[number], views: readonly WorkerView[]): boolean =>
      views.some((view) => mayServe(view, count) && count.bytes <= view.memoryBytes);
    const unschedulable = waiting.filter((count) => workers.length > 0 && !fitsAny(count, workers));
    this.#checked = {
      unstarted: this.#findUnstarted(),
      unschedulable: unschedulable.slice(0, SAMPLE_MAX).map((count) => ({
        circuit: { id: this.#circuitOf(count.circuitDigest).id, owner: count.owner },
        ...(count.pool !== undefined && { pool: count.pool }),
        needed_bytes: workers.some((view) => mayServe(view, count)) ? count.bytes : null,
      })),
    };
    const free = workers.filter(({ freeSlots }) => freeSlots > 0);
    const runnable = waiting.filter((count) => fitsAny(count, free));
    await this.#findUnassigned(runnable, pending, workers);
  }

  /** Sets `freeSlots` to 0 if the worker got a task since the last check, is reserved for a larger task, or is ejected. */
  #withIdleSlots(view: WorkerView): WorkerView {
    const { replica, scheduler } = this.#options;
    const isReserved =
      loadOf(replica.state, view.id) > 0 && scheduler.reservations.list().some(({ workerId }) => workerId === view.id);
    const isIdle = !isReserved && !this.#served.has(view.id) && view.reliability() !== RELIABILITY.ejected;
    return { ...view, spareFor: undefined, freeSlots: isIdle ? view.freeSlots : 0 };
  }

  /** Asks the policy about the next tasks of some lanes. Makes no query unless a slot has stayed free. */
  async #findUnassigned(runnable: readonly PendingCount[], all: readonly PendingCount[], workers: WorkerView[]) {
    const { replica, store, catalog, policy, scheduler, now, wallNow } = this.#options;
    const lanes = new Map(
      runnable.filter(({ owner }) => scheduler.hasRoom(owner)).map((lane) => [laneName(lane), lane]),
    );
    const others = new Set(all.map(({ circuitDigest }) => circuitDigest));
    for (const { circuitDigest } of runnable) others.delete(circuitDigest);
    const levels = [...lanes.keys()]
      .sort()
      .slice(0, SAMPLE_MAX)
      .flatMap((name) => readyFromStart(lanes.get(name) as PendingCount));
    const filter = { nowMs: wallNow(), exceptCircuits: [...others], exceptUnconfirmed: true };
    const rows = levels.length === 0 ? [] : await store.readyTasks(levels, 1, filter);
    const before = this.#unassigned;
    this.#unassigned = new Map();
    for (const row of rows) {
      const circuit = catalog.cached(row.circuitDigest);
      const worker = circuit && policy.choose(taskViewOf(row, circuit), workers);
      if (worker === undefined || replica.state.tasks.has(row.id)) continue;
      this.#unassigned.set(row.id, { firstMs: before.get(row.id)?.firstMs ?? now(), workerId: worker.id });
    }
  }

  #findUnstarted(): Symptoms['unstarted'] {
    for (const { task, lease, ageMs } of this.#running()) {
      if (task.phase !== 'assigned' || ageMs < UNSTARTED_MS) continue;
      const circuit = this.#options.catalog.cached(task.spec.circuitDigest);
      if (circuit !== undefined && ageMs > preparationMsOf(circuit))
        return { task_id: lease.taskId, worker_id: lease.workerId, ms: ageMs };
    }
    return undefined;
  }

  symptoms(): Symptoms {
    const nowMs = this.#options.now();
    for (const [step, { lastMs }] of this.#steps) if (nowMs - lastMs > STEP_SILENCE_MS) this.#steps.delete(step);
    const step = [...this.#steps].find(([, { firstMs, lastMs }]) => lastMs - firstMs >= STALL_MS);
    const task = [...this.#unassigned].find(([, { firstMs }]) => nowMs - firstMs >= STALL_MS);
    const failing = this.#failing();
    return {
      ...this.#checked,
      saturated: this.#options.saturation.stage,
      failing_step: step && { step: step[0], error: step[1].error },
      unassigned: task && { task_id: task[0], worker_id: task[1].workerId, ms: nowMs - task[1].firstMs },
      failing_network: failing.get(NETWORK)?.attempts,
      failing_circuits: [...failing].flatMap(([key, { attempts }]) => (key ? attempts : [])).slice(0, SAMPLE_MAX),
    };
  }

  /** Returns the streaks that are long enough to report, unless a running attempt has got further than they did. */
  #failing(): Map<string, Streak> {
    const { replica, now } = this.#options;
    const due = new Map<string, Streak>();
    for (const key of this.#streaks.keys()) {
      const streak = this.#streak(key);
      if (streak === undefined) continue;
      const { firstMs, lastMs, longestMs, attempts, explained } = streak;
      const unexplained = attempts.failures - Math.max(0, ...explained.values());
      const isOutage = unexplained >= OUTAGE.failures && lastMs - firstMs + longestMs >= OUTAGE.ms;
      if (key === NETWORK ? isOutage : now() - firstMs >= STALL_MS) due.set(key, streak);
    }
    for (const { task, lease, ageMs } of due.size > 0 ? this.#running() : []) {
      // A hung worker's deadline grows, so its next attempt always lasts longer. Ignore a worker that has failed since it
      // registered, at the log index that is its session ID.
      const { sessionId = 0 } = replica.state.workers.get(lease.workerId) ?? {};
      if ((this.#failedAt.get(lease.workerId) ?? 0) > sessionId) continue;
      for (const key of [NETWORK, task.spec.circuitDigest])
        if (ageMs > (due.get(key)?.longestMs ?? 0) + OUTLAST_MS) due.delete(key);
    }
    return due;
  }

  /** Returns the failures since the last proof, or undefined if there are none or they have expired. */
  #streak(key: string): Streak | undefined {
    const streak = this.#streaks.get(key);
    const isRecent = streak && this.#options.now() - streak.lastMs < RECENT_MS + 2 * streak.longestMs;
    return isRecent ? streak : undefined;
  }

  /** Yields one task of each assignment, whose tasks have the same circuit, phase and age. */
  *#running(): Generator<{ task: LiveTask; lease: LeaseRef; ageMs: number }> {
    const { replica, leases, now } = this.#options;
    for (const assignments of replica.state.leases.values()) {
      for (const [taskId = ''] of assignments.values()) {
        const task = replica.state.tasks.get(taskId) as LiveTask;
        const lease = liveLease(task) as LeaseRef;
        yield { task, lease, ageMs: leases.ageMs(lease, now()) };
      }
    }
  }

  #circuitOf(digest: string): FailedAttempts['circuit'] {
    const { circuitId = digest, owner = '' } = this.#options.catalog.cached(digest) ?? {};
    return { id: circuitId, owner };
  }
}
