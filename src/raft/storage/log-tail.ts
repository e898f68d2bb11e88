/**
 * The in-memory part of the durable log: the terms of all entries, and the newest entries up to a byte limit.
 *
 * The core looks up a term for almost every message, so terms are never read from disk. The terms are run-length
 * encoded, with one run per term.
 */
import { invariant } from '../../common/index.ts';
import { entryBytes } from '../core/entry-size.ts';
import type { Entry, LogIndex, Term } from '../types.ts';

interface TermRun {
  /** First index of the run. */
  readonly from: LogIndex;
  readonly term: Term;
}

export interface LogBase {
  readonly index: LogIndex;
  readonly term: Term;
  readonly crc: number;
}

export class LogTail {
  readonly #bytesMax: number;
  #base: LogBase = { index: 0, term: 0, crc: 0 };
  /** Runs of consecutive entries with the same term, in log order. The first run starts at `#base.index`. */
  #runs: TermRun[] = [{ from: 0, term: 0 }];
  #entries: Entry[] = [];
  #crcs: number[] = [];
  #bytes = 0;
  #lastIndex: LogIndex = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get base(): LogBase {
    return this.#base;
  }

  get lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  /** Index of the first entry in memory, or `lastIndex + 1` if there is none. */
  get residentFrom(): LogIndex {
    return this.#lastIndex - this.#entries.length + 1;
  }

  term(index: LogIndex): Term | undefined {
    if (index < this.#base.index || index > this.#lastIndex) return undefined;
    // Search backwards, because most lookups are near the end of the log.
    for (let i = this.#runs.length - 1; i >= 0; i -= 1) {
      const run = this.#runs[i];
      if (run !== undefined && run.from <= index) return run.term;
    }
    return undefined;
  }

  /** Returns an entry's CRC, or `undefined` if the CRC is not cached. */
  crc(index: LogIndex): number | undefined {
    if (index === this.#base.index) return this.#base.crc;
    return this.#crcs[index - this.residentFrom];
  }

  resident(index: LogIndex): Entry | undefined {
    return this.#entries[index - this.residentFrom];
  }

  /** Discards all entries and restarts the log after `base`. */
  reset(base: LogBase): void {
    this.#base = base;
    this.#runs = [{ from: base.index, term: base.term }];
    this.#entries = [];
    this.#crcs = [];
    this.#bytes = 0;
    this.#lastIndex = base.index;
  }

  push(entry: Entry, crc: number): void {
    invariant(
      entry.index === this.#lastIndex + 1,
      `entry ${entry.index} must directly follow entry ${this.#lastIndex}`,
    );
    if (this.#runs.at(-1)?.term !== entry.term) this.#runs.push({ from: entry.index, term: entry.term });
    this.#entries.push(entry);
    this.#crcs.push(crc);
    this.#lastIndex = entry.index;
    this.#bytes += entryBytes(entry);
    if (this.#bytes > this.#bytesMax) this.#evict();
  }

  /** Discards the entries after `index`. */
  truncate(index: LogIndex): void {
    if (index >= this.#lastIndex) return;
    invariant(
      index >= this.#base.index,
      `cannot truncate the log at index ${index}: it is compacted up to index ${this.#base.index}`,
    );
    const kept = Math.max(0, index - this.residentFrom + 1);
    for (const entry of this.#entries.slice(kept)) this.#bytes -= entryBytes(entry);
    this.#entries.length = kept;
    this.#crcs.length = kept;
    this.#lastIndex = index;
    while (this.#runs.length > 1 && (this.#runs.at(-1)?.from ?? 0) > index) this.#runs.pop();
  }

  /** Discards the entries up to and including `base.index`. */
  compact(base: LogBase): void {
    if (base.index <= this.#base.index) return;
    this.#drop(base.index - this.residentFrom + 1);
    this.#base = base;
    const kept = this.#runs.filter((run) => run.from > base.index);
    this.#runs = [{ from: base.index, term: base.term }, ...kept];
  }

  /**
   * Evicts old entries until the cache fits in 7/8 of its byte limit. The spare room avoids shifting the arrays on
   * every append.
   */
  #evict(): void {
    const target = (this.#bytesMax / 8) * 7;
    let bytes = this.#bytes;
    let count = 0;
    // Always keep the newest entry, because it is likely to be replicated or applied soon.
    while (bytes > target && count < this.#entries.length - 1) {
      const entry = this.#entries[count];
      if (entry !== undefined) bytes -= entryBytes(entry);
      count += 1;
    }
    this.#drop(count);
  }

  #drop(count: number): void {
    for (const entry of this.#entries.splice(0, Math.max(0, count))) this.#bytes -= entryBytes(entry);
    this.#crcs.splice(0, Math.max(0, count));
  }
}
