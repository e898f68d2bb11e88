/**
 * The Raft log: durable entries in storage, followed by "unstable" entries in memory that are not yet durable.
 *
 * The host receives committed entries in size-limited batches, called pages. `applying` is the last index that the host
 * has received, and `applied <= applying <= committed <= lastIndex` always holds. The host receives no further page
 * while `applyingBytesMax` bytes are being applied.
 *
 * With asynchronous writes, a committed entry is applied only after it is durable on this node. Otherwise, the state
 * machine could be ahead of the log after a restart.
 */
import type { Entry, LogIndex, Snapshot, Term } from '../types.ts';
import { prefixWithin, sumOfEntryBytes } from './entry-size.ts';
import { invariant, LostEntriesError } from './errors.ts';
import type { AppendMessage, EntryId } from './message.ts';
import type { CoreLogger } from './options.ts';
import type { StorageView } from './storage-view.ts';

export class RaftLog {
  readonly #storage: StorageView;
  readonly #unstable: UnstableTail;
  readonly #logger: CoreLogger;
  /** Maximum total size of the committed entries that are being applied. */
  readonly #applyingBytesMax: number;
  #applyingBytes = 0;
  /**
   * True while the byte limit prevents passing more committed entries to the host. The flag is recomputed whenever the
   * host receives a page or reports applied entries.
   */
  #applyingPaused = false;
  #committed: LogIndex;
  #applying: LogIndex;
  #applied: LogIndex;

  constructor(storage: StorageView, applyingBytesMax: number, logger: CoreLogger) {
    const before = storage.firstIndex() - 1;
    this.#storage = storage;
    this.#unstable = new UnstableTail(storage.lastIndex() + 1);
    this.#logger = logger;
    this.#applyingBytesMax = applyingBytesMax;
    this.#committed = before;
    this.#applying = before;
    this.#applied = before;
  }

  get committed(): LogIndex {
    return this.#committed;
  }

  get applied(): LogIndex {
    return this.#applied;
  }

  get applyingBytesMax(): number {
    return this.#applyingBytesMax;
  }

  get unstable(): UnstableTail {
    return this.#unstable;
  }

  firstIndex(): LogIndex {
    const snapshot = this.#unstable.snapshot;
    return snapshot === undefined ? this.#storage.firstIndex() : snapshot.metadata.index + 1;
  }

  lastIndex(): LogIndex {
    return this.#unstable.lastIndex ?? this.#storage.lastIndex();
  }

  /** Returns the term of the entry at `index`, or `undefined` if `index` is outside [firstIndex() - 1, lastIndex()]. */
  term(index: LogIndex): Term | undefined {
    if (index > this.lastIndex() || index + 1 < this.firstIndex()) return undefined;
    return this.#unstable.term(index) ?? this.#storage.term(index);
  }

  last(): EntryId {
    const index = this.lastIndex();
    const term = this.term(index);
    invariant(term !== undefined, () => `storage has no term for its last entry, at index ${index}`);
    return { term, index };
  }

  matches(id: EntryId): boolean {
    return this.term(id.index) === id.term;
  }

  /** Checks whether a candidate's log is at least as up to date as this log (Raft paper, section 5.4.1). */
  isUpToDate(candidate: EntryId): boolean {
    const last = this.last();
    return candidate.term === last.term ? candidate.index >= last.index : candidate.term > last.term;
  }

  /**
   * Returns the entries from index `lo` onward, limited to `bytesMax` and `countMax`, or `undefined` if `lo` is
   * compacted. The first entry is returned even if it exceeds `bytesMax`.
   */
  entriesFrom(lo: LogIndex, bytesMax: number, countMax: number): readonly Entry[] | undefined {
    const end = Math.min(this.lastIndex() + 1, lo + countMax);
    return lo > this.lastIndex() ? [] : this.slice(lo, end, bytesMax);
  }

  /** Checks whether entries from `lo` can be read without disk I/O. */
  isLoaded(lo: LogIndex): boolean {
    return lo >= this.#unstable.offset || this.#storage.isLoaded?.(lo) !== false;
  }

  /** Returns the entries in [lo, hi), limited to `bytesMax`, or `undefined` if `lo` is compacted. */
  slice(lo: LogIndex, hi: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    invariant(
      lo <= hi && hi <= this.lastIndex() + 1,
      () => `range [${lo}, ${hi}) is out of bounds (last index ${this.lastIndex()})`,
    );
    if (lo < this.firstIndex()) return undefined;
    if (lo === hi) return [];
    const { offset } = this.#unstable;
    if (lo >= offset) return prefixWithin(this.#unstable.slice(lo, hi), bytesMax);

    const durableEnd = Math.min(hi, offset);
    const durable = this.#storage.entries(lo, durableEnd, bytesMax);
    if (durable === undefined) return undefined;
    invariant(durable.length > 0, () => `storage returned no entries for the durable range [${lo}, ${durableEnd})`);
    const bytes = sumOfEntryBytes(durable);
    if (hi <= offset || durable.length < durableEnd - lo || bytes >= bytesMax) return durable;
    const tail = prefixWithin(this.#unstable.slice(offset, hi), bytesMax - bytes);
    // `prefixWithin` always keeps the first entry, even an entry that is too large. Drop such an entry here, because
    // only the first entry of the whole result may exceed the limit.
    return tail.length === 1 && bytes + sumOfEntryBytes(tail) > bytesMax ? durable : [...durable, ...tail];
  }

  /** Appends entries, replacing any uncommitted entries from the first new index onward. */
  append(entries: readonly Entry[]): void {
    const [first] = entries;
    invariant(
      first === undefined || first.index > this.#committed,
      () => `entry ${first?.index} would replace a committed entry (commit index ${this.#committed})`,
    );
    this.#unstable.replaceFrom(entries);
  }

  /**
   * Implements steps 2 to 5 of AppendEntries (Raft paper, Figure 2). Returns the last index known to match the leader's
   * log, or `undefined` if `previous` does not match.
   *
   * Matching entries are preserved, so a delayed message cannot truncate the log. The commit index advances no further
   * than the last entry of the message.
   */
  tryAppend({ previous, entries, commit }: AppendMessage): LogIndex | undefined {
    if (!this.matches(previous)) return undefined;
    const conflict = entries.findIndex((entry) => !this.matches(entry));
    if (conflict >= 0) this.append(entries.slice(conflict));
    const last = previous.index + entries.length;
    this.commitTo(Math.min(commit, last));
    return last;
  }

  /**
   * Finds the last entry at or before `index` whose term is at most `term`. That entry is the latest point at which a
   * conflicting log could match. The result has term 0 if the search reaches the compacted part of the log.
   */
  findConflictByTerm(index: LogIndex, term: Term): EntryId {
    for (let at = index; at > 0; at--) {
      const own = this.term(at);
      if (own === undefined) return { term: 0, index: at };
      if (own <= term) return { term: own, index: at };
    }
    return { term: 0, index: 0 };
  }

  commitTo(index: LogIndex): void {
    if (index <= this.#committed) return;
    if (index > this.lastIndex()) {
      throw new LostEntriesError(
        `entry ${index} is committed but the log ends at ${this.lastIndex()}: acknowledged entries were lost`,
      );
    }
    this.#committed = index;
  }

  /** Commits up to `id.index` only if that entry has the leader's term, `id.term` (Raft paper, section 5.4.2). */
  tryCommit(id: EntryId): boolean {
    if (id.index <= this.#committed || !this.matches(id)) return false;
    this.commitTo(id.index);
    return true;
  }

  // Applying committed entries.

  get hasPendingSnapshot(): boolean {
    return this.#unstable.snapshot !== undefined;
  }

  /** Returns the highest index that may be applied now. */
  #maxApplicableIndex(allowUnstable: boolean): LogIndex {
    return allowUnstable ? this.#committed : Math.min(this.#committed, this.#unstable.offset - 1);
  }

  hasCommittedPage(allowUnstable: boolean): boolean {
    return (
      !this.#applyingPaused && !this.hasPendingSnapshot && this.#applying < this.#maxApplicableIndex(allowUnstable)
    );
  }

  committedPage(allowUnstable: boolean): readonly Entry[] {
    if (!this.hasCommittedPage(allowUnstable)) return [];
    const hi = this.#maxApplicableIndex(allowUnstable) + 1;
    const page = this.slice(this.#applying + 1, hi, this.#applyingBytesMax - this.#applyingBytes);
    invariant(page !== undefined, () => `entry ${this.#applying + 1} was compacted before it was applied`);
    return page;
  }

  /** Records that the host has received a page of committed entries to apply. */
  applyingPage(page: readonly Entry[], allowUnstable: boolean): void {
    const last = page.at(-1);
    if (last === undefined) return;
    this.#applying = last.index;
    this.#applyingBytes += sumOfEntryBytes(page);
    this.#applyingPaused =
      this.#applyingBytes >= this.#applyingBytesMax || last.index < this.#maxApplicableIndex(allowUnstable);
  }

  appliedTo(index: LogIndex, bytes: number): void {
    invariant(
      this.#applied <= index && index <= this.#committed,
      () => `applied index ${index} is outside the range [applied ${this.#applied}, committed ${this.#committed}]`,
    );
    this.#applied = index;
    this.#applying = Math.max(this.#applying, index);
    this.#applyingBytes = Math.max(this.#applyingBytes - bytes, 0);
    this.#applyingPaused = this.#applyingBytes >= this.#applyingBytesMax;
  }

  // Durability and snapshots.

  stableTo(id: EntryId): void {
    if (!this.#unstable.stableTo(id))
      this.#logger('info', () => `ignored a stale write acknowledgement for entry ${id.index} of term ${id.term}`);
  }

  snapshotStableTo(index: LogIndex): void {
    this.#unstable.snapshotStableTo(index);
  }

  snapshot(): Snapshot | undefined {
    return this.#unstable.snapshot ?? this.#storage.snapshot();
  }

  restore(snapshot: Snapshot): void {
    this.#committed = snapshot.metadata.index;
    this.#unstable.restore(snapshot);
  }
}

/**
 * The part of the log that is not yet known to be durable: an optional snapshot, and the entries from `offset` onward.
 *
 * An entry is first pending, then in progress (included in a `Ready`), and finally stable (durable, and removed from
 * this tail). A new leader may overwrite an entry while the entry is being written. A write acknowledgement therefore
 * counts only if the log still has an entry with the acknowledged term and index. `step.ts` also ignores
 * acknowledgements from earlier terms.
 */
export class UnstableTail {
  #offset: LogIndex;
  #entries: Entry[] = [];
  #snapshot: Snapshot | undefined;
  /** First index that has not been included in a `Ready`. */
  #pending: LogIndex;
  #snapshotInProgress = false;

  constructor(offset: LogIndex) {
    this.#offset = offset;
    this.#pending = offset;
  }

  /** Index of the first unstable entry. Earlier entries are durable or covered by `snapshot`. */
  get offset(): LogIndex {
    return this.#offset;
  }

  get snapshot(): Snapshot | undefined {
    return this.#snapshot;
  }

  get isEmpty(): boolean {
    return this.#entries.length === 0;
  }

  /** Index of the last entry. Without entries, this is the snapshot's index, or `undefined` if there is no snapshot. */
  get lastIndex(): LogIndex | undefined {
    return this.isEmpty ? this.#snapshot?.metadata.index : this.#end - 1;
  }

  get #end(): LogIndex {
    return this.#offset + this.#entries.length;
  }

  term(index: LogIndex): Term | undefined {
    if (this.#snapshot?.metadata.index === index) return this.#snapshot.metadata.term;
    return this.#entries[index - this.#offset]?.term;
  }

  slice(lo: LogIndex, hi: LogIndex): readonly Entry[] {
    invariant(
      this.#offset <= lo && lo <= hi && hi <= this.#end,
      () => `range [${lo}, ${hi}) is out of bounds for the log entries that are not yet durable`,
    );
    return this.#entries.slice(lo - this.#offset, hi - this.#offset);
  }

  get hasPendingEntries(): boolean {
    return this.#pending < this.#end;
  }

  pendingEntries(): readonly Entry[] {
    return this.slice(this.#pending, this.#end);
  }

  pendingSnapshot(): Snapshot | undefined {
    return this.#snapshotInProgress ? undefined : this.#snapshot;
  }

  markInProgress(): void {
    this.#pending = this.#end;
    this.#snapshotInProgress = this.#snapshot !== undefined;
  }

  /** Marks entries up to `id` as durable. Returns false if the tail does not contain that entry. */
  stableTo(id: EntryId): boolean {
    if (id.index < this.#offset || this.#entries[id.index - this.#offset]?.term !== id.term) return false;
    this.#entries = this.#entries.slice(id.index + 1 - this.#offset);
    this.#offset = id.index + 1;
    this.#pending = Math.max(this.#pending, this.#offset);
    return true;
  }

  snapshotStableTo(index: LogIndex): void {
    if (this.#snapshot?.metadata.index !== index) return;
    this.#snapshot = undefined;
    this.#snapshotInProgress = false;
  }

  /** Replaces all entries with a snapshot. */
  restore(snapshot: Snapshot): void {
    this.#snapshot = snapshot;
    this.#snapshotInProgress = false;
    this.#entries = [];
    this.#offset = snapshot.metadata.index + 1;
    this.#pending = this.#offset;
  }

  /** Replaces the tail from the index of the first new entry onward. The next `Ready` includes the new entries. */
  replaceFrom(entries: readonly Entry[]): void {
    const [first] = entries;
    if (first === undefined) return;
    invariant(
      first.index <= this.#end,
      () => `entry ${first.index} leaves a gap in the log after entry ${this.#end - 1}`,
    );
    if (first.index === this.#end) {
      // Appending in place is safe because `slice` returns copies.
      for (const entry of entries) this.#entries.push(entry);
      return;
    }
    this.#entries = [...this.#entries.slice(0, Math.max(first.index - this.#offset, 0)), ...entries];
    this.#offset = Math.min(this.#offset, first.index);
    this.#pending = Math.min(this.#pending, first.index);
  }
}
