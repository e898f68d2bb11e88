/**
 * Applies committed entries in slices (runs of limited length and duration), so that a large backlog does not block the
 * event loop or delay heartbeats.
 *
 * A snapshot from the leader goes through the same queue, so entries that were queued before the snapshot are applied
 * first.
 */
import type { StorageApply, StorageApplyResponse } from '../core/index.ts';
import type { Entry } from '../types.ts';

interface EntriesWork {
  readonly kind: 'entries';
  readonly entries: readonly Entry[];
  readonly responses: readonly StorageApplyResponse[];
  next: number;
}

interface RestoreWork {
  readonly kind: 'restore';
  readonly steps: Iterator<void>;
  readonly restored: () => void;
}

export interface SliceLimits {
  readonly entriesMax: number;
  readonly durationMsMax: number;
}

/** Limits the entries that one iteration of the driver applies, so that a backlog cannot delay heartbeats. */
const SLICE_LIMITS: SliceLimits = { entriesMax: 2_048, durationMsMax: 5 };
/** Number of entries that a slice may apply whatever the time, so that a node that is short of CPU still keeps up. */
const SLICE_ENTRIES_MIN = 16;

export class ApplyQueue {
  readonly #now: () => number;
  readonly #limits: SliceLimits;
  readonly #queue: (EntriesWork | RestoreWork)[] = [];

  constructor(now: () => number, limits: SliceLimits = SLICE_LIMITS) {
    this.#now = now;
    this.#limits = limits;
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  push({ entries, responses }: Pick<StorageApply, 'entries' | 'responses'>): void {
    this.#queue.push({ kind: 'entries', entries, responses, next: 0 });
  }

  pushRestore(steps: Iterator<void>, restored: () => void): void {
    this.#queue.push({ kind: 'restore', steps, restored });
  }

  /**
   * Applies queued entries until the queue is empty or the count or time limit is reached, and returns the number
   * applied. When all entries of a request have been applied, calls `finished` with each of that request's
   * acknowledgements for the Raft core.
   */
  run(apply: (entry: Entry) => void, finished: (response: StorageApplyResponse) => void): number {
    const startMs = this.#now();
    let count = 0;
    const isTimeUp = (): boolean => this.#now() - startMs >= this.#limits.durationMsMax;
    const isSliceFull = (): boolean => count >= this.#limits.entriesMax || (count >= SLICE_ENTRIES_MIN && isTimeUp());
    for (let work = this.#queue[0]; work !== undefined; work = this.#queue[0]) {
      if (work.kind === 'restore') {
        while (work.steps.next().done !== true) if (isTimeUp()) return count;
        work.restored();
      } else {
        for (; work.next < work.entries.length; work.next += 1) {
          if (isSliceFull()) return count;
          apply(work.entries[work.next] as Entry);
          count += 1;
        }
        for (const response of work.responses) finished(response);
      }
      this.#queue.shift();
    }
    return count;
  }
}

/** Promises that resolve when a given log index has been applied. */
export class AppliedWaiters {
  #waiters: { readonly index: number; readonly resolve: () => void }[] = [];

  until(index: number): Promise<void> {
    return new Promise((resolve) => {
      this.#waiters.push({ index, resolve });
    });
  }

  applied(appliedIndex: number): void {
    if (this.#waiters.length === 0) return;
    const reached = this.#waiters.filter(({ index }) => index <= appliedIndex);
    this.#waiters = this.#waiters.filter(({ index }) => index > appliedIndex);
    for (const { resolve } of reached) resolve();
  }
}
