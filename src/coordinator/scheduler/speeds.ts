/** Measures how long proofs take. The times determine chunk sizes, deadlines, the owners' shares and usage, and autoscaling. */
import { LRUCache } from 'lru-cache';
import { FairCache } from '../../common/index.ts';
import type { ScheduledVersion } from '../../store/index.ts';
import type { LeaseRef } from '../state/index.ts';
import { WORKER_CIRCUITS_MAX } from './fleet.ts';

/** Maximum number of assignments being timed. Beyond this limit, the least recently used timing is discarded. */
const RUNNING_MAX = 10_000;
/**
 * Normal delay between the start of proving and the worker's start report. After a slow circuit download, the worker
 * sends the report without this delay.
 */
const START_REPORT_DELAY_MS = 200;

/** Number of circuits whose average time per proof is kept. */
const CIRCUITS_MAX = 4_096;
/** Weight of the latest assignment in a circuit's average time per proof. */
const SMOOTHING = 0.2;

/**
 * The largest part of a report's time that counts as warming up, and the most that can wait for an owner's next proofs. A
 * worker's first proof of a small circuit takes three to ten times as long as one in a later chunk.
 */
const WARM_UP = { share: 2 / 3, msMax: 500 };
/** Number of owners for which that time is kept. */
const OWNERS_MAX = 4_096;

type Assignment = Pick<LeaseRef, 'epoch'>;

interface Timing {
  startedMs: number;
  /** Time up to which `meter` has attributed the assignment's duration to its tasks. */
  meteredMs: number;
  /** Number of tasks that have not had their time from `meter`. */
  unmeteredTasks: number;
  /** Whether the assignment has one task, of a circuit for which the worker's speed was unknown. */
  readonly isFirstProof: boolean;
  /** Time that `borrow` and `shareWarmUp` have moved to this assignment, less the time that they have moved away. */
  borrowedMs: number;
  completed: number;
}

const unmeteredMsOf = (work: Timing, nowMs: number): number =>
  Math.max(0, Math.round(nowMs + work.borrowedMs - Math.max(work.startedMs, work.meteredMs)));

/** See `Expectation` in circuit-limits.ts. */
interface Speed {
  workerMs?: number;
  missedMs?: number;
}

/**
 * Estimates the time per proof for each worker and circuit: the duration of an assignment divided by the number of its
 * accepted proofs. Timing starts when the lease is granted, or later if the start report shows that proving was
 * delayed, for example by a proving key download.
 */
export class WorkerSpeeds {
  /** Assignments being timed, by lease epoch. */
  readonly #running = new LRUCache<number, Timing>({ max: RUNNING_MAX });
  /** By worker ID and circuit digest. */
  readonly #speeds = new Map<string, Map<string, Speed>>();
  /** Moving average of the milliseconds per proof over all workers, by circuit digest. */
  readonly #circuitMs = new FairCache<number>({ max: CIRCUITS_MAX });
  /** The warm-up time that each owner's next proofs will take. */
  readonly #warmUpMs = new LRUCache<string, number>({ max: OWNERS_MAX });

  readonly #isLeaderBehind: () => boolean;

  /**
   * While `isLeaderBehind` returns true, assignments and reports wait in queues, so every worker seems slower than it is.
   * A measurement can then lower a worker's known time, but not raise it. If no time is known, only a chunk with several
   * proofs provides one, because they share the wait.
   */
  constructor(isLeaderBehind = (): boolean => false) {
    this.#isLeaderBehind = isLeaderBehind;
  }

  /** Starts timing an assignment of `tasks` tasks. */
  leased({ workerId, epoch }: LeaseRef, circuitDigest: string, tasks: number, nowMs: number): void {
    const isFirstProof = tasks === 1 && this.of(workerId, circuitDigest) === undefined;
    this.#running.set(epoch, {
      startedMs: nowMs,
      meteredMs: nowMs,
      unmeteredTasks: tasks,
      isFirstProof,
      borrowedMs: 0,
      completed: 0,
    });
  }

  /** Corrects the start time of an assignment when the worker's start report arrives. */
  started({ epoch }: LeaseRef, nowMs: number): void {
    const work = this.#running.get(epoch);
    // After a first result, the report comes later than `START_REPORT_DELAY_MS`.
    if (work?.completed === 0 && work.meteredMs <= work.startedMs)
      work.startedMs = Math.max(work.startedMs, nowMs - START_REPORT_DELAY_MS);
  }

  /**
   * Returns the proving time of a task that ends now: an equal share, in whole milliseconds, of the assignment's time that
   * no task has had yet. `sharers` counts the tasks on which that time was spent, including this one. It is limited to the
   * tasks that remain, so the last one takes the rest, and the total does not depend on it. Returns undefined for a lease
   * that a previous leader granted.
   */
  meter(lease: LeaseRef, nowMs: number, sharers = 1): number | undefined {
    const work = this.#running.get(lease.epoch);
    if (work === undefined) return undefined;
    const shares = Math.max(1, Math.min(sharers, work.unmeteredTasks));
    const provingMs = Math.round(unmeteredMsOf(work, nowMs) / shares);
    work.unmeteredTasks -= 1;
    work.meteredMs = Math.max(work.startedMs, work.meteredMs) + provingMs;
    return provingMs;
  }

  /**
   * Moves up to `ms` of the lenders' unmetered time to an assignment that has used their threads, from the first lender on.
   * All must be assignments of one owner.
   */
  borrow({ epoch }: Assignment, lenders: readonly Assignment[], ms: number, nowMs: number): void {
    const work = this.#running.get(epoch);
    if (work === undefined || work.unmeteredTasks <= 0) return;
    let wantedMs = Math.max(0, Math.round(ms));
    for (const lender of lenders) {
      if (wantedMs === 0) return;
      const other = this.#running.get(lender.epoch);
      if (other === undefined || other.unmeteredTasks <= 0) continue;
      const movedMs = Math.min(wantedMs, unmeteredMsOf(other, nowMs));
      other.borrowedMs -= movedMs;
      work.borrowedMs += movedMs;
      wantedMs -= movedMs;
    }
  }

  /**
   * Passes the time of warming up to the owner's next proofs, which gain from it. Call this before `meter` for each report
   * of proofs. `loadMs` is the time for which they waited for the key. Unless `hasMoreTasks`, the report keeps its time.
   */
  shareWarmUp(lease: Assignment, owner: string, loadMs: number, hasMoreTasks: () => boolean, nowMs: number): void {
    const work = this.#running.get(lease.epoch);
    if (work === undefined || work.unmeteredTasks <= 0) return;
    const shareMs = Math.round(WARM_UP.share * unmeteredMsOf(work, nowMs));
    const ownMs = work.isFirstProof ? shareMs : Math.min(shareMs, loadMs);
    const waitingMs = this.#warmUpMs.get(owner) ?? 0;
    const passedMs = work.isFirstProof ? waitingMs + ownMs : ownMs;
    const leftMs = passedMs > 0 && hasMoreTasks() ? Math.min(WARM_UP.msMax, passedMs) : 0;
    work.borrowedMs += waitingMs - leftMs;
    this.#warmUpMs.set(owner, leftMs);
  }

  /** Returns the time of the task's assignment that `meter` has not attributed, or 0 if that is unknown. */
  unmeteredMs({ epoch }: Assignment, nowMs: number): number {
    const work = this.#running.get(epoch);
    return work === undefined ? 0 : unmeteredMsOf(work, nowMs);
  }

  /**
   * Records accepted proofs of one assignment.
   *
   * - `isLast`: whether no other task of the same assignment is still leased.
   * - `elapsedMs`: time since this leader granted or inherited the lease.
   *
   * A lease inherited from a previous leader has no known start time, so its proof does not update the worker's speed
   * estimate.
   */
  completed(
    { workerId, epoch }: LeaseRef,
    circuitDigest: string,
    isLast: boolean,
    elapsedMs: number,
    nowMs: number,
    circuitOwner?: string,
    proofs = 1,
  ): void {
    const work = this.#running.get(epoch);
    if (work === undefined) return;
    work.completed += proofs;
    if (!isLast) return;
    this.#running.delete(epoch);
    const isBehind = this.#isLeaderBehind();
    const knownMs = isBehind ? this.of(workerId, circuitDigest) : undefined;
    if (isBehind && knownMs === undefined && work.completed === 1) return;
    // The wait for verification is not the worker's time. It would shrink the chunks just when the leader is behind.
    const endedMs = work.meteredMs > work.startedMs ? work.meteredMs - work.borrowedMs : nowMs;
    const msPerProof = Math.min(elapsedMs, knownMs ?? elapsedMs, (endedMs - work.startedMs) / work.completed);
    const averageMs = this.#circuitMs.get(circuitDigest) ?? msPerProof;
    this.#circuitMs.set(circuitDigest, averageMs + SMOOTHING * (msPerProof - averageMs), circuitOwner);
    this.#record(workerId, circuitDigest).workerMs = msPerProof;
  }

  /** Records that a worker missed a deadline after `elapsedMs`. */
  missed(workerId: string, circuitDigest: string, elapsedMs: number): void {
    const speed = this.#record(workerId, circuitDigest);
    speed.missedMs = Math.max(speed.missedMs ?? 0, elapsedMs);
  }

  missedMsOf(workerId: string, circuitDigest: string): number | undefined {
    return this.#speeds.get(workerId)?.get(circuitDigest)?.missedMs;
  }

  #record(workerId: string, circuitDigest: string): Speed {
    const byCircuit = this.#speeds.get(workerId) ?? new Map<string, Speed>();
    const speed = byCircuit.get(circuitDigest) ?? {};
    if (byCircuit.size >= WORKER_CIRCUITS_MAX) byCircuit.clear();
    this.#speeds.set(workerId, byCircuit.set(circuitDigest, speed));
    return speed;
  }

  /** Discards the timings of running assignments. Called while a full disk keeps the leader from accepting proofs. */
  discardRunning(): void {
    this.#running.clear();
  }

  /** Estimates the time for which one proof of a circuit occupies a slot. Uses the circuit's cost until it is measured. */
  estimateMs({ digest, cost }: Pick<ScheduledVersion, 'digest' | 'cost'>): number {
    return Math.max(1, this.#circuitMs.get(digest) ?? cost.witnessMs + cost.proveMs);
  }

  /** Returns the worker's milliseconds per proof for a circuit, or undefined if that time has not been measured. */
  of(workerId: string, circuitDigest: string): number | undefined {
    return this.#speeds.get(workerId)?.get(circuitDigest)?.workerMs;
  }

  forget(workerId: string): void {
    this.#speeds.delete(workerId);
  }
}
