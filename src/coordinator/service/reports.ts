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
import { RemoteError, type ReportCompletionRequest, type ReportFailureRequest } from '../../common/rpc/index.ts';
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
  type LeaseRef,
  type LiveTask,
  logFieldsOf,
  mayAct,
  type StateEvent,
  type Task,
  taskUnder,
} from '../state/index.ts';
import { taskLines } from '../task-log.ts';
import { type CircuitSuspender, describeClaim, describeFailure, evaluateClaim, type FaultVerdict } from './faults.ts';
import { checkLease } from './requests.ts';
import type { ProofValidator, SubmittedProof } from './verification.ts';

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

/** A reported proof of a task that is leased to the reporting worker. */
interface LeasedProof extends SubmittedProof {
  readonly lease: LeaseRef;
  readonly task: LiveTask;
  readonly backend: string;
  provingMs: number;
  /** Set once the proof is verified. */
  claim: PackedClaim | undefined;
}

type VerifiedProof = LeasedProof & { readonly claim: PackedClaim };

/** What has become of the proofs of a completion report that are not accepted. */
interface Outcomes {
  readonly rejections: Map<string, unknown>;
  /** The leases that get `stale_lease` once the leader has confirmed its leadership. */
  readonly stale: LeaseRef[];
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
    this.#options.leases.renew(lease, this.#options.now());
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
    const { replica } = this.#options;
    const outcomes: Outcomes = { rejections: new Map(), stale: [] };
    const leased: LeasedProof[] = [];
    const repeated = new Map<string, Promise<Rejections>>();
    for (const { lease: reported, proof, publicSignals: signals, backend } of request.proofs) {
      const lease = checkLease(reported);
      const task = taskUnder(replica.state, lease);
      const earlier = task && this.#verifying.get(task);
      if (!this.#isHolder(lease, keyHash)) outcomes.stale.push(lease);
      else if (task === undefined) this.#requireCompleted(lease, outcomes);
      else if (earlier !== undefined) repeated.set(lease.taskId, earlier);
      else leased.push({ lease, task, spec: task.spec, proof, signals, backend, provingMs: 0, claim: undefined });
    }
    const done = this.#complete(request, leased, repeated, outcomes).finally(() => {
      for (const { task } of leased) this.#verifying.delete(task);
    });
    for (const { task } of leased) this.#verifying.set(task, done);
    return done;
  }

  /** `repeated` has the tasks whose earlier report is still in progress. They get the outcome of that report. */
  async #complete(
    request: ReportCompletionRequest,
    leased: readonly LeasedProof[],
    repeated: ReadonlyMap<string, Promise<Rejections>>,
    outcomes: Outcomes,
  ): Promise<Rejections> {
    const { replica, now } = this.#options;
    const { rejections, stale } = outcomes;
    const [first] = leased;
    if (first !== undefined) {
      const heldMs = replica.nowMs - (first.task.assignedAtMs ?? replica.nowMs);
      const verifyingSinceMs = now();
      this.#meter(first, leased, request);
      const verified = await this.#verify(first, leased, outcomes);
      await this.#accept(verified, boundStages(request.timings, heldMs, now() - verifyingSinceMs), outcomes);
    }
    for (const [taskId, earlier] of repeated) {
      const rejected = await earlier;
      if (rejected.has(taskId)) rejections.set(taskId, rejected.get(taskId));
    }
    if (stale.length === 0) return rejections;
    try {
      await this.#confirmStale(stale);
      for (const lease of stale) rejections.set(lease.taskId, staleError(lease));
    } catch (error) {
      for (const { taskId } of stale) rejections.set(taskId, error);
    }
    return rejections;
  }

  /**
   * Renews the assignment and sets each proof's `provingMs`, before verification, which is not the worker's work. The
   * proofs share their time with the report's `tasksAhead` later tasks.
   */
  #meter(first: LeasedProof, leased: readonly LeasedProof[], request: ReportCompletionRequest): void {
    const { leases, speeds, now } = this.#options;
    const nowMs = now();
    leases.renew(first.lease, nowMs);
    this.#moveSharedTime(first.lease, first.task, request);
    let sharers = leased.length + (request.tasksAhead ?? 0);
    for (const proof of leased) {
      const { lease, task } = proof;
      // A repeated report keeps its first measurement, and a lease that this leader has not timed gets an estimate.
      proof.provingMs = this.#provingMs.get(task) ?? speeds.meter(lease, nowMs, sharers) ?? this.#estimateMs(task);
      sharers -= 1;
    }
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
      if (excessMs > 0) speeds.borrow(lease, others().reverse(), Math.min(excessMs, othersWaitedMs), now());
    }
    const hasMoreTasks = () => scheduler.fair.isBacklogged(spec.owner) || others().some(({ tasks }) => tasks > 1);
    speeds.shareWarmUp(lease, spec.owner, proofs.length * (timings?.load ?? 0), hasMoreTasks, now());
  }

  /** Commits verified proofs. Adds those that could not be committed, or whose leases ended first, to `outcomes`. */
  async #accept(verified: readonly VerifiedProof[], stagesMs: StagesMs, outcomes: Outcomes): Promise<void> {
    try {
      const events = await this.#commit(verified, stagesMs);
      const accepted: VerifiedProof[] = [];
      for (const [i, proof] of verified.entries()) {
        if (events[i]?.kind === 'completed') accepted.push(proof);
        else this.#requireCompleted(proof.lease, outcomes);
      }
      this.#recordAccepted(accepted);
    } catch (error) {
      this.#askAgain(verified, error, outcomes);
    }
  }

  /** Rejects proofs that the worker may send again. */
  #askAgain(proofs: readonly LeasedProof[], error: unknown, { rejections }: Outcomes): void {
    for (const { lease, task, provingMs } of proofs) {
      rejections.set(lease.taskId, error);
      this.#provingMs.set(task, provingMs);
    }
  }

  /**
   * Proposes the completion, and returns one event for each proof. Every coordinator applies the command with `complete` in
   * src/coordinator/state/apply.ts. The `completed` events then reach `Leader.#onCompleted` in src/coordinator/leader.ts,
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
    for (const { first, tasks, fields } of taskLines(accepted, specOf, (a, b) => a.backend === b.backend)) {
      const { lease, spec, backend } = first;
      const { circuitDigest } = spec;
      this.#suspender.recordSuccess(circuitDigest, !catalog.witnessTasks.has(spec));
      const circuit = catalog.labelOf(circuitDigest);
      metrics.add('coordinator_proofs_total', { circuit, backend: isBackendName(backend) ? backend : 'other' }, tasks);
      logger.info(
        { backend: backend.slice(0, 32), worker_id: lease.workerId, attempt: lease.attempt, ...fields },
        'proof verified and accepted',
      );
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

  /** Returns the valid proofs, and adds the others to `outcomes`. */
  async #verify(first: LeasedProof, proofs: readonly LeasedProof[], outcomes: Outcomes): Promise<VerifiedProof[]> {
    const { replica, validator } = this.#options;
    const penalties: Promise<unknown>[] = [];
    const failures = new Map<unknown, LeasedProof[]>();
    const validation = validator.validate({
      workerId: first.lease.workerId,
      proofs,
      isWanted: ({ lease }) => replica.isLeader && taskUnder(replica.state, lease) !== undefined,
      onVerdict: (proof, verdict) => {
        const { lease, task } = proof;
        switch (verdict.kind) {
          case 'valid':
            proof.claim = verdict.claim;
            break;
          case 'unwanted':
            outcomes.stale.push(lease);
            break;
          case 'invalid': {
            const penalty = this.#badProof(lease, task, verdict.reason);
            penalties.push(penalty.catch((error) => outcomes.rejections.set(lease.taskId, error)));
            break;
          }
          case 'failed': {
            const alike = failures.get(verdict.error) ?? [];
            alike.push(proof);
            failures.set(verdict.error, alike);
          }
        }
      },
    });
    await validation.catch((thrown: unknown) => failures.set(thrown, [...proofs]));
    for (const [thrown, failed] of failures) this.#askAgain(failed, this.#verificationError(failed, thrown), outcomes);
    if (penalties.length > 0) await Promise.all(penalties);
    return proofs.filter((proof): proof is VerifiedProof => proof.claim !== undefined);
  }

  /** Records why the leader could not verify proofs, and returns the error for their worker. */
  #verificationError(failed: readonly LeasedProof[], thrown: unknown): unknown {
    const { progress, logger } = this.#options;
    const error = ZkraftError.from(thrown);
    progress.recordStep('verification', error);
    if (!isTransient(error)) return thrown;
    for (const { first, fields } of taskLines(failed, specOf, isSameAttempt)) {
      logger.warn(
        { worker_id: first.lease.workerId, attempt: first.lease.attempt, ...fields, err: error },
        'verification is temporarily unavailable; the worker will resubmit the proof',
      );
    }
    return asRetryable(error);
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
   * Marks a lease as stale unless the task was already completed under it, as happens when a worker resends its proof
   * after a lost response.
   */
  #requireCompleted(lease: LeaseRef, { stale }: Outcomes): void {
    const task = this.#options.replica.state.tasks.get(lease.taskId);
    const isCompleted =
      task?.phase === 'completed' &&
      task.workerId === lease.workerId &&
      task.attempt === lease.attempt &&
      task.epoch === lease.epoch;
    if (!isCompleted) stale.push(lease);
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
    await this.#confirmStale([lease]);
    throw staleError(lease);
  }

  /** Counts and logs reports on stale leases. Rejects if this node cannot confirm its leadership. */
  async #confirmStale(leases: readonly LeaseRef[]): Promise<void> {
    const { replica, metrics, logger } = this.#options;
    await replica.log.readIndex();
    metrics.add('coordinator_stale_reports_total', {}, leases.length);
    const specIn = ({ taskId }: LeaseRef) => replica.state.tasks.get(taskId)?.spec ?? { id: taskId };
    for (const { first, fields } of taskLines(leases, specIn, (a, b) => a.attempt === b.attempt)) {
      logger.info(
        { worker_id: first.workerId, attempt: first.attempt, ...fields },
        'rejected a worker report because the worker does not hold the current lease',
      );
    }
  }

  #fields(lease: LeaseRef, task: Task): Record<string, unknown> {
    return { worker_id: lease.workerId, attempt: lease.attempt, ...logFieldsOf(task.spec) };
  }
}

const specOf = ({ spec }: LeasedProof): LiveTask['spec'] => spec;

const isSameAttempt = (a: LeasedProof, b: LeasedProof): boolean => a.lease.attempt === b.lease.attempt;

const staleError = ({ taskId, attempt, epoch }: LeaseRef): ZkraftError =>
  new ZkraftError(
    'stale_lease',
    `this worker holds no current lease on task ${taskId} (attempt ${attempt}, epoch ${epoch})`,
    { field: 'lease', remedy: 'discard the task' },
  );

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
