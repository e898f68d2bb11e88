/** Guesses the format of a file of rows from its name and its start, and chooses the parser. */
import { DELIMITER_NAMES, parseDelimited } from './delimited.ts';
import { type Head, type HeaderOptions, PLAIN_LIST, readHead } from './header.ts';
import { startsJsonInString, treeInString, type Unwrapped, unwrap } from './json-layouts.ts';
import { linesOfMembers, parseArray, parseJsonLines, quoteNumbers, readDocument, tryParse } from './json-rows.ts';
import { type ParsedRow, type Parser, ROW_CHARS_MAX, type RowFile, textsOf } from './row-source.ts';

export const ROW_FORMATS = ['csv', 'json', 'jsonl', 'lines'] as const;
export type RowFormat = (typeof ROW_FORMATS)[number];

export const BATCH_ROWS = 1024;

export interface RowOptions extends HeaderOptions {
  /** Default: detected from the extension and the first lines. */
  readonly format?: RowFormat | undefined;
  /** Returns the rows of a JSON object whose layout the caller recognizes, and a description of that layout. */
  readonly unwrap?: (document: Readonly<Record<string, unknown>>) => Unwrapped | undefined;
  /** Rows that the caller has already extracted from the file. */
  readonly rows?: Unwrapped;
}

interface Layout extends Omit<Unwrapped, 'values' | 'container'>, Pick<Head, 'names' | 'skipped' | 'isUsed'> {
  readonly format: RowFormat;
  readonly parse: Parser;
}

export async function detectLayout(
  file: RowFile,
  options: RowOptions,
  onCommentedOut: (line: number) => void,
): Promise<Layout> {
  if (options.rows) return inMemory(options.rows);
  let head = '';
  for await (const text of textsOf(file)) {
    head += text;
    if (head.length > ROW_CHARS_MAX) break;
  }
  if (startsJsonInString(head)) throw treeInString(file, []);
  const format = options.format ?? jsonFormatOf(file, head);
  if (format === 'jsonl')
    return { format, description: 'JSON Lines', parse: (onRead) => parseJsonLines(file, onCommentedOut, onRead) };
  if (format === 'json') {
    if (/^\s*\[/.test(head))
      return { format, description: 'a JSON array', parse: (onRead) => parseArray(file, onRead) };
    const document = await readDocument(file);
    return inMemory(options.unwrap?.(document) ?? unwrap(document, options, file));
  }
  const isCsv = format === 'csv' || /\.[ct]sv$/i.test(file.path);
  const found = format === 'lines' ? PLAIN_LIST : await readHead(file, options, isCsv);
  const csv = found.delimiter === ',' ? 'CSV' : `CSV (separated by ${DELIMITER_NAMES[found.delimiter as string]})`;
  return {
    ...found,
    format: found.delimiter ? 'csv' : 'lines',
    description: found.delimiter ? csv : 'a list with one value per line',
    parse: (onRead) => parseDelimited(file, found, onCommentedOut, onRead),
  };
}

/** Returns the format of a file that starts with `head`, if it is one of the JSON formats. */
function jsonFormatOf({ path }: RowFile, head: string): RowFormat | undefined {
  if (/\.(jsonl|ndjson)$/i.test(path)) return 'jsonl';
  // A title or a name in brackets begins with a letter.
  if (!/^\s*(\{|\[(?!\p{L}))/u.test(head)) return undefined;
  const [firstLine = '', ...others] = head.trim().split(/[\r\n]+/, 2);
  return others.length > 0 && tryParse(quoteNumbers(firstLine)) ? 'jsonl' : 'json';
}

function inMemory({ values, container = values, ...layout }: Unwrapped): Layout {
  const lines = linesOfMembers(container);
  async function* parse(): AsyncGenerator<ParsedRow[], void> {
    for (let at = 0; at < values.length; at += BATCH_ROWS) {
      yield values.slice(at, at + BATCH_ROWS).map((value, i) => ({ value, elementLine: lines?.[at + i] }));
    }
  }
  return { format: 'json', parse, ...layout };
}
