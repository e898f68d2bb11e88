/**
 * Reads the rows of a CSV, JSON, JSON Lines or plain text file, in Node.js or a browser. "Lists" in
 * docs/reference/input-files.md states the rules.
 *
 * Rows are private, so errors describe the format, list the columns and give a line number, but quote no value.
 */

import { ZkraftError } from '../core/errors.ts';
import { plural } from '../core/plural.ts';
import { shellFlag } from '../core/shell-word.ts';
import { hasExtraCells } from './delimited.ts';
import { foldName, isNumber } from './header.ts';
import { convertMap, HEXADECIMAL, isMap, membersOf, numeralOf, type Unwrapped } from './json-layouts.ts';
import type { Skipped } from './leaf-checks.ts';
import { BATCH_ROWS, detectLayout, type RowFormat, type RowOptions } from './row-format.ts';
import {
  invalid,
  isPrintable,
  isRecord,
  listNames,
  memberAt,
  type OnRead,
  type ParsedRow,
  type RowFile,
} from './row-source.ts';

export { ROW_FORMATS, type RowFormat, type RowOptions } from './row-format.ts';
export { isRecord, type OnRead, type RowFile } from './row-source.ts';

/** Number of bad rows that one error reports. */
export const ERRORS_MAX = 5;
/** Number of columns that are listed. A level of a tree, which looks like a row, can be far wider. */
const COLUMNS_MAX = 2 ** 19;

export interface Row extends ParsedRow {
  /** Position among the rows, from 0. A header is not a row. */
  readonly number: number;
}

export interface RowTable extends Pick<Unwrapped, 'shape'> {
  readonly format: RowFormat;
  /** A sentence for error messages, without a full stop, that says what the file looks like and lists its columns. */
  readonly summary: string;
  /**
   * The selector of each column of the first row: its name, or else its number from 1. The members of nested JSON
   * objects have names such as `args.leaf`. Empty if the file is empty.
   */
  readonly columns: readonly string[];
  /** The first row, unless the file has none. */
  readonly first: Row | undefined;
  readonly hasOneRow: boolean;
  readonly skipped: Skipped | undefined;
  /** The lines of the first comments that may be members, among the lines that have been read. */
  readonly commentedOut: ReadonlySet<number>;
  /** Returns the element of `columns` that has this name, exactly or else in another case. */
  find(name: string): string | undefined;
  /**
   * Returns a function that reads a column, given by name or by number from 1. That function returns undefined if a
   * JSON row lacks the column. Throws `file_invalid`, citing `user` (such as `--column`), if there is no such column.
   */
  column(selector: string | number, user: string): (row: Row) => unknown;
  /** Returns the place of a row for error messages, such as `a.csv, line 7`. */
  locate(row: Omit<Row, 'value'>): string;
  /** Reads the file from its start. Throws `file_invalid` or an error of `RowFile.chunks`. */
  batches(onRead?: OnRead): AsyncGenerator<Row[], void>;
  /** Follows `convertRows` through the rows, as long as none has an error. */
  readonly check?: { onRows(rows: readonly Row[]): void; onEnd(): void };
}

/** Returns an option with a column as its value, as the user gives it in a shell or in a form. `option` names the option. */
export const withColumn = (flag: string, column: string, option: (flag: string) => string): string =>
  option(flag) === `--${flag}` ? shellFlag(flag, column) : `${option(flag)} ${column}`;

/** Returns the name of a column for an error message. */
export const columnLabel = ({ columns }: Pick<RowTable, 'columns'>, selector: string): string =>
  isPrintable(selector) || !columns.includes(selector) ? selector : String(columns.indexOf(selector) + 1);

/** Detects the format and the columns of a file. Keeps no file open. Throws like `RowTable.batches`. */
export async function readRows(file: RowFile, options: RowOptions = {}): Promise<RowTable> {
  const commentedOut = new Set<number>();
  const onCommentedOut = (line: number) => commentedOut.size < ERRORS_MAX && commentedOut.add(line);
  const layout = await detectLayout(file, options, onCommentedOut);
  const { format, description, shape, parse, names: header, skipped } = layout;
  const start: ParsedRow[] = [];
  for await (const batch of parse()) {
    start.push(...batch.slice(0, 2));
    if (start.length >= 2) break;
  }
  const hasOneRow = start.length === 1;
  const value = header ?? start[0]?.value;
  const keys = isRecord(value) ? Object.keys(value) : [];
  // Integers can name the columns of several rows, but one such object may be a map.
  if (shape !== 'map' && (hasOneRow ? isMap(value) : keys.some((key) => HEXADECIMAL.test(key)))) {
    const problem = `looks like ${description} of maps, whose keys are data instead of the names of columns`;
    throw invalid(file, problem, convertMap(format === 'json' ? '.. | arrays[] | objects | ' : ''));
  }
  const members = isRecord(value) ? membersOf(value) : undefined;
  const names = header ?? members?.map(({ path }) => path.join('.'));
  const width =
    names?.length ?? layout.isUsed?.length ?? (Array.isArray(value) ? value.length : Math.min(1, start.length));
  const [exactly, loosely] = [positionsOf(names), positionsOf(names?.map(foldName))];
  const columns = Array.from({ length: Math.min(width, COLUMNS_MAX) }, (_, i) => {
    const name = names?.[i];
    return name && !isNumber(name) && exactly.get(name) === i ? name : String(i + 1);
  });
  const positionOf = (name: string): number | undefined => exactly.get(name) ?? loosely.get(foldName(name));
  const numbers = width > 1 ? `, numbered from 1 to ${width}` : '';
  const unnamed = Array.isArray(value) ? ` with ${plural(width, 'unnamed column')}${numbers}` : '';
  const summary = `${file.name} looks like ${description}${names ? ` with the columns ${listNames(names)}` : unnamed}`;
  function locate({ number, line, elementLine = 1 }: Omit<Row, 'value'>): string {
    if (line !== undefined) return `${file.name}, line ${line}`;
    return `${file.name}, ${elementLine > 1 ? `line ${elementLine}, ` : ''}element ${number}`;
  }
  const fail = (problem: string, remedy?: string) =>
    new ZkraftError('file_invalid', problem, { field: file.field, remedy });

  function column(selector: string | number, user: string): (row: Row) => unknown {
    if (width === 0) return () => undefined;
    const isPosition = isNumber(selector) && Number(selector) >= 1 && Number(selector) <= width;
    const at = isPosition ? Number(selector) - 1 : positionOf(String(selector));
    if (at === undefined || at === REPEATED) {
      const problem = at === REPEATED ? 'occurs more than once' : 'the file does not have';
      const remedy = adviceOnColumns(value, String(selector));
      throw fail(`${user} selects a column that ${problem} (${selector}); ${summary}`, remedy);
    }
    if (isPosition && shape === 'object') {
      const remedy = `if it is one row, select its columns by name; if it is a map, ${convertMap()}`;
      throw fail(`${summary}, which may be one row or a map`, remedy);
    }
    // JavaScript puts the keys that are integers first, so the numbers of the other columns are not those in the file.
    if (isPosition && columns[at] !== String(selector) && keys.some(isNumber)) {
      throw fail(`${user} must select columns by name, because some keys of the rows are integers; ${summary}`);
    }
    const path = members?.[at]?.path ?? [];
    if (!Array.isArray(value)) return (row) => numeralOf(memberAt(row.value, path));
    return (row) => {
      const cells = Array.isArray(row.value) ? row.value : [];
      const fits =
        cells.length < width ? skipped : format === 'csv' ? !hasExtraCells(cells, width) : cells.length === width;
      if (fits) return numeralOf(format === 'csv' ? cells[at]?.trim() : cells[at]);
      const other = skipped ? `the header in line ${skipped.headerLine}` : `the first row (${locate(first as Row)})`;
      const remedy =
        'give every row the same columns; write numbers without separators, and text with a separator in quotes';
      throw fail(`${locate(row)} has ${plural(cells.length, 'column')}, but ${other} has ${width}`, remedy);
    };
  }

  async function* batches(onRead?: OnRead): AsyncGenerator<Row[], void> {
    let number = 0;
    for await (const batch of parse(onRead)) {
      for (let at = 0; at < batch.length; at += BATCH_ROWS) {
        yield batch
          .slice(at, at + BATCH_ROWS)
          .map(({ value, line, elementLine }) => ({ value, line, elementLine, number: number++ }));
      }
    }
  }

  function find(name: string): string | undefined {
    const at = positionOf(name);
    // `column` explains why a repeated name cannot be used.
    return at === REPEATED ? name : at === undefined ? undefined : columns[at];
  }
  const first = start[0] && { ...start[0], number: 0 };
  return { format, shape, summary, columns, first, hasOneRow, skipped, commentedOut, find, column, locate, batches };
}

/**
 * Yields the rows of a table with their converted values. If `convert` throws, throws the errors of the first bad rows,
 * each on a line with its place, and with `field` in place of their own.
 */
export async function* convertRows<T>(
  table: RowTable,
  convert: (row: Row) => T,
  { onRead, field }: { onRead?: OnRead | undefined; field?: string } = {},
): AsyncGenerator<{ rows: Row[]; values: T[] }, void> {
  const errors: ZkraftError[] = [];
  try {
    for await (const rows of table.batches(onRead)) {
      const values: T[] = [];
      for (let at = 0; at < rows.length && errors.length < ERRORS_MAX; at++) {
        try {
          values.push(convert(rows[at] as Row));
        } catch (thrown) {
          errors.push(placedError(table.locate(rows[at] as Row), thrown, field));
        }
      }
      if (errors.length === ERRORS_MAX) break;
      if (errors.length > 0) continue;
      table.check?.onRows(rows);
      yield { rows, values };
    }
  } catch (thrown) {
    if (errors.length === 0 || ZkraftError.from(thrown).code !== 'file_invalid') throw thrown;
    errors.push(ZkraftError.from(thrown));
  }
  const [first] = errors;
  if (first === undefined) return table.check?.onEnd();
  const lines = errors.map((it, i) =>
    errors.slice(0, i).some(({ remedy }) => remedy === it.remedy) ? it.problem : it.message,
  );
  if (errors.length === ERRORS_MAX) lines.push('Later rows were not checked');
  throw errors.length === 1 ? first : new ZkraftError(first.code, lines, { field: first.field, quotes: first });
}

/** Adds the place of a row to an error about it. The reader's own errors, `file_invalid`, already name their place. */
export function placedError(place: string, thrown: unknown, field?: string): ZkraftError {
  const error = ZkraftError.from(thrown);
  const message = error.code === 'file_invalid' ? error.message : `${place}: ${error.message}`;
  return new ZkraftError(error.code, message, { field: field ?? error.field, quotes: error });
}

const REPEATED = -1;

/** Maps each name to its position, or to `REPEATED`. */
function positionsOf(names: readonly string[] = []): Map<string, number> {
  const positions = new Map<string, number>();
  for (const [at, name] of names.entries()) positions.set(name, positions.has(name) ? REPEATED : at);
  return positions;
}

/** Returns the remedy for a missing column, from the header or the first row. */
function adviceOnColumns(first: unknown, selector: string): string {
  const cells = [first].flat().filter((cell) => typeof cell === 'string');
  if (/\P{ASCII}/u.test(selector) && cells.some((cell) => cell.includes('\ufffd')))
    return 'save the file as UTF-8, or select the column by its number';
  const isJoined = cells.length === 1 && /[ |]/.test(cells[0] as string);
  return isJoined
    ? 'separate columns with commas, semicolons or tabs, instead of spaces or bars'
    : 'select one of these by its name or its number';
}
