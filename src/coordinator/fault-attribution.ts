/**
 * Applies the table of failures in src/tasks/faults.ts to the leases that end without a proof. It decides what counts
 * against a worker, an owner and a circuit. See "Fault attribution" in docs/design/coordinator.md.
 */
import type { Logger } from '../common/index.ts';
import type { ScheduledVersion } from '../store/index.ts';
import { claimsUnprovable, failureRuleOf } from '../tasks/index.ts';
import type { CircuitCatalog } from './circuits.ts';
import type { CoordinatorMetrics } from './metrics.ts';
import type { ProgressMonitor } from './progress.ts';
import type { Replica } from './replica.ts';
import {
  ALL_OWNERS,
  type BreakerFailure,
  type Fleet,
  type LeaseTable,
  scopeOf,
  type WorkerSpeeds,
} from './scheduler/index.ts';
import type { CircuitSuspender } from './service/index.ts';
import { type LeaseRef, type LiveTask, type StateEvent, type TaskSpec, tasksOf } from './state/index.ts';

export type LeaseEnded = Extract<StateEvent, { kind: 'lease_ended' }>;

interface FaultAttributionOptions {
  readonly replica: Pick<Replica, 'state'>;
  readonly catalog: Pick<CircuitCatalog, 'cached'>;
  readonly fleet: Fleet;
  readonly leases: Pick<LeaseTable, 'ageMs'>;
  readonly speeds: Pick<WorkerSpeeds, 'missed'>;
  readonly progress: ProgressMonitor;
  readonly suspender: CircuitSuspender;
  readonly metrics: CoordinatorMetrics;
  readonly logger: Logger;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

export class FaultAttribution {
  readonly #options: FaultAttributionOptions;

  constructor(options: FaultAttributionOptions) {
    this.#options = options;
  }

  /**
   * Counts the leases that one log entry has ended without a proof as one failure of the first lease's worker, unless the
   * task or the leader was the cause.
   */
  recordFailure(ended: readonly LeaseEnded[]): void {
    const { lease, code, fault, reported } = ended[0] as LeaseEnded;
    const { replica, fleet, leases, speeds, progress, now } = this.#options;
    const { workerId, epoch } = lease;
    const { spec, failures } = this.#taskOf(lease);
    const { deadline, isCrash = false, isUntried } = failureRuleOf(code);
    if (deadline !== undefined) speeds.missed(workerId, spec.circuitDigest, leases.ageMs(lease, now()));
    if (fault === 'unknown') progress.recordUnknownFault(lease, spec.circuitDigest, code);
    if (fault !== 'worker' && fault !== 'infrastructure') return;
    const isWorkerStopping = code === 'shutting_down';
    const suspects = isWorkerStopping ? [] : ended.map((event) => this.#taskOf(event.lease));
    // A crash is attributed to the registered circuits that were running, if they have one owner.
    if (isCrash) suspects.push(...tasksOf(replica.state, workerId));
    const owners = new Set(suspects.map((task) => scopeOf(fleet.taskViewOf(task.spec))));
    owners.delete(ALL_OWNERS);
    const mayBeOwnersFault = isCrash || fault === 'worker';
    if (!isUntried) progress.recordFailure(lease, spec.circuitDigest, code, mayBeOwnersFault ? owners : new Set());
    const isLeadersFault = fault === 'infrastructure' && !reported;
    if (isLeadersFault) return;
    // A task that fails everywhere must not eject one worker after another.
    const isRepeat = failures?.recent.some((other) => other.workerId !== workerId && other.code === code);
    if (isRepeat && !isCrash) return;
    const [suspect = ALL_OWNERS] = owners;
    const isCauseUnclear = owners.size > 1 || isRepeat;
    const scope = isCauseUnclear ? undefined : suspect;
    this.#countFailure(spec, code, { workerId, epoch, index: replica.state.index, isCrash, scope });
  }

  /** A proof by `proverId` refutes the claims that the task is unprovable. Counts them against the other claimants. */
  refuteClaims({ spec, failures }: LiveTask, proverId: string, scope: string): void {
    if (failures === undefined) return;
    for (const { workerId, code, epoch = 0, index = 0 } of failures.recent.filter(claimsUnprovable)) {
      const isOtherWorker = workerId !== null && workerId !== proverId;
      if (isOtherWorker) this.#countFailure(spec, code, { workerId, scope, epoch, index });
    }
  }

  /** Returns whether the task's owner cannot have caused the end of a lease, as with a failed download. */
  isOwnerExcused({ lease, code, fault }: LeaseEnded): boolean {
    if (fault !== 'worker') return fault === 'infrastructure';
    return !failureRuleOf(code).chargesOwner || this.#registeredCircuitOf(lease.taskId) === undefined;
  }

  /**
   * Counts a circuit fault if a failed task crashed or stalled at least two identities. An uploaded witness calculator
   * can crash a worker, and with one worker the leader cannot distinguish that from a faulty machine.
   */
  checkForCrashes(taskId: string): void {
    const circuit = this.#registeredCircuitOf(taskId);
    const task = this.#options.replica.state.tasks.get(taskId);
    if (circuit === undefined || task?.error?.code !== 'attempts_exhausted') return;
    const workerFaults = task.failures?.recent.filter(({ fault }) => fault === 'worker') ?? [];
    const crashes = workerFaults.filter(({ code }) => failureRuleOf(code).maySuspendCircuit);
    const identities = new Set(crashes.map(({ identity }) => identity));
    const isConfirmed = identities.size >= 2;
    if (isConfirmed) void this.#options.suspender.recordFault(circuit.digest, 'prover_crashed');
  }

  /** Returns whether an attempt failed because of its input, which needs no action from the operator. */
  isInputFault({ taskId, code }: { readonly taskId: string; readonly code: string }): boolean {
    const failures = this.#options.replica.state.tasks.get(taskId)?.failures?.recent ?? [];
    return failures.some((failure) => failure.code === code && failure.fault === 'input');
  }

  #countFailure(spec: TaskSpec, code: string, failure: Omit<BreakerFailure, 'hasHealthyPeer'>): void {
    const { fleet, metrics, logger } = this.#options;
    const { workerId, scope } = failure;
    const hasHealthyPeer = () => fleet.hasHealthyWorker(fleet.taskViewOf(spec));
    const ms = fleet.breaker.recordFailure({ ...failure, hasHealthyPeer });
    fleet.touch(workerId);
    if (ms === 0) return;
    metrics.add('coordinator_ejections_total');
    logger.error(
      { worker_id: workerId, owner: scope || undefined, code, ejection_ms: ms },
      'worker ejected after repeated failures; it returns with one trial task, and its log gives the cause',
    );
  }

  /** Returns a task whose lease the current log entry has ended. */
  #taskOf({ taskId }: LeaseRef): LiveTask {
    return this.#options.replica.state.tasks.get(taskId) as LiveTask;
  }

  /** Returns the circuit of a task, unless it is built in. */
  #registeredCircuitOf(taskId: string): ScheduledVersion | undefined {
    const { replica, catalog } = this.#options;
    const spec = replica.state.tasks.get(taskId)?.spec;
    const circuit = spec !== undefined && 'circuitDigest' in spec ? catalog.cached(spec.circuitDigest) : undefined;
    return circuit?.owner === undefined ? undefined : circuit;
  }
}
