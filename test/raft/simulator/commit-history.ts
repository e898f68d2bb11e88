/** Records the entries that any node has committed or applied, for the invariant checks in `oracle.ts`. */
import type { LogEntry } from '../../../src/raft/replicated-log.ts';
import type { LogIndex, Term } from '../../../src/raft/types.ts';

export class CommitHistory {
  readonly #terms: (Term | undefined)[] = [];
  readonly #inTerms: Term[] = [];
  readonly #applied: LogEntry[] = [];
  /** For each index, the digest of all applied entries up to and including that index. */
  readonly #chain: number[] = [];
  readonly #termsWithCommit = new Set<Term>();
  #last = 0;

  get last(): LogIndex {
    return this.#last;
  }

  term(index: LogIndex): Term | undefined {
    return this.#terms[index];
  }

  /** Returns the term of the leader that committed the entry. That term can be later than the entry's own term. */
  committedIn(index: LogIndex): Term | undefined {
    return this.#inTerms[index];
  }

  /** Returns whether the leader of `term` has committed an entry of that term. */
  hasCommitOf(term: Term): boolean {
    return this.#termsWithCommit.has(term);
  }

  commit(to: LogIndex, inTerm: Term, termOf: (index: LogIndex) => Term | undefined): void {
    for (let index = this.#last + 1; index <= to; index += 1) {
      this.#terms[index] = termOf(index);
      this.#inTerms[index] = inTerm;
    }
    this.#last = Math.max(this.#last, to);
    this.#termsWithCommit.add(inTerm);
  }

  /**
   * Records an applied entry. Returns the entry and digest that were first recorded at that index, or `undefined` if no
   * node has applied the index before.
   */
  apply(entry: LogEntry, chain: number): { readonly entry: LogEntry; readonly chain: number } | undefined {
    const before = this.#applied[entry.index];
    if (before !== undefined) return { entry: before, chain: this.#chain[entry.index] ?? 0 };
    this.#applied[entry.index] = entry;
    this.#chain[entry.index] = chain;
    return undefined;
  }

  chainAt(index: LogIndex): number | undefined {
    return index === 0 ? 0 : this.#chain[index];
  }
}
