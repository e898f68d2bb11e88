/**
 * Watches the running assignments: charges their owners for the time so far, and lends spare slots to, or preempts
 * assignments for, owners that have waited for `GRACE_MS` (preemption-policy.ts).
 *
 * The waiting task reserves the worker before the assignments end, so the preempted owner cannot win the slot back. The
 * preemptor runs on a timer, apart from the scheduling passes. It reads the queue only while some assignment is slow.
 *
 * An urgent task, whose owner has running work of a lower priority, gets a spare slot as soon as it is submitted.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { LRUCache } from 'lru-cache';
import type { Logger } from '../../common/index.ts';
import {
  type LaneKey,
  laneName,
  type ReadyKey,
  type ReadyTask,
  readyFromStart,
  type SchedulingStore,
} from '../../store/index.ts';
import { isTaskPayload } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { Replica } from '../replica.ts';
import { assignmentsOf, type LeaseRef, type LiveTask, liveLease, logFieldsIn, mayServe } from '../state/index.ts';
import type { EvictedTasks } from './evicted-tasks.ts';
import type { Lane } from './fair-queue.ts';
import type { Fleet } from './fleet.ts';
import type { LeaseTable } from './lease-table.ts';
import { NO_COST, type SchedulingPolicy, type TaskView, type WorkerView } from './policy.ts';
import {
  chooseChunkTails,
  choosePreemption,
  chooseSpareSlot,
  GRACE_MS,
  type Holding,
  OVERDUE_MS,
} from './preemption-policy.ts';
import { type Scheduler, taskViewOf } from './scheduler.ts';
import type { WorkerSpeeds } from './speeds.ts';

export interface PreemptorOptions {
  readonly replica: Pick<Replica, 'state' | 'propose'>;
  readonly store: Pick<SchedulingStore, 'readyLanes'>;
  readonly scheduler: Scheduler;
  readonly policy: SchedulingPolicy;
  readonly catalog: Pick<CircuitCatalog, 'refresh' | 'cached'>;
  readonly fleet: Pick<Fleet, 'workers' | 'lend' | 'keepLoans'>;
  readonly leases: Pick<LeaseTable, 'ageMs'>;
  readonly speeds: Pick<WorkerSpeeds, 'unmeteredMs'>;
  readonly evicted: EvictedTasks;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly logger: Logger;
}

export const PREEMPTION_INTERVAL_MS = 500;
/** Maximum number of lanes that one round considers, and of tasks that it considers for each of them. */
const LANES_MAX = 8;
const TASKS_MAX = 4;
/** A search for urgent tasks covers this many lanes. The pause after it is a multiple of the time that it took. */
const URGENT = { lanesMax: 32, pauseMsMin: 50, pauseFactor: 4 };

export class Preemptor {
  readonly #options: PreemptorOptions;
  /** The lanes with pending tasks by name, each with the time at which it began to wait or was last considered. */
  #waiting = new Map<string, { readonly lane: LaneKey; sinceMs: number }>();
  /** The time of each owner's last preemption. */
  readonly #preemptedMs = new LRUCache<string, number>({ max: 1_024 });
  /** The lanes that may have urgent tasks, by name. */
  readonly #noticed = new Map<string, LaneKey>();
  #isRunning = false;
  #isLending = false;

  constructor(options: PreemptorOptions) {
    this.#options = options;
  }

  /** Runs one round, unless the previous round is still running. Never rejects. */
  async run(): Promise<void> {
    if (this.#isRunning) return;
    this.#isRunning = true;
    try {
      await this.#round();
    } catch (error) {
      this.#options.logger.debug({ err: error }, 'could not check for tasks to preempt; will retry');
    }
    this.#isRunning = false;
  }

  /** Looks for urgent tasks in the lanes. */
  noticeTasks(lanes: readonly LaneKey[]): void {
    for (const lane of lanes) this.#noticed.set(laneName(lane), lane);
    if (!this.#isLending) void this.#lendToNoticed();
  }

  async #lendToNoticed(): Promise<void> {
    const { now, logger } = this.#options;
    this.#isLending = true;
    while (this.#noticed.size > 0) {
      const lanes = [...this.#noticed.values()].slice(0, URGENT.lanesMax);
      for (const lane of lanes) this.#noticed.delete(laneName(lane));
      const startedMs = now();
      await this.#lendToUrgent(lanes).catch((err) => logger.debug({ err }, 'could not look for urgent tasks'));
      await sleep(Math.max(URGENT.pauseMsMin, URGENT.pauseFactor * (now() - startedMs)), undefined, { ref: false });
    }
    this.#isLending = false;
  }

  /** Lends a spare slot for each lane's most urgent task. The slot costs a turn, so no waiting owner may be due first. */
  async #lendToUrgent(lanes: readonly LaneKey[]): Promise<void> {
    const { replica, store, scheduler, policy, fleet, evicted } = this.#options;
    const levels = this.#urgentLevels(lanes);
    if (levels.length === 0) return;
    const window = evicted.open();
    try {
      const rows = await scheduler.readFirst(levels, 1, true);
      const firstRows = lanes.flatMap((lane) => rows.find((row) => laneName(row) === laneName(lane)) ?? []);
      const urgent = await this.#runnable(firstRows);
      if (urgent.length === 0) return;
      const waiting = (await store.readyLanes()).lanes
        .flatMap((key) => scheduler.fair.laneOf(key) ?? [])
        .filter(({ isBacklogged }) => isBacklogged);
      const holdings = this.#holdings();
      const views = fleet.workers();
      for (const { row, task } of urgent) {
        const { id, owner, pool, priority } = row;
        if (replica.state.tasks.has(id) || window.has(id) || !scheduler.hasRoom(owner)) continue;
        const workers = policy.candidates(task, views).filter((view) => this.#isUnclaimed(view, row, waiting));
        const worker = chooseSpareSlot(task, { workers, holdings, reservations: scheduler.reservations.list() });
        if (worker === undefined) continue;
        scheduler.reservations.addFirst(row, worker.id);
        fleet.lend(worker.id, owner, priority);
        scheduler.wake();
        this.#noticed.set(laneName(row), { owner, pool });
      }
    } finally {
      window.close();
    }
  }

  /** Returns whether a worker's spare slot is neither lent to a waiting owner, nor due to another owner first. */
  #isUnclaimed(worker: WorkerView, lane: LaneKey, waiting: readonly Lane[]): boolean {
    const claims = waiting.filter(({ owner, pool, account }) =>
      mayServe(worker, { owner, pool, isDedicated: account.isDedicated }),
    );
    if (claims.some(({ owner }) => owner === worker.spareFor)) return false;
    const rivals = claims.filter(({ owner }) => owner !== lane.owner);
    return worker.owners ? rivals.length === 0 : this.#options.scheduler.fair.precedes(lane, rivals);
  }

  /** Returns the heads of the lanes for the priorities above their owners' lowest running one. */
  #urgentLevels(lanes: readonly LaneKey[]): ReadyKey[] {
    const { replica } = this.#options;
    const lowest = new Map(lanes.map(({ owner }) => [owner, Number.POSITIVE_INFINITY]));
    for (const workerId of replica.state.leases.keys()) {
      for (const { spec } of assignmentsOf(replica.state, workerId)) {
        const known = lowest.get(spec.owner);
        if (known !== undefined) lowest.set(spec.owner, Math.min(known, spec.priority ?? 0));
      }
    }
    return lanes.flatMap(readyFromStart).filter(({ owner, priority }) => priority > (lowest.get(owner) as number));
  }

  async #round(): Promise<void> {
    const { store, scheduler, fleet, speeds, now } = this.#options;
    const slow = this.#holdings(1).filter(({ ageMs }) => ageMs >= PREEMPTION_INTERVAL_MS);
    for (const { leases } of slow) {
      const [first] = leases as readonly [LeaseRef];
      scheduler.fair.accrue(first.taskId, speeds.unmeteredMs(first, now()));
    }
    scheduler.reservations.setOverdue(slow.filter(({ ageMs }) => ageMs >= OVERDUE_MS));
    const pastGrace = slow.filter(({ ageMs }) => ageMs >= GRACE_MS);
    fleet.keepLoans(new Set(pastGrace.map(({ workerId }) => workerId)));
    if (slow.length === 0) return this.#waiting.clear();
    const { lanes, weights } = await store.readyLanes();
    this.noticeTasks(lanes);
    this.#waiting = new Map(
      lanes.map((lane) => [laneName(lane), this.#waiting.get(laneName(lane)) ?? { lane, sinceMs: now() }]),
    );
    const due = [...this.#waiting.values()]
      .filter(({ lane, sinceMs }) => now() - sinceMs >= GRACE_MS && pastGrace.some(({ owner }) => owner !== lane.owner))
      .sort((a, b) => a.sinceMs - b.sinceMs);
    for (const waiting of due.slice(0, LANES_MAX)) {
      waiting.sinceMs = now();
      // An owner that got a slot may be entitled to another one in the next round.
      if (await this.#serve(waiting.lane, (name) => weights.get(name) ?? 1)) waiting.sinceMs = now() - GRACE_MS;
    }
  }

  /** Makes room for one of a lane's next tasks, if its owner is entitled to it. Returns whether it did. */
  async #serve(lane: LaneKey, weightOf: (owner: string) => number): Promise<boolean> {
    const { owner } = lane;
    const { scheduler, policy, fleet, now } = this.#options;
    if (!scheduler.hasRoom(owner)) return false;
    const window = this.#options.evicted.open();
    try {
      const rows = await this.#nextTasks(lane);
      const sparedMs = (rival: string): number => now() - (this.#preemptedMs.get(rival) ?? Number.NEGATIVE_INFINITY);
      const all = { holdings: this.#holdings(), reservations: scheduler.reservations.list(), weightOf, sparedMs };
      const workers = fleet.workers();
      let tails: (readonly LeaseRef[])[] = [];
      for (const { row, task } of rows) {
        if (this.#options.replica.state.tasks.has(row.id) || window.has(row.id)) continue;
        const contention = { ...all, workers: policy.candidates(task, workers) };
        const preemption = choosePreemption(task, contention);
        if (preemption === undefined) {
          if (tails.length === 0) tails = chooseChunkTails(task, contention);
          continue;
        }
        scheduler.reservations.addFirst(row, preemption.workerId);
        fleet.lend(preemption.workerId, owner);
        for (const victim of preemption.victims) this.#preemptedMs.set(victim.owner, now());
        await this.#preempt(
          preemption.victims.map(({ leases }) => leases),
          owner,
        );
        scheduler.wake();
        return true;
      }
      await this.#preempt(tails, owner);
      return false;
    } finally {
      window.close();
    }
  }

  /** Reads the first ready tasks of a lane that could run, highest priority first. Unconfirmed faults come last. */
  async #nextTasks(lane: LaneKey): Promise<{ row: ReadyTask; task: TaskView }[]> {
    const { scheduler } = this.#options;
    const levels = readyFromStart(lane);
    const others = await scheduler.readFirst(levels, TASKS_MAX, true);
    const rows = (others.length > 0 ? others : await scheduler.readFirst(levels, TASKS_MAX, false)).slice(0, TASKS_MAX);
    return await this.#runnable(rows);
  }

  async #runnable(rows: readonly ReadyTask[]): Promise<{ row: ReadyTask; task: TaskView }[]> {
    const { catalog } = this.#options;
    await catalog.refresh([...new Set(rows.map(({ circuitDigest }) => circuitDigest))]);
    return rows.flatMap((row) => {
      const circuit = catalog.cached(row.circuitDigest);
      return circuit?.isSuspended === false && isTaskPayload(row.payload)
        ? [{ row, task: taskViewOf(row, circuit) }]
        : [];
    });
  }

  /** Ends each list of leases with its own log entry, so that the cancellations do not overflow a task stream. */
  async #preempt(victims: readonly (readonly LeaseRef[])[], waitingOwner: string): Promise<void> {
    const { replica, logger } = this.#options;
    for (const leases of victims) {
      const [{ taskId, workerId }] = leases as readonly [LeaseRef];
      const fields = {
        worker_id: workerId,
        tasks: leases.length,
        waiting_owner: waitingOwner,
        ...logFieldsIn(replica.state, taskId),
      };
      logger.info(fields, 'preempting tasks of an owner that holds more than its share');
      await replica.propose({ kind: 'tasks_preempted', leases });
    }
  }

  /** Returns the running assignments, oldest first, each with its first `leasesMax` leases. */
  #holdings(leasesMax?: number): Holding[] {
    const { replica, catalog, leases, now } = this.#options;
    const chunks = [...replica.state.leases.values()].flatMap((byEpoch) => [...byEpoch]).sort((a, b) => a[0] - b[0]);
    return chunks.map(([, ids]) => {
      const tasks = [...ids].slice(0, leasesMax).map((id) => replica.state.tasks.get(id) as LiveTask);
      const held = tasks.map(liveLease) as [LeaseRef];
      const { owner, circuitDigest, priority = 0 } = (tasks[0] as LiveTask).spec;
      const cost = catalog.cached(circuitDigest)?.cost ?? NO_COST;
      return {
        owner,
        circuitDigest,
        cost,
        workerId: held[0].workerId,
        ageMs: leases.ageMs(held[0], now()),
        priority,
        leases: held,
      };
    });
  }
}
