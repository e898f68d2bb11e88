/**
 * A copy of the entry terms in one node's durable log, for the invariant checks in `oracle.ts`. The copy is updated as
 * writes complete.
 */
import type { LogAppend, LogStorage } from '../../../src/raft/storage/index.ts';
import type { Entry, LogIndex, Term } from '../../../src/raft/types.ts';

export interface Replaced {
  readonly index: LogIndex;
  readonly term: Term;
}

export class DurableTerms {
  #base = 0;
  #baseTerm = 0;
  #terms: Term[] = [];

  /** Copies the terms from a log that has just been opened. */
  static of(log: Pick<LogStorage, 'firstIndex' | 'lastIndex' | 'term'>): DurableTerms {
    const copy = new DurableTerms();
    copy.#base = log.firstIndex() - 1;
    copy.#baseTerm = log.term(copy.#base) ?? 0;
    for (let index = copy.#base + 1; index <= log.lastIndex(); index += 1) copy.#terms.push(log.term(index) ?? 0);
    return copy;
  }

  /** Last compacted index. A snapshot covers the entries up to and including this index. */
  get base(): LogIndex {
    return this.#base;
  }

  get last(): LogIndex {
    return this.#base + this.#terms.length;
  }

  term(index: LogIndex): Term | undefined {
    return index === this.#base ? this.#baseTerm : this.#terms[index - this.#base - 1];
  }

  /** Returns whether the entry is in the log or covered by the snapshot. */
  has(index: LogIndex, term: Term): boolean {
    return index < this.#base || this.term(index) === term;
  }

  /**
   * Records a write. In the result, `replaced` lists the entries that the write truncated, or overwrote with entries of
   * another term. `isReset` is true if a snapshot replaced the whole log.
   */
  write({ snapshot, entries = [] }: LogAppend): { readonly replaced: readonly Replaced[]; readonly isReset: boolean } {
    const isReset = snapshot !== undefined && this.term(snapshot.index) !== snapshot.term;
    if (snapshot !== undefined && isReset) {
      this.#base = snapshot.index;
      this.#baseTerm = snapshot.term;
      this.#terms = [];
    }
    return { replaced: this.#extend(entries), isReset };
  }

  compact(to: LogIndex): void {
    if (to <= this.#base) return;
    this.#baseTerm = this.term(to) ?? 0;
    this.#terms.splice(0, to - this.#base);
    this.#base = to;
  }

  #extend(entries: readonly Entry[]): Replaced[] {
    const [first] = entries;
    if (first === undefined) return [];
    const truncated = this.#terms.splice(Math.max(0, first.index - this.#base - 1));
    for (const { term, index } of entries) if (index > this.#base) this.#terms.push(term);
    return truncated.flatMap((term, i) => {
      const index = first.index + i;
      return entries[i]?.term === term ? [] : [{ index, term }];
    });
  }
}
