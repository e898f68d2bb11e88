/** Runs periodic database cleanup. All gateways run the same operations, which are safe to run concurrently. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Logger, ZkraftError } from '../common/index.ts';
import type { GatewayMetrics } from './metrics.ts';

/** A function that does a bounded amount of work and returns whether more work may remain. */
export type MaintenanceStep = () => Promise<boolean>;

/**
 * Runs the operations until `signal` aborts. Each operation runs until it has no more work, and then waits for
 * `intervalMs`. The operations take turns, so that one operation's backlog does not delay the others. A failed
 * operation is retried after the interval. Never rejects.
 */
export async function runMaintenance(
  operations: Readonly<Record<string, MaintenanceStep>>,
  options: {
    intervalMs: number;
    signal: AbortSignal;
    logger: Logger;
    metrics: Pick<GatewayMetrics, 'maintenanceFailures'>;
  },
): Promise<void> {
  const { intervalMs, signal, logger, metrics } = options;
  const queue = Object.entries(operations).map(([name, step]) => ({
    name,
    step,
    dueMs: performance.now() + intervalMs,
  }));
  for (;;) {
    const next = queue.reduce((first, other) => (other.dueMs < first.dueMs ? other : first));
    let hasMore = false;
    try {
      await sleep(Math.max(0, next.dueMs - performance.now()), undefined, { signal, ref: false });
      hasMore = await next.step();
    } catch (thrown) {
      if (signal.aborted) return;
      metrics.maintenanceFailures.inc({ operation: next.name });
      logger.warn(
        { operation: next.name, reason: ZkraftError.from(thrown).message },
        'database cleanup failed and will be retried',
      );
    }
    next.dueMs = performance.now() + (hasMore ? 0 : intervalMs);
  }
}
