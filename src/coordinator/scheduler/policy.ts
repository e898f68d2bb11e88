/**
 * The scheduling policy: pure functions that rank tasks and choose a worker for each task.
 *
 * Rank orders the tasks of one owner. A task's rank is its priority plus 1 for each `ageingMs` of waiting time, so no
 * task starves. Among eligible workers, the policy prefers, in this order, the worker that has the key loaded, has the
 * circuit on disk, has the larger fraction of free slots, or has been registered for longer.
 *
 * A retry goes to the best tier (`retryTier`) that contains an eligible worker, and waits if all workers in that tier
 * are busy.
 */
import compare from 'semver/functions/compare.js';
import valid from 'semver/functions/valid.js';
import { WORKER_PROTOCOL } from '../../common/rpc/index.ts';
import type { CircuitCost } from '../../prover/artifacts/types.ts';
import { claimsUnprovable, type Failure } from '../../tasks/index.ts';
import { mayServe } from '../state/index.ts';

export interface CircuitView {
  readonly circuitDigest: string;
  readonly cost: Pick<CircuitCost, 'keyBytes' | 'proofBytes'>;
}

export const NO_COST: CircuitView['cost'] = { keyBytes: 0, proofBytes: 0 };

/** A worker without failures is `proven` once it has sent this leader a proof. `ejected` includes a worker on trial. */
export const RELIABILITY = { ejected: 0, failing: 1, new: 2, proven: 3 };

/**
 * Until its first outcome, a worker receives only this many quick items of a circuit. Its first proof follows in a moment,
 * and it then gets chunks, which cost the leader far less than a single task in each of its slots.
 */
export const NEW_WORKER_ITEMS_MAX = 8;

export interface TaskView extends CircuitView {
  readonly owner: string;
  /** Whether the task may go only to workers whose invitation names its owner. */
  readonly isDedicated?: boolean | undefined;
  /** The pool whose workers alone may receive the task. */
  readonly pool?: string | undefined;
  readonly kind: string;
  /** Default: 0. */
  readonly priority?: number;
  /** See `FailureHistory.recent`. */
  readonly failures: readonly Failure[];
  /** Whether the task has used so many attempts that, with the default limit, only one is left. */
  readonly isAtRisk?: boolean;
  /** Whether the task is the first attempt at a batch item whose proof is quick. */
  readonly isQuickItem?: boolean;
}

export interface WorkerView {
  readonly id: string;
  readonly identity: string;
  readonly invitation: string;
  readonly sessionId: number;
  readonly slots: number;
  /** Free slots. The scheduler decrements this field as it assigns tasks during a pass. */
  freeSlots: number;
  /** The most assignments that the worker can hold: its slots, and its spare slot if it has one. */
  readonly loadMax: number;
  /** The owner for which the spare slot is free. Set only while all other slots are in use. */
  spareFor?: string | undefined;
  /** The lowest priority of that owner's tasks for which the spare slot is free. Default: 0. */
  spareFromPriority?: number;
  readonly memoryBytes: number;
  /** The part of `memoryBytes` not set aside for leased or planned tasks. Valid only if the worker has a free slot. */
  freeBytes: number;
  /** Number of leased or planned tasks, by circuit digest. Valid only if the worker has a free slot or `isUntried`. */
  readonly running: Map<string, number>;
  /** Whether the worker has not yet reported a proof or a failure to this leader. */
  readonly isUntried?: boolean;
  /** Whether the worker has an open task stream and a recent heartbeat. If false, `freeSlots` is 0. */
  isConnected: boolean;
  /** Whether the current scheduling pass has reserved the worker for a waiting task. */
  isReserved: boolean;
  readonly protocol: number;
  readonly softwareVersion: string;
  readonly hasExternalProver?: boolean;
  /** Maximum number of tasks in one assignment. */
  readonly chunkMax: number;
  /** Maximum number of tasks in all assignments. */
  readonly tasksMax: number;
  /** The part of `WORKER_TASK_BYTES_MAX` that leased and planned tasks leave. Valid only if the worker has a free slot. */
  freeTaskBytes: number;
  /** Kinds of task that the worker can prove. */
  readonly taskKinds: readonly string[];
  /** The only owners whose tasks the worker may receive. Absent for a shared worker. */
  readonly owners?: readonly string[] | undefined;
  /** The worker's pool, and whether it receives only the tasks of that pool. */
  readonly pool?: string | undefined;
  readonly isPoolOnly?: boolean | undefined;
  /** Digests of the circuits on the worker's disk. */
  readonly cachedCircuits: ReadonlySet<string>;
  /** Digests of the circuits whose keys are in the worker's memory. */
  readonly loadedCircuits: ReadonlySet<string>;
  /** See `CircuitBreaker.ejectedUntilMs`. */
  readonly ejectedUntilMs?: number | undefined;
  /** Returns the worker's `RELIABILITY` for a task. Without a task, returns the lowest value over all owners. */
  readonly reliability: (task?: TaskView) => number;
  /** Returns whether the circuit breaker lets the worker receive the task. */
  readonly admits: (task: TaskView) => boolean;
}

type WorkerVersion = Pick<WorkerView, 'protocol' | 'softwareVersion'>;

export interface SchedulingPolicy {
  /**
   * Ranks a task; higher ranks run first. `scanReady` requires that, at equal priority, an older task never ranks lower
   * than a newer task.
   */
  rank(priority: number, createdAtMs: number, nowMs: number): number;
  /**
   * Returns whether the worker could run the task if the worker were idle. The worker's backend does not matter, because
   * the leader verifies every proof.
   */
  canRun(
    task: TaskView,
    worker: WorkerVersion & Pick<WorkerView, 'owners' | 'pool' | 'isPoolOnly' | 'taskKinds' | 'memoryBytes'>,
  ): boolean;
  /** Returns the reason why a worker's protocol or version keeps it from getting tasks, if one does. */
  versionProblem(worker: WorkerVersion): readonly [problem: string, remedy: string] | undefined;
  /**
   * Chooses a worker for the task, or returns undefined if the task must wait. For a retry, `workers` must include busy
   * workers.
   */
  choose(task: TaskView, workers: readonly WorkerView[]): WorkerView | undefined;
  /** Chooses the worker to keep free for a task that must wait: the first suitable one, whatever its load. */
  chooseReserved(task: TaskView, workers: readonly WorkerView[]): WorkerView | undefined;
  /** Returns the workers that may receive the task, whether or not they are busy. */
  candidates(task: TaskView, workers: readonly WorkerView[]): WorkerView[];
}

export interface PolicyOptions {
  readonly ageingMs: number;
  /** Minimum software version that a worker needs to receive tasks. If empty or absent, there is no minimum. */
  readonly minWorkerVersion?: string;
}

/**
 * Returns the additional memory that a worker needs for `tasks` more tasks of a circuit. The circuit's tasks share one
 * copy of the proving key. The tasks of a chunk can run in parallel on idle threads, so each task counts as a running
 * proof, up to the worker's number of slots. A proof in the spare slot runs in addition to those.
 */
export function bytesToAdd(
  { running, slots }: WorkerView,
  { circuitDigest, cost }: CircuitView,
  tasks: number,
  isSpare = false,
): number {
  const before = running.get(circuitDigest) ?? 0;
  const proofsMax = isSpare ? slots + 1 : slots;
  const proofs = Math.min(proofsMax, before + tasks) - Math.min(slots, before);
  const keyBytes = before === 0 ? cost.keyBytes : 0;
  return keyBytes + proofs * cost.proofBytes;
}

/** Returns the number of a worker's slots that an owner can use now. */
export const freeSlotsOf = ({ freeSlots, spareFor }: WorkerView, owner: string): number =>
  spareFor === owner ? 1 : freeSlots;

export function addTasks(worker: WorkerView, circuit: CircuitView, tasks: number): void {
  worker.freeBytes -= bytesToAdd(worker, circuit, tasks);
  worker.running.set(circuit.circuitDigest, (worker.running.get(circuit.circuitDigest) ?? 0) + tasks);
}

/** Compares by Semantic Versioning precedence. An invalid version sorts lowest, so it never satisfies a minimum. */
export function compareVersions(a: string, b: string): number {
  const left = valid(a);
  const right = valid(b);
  return left === null || right === null ? Number(left !== null) - Number(right !== null) : compare(left, right);
}

export function createPolicy({ ageingMs, minWorkerVersion = '' }: PolicyOptions): SchedulingPolicy {
  // Cache the last comparison: it is needed for every task and worker, and most workers have the same version.
  let last = { version: minWorkerVersion, isTooOld: false };
  const versionProblem = ({ protocol, softwareVersion: version }: WorkerVersion): [string, string] | undefined => {
    if (protocol > WORKER_PROTOCOL)
      return [
        `worker of version ${version} speaks protocol ${protocol}, but the coordinator speaks protocol ${WORKER_PROTOCOL}`,
        'upgrade the coordinators, or run their release on the worker',
      ];
    if (minWorkerVersion === '') return undefined;
    if (version !== last.version) last = { version, isTooOld: compareVersions(version, minWorkerVersion) < 0 };
    if (!last.isTooOld) return undefined;
    return [
      `worker version ${version} is older than coordinator.min_worker_version ${minWorkerVersion}`,
      'upgrade the worker',
    ];
  };

  const canRun: SchedulingPolicy['canRun'] = (task, worker) =>
    versionProblem(worker) === undefined &&
    mayServe(worker, task) &&
    worker.taskKinds.includes(task.kind) &&
    task.cost.keyBytes + task.cost.proofBytes <= worker.memoryBytes;

  const candidates: SchedulingPolicy['candidates'] = (task, workers) => {
    const able = workers.filter((worker) => canRun(task, worker) && worker.admits(task) && !mustWait(task, worker));
    if (task.failures.length === 0) return able;
    const tier = Math.max(...able.map((worker) => retryTier(worker, task)));
    const best = able.filter((worker) => retryTier(worker, task) === tier);
    const needsSeniorWorker = task.isAtRisk && best[0]?.reliability(task) === RELIABILITY.new;
    if (!needsSeniorWorker) return best;
    // No worker is proven. One that keeps crashing, perhaps under new IDs, is never the one that has run for longest.
    return [best.reduce((a, b) => (isSenior(b, a) ? b : a))];
  };

  return {
    rank: (priority, createdAtMs, nowMs) => priority + Math.max(0, nowMs - createdAtMs) / ageingMs,
    canRun,
    versionProblem,
    candidates,
    choose(task, workers) {
      let best: WorkerView | undefined;
      for (const worker of candidates(task, workers)) {
        if (freeSlotsOf(worker, task.owner) === 0) continue;
        const usesSpareSlot = worker.freeSlots === 0;
        if (usesSpareSlot && (task.priority ?? 0) < (worker.spareFromPriority ?? 0)) continue;
        if (bytesToAdd(worker, task, 1, usesSpareSlot) > worker.freeBytes) continue;
        if (best === undefined || prefer(task, worker, best)) best = worker;
      }
      return best;
    },
    chooseReserved: (task, workers) =>
      candidates(task, workers).find(({ isConnected, isReserved }) => isConnected && !isReserved),
  };
}

const mustWait = (task: TaskView, { running, isUntried }: WorkerView): boolean =>
  task.isQuickItem === true && isUntried === true && (running.get(task.circuitDigest) ?? 0) >= NEW_WORKER_ITEMS_MAX;

/**
 * Ranks a worker for a retry; a higher value is better. From best to worst, the tiers are: connected workers,
 * reconnecting workers, workers that would probably repeat a claim that the task is unprovable, workers that failed the
 * task (an earlier failure ranks higher), and the identities that made such a claim.
 *
 * A task that is at risk waits for the most reliable workers, so that broken ones cannot use up its attempts.
 */
function retryTier(worker: WorkerView, task: TaskView): number {
  const { failures, isAtRisk } = task;
  const claims = failures.filter((failure) => failure.invitation === worker.invitation && claimsUnprovable(failure));
  // The workers that failed the task have the tiers from 0 down to `lowestTier + 1`.
  const lowestTier = -failures.length;
  const hasIdentityClaimed = claims.some(({ identity }) => identity === worker.identity);
  if (hasIdentityClaimed) return lowestTier;
  if (isAtRisk && worker.reliability(task) === RELIABILITY.ejected) return lowestTier + 0.5;
  const failureIndex = failures.findIndex(({ workerId }) => workerId === worker.id);
  if (failureIndex >= 0) return -failureIndex;
  let tier = worker.isConnected ? 2 : 1;
  if (worker.isConnected && isAtRisk) tier += worker.reliability(task);
  // A division keeps the order among these workers, but puts them all between the tiers 0 and 1. A shared invitation
  // weighs more, so that a hostile invitation cannot attract the retries by declaring a built-in prover.
  const hasInvitationClaimed = claims.length > 0;
  if (hasInvitationClaimed) tier /= 100;
  if (worker.hasExternalProver && needsBuiltInProver(task)) tier /= 10;
  return tier;
}

/** Returns whether an external prover has failed on the task for an unknown cause. Only a built-in prover can find it. */
export const needsBuiltInProver = ({ failures }: TaskView): boolean =>
  failures.some(({ fault }) => fault === 'unknown');

export function keyLocality(circuitDigest: string, { loadedCircuits, cachedCircuits }: WorkerView): number {
  if (loadedCircuits.has(circuitDigest)) return 2;
  return cachedCircuits.has(circuitDigest) ? 1 : 0;
}

/** Returns whether `a` is a better worker for the task than `b`. */
function prefer(task: TaskView, a: WorkerView, b: WorkerView): boolean {
  const onlyOneNeedsSpareSlot = (a.freeSlots === 0) !== (b.freeSlots === 0);
  if (onlyOneNeedsSpareSlot) return a.freeSlots > 0;
  const reliability = task.failures.length > 0 ? a.reliability(task) - b.reliability(task) : 0;
  if (reliability !== 0) return reliability > 0;
  const locality = keyLocality(task.circuitDigest, a) - keyLocality(task.circuitDigest, b);
  if (locality !== 0) return locality > 0;
  const freeA = a.freeSlots / a.slots;
  const freeB = b.freeSlots / b.slots;
  if (freeA !== freeB) return freeA > freeB;
  return isSenior(a, b);
}

/** Breaks ties by the time of registration, which, unlike the ID, a worker cannot choose to its advantage. */
export const isSenior = (a: WorkerView, b: WorkerView): boolean =>
  a.sessionId === b.sessionId ? a.id < b.id : a.sessionId < b.sessionId;
