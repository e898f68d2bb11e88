/** Turns rows into the items of a Merkle batch, for jobs and the console. Errors quote no value. */
import { ZkraftError } from '../core/errors.ts';
import { parseElement } from '../core/field.ts';
import { type Row, type RowFile, type RowTable, readRows } from './rows.ts';

type LeafItem = ({ leaf_index: number } | { leaf: bigint }) & { external_hash: bigint };
type Item = LeafItem | { key: bigint; external_hash: bigint };

const invalid = (field: string, problem: string) => new ZkraftError('invalid_input', `${field} ${problem}`, { field });

export function parseIntegerCell(value: unknown, name: string): number {
  if (typeof value === 'string' && /^\d{1,15}$/.test(value)) return Number(value);
  throw invalid(name, 'must be a non-negative decimal integer of at most 15 digits');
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
    return check(value, name);
  };
}

/** Adds the place of a row to its error. `field` names the file. */
export function rowError(thrown: unknown, table: RowTable, row: Row, field: string): ZkraftError {
  const { code, message, ...quotes } = ZkraftError.from(thrown);
  return new ZkraftError(code, `row ${row.number} (${table.locate(row)}): ${message}`, { field, quotes });
}

/** Returns the converter of rows to items. It selects by `key` if that is a column and `leaf_index` is not. */
export function bindItems(table: RowTable): (row: Row) => Item {
  if (!table.columns.includes('key') || table.columns.includes('leaf_index')) return bindLeafItems(table);
  const key = columnOf(table, 'key', 'an item', parseElement);
  const externalHash = columnOf(table, 'external_hash', 'an item', parseElement);
  return (row) => ({ key: key(row), external_hash: externalHash(row) });
}

/** Like `bindItems`, but ignores a column `key`. */
export function bindLeafItems(table: RowTable): (row: Row) => LeafItem {
  const hasIndex = table.columns.includes('leaf_index');
  const isByValue = table.columns.includes('leaf');
  if (hasIndex && isByValue) {
    const problem = 'the items have both leaf and leaf_index, which could select different leaves';
    throw new ZkraftError('invalid_input', problem, {
      field: 'items',
      remedy: 'remove or rename one of these columns',
    });
  }
  if (!hasIndex && !isByValue && table.first !== undefined) {
    const remedy =
      'add one; if a CSV file has no header, begin it with the header leaf,external_hash or leaf_index,external_hash';
    throw new ZkraftError('file_invalid', 'the items have no column leaf or leaf_index', { field: 'items', remedy });
  }
  const select = isByValue
    ? columnOf(table, 'leaf', 'an item', (value, name) => ({ leaf: parseElement(value, name) }))
    : columnOf(table, 'leaf_index', 'an item', (value, name) => ({ leaf_index: parseIntegerCell(value, name) }));
  const externalHash = columnOf(table, 'external_hash', 'an item', parseElement);
  return (row) => ({ ...select(row), external_hash: externalHash(row) });
}

/** Reads the items of one batch. Rejects with `invalid_input` for a bad row, and with `file_invalid` for too many. */
export async function readBatchItems(file: RowFile, itemsMax: number): Promise<Item[]> {
  const { name, field } = file;
  const table = await readRows(file, { hasColumns: true });
  const convert = bindItems(table);
  const items: Item[] = [];
  for await (const rows of table.batches()) {
    if (items.length + rows.length > itemsMax) {
      const remedy = 'split the file, or prove it with zkraft submit --items';
      throw new ZkraftError('file_invalid', `${name} has more than ${itemsMax} rows`, { field, remedy });
    }
    for (const row of rows) {
      try {
        items.push(convert(row));
      } catch (thrown) {
        throw rowError(thrown, table, row, field);
      }
    }
  }
  return items;
}
