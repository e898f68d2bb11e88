/**
 * Tracks tasks that are evicted from the replicated state while a database query is running.
 *
 * The query can return a stale row for such a task, and acting on that row could lease a finished task again. A reader
 * therefore calls `open` before the query. The returned window collects the IDs of tasks evicted from then on, and the
 * reader ignores the rows of those tasks.
 */
export class EvictedTasks {
  readonly #windows = new Set<Set<string>>();

  record(taskIds: readonly string[]): void {
    for (const window of this.#windows) for (const id of taskIds) window.add(id);
  }

  open(): { has(taskId: string): boolean; close(): void } {
    const window = new Set<string>();
    this.#windows.add(window);
    return {
      has: (taskId) => window.has(taskId),
      close: () => {
        this.#windows.delete(window);
      },
    };
  }
}
