/**
 * The rows of a proving job.
 *
 * A job reads its rows once to check them and again for each pass, so it holds only the rows of its current batches.
 * Rows are private, so errors quote no value. The content of a column that the job does not use is never an error.
 */

import { createHash, hash } from 'node:crypto';
import { ZkraftError } from '../../common/core/index.ts';
import {
  type AddressOptions,
  bindLeafItems,
  convertRows,
  itemHeaderOf,
  openRowFile,
  placedError,
  type Row,
  type RowFile,
  type RowOptions,
  type RowTable,
  readRows,
  withAddressCheck,
} from '../../common/inputs/index.ts';
import { cancelled } from '../transport/transport.ts';
import { exactJson, NESTING_MAX } from '../values.ts';
import type { RowIndex } from './resumable-directory.ts';

const ROWS_MAX = 2 ** 20;
const DIGEST_BYTES = 32;
/** Number of levels of nested objects whose members are columns. */
const COLUMN_LEVELS = 4;
/** A row's digest omits what is nested more deeply, which no job can use and `JSON.stringify` may fail to write. */
const DIGEST_LEVELS = 2 * NESTING_MAX;

/** The path of a CSV, JSON Lines or JSON file of up to 2^20 rows, or the rows as objects. */
export type RowSource = string | Iterable<object>;

/** Rows that have been checked, each of which converts to an `Item`. */
export interface Rows<Item> extends RowIndex {
  readonly table: RowTable;
  readonly count: number;
  /** SHA-256 of the values of all rows. */
  readonly digest: string;
  /** Adds the place of a row to an error about it. */
  errorAt(row: number, thrown: unknown): ZkraftError;
  /** Yields the rows with the given ascending numbers. Throws `file_invalid` if the file has changed. */
  read(numbers: readonly number[]): AsyncGenerator<{ row: number; item: Item }, void>;
}

interface CheckOptions extends AddressOptions {
  /** The columns that the job uses, which identify the header. Default: those of items. */
  readonly header?: RowOptions;
  readonly signal?: AbortSignal;
  readonly onSkipped?: (report: string, isCertain: boolean) => void;
}

/** Returns a copy of a JSON value, in which null replaces whatever is below `levels`. */
function pruned(value: unknown, levels: number): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (levels === 0) return null;
  if (Array.isArray(value)) return value.map((item) => pruned(item, levels - 1));
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, pruned(item, levels - 1)]));
}

/**
 * Checks every row of `source` with the converter that `bind` returns for its columns. Rejects with `invalid_input` for
 * the first bad rows, and with `file_invalid` for a malformed file or an unknown column.
 */
export async function checkRows<Item>(
  source: RowSource,
  field: string,
  bind: (table: RowTable) => (row: Row) => Item,
  { header = itemHeaderOf(), signal, onWarning = process.emitWarning, onSkipped, allowNonAddresses }: CheckOptions = {},
): Promise<Rows<Item>> {
  const file = typeof source === 'string' ? await openRowFile(source, field) : fileOf(source, field, header);
  const table = withAddressCheck(await readRows(file, header), { allowNonAddresses, onWarning });
  if (table.skipped && onSkipped) onSkipped(table.skipped.report, table.skipped.isCertain);
  else if (table.skipped?.isCertain === false) onWarning(table.skipped.report);
  const badFile = (problem: string, remedy?: string) =>
    new ZkraftError('file_invalid', `${file.name} ${problem}`, { field, remedy });
  if (table.first === undefined) throw badFile('has no rows');
  const convert = bind(table);
  const locate = typeof source === 'string' ? table.locate : ({ number }: Pick<Row, 'number'>) => `${field}[${number}]`;
  // The directory of an unfinished job holds these digests, so their inputs must stay the same in every release.
  const columns = JSON.stringify(table.columns);
  const whole = createHash('sha256').update(columns);
  // The digests of single rows stay in memory. They are computed now, because the user may edit the file while the job runs.
  const pages: { digests: Buffer; lines: Float64Array }[] = [];
  let count = 0;
  for await (const { rows: batch } of convertRows({ ...table, locate }, (row) => void convert(row), { field })) {
    if (signal?.aborted) throw cancelled(signal);
    count += batch.length;
    if (count > ROWS_MAX) throw badFile(`has more than ${ROWS_MAX} rows`, 'split the file');
    const page = { digests: Buffer.alloc(DIGEST_BYTES * batch.length), lines: new Float64Array(batch.length) };
    for (const [i, row] of batch.entries()) {
      const text = `${JSON.stringify(pruned(row.value, DIGEST_LEVELS))}\n`;
      whole.update(text);
      page.digests.write(hash('sha256', text), DIGEST_BYTES * i, 'hex');
      page.lines[i] = row.line ?? 0;
    }
    pages.push(page);
  }
  const lines = new Float64Array(count);
  pages.reduce((first, page) => {
    lines.set(page.lines, first);
    return first + page.lines.length;
  }, 0);
  function digestWithout(omitted: Uint8Array): string {
    const others = createHash('sha256').update(columns);
    let row = 0;
    for (const { digests } of pages) {
      const copy = Buffer.from(digests);
      for (let at = 0; at < copy.length; at += DIGEST_BYTES, row++)
        if (omitted[row]) copy.fill(0, at, at + DIGEST_BYTES);
      others.update(copy);
    }
    return others.digest('hex');
  }
  const lineOf = (row: number) => (typeof source === 'string' && lines[row] ? lines[row] : undefined);
  const errorAt = (number: number, thrown: unknown) =>
    placedError(locate({ number, line: lineOf(number) }), thrown, field);
  async function* read(numbers: readonly number[]) {
    let next = 0;
    for await (const batch of table.batches()) {
      for (const row of batch) {
        if (row.number !== numbers[next]) continue;
        yield { row: row.number, item: convert(row) };
        next += 1;
        if (next === numbers.length) return;
      }
    }
  }
  return { table, count, digest: whole.digest('hex'), digestWithout, lineOf, errorAt, read };
}

const isPlainObject = (value: unknown): boolean => Object(value).constructor?.name === 'Object';

/** Presents rows that are in memory as a JSON Lines file. In an unused column, null replaces a value that JSON cannot hold. */
function fileOf(rows: Iterable<object>, field: string, { selectors = [], usualNames = [] }: RowOptions): RowFile {
  const used = new Set([...selectors, ...usualNames].map((name) => String(name).toLowerCase()));
  /** Converts the column of a row at `path`, or the whole row. */
  function convert(value: unknown, row: string, path: readonly string[]): unknown {
    try {
      return exactJson(value, [row, ...path].join('.'), path.length);
    } catch (thrown) {
      if (used.has(path.join('.').toLowerCase())) throw thrown;
      const hasColumns = path.length === 0 || (path.length < COLUMN_LEVELS && isPlainObject(value));
      if (!hasColumns) return null;
      const columns = Object.entries(value ?? {}).map(
        ([key, item]) => [key, convert(item, row, [...path, key])] as const,
      );
      return Array.isArray(value) ? columns.map(([, item]) => item) : Object.fromEntries(columns);
    }
  }
  const lines = Array.from(rows, (row, i) => JSON.stringify(convert(row, `${field}[${i}]`, [])));
  async function* chunks() {
    for (const line of lines) yield Buffer.from(`${line}\n`);
  }
  return { name: field, path: `${field}.jsonl`, field, bytes: 0, chunks };
}

/**
 * Reads a CSV, JSON Lines or JSON file with the columns `external_hash` and one of `leaf_index`, `leaf` and `row` into memory,
 * and returns `{ items, digest }`. Rejects with `file_not_found`, `file_invalid` or `invalid_input`.
 */
export async function readItems(path: string) {
  const { count, digest, read } = await checkRows(path, 'items', bindLeafItems);
  const items = [];
  for await (const { item } of read(Array.from({ length: count }, (_, row) => row))) items.push(item);
  return { items, digest };
}
