/**
 * Reads and validates leaves from arrays, iterables, async iterables and files. Errors identify an invalid leaf by
 * index and, in a line-based or CSV file, by line number.
 */
import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { pipeline } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { findLeafColumn, messageOf, parseElement, type RawLeaf, textLeaves, ZkraftError } from '../../common/index.ts';
import { checkLeaf } from './shape.ts';

/** An element of the BN254 scalar field, as a bigint or a string matching `0|[1-9][0-9]*` or `0x[0-9a-fA-F]{1,64}`. */
export type Leaf = bigint | string;
export type Leaves = readonly Leaf[] | Iterable<Leaf> | AsyncIterable<Leaf> | LeafFile;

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
    const { format } = this.#options;
    const batches = format === 'csv' ? batchesOf(this.#csvLeaves()) : textLeaves(this.#texts(), this.#name, format);
    let index = 0;
    for await (const batch of batches) {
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
          column = findLeafColumn(record, this.#options.column, this.#name);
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
    return new ZkraftError('file_not_found', `${this.#name} cannot be read: ${messageOf(cause)}`, {
      field: 'leaves',
      cause,
    });
  }
}
