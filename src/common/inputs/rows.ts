/**
 * Reads the rows of a CSV, JSON, JSON Lines or plain text file, in Node.js or a browser. Only a JSON file that
 * holds an object is read into memory.
 *
 * Rows are private, so errors describe the format, list the columns and give a line number, but quote no value.
 */

import { ZkraftError } from '../core/errors.ts';
import { plural } from '../core/plural.ts';
import { shellWord } from '../core/shell-word.ts';

export const ROW_FORMATS = ['csv', 'json', 'jsonl', 'lines'] as const;
export type RowFormat = (typeof ROW_FORMATS)[number];

/** Maximum length of one row of a line-based format. */
const ROW_CHARS_MAX = 2 ** 20;
/** Maximum length of JSON that is parsed at once: a top-level object, or one element of a top-level array. */
const JSON_CHARS_MAX = 2 ** 28;
const BATCH_ROWS = 1024;
const NAMES_LISTED_MAX = 30;
/** Number of levels of nested objects that are searched for columns and for a wrapped array. */
const NESTING_MAX = 4;
const ADDRESS = /^0x[0-9a-f]{40}$/i;
/** An address, perhaps a damaged one, or a hash. */
const HEXADECIMAL = /^0x|[0-9a-f]{40}/i;
const DIGITS = /^\d+$/;

/** A file that can be read repeatedly. In Node.js, `openRowFile` returns one. */
export interface RowFile {
  /** Name of the file in error messages. */
  readonly name: string;
  /** Path or file name, whose extension can select the format. */
  readonly path: string;
  /** The `field` of errors. */
  readonly field: string;
  readonly bytes: number;
  chunks(): AsyncIterable<Uint8Array>;
}

export interface RowOptions {
  /** Default: detected from the extension and the first line. */
  readonly format?: RowFormat | undefined;
  /** Whether the caller selects columns, so that a single column can have a header. */
  readonly hasColumns?: boolean;
  /** Returns the rows of a JSON object whose layout the caller recognizes, and a description of that layout. */
  readonly unwrap?: (document: Readonly<Record<string, unknown>>) => Unwrapped | undefined;
  /** Rows that the caller has already extracted from the file. */
  readonly rows?: Unwrapped;
}

export interface Unwrapped {
  readonly description: string;
  readonly values: readonly unknown[];
  /** `map` if the values are the members of a map of addresses, and `object` if the only value is the whole file. */
  readonly shape?: 'map' | 'object' | undefined;
}

export interface Row {
  /**
   * The cells of a CSV row, a line of text, or a JSON value. Every JSON number becomes a string with the same digits,
   * so that it loses no precision.
   */
  readonly value: unknown;
  /** Position among the rows, from 0. A header is not a row. */
  readonly number: number;
  /** The line on which the row ends, from 1. Undefined in a JSON array. */
  readonly line?: number | undefined;
}

export type OnRead = (bytes: number, bytesTotal: number) => void;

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
  /**
   * Returns a function that reads a column, given by name or by number from 1. That function returns undefined if a
   * JSON row lacks the column. Throws `file_invalid`, citing `user` (such as `--column`), if there is no such column.
   */
  column(selector: string | number, user: string): (row: Row) => unknown;
  /** Returns the place of a row for error messages, such as `a.csv, line 7`. */
  locate(row: Row): string;
  /** Reads the file from its start. Throws `file_invalid` or an error of `RowFile.chunks`. */
  batches(onRead?: OnRead): AsyncGenerator<Row[], void>;
}

type Parsed = { readonly value: unknown; readonly line?: number };
type Parser = (texts: AsyncIterable<string>) => AsyncGenerator<Parsed[], void>;
type Layout = Omit<Unwrapped, 'values'> & { readonly format: RowFormat; readonly parse: Parser };

export const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

const invalid = (file: RowFile, problem: string, remedy?: string): ZkraftError =>
  new ZkraftError('file_invalid', `${file.name} ${problem}`, { field: file.field, remedy });

/** Whether text is a number, or a malformed one such as hexadecimal digits without 0x. */
const looksLikeNumber = (text: string): boolean => /^([-+$]?\d[\d.,_ e+-]*$|0x|\\+x|[0-9a-f]{8,}$)/i.test(text);

/** How spreadsheets, databases and programs write a missing value. */
const MISSING = /^(|-|#.+[!?]|#?n\/a|null|nan|none|undefined|\\n)$/i;

/** Whether the first row of a CSV file is a header: it has no number, and no missing value above a number. */
function isHeader(cells: readonly string[], next: readonly string[] = []): boolean {
  const isNumeric = next.map(looksLikeNumber);
  // pandas writes its index as a first column without a name, and numbers the other unnamed columns from 0.
  const from = cells[0] === '' && isNumeric.includes(true, 1) ? 1 : 0;
  if (from === 1 && cells.slice(1).every((cell, i) => cell === String(i))) return true;
  return !cells.some((cell, i) => looksLikeNumber(cell) || (i >= from && isNumeric[i] && MISSING.test(cell)));
}

/** Rewrites the notations of PostgreSQL's bytea and of ethers' BigNumber as `0x` strings. */
export function numeralOf(value: unknown): unknown {
  if (typeof value === 'string') return value.startsWith('\\') ? value.replace(/^\\\\?x/, '0x') : value;
  return isRecord(value) && value.type === 'BigNumber' ? value.hex : value;
}

/** Whether a header cell or a JSON key may appear in an error. Some files have addresses or other data there. */
const isPrintable = (name: string): boolean =>
  /^[\p{L}_#][\p{L}\p{N}_ .()#/-]{0,39}$/u.test(name) && !/[0-9a-f]{8}|\d{5}/i.test(name);

/** Returns the name of a column for an error message. */
export const columnLabel = ({ columns }: Pick<RowTable, 'columns'>, selector: string): string =>
  isPrintable(selector) || !columns.includes(selector) ? selector : String(columns.indexOf(selector) + 1);

function listNames(names: readonly string[]): string {
  const listed = names.slice(0, NAMES_LISTED_MAX).map((name, i) => (isPrintable(name) ? name : `(number ${i + 1})`));
  return [...listed, ...(names.length > listed.length ? [`and ${names.length - listed.length} more`] : [])].join(', ');
}

/** Detects the format and the columns of a file. Keeps no file open. Throws like `RowTable.batches`. */
export async function readRows(file: RowFile, options: RowOptions = {}): Promise<RowTable> {
  const { format, description, shape, parse } = await detect(file, options);
  const start: Parsed[] = [];
  for await (const batch of parse(textsOf(file))) {
    start.push(...batch.slice(0, 2));
    if (start.length >= 2) break;
  }
  const value = start[0]?.value;
  const [cells, next] = format === 'csv' ? start.map((row) => row.value as string[]) : [];
  const header = cells && isHeader(cells, next) ? cells : undefined;
  const keys = isRecord(value) ? Object.keys(value) : [];
  // Integers can name the columns of several rows, but one such object may be a map.
  if (shape !== 'map' && (start.length === 1 ? isMap(value) : keys.some((key) => HEXADECIMAL.test(key)))) {
    const problem = `looks like ${description} of maps, whose keys are data instead of the names of columns`;
    throw invalid(file, problem, convertMap(format === 'json' ? '.. | arrays[] | objects | ' : ''));
  }
  const members = isRecord(value) ? membersOf(value) : undefined;
  const names = header ?? members?.map(({ path }) => path.join('.'));
  const width = names?.length ?? (Array.isArray(value) ? value.length : Math.min(1, start.length));
  const columns = Array.from({ length: width }, (_, i) => {
    const name = names?.[i];
    return name && !/^\d+$/.test(name) && names.indexOf(name) === names.lastIndexOf(name) ? name : String(i + 1);
  });
  const numbers = width > 1 ? `, numbered from 1 to ${width}` : '';
  const unnamed = Array.isArray(value) ? ` with ${plural(width, 'unnamed column')}${numbers}` : '';
  const summary = `${file.name} looks like ${description}${names ? ` with the columns ${listNames(names)}` : unnamed}`;
  const locate = ({ number, line }: Row): string =>
    `${file.name}, ${line === undefined ? `element ${number}` : `line ${line}`}`;
  const fail = (problem: string) => new ZkraftError('file_invalid', `${problem}; ${summary}`, { field: file.field });

  function column(selector: string | number, user: string): (row: Row) => unknown {
    if (width === 0) return () => undefined;
    const at = /^\d+$/.test(String(selector)) ? Number(selector) - 1 : columns.indexOf(String(selector));
    if (at < 0 || at >= width) {
      const problem = names?.includes(String(selector)) ? 'occurs more than once' : 'the file does not have';
      throw fail(`${user} selects a column that ${problem} (${selector})`);
    }
    if (DIGITS.test(String(selector)) && shape === 'object') {
      const remedy = `if it is one row, select its columns by name; if it is a map, ${convertMap()}`;
      throw new ZkraftError('file_invalid', `${summary}, which may be one row or a map`, { field: file.field, remedy });
    }
    // JavaScript puts the keys that are integers first, so the numbers of the other columns are not those in the file.
    if (columns[at] !== String(selector) && keys.some((key) => DIGITS.test(key))) {
      throw fail(`${user} must select columns by name, because some keys of the rows are integers`);
    }
    const path = members?.[at]?.path ?? [];
    const member = (parent: unknown, key: string) => (isRecord(parent) ? parent[key] : undefined);
    return (row) => {
      if (!Array.isArray(value)) return numeralOf(path.reduce(member, row.value));
      if (Array.isArray(row.value) && row.value.length === width) return numeralOf(row.value[at]);
      throw fail(`${locate(row)} has a different number of columns than the first row`);
    };
  }

  async function* batches(onRead?: OnRead): AsyncGenerator<Row[], void> {
    let number = header ? -1 : 0;
    for await (const batch of parse(textsOf(file, onRead))) {
      for (let at = 0; at < batch.length; at += BATCH_ROWS) {
        const rows = batch
          .slice(at, at + BATCH_ROWS)
          .map(({ value, line }, i) => ({ value, line, number: number + i }));
        number += rows.length;
        yield rows.filter((row) => row.number >= 0);
      }
    }
  }
  const first = start[header ? 1 : 0];
  return { format, shape, summary, columns, first: first && { ...first, number: 0 }, column, locate, batches };
}

/** Lists the members of an object, each followed by its own members if it is an object that `isOpened` accepts. */
function membersOf(
  object: Record<string, unknown>,
  isOpened = (_: object): boolean => true,
  parent: string[] = [],
): { path: string[]; value: unknown }[] {
  return Object.entries(object).flatMap(([key, value]) => {
    const path = [...parent, key];
    const hasMembers = isRecord(value) && path.length < NESTING_MAX && isOpened(value);
    return [{ path, value }, ...(hasMembers ? membersOf(value, isOpened, path) : [])];
  });
}

async function detect(file: RowFile, options: RowOptions): Promise<Layout> {
  if (options.rows) return inMemory(options.rows);
  let head = '';
  for await (const text of textsOf(file)) {
    head += text;
    if (head.length > ROW_CHARS_MAX) break;
  }
  if (startsJsonInString(head)) throw treeInString(file, []);
  const lines = head.split(/[\r\n]/).filter((line) => line.trim() !== '');
  const unquoted = (lines.find((line) => !/^\s*#(?![,;\t])/.test(line)) ?? '').replaceAll(/"[^"]*"/g, '');
  const delimiter = ['\t', ';', ','].find((candidate) => unquoted.includes(candidate));
  function guess(): RowFormat {
    if (/\.(jsonl|ndjson)$/i.test(file.path)) return 'jsonl';
    if (/^\s*(\{|\[)/.test(head)) return lines.length > 1 && parseExactly(lines[0] as string) ? 'jsonl' : 'json';
    const hasHeader = options.hasColumns && !looksLikeNumber(unquoted.trim());
    return delimiter || hasHeader || /\.[ct]sv$/i.test(file.path) ? 'csv' : 'lines';
  }
  const format = options.format ?? guess();
  if (format === 'csv') {
    const description =
      { '\t': 'tab-separated values', ';': 'CSV (separated by semicolons)' }[delimiter ?? ''] ?? 'CSV';
    return { format, description, parse: (texts) => parseCsv(texts, delimiter ?? ',', file) };
  }
  if (format !== 'json') {
    const description = format === 'jsonl' ? 'JSON Lines' : 'a list with one value per line';
    return { format, description, parse: (texts) => parseLines(texts, format, file) };
  }
  if (/^\s*\[/.test(head)) return { format, description: 'a JSON array', parse: (texts) => parseArray(texts, file) };
  let text = '';
  for await (const more of textsOf(file)) text = boundedJson(text + more, file);
  const document = parseExactly(text);
  if (!isRecord(document)) throw invalid(file, 'is not a valid JSON array or object; it may be truncated');
  checkKeysDiffer(text, file);
  return inMemory(options.unwrap?.(document) ?? unwrap(document, options, file));
}

function inMemory({ values, ...layout }: Unwrapped): Layout {
  async function* parse(): AsyncGenerator<Parsed[], void> {
    for (let at = 0; at < values.length; at += BATCH_ROWS) {
      yield values.slice(at, at + BATCH_ROWS).map((value) => ({ value }));
    }
  }
  return { format: 'json', parse, ...layout };
}

/** Whether the keys of an object are data instead of the names of members. It may still not be a map of addresses. */
function isMap(value: unknown): boolean {
  const keys = isRecord(value) ? Object.keys(value) : [];
  return keys.some((key) => HEXADECIMAL.test(key)) || (keys.length > 0 && keys.every((key) => DIGITS.test(key)));
}

/** Whether a JSON object is the result of `dump()` of OpenZeppelin's merkle-tree. */
export const isOpenZeppelinDump = ({ format, values }: Readonly<Record<string, unknown>>): boolean =>
  (format === 'standard-v1' || format === 'simple-v1') && Array.isArray(values);

/** Whether the start of a file is one JSON string, perhaps cut off, that holds an array or an object. */
const startsJsonInString = (head: string): boolean =>
  /^\s*"[\\"]*[[{]/.test(head) && /^"[^"]*"?$/.test(head.trim().replaceAll(/\\./g, ''));

/** Whether a value is JSON text with the levels of a tree, or with the root of a sparse export. */
const isTreeInString = (value: unknown): boolean =>
  typeof value === 'string' && /^[\\"]*[[{]/.test(value) && /\[\s*\[[\s\\"]*[\d\]]|"root\\*":\s*\[/.test(value);

/**
 * Whether a value is the export of zk-kit's sparse tree, as `@openpassport/zk-kit-smt` writes it. Besides `root`, it maps
 * the hash of each node to two children, or to a key, a value and 1.
 */
function isSparseExport(value: unknown): value is { root: [unknown] } {
  if (!isRecord(value) || !Array.isArray(value.root) || value.root.length !== 1) return false;
  return Object.keys(value).every((key) => key === 'root' || (/^[0-9a-f]+$/i.test(key) && Array.isArray(value[key])));
}

/** Throws if the member at `path` of a JSON file is a tree that must be converted before its rows can be read. */
function checkNeedsNoConversion(value: unknown, path: readonly string[], file: RowFile): void {
  if (isTreeInString(value)) throw treeInString(file, path);
  if (!isSparseExport(value)) return;
  // Without its option bigNumbers, the library writes hexadecimal numbers without 0x.
  const prefix = DIGITS.test(String(value.root[0])) ? '' : '0x';
  const filter = `"key,value", (${jqPath(path)}[] | select(length == 3) | "${prefix}\\(.[0]),${prefix}\\(.[1])")`;
  const remedy = `extract its entries, and use the new file for a sparse tree: ${jqCommand(filter, file, 'entries.csv')}`;
  throw invalid(file, "looks like the export of zk-kit's sparse Merkle tree (SMT), which lists nodes", remedy);
}

function treeInString(file: RowFile, path: readonly string[]): ZkraftError {
  const place = path.length > 0 ? ` (at ${jqPath(path)})` : '';
  const remedy = `extract it, and use the new file: ${jqCommand(jqPath(path), file, 'tree.json')}`;
  return invalid(file, `holds a tree inside a JSON string${place}, as JSON.stringify(tree.export()) writes it`, remedy);
}

const jqPath = (path: readonly string[]): string =>
  `.${path.map((name) => `"${isPrintable(name) ? name : 'NAME'}"`).join('.')}`;

/** Returns a shell command that converts a file. The output's name extends the input's, so that the two always differ. */
function jqCommand(filter: string, { path }: RowFile, suffix: string): string {
  return `jq -r ${shellWord(filter)} ${shellWord(path)} > ${shellWord(`${path.replace(/\.json$/, '')}.${suffix}`)}`;
}

/** Finds the array or the map of rows in a JSON object, such as the response of an API. Any other object is one row. */
function unwrap(document: Record<string, unknown>, { hasColumns }: RowOptions, file: RowFile): Unwrapped {
  checkNeedsNoConversion(document, [], file);
  if (isMap(document)) return unwrapMap(document, '', file);
  if (isOpenZeppelinDump(document)) {
    const description = 'the dump of an OpenZeppelin tree (a Keccak tree, whose root no Poseidon tree can match)';
    return { description, values: (document.values as ({ value?: unknown } | null)[]).map((entry) => entry?.value) };
  }
  const members = membersOf(document, (object) => !isMap(object));
  for (const { path, value } of members) checkNeedsNoConversion(value, path, file);
  if (members.length === 0) return { description: 'an empty JSON object', values: [] };
  const named = members.map(({ path, value }) => ({ name: path.join('.'), value }));
  const arrays = named.filter((member): member is { name: string; value: unknown[] } => Array.isArray(member.value));
  if (document.error || arrays.some(({ name, value }) => name === 'errors' && value.length > 0)) {
    throw invalid(file, 'looks like an API response that reports errors, so its rows may be incomplete');
  }
  if (typeof document.next_uri === 'string') {
    throw invalid(file, 'looks like one page of a longer result (it has a next_uri)', 'export all rows to one file');
  }
  const maps = named.filter(({ value }) => isMap(value));
  // If the caller selects columns, an array of numbers is a column of a single row, unless it stands beside a map.
  const isRow = (value: unknown) => typeof value === 'object' || (!hasColumns && looksLikeNumber(String(value)));
  const lists = arrays.filter(
    ({ name, value }) => name !== 'errors' && (value.length === 0 || maps.length > 0 || isRow(value[0])),
  );
  const [found, ...others] = lists.length + maps.length > 0 || hasColumns ? [...lists, ...maps] : arrays;
  if (found === undefined) return { description: 'one JSON object', values: [document], shape: 'object' };
  const names = listNames([found, ...others].map(({ name }) => name));
  if (others.length > 0) {
    const problem = `looks like a JSON object with several arrays${maps.length > 0 ? ' or maps' : ''} (${names})`;
    throw invalid(file, problem, 'extract one, or combine them into one array of rows, for example with jq');
  }
  if (Array.isArray(found.value)) return { description: `a JSON array (at ${names})`, values: found.value };
  if ('address' in document) {
    const problem = `looks like a JSON object with both an address and a map (at ${names}), so it may be one row or many`;
    throw invalid(file, problem, 'put the object in an array if it is one row, and otherwise extract the map');
  }
  return unwrapMap(found.value as Record<string, unknown>, names, file);
}

/** Returns a row for each member of a map: its address, followed by its value, or by that value's elements or members. */
function unwrapMap(map: Record<string, unknown>, name: string, file: RowFile): Unwrapped {
  const place = name && ` (at ${name})`;
  // An object keeps the order of the file, except for keys that are integers.
  const addresses = Object.keys(map);
  const others = addresses.filter((key) => !ADDRESS.test(key));
  if (others.length > 0) {
    const problem = `looks like a JSON map${place} in which ${others.length} of ${plural(addresses.length, 'key')} are not addresses (0x and 40 hexadecimal digits)`;
    throw invalid(file, problem, `correct or remove those keys, or ${convertMap(name && `.${name} | `)}`);
  }
  const values = addresses.map((address) => {
    const value = numeralOf(map[address]);
    if (Array.isArray(value)) return [address, ...value];
    // The address must remain the first column.
    const isFlat = isRecord(value) && !Object.keys(value).some((key) => key === 'address' || DIGITS.test(key));
    return isFlat ? { address, ...value } : { address, value };
  });
  return { description: `a JSON map of addresses${place}`, values, shape: 'map' };
}

const convertMap = (filter = ''): string =>
  `convert each member to a row with the columns key and value: jq -c '${filter}to_entries[]' (jq before 1.7 rounds large numbers)`;

/** Throws if an object of a valid JSON text repeats a key, because `JSON.parse` would keep only the last value. */
function checkKeysDiffer(text: string, file: RowFile): void {
  const open: Map<string, number>[] = [];
  for (const [token, key] of text.matchAll(/"([^"\\]*(?:\\.[^"\\]*)*)"(?:\s*:)?|[{}]/g)) {
    if (token === '{') open.push(new Map());
    if (token === '}') open.pop();
    if (key === undefined || !token.endsWith(':')) continue;
    const plain: string = key.includes('\\') ? JSON.parse(`"${key}"`) : key;
    const name = ADDRESS.test(plain) ? plain.toLowerCase() : plain;
    const seen = open.at(-1) as Map<string, number>;
    if (seen.has(name)) {
      const problem = `has a JSON object whose members ${seen.get(name)} and ${seen.size}, numbered from 0, have the same key`;
      throw invalid(file, problem, 'keep one of them, or write the rows as an array or as CSV');
    }
    seen.set(name, seen.size);
  }
}

const BINARY_FORMATS = { PK: 'a spreadsheet or ZIP archive', '\x1f\x8b': 'a gzip archive', PAR1: 'a Parquet file' };

/** Yields the text of a file in chunks, without a byte order mark. */
async function* textsOf(file: RowFile, onRead?: OnRead): AsyncGenerator<string, void> {
  let magic = '';
  let decoder = new TextDecoder('utf-8', { fatal: true });
  function decode(chunk?: Uint8Array): string {
    try {
      return decoder.decode(chunk, { stream: chunk !== undefined });
    } catch {
      const kind = Object.entries(BINARY_FORMATS).find(([prefix]) => magic.startsWith(prefix))?.[1];
      throw invalid(file, `is not UTF-8 text${kind ? `; it looks like ${kind}, so unpack it or save it as CSV` : ''}`);
    }
  }
  let bytes = 0;
  for await (const chunk of file.chunks()) {
    if (bytes === 0) magic = String.fromCharCode(...chunk.subarray(0, 4));
    // Excel's "Unicode Text" and Windows PowerShell's redirection write UTF-16.
    if (bytes === 0 && magic.startsWith('\xff\xfe')) decoder = new TextDecoder('utf-16le', { fatal: true });
    bytes += chunk.length;
    yield decode(chunk);
    onRead?.(bytes, file.bytes);
  }
  yield decode();
}

async function* parseCsv(texts: AsyncIterable<string>, delimiter: string, file: RowFile): ReturnType<Parser> {
  const { parse } = await import('csv-parse');
  const rows: Parsed[] = [];
  const parser = parse({
    delimiter,
    trim: true,
    skip_empty_lines: true,
    record_delimiter: ['\r\n', '\n', '\r'],
    max_record_size: ROW_CHARS_MAX,
    on_record(value, { lines }) {
      rows.push({ value, line: lines });
      return null;
    },
  });
  const ended = new Promise<void>((resolve, reject) => {
    parser.on('end', resolve).on('error', ({ lines, code }: Error & { lines?: number; code?: string }) => {
      // Omit the parser's message, which can quote private values.
      reject(
        invalid(file, `is not valid CSV at line ${lines} (${code})`, 'check the quotes and the number of columns'),
      );
    });
  });
  ended.catch(() => {});
  parser.resume();
  for await (const text of texts) {
    if (await new Promise((resolve) => parser.write(text, resolve))) await ended;
    yield rows.splice(0);
  }
  parser.end();
  await ended;
  yield rows;
}

/** Parses JSON Lines, or one value per line. Skips blank lines and lines that start with `#`. */
async function* parseLines(texts: AsyncIterable<string>, format: RowFormat, file: RowFile): ReturnType<Parser> {
  let line = 0;
  const parse = (lines: readonly string[]): Parsed[] => {
    const rows: Parsed[] = [];
    for (const untrimmed of lines) {
      line += 1;
      const text = untrimmed.trim();
      if (text === '' || text.startsWith('#')) continue;
      const value = format === 'jsonl' ? parseExactly(text) : text;
      if (value === undefined) throw invalid(file, `looks like JSON Lines, but line ${line} is not valid JSON`);
      rows.push({ value, line });
    }
    return rows;
  };
  let rest = '';
  for await (const text of texts) {
    const lines = (rest + text).split('\n');
    rest = lines.pop() as string;
    yield parse(lines);
    if (rest.length > ROW_CHARS_MAX)
      throw invalid(file, `has more than ${ROW_CHARS_MAX} characters in line ${line + 1}`);
  }
  yield parse([rest]);
}

/** Parses a JSON array of any length, by cutting it after the last complete element of each chunk. */
async function* parseArray(texts: AsyncIterable<string>, file: RowFile): ReturnType<Parser> {
  let pending = '';
  let count = 0;
  function parse(text: string): Parsed[] {
    const values = parseExactly(text) as unknown[] | undefined;
    if (values === undefined) {
      const where = count === 0 ? '' : ` after element ${count - 1}`;
      throw invalid(file, `looks like a JSON array, but is truncated or has a syntax error${where}`);
    }
    const rows = values.slice(count === 0 ? 0 : 1).map((value) => ({ value }));
    count += rows.length;
    return rows;
  }
  let depth = 0;
  let inString = false;
  let isEscaped = false;
  for await (const text of texts) {
    let cut = -1;
    for (let i = 0; i < text.length; i++) {
      const c = text[i];
      if (isEscaped) isEscaped = false;
      else if (c === '"') inString = !inString;
      else if (inString) isEscaped = c === '\\';
      else if (c === '[' || c === '{') depth += 1;
      else if (c === ']' || c === '}') depth -= 1;
      else if (c === ',' && depth === 1) cut = i;
    }
    if (cut >= 0) yield parse(`${pending}${text.slice(0, cut)}]`);
    // The placeholder stands for the earlier elements, so that a stray comma remains an error.
    pending = cut >= 0 ? `[null${text.slice(cut)}` : boundedJson(pending + text, file);
  }
  yield parse(pending);
}

function boundedJson(text: string, file: RowFile): string {
  if (text.length <= JSON_CHARS_MAX) return text;
  const limit = `${JSON_CHARS_MAX / 2 ** 20} MiB`;
  throw invalid(file, `has a JSON object or nested array of more than ${limit}`, 'convert it to JSON Lines or CSV');
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"?|-?\d[\d.eE+-]*/g;

/** Parses JSON and returns its numbers as strings. Returns undefined for invalid JSON. */
function parseExactly(text: string): unknown {
  const quote = (token: string): string => (token.startsWith('"') ? token : `"${token}"`);
  try {
    return JSON.parse(/(^|[[:,])\s*-?\d/.test(text) ? text.replace(STRING_OR_NUMBER, quote) : text);
  } catch {
    return undefined;
  }
}
