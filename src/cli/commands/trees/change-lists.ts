/** Reads the lists of one change: the file of `trees update --updates`, and the keys of `trees remove --key -`. */
import {
  type AddressOptions,
  columnOf,
  convertRows,
  type ErrorCode,
  openRowFile,
  parseIntegerCell,
  parseTreeValue,
  type Row,
  type RowFile,
  type RowTable,
  readRows,
  UPDATES_MAX,
  withAddressCheck,
  ZkraftError,
} from '../../../common/index.ts';
import type { CommandContext } from '../../framework/run.ts';
import { readStdinText } from '../../framework/stdin.ts';
import type { GatewayContext } from '../../shared/network/gateway-calls.ts';
import { reportSkipped } from '../../shared/trees/leaf-files.ts';

/** `place` is the row in `--updates`, for errors. */
export type Update = { readonly leaf_index: number; readonly leaf: bigint; readonly place?: string };
export type EntryUpdate = { readonly key: bigint; readonly value: bigint; readonly place?: string };

/** Reads the columns `key` and `value` of a file, or else its columns `leaf_index` and `leaf`, for a change of `tree`. */
export async function readUpdates(
  path: string,
  tree: string,
  options: AddressOptions,
  { client, terminal }: GatewayContext,
): Promise<(Update | EntryUpdate)[]> {
  const file = await openRowFile(path, 'updates', `--updates ${path}`);
  const table = await readRows(file, { selectors: [], usualNames: ['leaf_index', 'leaf', 'key', 'value'] });
  if (table.skipped) reportSkipped(terminal, table.skipped);
  try {
    return await updatesIn(file, withAddressCheck(table, options));
  } catch (thrown) {
    if (ZkraftError.from(thrown).field !== 'allow-non-addresses') throw thrown;
    // The other value may be the tree's zero value, which removes a member.
    const { zero_value: zeroValue = 0 } = await client.getTree(tree).catch(() => Promise.reject(thrown));
    return await updatesIn(file, withAddressCheck(table, options, BigInt(zeroValue)));
  }
}

async function updatesIn(file: RowFile, table: RowTable): Promise<(Update | EntryUpdate)[]> {
  // A program that has no updates writes an empty array, whereas one that has failed leaves an empty file.
  if (table.first === undefined && table.format === 'json' && table.columns.length === 0) return [];
  const has = (...names: string[]): boolean => names.every((name) => table.find(name) !== undefined);
  if (has('key', 'value')) {
    const key = cellOf(table, 'key', 'invalid_entry', parseTreeValue);
    const value = cellOf(table, 'value', 'invalid_entry', parseTreeValue);
    const rowOfKey = new Map<string, Row>();
    return await readChange(file, table, (row) => {
      const entry = { key: key(row), value: value(row), place: table.locate(row) };
      const first = rowOfKey.get(entry.key.toString(16)) ?? row;
      rowOfKey.set(entry.key.toString(16), first);
      if (first.number === row.number) return entry;
      const message = `the key is the same as in ${table.locate(first)}`;
      throw new ZkraftError('invalid_entry', message, { field: 'key', remedy: 'keep one row for each key' });
    });
  }
  if (!has('leaf_index', 'leaf')) {
    const remedy = 'name its columns leaf_index and leaf or, for a sparse tree, key and value';
    const problem = table.first === undefined ? `${file.name} has no rows` : table.summary;
    throw new ZkraftError('file_invalid', problem, { field: 'updates', remedy });
  }
  const index = cellOf(table, 'leaf_index', 'invalid_leaf_index', parseIntegerCell);
  const leaf = cellOf(table, 'leaf', 'invalid_leaf', parseTreeValue);
  return await readChange(file, table, (row) => ({
    leaf_index: index(row),
    leaf: leaf(row),
    place: table.locate(row),
  }));
}

/** Reads one key per line from standard input. If commas separated keys, the values of an export would be deleted as keys. */
export async function readKeyList(context: CommandContext, options: AddressOptions): Promise<bigint[]> {
  const bytes = Buffer.from(await readStdinText('keys', context));
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    yield bytes;
  }
  const file: RowFile = { name: 'standard input', path: '', field: 'key', bytes: bytes.length, chunks };
  const table = withAddressCheck(await readRows(file, { format: 'lines' }), options);
  if (table.first === undefined) throw new ZkraftError('invalid_entry', 'standard input has no keys', { field: 'key' });
  return await readChange(file, table, cellOf(table, '1', 'invalid_entry', parseTreeValue));
}

/** Returns a function that parses a column, and throws errors with this `code`. */
function cellOf<T>(table: RowTable, column: string, code: ErrorCode, parse: (value: unknown, name: string) => T) {
  const read = columnOf(table, column, 'the change', parse);
  return (row: Row): T => {
    try {
      return read(row);
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (error.code === 'file_invalid') throw error;
      throw new ZkraftError(code, error.message, { field: column, quotes: error });
    }
  };
}

/** Converts the rows of a table. Stops reading as soon as they are too many for one change. */
async function readChange<T>({ name, field }: RowFile, table: RowTable, convert: (row: Row) => T): Promise<T[]> {
  const all: T[] = [];
  for await (const { values } of convertRows(table, convert)) {
    all.push(...values);
    if (all.length <= UPDATES_MAX) continue;
    const message = `${name} has more than ${UPDATES_MAX} rows, which is the limit of one change`;
    const remedy = 'split it, or import the complete list with zkraft trees import TREE --sync';
    throw new ZkraftError('file_invalid', message, { field, remedy });
  }
  return all;
}
