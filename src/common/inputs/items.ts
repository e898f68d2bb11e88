/** Turns rows into the items of a Merkle batch, for jobs and the console. Errors quote no value. */

import { parseTreeValue } from '../core/checksum.ts';
import { ZkraftError } from '../core/errors.ts';
import { POSEIDON_INPUTS_MAX } from '../core/poseidon.ts';
import { type AddressOptions, withAddressCheck } from './addresses.ts';
import { isNumeral } from './cell-kinds.ts';
import { explainCell } from './cell-values.ts';
import { foldName, isNumber } from './header.ts';
import { checkOptions } from './leaf-text.ts';
import { invalid as invalidFile } from './row-source.ts';
import { convertRows, type Row, type RowFile, type RowOptions, type RowTable, readRows } from './rows.ts';
import { FLAG_WORDING } from './wording.ts';

type LeafItem = ({ leaf_index: number } | { leaf: bigint } | { row: bigint[] }) & { external_hash: bigint };
type Item = LeafItem | { key: bigint; external_hash: bigint };

/** How the rows of a list of members become items. A column is selected by its name, or by its number from 1. */
export interface MemberColumns {
  /** The column with each member's leaf, as in the import of the tree. */
  readonly column?: string | number | undefined;
  /** Instead of `column`, the 1 to 16 columns whose hash is each member's leaf, as in the import of the tree. */
  readonly hashColumns?: readonly (string | number)[] | undefined;
}

export interface ItemOptions extends MemberColumns, AddressOptions {
  /** Whether the columns describe a file of leaves, and apply to the items only if those do not select their own members. */
  readonly isForLeaves?: boolean;
  /** The external hash of every item, if the file has no such column. Default: 0 if the options select the members. */
  readonly externalHash?: bigint | undefined;
}

/** Returns the options with which `readRows` finds the header of a file of items. */
export function itemHeaderOf({ column, hashColumns, isForLeaves }: ItemOptions = {}): RowOptions {
  const selectors = hashColumns ?? (column === undefined ? [] : [column]);
  const usualNames = ['leaf', 'leaf_index', 'key', 'row', 'external_hash'];
  if (!isForLeaves) return { selectors, usualNames };
  // Numbers can select from a file without a header, in which any cell may be one of these words.
  if (selectors.length > 0 && selectors.every(isNumber)) return { selectors: [] };
  return { selectors: [], usualNames: [...usualNames, ...selectors.map(String)] };
}

const invalid = (field: string, problem: string) => new ZkraftError('invalid_input', `${field} ${problem}`, { field });

/** Parses an index or a version. Python and pandas can write `7.0`. */
export function parseIntegerCell(value: unknown, name: string): number {
  if (typeof value === 'string' && /^\d{1,15}(\.0)?$/.test(value)) return Number(value);
  const message = `${name} must be a non-negative decimal integer of at most 15 digits`;
  throw new ZkraftError('invalid_input', message, { field: name, remedy: 'correct it' });
}

/** Returns the values of a cell that holds a row: a JSON array or, as CSV has no arrays, text such as `[1, 2]` or `1;2`. */
function valuesIn(cell: unknown): unknown {
  if (typeof cell !== 'string' || !/^\[.*\]$|[,;]/.test(cell)) return cell;
  const texts = cell.replace(/^\[(.*)\]$/, '$1').split(cell.includes(';') ? ';' : ',');
  const values = texts.map((text) => text.trim().replace(/^"(.*)"$/, '$1'));
  return values.every(isNumeral) ? values : cell;
}

export function parseRowCell(cell: unknown, name: string): bigint[] {
  const value = valuesIn(cell);
  const isRow = Array.isArray(value) && value.length >= 1 && value.length <= POSEIDON_INPUTS_MAX;
  if (!isRow) throw invalid(name, `must be an array of 1 to ${POSEIDON_INPUTS_MAX} field elements`);
  return value.map((item, i) => parseTreeValue(item, `${name}[${i}]`));
}

/** Returns a function that reads and checks a column. `place` is the field that the column's values go into. */
export function columnOf<T>(
  table: RowTable,
  column: string,
  place: string,
  check: (value: unknown, name: string) => T,
) {
  const read = column === '#' ? (row: Row) => String(row.number) : table.column(column, place);
  const name = `column ${column}`;
  return (row: Row): T => {
    const value = read(row);
    if (value === undefined || value === '') throw invalid(name, `is missing or empty, but ${place} needs it`);
    try {
      return check(value, name);
    } catch (thrown) {
      const { problem, remedy } = explainCell(thrown, value, name);
      throw new ZkraftError(ZkraftError.from(thrown).code, problem, { field: name, remedy });
    }
  };
}

/** Returns the converter of rows to items. It selects by `key` if that is a column, unless `leaf_index` or `options` select. */
export function bindItems(table: RowTable, options: ItemOptions = {}): (row: Row) => Item {
  const own = ownColumns(table, ['key', 'leaf_index', 'leaf'], options);
  if (!own.includes('key') || own.includes('leaf_index') || hasColumns(options)) return bindLeafItems(table, options);
  const key = columnOf(table, 'key', 'an item', parseTreeValue);
  const externalHash = externalHashOf(table, options.externalHash);
  return (row) => ({ key: key(row), external_hash: externalHash(row) });
}

/** Returns those of the `names` that are columns. Another case counts only if nothing else selects the members. */
function ownColumns(table: RowTable, names: readonly string[], options: ItemOptions): string[] {
  const exact = names.filter((name) => table.columns.includes(name));
  return exact.length > 0 || hasColumns(options) ? exact : names.filter((name) => table.find(name) !== undefined);
}

const hasColumns = ({ column, hashColumns }: MemberColumns): boolean => (column ?? hashColumns) !== undefined;

/** Like `bindItems`, but ignores a column `key`. */
export function bindLeafItems(table: RowTable, options: ItemOptions = {}): (row: Row) => LeafItem {
  const { first } = table;
  // In a spreadsheet, a column with the name `row` holds row numbers.
  const hasRow =
    first !== undefined &&
    table.find('row') !== undefined &&
    Array.isArray(valuesIn(table.column('row', 'an item')(first)));
  const own = ownColumns(table, ['leaf', 'leaf_index', ...(hasRow ? ['row'] : [])], options);
  const usesOptions = hasColumns(options) && !(options.isForLeaves && own.length > 0);
  const select = usesOptions ? bindMemberColumns(table, options) : bindOwnColumn(table, own, options);
  const externalHash = externalHashOf(table, options.externalHash, usesOptions);
  return (row) => ({ ...select(row), external_hash: externalHash(row) });
}

function bindMemberColumns(table: RowTable, { column, hashColumns, wording = FLAG_WORDING }: ItemOptions) {
  checkOptions({ column, hashColumns, wording }, table);
  const place = wording.option(hashColumns ? 'hash-columns' : 'column');
  const cells = (hashColumns ?? [column]).map((selector) => columnOf(table, String(selector), place, parseTreeValue));
  return (row: Row) => {
    const values = cells.map((cell) => cell(row));
    return hashColumns ? { row: values } : { leaf: values[0] as bigint };
  };
}

/** Selects by the one column of the items that is named `leaf`, `leaf_index` or `row`. */
function bindOwnColumn(
  table: RowTable,
  [column, other]: readonly string[],
  { wording: { option, pass } = FLAG_WORDING }: ItemOptions,
) {
  if (other !== undefined) {
    const problem = `the items have both ${column} and ${other}, which could select different leaves`;
    throw new ZkraftError('invalid_input', problem, {
      field: 'items',
      remedy: 'remove or rename one of these columns',
    });
  }
  if (column === undefined && table.first !== undefined) {
    const remedy = `${pass} ${option('column')} or ${option('hash-columns')} as for the import of the tree, or add such a column; if a CSV file has no header, begin it with the header leaf,external_hash or leaf_index,external_hash`;
    throw new ZkraftError('file_invalid', 'the items have no column leaf, leaf_index or row', {
      field: 'items',
      remedy,
    });
  }
  return columnOf(table, column ?? 'leaf_index', 'an item', (value, name) => {
    if (column === 'row') return { row: parseRowCell(value, name) };
    return column === 'leaf' ? { leaf: parseTreeValue(value, name) } : { leaf_index: parseIntegerCell(value, name) };
  });
}

/** Whether the items have a column of external hashes. A misspelt one counts, because the proofs would otherwise be bound to 0. */
export const hasExternalHashes = (table: RowTable): boolean =>
  table.find('external_hash') !== undefined || table.columns.some((name) => /^external.?hash$/.test(foldName(name)));

/** Returns the reader of each item's external hash. `shared` stands for the column, and so does 0 if that `isOptional`. */
function externalHashOf(table: RowTable, shared: bigint | undefined, isOptional = false): (row: Row) => bigint {
  const hasColumn = hasExternalHashes(table);
  if (hasColumn && shared !== undefined) {
    const remedy = 'omit --external-hash';
    throw new ZkraftError('usage', 'each item has its own external hash', { field: 'external-hash', remedy });
  }
  if (hasColumn || (shared === undefined && !isOptional))
    return columnOf(table, 'external_hash', 'an item', parseTreeValue);
  return ({ value }) => {
    // In JSON, only the first row determines the columns.
    if (Object(value).external_hash === undefined) return shared ?? 0n;
    throw invalid('column external_hash', 'is missing in the first row; add it to every row, or to none');
  };
}

/** Reads the items of one batch, with their places. Rejects with `invalid_input` for a bad row, and `file_invalid` for too many. */
export async function readBatchItems(file: RowFile, itemsMax: number, options: ItemOptions & RowOptions = {}) {
  const header = { ...itemHeaderOf(options), headerLine: options.headerLine };
  const table = withAddressCheck(await readRows(file, header), options);
  const items: { item: Item; place: string }[] = [];
  for await (const { rows, values } of convertRows(table, bindItems(table, options), { field: file.field })) {
    items.push(...rows.map((row, i) => ({ item: values[i] as Item, place: table.locate(row) })));
    if (items.length > itemsMax) throw invalidFile(file, `has more than ${itemsMax} rows`, 'split the file');
  }
  return items;
}
