/**
 * Explains why an eligible worker is idle, from the leader's last count of the pending tasks. The explanation goes to the
 * worker, so it names no owner or circuit. Its cost does not depend on the size of the queue or the fleet.
 */
import { formatBytes, type WorkerAdvice, workerAdvice } from '../common/index.ts';
import type { PendingCount } from '../store/index.ts';
import type { CircuitCatalog } from './circuits.ts';
import type { Worker } from './state/index.ts';

/** Every task is pending for a moment, and the database shows its assignment late. Only an older task is waiting. */
const WAITING_MS_MIN = 3_000;
/** The pool of the tasks that shared workers may receive. Every other pool has the name of an owner. */
const SHARED = '';

export class Backlog {
  /** Monotonic time at which the count started. */
  readonly countedAtMs: number;
  /** The least memory that a waiting task needs, by pool. It is infinite if all their circuits are suspended. */
  readonly #bytesMin = new Map<string, number>();

  constructor(pending: readonly PendingCount[], catalog: Pick<CircuitCatalog, 'cached'>, countedAtMs: number) {
    this.countedAtMs = countedAtMs;
    for (const { owner, isDedicated, circuitDigest, ageMs } of pending) {
      const circuit = catalog.cached(circuitDigest);
      if (ageMs < WAITING_MS_MIN) continue;
      const bytes =
        circuit?.isSuspended === false ? circuit.cost.keyBytes + circuit.cost.proofBytes : Number.POSITIVE_INFINITY;
      for (const pool of isDedicated ? [owner] : [owner, SHARED])
        this.#bytesMin.set(pool, Math.min(bytes, this.#bytesMin.get(pool) ?? bytes));
    }
  }

  get isEmpty(): boolean {
    return this.#bytesMin.size === 0;
  }

  /** `freeSinceMs` is the monotonic time from which the scheduler could have given the worker a task. */
  explainIdle({ owners, memoryBytes }: Pick<Worker, 'owners' | 'memoryBytes'>, freeSinceMs: number): WorkerAdvice {
    if (this.isEmpty) return workerAdvice('No tasks are waiting.');
    const needs = (owners ?? [SHARED]).flatMap((pool) => this.#bytesMin.get(pool) ?? []);
    if (needs.length === 0) {
      const which = owners ? "the worker's invitation does not name" : 'use only their dedicated workers';
      return workerAdvice(
        `The waiting tasks belong to owners that ${which}.`,
        'If the worker should serve them, join again with an invitation that names them.',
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
