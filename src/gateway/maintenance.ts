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
 * operation is retried after the interval. Never rejects.
 *
 * The operations in `byAge` judge rows by their dates, so they pause while `clock` is not settled.
 */
export async function runMaintenance(
  { byAge, others }: Record<'byAge' | 'others', Readonly<Record<string, MaintenanceStep>>>,
  options: {
    intervalMs: number;
    /** Time before the first run of each operation. Default: `intervalMs`. */
    firstDelayMs?: number;
    clock: Pick<DatabaseClock, 'requireSettled'>;
    signal: AbortSignal;
    logger: Logger;
    metrics: Pick<GatewayMetrics, 'maintenanceFailures'>;
  },
): Promise<void> {
  const { intervalMs, firstDelayMs = intervalMs, clock, signal, logger, metrics } = options;
  const queue = Object.entries({ ...byAge, ...others }).map(([name, step]) => ({
    name,
    step,
    dueMs: performance.now() + firstDelayMs,
  }));
  let isPaused = false;
  for (;;) {
    const next = queue.reduce((first, other) => (other.dueMs < first.dueMs ? other : first));
    let hasMore = false;
    try {
      await sleep(Math.max(0, next.dueMs - performance.now()), undefined, { signal, ref: false });
      if (next.name in byAge) {
        await clock.requireSettled();
        if (isPaused) logger.info('database cleanup has resumed');
        isPaused = false;
      }
      hasMore = await next.step();
    } catch (thrown) {
      if (signal.aborted) return;
      metrics.maintenanceFailures.inc({ operation: next.name });
      const { code, message: reason } = ZkraftError.from(thrown);
      if (code === 'clock_skew') {
        if (!isPaused) logger.warn({ reason }, 'database cleanup is paused, because a clock may be wrong');
        isPaused = true;
      } else logger.warn({ operation: next.name, reason }, 'database cleanup failed and will be retried');
    }
    next.dueMs = performance.now() + (hasMore ? 0 : intervalMs);
  }
}
