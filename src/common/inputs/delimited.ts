/** Parses the rows of CSV and of plain lists. header.ts decides where they start and what separates their cells. */
import { isComment, isEmptyLine } from './cell-kinds.ts';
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
  /** The cells of the header. */
  readonly names?: readonly string[];
}

/** Yields the rows of a file. Throws `file_invalid` for broken quotes, and for a line that may or may not be a row. */
export async function* parseDelimited(
  file: RowFile,
  { delimiter, isTable, linesBefore, names }: Dialect,
  onRead?: OnRead,
): AsyncGenerator<ParsedRow[], void> {
  const brokenQuotes = (line: number) =>
    invalid(
      file,
      `has a misplaced or unclosed quote in line ${line}`,
      'remove it, or put the whole cell in quotes and double each quote inside it',
    );
  const bars = new BarCheck(file);
  const shortRows = names && new ShortRowCheck(file, names.length);
  let line = 0;
  let open: { value: string; line: number } | undefined;
  for await (const lines of linesOf(file, onRead)) {
    const records: { value: string; line: number }[] = [];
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
        continue;
      }
      bars.addRow();
      if (delimiter === undefined) records.push({ value: trimmed, line });
      else if (hasOddQuotes(text)) open = { value: text, line };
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
    const broken = cells.indexOf(undefined);
    yield broken < 0 ? rows : rows.slice(0, broken);
    if (broken >= 0) throw brokenQuotes((rows[broken] as { line: number }).line);
    for (const [i, record] of records.entries()) shortRows?.add(record, (cells[i] as string[]).length, delimiter);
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
 * A row may omit cells at its end. The number of cells then no longer reveals `1,000` or a truncated file, so this check
 * refuses the rows that could be either.
 */
class ShortRowCheck {
  readonly #file: RowFile;
  readonly #width: number;
  #fewest = Number.POSITIVE_INFINITY;
  /** Of the rows that may have a thousands separator, the one with the most cells. */
  #suspect = { line: 0, cells: 0 };

  constructor(file: RowFile, width: number) {
    this.#file = file;
    this.#width = width;
  }

  add({ value, line }: { value: string; line: number }, cells: number, delimiter: string): void {
    const remedy = 'give every row as many separators as the header has';
    if (cells < this.#width && !/[\r\n]$/.test(value)) {
      throw invalid(this.#file, `ends inside line ${line}, which lacks columns`, `if the file is complete, ${remedy}`);
    }
    this.#fewest = Math.min(this.#fewest, cells);
    const isWider = delimiter === ',' && cells > this.#suspect.cells && cells <= this.#width;
    if (isWider && /(^|,) *\d{1,3},\d{3}(\.\d+)?\s*(,|$)/.test(value)) this.#suspect = { line, cells };
    if (this.#suspect.cells <= this.#fewest) return;
    const problem = `has rows that lack columns, so a comma in line ${this.#suspect.line} may be a thousands separator`;
    throw invalid(this.#file, problem, `write numbers without separators, and ${remedy}`);
  }
}
