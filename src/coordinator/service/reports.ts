/**
 * Handles workers' acknowledgement, start, completion and failure reports.
 *
 * A report is authorised by its lease and the worker's key. It names no session, because leases survive
 * re-registration. The lease of a completion report is checked before verification, so that no CPU time is spent on a
 * stale proof, and again when the log entry is applied.
 *
 * A report on another worker's lease gets the same `stale_lease` error as a report on an unknown lease, so a caller
 * cannot discover which leases exist. That error makes a worker discard its proof, and a deposed leader may not know
 * the newest leases, so the leader confirms its leadership before returning the error.
 */
import { type ErrorCode, isErrorCode, type Logger, ZkraftError } from '../../common/index.ts';
import {
  RemoteError,
  type ReportCompletionRequest,
  type ReportFailureRequest,
  type TaskProof,
} from '../../common/rpc/index.ts';
import { isBackendName } from '../../prover/backends/registry.ts';
import type { PackedClaim } from '../../prover/internal.ts';
import {
  boundStages,
  claimsUnprovable,
  type Failure,
  isDefiniteClaim,
  kindOf,
  reviseOnceProved,
  type StagesMs,
} from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { ProgressMonitor } from '../progress.ts';
import type { Decision, Replica } from '../replica.ts';
import type { Fleet, LeaseTable, Scheduler, WorkerSpeeds } from '../scheduler/index.ts';
import {
  assignmentsOf,
  hasExternalProver,
  isLastAttempt,
  isSameRequest,
  type LeaseRef,
  type LiveTask,
  liveLease,
  logFieldsIn,
  logFieldsOf,
  mayAct,
  type StateEvent,
  type Task,
  tasksSharingEpoch,
  taskUnder,
} from '../state/index.ts';
import { type CircuitSuspender, describeClaim, describeFailure, evaluateClaim, type FaultVerdict } from './faults.ts';
import { checkLease } from './requests.ts';
import type { ProofValidator } from './verification.ts';

export interface ReportsOptions {
  readonly replica: Replica;
  readonly validator: ProofValidator;
  readonly catalog: CircuitCatalog;
  readonly leases: LeaseTable;
  readonly fleet: Fleet;
  readonly speeds: WorkerSpeeds;
  readonly scheduler: Pick<Scheduler, 'fair'>;
  readonly suspender: CircuitSuspender;
  readonly progress: Pick<ProgressMonitor, 'recordStep'>;
  readonly metrics: CoordinatorMetrics;
  readonly logger: Logger;
  readonly now: () => number;
}

interface VerifiedProof {
  readonly claim: PackedClaim;
  readonly provingMs: number;
  readonly lease: LeaseRef;
  readonly task: LiveTask;
  readonly backend: string;
}

/** The errors of a report's rejected proofs, by task ID. */
export type Rejections = ReadonlyMap<string, unknown>;

export class Reports {
  readonly #options: ReportsOptions;
  /** Completion reports in progress, by leased task, so that a duplicate report is not verified again. */
  readonly #verifying = new Map<LiveTask, Promise<Rejections>>();
  /** Failure reports in progress, by lease, so that a duplicate report is not proposed again. */
  readonly #failing = new Map<string, Promise<boolean>>();
  /** The proving time measured at a task's first completion report, in case the worker must send the report again. */
  readonly #provingMs = new WeakMap<LiveTask, number>();
  readonly #suspender: CircuitSuspender;

  constructor(options: ReportsOptions) {
    this.#options = options;
    this.#suspender = options.suspender;
  }

  async acknowledge(lease: LeaseRef, keyHash: string): Promise<void> {
    if (!this.#isHolder(lease, keyHash)) return await this.#rejectStale(lease);
    await this.#liveTask(lease);
    const { replica, leases, now } = this.#options;
    // Tasks that were assigned together are delivered in one message, so one acknowledgement renews all their leases.
    for (const task of tasksSharingEpoch(replica.state, lease)) leases.renew(liveLease(task) ?? lease, now());
  }

  async start(lease: LeaseRef, keyHash: string): Promise<void> {
    const { replica, leases, logger, now } = this.#options;
    if (!this.#isHolder(lease, keyHash)) return await this.#rejectStale(lease);
    const task = await this.#liveTask(lease);
    leases.started(lease, now());
    if (task.phase === 'in_progress') return;
    const { events } = await replica.propose({ kind: 'task_started', lease }, { deferrable: true });
    if (events[0]?.kind !== 'started') await this.#rejectStale(lease);
    logger.info(this.#fields(lease, task), 'proving started');
  }

  /**
   * Handles the proofs of different tasks of one assignment, and commits the valid ones together. A rejected proof does
   * not affect the others.
   */
  complete(request: ReportCompletionRequest, keyHash: string): Promise<Rejections> {
    const { proofs, timings, tasksAhead = 0 } = request;
    const { replica, now } = this.#options;
    const receivedAtMs = replica.nowMs;
    const verifyingSinceMs = now();
    const rejections = new Map<string, unknown>();
    const newTasks: LiveTask[] = [];
    const checks: Promise<VerifiedProof | undefined>[] = [];
    for (const [position, proof] of proofs.entries()) {
      const lease = checkLease(proof.lease);
      const task = taskUnder(replica.state, lease);
      let check: Promise<VerifiedProof | undefined>;
      if (!this.#isHolder(lease, keyHash)) check = this.#rejectStale(lease);
      else if (task === undefined) check = this.#requireCompleted(lease);
      else if (this.#verifying.has(task)) check = this.#awaitEarlierReport(task);
      else {
        if (newTasks.length === 0) this.#moveSharedTime(lease, task, request);
        newTasks.push(task);
        check = this.#verify(lease, task, proof, proofs.length - position, tasksAhead);
      }
      const recordRejection = (error: unknown): undefined => {
        rejections.set(lease.taskId, error);
      };
      checks.push(check.catch(recordRejection));
    }
    const done = Promise.all(checks).then(async (checked) => {
      const verified = checked.filter((proof) => proof !== undefined);
      const heldMs = receivedAtMs - (verified[0]?.task.assignedAtMs ?? receivedAtMs);
      try {
        await this.#accept(verified, boundStages(timings, heldMs, now() - verifyingSinceMs), rejections);
      } catch (error) {
        for (const { lease, task, provingMs } of verified) {
          rejections.set(lease.taskId, error);
          this.#provingMs.set(task, provingMs);
        }
      }
      for (const task of newTasks) this.#verifying.delete(task);
      return rejections;
    });
    for (const task of newTasks) this.#verifying.set(task, done);
    return done;
  }

  /**
   * Moves time between a report's assignment and the owner's other ones, before it is divided among the proofs. Only time
   * that the leader has measured moves. See "Costs" in docs/design/coordinator.md.
   */
  #moveSharedTime(lease: LeaseRef, { spec }: LiveTask, request: ReportCompletionRequest): void {
    const { replica, speeds, scheduler, now } = this.#options;
    const { proofs, timings, tasksAhead = 0, othersWaitedMs = 0 } = request;
    const others = () =>
      assignmentsOf(replica.state, lease.workerId).filter(
        (other) =>
          other.epoch !== lease.epoch &&
          other.spec.owner === spec.owner &&
          other.spec.circuitDigest === spec.circuitDigest,
      );
    if (timings !== undefined && othersWaitedMs > 0) {
      const workMs = (proofs.length + tasksAhead) * (timings.witness + timings.proof + timings.verification);
      const excessMs = workMs - speeds.unmeteredMs(lease, now());
      // A worker starts its assignments in order, so those that waited are the newest.
      speeds.borrow(lease, others().reverse(), Math.min(excessMs, othersWaitedMs), now());
    }
    const hasMoreTasks = () => scheduler.fair.isBacklogged(spec.owner) || others().some(({ tasks }) => tasks > 1);
    speeds.shareWarmUp(lease, spec.owner, proofs.length * (timings?.load ?? 0), hasMoreTasks, now());
  }

  /** Gives a repeated proof the outcome of the task's report that is still in progress. */
  async #awaitEarlierReport(task: LiveTask): Promise<undefined> {
    const rejections = await this.#verifying.get(task);
    if (rejections?.has(task.spec.id)) throw rejections.get(task.spec.id);
  }

  /** Commits verified proofs, and adds those whose leases ended first to `rejections`. */
  async #accept(
    verified: readonly VerifiedProof[],
    stagesMs: StagesMs,
    rejections: Map<string, unknown>,
  ): Promise<void> {
    const events = await this.#commit(verified, stagesMs);
    this.#recordAccepted(verified.filter((_, i) => events[i]?.kind === 'completed'));
    const late = verified.filter((_, i) => events[i]?.kind !== 'completed');
    await Promise.all(
      late.map(({ lease }) => this.#requireCompleted(lease).catch((error) => rejections.set(lease.taskId, error))),
    );
  }

  /**
   * Proposes the completion, and returns one event for each proof. Every coordinator applies the command with `complete` in
   * src/coordinator/state/apply.ts. The `completed` events then reach `Leader.#onEvent` in src/coordinator/leader.ts,
   * which has the results written to the database.
   */
  async #commit(verified: readonly VerifiedProof[], stagesMs: StagesMs): Promise<readonly StateEvent[]> {
    const [first] = verified;
    if (first === undefined) return [];
    const { workerId, epoch } = first.lease;
    const results = verified.map(({ lease, claim, provingMs }) => ({
      taskId: lease.taskId,
      attempt: lease.attempt,
      proof: claim.proof,
      publicSignals: claim.publicSignals,
      provingMs,
    }));
    const { events } = await this.#options.replica.propose({
      kind: 'task_completed',
      workerId,
      epoch,
      results,
      stagesMs,
    });
    return events;
  }

  /** Counts and logs proofs. Consecutive proofs of one request and backend share a log line. */
  #recordAccepted(accepted: readonly VerifiedProof[]): void {
    const { catalog, metrics, logger } = this.#options;
    let taskIds: string[] = [];
    for (const [i, { lease, task, backend }] of accepted.entries()) {
      const { circuitId, circuitDigest } = task.spec;
      taskIds.push(lease.taskId);
      const next = accepted[i + 1];
      const sharesLineWithNext =
        next !== undefined && isSameRequest(next.task.spec, task.spec) && next.backend === backend;
      if (sharesLineWithNext) continue;
      const tasks = taskIds.length;
      this.#suspender.recordSuccess(circuitDigest, !catalog.witnessTasks.has(task.spec));
      // Label the metric with the circuit ID only for built-in circuits. Owners choose the IDs of registered circuits,
      // so those IDs would make the set of label values unbounded.
      const proved = catalog.cached(circuitDigest);
      const isBuiltIn = proved !== undefined && proved.owner === undefined;
      const circuit = isBuiltIn ? circuitId : 'other';
      metrics.add('coordinator_proofs_total', { circuit, backend: isBackendName(backend) ? backend : 'other' }, tasks);
      logger.info(
        { backend: backend.slice(0, 32), task_ids: tasks > 1 ? taskIds : undefined, ...this.#fields(lease, task) },
        'proof verified and accepted',
      );
      taskIds = [];
    }
  }

  /** Handles a failure report. Returns whether the task will be retried. */
  async fail(request: ReportFailureRequest, keyHash: string): Promise<boolean> {
    const lease = checkLease(request.lease);
    if (!this.#isHolder(lease, keyHash)) return await this.#rejectStale(lease);
    const key = keyOf(lease);
    const running = this.#failing.get(key);
    if (running !== undefined) return await running;
    const done = this.#fail(lease, request).finally(() => this.#failing.delete(key));
    this.#failing.set(key, done);
    return await done;
  }

  async #fail(lease: LeaseRef, request: ReportFailureRequest): Promise<boolean> {
    const { replica, catalog, logger } = this.#options;
    const task = await this.#liveTask(lease);
    const reported: ErrorCode = isErrorCode(request.code) ? request.code : 'internal';
    if (reported === 'shutting_down') {
      const { events } = await replica.propose({ kind: 'task_returned', lease });
      if (events[0]?.kind === 'stale') await this.#rejectStale(lease);
      logger.info(this.#fields(lease, task), 'a stopping worker returned a task');
      return true;
    }
    const { location = {} } = request;
    const revision = reviseOnceProved(reported, location);
    const revised = revision && (await catalog.hasProved(task.spec.circuitDigest)) ? revision : undefined;
    const code = revised?.code ?? reported;
    const { identity = '', invitation = '', backends = [] } = replica.state.workers.get(lease.workerId) ?? {};
    const isExternal = hasExternalProver({ backends });
    const claimed = kindOf(task.spec.payload).faultOf(code);
    // A built-in prover always knows the cause. It is preferred after an unknown fault, so it must not confirm one.
    const fault = claimed === 'unknown' && !isExternal ? 'worker' : claimed;
    const failure = { workerId: lease.workerId, identity, invitation, fault, code };
    const verdict = claimsUnprovable(failure) ? await this.#evaluate(task, failure) : 'retry';
    const isDisputed = task.failures?.recent.some((earlier) => earlier.fault === 'input') === true;
    const message = claimsUnprovable(failure)
      ? (revised?.message ??
        describeClaim(code, location, catalog.cached(task.spec.circuitDigest)?.manifest.publicSignals))
      : describeFailure(code, lease.workerId, request.cacheSpace);
    const level = fault === 'input' ? 'info' : 'warn';
    logger[level]({ ...this.#fields(lease, task), code, fault }, 'worker reported a task failure');
    const endsTask = verdict !== 'retry' || (fault === 'worker' && isLastAttempt(task));
    const definite = endsTask && isExternal && !isDefiniteClaim(failure) ? earlierDefiniteError(task) : undefined;
    const decision = await replica.propose({
      kind: 'task_failed',
      lease,
      ...(definite ?? { code, message, fault }),
      // The command records whether the leader considers the error retryable, so that all nodes apply the same outcome.
      retryable: verdict === 'retry' && definite === undefined,
      badProof: false,
    });
    if (decision.events[0]?.kind === 'stale') await this.#rejectStale(lease);
    // An unconfirmed fault counts towards suspending the circuit, unless another identity reported a different class.
    const isCredible = verdict === 'confirmed' || (verdict === 'unconfirmed' && !isDisputed);
    if (fault === 'circuit' && isCredible) {
      await this.#suspender.recordFault(task.spec.circuitDigest, code);
    }
    return willRetry(decision);
  }

  async #evaluate({ spec, failures }: LiveTask, failure: Failure): Promise<FaultVerdict> {
    const { catalog, fleet } = this.#options;
    await catalog.require(spec.circuitDigest);
    const earlier = failures?.recent ?? [];
    return evaluateClaim(failure, earlier, fleet.ableToRun(spec, [...earlier, failure]));
  }

  /**
   * Verifies the proof of a leased task. Rejects if the proof is invalid, or if its lease ends while it waits.
   * `remaining` counts this proof and those after it in the report. They share their time with `tasksAhead` later tasks.
   */
  #verify(
    lease: LeaseRef,
    task: LiveTask,
    request: TaskProof,
    remaining: number,
    tasksAhead: number,
  ): Promise<VerifiedProof> {
    const { replica, validator, leases, speeds, now } = this.#options;
    const nowMs = now();
    leases.renew(lease, nowMs);
    // Measure the time before verification, which is not the worker's work.
    // A repeated report keeps its first measurement, and a lease that this leader has not timed gets an estimate.
    let measuredMs = this.#provingMs.get(task);
    measuredMs ??= speeds.meter(lease, nowMs, remaining + tasksAhead);
    const provingMs = measuredMs ?? this.#estimateMs(task);
    const isWanted = () => replica.isLeader && taskUnder(replica.state, lease) !== undefined;
    const { proof, publicSignals: signals, backend } = request;
    const expectsMore = remaining > 1;
    return validator.validate(task.spec, { workerId: lease.workerId, proof, signals, expectsMore, isWanted }).then(
      (verdict) => {
        if (verdict === undefined) return this.#rejectStale(lease);
        return verdict.ok
          ? { lease, task, backend, claim: verdict.claim, provingMs }
          : this.#badProof(lease, task, verdict.reason);
      },
      (thrown: unknown) => {
        const error = ZkraftError.from(thrown);
        this.#provingMs.set(task, provingMs);
        this.#options.progress.recordStep('verification', error);
        if (!isTransient(error)) throw thrown;
        this.#options.logger.warn(
          { ...this.#fields(lease, task), err: error },
          'verification is temporarily unavailable; the worker will resubmit the proof',
        );
        throw asRetryable(error);
      },
    );
  }

  #estimateMs({ spec }: LiveTask): number {
    const version = this.#options.catalog.cached(spec.circuitDigest);
    return version === undefined ? 0 : Math.round(this.#options.speeds.estimateMs(version));
  }

  async #badProof(lease: LeaseRef, task: Task, reason: string): Promise<never> {
    const { replica, metrics, logger } = this.#options;
    metrics.add('coordinator_bad_proofs_total');
    logger.error({ ...this.#fields(lease, task), reason }, 'worker submitted an invalid proof');
    const { events } = await replica.propose({
      kind: 'task_failed',
      lease,
      code: 'proof_invalid',
      message: reason,
      fault: 'worker',
      retryable: true,
      badProof: true,
    });
    if (events[0]?.kind === 'stale') await this.#rejectStale(lease);
    throw new ZkraftError('proof_invalid', `proof rejected: ${reason}; do not resubmit this proof`, { field: 'proof' });
  }

  /**
   * Rejects unless the task was already completed under this lease, as happens when a worker resends its proof after a
   * lost response.
   */
  async #requireCompleted(lease: LeaseRef): Promise<undefined> {
    const task = this.#options.replica.state.tasks.get(lease.taskId);
    const isCompleted =
      task?.phase === 'completed' &&
      task.workerId === lease.workerId &&
      task.attempt === lease.attempt &&
      task.epoch === lease.epoch;
    return isCompleted ? undefined : await this.#rejectStale(lease);
  }

  /** Returns false if the lease's worker is registered with a key other than the caller's. */
  #isHolder(lease: LeaseRef, keyHash: string): boolean {
    const worker = this.#options.replica.state.workers.get(lease.workerId);
    return worker === undefined || mayAct(worker, keyHash);
  }

  async #liveTask(lease: LeaseRef): Promise<LiveTask> {
    return taskUnder(this.#options.replica.state, lease) ?? (await this.#rejectStale(lease));
  }

  async #rejectStale(lease: LeaseRef): Promise<never> {
    const { replica, metrics, logger } = this.#options;
    await replica.log.readIndex();
    metrics.add('coordinator_stale_reports_total');
    const { taskId, workerId, attempt } = lease;
    logger.info(
      { worker_id: workerId, attempt, ...logFieldsIn(replica.state, taskId) },
      'rejected a worker report because the worker does not hold the current lease',
    );
    throw new ZkraftError(
      'stale_lease',
      `this worker holds no current lease on task ${taskId} (attempt ${attempt}, epoch ${lease.epoch})`,
      { field: 'lease', remedy: 'discard the task' },
    );
  }

  #fields(lease: LeaseRef, task: Task): Record<string, unknown> {
    return { worker_id: lease.workerId, attempt: lease.attempt, ...logFieldsOf(task.spec) };
  }
}

/**
 * Builds a deduplication key from all lease fields, so that a report with a forged lease is never treated as a
 * duplicate of a valid report.
 */
const keyOf = ({ taskId, workerId, attempt, epoch }: LeaseRef): string => `${taskId}/${workerId}/${attempt}/${epoch}`;

/**
 * Returns the error of an earlier attempt that named the task's input or circuit as the cause. It tells the task's owner
 * more than the failure of an external prover, which gives no cause.
 */
function earlierDefiniteError({
  failures,
}: LiveTask): (Pick<Failure, 'code' | 'fault'> & { message: string }) | undefined {
  const claim = failures?.recent.findLast(isDefiniteClaim);
  if (claim === undefined || !isErrorCode(claim.code)) return undefined;
  return { code: claim.code, fault: claim.fault, message: describeClaim(claim.code, {}) };
}

const willRetry = (decision: Decision): boolean => decision.events.some((event) => event.kind === 'retry_scheduled');

/**
 * Error codes that indicate a temporary problem on the coordinator when they occur during verification, such as an
 * aborted verifier thread or a missing verification key. The leader marks these errors as retryable, regardless of the
 * error table, so that the worker sends its proof again.
 */
const TRANSIENT: ReadonlySet<string> = new Set([
  'prover_aborted',
  'cancelled',
  'schema_outdated',
  'circuit_unavailable',
  'artifact_not_found',
] satisfies ErrorCode[]);

const isTransient = ({ code }: ZkraftError): boolean => TRANSIENT.has(code);

/** Marks a coordinator-side error as retryable, so that the worker keeps its proof and submits it again. */
export const asRetryable = (error: ZkraftError): RemoteError =>
  new RemoteError(error.code, error.message, { retryable: true, field: error.field, quotes: error });
