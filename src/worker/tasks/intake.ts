/**
 * Handles assignments and lease revocations from the coordinator.
 *
 * The coordinator resends an assignment until the worker acknowledges it or the lease expires. `AssignmentIntake`
 * recognizes such duplicates, so that the worker generates at most one proof per lease.
 */
import { type Logger, ZkraftError } from '../../common/index.ts';
import { type AssignmentItem, type Lease, type TaskAssignment, WORKER_LEASES_MAX } from '../../common/rpc/index.ts';
import type { Clock } from '../clock.ts';
import { checkItem, cleanId, readLease, readWitnessLimits } from '../link/assignment.ts';
import type { Connection } from '../link/connection.ts';
import { LISTED_MAX } from '../link/held-leases.ts';
import { type Attempt, leaseKey, taskLogFields } from '../link/report.ts';
import type { Reporter } from './result-reporter.ts';
import { NOTICE_DELAY_MS, type Task, type TaskRunner } from './task-runner.ts';

export interface IntakeOptions {
  readonly workerId: string;
  /** The worker's time limit per proving attempt. If an assignment specifies a lower limit, the lower limit applies. */
  readonly taskTimeoutMs: number;
  readonly tasks: TaskRunner;
  readonly reporter: Reporter;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** An assignment item whose lease is valid for this worker. */
interface LeasedItem extends Attempt {
  readonly item: AssignmentItem;
}

export class AssignmentIntake {
  readonly #options: IntakeOptions;

  constructor(options: IntakeOptions) {
    this.#options = options;
  }

  /** Lists this worker's leases that are queued, running or waiting for a report to be acknowledged. */
  heldLeases(): Lease[] {
    const { tasks, reporter } = this.#options;
    return [...tasks.leases(), ...reporter.outbox.leases()];
  }

  /** Stops the task of a revoked lease. A proof that is already waiting to be reported is still sent. */
  revoke(lease: Lease, outcome: 'cancelled' | 'preempted' | 'dropped', reason = ''): void {
    const { workerId, tasks, logger } = this.#options;
    const key = leaseKey(lease);
    if (lease.workerId !== workerId) return;
    const wasActive = tasks.revoke(key, outcome);
    if (wasActive) {
      logger.debug({ lease: key, outcome, reason: reason.slice(0, 200) }, 'the coordinator revoked the lease');
    }
  }

  /** Queues the new tasks of an assignment, unless the worker is draining or full. */
  receive(assignment: TaskAssignment, connection: Connection): void {
    const { tasks, reporter, clock, logger } = this.#options;
    const chunk = this.#leasedItems(assignment);
    const [first] = chunk;
    if (first === undefined) return;
    const fields = taskLogFields(first);
    const acknowledge = ({ lease }: LeasedItem): void => {
      connection.acknowledge(lease).catch((error) => {
        const { code } = ZkraftError.from(error);
        logger.warn(
          { ...fields, code },
          'could not acknowledge the assignment; the coordinator may send the assignment again',
        );
      });
    };
    const isDuplicate = (key: string): boolean => tasks.has(key) || reporter.isFinished(key);
    const fresh = chunk.filter(({ lease }) => !isDuplicate(leaseKey(lease)));
    if (fresh.length === 0) {
      logger.debug(fields, 'received a duplicate assignment');
      acknowledge(first);
      return;
    }
    const { draining, queued } = tasks;
    const isOutboxFull = reporter.outbox.size >= (connection.takesChunks ? WORKER_LEASES_MAX : LISTED_MAX);
    if (draining || tasks.isFull || isOutboxFull) {
      // The leader may have made the assignment before it learned that the worker is stopping.
      logger[draining ? 'info' : 'warn'](
        { ...fields, draining, queued },
        'declined an assignment: the worker is draining or at capacity',
      );
      // The coordinator resends an unacknowledged assignment for a while before reassigning its tasks. To speed up the
      // reassignment, a draining worker reports the tasks as failed, unless the worker already has too many
      // unacknowledged reports.
      if (draining && !isOutboxFull) this.#release(fresh, assignment.circuit?.circuitId ?? '');
      return;
    }
    this.#accept(assignment, fresh);
    // A start report or a result also acknowledges the assignment, so send an explicit acknowledgement only if a task
    // is still waiting for a slot or for its circuit.
    clock.after(NOTICE_DELAY_MS, () => {
      const waiting = fresh.find(({ lease }) => tasks.isWaiting(leaseKey(lease)));
      if (waiting !== undefined && !connection.isClosed) acknowledge(waiting);
    });
  }

  #leasedItems(assignment: TaskAssignment): LeasedItem[] {
    const { workerId, logger } = this.#options;
    if (assignment.items.length === 0)
      logger.error('ignored an assignment without items; run the same release on the worker and the coordinators');
    const leased: LeasedItem[] = [];
    for (const item of assignment.items) {
      const requestId = cleanId(item.requestId);
      const traceId = item.traceId && cleanId(item.traceId);
      const lease = readLease(assignment, item, workerId);
      if (typeof lease === 'string')
        logger.error({ request_id: requestId, trace_id: traceId }, `ignored an assigned task: ${lease}`);
      else leased.push({ item, lease, requestId, traceId });
    }
    return leased;
  }

  /** Queues the valid items as one chunk, and reports each invalid item as failed. */
  #accept(assignment: TaskAssignment, chunk: readonly LeasedItem[]): void {
    const { taskTimeoutMs, tasks, reporter, logger } = this.#options;
    const assignedTimeoutMs = Number(assignment.timeoutMs);
    const timeoutMs = assignedTimeoutMs > 0 ? Math.min(taskTimeoutMs, assignedTimeoutMs) : taskTimeoutMs;
    const preparationMs = Number(assignment.preparationMs) || timeoutMs;
    const witnessLimits = readWitnessLimits(assignment.witnessLimits);
    const circuitId = assignment.circuit?.circuitId ?? '';
    const shared = {
      timeoutMs,
      leaseMs: assignedTimeoutMs || timeoutMs,
      preparationMs,
      witnessLimits,
      ownerTag: assignment.ownerTag,
    };
    const accepted: Task[] = [];
    for (const { item, lease, requestId, traceId } of chunk) {
      const fields = taskLogFields({ lease, requestId, traceId });
      try {
        const checked = checkItem(assignment, item);
        const previous = accepted.at(-1);
        accepted.push({ lease, ...checked, requestId, traceId, ...shared });
        // Consecutive tasks of one request share a log line.
        if (requestId === previous?.requestId && traceId === previous.traceId) continue;
        // The default log has only summaries, except that a trace can be followed into it.
        logger[traceId ? 'info' : 'debug']({ circuit: circuitId, ...fields, tasks: chunk.length }, 'task accepted');
      } catch (thrown) {
        // A gateway has checked and encoded the task, so a malformed one is not a fault of its owner's input.
        const code = 'invalid_request';
        logger.error({ ...fields, code }, ZkraftError.from(thrown).message);
        reporter.reportFailure({ kind: 'failure', lease, requestId, traceId, circuitId, code }, 'failed');
      }
    }
    tasks.add(...accepted);
  }

  /** Releases leases that the coordinator granted before it learned that this worker is draining. */
  #release(chunk: readonly LeasedItem[], circuitId: string): void {
    for (const { lease, requestId, traceId } of chunk) {
      this.#options.reporter.outbox.add({
        kind: 'failure',
        lease,
        requestId,
        traceId,
        circuitId,
        code: 'shutting_down',
      });
    }
  }
}
