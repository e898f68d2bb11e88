/** Tracks recent successes and failures of workers in the leader's memory, so that retries go to reliable workers. */

import type { LeaseRef } from '../state/index.ts';

/** Maximum absolute value of a worker's score, so that many past successes cannot hide recent failures. */
const SCORE_MAX = 8;

interface ReputationRecord {
  /**
   * Score that rises by 1 for each accepted proof and falls by 1 for each failed assignment. After each change, the
   * score is clamped to the range from -SCORE_MAX to SCORE_MAX.
   */
  readonly score: number;
  /**
   * Epoch of the worker's last failed lease. Tasks that were assigned together share an epoch, and consecutive failures
   * with the same epoch lower the score only once.
   */
  readonly failedEpoch: number;
}

const NONE: ReputationRecord = { score: 0, failedEpoch: 0 };

export class Reputation {
  readonly #records = new Map<string, ReputationRecord>();

  recordSuccess(workerId: string): void {
    const { score, failedEpoch } = this.#of(workerId);
    this.#records.set(workerId, { score: Math.min(SCORE_MAX, score + 1), failedEpoch });
  }

  recordFailure({ workerId, epoch }: Pick<LeaseRef, 'workerId' | 'epoch'>): void {
    const { score, failedEpoch } = this.#of(workerId);
    if (epoch === failedEpoch) return;
    this.#records.set(workerId, { score: Math.max(-SCORE_MAX, score - 1), failedEpoch: epoch });
  }

  forget(workerId: string): void {
    this.#records.delete(workerId);
  }

  isReliable(workerId: string): boolean {
    return this.#of(workerId).score > 0;
  }

  #of(workerId: string): ReputationRecord {
    return this.#records.get(workerId) ?? NONE;
  }
}
