/** Parses the rows of CSV and of plain lists. header.ts decides where they start and what separates their cells. */
import { isComment, isEmptyLine, isEnsName, isNumeral, startsWithValue } from './cell-kinds.ts';
import { invalid, linesOf, type OnRead, type ParsedRow, ROW_CHARS_MAX, type RowFile } from './row-source.ts';

/** In order of preference. A comma comes last, because it also occurs inside numbers. */
export const DELIMITER_NAMES: Readonly<Record<string, string>> = { '\t': 'tabs', ';': 'semicolons', ',': 'commas' };
export const DELIMITERS = Object.keys(DELIMITER_NAMES);
/** A longer number is an address or a hash. */
const AMOUNT_DIGITS_MAX = 30;

/** Splits each record into its cells, without the white space around them. A record with broken quotes gives undefined. */
export async function splitRecords(records: readonly string[], delimiter: string): Promise<(string[] | undefined)[]> {
  const hasQuote = (record: string): boolean => record.includes('"');
  const quoted = records.filter(hasQuote);
  const parsed = (quoted.length === 0 ? [] : await parseQuoted(quoted, delimiter)).values();
  // Splitting is several times faster than the parser, and most records have no quotes.
  return records.map((record) =>
    hasQuote(record) ? parsed.next().value : record.split(delimiter).map((cell) => cell.trim()),
  );
}

async function parseQuoted(records: readonly string[], delimiter: string): Promise<(string[] | undefined)[]> {
  const { parse } = await import('csv-parse/sync');
  function tryParse(text: string): string[][] | undefined {
    try {
      return parse(text, { delimiter, trim: true, relax_column_count: true, record_delimiter: ['\r\n', '\n', '\r'] });
    } catch {
      // The parser's message can quote private values.
      return undefined;
    }
  }
  return tryParse(records.join('')) ?? records.map((record) => tryParse(record)?.[0]);
}

/** Whether text opens or closes a quoted cell. A record continues in the next line while a cell is open. */
export function hasOddQuotes(text: string): boolean {
  let isOdd = false;
  for (let at = text.indexOf('"'); at >= 0; at = text.indexOf('"', at + 1)) isOdd = !isOdd;
  return isOdd;
}

/** How the lines of a file become rows. */
export interface Dialect {
  /** Undefined in a plain list, whose rows are strings. */
  readonly delimiter: string | undefined;
  /** Whether there are several columns. */
  readonly isTable: boolean;
  /** The number of lines that the titles and the header take. */
  readonly linesBefore: number;
  /** For each column of CSV, whether the caller may read it. */
  readonly isUsed?: readonly boolean[];
}

/** The text of a row, and the line on which it starts. */
interface Unsplit {
  value: string;
  readonly line: number;
  readonly hasLines?: boolean;
}

/** Removes the text between quotes. */
export const unquote = (text: string): string => text.replaceAll(/"[^"]*"/g, '""');

/**
 * Whether two stray quotes have evidently joined rows, because two lines of the record each look like one. Such a line has as
 * many cells, and either names a member in a used column, or has the same spacing and numbers in the same used columns.
 */
function hidesRow(text: string, cells: readonly string[], delimiter: string, isUsed: readonly boolean[] = []): boolean {
  const isMember = (cell: string): boolean => isEnsName(cell) || (isNumeral(cell) && cell.length > AMOUNT_DIGITS_MAX);
  const isSpaced = (line: string): boolean => line.includes(`${delimiter} `);
  const isLike = (part: string, at: number): boolean => !isUsed[at] || (isNumeral(part) && !isMember(cells[at] ?? ''));
  const spaced = isSpaced(unquote(text));
  const rows = text.split(/[\r\n]+/).filter((line) => {
    const parts = line.split(delimiter);
    const hasMember = parts.some((part, at) => isUsed[at] && isMember(part));
    return parts.length === cells.length && (hasMember || (isSpaced(line) === spaced && parts.every(isLike)));
  });
  return rows.length > 1;
}

/**
 * Yields the rows of a file, and passes the line of each comment that begins with a value to `onCommentedOut`. Throws
 * `file_invalid` for broken quotes, and for a line that may or may not be a row.
 */
export async function* parseDelimited(
  file: RowFile,
  { delimiter, isTable, linesBefore, isUsed }: Dialect,
  onCommentedOut: (line: number) => void,
  onRead?: OnRead,
): AsyncGenerator<ParsedRow[], void> {
  const quoting = 'remove it, or put the whole cell in quotes and double each quote inside it';
  const brokenQuotes = (line: number) => invalid(file, `has a misplaced or unclosed quote in line ${line}`, quoting);
  const joining = 'if they are rows, remove the quotes around them; if they are the text of a cell, put it on one line';
  const joinedRows = (line: number) => invalid(file, `has lines like rows after a quote in line ${line}`, joining);
  const checkWidth = isUsed && widthCheck(file, isUsed);
  /** Since the last row, the first line such as `#####`, and whether there was a comment with text for it to frame. */
  let [barLine, hasText] = [0, false];
  function endComments(): void {
    if (barLine > 0 && !hasText) {
      const problem = `has only # in line ${barLine}, which is how a spreadsheet shows a number in a narrow column`;
      throw invalid(file, problem, 'widen the column and export it again, or delete the line if it is a comment');
    }
    barLine = 0;
    hasText = false;
  }
  let line = 0;
  let open: Unsplit | undefined;
  for await (const lines of linesOf(file, onRead)) {
    const records: Unsplit[] = [];
    for (const text of lines) {
      line += 1;
      if (line <= linesBefore) continue;
      if (open) {
        open.value += text;
        if (open.value.length > ROW_CHARS_MAX) throw brokenQuotes(open.line);
        if (!hasOddQuotes(text)) continue;
        records.push(open);
        open = undefined;
        continue;
      }
      const trimmed = text.trim();
      if (isEmptyLine(trimmed)) continue;
      if (isComment(trimmed, isTable ? delimiter : undefined)) {
        if (/^#{3,}$/.test(trimmed)) barLine ||= line;
        else hasText = true;
        if (startsWithValue(trimmed)) onCommentedOut(line);
        continue;
      }
      if (isTable && trimmed.startsWith('# ')) {
        const remedy = 'delete it if it is a comment, and otherwise put its first cell in quotes';
        throw invalid(file, `has values after a # in line ${line}, which may be a comment or a row`, remedy);
      }
      endComments();
      if (delimiter === undefined) records.push({ value: trimmed, line });
      else if (hasOddQuotes(text)) open = { value: text, line, hasLines: true };
      else records.push({ value: text, line });
    }
    if (delimiter === undefined) {
      yield records;
      continue;
    }
    const texts = records.map(({ value }) => value);
    const cells = await splitRecords(texts, delimiter);
    const rows = records.map(({ line }, i) => ({ value: cells[i], line }));
    const end = rows.findIndex(
      ({ value }, i) => !value || (records[i]?.hasLines && hidesRow(texts[i] as string, value, delimiter, isUsed)),
    );
    yield end < 0 ? rows : rows.slice(0, end);
    if (end >= 0) throw (cells[end] ? joinedRows : brokenQuotes)((rows[end] as { line: number }).line);
    for (const [i, record] of records.entries()) checkWidth?.(record, cells[i] as string[]);
  }
  if (open) throw brokenQuotes(open.line);
  endComments();
}

/**
 * A row may omit unused cells at its end, or have extra empty ones. The number of cells then no longer reveals a stray
 * separator, as in `1,000`, which pushes a number past the last used column. So a file may have such rows or such numbers,
 * but not both.
 */
function widthCheck(file: RowFile, isUsed: readonly boolean[]): (record: Unsplit, cells: readonly string[]) => void {
  const [width, usedWidth] = [isUsed.length, isUsed.lastIndexOf(true) + 1];
  const remedy = 'give every row, and the header, the same number of separators';
  let [unevenLine, numberLine] = [0, 0];
  return ({ value, line }, cells) => {
    // A row without a used cell, or with an extra value, gets its own error.
    if (cells.length < usedWidth || hasExtraCells(cells, width)) return;
    if (cells.length !== width) unevenLine ||= line;
    if (cells.length < width && !/[\r\n]$/.test(value)) {
      throw invalid(file, `ends inside line ${line}, which lacks columns`, `if the file is complete, ${remedy}`);
    }
    const isNumber = (cell: string): boolean => isNumeral(cell) || (cells.length > width && /^\d/.test(cell));
    if (numberLine === 0 && cells.some((cell, at) => at >= usedWidth && isNumber(cell))) numberLine = line;
    if (unevenLine === 0 || numberLine === 0) return;
    const problem = `does not have ${width} cells in line ${unevenLine}, so its numbers may be in the wrong columns (see line ${numberLine})`;
    throw invalid(file, problem, remedy);
  };
}

/** Whether a row has a value beyond the first `width` cells. */
export const hasExtraCells = (cells: readonly string[], width: number): boolean =>
  cells.length > width && cells.slice(width).some((cell) => cell !== '');
