/**
 * Virtual time: an event queue ordered by time, then by creation.
 *
 * All promise continuations run before time advances, so the order of execution does not depend on the real clock.
 */
interface Event {
  readonly atMs: number;
  readonly sequence: number;
  readonly work: () => void;
  isCancelled: boolean;
}

const EVENTS_PER_TURN = 1_024;

export class Timeline {
  #nowMs = 0;
  #sequence = 0;
  #isSettled = true;
  /** Future events, as a binary min-heap. */
  readonly #heap: Event[] = [];
  /** Events scheduled without a delay, in FIFO order. */
  #due: Event[] = [];

  /** True if no zero-delay events were queued when the most recent event finished. */
  get isSettled(): boolean {
    return this.#isSettled;
  }

  get nowMs(): number {
    return this.#nowMs;
  }

  get hasEvents(): boolean {
    return this.#heap.length > 0 || this.#due.length > 0;
  }

  /** Schedules `work` and returns a function that cancels it. */
  at(atMs: number, work: () => void): () => void {
    this.#sequence += 1;
    const event: Event = { atMs: Math.max(atMs, this.#nowMs), sequence: this.#sequence, work, isCancelled: false };
    if (event.atMs <= this.#nowMs) this.#due.push(event);
    else this.#push(event);
    return () => {
      event.isCancelled = true;
    };
  }

  after(delayMs: number, work: () => void): () => void {
    return this.at(this.#nowMs + delayMs, work);
  }

  /** Runs the next event and returns true. If no event is due by `untilMs`, advances to that time and returns false. */
  async step(untilMs: number): Promise<boolean> {
    const event = this.#next(untilMs);
    if (event === undefined) {
      this.#nowMs = Math.max(this.#nowMs, untilMs);
      return false;
    }
    this.#nowMs = event.atMs;
    event.work();
    // Wait for promise callbacks only after all zero-delay events have run, so that an event and the work that it
    // defers are treated as a unit.
    this.#isSettled = this.#due.length === 0;
    if (this.#isSettled) await (this.#sequence % EVENTS_PER_TURN === 0 ? eventLoopTurn() : settled());
    return true;
  }

  #next(untilMs: number): Event | undefined {
    for (;;) {
      const due = this.#due.shift();
      const event = due ?? (this.#heap[0] !== undefined && this.#heap[0].atMs <= untilMs ? this.#pop() : undefined);
      if (event === undefined || !event.isCancelled) return event;
    }
  }

  #push(event: Event): void {
    const heap = this.#heap;
    let at = heap.push(event) - 1;
    while (at > 0) {
      const above = (at - 1) >> 1;
      if (isBefore(heap[above] as Event, event)) break;
      heap[at] = heap[above] as Event;
      at = above;
    }
    heap[at] = event;
  }

  #pop(): Event | undefined {
    const heap = this.#heap;
    const first = heap[0];
    const last = heap.pop();
    if (heap.length === 0 || last === undefined) return first;
    let at = 0;
    for (;;) {
      let below = 2 * at + 1;
      if (below >= heap.length) break;
      if (below + 1 < heap.length && isBefore(heap[below + 1] as Event, heap[below] as Event)) below += 1;
      if (isBefore(last, heap[below] as Event)) break;
      heap[at] = heap[below] as Event;
      at = below;
    }
    heap[at] = last;
    return first;
  }
}

const isBefore = (a: Event, b: Event): boolean => a.atMs < b.atMs || (a.atMs === b.atMs && a.sequence < b.sequence);

/**
 * Waits until the microtask queue is empty. Node.js drains that queue before it runs a `nextTick` callback that a
 * microtask scheduled. This way of waiting is much cheaper than a full event loop iteration, which polls the operating
 * system.
 */
const settled = (): Promise<void> =>
  new Promise((resolve) => {
    queueMicrotask(() => process.nextTick(resolve));
  });

/** Waits for a full event loop iteration, so that Node handles signals, IPC messages and unhandled rejections. */
export const eventLoopTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
