/**
 * The rows of a proving job, and the template that turns each row into a request.
 *
 * A job reads its rows once to check them and again for each pass, so it holds only the rows of its current batches.
 * Rows are private and untrusted: errors quote no value, and no value can become a reference.
 */

import { createHash, hash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { describeJsonError, parseElement, plural, ZkraftError } from '../../common/core/index.ts';
import {
  bindLeafItems,
  columnLabel,
  columnOf,
  isRecord,
  type OnWarning,
  openRowFile,
  parseIntegerCell,
  parseRowCell,
  type Row,
  type RowFile,
  type RowTable,
  readRows,
  rowError,
  withAddressCheck,
} from '../../common/inputs/index.ts';
import { diskFailure } from '../../common/node/index.ts';
import type { PathSelector } from '../api-types.ts';
import { cancelled } from '../transport/transport.ts';
import type { ExpectedSignals, NamedPaths } from '../types.ts';
import { type CircuitInput, exactJson, NESTING_MAX, Reference } from '../values.ts';
import type { RowIndex } from './resumable-directory.ts';

const ROWS_MAX = 2 ** 20;
/** Maximum number of trees that the rows of a job can select. The job reads and pins each of them. */
const TREES_MAX = 16;
const DIGEST_BYTES = 32;
const ROW = '$row.';
const TEMPLATE_FIELDS = ['paths', 'input', 'expected_public_signals'];

/** A request for one proof, in which `rowRef` may stand for any value or array, also in a path. */
export interface Template {
  readonly paths?: Readonly<
    Record<string, { [Field in keyof PathSelector]: OrReference<Required<PathSelector>[Field]> }>
  >;
  readonly input: CircuitInput;
  readonly expected_public_signals?: ExpectedSignals | Reference;
}

type OrReference<Value> = Reference | (Value extends readonly (infer Item)[] ? readonly (Item | Reference)[] : Value);

/** A template with the values of one row. */
export interface RowRequest {
  readonly paths?: NamedPaths;
  readonly input: CircuitInput;
  readonly expected_public_signals?: ExpectedSignals;
}

/** The path of a CSV, JSON Lines or JSON file of up to 2^20 rows, or the rows as objects. */
export type RowSource = string | Iterable<object>;

/** Returns a reference to a column of a job's row, for use in a template. The column `#` is the row's number from 0. */
export const rowRef = (column: string): Reference => new Reference(ROW + column);

/** Rows that have been checked, each of which converts to an `Item`. */
export interface Rows<Item> extends RowIndex {
  readonly count: number;
  /** SHA-256 of the values of all rows. */
  readonly digest: string;
  /** Adds the place of a row to an error about it. */
  errorAt(row: number, thrown: unknown): ZkraftError;
  /** Yields the rows with the given ascending numbers. Throws `file_invalid` if the file has changed. */
  read(numbers: readonly number[]): AsyncGenerator<{ row: number; item: Item }, void>;
}

type Selector = Pick<PathSelector, 'version' | 'root' | 'leaf_index'>;

/** What the rows of a job select in one stored tree. */
export class TreeUse {
  /** Whether some path names no version or root, so that the job chooses the version. */
  isChosen = false;
  /** The version that the paths name, `chosen` if none does, and `mixed` if they differ or name a root. */
  version: number | 'chosen' | 'mixed' | undefined;
  #indexMax = -1;

  /** Records a path. Repeating it changes nothing. */
  add({ version, root, leaf_index: index }: Selector): void {
    this.isChosen ||= (version ?? root) === undefined;
    const named = root === undefined ? (version ?? 'chosen') : 'mixed';
    this.version = (this.version ?? named) === named ? named : 'mixed';
    this.#indexMax = Math.max(this.#indexMax, index ?? -1);
  }

  /** Returns a warning if a row selects an index that this version of the tree, with `size` leaves, does not have. */
  compare(name: string, size: number): string | undefined {
    if (this.#indexMax < size) return undefined;
    const leaves = plural(size, 'leaf', 'leaves');
    return `tree ${name} has ${leaves}, but a row selects a later one. Check the indices, which count from 0. If the tree's import is unfinished, finish it`;
  }
}

const invalid = (field: string, problem: string, remedy?: string) =>
  new ZkraftError('invalid_input', `${field} ${problem}`, { field, remedy });

function checkNesting(value: unknown, depth = 0): void {
  if (typeof value !== 'object') return;
  if (depth > NESTING_MAX) throw invalid('a column', `is nested more than ${NESTING_MAX} levels deep`, 'flatten it');
  for (const item of Object.values(value ?? {})) checkNesting(item, depth + 1);
}

const hasDollar = (value: unknown): boolean =>
  typeof value === 'string' ? value.startsWith('$') : Object.values(value ?? {}).some(hasDollar);

/**
 * Checks every row of `source` with the converter that `bind` returns for its columns. Rejects with `invalid_input` for
 * a bad row, and with `file_invalid` for a malformed file or an unknown column.
 */
export async function checkRows<Item>(
  source: RowSource,
  field: string,
  bind: (table: RowTable) => (row: Row) => Item,
  { signal, onWarning = process.emitWarning }: { readonly signal?: AbortSignal; readonly onWarning?: OnWarning } = {},
): Promise<Rows<Item>> {
  const file = typeof source === 'string' ? await openRowFile(source, field) : fileOf(source, field);
  const table = withAddressCheck(await readRows(file, { selectors: [] }), onWarning);
  const badFile = (problem: string, remedy?: string) =>
    new ZkraftError('file_invalid', `${file.name} ${problem}`, { field, remedy });
  if (table.first === undefined) throw badFile('has no rows');
  const convert = bind(table);
  const columns = JSON.stringify(table.columns);
  const whole = createHash('sha256').update(columns);
  // The digests of single rows stay in memory. They are computed now, because the user may edit the file while the job runs.
  const pages: { digests: Buffer; lines: Float64Array }[] = [];
  let count = 0;
  for await (const batch of table.batches()) {
    if (signal?.aborted) throw cancelled(signal);
    count += batch.length;
    if (count > ROWS_MAX) throw badFile(`has more than ${ROWS_MAX} rows`, 'split the file');
    const page = { digests: Buffer.alloc(DIGEST_BYTES * batch.length), lines: new Float64Array(batch.length) };
    for (const [i, row] of batch.entries()) {
      try {
        checkNesting(row.value);
        convert(row);
      } catch (thrown) {
        throw rowError(thrown, table, row, field);
      }
      const text = `${JSON.stringify(row.value)}\n`;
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
    rowError(thrown, table, { number, line: lineOf(number), value: undefined }, field);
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
  return { count, digest: whole.digest('hex'), digestWithout, lineOf, errorAt, read };
}

function dollarError(table: RowTable, row: Row): ZkraftError {
  const column = table.columns.find((name) => hasDollar(table.column(name, 'a row')(row)));
  const subject = column === undefined ? 'a column' : `column ${columnLabel(table, column)}`;
  return invalid(subject, 'has a value that begins with $, which only a template may have', 'correct or remove it');
}

/** Presents rows that are in memory as a JSON Lines file. */
function fileOf(rows: Iterable<object>, field: string): RowFile {
  const lines = Array.from(rows, (row, i) => JSON.stringify(exactJson(row, `${field}[${i}]`)));
  async function* chunks() {
    for (const line of lines) yield Buffer.from(`${line}\n`);
  }
  return { name: field, path: `${field}.jsonl`, field, bytes: 0, chunks };
}

/** Checks a value for one place in a request, and returns it in the form that the gateway expects there. */
type Check = (value: unknown, name: string) => unknown;

function signalValue(value: unknown, name: string): unknown {
  if (typeof value === 'object' && value !== null) for (const item of Object.values(value)) signalValue(item, name);
  else if (typeof value !== 'boolean') parseElement(String(value).replace(/^-?0*(?=\d{1,78}$)/, ''), name);
  return value;
}

const element: Check = (value, name) => String(parseElement(value, name));

function expectedValue(value: unknown, name: string): unknown {
  if (Array.isArray(value)) return value.flatMap((item) => expectedValue(item, name));
  return value === null ? null : element(value, name);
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

/**
 * Returns the converter that fills a template with a row. The converter records each path in `trees`, under the ID or
 * name of its tree.
 */
export function bindTemplate(
  template: Template,
  table: RowTable,
  trees: Map<string, TreeUse>,
): (row: Row) => RowRequest {
  type Fill = (row: Row) => unknown;
  const text: Check = (value, name) => {
    if (typeof value === 'string') return value;
    throw invalid(name, 'must be a string');
  };
  const pathChecks: Record<string, Check> = {
    leaf_index: parseIntegerCell,
    version: parseIntegerCell,
    pad_to: parseIntegerCell,
    tree_id: text,
    row: (value, name) => (Array.isArray(value) ? parseRowCell(value, name).map(String) : element(value, name)),
  };
  function compile(value: unknown, keys: readonly string[]): Fill {
    const place = keys.join('.');
    const [section, , field = ''] = keys;
    const check = { paths: pathChecks[field] ?? element, input: signalValue }[section ?? ''] ?? expectedValue;
    // After `exactJson`, only the template's own references begin with $.
    if (typeof value === 'string' && value.startsWith('$')) {
      // Only the template's own null frees a position. In a cell, it is a value that is missing.
      const checkCell: Check = (cell, name) => (cell === null ? element : check)(cell, name);
      if (value.startsWith(ROW)) return columnOf(table, value.slice(ROW.length), place, checkCell);
      if (section === 'paths') throw invalid(place, 'can refer only to a column, as in $row.COLUMN');
      const reference = new Reference(value);
      return () => reference;
    }
    if (typeof value !== 'object' || value === null) {
      const constant = check(value, place);
      return () => constant;
    }
    const parts = Object.entries(value).map(([key, item]) => [key, compile(item, [...keys, key])] as const);
    // The public signals are a flat list, in which an array takes as many positions as it has values.
    if (Array.isArray(value)) return (row) => parts.map(([, fill]) => fill(row)).flat(section === 'input' ? 0 : 1);
    return (row) => {
      // The copy has every key as its own property, so even an assignment to `__proto__` only sets a value.
      const filled: Record<string, unknown> = { ...value };
      for (const [key, fill] of parts) filled[key] = fill(row);
      return filled;
    };
  }
  const fill = compile(exactJson(checkTemplate(template), 'template'), []);
  return (row) => {
    if (hasDollar(row.value)) throw dollarError(table, row);
    const request = fill(row) as RowRequest;
    for (const path of Object.values(request.paths ?? {})) {
      const use = trees.get(path.tree_id) ?? new TreeUse();
      trees.set(path.tree_id, use);
      use.add(path);
    }
    if (trees.size > TREES_MAX) throw invalid('paths', `select more than ${TREES_MAX} trees`, 'split the rows by tree');
    return request;
  };
}

function checkTemplate(template: unknown): Template {
  if (!isRecord(template) || !isRecord(template.input)) {
    throw invalid('template', 'must be an object with input, and optionally paths and expected_public_signals');
  }
  const fields = Object.entries(template).filter(([, value]) => value !== undefined);
  const [unknown] = fields.find(([field]) => !TEMPLATE_FIELDS.includes(field)) ?? [];
  if (unknown !== undefined) {
    throw invalid(`template.${unknown}`, `is not allowed; a template has only ${TEMPLATE_FIELDS.join(', ')}`);
  }
  const { paths = {} } = template;
  const isPath = (path: unknown) => isRecord(path) && path.tree_id !== undefined;
  if (!isRecord(paths) || paths instanceof Reference || !Object.values(paths).every(isPath)) {
    throw invalid('template.paths', 'must be an object that maps each name to a path with a tree_id');
  }
  if ('row' in paths)
    throw invalid('template.paths.row', 'has a name that is reserved for $row.COLUMN', 'rename the path');
  return Object.fromEntries(fields) as unknown as Template;
}

/**
 * Reads a JSON template, in which each string that begins with `$` is a reference. A template can publish the leaves
 * of your trees, so it must come from a source that you trust. Rejects with `file_not_found`, `file_invalid` or
 * `invalid_input`.
 */
export async function readTemplate(path: string): Promise<Template> {
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    throw diskFailure(error, path, 'file_not_found');
  });
  const revive = (_: string, value: unknown) =>
    typeof value === 'string' && value.startsWith('$') ? new Reference(value) : value;
  try {
    return checkTemplate(JSON.parse(text.replace(/^\uFEFF/, ''), revive));
  } catch (thrown) {
    if (!(thrown instanceof SyntaxError)) throw thrown;
    throw new ZkraftError('file_invalid', `${path} is not JSON: ${describeJsonError(thrown)}`, { field: 'template' });
  }
}
