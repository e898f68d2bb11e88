/**
 * Lets the workers of one process connect a few at a time. Real workers have a CPU each. If a thousand of them began
 * their TLS handshakes at once on one event loop, every registration would miss its deadline, again and again.
 */
import { type Clock, systemClock, type Worker } from '../../../src/worker/index.ts';

export const CONNECTING_MAX = 32;
const POLL_MS = 20;

/** A worker without a connection. */
interface Outage {
  readonly sinceMs: number;
  /** The callbacks that wait for the worker's turn. */
  readonly held: Set<() => void>;
}

export class ConnectionTurns {
  readonly #workers = new Map<string, Worker>();
  /** By worker ID, oldest first. The first `CONNECTING_MAX` have their turn. */
  readonly #outages = new Map<string, Outage>();
  readonly #hasConnected = new Set<string>();
  #longestMs = 0;

  constructor() {
    setInterval(() => this.#poll(), POLL_MS).unref();
  }

  /** Calls `start` when it is the worker's turn. The timers of the given clock wait for a turn while it is disconnected. */
  add(id: string, start: (clock: Clock) => Promise<Worker>): void {
    const after: Clock['after'] = (ms, work) => {
      const run = (): void => work();
      const cancel = systemClock.after(ms, () => (this.#isConnected(id) ? run() : this.#hold(id, run)));
      return () => {
        cancel();
        this.#outages.get(id)?.held.delete(run);
      };
    };
    this.#hold(id, async () => this.#workers.set(id, await start({ ...systemClock, after })));
  }

  /** Returns the number of connected workers, and the longest reconnection that has ended since the previous call. */
  report(): { connected: number; longestOutageMs: number } {
    const connected = [...this.#workers.keys()].filter((id) => !this.#outages.has(id) && this.#isConnected(id));
    const longestOutageMs = Math.round(this.#longestMs);
    this.#longestMs = 0;
    return { connected: connected.length, longestOutageMs };
  }

  async close(): Promise<void> {
    await Promise.all([...this.#workers.values()].map((worker) => worker.close()));
  }

  #isConnected(id: string): boolean {
    return Boolean(this.#workers.get(id)?.state().coordinator);
  }

  #hold(id: string, work: () => void): void {
    const outage = this.#outages.get(id) ?? { sinceMs: performance.now(), held: new Set() };
    this.#outages.set(id, outage);
    outage.held.add(work);
  }

  #poll(): void {
    let turns = 0;
    for (const [id, { sinceMs, held }] of this.#outages) {
      if (turns === CONNECTING_MAX) return;
      for (const work of held) if (held.delete(work)) work();
      if (this.#isConnected(id)) {
        if (this.#hasConnected.has(id)) this.#longestMs = Math.max(this.#longestMs, performance.now() - sinceMs);
        this.#hasConnected.add(id);
        this.#outages.delete(id);
      } else turns += 1;
    }
  }
}
