/** Turns task progress and results into reports to the coordinator, log records and metrics. */

import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../../common/index.ts';
import { type Lease, WORKER_LEASES_MAX } from '../../common/rpc/index.ts';
import { builtInCircuit } from '../../prover/internal.ts';
import type { ProveResult, Prover } from '../../prover/types.ts';
import { kindOf } from '../../tasks/index.ts';
import type { Outcome, WorkerMetrics } from '../health/metrics.ts';
import type { Connection } from '../link/connection.ts';
import { isPermanentRejection } from '../link/connection.ts';
import {
  cacheSpaceOf,
  completionOf,
  type FailureReport,
  leaseKey,
  locationOf,
  type ProofTimes,
  type Report,
  taskLogFields,
} from '../link/report.ts';
import { Outbox, type OutboxOptions, type Settlement } from '../link/report-outbox.ts';
import type { Task, TaskResult } from './task-runner.ts';

const START_NOTICE_RETRY_MS = 2_000;

export interface ReporterOptions extends Omit<OutboxOptions, 'onSettled'> {
  readonly prover: Pick<Prover, 'backend'>;
  readonly metrics: WorkerMetrics;
  /** Returns the registered connection, if there is one. */
  readonly currentConnection: () => Connection | undefined;
  /** Returns whether the task with this lease key is still queued or running. */
  readonly isActive: (key: string) => boolean;
}

export class Reporter {
  readonly outbox: Outbox;
  /** Accepted proofs and failed attempts. A task that was revoked or returned is in neither count. */
  readonly totals = { completed: 0, onGpu: 0, failed: 0 };
  readonly #options: ReporterOptions;
  /** The last finished leases, so that a late duplicate of an assignment is not proved again. `max` would preallocate. */
  readonly #finished = new LRUCache<string, true>({ maxSize: WORKER_LEASES_MAX, sizeCalculation: () => 1 });
  /** Keys of the leases that the worker held when the cluster was restored. The restored cluster may grant them again. */
  #obsolete = new Set<string>();

  constructor(options: ReporterOptions) {
    this.#options = options;
    this.outbox = new Outbox({ ...options, onSettled: (...args) => this.#onSettled(...args) });
  }

  /** Returns whether the lease has a pending report, or was recently reported or revoked. */
  isFinished(key: string): boolean {
    return this.outbox.has(key) || this.#finished.has(key);
  }

  /**
   * Forgets the finished leases, so that a restored cluster can grant identical ones without their being ignored as
   * duplicates. The `held` leases also date from before the restore, so they are not remembered when they end.
   */
  forgetFinished(held: readonly Lease[]): void {
    this.#finished.clear();
    this.#obsolete = new Set(held.map(leaseKey));
  }

  #rememberFinished(lease: Lease): void {
    const key = leaseKey(lease);
    if (this.#obsolete.has(key)) this.#obsolete.delete(key);
    else this.#finished.set(key, true);
  }

  /**
   * Reports that proving has started. After a temporary failure, retries for as long as the task runs, because the
   * coordinator would otherwise consider the task unstarted.
   */
  reportStart(task: Task): void {
    const { currentConnection, isActive, clock, logger } = this.#options;
    const retryLater = (): void => {
      clock.after(START_NOTICE_RETRY_MS, () => {
        if (isActive(leaseKey(task.lease))) this.reportStart(task);
      });
    };
    const connection = currentConnection();
    if (connection === undefined) {
      retryLater();
      return;
    }
    connection.start(task.lease).catch((error) => {
      if (!isPermanentRejection(error)) retryLater();
      logger.debug(
        { ...taskLogFields(task), code: ZkraftError.from(error).code },
        'the coordinator did not acknowledge the report that the task has started',
      );
    });
  }

  /**
   * Reports a proof or a failure. If the task's lease was revoked, only records the outcome locally. With `expectsMore`,
   * a proof waits for the next ones of its assignment.
   */
  reportResult(task: Task, result: TaskResult, expectsMore = false): void {
    if (result.kind === 'proved') this.#onProved(task, result.result, result);
    else if (result.kind === 'failed') this.#onFailed(task, result.error, result.outcome);
    else {
      this.#rememberFinished(task.lease);
      this.#count(task.circuit.circuitId, result.outcome);
    }
    // The prover delivers the proofs that it made together within one turn of the event loop. They must share a report,
    // which gives them equal timings and costs.
    if (!expectsMore) setImmediate(() => this.outbox.flush(task.lease));
  }

  reportFailure(report: FailureReport, outcome: Outcome): void {
    this.#count(report.circuitId, outcome);
    this.outbox.add(report);
  }

  #onProved(task: Task, result: ProveResult, times: ProofTimes): void {
    const { metrics, logger } = this.#options;
    const { circuitId } = task.circuit;
    try {
      const report = completionOf(task, circuitId, result, times);
      logger.debug({ circuit: circuitId, backend: result.backend, ...taskLogFields(task) }, 'proof generated');
      this.outbox.add(report);
    } catch (thrown) {
      this.#onFailed(task, ZkraftError.from(thrown), 'failed');
      return;
    }
    for (const stage of ['queue', 'witness', 'prove', 'verify'] as const)
      metrics.time('worker_stage_duration_seconds', result.timings[`${stage}Ms`], { stage });
  }

  #onFailed(task: Task, error: ZkraftError, outcome: Outcome): void {
    const { code } = error;
    const { logger } = this.#options;
    const { lease, requestId, traceId } = task;
    const { circuitId } = task.circuit;
    const fields = { ...taskLogFields(task), circuit: circuitId, code };
    if (code === 'internal')
      logger.error({ ...fields, ...originOf(error) }, 'the task failed with an unexpected exception');
    else if (code === 'shutting_down') logger.debug(fields, error.message);
    else if (kindOf(task.payload).faultOf(code) === 'input') logger.warn(fields, error.message);
    else logger.error(fields, error.message);
    const details = { location: locationOf(error), cacheSpace: cacheSpaceOf(error) };
    this.reportFailure({ kind: 'failure', lease, requestId, traceId, circuitId, code, ...details }, outcome);
  }

  #onSettled(report: Report, settlement: Settlement, elapsedMs: number): void {
    this.#rememberFinished(report.lease);
    this.#options.metrics.time('worker_stage_duration_seconds', elapsedMs, { stage: 'report' });
    if (report.kind === 'completion') {
      this.#count(report.circuitId, settlement === 'acknowledged' ? 'completed' : settlement, report.backend);
    }
  }

  #count(circuitId: string, outcome: Outcome, backend = this.#options.prover.backend): void {
    if (outcome === 'completed' && backend === 'webgpu') this.totals.onGpu += 1;
    if (outcome === 'completed') this.totals.completed += 1;
    else if (outcome === 'failed' || outcome === 'timeout' || outcome === 'refused') this.totals.failed += 1;
    const circuit = builtInCircuit(circuitId) ? circuitId : 'other';
    this.#options.metrics.add('worker_tasks_total', { circuit, backend, outcome });
  }
}

/**
 * Returns log fields that show where an unexpected exception was thrown. The fields omit the exception's message, which
 * could quote private input.
 */
function originOf(error: ZkraftError): Record<string, unknown> {
  const { name, code, stack = '' }: NodeJS.ErrnoException = error.cause instanceof Error ? error.cause : error;
  return { exception: name, exception_code: code, frames: stack.match(/(?<=^ {4}at ).*/gm) };
}
