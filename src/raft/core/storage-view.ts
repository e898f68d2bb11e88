/**
 * The core's read-only view of the durable log. The core requests writes through `Ready`.
 *
 * All methods are synchronous, so the host should keep terms and recent entries in memory. The view must reflect every
 * write that the host has acknowledged, whether by `advance` or by a storage response.
 */
import type { ConfState, Entry, HardState, LogIndex, Snapshot, Term } from '../types.ts';

export interface StorageView {
  /** Returns the persisted state. The core calls this method once, at startup. */
  initialState(): { readonly hardState: HardState; readonly confState: ConfState };
  /**
   * Returns the entries in [lo, hi), or `undefined` if `lo` is compacted. The result is limited to `bytesMax`, as
   * measured by `entryBytes`, but always includes the first entry. Requires `hi <= lastIndex() + 1`.
   */
  entries(lo: LogIndex, hi: LogIndex, bytesMax: number): readonly Entry[] | undefined;
  /**
   * Checks whether the entries from index `lo` can be read without disk I/O. If this method is omitted, the core
   * assumes that no entry needs disk I/O. While the method returns false, the leader does not send these entries. The
   * host must call `RawNode.reportEntriesLoaded` after loading the entries.
   */
  isLoaded?(lo: LogIndex): boolean;
  /**
   * Returns the term at an index in [firstIndex() - 1, lastIndex()], or `undefined` outside that range. The term of the
   * last compacted entry is retained for log matching.
   */
  term(index: LogIndex): Term | undefined;
  /** Returns the index of the first available entry, or `lastIndex() + 1` if the log is empty. */
  firstIndex(): LogIndex;
  /**
   * Returns the index of the last entry. For an empty log, returns the snapshot index, or 0 if there is no snapshot.
   */
  lastIndex(): LogIndex;
  /** Returns the newest snapshot, or `undefined` if it is temporarily unavailable; the core retries later. */
  snapshot(): Snapshot | undefined;
}
