/**
 * Explains why an eligible worker is idle, from the leader's last count of the pending tasks. The explanation goes to the
 * worker, so it names no owner, pool or circuit. Its cost does not depend on the size of the queue or the fleet.
 */
import { formatBytes, type WorkerAdvice, workerAdvice } from '../common/index.ts';
import { laneName, type PendingCount } from '../store/index.ts';
import type { CircuitCatalog } from './circuits.ts';
import { poolsOfWorker, type Worker } from './state/index.ts';

/** Every task is pending for a moment, and the database shows its assignment late. Only an older task is waiting. */
const WAITING_MS_MIN = 3_000;
/** Stands for the owners of all tasks that shared workers may receive. */
const SHARED = '';

export class Backlog {
  /** Monotonic time at which the count started. */
  readonly countedAtMs: number;
  /** The least memory that a waiting task needs, by lane. It is infinite if all their circuits are suspended. */
  readonly #bytesMin = new Map<string, number>();
  readonly #owners = new Set<string>();

  constructor(pending: readonly PendingCount[], catalog: Pick<CircuitCatalog, 'cached'>, countedAtMs: number) {
    this.countedAtMs = countedAtMs;
    for (const { owner, pool, isDedicated, circuitDigest, ageMs } of pending) {
      const circuit = catalog.cached(circuitDigest);
      if (ageMs < WAITING_MS_MIN) continue;
      const bytes =
        circuit?.isSuspended === false ? circuit.cost.keyBytes + circuit.cost.proofBytes : Number.POSITIVE_INFINITY;
      for (const audience of isDedicated ? [owner] : [owner, SHARED]) {
        const lane = laneName({ owner: audience, pool });
        this.#bytesMin.set(lane, Math.min(bytes, this.#bytesMin.get(lane) ?? bytes));
        this.#owners.add(audience);
      }
    }
  }

  get isEmpty(): boolean {
    return this.#bytesMin.size === 0;
  }

  /** `freeSinceMs` is the monotonic time from which the scheduler could have given the worker a task. */
  explainIdle(
    worker: Pick<Worker, 'owners' | 'pool' | 'isPoolOnly' | 'memoryBytes'>,
    freeSinceMs: number,
  ): WorkerAdvice {
    if (this.isEmpty) return workerAdvice('No tasks are waiting.');
    const { owners, memoryBytes } = worker;
    const served = (owners ?? [SHARED]).filter((owner) => this.#owners.has(owner));
    if (served.length === 0) {
      const which = owners ? "the worker's invitation does not name" : 'use only their dedicated workers';
      return workerAdvice(
        `The waiting tasks belong to owners that ${which}.`,
        'If the worker should serve them, join again with an invitation that names them.',
      );
    }
    const lanes = served.flatMap((owner) => poolsOfWorker(worker).map((pool) => laneName({ owner, pool })));
    const needs = lanes.flatMap((lane) => this.#bytesMin.get(lane) ?? []);
    if (needs.length === 0) {
      return workerAdvice(
        worker.isPoolOnly
          ? "No waiting task names the worker's pool, and it takes no others."
          : 'The waiting tasks name pools to which the worker does not belong.',
      );
    }
    const bytes = Math.min(...needs);
    if (bytes === Number.POSITIVE_INFINITY) {
      return workerAdvice(
        'The circuits of the waiting tasks are suspended or unavailable.',
        'Their owners must resume the circuits or cancel the tasks.',
      );
    }
    if (bytes > memoryBytes) {
      const mib = Math.ceil(bytes / 2 ** 20);
      return workerAdvice(
        `The waiting tasks need at least ${mib} MiB of memory, and the worker offers ${formatBytes(memoryBytes)}.`,
        `Restart the worker with --worker-memory-mb ${mib} or more. If it already offers all that its host has, use fewer threads or a larger host.`,
      );
    }
    // A worker that has just become free is about to receive the tasks that waited for it.
    const wasPassedOver = this.countedAtMs - freeSinceMs >= WAITING_MS_MIN;
    if (!wasPassedOver) return workerAdvice();
    return workerAdvice(
      'Tasks are waiting, but the scheduler holds them back, for example until a retry is due or another worker has confirmed a fault.',
      "If this lasts, read the leader's log and diagnose the network with zkraft status --url URL.",
    );
  }
}
