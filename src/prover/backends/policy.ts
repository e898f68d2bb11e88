/**
 * The prover's scheduling policy: pure functions that decide which job starts next, in which memory it runs, and how
 * many threads it gets. scheduler.ts applies them. See docs/design/prover.md.
 */

/**
 * Divides threads among jobs by max-min fairness: a job gets its demand or an equal share of what the
 * smaller demands leave, whichever is less. Each job gets at least 1. Earlier jobs get the remainder.
 */
export function divideThreads(demands: readonly number[], threads: number): number[] {
  const shares = demands.map(() => 1);
  let left = threads - demands.length;
  let unmet = [...demands.keys()];
  while (left > 0 && unmet.length > 0) {
    unmet = unmet.filter((job) => (shares[job] as number) < (demands[job] as number));
    const step = Math.max(1, Math.floor(left / unmet.length));
    for (const job of unmet) {
      const more = Math.min(step, left, (demands[job] as number) - (shares[job] as number));
      shares[job] = (shares[job] as number) + more;
      left -= more;
    }
  }
  return shares;
}

/**
 * Returns the number of threads beyond which one proof gains little. With n threads, a step takes work / n plus n times
 * the cost of a call, so the best n grows with the square root of the work: 7 for a domain of 2^13, and 79 for 2^20.
 */
export const usefulThreads = (domainSize: number): number => Math.ceil(Math.sqrt(domainSize) / 13);

export interface Arrival {
  /** Position in the order of arrival. */
  readonly number: number;
  readonly owner: string | undefined;
}

/**
 * Lists the waiting jobs that may start, in the order in which to try them. `waiting` is in order of arrival.
 *
 * The jobs of one owner start in order. A job that does not fit can be overtaken by those of other owners, but only
 * while a job that arrived before it is running. It therefore waits for at most two generations of running jobs.
 */
export function* eligible<T extends Arrival>(waiting: Iterable<T>, running: readonly Arrival[]): Generator<T> {
  const owners = new Set<string | undefined>();
  for (const job of waiting) {
    if (owners.has(job.owner)) continue;
    yield job;
    owners.add(job.owner);
    if (!running.some(({ number }) => number < job.number)) return;
  }
}

/** The number of bytes by which the WebAssembly memories may grow. */
export interface Room {
  readonly bytes: number;
  /** The part of `bytes` that future witness calculators are unlikely to need. */
  readonly spareBytes: number;
}

/** The free addresses of one WebAssembly memory. */
export interface FreeSpace {
  /** Size of the largest free range that needs no growth. */
  readonly gapBytes: number;
  /** Size of the free range at the end of the memory, which growth would extend. */
  readonly tailBytes: number;
  /** Number of bytes by which the address space lets the memory grow. */
  readonly growthMax: number;
}

export interface MemoryState {
  /** Whether the memory holds or is loading the job's key. */
  readonly hasKey: boolean;
  readonly free: FreeSpace;
  /** The free space if all idle keys of other circuits were evicted. */
  readonly freeAfterEviction: FreeSpace;
}

/** Returns whether `bytes` contiguous bytes can be allocated if the memory may grow by `roomBytes`. */
export const fits = (bytes: number, free: FreeSpace, roomBytes: number): boolean =>
  bytes <= Math.max(free.gapBytes, free.tailBytes + Math.min(free.growthMax, roomBytes));

/**
 * Chooses the memory for a job's area and key, or returns undefined if the job must wait. Returns the memory's index,
 * and whether an idle key must be evicted from it first.
 *
 * A memory that has the key is preferred. If those are full, another memory gets a copy, but never at the expense of
 * another key. Idle keys are evicted before the memories grow beyond the spare room, because they never shrink.
 */
export function chooseMemory(
  { areaBytes, keyBytes }: { readonly areaBytes: number; readonly keyBytes: number },
  memories: readonly MemoryState[],
  room: Room,
): { readonly index: number; readonly mustEvict: boolean } | undefined {
  const isLoaded = memories.some(({ hasKey }) => hasKey);
  for (const roomBytes of [room.spareBytes, room.bytes]) {
    for (const mustEvict of [false, true]) {
      for (const hasKey of isLoaded && mustEvict ? [true] : [true, false]) {
        const bytes = areaBytes + (hasKey ? 0 : keyBytes);
        const index = memories.findIndex(
          (memory) =>
            memory.hasKey === hasKey && fits(bytes, mustEvict ? memory.freeAfterEviction : memory.free, roomBytes),
        );
        if (index >= 0) return { index, mustEvict };
      }
    }
  }
  return undefined;
}
