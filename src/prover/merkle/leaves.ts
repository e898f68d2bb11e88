/**
 * Reads and validates leaves from arrays, iterables, async iterables and files. Errors identify an invalid leaf by
 * index and, in a line-based or CSV file, by line number.
 */
import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { pipeline } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { parseElement, ZkraftError } from '../../common/index.ts';
import { checkLeaf } from './shape.ts';

/** An element of the BN254 scalar field, as a bigint or a string matching `0|[1-9][0-9]*` or `0x[0-9a-fA-F]{1,64}`. */
export type Leaf = bigint | string;
export type Leaves = readonly Leaf[] | Iterable<Leaf> | AsyncIterable<Leaf> | LeafFile;

/** An unvalidated leaf in a file. */
interface RawLeaf {
  readonly leaf: string;
  readonly line?: number;
}

/** Maximum number of items that `batchesOf` yields together. Batching amortizes the promise overhead. */
const BATCH = 1024;

/**
 * Parses and validates a leaf. Throws `invalid_leaf` with a message that names `field` and, unless the leaf is a
 * bigint, `location`.
 */
export function parseLeaf(leaf: unknown, field: string, location = ''): bigint {
  if (typeof leaf === 'bigint') {
    checkLeaf(leaf, field);
    return leaf;
  }
  try {
    return parseElement(leaf, `${field}${location}`, 'invalid_leaf');
  } catch (cause) {
    throw new ZkraftError('invalid_leaf', (cause as Error).message, { field, cause });
  }
}

/** Yields validated leaves in batches. Throws `invalid_leaves` if the source has an unsupported type. */
export async function* leafBatches(leaves: Leaves): AsyncGenerator<bigint[], void> {
  if (leaves instanceof LeafFile) return yield* leaves.values();
  if (typeof leaves !== 'object' || leaves === null || !(Symbol.iterator in leaves || Symbol.asyncIterator in leaves)) {
    throw new ZkraftError('invalid_leaves', 'leaves must be an array, an iterable or a LeafFile', { field: 'leaves' });
  }
  let index = 0;
  for await (const batch of batchesOf<Leaf>(leaves)) {
    if (index > 0) await nextTurn();
    yield batch.map((leaf) => parseLeaf(leaf, `leaves[${index++}]`));
  }
}

async function* batchesOf<T>(items: Iterable<T> | AsyncIterable<T>): AsyncGenerator<T[], void> {
  const batch: T[] = [];
  if (Symbol.asyncIterator in items) {
    for await (const item of items) if (batch.push(item) === BATCH) yield batch.splice(0);
  } else {
    for (const item of items) if (batch.push(item) === BATCH) yield batch.splice(0);
  }
  yield batch;
}

/**
 * Maximum number of unparsed characters carried from one file chunk to the next. The limit bounds memory use and far
 * exceeds the length of a leaf.
 */
const TEXT_CHARS_MAX = 4096;
const CSV_ROW_BYTES_MAX = 1024 * 1024;
const CHUNK_BYTES = 64 * 1024;

export interface LeafFileOptions {
  /** Name of the file in error messages. Default: its path. */
  readonly name?: string | undefined;
  /**
   * Default: `csv` if `column` is given or the path ends in `.csv`, `json` if the first non-whitespace character is
   * `[`, and otherwise `lines`.
   */
  readonly format?: 'json' | 'lines' | 'csv' | undefined;
  /** CSV column that holds the leaves: a header name, or a number starting at 1. Optional if there is one column. */
  readonly column?: string | number | undefined;
  /** Called after each chunk with the bytes read so far and the file size. */
  readonly onRead?: ((bytes: number, bytesTotal: number) => void) | undefined;
}

/** An incremental parser that returns the complete leaves in each chunk. `last` is true at the end of the file. */
interface LeafParser {
  parse(text: string, last: boolean): RawLeaf[];
}

/**
 * A UTF-8 file of leaves, read as a stream, in one of these formats:
 * - `json`: an array of strings.
 * - `lines`: one leaf per line. Blank lines and lines that start with `#` are ignored.
 * - `csv`: comma-separated values with the leaves in one column. The first row is a header if the column is selected
 *   by name, or if the column's first value looks like a name.
 */
export class LeafFile {
  readonly #path: string;
  readonly #name: string;
  readonly #options: LeafFileOptions;

  /** Throws `usage` if a column is given for a format other than CSV. */
  constructor(path: string, options: LeafFileOptions = {}) {
    const { column, format = column !== undefined || /\.csv$/i.test(path) ? 'csv' : undefined } = options;
    if (column !== undefined && format !== 'csv') {
      throw new ZkraftError('usage', `the ${format} format has no columns; omit the column`, { field: 'column' });
    }
    this.#path = path;
    this.#name = options.name ?? path;
    this.#options = { ...options, format };
  }

  /**
   * Reads the file from its start and yields the leaves in batches. Throws `file_not_found`, `file_invalid`,
   * `invalid_leaf` or any error from `onRead`.
   */
  async *values(): AsyncGenerator<bigint[], void> {
    let index = 0;
    for await (const batch of this.#options.format === 'csv' ? batchesOf(this.#csvLeaves()) : this.#textLeaves()) {
      if (batch.length === 0) continue;
      yield batch.map(({ leaf, line }) =>
        parseLeaf(
          leaf,
          `leaves[${index++}]`,
          line === undefined ? ` (${this.#name})` : ` (${this.#name}, line ${line})`,
        ),
      );
    }
  }

  async *#textLeaves(): AsyncGenerator<RawLeaf[], void> {
    const parserFor = (start: string): LeafParser => {
      const format = this.#options.format ?? (start.trimStart().startsWith('[') ? 'json' : 'lines');
      return format === 'json' ? new JsonParser(this.#name) : new LineParser(this.#name);
    };
    let parser: LeafParser | undefined;
    let leadingSpace = '';
    for await (const text of this.#texts()) {
      if (parser !== undefined) yield parser.parse(text, false);
      else if (text.trim() === '') leadingSpace = carryOver(leadingSpace + text, this.#name);
      else {
        parser = parserFor(text);
        // Include leading blank lines, so that line numbers are correct.
        yield parser.parse(leadingSpace + text, false);
      }
    }
    yield (parser ?? parserFor('')).parse('', true);
  }

  async *#csvLeaves(): AsyncGenerator<RawLeaf, void> {
    const { CsvError, parse } = await import('csv-parse');
    const parser = parse({
      info: true,
      trim: true,
      skip_empty_lines: true,
      record_delimiter: ['\r\n', '\n', '\r'],
      max_record_size: CSV_ROW_BYTES_MAX,
    });
    // The callback can ignore a read error, because iterating over `rows` throws the same error.
    const rows: AsyncIterable<{ record: string[]; info: { lines: number } }> = pipeline(
      this.#texts(),
      parser,
      () => {},
    );
    let column: { index: number; hasHeader: boolean } | undefined;
    try {
      for await (const { record, info } of rows) {
        if (column === undefined) {
          column = this.#findColumn(record);
          if (column.hasHeader) continue;
        }
        yield { leaf: record[column.index] as string, line: info.lines };
      }
    } catch (error) {
      if (!(error instanceof CsvError)) throw error;
      // Omit the parser's message, which can quote private values.
      const text = `${this.#name} is not valid CSV at line ${error.lines} (${error.code}); check the quotes and the number of columns`;
      throw new ZkraftError('file_invalid', text, { field: 'leaves' });
    }
  }

  #findColumn(firstRow: readonly string[]): { index: number; hasHeader: boolean } {
    const column = String(this.#options.column ?? (firstRow.length === 1 ? 1 : 0));
    const isNumber = /^\d+$/.test(column);
    const index = isNumber ? Number(column) - 1 : firstRow.indexOf(column);
    const value = firstRow[index];
    if (value === undefined || (!isNumber && firstRow.lastIndexOf(column) !== index)) {
      const text = `select the column of ${this.#name} that holds the leaves, by a name that occurs once in its first row or by a number from 1 to ${firstRow.length}`;
      throw new ZkraftError('file_invalid', text, { field: 'column' });
    }
    // A malformed number, such as hexadecimal digits without 0x, must be reported and not skipped as a header.
    return { index, hasHeader: !isNumber || (/^[\p{L}_]/u.test(value) && !/^[0-9a-f]{8,}$/i.test(value)) };
  }

  /** Yields the text of the file in chunks, without a byte order mark. */
  async *#texts(): AsyncGenerator<string, void> {
    const bytesTotal = await this.#bytes();
    const decoder = new TextDecoder('utf-8', { fatal: true });
    const decode = (chunk?: Uint8Array): string => {
      try {
        return chunk ? decoder.decode(chunk, { stream: true }) : decoder.decode();
      } catch (cause) {
        throw new ZkraftError('file_invalid', `${this.#name} is not UTF-8 text`, { field: 'leaves', cause });
      }
    };
    let bytes = 0;
    for await (const chunk of this.#chunks()) {
      bytes += chunk.length;
      yield decode(chunk);
      this.#options.onRead?.(bytes, bytesTotal);
    }
    yield decode();
  }

  /** Streams the file and maps I/O errors to `file_not_found`. Errors thrown by the consumer are not mapped. */
  async *#chunks(): AsyncGenerator<Uint8Array, void> {
    try {
      yield* createReadStream(this.#path, { highWaterMark: CHUNK_BYTES }) as AsyncIterable<Uint8Array>;
    } catch (cause) {
      throw this.#unreadable(cause);
    }
  }

  async #bytes(): Promise<number> {
    const found = await stat(this.#path).catch((cause: unknown) => {
      throw this.#unreadable(cause);
    });
    if (found.isFile()) return found.size;
    throw new ZkraftError('file_invalid', `${this.#name} is not a regular file`, { field: 'leaves' });
  }

  #unreadable(cause: unknown): ZkraftError {
    const reason = cause instanceof Error ? cause.message : String(cause);
    return new ZkraftError('file_not_found', `${this.#name} cannot be read: ${reason}`, { field: 'leaves', cause });
  }
}

class LineParser implements LeafParser {
  readonly #name: string;
  #rest = '';
  #line = 0;

  constructor(name: string) {
    this.#name = name;
  }

  parse(text: string, last: boolean): RawLeaf[] {
    const lines = (this.#rest + text).split('\n');
    this.#rest = last ? '' : carryOver(lines.pop() ?? '', this.#name);
    const leaves: RawLeaf[] = [];
    for (const line of lines) {
      this.#line += 1;
      const leaf = line.trim();
      if (leaf !== '' && !leaf.startsWith('#')) leaves.push({ leaf, line: this.#line });
    }
    return leaves;
  }
}

/** A parser for one JSON array of strings. Escape sequences are not supported, because no leaf needs them. */
class JsonParser implements LeafParser {
  readonly #name: string;
  #rest = '';
  #next: 'open' | 'first' | 'value' | 'comma' | 'end' = 'open';
  #count = 0;

  constructor(name: string) {
    this.#name = name;
  }

  parse(text: string, last: boolean): RawLeaf[] {
    const all = this.#rest + text;
    const leaves: RawLeaf[] = [];
    let at = 0;
    for (; at < all.length; at++) {
      const c = all.charAt(at);
      if (c === ' ' || c === '\n' || c === '\r' || c === '\t') continue;
      if (c === '"' && (this.#next === 'first' || this.#next === 'value')) {
        const end = all.indexOf('"', at + 1);
        if (end < 0) break;
        leaves.push({ leaf: all.slice(at + 1, end) });
        this.#count += 1;
        this.#next = 'comma';
        at = end;
      } else this.#step(c);
    }
    this.#rest = carryOver(all.slice(at), this.#name);
    if (last && this.#next !== 'end') throw this.#syntaxError('it ends in the middle of the array');
    return leaves;
  }

  #step(c: string): void {
    if (c === '[' && this.#next === 'open') this.#next = 'first';
    else if (this.#next === 'open') throw this.#syntaxError('it does not start with [');
    else if (c === ',' && this.#next === 'comma') this.#next = 'value';
    else if (c === ']' && (this.#next === 'first' || this.#next === 'comma')) this.#next = 'end';
    else if (this.#next === 'first' || this.#next === 'value') {
      const field = `leaves[${this.#count}]`;
      const text = `${field} (${this.#name}) is not a string; write leaves as strings, such as "7"`;
      throw new ZkraftError('invalid_leaf', text, { field });
    } else throw this.#syntaxError(this.#next === 'end' ? 'unexpected text follows the array' : 'a comma is missing');
  }

  #syntaxError(reason: string): ZkraftError {
    const text = `${this.#name} is not a JSON array of strings: ${reason} (after ${this.#count} leaves)`;
    return new ZkraftError('file_invalid', text, { field: 'leaves' });
  }
}

/** Returns the text to carry over to the next chunk, or throws `file_invalid` if the text is too long. */
function carryOver(text: string, name: string): string {
  if (text.length <= TEXT_CHARS_MAX) return text;
  throw new ZkraftError('file_invalid', `${name} contains a line or value of more than ${TEXT_CHARS_MAX} characters`, {
    field: 'leaves',
  });
}
