/** Divides a periodic search over all owners, trees or webhooks into steps of bounded cost. */

/** The result of a step. `last` is the last key that it examined, or null if no keys follow. */
export interface SweepStep {
  readonly last: string | null;
  readonly hasMore: boolean;
}

/**
 * Remembers how far the search has come. While there is no work, each call examines one range of keys. Once a step leaves
 * work behind, the calls are to follow each other at once, until a whole round has left none.
 */
export class Sweep {
  readonly #start: string;
  #after: string;
  #hadMore = { thisRound: false, lastRound: false };

  /** `start` precedes every key. */
  constructor(start = '00000000-0000-0000-0000-000000000000') {
    this.#start = start;
    this.#after = start;
  }

  /** Runs `step` on the next keys, and returns whether more work may remain. */
  async advance(step: (after: string) => Promise<SweepStep>): Promise<boolean> {
    const { last, hasMore } = await step(this.#after);
    this.#after = last ?? this.#start;
    this.#hadMore.thisRound ||= hasMore;
    if (last === null) this.#hadMore = { thisRound: false, lastRound: this.#hadMore.thisRound };
    return this.#hadMore.thisRound || this.#hadMore.lastRound;
  }
}
