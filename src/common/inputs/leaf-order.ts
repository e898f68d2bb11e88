/** Orders the leaves of a file by an index column, or checks that no such column contradicts the order of the file. */
import { ZkraftError } from '../core/errors.ts';
import { TREE_LEAVES_MAX } from '../core/merkle.ts';
import type { Wording } from './leaf-checks.ts';
import { columnLabel, type Row, type RowTable, withColumn } from './rows.ts';

const PAGE_LEAVES = 1024;
/** Number of leading columns that are examined for an index. */
const WATCHED_COLUMNS_MAX = 64;
/** Names that denote the index of a leaf, unlike `log_index` or `transactionIndex`. */
const INDEX_NAME = /(^|\.)_?((leaf|member|tree|note|commitment|deposit)[_ -]?)?(index|idx|position|pos)$/i;

/** Returns the value of a cell as an index, or NaN if it is not a non-negative integer. pandas can write `7.0`. */
export const indexIn = (cell: unknown): number =>
  typeof cell === 'string' && /^(\d{1,12}(\.0)?|0x0*[0-9a-f]{1,10})$/i.test(cell) ? Number(cell) : Number.NaN;

/** Orders leaves by their index column. A leaf is held in memory only until all earlier leaves have arrived. */
export class LeafSorter {
  readonly #wording: Wording;
  readonly #table: RowTable;
  readonly #indexOf: (row: Row) => unknown;
  readonly #firstIndex: number | undefined;
  /** The index that the file's first leaf must have. */
  readonly #base: number;
  readonly #pages = new Map<number, { readonly words: BigUint64Array; readonly isSet: Uint8Array }>();
  #added = 0;
  #yielded = 0;
  #lowest = Number.POSITIVE_INFINITY;

  constructor(
    table: RowTable,
    indexOf: (row: Row) => unknown,
    firstIndex: number | undefined,
    start: number,
    wording: Wording,
  ) {
    this.#wording = wording;
    this.#table = table;
    this.#indexOf = indexOf;
    this.#firstIndex = firstIndex;
    this.#base = start + (firstIndex ?? 0);
  }

  /** Takes the leaves of some rows, and yields the leaves that are now in order. */
  *add(rows: readonly Row[], leaves: readonly bigint[]): Generator<bigint[], void> {
    for (const [i, row] of rows.entries()) this.#put(row, leaves[i] as bigint);
    for (;;) {
      const number = Math.floor(this.#yielded / PAGE_LEAVES);
      const page = this.#pages.get(number);
      const ready: bigint[] = [];
      for (let at = this.#yielded % PAGE_LEAVES; page?.isSet[at]; at++) {
        ready.push(page.words.subarray(4 * at, 4 * at + 4).reduceRight((high, word) => (high << 64n) | word));
      }
      if (ready.length === 0) return;
      this.#yielded += ready.length;
      if (this.#yielded % PAGE_LEAVES === 0) this.#pages.delete(number);
      yield ready;
    }
  }

  #put(row: Row, leaf: bigint): void {
    const { option } = this.#wording;
    const position = indexIn(this.#indexOf(row)) - this.#base;
    const fail = (problem: string) => this.#invalid(`the index in ${this.#table.locate(row)} ${problem}`);
    if (!(position < TREE_LEAVES_MAX))
      throw fail(`is not an integer from 0 to ${TREE_LEAVES_MAX}; ${this.#table.summary}`);
    if (position < 0) throw fail(`is below ${this.#base}, the sum of ${option('first-index')} and ${option('start')}`);
    const number = Math.floor(position / PAGE_LEAVES);
    const at = position % PAGE_LEAVES;
    let page = this.#pages.get(number);
    if (position < this.#yielded || page?.isSet[at]) throw fail('is a duplicate; keep one row per index');
    if (page === undefined) {
      page = { words: new BigUint64Array(4 * PAGE_LEAVES), isSet: new Uint8Array(PAGE_LEAVES) };
      this.#pages.set(number, page);
    }
    page.words.set([leaf, leaf >> 64n, leaf >> 128n, leaf >> 192n], 4 * at);
    page.isSet[at] = 1;
    this.#added += 1;
    this.#lowest = Math.min(this.#lowest, position);
  }

  /** Throws if the indices have a gap. */
  finish(): void {
    if (this.#yielded === this.#added) return;
    const { option, pass } = this.#wording;
    let remedy = 'export the missing rows too';
    if (this.#lowest === 1 && this.#firstIndex === undefined)
      remedy = `if the indices count from 1, ${pass} ${option('first-index')} 1`;
    else if (this.#lowest > 0) remedy += `, or import the file with ${option('start')} if it continues a stored tree`;
    throw this.#invalid(
      `${option('index-column')} has a gap: no row has the index ${this.#base + this.#yielded}; ${remedy}`,
    );
  }

  #invalid(message: string): ZkraftError {
    return new ZkraftError('file_invalid', message, { field: 'index-column' });
  }
}

/**
 * Detects a column that looks like an index and contradicts the order of the file. A column that is named like an index
 * must count the rows. Any other column is suspected only if it holds the row numbers in another order, as far as their
 * range and sum show.
 */
export class OrderGuard {
  readonly #wording: Wording;
  readonly #table: RowTable;
  readonly #firsts: readonly number[];
  #columns;
  #rows = 0;

  constructor(table: RowTable, selected: readonly string[], start: number, wording: Wording) {
    this.#wording = wording;
    this.#table = table;
    this.#firsts = [0, 1, start, start + 1];
    this.#columns = table.columns.slice(0, table.columns.length > 1 ? WATCHED_COLUMNS_MAX : 0).flatMap((name, i) => {
      const isNamed = INDEX_NAME.test(name);
      const isSelected = selected.some((selector) => table.find(selector) === name || selector === String(i + 1));
      if (isSelected && !isNamed) return [];
      const cell = table.column(name, wording.option('index-column'));
      return [{ name, isNamed, cell, offset: Number.NaN, counts: true, min: TREE_LEAVES_MAX, max: 0, sum: 0 }];
    });
  }

  add(rows: readonly Row[]): void {
    this.#rows += rows.length;
    for (const column of this.#columns) {
      for (const row of rows) {
        const index = indexIn(column.cell(row));
        column.sum += index;
        if (Number.isNaN(index)) continue;
        if (Number.isNaN(column.offset)) column.offset = index - row.number;
        column.counts &&= index === column.offset + row.number && this.#firsts.includes(column.offset);
        column.min = Math.min(column.min, index);
        column.max = Math.max(column.max, index);
      }
    }
    this.#columns = this.#columns.filter(({ isNamed, sum }) => isNamed || !Number.isNaN(sum));
  }

  finish(): void {
    const named = this.#columns.filter(({ isNamed, offset }) => isNamed && !Number.isNaN(offset));
    const rows = this.#rows;
    const permuted = this.#columns.filter(
      ({ min, max, sum }) => this.#firsts.includes(min) && max - min + 1 === rows && 2 * sum === rows * (min + max),
    );
    const suspect = (named.length > 0 ? named : permuted).find(({ counts }) => !counts);
    if (suspect === undefined) return;
    const { option, pass } = this.#wording;
    const label = columnLabel(this.#table, suspect.name);
    const firstIndex = suspect.min === 1 ? ` ${option('first-index')} 1` : '';
    const flags = `${withColumn('index-column', label, option)}${firstIndex}`;
    const message = `column ${label} looks like the index of each leaf, but does not match the order of the rows; ${pass} ${flags} to order the leaves by it, or ${option('file-order')} to keep the order of the file; ${this.#table.summary}`;
    throw new ZkraftError('file_invalid', message, { field: 'index-column' });
  }
}
