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
import { type ReadyKey, type ReadyTask, readyFromStart, type SchedulingStore } from '../../store/index.ts';
import { isTaskPayload } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { Replica } from '../replica.ts';
import { assignmentsOf, type LeaseRef, type LiveTask, liveLease, logFieldsIn } from '../state/index.ts';
import type { EvictedTasks } from './evicted-tasks.ts';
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
  readonly store: Pick<SchedulingStore, 'readyOwners'>;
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
/** Maximum number of owners that one round considers, and of tasks that it considers for each of them. */
const OWNERS_MAX = 8;
const TASKS_MAX = 4;
/** A search for urgent tasks covers this many owners. The pause after it is a multiple of the time that it took. */
const URGENT = { ownersMax: 32, pauseMsMin: 50, pauseFactor: 4 };

export class Preemptor {
  readonly #options: PreemptorOptions;
  /** The owners with pending tasks, each with the time at which it began to wait or was last considered. */
  #waitingSinceMs = new Map<string, number>();
  /** The time of each owner's last preemption. */
  readonly #preemptedMs = new LRUCache<string, number>({ max: 1_024 });
  /** The owners that may have urgent tasks. */
  readonly #noticed = new Set<string>();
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

  /** Looks for urgent tasks of the owners. */
  noticeTasks(owners: Iterable<string>): void {
    for (const owner of owners) this.#noticed.add(owner);
    if (!this.#isLending) void this.#lendToNoticed();
  }

  async #lendToNoticed(): Promise<void> {
    const { now, logger } = this.#options;
    this.#isLending = true;
    while (this.#noticed.size > 0) {
      const owners = [...this.#noticed].slice(0, URGENT.ownersMax);
      for (const owner of owners) this.#noticed.delete(owner);
      const startedMs = now();
      await this.#lendToUrgent(owners).catch((err) => logger.debug({ err }, 'could not look for urgent tasks'));
      await sleep(Math.max(URGENT.pauseMsMin, URGENT.pauseFactor * (now() - startedMs)), undefined, { ref: false });
    }
    this.#isLending = false;
  }

  /** Lends a spare slot for each owner's most urgent task. The slot costs a turn, so no waiting owner may be due first. */
  async #lendToUrgent(owners: readonly string[]): Promise<void> {
    const { replica, store, scheduler, policy, fleet, evicted } = this.#options;
    const levels = this.#urgentLevels(owners);
    if (levels.length === 0) return;
    const window = evicted.open();
    try {
      const rows = await scheduler.readFirst(levels, 1, true);
      const firstRows = owners.flatMap((owner) => rows.find((row) => row.owner === owner) ?? []);
      const urgent = await this.#runnable(firstRows);
      if (urgent.length === 0) return;
      const waiting = (await store.readyOwners()).owners.filter((owner) => scheduler.fair.isBacklogged(owner));
      const holdings = this.#holdings();
      const views = fleet.workers();
      for (const { row, task } of urgent) {
        const { id, owner, priority } = row;
        if (replica.state.tasks.has(id) || window.has(id) || !scheduler.hasRoom(owner)) continue;
        const rivals = waiting.filter((other) => other !== owner);
        const hasTurn = scheduler.fair.precedes(owner, rivals);
        const isUnclaimed = ({ owners: limitedTo, spareFor }: WorkerView): boolean =>
          !waiting.includes(spareFor ?? '') &&
          (limitedTo ? !rivals.some((rival) => limitedTo.includes(rival)) : hasTurn);
        const workers = policy.candidates(task, views).filter(isUnclaimed);
        const worker = chooseSpareSlot(task, { workers, holdings, reservations: scheduler.reservations.list() });
        if (worker === undefined) continue;
        scheduler.reservations.addFirst(row, worker.id);
        fleet.lend(worker.id, owner, priority);
        scheduler.wake();
        this.#noticed.add(owner);
      }
    } finally {
      window.close();
    }
  }

  /** Returns the heads of the owners' queues for the priorities above their lowest running one. */
  #urgentLevels(owners: readonly string[]): ReadyKey[] {
    const { replica, scheduler } = this.#options;
    const lowest = new Map(owners.map((owner) => [owner, Number.POSITIVE_INFINITY]));
    for (const workerId of replica.state.leases.keys()) {
      for (const { epoch, spec } of assignmentsOf(replica.state, workerId)) {
        const known = lowest.get(spec.owner);
        if (known !== undefined) lowest.set(spec.owner, Math.min(known, scheduler.priorities.get(epoch) ?? 0));
      }
    }
    return [...lowest].flatMap(([owner, running]) =>
      readyFromStart(owner).filter(({ priority }) => priority > running),
    );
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
    if (slow.length === 0) return this.#waitingSinceMs.clear();
    const { owners, weights } = await store.readyOwners();
    this.noticeTasks(owners);
    this.#waitingSinceMs = new Map(owners.map((owner) => [owner, this.#waitingSinceMs.get(owner) ?? now()]));
    const hasRival = (waiting: string) => slow.some(({ owner, ageMs }) => owner !== waiting && ageMs >= GRACE_MS);
    const due = [...this.#waitingSinceMs]
      .filter(([owner, sinceMs]) => now() - sinceMs >= GRACE_MS && hasRival(owner))
      .sort(([, a], [, b]) => a - b);
    for (const [owner] of due.slice(0, OWNERS_MAX)) {
      this.#waitingSinceMs.set(owner, now());
      // An owner that got a slot may be entitled to another one in the next round.
      if (await this.#serve(owner, (name) => weights.get(name) ?? 1)) this.#waitingSinceMs.set(owner, now() - GRACE_MS);
    }
  }

  /** Makes room for one of an owner's next tasks, if the owner is entitled to it. Returns whether it did. */
  async #serve(owner: string, weightOf: (owner: string) => number): Promise<boolean> {
    const { scheduler, policy, fleet, now } = this.#options;
    if (!scheduler.hasRoom(owner)) return false;
    const window = this.#options.evicted.open();
    try {
      const rows = await this.#nextTasks(owner);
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

  /** Reads the first ready tasks of an owner that could run, highest priority first. Unconfirmed faults come last. */
  async #nextTasks(owner: string): Promise<{ row: ReadyTask; task: TaskView }[]> {
    const { scheduler } = this.#options;
    const levels = readyFromStart(owner);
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
    const { replica, catalog, scheduler, leases, now } = this.#options;
    const chunks = [...replica.state.leases.values()].flatMap((byEpoch) => [...byEpoch]).sort((a, b) => a[0] - b[0]);
    return chunks.map(([epoch, ids]) => {
      const tasks = [...ids].slice(0, leasesMax).map((id) => replica.state.tasks.get(id) as LiveTask);
      const held = tasks.map(liveLease) as [LeaseRef];
      const { owner, circuitDigest } = (tasks[0] as LiveTask).spec;
      const cost = catalog.cached(circuitDigest)?.cost ?? NO_COST;
      return {
        owner,
        circuitDigest,
        cost,
        workerId: held[0].workerId,
        ageMs: leases.ageMs(held[0], now()),
        priority: scheduler.priorities.get(epoch) ?? 0,
        leases: held,
      };
    });
  }
}
