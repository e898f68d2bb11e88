/** Estimates how many workers the load needs. The leader exports the estimate as a metric for autoscalers. */

/** Time within which `workersWanted` workers would clear the queue. */
const DRAIN_MS = 60_000;

/** The pending tasks of one owner and circuit, and the estimated time of each. */
export interface QueuedWork {
  readonly tasks: number;
  readonly proofMs: number;
}

/**
 * Estimates the workers needed to run the current leases and clear the queue within a minute. A proof that takes longer
 * counts as one slot, because it cannot use more. Running tasks are included because the queue is empty while the
 * workers keep up with the load, and an estimate of zero would make an autoscaler remove those workers.
 */
export function workersWanted(queue: readonly QueuedWork[], slotsUsed: number, slotsPerWorker: number): number {
  const queuedMs = queue.reduce((sum, { tasks, proofMs }) => sum + tasks * Math.min(proofMs, DRAIN_MS), 0);
  return Math.ceil((slotsUsed + queuedMs / DRAIN_MS) / slotsPerWorker);
}
