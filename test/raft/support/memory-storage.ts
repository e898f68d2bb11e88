/** An in-memory `StorageView` for tests of the Raft core. */

import { prefixWithin } from '../../../src/raft/core/entry-size.ts';
import { invariant } from '../../../src/raft/core/errors.ts';
import type { StorageView } from '../../../src/raft/core/storage-view.ts';
import {
  type ConfState,
  EMPTY_CONF_STATE,
  EMPTY_HARD_STATE,
  type Entry,
  type HardState,
  type LogIndex,
  type Snapshot,
  type Term,
} from '../../../src/raft/types.ts';

const EMPTY_SNAPSHOT: Snapshot = {
  data: new Uint8Array(0),
  metadata: { index: 0, term: 0, confState: EMPTY_CONF_STATE },
};

export class MemoryStorage implements StorageView {
  #hardState: HardState = EMPTY_HARD_STATE;
  #snapshot: Snapshot = EMPTY_SNAPSHOT;
  /** Index and term of the last compacted entry. */
  #base: { readonly index: LogIndex; readonly term: Term } = { index: 0, term: 0 };
  #entries: Entry[] = [];

  initialState(): { hardState: HardState; confState: ConfState } {
    return { hardState: this.#hardState, confState: this.#snapshot.metadata.confState };
  }

  entries(lo: LogIndex, hi: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    if (lo <= this.#base.index) return undefined;
    invariant(
      hi <= this.lastIndex() + 1,
      () => `requested entries up to ${hi - 1}, but the last index is ${this.lastIndex()}`,
    );
    return prefixWithin(this.#entries.slice(lo - this.firstIndex(), hi - this.firstIndex()), bytesMax);
  }

  term(index: LogIndex): Term | undefined {
    if (index === this.#base.index) return this.#base.term;
    return this.#entries[index - this.firstIndex()]?.term;
  }

  firstIndex(): LogIndex {
    return this.#base.index + 1;
  }

  lastIndex(): LogIndex {
    return this.#base.index + this.#entries.length;
  }

  snapshot(): Snapshot {
    return this.#snapshot;
  }

  setHardState(hardState: HardState): void {
    this.#hardState = hardState;
  }

  /**
   * Writes `entries`, replacing the log from the index of the first new entry onward. Skips entries that are already
   * compacted.
   */
  append(entries: readonly Entry[]): void {
    const fresh = entries.filter((entry) => entry.index > this.#base.index);
    const [first] = fresh;
    if (first === undefined) return;
    const kept = first.index - this.firstIndex();
    invariant(
      kept <= this.#entries.length,
      () => `append at ${first.index} leaves a gap after entry ${this.lastIndex()}`,
    );
    this.#entries.length = kept;
    for (const entry of fresh) this.#entries.push(entry);
  }

  /** Replaces the whole log with a leader's snapshot. Returns false if the stored snapshot is at least as new. */
  applySnapshot(snapshot: Snapshot): boolean {
    const { index, term } = snapshot.metadata;
    if (this.#snapshot.metadata.index !== 0 && this.#snapshot.metadata.index >= index) return false;
    this.#snapshot = snapshot;
    this.#base = { index, term };
    this.#entries = [];
    return true;
  }

  /** Records a local snapshot at `index` without compacting the log. */
  createSnapshot(index: LogIndex, confState: ConfState, data: Uint8Array): Snapshot {
    const term = this.term(index);
    invariant(term !== undefined, () => `snapshot index ${index} is outside the log (last index ${this.lastIndex()})`);
    invariant(
      index > this.#snapshot.metadata.index,
      () => `snapshot at ${index} is not newer than the stored snapshot`,
    );
    this.#snapshot = { data, metadata: { index, term, confState } };
    return this.#snapshot;
  }

  /** Discards entries up to and including `index`. Returns false if they are already compacted. */
  compact(index: LogIndex): boolean {
    if (index <= this.#base.index) return false;
    const term = this.term(index);
    invariant(term !== undefined, () => `compaction at ${index} is beyond the last index ${this.lastIndex()}`);
    this.#entries = this.#entries.slice(index - this.#base.index);
    this.#base = { index, term };
    return true;
  }
}
