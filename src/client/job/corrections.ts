/**
 * Records which rows of a job have failed, so that the user can correct them and keep the proofs of the other rows.
 *
 * `job.json` lists those rows, and has one digest of all other rows together. A reader of the directory can test
 * guesses against a digest, so none is stored if the other rows are few. See "A failed row can be corrected" in
 * docs/design/gateway.md.
 */

/** A digest covers at least this many rows, or half of a smaller job. It never covers only one row. */
const COVERED_ROWS_MIN = 16;

const FAILED = 1;
/** The gateway has rejected the row in the unfinished pass, so the row is in none of that pass's batches. */
const REJECTED = 2;

/** The fields that `FailedRows` keeps in `job.json`. A list of rows has the form `3,7-9`. */
export interface FailedRowsRecord {
  readonly failed_rows?: string;
  readonly rejected_rows?: string;
  /** Name of the pass to which `rejected_rows` belongs. */
  readonly rejected_in?: string;
  /** Digest of the rows that are in neither list. */
  readonly other_rows?: string;
}

/** Returns a digest of all rows, except those at whose number `omitted` is not 0. */
export type DigestWithout = (omitted: Uint8Array) => string;

/** The rows that have failed and have no proof. */
export class FailedRows {
  /** Whether a row has been added or deleted since the last call of `toRecord`. */
  hasChanged = false;
  readonly #states: Uint8Array;
  #pass: string | undefined;

  constructor(count: number, record: FailedRowsRecord = {}) {
    this.#states = new Uint8Array(count);
    this.#pass = record.rejected_in;
    this.#fill(record.failed_rows, FAILED);
    this.#fill(record.rejected_rows, REJECTED);
  }

  has(row: number): boolean {
    return this.#states[row] !== 0;
  }

  isRejected(row: number, pass: string): boolean {
    return this.#pass === pass && this.#states[row] === REJECTED;
  }

  add(row: number): void {
    if (!this.has(row)) this.#set(row, FAILED);
  }

  addRejected(row: number, pass: string): void {
    if (this.#pass !== pass) this.endPass(this.#pass);
    this.#pass = pass;
    this.#set(row, REJECTED);
  }

  delete(row: number): void {
    this.#set(row, 0);
  }

  /** Marks the rows rejected in `pass` as failed. Otherwise a later pass with the same name would treat them as rejected. */
  endPass(pass: string | undefined): void {
    if (this.#pass !== pass) return;
    this.#pass = undefined;
    for (let row = 0; row < this.#states.length; row++) if (this.has(row)) this.#set(row, FAILED);
  }

  /** Whether some rows have failed, and enough others remain for a digest. */
  get areCorrectable(): boolean {
    const count = this.#states.length;
    const covered = this.#states.reduce((sum, state) => (state === 0 ? sum + 1 : sum), 0);
    return covered < count && covered > 1 && covered >= Math.min(COVERED_ROWS_MIN, count / 2);
  }

  digestOfOthers(digestWithout: DigestWithout): string {
    return digestWithout(this.#states);
  }

  toRecord(digestWithout: DigestWithout | undefined): FailedRowsRecord {
    this.hasChanged = false;
    if (digestWithout === undefined || !this.areCorrectable) return {};
    return {
      failed_rows: this.#list(FAILED),
      ...(this.#pass !== undefined && { rejected_rows: this.#list(REJECTED), rejected_in: this.#pass }),
      other_rows: this.digestOfOthers(digestWithout),
    };
  }

  #set(row: number, state: number): void {
    this.hasChanged ||= this.#states[row] !== state;
    this.#states[row] = state;
  }

  #fill(list: string | undefined, state: number): void {
    for (const [, first, last = first] of String(list).matchAll(/(\d+)(?:-(\d+))?/g)) {
      this.#states.fill(state, Number(first), Number(last) + 1);
    }
  }

  #list(state: number): string {
    const states = this.#states;
    const ranges: string[] = [];
    for (let first = states.indexOf(state); first >= 0; ) {
      let last = first;
      while (states[last + 1] === state) last += 1;
      ranges.push(last === first ? `${first}` : `${first}-${last}`);
      first = states.indexOf(state, last + 1);
    }
    return ranges.join();
  }
}
