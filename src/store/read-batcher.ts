/**
 * Combines the single-row lookups of one event-loop iteration into queries of up to `idsMax` IDs. Bursts of lookups are
 * common: one write of task results can wake many long-polling requests, and one scheduling pass can need the inputs of
 * many tasks.
 */

/**
 * A query for several IDs is retried only if it fails within this time. A fast failure suggests a broken connection
 * rather than a slow server.
 */
const FAST_FAILURE_MS = 250;

interface PendingQuery<T> {
  readonly ids: Set<string>;
  readonly found: Promise<ReadonlyMap<string, T>>;
}

export class ReadBatcher<T> {
  readonly #read: (ids: readonly string[]) => Promise<ReadonlyMap<string, T>>;
  readonly #idsMax: number;
  /** The query that is still collecting IDs. */
  #next: PendingQuery<T> | undefined;

  /**
   * `read` returns the rows it found, by ID. A read of several IDs that fails quickly is retried once, so that one
   * broken connection does not fail many requests.
   */
  constructor(read: (ids: readonly string[]) => Promise<ReadonlyMap<string, T>>, idsMax: number) {
    this.#read = read;
    this.#idsMax = idsMax;
  }

  async get(id: string): Promise<T | undefined> {
    return (await this.getAll([id])).get(id);
  }

  /** Looks up several IDs in the same query. The result can also contain the rows of other callers. */
  getAll(wanted: readonly string[]): Promise<ReadonlyMap<string, T>> {
    if (this.#next === undefined || this.#next.ids.size + wanted.length > this.#idsMax) this.#next = this.#startQuery();
    for (const id of wanted) this.#next.ids.add(id);
    return this.#next.found;
  }

  #startQuery(): PendingQuery<T> {
    const ids = new Set<string>();
    const read = async (): Promise<ReadonlyMap<string, T>> => {
      await new Promise(setImmediate);
      if (this.#next === query) this.#next = undefined;
      const requested = [...ids];
      const startMs = performance.now();
      try {
        return await this.#read(requested);
      } catch (error) {
        const failedFast = performance.now() - startMs <= FAST_FAILURE_MS;
        if (requested.length === 1 || !failedFast) throw error;
        return await this.#read(requested);
      }
    };
    const query = { ids, found: read() };
    return query;
  }
}
