/**
 * Turns the rows of a file into leaves or entries, for the library, the command line and the console, by selecting or
 * hashing columns. Errors quote no value.
 */

import { parseTreeValue } from '../core/checksum.ts';
import { ZkraftError } from '../core/errors.ts';
import { type HashRows, POSEIDON_INPUTS_MAX } from '../core/poseidon.ts';
import { type AddressOptions, withAddressCheck } from './addresses.ts';
import { explainCell, TEXT_REMEDY } from './cell-values.ts';
import type { OpenLeaves } from './leaf-checks.ts';
import { indexIn, inFileOrder, inIndexOrder } from './leaf-order.ts';
import type { RowFormat } from './row-format.ts';
import { isRecord, type OnRead, type RowFile } from './row-source.ts';
import { columnLabel, convertRows, type Row, type RowTable, withColumn } from './rows.ts';
import type { OpenEntries } from './sorted-entries.ts';
import { readTreeTable } from './tree-exports.ts';
import { FLAG_WORDING, type Wording } from './wording.ts';

/** Maximum number of hashed leaves that are kept after a pass over the file, so that the next pass needs no hashing. */
const KEPT_LEAVES_MAX = 2 ** 20;

/** A column is selected by its name, in any case, or by its number starting at 1. */
export interface LeafOptions extends AddressOptions {
  /** Default: detected from the extension and the first lines. `csv` includes tab- and semicolon-separated values. */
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
  /** Ignore the depth, the zero value and the root that the file states. */
  readonly leavesOnly?: boolean | undefined;
  /** Called after each chunk with the bytes read so far and the file size. */
  readonly onRead?: OnRead | undefined;
  /** @internal */
  readonly headerLine?: number | undefined;
}

/** Reads the start of a file of leaves. Throws `usage`, `file_invalid` or an error of `RowFile.chunks`. */
export async function openLeaves(
  file: RowFile,
  options: LeafOptions,
  start: number,
  hashRows: HashRows,
  zeroValue?: bigint,
): Promise<OpenLeaves> {
  const { column, hashColumns, indexColumn, onRead, wording = FLAG_WORDING } = options;
  const { option } = wording;
  const chosen = hashColumns ?? (column === undefined ? undefined : [column]);
  const { table, exported, warning } = await readTreeTable(file, 'leaves', {
    format: options.format,
    headerLine: options.headerLine,
    selectors: indexColumn === undefined ? chosen : [...(chosen ?? []), indexColumn],
  });
  checkOptions(options, table);
  // A single row of several values, without a header, may be a whole list.
  const isOneLine = table.format === 'csv' && !table.skipped && table.hasOneRow && table.columns.length > 1;
  const oneLine = isOneLine && !hashColumns ? `${table.summary}, but has only one row` : undefined;
  if (chosen === undefined && (table.columns.length > 1 || warning)) {
    const select = `select the leaves with ${option('column')}, or hash several columns with ${option('hash-columns')}`;
    const remedy = oneLine ? `${ONE_PER_LINE}; if it describes one member, ${select}` : select;
    throw new ZkraftError('file_invalid', oneLine ?? table.summary, { field: 'column', remedy });
  }
  const selectors = (chosen ?? [1]).map(String);
  const checked = withAddressCheck(table, options, zeroValue, exported.zeroValue, exported.groupZeroValue);
  const cells = selectors.map((selector) =>
    elementReader(checked, selector, hashColumns ? 'hash-columns' : 'column', wording),
  );
  const indexOf = indexColumn === undefined ? undefined : table.column(indexColumn, option('index-column'));

  async function* inRows(): AsyncGenerator<{ rows: Row[]; leaves: bigint[] }, void> {
    const values: bigint[] = [];
    function addValues(row: Row): void {
      for (const cell of cells) values.push(cell(row));
    }
    for await (const { rows } of convertRows(checked, addValues, { onRead })) {
      yield { rows, leaves: hashColumns ? await hashRows(values.splice(0), cells.length) : values.splice(0) };
    }
  }
  const read = (): AsyncGenerator<bigint[], void> =>
    indexOf
      ? inIndexOrder(inRows(), table, { indexOf, firstIndex: options.firstIndex, start }, wording)
      : inFileOrder(inRows(), table, { selectors, start, isChecked: !options.fileOrder }, wording);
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
    warning: table.first ? (warning ?? (oneLine && `${oneLine}; ${ONE_PER_LINE}`)) : `${file.name} has no leaves`,
    skipped: table.skipped,
    rowLength: hashColumns?.length,
    hashRows,
    batches: hashColumns ? readOnce : read,
    locate,
  };
}

const ONE_PER_LINE = 'if it is a list, put each value on its own line';

/** Throws `usage` for options that contradict each other. */
export function checkOptions(options: LeafOptions, table: RowTable): void {
  const { format, column, hashColumns, indexColumn, firstIndex, fileOrder } = options;
  const { option } = options.wording ?? FLAG_WORDING;
  const isList = String(column).includes(',') && table.find(String(column)) === undefined;
  const arity = hashColumns?.length ?? 1;
  const rules: readonly (readonly [isBroken: unknown, field: string, problem: string])[] = [
    [hashColumns && column !== undefined, 'column', `cannot be used with ${option('hash-columns')}`],
    [isList, 'column', `takes one column; to hash several, use ${withColumn('hash-columns', String(column), option)}`],
    [arity < 1 || arity > POSEIDON_INPUTS_MAX, 'hash-columns', `takes 1 to ${POSEIDON_INPUTS_MAX} columns`],
    [firstIndex !== undefined && indexColumn === undefined, 'first-index', `requires ${option('index-column')}`],
    [firstIndex && firstIndex !== 1, 'first-index', 'must be 0 or 1'],
    [fileOrder && indexColumn !== undefined, 'file-order', `cannot be used with ${option('index-column')}`],
    [format === 'lines' && (column ?? indexColumn) !== undefined, 'format', 'lines has no columns'],
  ];
  const [, field, problem] = rules.find(([isBroken]) => isBroken) ?? [];
  if (field !== undefined) throw new ZkraftError('usage', `${option(field)} ${problem}`, { field });
}

export interface EntryOptions extends AddressOptions, Pick<LeafOptions, 'format' | 'onRead' | 'leavesOnly'> {
  /** @internal */
  readonly headerLine?: number | undefined;
  /**
   * The column that holds the keys. Optional for a single column other than `value`, for columns named `key` and `value`, for a JSON map
   * from addresses to numbers, and for two columns without a header, as in the export of a tree. In the last three cases,
   * the values are read too.
   */
  readonly keyColumn?: string | number | undefined;
  /** The column that holds the values. Requires `keyColumn`. Default: every value is 1. */
  readonly valueColumn?: string | number | undefined;
}

/** Reads the start of a file of entries. Throws `file_invalid` or an error of `RowFile.chunks`. */
export async function openEntries(file: RowFile, options: EntryOptions = {}): Promise<OpenEntries> {
  const { format, headerLine, keyColumn, valueColumn, wording = FLAG_WORDING } = options;
  const { option, pass } = wording;
  const selectColumns = `select the keys with ${option('key-column')}, and the values with ${option('value-column')} unless every value is 1`;
  const hasColumns = (keyColumn ?? valueColumn) !== undefined;
  const selectors = hasColumns ? [keyColumn, valueColumn].filter((column) => column !== undefined) : undefined;
  const header = { format, headerLine, selectors, usualNames: ['key', 'value'] };
  const { table: found, exported } = await readTreeTable(file, 'entries', header);
  const table = withAddressCheck(found, options);
  const [keys, values] = hasColumns ? [keyColumn, valueColumn] : entryColumnsOf(table);
  const invalid = (remedy: string) => new ZkraftError('file_invalid', table.summary, { field: 'key-column', remedy });
  if (keys === undefined) throw invalid(selectColumns);
  const keyOf = elementReader(table, String(keys), 'key-column', wording, 'key');
  function one(row: Row): bigint {
    if (hasColumns || !isRecord(row.value) || Object.keys(row.value).length < 2) return 1n;
    throw invalid(`${table.locate(row)} has more columns, so ${selectColumns}`);
  }
  const valueIn = values === undefined ? one : elementReader(table, String(values), 'value-column', wording, 'value');
  const ignored =
    values === undefined && table.columns.find((name) => /^value$/i.test(name) && name !== table.find(String(keys)));
  const mayCountRows = !hasColumns && values === '2' && /^[01],/.test(String(table.first?.value));
  const elementLines: (number | undefined)[] = [];
  return {
    name: file.name,
    exported: options.leavesOnly ? {} : exported,
    warning: [
      table.first === undefined && `${file.name} has no entries`,
      ignored &&
        `every value will be 1; to use the column ${ignored}, ${pass} ${withColumn('value-column', ignored, option)}`,
      mayCountRows && `column 1 is read as the keys; if it numbers the rows, ${pass} ${option('key-column')} 2`,
    ].find((text) => typeof text === 'string'),
    skipped: table.skipped,
    locate: (number) => table.locate({ number, line: table.first?.line && number, elementLine: elementLines[number] }),
    async *batches() {
      function entryOf(row: Row) {
        if (row.line === undefined) elementLines[row.number] = row.elementLine;
        return { key: keyOf(row), value: valueIn(row), place: row.line ?? row.number };
      }
      for await (const { values } of convertRows(table, entryOf, options)) yield values;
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
  if (columns.length < 2) return values === undefined ? ['1'] : [];
  // A hexadecimal second column more probably holds keys, after row numbers or other keys.
  return columns.join() === '1,2' && !/,0x/i.test(String(first?.value)) ? ['1', '2'] : [];
}

/** Returns a function that parses a column, and throws `invalid_leaf` or, for a `part` of an entry, `invalid_entry`. */
function elementReader(
  table: RowTable,
  selector: string,
  flag: string,
  { option, pass, cite }: Wording,
  part?: 'key' | 'value',
): (row: Row) => bigint {
  const cell = table.column(selector, option(flag));
  const subject = table.columns.length > 1 ? `column ${columnLabel(table, selector)}` : 'the value';
  return (row) => {
    const value = cell(row);
    try {
      return parseTreeValue(value, subject);
    } catch (thrown) {
      const { problem, remedy } = explainCell(thrown, value, subject);
      const isFirstLine = row.number === 0 && ['csv', 'lines'].includes(table.format) && !table.skipped?.isCertain;
      const asHeader = `if this line is the header, select its columns by name with ${option(flag)}; otherwise `;
      const orHeader = isFirstLine && remedy === TEXT_REMEDY ? asHeader : '';
      const orOne = part === 'value' ? `; to give every key the value 1, ${pass} only ${option('key-column')}` : '';
      throw new ZkraftError(part ? 'invalid_entry' : 'invalid_leaf', problem, {
        field: part ? `entries[${row.number}].${part}` : `leaves[${row.number}]`,
        remedy: `${orHeader}${remedy}${remedy === TEXT_REMEDY ? cite('trees.md#use-text-in-a-leaf') : ''}${orOne}`,
      });
    }
  };
}
