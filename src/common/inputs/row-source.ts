/** What the parsers of rows share: a file's text and lines, and the wording of errors, which quote no value. */
import { ZkraftError } from '../core/errors.ts';
import { splitLines } from '../core/lines.ts';
import { decodeChunks } from './text.ts';

/** Maximum length of one row, or of the header, in a format that is read by lines. */
export const ROW_CHARS_MAX = 2 ** 20;
const NAMES_LISTED_MAX = 30;

/** The files that users most often mistake for text, by their first bytes. */
const SIGNATURES = {
  'PK\x03\x04': 'a spreadsheet or ZIP archive',
  '\xd0\xcf\x11\xe0': 'an Excel workbook',
  '\x1f\x8b': 'a gzip archive',
  'PAR1\x15': 'a Parquet file',
};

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

export type OnRead = (bytes: number, bytesTotal: number) => void;

export interface ParsedRow {
  /**
   * The cells of a CSV row, a line of text, or a JSON value. Every JSON number becomes a string with the same digits,
   * so that it loses no precision.
   */
  readonly value: unknown;
  /** The line on which the row starts, from 1. Undefined in a JSON array, whose elements can share a line. */
  readonly line?: number | undefined;
  /** The line on which an element of a JSON array, or a member of a map, starts. */
  readonly elementLine?: number | undefined;
}

/** Reads a file from its start, and yields its rows in batches of any size. */
export type Parser = (onRead?: OnRead) => AsyncGenerator<ParsedRow[], void>;

export const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Returns the member or element of a JSON value at a path, if there is one. */
export const memberAt = (value: unknown, path: readonly string[]): unknown =>
  path.reduce(
    (parent, key) => (typeof parent === 'object' ? (parent as Record<string, unknown> | null)?.[key] : undefined),
    value,
  );

export const invalid = (file: RowFile, problem: string, remedy?: string): ZkraftError =>
  new ZkraftError('file_invalid', `${file.name} ${problem}`, { field: file.field, remedy });

/** Whether a header cell or a JSON key may appear in an error. Some files have addresses or other data there. */
export const isPrintable = (name: string): boolean =>
  /^[\p{L}_#][\p{L}\p{N}\p{Sc}_ .()#/%?-]{0,39}$/u.test(name) && !/[0-9a-f]{8}|\d{5}/i.test(name);

export function listNames(names: readonly string[]): string {
  const listed = names.slice(0, NAMES_LISTED_MAX).map((name, i) => (isPrintable(name) ? name : `(number ${i + 1})`));
  return [...listed, ...(names.length > listed.length ? [`and ${names.length - listed.length} more`] : [])].join(', ');
}

/** Yields the text of a file in chunks. */
export function textsOf(file: RowFile, onRead?: OnRead): AsyncGenerator<string, void> {
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    let bytes = 0;
    for await (const chunk of file.chunks()) {
      const start = bytes === 0 ? String.fromCharCode(...chunk.subarray(0, 5)) : '';
      const kind = Object.entries(SIGNATURES).find(([signature]) => start.startsWith(signature))?.[1];
      if (kind) throw invalid(file, `is not text; it looks like ${kind}`, 'unpack it, or save it as CSV');
      bytes += chunk.length;
      yield chunk;
      onRead?.(bytes, file.bytes);
    }
  }
  return decodeChunks(chunks());
}

/** Yields the lines of a file in batches, each with its line end. */
export const linesOf = (file: RowFile, onRead?: OnRead): AsyncGenerator<string[], void> =>
  splitLines(textsOf(file, onRead), ROW_CHARS_MAX, (line) =>
    invalid(file, `has more than ${ROW_CHARS_MAX} characters in line ${line}`, 'put each row on a line of its own'),
  );
