/** Counts the pending tasks periodically, for the queue gauges, the diagnosis and the advice to idle workers. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Logger, ZkraftError } from '../common/index.ts';
import type { PendingCount, SchedulingStore } from '../store/index.ts';
import { Backlog } from './backlog.ts';
import type { CircuitCatalog } from './circuits.ts';
import type { LeaderLimits } from './options.ts';
import type { ProgressMonitor } from './progress.ts';
import type { QueuedWork, WorkerSpeeds } from './scheduler/index.ts';

export interface QueueCounterOptions {
  readonly store: Pick<SchedulingStore, 'countPending' | 'pools'>;
  readonly catalog: CircuitCatalog;
  readonly speeds: WorkerSpeeds;
  readonly progress: ProgressMonitor;
  readonly limits: LeaderLimits;
  readonly logger: Logger;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

export interface QueueCount {
  /** Number of pending tasks. */
  readonly depth: number;
  /** The pending tasks that more workers could prove. */
  readonly work: readonly QueuedWork[];
  readonly backlog: Backlog;
  /** All pools by name, each with the number of pending tasks that name it. */
  readonly pools: ReadonlyMap<string, number>;
}

/** A count of a long queue is expensive, so the pause after a count is this multiple of its duration. */
const PAUSE_FACTOR = 100;
const PAUSE_MS_MIN = 3_000;
/** The Kubernetes autoscaler reads its metrics every 15 s. */
const PAUSE_MS_MAX = 15_000;
const WARNING_INTERVAL_MS = 600_000;

export class QueueCounter {
  readonly #options: QueueCounterOptions;
  #latest: QueueCount | null | undefined;
  #nextWarningMs = Number.NEGATIVE_INFINITY;
  #closed = false;

  constructor(options: QueueCounterOptions) {
    this.#options = options;
  }

  /** Undefined before the first count, and null if the latest count failed. */
  get latest(): QueueCount | null | undefined {
    return this.#latest;
  }

  /** Counts until `close` is called. Never rejects. */
  async run(): Promise<void> {
    const { limits, now } = this.#options;
    const pauseMsMax = Math.min(PAUSE_MS_MAX, limits['coordinator.cleanup_interval']);
    while (!this.#closed) {
      const startMs = now();
      await this.count();
      const pauseMs = Math.max(PAUSE_MS_MIN, PAUSE_FACTOR * (now() - startMs));
      await sleep(Math.min(pauseMs, pauseMsMax), undefined, { ref: false });
    }
  }

  close(): void {
    this.#closed = true;
  }

  /** Counts once. Never rejects. */
  async count(): Promise<void> {
    const { store, catalog, progress, logger, now } = this.#options;
    const startMs = now();
    try {
      const pending = await store.countPending();
      const pools = new Map((await store.pools.names()).map((name) => [name, 0]));
      for (const { pool, tasks } of pending) if (pool !== undefined) pools.set(pool, (pools.get(pool) ?? 0) + tasks);
      const digests = new Set(pending.map(({ circuitDigest }) => circuitDigest));
      await catalog.refresh([...digests]);
      this.#latest = {
        depth: pending.reduce((sum, { tasks }) => sum + tasks, 0),
        work: this.#workOf(pending),
        backlog: new Backlog(pending, catalog, startMs),
        pools,
      };
      // The count remains valid if the check fails.
      const checkError = await progress.check(pending).catch(ZkraftError.from);
      progress.recordStep('queue', checkError);
    } catch (error) {
      progress.recordStep('queue', error);
      this.#latest = null;
      if (this.#closed || startMs < this.#nextWarningMs) return;
      this.#nextWarningMs = startMs + WARNING_INTERVAL_MS;
      logger.warn(
        { err: error },
        'could not count the pending tasks; the queue and autoscaling metrics are absent until a count succeeds',
      );
    }
  }

  #workOf(pending: readonly PendingCount[]): QueuedWork[] {
    const { catalog, speeds } = this.#options;
    const work: QueuedWork[] = [];
    for (const { circuitDigest, tasks, owner, pool, isDedicated } of pending) {
      const circuit = catalog.cached(circuitDigest);
      const canBeProved = circuit !== undefined && !circuit.isSuspended;
      if (canBeProved)
        work.push({ owner, pool, isDedicated, tasks, cost: circuit.cost, proofMs: speeds.estimateMs(circuit) });
    }
    return work;
  }
}
