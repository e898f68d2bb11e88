/** Runs periodic database cleanup. All gateways run the same operations, which are safe to run concurrently. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Logger, ZkraftError } from '../common/index.ts';
import type { DatabaseClock } from '../store/index.ts';
import type { GatewayMetrics } from './metrics.ts';

/** A function that does a bounded amount of work and returns whether more work may remain. */
export type MaintenanceStep = () => Promise<boolean>;

/**
 * Runs the operations until `signal` aborts. Each operation runs until it has no more work, and then waits for
 * `intervalMs`. The operations take turns, so that one operation's backlog does not delay the others. A failed
 * operation is retried after the interval. Operations delete by age, so none runs while a clock may be wrong. Never
 * rejects.
 */
export async function runMaintenance(
  operations: Readonly<Record<string, MaintenanceStep>>,
  options: {
    intervalMs: number;
    clock: Pick<DatabaseClock, 'requireSettled' | 'skewMs'>;
    signal: AbortSignal;
    logger: Logger;
    metrics: Pick<GatewayMetrics, 'maintenanceFailures' | 'clockSkew'>;
  },
): Promise<void> {
  const { intervalMs, clock, signal, logger, metrics } = options;
  const queue = Object.entries(operations).map(([name, step]) => ({
    name,
    step,
    dueMs: performance.now() + intervalMs,
  }));
  // Take the first reading now, so that a step of the clock during the first interval is noticed.
  await clock.requireSettled().catch(() => {});
  for (;;) {
    const next = queue.reduce((first, other) => (other.dueMs < first.dueMs ? other : first));
    let hasMore = false;
    try {
      await sleep(Math.max(0, next.dueMs - performance.now()), undefined, { signal, ref: false });
      await clock.requireSettled();
      hasMore = await next.step();
    } catch (thrown) {
      if (signal.aborted) return;
      metrics.maintenanceFailures.inc({ operation: next.name });
      logger.warn(
        { operation: next.name, reason: ZkraftError.from(thrown).message },
        'database cleanup failed and will be retried',
      );
    }
    metrics.clockSkew.set(clock.skewMs / 1_000);
    next.dueMs = performance.now() + (hasMore ? 0 : intervalMs);
  }
}
