/**
 * Turns the rows of a file into leaves or entries, for the library, the command line and the console: recognizes the
 * exports of tree libraries, selects or hashes columns, and puts leaves in order. Errors quote no value.
 */

import { ZkraftError } from '../core/errors.ts';
import { parseElement } from '../core/field.ts';
import { TREE_LEAVES_MAX } from '../core/merkle.ts';
import { type HashRows, POSEIDON_INPUTS_MAX } from '../core/poseidon.ts';
import { type OnWarning, withAddressCheck } from './addresses.ts';
import { FLAG_WORDING, type OpenLeaves, type Wording } from './leaf-checks.ts';
import {
  columnLabel,
  isRecord,
  type OnRead,
  type Row,
  type RowFile,
  type RowFormat,
  type RowTable,
  readRows,
} from './rows.ts';
import type { OpenEntries } from './sorted-entries.ts';
import { readLeafTable } from './tree-exports.ts';

const PAGE_LEAVES = 1024;
/** Maximum number of hashed leaves that are kept after a pass over the file, so that the next pass needs no hashing. */
const KEPT_LEAVES_MAX = 2 ** 20;
/** Number of leading columns that are examined for an index. */
const WATCHED_COLUMNS_MAX = 64;
/** Names that denote the index of a leaf, unlike `log_index` or `transactionIndex`. */
const INDEX_NAME = /(^|\.)_?((leaf|member|tree|note|commitment|deposit)[_ -]?)?(index|idx|position|pos)$/i;

/** A column is selected by its name, or by its number starting at 1. */
export interface LeafOptions {
  /** Default: detected from the extension and the first line. `csv` includes tab- and semicolon-separated values. */
  readonly format?: RowFormat | undefined;
  /** The column that holds the leaves. Optional if there is one column. */
  readonly column?: string | number | undefined;
  /** Instead of `column`, 1 to 16 columns. Each leaf is `hashLeaf` of their values, in this order. */
  readonly hashColumns?: readonly (string | number)[] | undefined;
  /**
   * The column with each leaf's index in the tree. The rows may then be in any order, and a gap or a duplicate is an
   * error. Rows that come early wait in memory, which takes at most 33 bytes per leaf.
   */
  readonly indexColumn?: string | number | undefined;
  /** The value of `indexColumn` for the first leaf of a tree: 0 (default) or 1. */
  readonly firstIndex?: number | undefined;
  /** Keep the order of the file even if a column looks like an index that contradicts it. By default that is an error. */
  readonly fileOrder?: boolean | undefined;
  /** Ignore the root and the shape in the export of a tree library. */
  readonly leavesOnly?: boolean | undefined;
  /** Called after each chunk with the bytes read so far and the file size. */
  readonly onRead?: OnRead | undefined;
  /**
   * Called at the end of the first pass if a selected column seems to have a mistyped address. It can throw to stop an
   * import before the first change. Default for a `LeafFile` or an `EntryFile`: `process.emitWarning`.
   */
  readonly onWarning?: OnWarning | undefined;
  /** @internal */
  readonly wording?: Wording;
}

/** Reads the start of a file of leaves. Throws `usage`, `file_invalid` or an error of `RowFile.chunks`. */
export async function openLeaves(
  file: RowFile,
  options: LeafOptions,
  start: number,
  hashRows: HashRows,
): Promise<OpenLeaves> {
  const { column, hashColumns, indexColumn, onRead, wording = FLAG_WORDING } = options;
  const { option } = wording;
  checkOptions(options, wording);
  const { table, exported, warning } = await readLeafTable(file, {
    format: options.format,
    hasColumns: (column ?? hashColumns ?? indexColumn) !== undefined,
  });
  if ((column ?? hashColumns) === undefined && (table.columns.length > 1 || warning)) {
    const message = table.summary;
    const remedy = `select the leaves with ${option('column')}, or hash several columns with ${option('hash-columns')}`;
    throw new ZkraftError('file_invalid', message, { field: 'column', remedy });
  }
  if (String(column).includes(',') && !table.columns.includes(String(column))) {
    const message = `${option('column')} takes one column; to hash several, use ${option('hash-columns')} ${column}; ${table.summary}`;
    throw new ZkraftError('file_invalid', message, { field: 'column' });
  }
  const selectors = (hashColumns ?? [column ?? 1]).map(String);
  const checked = withAddressCheck(table, options.onWarning);
  const cells = selectors.map((selector) =>
    elementReader(checked, selector, hashColumns ? 'hash-columns' : 'column', wording),
  );
  const indexOf = indexColumn === undefined ? undefined : table.column(indexColumn, option('index-column'));

  async function* read(): AsyncGenerator<bigint[], void> {
    const sorter = indexOf && new LeafSorter(table, indexOf, options.firstIndex, start, wording);
    const guard = sorter || options.fileOrder ? undefined : new OrderGuard(table, selectors, start, wording);
    for await (const rows of checked.batches(onRead)) {
      const values: bigint[] = [];
      for (const row of rows) for (const cell of cells) values.push(cell(row));
      const leaves = hashColumns ? await hashRows(values, cells.length) : values;
      guard?.add(rows);
      if (sorter) yield* sorter.add(rows, leaves);
      else if (leaves.length > 0) yield leaves;
    }
    (sorter ?? guard)?.finish();
  }
  let kept: bigint[][] | undefined;
  async function* readOnce(): AsyncGenerator<bigint[], void> {
    if (kept) return yield* kept;
    const all: bigint[][] = [];
    let count = 0;
    for await (const batch of read()) {
      count += batch.length;
      if (count <= KEPT_LEAVES_MAX) all.push(batch);
      yield batch;
    }
    if (count <= KEPT_LEAVES_MAX) kept = all;
  }
  async function locate(position: number): Promise<string | undefined> {
    const base = start + (options.firstIndex ?? 0);
    for await (const rows of table.batches()) {
      const found = rows.find((row) => (indexOf ? indexIn(indexOf(row)) - base : row.number) === position);
      if (found) return table.locate(found);
    }
    return undefined;
  }
  return {
    name: file.name,
    exported: options.leavesOnly ? {} : exported,
    warning: table.first === undefined ? `${file.name} has no leaves` : warning,
    rowLength: hashColumns?.length,
    hashRows,
    batches: hashColumns ? readOnce : read,
    locate,
  };
}

function checkOptions(
  { format, column, hashColumns, indexColumn, firstIndex, fileOrder }: LeafOptions,
  { option }: Wording,
): void {
  const arity = hashColumns?.length ?? 1;
  const rules: readonly (readonly [isBroken: unknown, field: string, problem: string])[] = [
    [hashColumns && column !== undefined, 'column', `cannot be used with ${option('hash-columns')}`],
    [arity < 1 || arity > POSEIDON_INPUTS_MAX, 'hash-columns', `takes 1 to ${POSEIDON_INPUTS_MAX} columns`],
    [firstIndex !== undefined && indexColumn === undefined, 'first-index', `requires ${option('index-column')}`],
    [firstIndex && firstIndex !== 1, 'first-index', 'must be 0 or 1'],
    [fileOrder && indexColumn !== undefined, 'file-order', `cannot be used with ${option('index-column')}`],
    [format === 'lines' && (column ?? indexColumn) !== undefined, 'format', 'lines has no columns'],
  ];
  const [, field, problem] = rules.find(([isBroken]) => isBroken) ?? [];
  if (field !== undefined) throw new ZkraftError('usage', `${option(field)} ${problem}`, { field });
}

export interface EntryOptions extends Pick<LeafOptions, 'format' | 'onRead' | 'onWarning'> {
  /**
   * The column that holds the keys. Optional for a single column, for columns named `key` and `value`, for a JSON map
   * from addresses to numbers, and for two columns without a header, as in the export of a tree. In the last three cases,
   * the values are read too.
   */
  readonly keyColumn?: string | number | undefined;
  /** The column that holds the values. Requires `keyColumn`. Default: every value is 1. */
  readonly valueColumn?: string | number | undefined;
  /** @internal */
  readonly wording?: Wording;
}

/** Reads the start of a file of entries. Throws `file_invalid` or an error of `RowFile.chunks`. */
export async function openEntries(file: RowFile, options: EntryOptions = {}): Promise<OpenEntries> {
  const { format, keyColumn, valueColumn, wording = FLAG_WORDING } = options;
  const { option, pass } = wording;
  const selectColumns = `select the keys with ${option('key-column')}, and the values with ${option('value-column')} unless every value is 1`;
  const hasColumns = (keyColumn ?? valueColumn) !== undefined;
  const table = withAddressCheck(await readRows(file, { format, hasColumns }), options.onWarning);
  const [keys, values] = hasColumns ? [keyColumn, valueColumn] : entryColumnsOf(table);
  const invalid = (remedy: string) => new ZkraftError('file_invalid', table.summary, { field: 'key-column', remedy });
  if (keys === undefined) throw invalid(selectColumns);
  // A stray character makes a key look like a header, and the key would then be missing from the tree.
  if (/0x[0-9a-f]{8}|\d{10}/i.test(table.columns[Number(keys) - 1] ?? '')) {
    throw invalid('the name of the key column, in the first row, looks like a malformed key; correct or remove it');
  }
  const reader = (selector: string | number, part: 'key' | 'value') =>
    elementReader(table, String(selector), `${part}-column`, wording, part);
  const keyOf = reader(keys, 'key');
  function one(row: Row): bigint {
    if (hasColumns || !isRecord(row.value) || Object.keys(row.value).length < 2) return 1n;
    throw invalid(`${table.locate(row)} has more columns, so ${selectColumns}`);
  }
  const valueIn = values === undefined ? one : reader(values, 'value');
  const ignored = values === undefined && table.columns.find((name) => /^value$/i.test(name) && name !== keys);
  const mayCountRows = !hasColumns && values === '2' && /^[01],/.test(String(table.first?.value));
  return {
    warning: [
      table.first === undefined && `${file.name} has no entries`,
      ignored && `every value will be 1; to use the column ${ignored}, ${pass} ${option('value-column')} ${ignored}`,
      mayCountRows && `column 1 is read as the keys; if it numbers the rows, ${pass} ${option('key-column')} 2`,
    ].find((text) => typeof text === 'string'),
    locate: (place) => table.locate({ value: undefined, number: place, line: table.first?.line && place }),
    async *batches() {
      for await (const rows of table.batches(options.onRead)) {
        yield rows.map((row) => ({ key: keyOf(row), value: valueIn(row), place: row.line ?? row.number }));
      }
    },
  };
}

/** Returns the columns of the keys and of the values if a file leaves no doubt about them, and otherwise no column. */
export function entryColumnsOf({ columns, first, shape }: RowTable): [keys?: string, values?: string] {
  const keys = columns.find((column) => column.toLowerCase() === 'key');
  const values = columns.find((column) => column.toLowerCase() === 'value');
  if (keys !== undefined && values !== undefined) return [keys, values];
  if (shape === 'map' && columns.join() === 'address,value') return ['address', 'value'];
  // The members of such an object are not columns: it maps keys to values.
  if (isRecord(first?.value) && /^\d/.test(columns[0] ?? '')) return [];
  if (columns.length < 2) return ['1'];
  // A hexadecimal second column more probably holds keys, after row numbers or other keys.
  return columns.join() === '1,2' && !/,0x/i.test(String(first?.value)) ? ['1', '2'] : [];
}

/** Returns a function that parses a column, and throws `invalid_leaf` or, for a `part` of an entry, `invalid_entry`. */
function elementReader(
  table: RowTable,
  selector: string,
  flag: string,
  { option, pass }: Wording,
  part?: 'key' | 'value',
): (row: Row) => bigint {
  const cell = table.column(selector, option(flag));
  return (row) => {
    const value = cell(row);
    try {
      return parseElement(value, '');
    } catch (error) {
      const field = part ? `entries[${row.number}].${part}` : `leaves[${row.number}]`;
      const hasSeveralColumns = table.columns.length > 1;
      const column = hasSeveralColumns ? `column ${selector} of ` : '';
      const summary = hasSeveralColumns ? `; ${table.summary}` : '';
      const remedy = part === 'value' ? `; to give every key the value 1, ${pass} only ${option('key-column')}` : '';
      const problem = diagnose(value) ?? `${(error as Error).message}${textAdvice(value)}`;
      const message = `${column}${field} (${table.locate(row)})${problem}${summary}${remedy}`;
      throw new ZkraftError(part ? 'invalid_entry' : 'invalid_leaf', message, { field });
    }
  };
}

const textAdvice = (value: unknown): string =>
  typeof value === 'string' && /\p{L}/u.test(value) && !/^\s*0x/i.test(value)
    ? '; text must first be hashed to a number (docs/guides/trees.md#use-text-in-a-leaf)'
    : '';

function diagnose(value: unknown): string | undefined {
  if (value === undefined || value === null || value === '') return ' is empty';
  if (typeof value !== 'string') return undefined;
  if (/^(\[.*\]|\{.*\})$/s.test(value)) {
    return ' is JSON inside a string; if it is the export of a tree, save that text as a file of its own';
  }
  if (/^\d+([.,]\d+)?e[+-]?\d{1,3}$/i.test(value)) {
    return ' is in scientific notation, so a spreadsheet or another program has probably rounded it; export the column again as text';
  }
  if (/^\d+([.,]\d+)+$/.test(value)) {
    return ' has a decimal point or a thousands separator; write it as an integer, such as an amount in the smallest unit of the token';
  }
  return /^[0-9a-f]{40,64}$/i.test(value) && /[a-f]/i.test(value) ? ' looks hexadecimal but lacks 0x' : undefined;
}

/** Returns the value of a cell as an index, or NaN if it is not a non-negative integer. pandas can write `7.0`. */
const indexIn = (cell: unknown): number =>
  typeof cell === 'string' && /^(\d{1,12}(\.0)?|0x0*[0-9a-f]{1,10})$/i.test(cell) ? Number(cell) : Number.NaN;

/** Orders leaves by their index column. A leaf is held in memory only until all earlier leaves have arrived. */
class LeafSorter {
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
class OrderGuard {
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
      const isSelected = selected.includes(name) || selected.includes(String(i + 1));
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
    const quoted = label.includes(' ') ? `"${label}"` : label;
    const firstIndex = suspect.min === 1 ? ` ${option('first-index')} 1` : '';
    const flags = `${option('index-column')} ${quoted}${firstIndex}`;
    const message = `column ${label} looks like the index of each leaf, but does not match the order of the rows; ${pass} ${flags} to order the leaves by it, or ${option('file-order')} to keep the order of the file; ${this.#table.summary}`;
    throw new ZkraftError('file_invalid', message, { field: 'index-column' });
  }
}
