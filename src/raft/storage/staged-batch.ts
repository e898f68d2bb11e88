/**
 * A write batch under construction, represented as the state that the log will have once the batch is durable.
 *
 * Each merged write is validated against the result of the previous writes. An invalid write is rejected without
 * affecting the other writes in the batch. This module does no I/O.
 */
import { invariant, ZkraftError } from '../../common/index.ts';
import { entryBytes } from '../core/entry-size.ts';
import type { Entry, HardState, LogIndex, SnapshotMetadata, Term } from '../types.ts';
import type { LogAppend } from './log-storage.ts';

/** If the newer snapshot is damaged, the node starts from the older one. */
const SNAPSHOTS_KEPT = 2;

/** The state that a batch builds on: the durable log or the previous batch. */
export interface LogState {
  readonly hardState: HardState;
  readonly baseIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly snapshots: readonly SnapshotMetadata[];
  term(index: LogIndex): Term | undefined;
}

/** Throws if the caller's write would violate a log invariant. */
function ensure(condition: unknown, message: string): asserts condition {
  if (!condition) throw new ZkraftError('internal', `invalid Raft log write: ${message}`);
}

export class StagedBatch implements LogState {
  #parent: LogState;
  hardState: HardState;
  baseIndex: LogIndex;
  lastIndex: LogIndex;
  snapshots: readonly SnapshotMetadata[];
  /** The snapshot that replaces the whole log in this batch, if any. */
  resetTo: SnapshotMetadata | undefined;
  /**
   * New entries, contiguous and ending at `lastIndex`. They replace all existing entries from the index of the first
   * new entry onward.
   */
  entries: Entry[] = [];
  bytes = 0;

  constructor(parent: LogState) {
    this.#parent = parent;
    this.hardState = parent.hardState;
    this.baseIndex = parent.baseIndex;
    this.lastIndex = parent.lastIndex;
    this.snapshots = parent.snapshots;
  }

  term(index: LogIndex): Term | undefined {
    if (index < this.baseIndex || index > this.lastIndex) return undefined;
    const first = this.lastIndex - this.entries.length + 1;
    if (index >= first) return this.entries[index - first]?.term;
    if (this.resetTo !== undefined) return this.resetTo.term;
    return this.#parent.term(index);
  }

  /** Replaces the parent batch with the equivalent durable state after the parent has been written. */
  rebase(state: LogState): void {
    this.#parent = state;
  }

  /** Merges a write into the batch. Throws, leaving the batch unchanged, if the write is invalid. */
  append(write: LogAppend): void {
    const trial = this.#copy();
    if (write.snapshot !== undefined) trial.#restore(write.snapshot);
    if (write.entries !== undefined && write.entries.length > 0) trial.#extend(write.entries);
    if (write.hardState !== undefined) trial.#setHardState(write.hardState);
    trial.#check();
    this.#assign(trial);
  }

  recordSnapshot(metadata: SnapshotMetadata): void {
    const newest = this.snapshots.at(-1)?.index ?? 0;
    ensure(metadata.index > newest, `a snapshot at index ${metadata.index} is not newer than the one at ${newest}`);
    ensure(
      metadata.index <= this.hardState.commit,
      `a snapshot at index ${metadata.index} includes entries that are not committed (commit index ${this.hardState.commit})`,
    );
    const term = this.term(metadata.index);
    ensure(
      term === metadata.term,
      `a snapshot at index ${metadata.index} has term ${metadata.term}, but the log entry has term ${term}`,
    );
    this.snapshots = [...this.snapshots, metadata].slice(-SNAPSHOTS_KEPT);
  }

  compact(to: LogIndex): void {
    if (to <= this.baseIndex) return;
    const oldest = this.snapshots[0]?.index ?? 0;
    ensure(
      to <= oldest,
      `compacting the log to index ${to} would leave a gap after the oldest recorded snapshot, at index ${oldest}`,
    );
    // Keep the compacted entries in `entries`. They are needed to compute the checksums of later
    // entries, because each checksum covers the previous entry's checksum.
    this.baseIndex = to;
  }

  #restore(metadata: SnapshotMetadata): void {
    ensure(
      metadata.index >= this.hardState.commit && metadata.index > 0,
      `a snapshot at index ${metadata.index} is older than the commit index ${this.hardState.commit}`,
    );
    ensure(
      Number.isSafeInteger(metadata.index) && Number.isSafeInteger(metadata.term),
      'the index and term of a snapshot must be safe integers',
    );
    if (this.term(metadata.index) === metadata.term) {
      // The log already has the snapshot's last entry, so by the Log Matching property all earlier entries match the
      // snapshot too. Keep the log, because the entries after the snapshot may still be needed.
      const others = this.snapshots.filter((snapshot) => snapshot.index < metadata.index);
      this.snapshots = [...others, metadata].slice(-SNAPSHOTS_KEPT);
    } else {
      this.resetTo = metadata;
      this.baseIndex = metadata.index;
      this.lastIndex = metadata.index;
      this.entries = [];
      this.snapshots = [metadata];
    }
    this.hardState = { ...this.hardState, commit: metadata.index };
  }

  #extend(entries: readonly Entry[]): void {
    const first = entries[0]?.index ?? 0;
    ensure(
      first > this.hardState.commit,
      `entry ${first} would replace a committed entry (commit index ${this.hardState.commit})`,
    );
    ensure(first <= this.lastIndex + 1, `entry ${first} would leave a gap after the last index ${this.lastIndex}`);
    let term = this.term(first - 1);
    invariant(term !== undefined, `the term of entry ${first - 1} must be known`);
    entries.forEach((entry, i) => {
      ensure(entry.index === first + i, `entries are not contiguous: expected index ${first + i}, got ${entry.index}`);
      ensure(
        Number.isSafeInteger(entry.term) && entry.term >= (term as Term),
        `entry ${entry.index} has term ${entry.term}, lower than the previous term ${term}`,
      );
      term = entry.term;
      this.bytes += entryBytes(entry);
    });
    const firstStaged = this.lastIndex - this.entries.length + 1;
    this.entries = this.entries.slice(0, Math.max(0, first - firstStaged));
    for (const entry of entries) this.entries.push(entry);
    this.lastIndex = first + entries.length - 1;
  }

  #setHardState({ term, vote, commit }: HardState): void {
    const now = this.hardState;
    ensure(
      [term, vote, commit].every((n) => Number.isSafeInteger(n) && n >= 0),
      'term, vote and commit must be non-negative safe integers',
    );
    ensure(term >= now.term, `the term would decrease from ${now.term} to ${term}`);
    ensure(
      term > now.term || now.vote === 0 || vote === now.vote,
      `the vote in term ${term} would change from node ${now.vote} to node ${vote}`,
    );
    ensure(commit >= now.commit, `the commit index would decrease from ${now.commit} to ${commit}`);
    this.hardState = { term, vote, commit };
  }

  #check(): void {
    const { term, commit } = this.hardState;
    ensure(commit <= this.lastIndex, `commit index ${commit} is beyond the last entry, ${this.lastIndex}`);
    const last = this.term(this.lastIndex) ?? 0;
    ensure(term >= last, `the last entry has term ${last}, but the hard state has term ${term}`);
  }

  #copy(): StagedBatch {
    const copy = new StagedBatch(this.#parent);
    copy.#assign(this);
    return copy;
  }

  #assign(other: StagedBatch): void {
    this.hardState = other.hardState;
    this.baseIndex = other.baseIndex;
    this.lastIndex = other.lastIndex;
    this.snapshots = other.snapshots;
    this.resetTo = other.resetTo;
    // Sharing the array is safe because `#extend` modifies only a copy.
    this.entries = other.entries;
    this.bytes = other.bytes;
  }
}
