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

interface ReadGroup<T> {
  readonly ids: Set<string>;
  readonly found: Promise<ReadonlyMap<string, T>>;
}

export class GroupedReads<T> {
  readonly #read: (ids: readonly string[]) => Promise<ReadonlyMap<string, T>>;
  readonly #idsMax: number;
  /** The group that is still collecting IDs. */
  #next: ReadGroup<T> | undefined;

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
    if (this.#next === undefined || this.#next.ids.size + wanted.length > this.#idsMax) this.#next = this.#startGroup();
    for (const id of wanted) this.#next.ids.add(id);
    return this.#next.found;
  }

  #startGroup(): ReadGroup<T> {
    const ids = new Set<string>();
    const read = async (): Promise<ReadonlyMap<string, T>> => {
      await new Promise(setImmediate);
      if (this.#next === group) this.#next = undefined;
      const requested = [...ids];
      const startMs = performance.now();
      try {
        return await this.#read(requested);
      } catch (error) {
        if (requested.length === 1 || performance.now() - startMs > FAST_FAILURE_MS) throw error;
        return await this.#read(requested);
      }
    };
    const group = { ids, found: read() };
    return group;
  }
}
