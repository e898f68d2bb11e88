/** Parses the rows of CSV and of plain lists. header.ts decides where they start and what separates their cells. */
import { isComment, isEmptyLine, isNumeral, startsWithValue } from './cell-kinds.ts';
import { invalid, linesOf, type OnRead, type ParsedRow, ROW_CHARS_MAX, type RowFile } from './row-source.ts';

/** In order of preference. A comma comes last, because it also occurs inside numbers. */
export const DELIMITERS = ['\t', ';', ','];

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

/** Splits one line that a user typed or pasted into cells. Broken quotes stay in the cells. */
export async function splitRow(text: string): Promise<string[]> {
  const unquoted = text.trim().replaceAll(/"[^"]*"/g, '');
  const delimiter = DELIMITERS.find((candidate) => unquoted.includes(candidate)) ?? ',';
  return (await splitRecords([text.trim()], delimiter))[0] ?? text.split(delimiter);
}

/** How the lines of a file become rows. */
export interface Dialect {
  /** Undefined in a plain list, whose rows are strings. */
  readonly delimiter: string | undefined;
  /** Whether there are several columns. */
  readonly isTable: boolean;
  /** The number of lines that the titles and the header take. */
  readonly linesBefore: number;
  /** For each cell of the header, whether the caller is known to read its column. */
  readonly isUsed?: readonly boolean[];
}

/** The text of a row, and the line on which it starts. */
interface Unsplit {
  value: string;
  readonly line: number;
  readonly hasLines?: boolean;
}

/** Whether two lines of a record each look like a whole row, as they do when two stray quotes have joined some rows. */
function hidesRow(text: string, cells: readonly string[], delimiter: string): boolean {
  const isRow = (parts: readonly string[]): boolean =>
    parts.length === cells.length && parts.some((part, i) => isNumeral(part) && isNumeral(cells[i] as string));
  return text.split(/[\r\n]+/).filter((line) => isRow(line.split(delimiter))).length > 1;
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
  const brokenQuotes = (line: number) =>
    invalid(
      file,
      `has a misplaced or unclosed quote in line ${line}`,
      'remove it, or put the whole cell in quotes and double each quote inside it',
    );
  const bars = new BarCheck(file);
  const shortRows = isUsed && new ShortRowCheck(file, isUsed);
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
        bars.addComment(trimmed, line);
        if (startsWithValue(trimmed)) onCommentedOut(line);
        continue;
      }
      if (isTable && trimmed.startsWith('# ')) {
        const remedy = 'delete it if it is a comment, and otherwise put its first cell in quotes';
        throw invalid(file, `has values after a # in line ${line}, which may be a comment or a row`, remedy);
      }
      bars.addRow();
      if (delimiter === undefined) records.push({ value: trimmed, line });
      else if (hasOddQuotes(text)) open = { value: text, line, hasLines: true };
      else records.push({ value: text, line });
    }
    if (delimiter === undefined) {
      yield records;
      continue;
    }
    const cells = await splitRecords(
      records.map(({ value }) => value),
      delimiter,
    );
    const rows = records.map(({ line }, i) => ({ value: cells[i], line }));
    const broken = records.findIndex(
      (record, i) => !cells[i] || (record.hasLines && hidesRow(record.value, cells[i], delimiter)),
    );
    yield broken < 0 ? rows : rows.slice(0, broken);
    if (broken >= 0) throw brokenQuotes((rows[broken] as { line: number }).line);
    for (const [i, record] of records.entries()) shortRows?.add(record, cells[i] as string[]);
  }
  if (open) throw brokenQuotes(open.line);
  bars.addRow();
}

/** Refuses a line such as `#####`, with which a spreadsheet replaces a wide number, unless it frames a comment. */
class BarCheck {
  readonly #file: RowFile;
  /** The first such line since the last row, and whether a comment with text has come since that row. */
  #bar: number | undefined;
  #hasText = false;

  constructor(file: RowFile) {
    this.#file = file;
  }

  addComment(text: string, line: number): void {
    if (/^#{3,}$/.test(text)) this.#bar ??= line;
    else this.#hasText = true;
  }

  addRow(): void {
    if (this.#bar !== undefined && !this.#hasText) {
      const problem = `has only # in line ${this.#bar}, which is how a spreadsheet shows a number in a narrow column`;
      throw invalid(this.#file, problem, 'widen the column and export it again, or delete the line if it is a comment');
    }
    this.#bar = undefined;
    this.#hasText = false;
  }
}

/**
 * A row may omit cells at its end. The number of cells then no longer reveals a stray separator, as in `1,000`, which moves
 * a number into an unused column. So a file may have short rows or numbers in unused columns, but not both.
 */
class ShortRowCheck {
  readonly #file: RowFile;
  readonly #isUsed: readonly boolean[];
  #shortLine: number | undefined;
  #numberLine: number | undefined;

  constructor(file: RowFile, isUsed: readonly boolean[]) {
    this.#file = file;
    this.#isUsed = isUsed;
  }

  add({ value, line }: Unsplit, cells: readonly string[]): void {
    const remedy = 'give every row as many separators as the header has';
    // A row with too many cells, or without a used one, gets its own error.
    if (cells.length > this.#isUsed.length || this.#isUsed.includes(true, cells.length)) return;
    if (cells.length < this.#isUsed.length) {
      this.#shortLine ??= line;
      if (!/[\r\n]$/.test(value)) {
        throw invalid(
          this.#file,
          `ends inside line ${line}, which lacks columns`,
          `if the file is complete, ${remedy}`,
        );
      }
    }
    if (this.#numberLine === undefined && cells.some((cell, i) => !this.#isUsed[i] && isNumeral(cell)))
      this.#numberLine = line;
    if (this.#shortLine === undefined || this.#numberLine === undefined) return;
    const problem = `lacks columns in line ${this.#shortLine}, so its numbers may be in the wrong columns (see line ${this.#numberLine})`;
    throw invalid(this.#file, problem, remedy);
  }
}
