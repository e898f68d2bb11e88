/**
 * Orders the tree writes of one process. Writes wait here instead of in PostgreSQL, so that the writes to one busy tree
 * occupy only one connection.
 */
export class WriteQueue {
  readonly #concurrency: number;
  readonly #active = new Set<string>();
  readonly #waiting = new Set<{ readonly treeId: string; readonly start: () => void }>();

  constructor(concurrency: number) {
    this.#concurrency = concurrency;
  }

  /** Runs `write` after all earlier writes to the tree, once fewer than `concurrency` trees are being written. */
  async run<T>(treeId: string, write: () => Promise<T>): Promise<T> {
    await new Promise<void>((start) => {
      this.#waiting.add({ treeId, start });
      this.#startWaiting();
    });
    try {
      return await write();
    } finally {
      this.#active.delete(treeId);
      this.#startWaiting();
    }
  }

  #startWaiting(): void {
    for (const waiter of this.#waiting) {
      if (this.#active.size >= this.#concurrency) return;
      if (this.#active.has(waiter.treeId)) continue;
      this.#waiting.delete(waiter);
      this.#active.add(waiter.treeId);
      waiter.start();
    }
  }
}
