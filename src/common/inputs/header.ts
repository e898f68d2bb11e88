/**
 * Finds the header and the delimiter of CSV or a plain list, from its first lines.
 *
 * If the caller names columns, the header is the first line that has them all. Otherwise a plain list has no header, and
 * a line of CSV is one only if it cannot be a row. A doubtful line is read as a row, so that an error names it.
 */
import { isComment, isEmptyLine, isEnsName, isFormulaError, isMissing, isNumeral, isValueLike } from './cell-kinds.ts';
import { DELIMITER_NAMES, DELIMITERS, type Dialect, hasOddQuotes, splitRecords, unquote } from './delimited.ts';
import type { Skipped } from './leaf-checks.ts';
import { invalid, linesOf, ROW_CHARS_MAX, type RowFile } from './row-source.ts';

/** Number of lines, other than empty lines and comments, in which the header is sought. */
const HEAD_LINES_MAX = 100;

export interface HeaderOptions {
  /** The columns that the caller will read, by name or by number from 1. Empty if it will choose among `usualNames`. */
  readonly selectors?: readonly (string | number)[] | undefined;
  /** Names that identify the header if there are no `selectors`. One of them is enough. */
  readonly usualNames?: readonly string[] | undefined;
  /** The line of the header, from 1, if the user has chosen it. */
  readonly headerLine?: number | undefined;
}

export interface Head extends Dialect {
  readonly names?: readonly string[] | undefined;
  readonly skipped?: Skipped;
}

export const PLAIN_LIST: Head = { delimiter: undefined, isTable: false, linesBefore: 0 };

/** A record that starts in `line`. A quoted cell can continue it to `lastLine`. */
interface Candidate {
  readonly text: string;
  readonly line: number;
  readonly lastLine: number;
}

interface Header extends Candidate {
  readonly cells: readonly string[];
  readonly delimiter: string;
}

export const isNumber = (selector: string | number): boolean => /^\d+$/.test(String(selector));

/** Returns the form in which names are compared: without case, invisible characters and surrounding space. */
export const foldName = (name: string): string =>
  name
    .normalize()
    .replaceAll(/[\p{Cf}\0]/gu, '')
    .trim()
    .toLowerCase();

const cellsOf = async ({ text }: Candidate, delimiter: string): Promise<string[]> =>
  (await splitRecords([text], delimiter))[0] ?? [];

/** Throws `file_invalid` if the delimiter is ambiguous, or a line above the header may be a row. `isCsv` says that a single column is CSV too. */
export async function readHead(file: RowFile, options: HeaderOptions, isCsv: boolean): Promise<Head> {
  const candidates = await readCandidates(file);
  const named = await findByNames(file, candidates, options);
  // If every line begins with #, that may be the rank of each row.
  const records = candidates.filter(({ text }) => !isComment(text.trim()));
  const delimiter = named?.delimiter ?? findDelimiter(file, records.length > 0 ? records : candidates);
  const isList = delimiter === undefined && !isCsv && !records[0]?.text.includes('"');
  const header = named ?? (isList ? undefined : await findByContent(candidates, delimiter, options));
  if (header === undefined) return isList ? PLAIN_LIST : await withoutHeader(candidates, delimiter, options);
  const isTable = header.cells.length > 1;
  const titles = candidates.filter(
    ({ text, line }) => line < header.line && !isComment(text.trim(), isTable ? header.delimiter : undefined),
  );
  const isOneColumn = !options.selectors && trimColumns(header.cells, candidates, header.delimiter, {}).length === 1;
  const names = header.cells.slice(0, isOneColumn ? 1 : undefined);
  const isUsed = usedColumns(names, options);
  for (const title of titles) {
    const cells = await cellsOf(title, header.delimiter);
    if (!mayBeRow(cells, isUsed)) continue;
    const problem = `has values in line ${title.line}, above its header in line ${header.line}`;
    throw invalid(file, problem, 'move that line below the header if it is a row, and otherwise delete it');
  }
  const lines = titles.map(({ line }) => line);
  const asTitles = lines.length > 1 ? `, and lines ${lines.join(', ')} as titles` : `, and line ${lines} as a title`;
  const report = `${file.name}: line ${header.line} was read as the header${lines.length > 0 ? asTitles : ''}`;
  const skipped = { report, headerLine: header.line, isCertain: named !== undefined && lines.length === 0 };
  return { delimiter: header.delimiter, isTable, linesBefore: header.lastLine, names, isUsed, skipped };
}

/**
 * Drops the last cells of a header or a first row if all `lines` are empty there. If the caller selects columns, those that
 * every line has remain, because a stored job's digest covers them.
 */
function trimColumns(cells: readonly string[], lines: Candidate[], delimiter: string, { selectors }: HeaderOptions) {
  const rows = lines.map(({ text }) => unquote(text).split(delimiter));
  const filled = Math.max(1, ...rows.map((row) => row.findLastIndex((cell) => cell.trim() !== '') + 1));
  return cells.slice(0, Math.max(filled, selectors ? Math.min(...rows.map(({ length }) => length)) : 0));
}

async function withoutHeader(candidates: Candidate[], found: string | undefined, options: HeaderOptions) {
  const delimiter = found ?? ',';
  const rows = candidates.filter(({ text }) => !isComment(text.trim(), found));
  const columns = trimColumns(rows[0] ? await cellsOf(rows[0], delimiter) : [], rows, delimiter, options);
  // numpy writes the names as a first line `# a,b`. A stored job's digest covers them too.
  const [first] = candidates.filter(
    (line, i) => i === 0 && options.selectors && isComment(line.text.trim(), delimiter),
  );
  const cells = first && (await cellsOf(first, delimiter));
  const names = cells?.length === columns.length && !cells.some(isValueLike) ? cells : undefined;
  const isUsed = usedColumns(columns, { selectors: options.selectors });
  return { delimiter, isTable: found !== undefined, linesBefore: 0, isUsed, names };
}

/** Whether a line above the header identifies a member, or has numbers in all used columns. A title can have a number too. */
function mayBeRow(cells: readonly string[], isUsed: readonly boolean[]): boolean {
  const isMember = (cell = ''): boolean =>
    (isNumeral(cell) && /x/i.test(cell)) || isEnsName(cell) || isFormulaError(cell);
  const used = isUsed.flatMap((isIt, at) => (isIt ? [cells[at] ?? ''] : []));
  return [cells[0], ...used].some(isMember) || used.every(isNumeral);
}

/** Returns the first records that are not empty. A line whose quote is not closed soon, as in a title, stands alone. */
async function readCandidates(file: RowFile): Promise<Candidate[]> {
  const lines: { text: string; line: number }[] = [];
  let [line, count, chars] = [0, 0, 0];
  reading: for await (const batch of linesOf(file)) {
    for (const text of batch) {
      line += 1;
      // Only the first characters of the file are kept whole, which bounds the memory.
      const isRow = !isEmptyLine(text) && !isComment(text.trim());
      if (isRow || chars <= ROW_CHARS_MAX) lines.push({ text, line });
      chars += text.length;
      count += Number(isRow);
      if (count === HEAD_LINES_MAX || (isRow && count > 1 && chars > ROW_CHARS_MAX)) break reading;
    }
  }
  const candidates: Candidate[] = [];
  for (let at = 0; at < lines.length; at++) {
    const first = lines[at] as (typeof lines)[number];
    if (isEmptyLine(first.text)) continue;
    const opensCell = !isComment(first.text.trim()) && hasOddQuotes(first.text) && /(^|[,;\t])\s*"/.test(first.text);
    const end = opensCell ? lines.findIndex(({ text }, i) => i > at && hasOddQuotes(text)) : -1;
    const parts = lines.slice(at, Math.max(at, end) + 1);
    const text = parts.map((part) => part.text).join('');
    candidates.push({ text, line: first.line, lastLine: first.line + parts.length - 1 });
    at += parts.length - 1;
  }
  return candidates;
}

async function findByNames(
  file: RowFile,
  candidates: readonly Candidate[],
  { selectors = [], usualNames = [], headerLine }: HeaderOptions,
): Promise<Header | undefined> {
  if (headerLine !== undefined) {
    const at = candidates.findIndex(({ line }) => line === headerLine);
    const chosen = candidates[at];
    const delimiter = findDelimiter(file, candidates.slice(at), 0) ?? ',';
    return chosen && { ...chosen, delimiter, cells: await cellsOf(chosen, delimiter) };
  }
  const names = selectors.filter((selector) => !isNumber(selector)).map((name) => foldName(String(name)));
  const anyOf = selectors.length > 0 ? names : usualNames.filter((name) => !isNumber(name)).map(foldName);
  // A header can begin with #, but a comment can list the names too.
  const rank = ({ text }: Candidate): number => Number(isComment(text.trim()));
  for (const candidate of [...candidates].sort((a, b) => rank(a) - rank(b))) {
    const folded = foldName(candidate.text.replaceAll('""', '"'));
    if (!anyOf.some((name) => folded.includes(name))) continue;
    for (const delimiter of DELIMITERS) {
      const cells = await cellsOf(candidate, delimiter);
      const found = new Set(cells.map(foldName));
      const has = (name: string): boolean => found.has(name);
      // A single column counts as separated by commas.
      const isDivided = cells.length > 1 || delimiter === ',';
      if (isDivided && anyOf.some(has) && names.every(has)) return { ...candidate, delimiter, cells };
    }
  }
  return undefined;
}

const hasValue = ({ text }: Candidate): boolean =>
  text.split(/[,;\t]/).some((cell) => isValueLike(cell.replaceAll('"', '').trim()));

const hasSeveralCells = (text: string, delimiter: string): boolean =>
  text.split(delimiter).filter((cell) => !isEmptyLine(cell.replaceAll('"', ''))).length > 1;

/**
 * Returns the delimiter of the first row with a value. If that row has several, it is the one that divides the most rows, and
 * the line above them, in the same way. Throws `file_invalid` if two do so equally well.
 */
function findDelimiter(
  file: RowFile,
  records: readonly Candidate[],
  first = Math.max(0, records.findIndex(hasValue)),
): string | undefined {
  const texts = records.map(({ text }) => unquote(text));
  const [row = '', around] = [texts[first], texts.slice(Math.max(0, first - 1))];
  const present = DELIMITERS.filter((delimiter) => row.includes(delimiter));
  const scores = present.map((delimiter) => {
    const width = row.split(delimiter).length;
    const fitting = around.filter((text) => text.split(delimiter).length === width);
    // A delimiter that only ends the row loses a tie.
    return 2 * fitting.length + Number(hasSeveralCells(records[first]?.text ?? '', delimiter));
  });
  const [best, rival] = present.filter((_, i) => scores[i] === Math.max(...scores));
  if (best === undefined || rival === undefined) return best;
  const problem = `can be divided into columns both at its ${DELIMITER_NAMES[best]} and at its ${DELIMITER_NAMES[rival]}`;
  throw invalid(
    file,
    problem,
    'add a header line with the right separator, or put the cells that hold the other one in quotes',
  );
}

/** Above the first value, the header is the first line with several cells. In a single column, it is the first line. */
async function findByContent(
  candidates: readonly Candidate[],
  found: string | undefined,
  options: HeaderOptions,
): Promise<Header | undefined> {
  const delimiter = found ?? ',';
  const records = candidates.filter(({ text }) => !isComment(text.trim(), found));
  const lead = records.slice(0, found === undefined ? 0 : Math.max(0, records.findIndex(hasValue)));
  const at = Math.max(
    0,
    lead.findIndex(({ text }) => hasSeveralCells(text, delimiter)),
  );
  const [header, next] = records.slice(at, at + 2);
  if (header === undefined) return undefined;
  const cells = await cellsOf(header, delimiter);
  const isHeader = canBeHeader(cells, next ? await cellsOf(next, delimiter) : [], usedColumns(cells, options));
  return isHeader ? { ...header, delimiter, cells } : undefined;
}

/** Says for each column whether the caller will read it. If no column is known to be read, any may be. */
function usedColumns(cells: readonly string[], { selectors = [], usualNames = [] }: HeaderOptions): boolean[] {
  const names = cells.map(foldName);
  const positions = (selectors.length > 0 ? selectors : usualNames)
    .map((selector) => (isNumber(selector) ? Number(selector) - 1 : names.indexOf(foldName(String(selector)))))
    .filter((at) => at >= 0 && at < cells.length);
  const used = new Set(positions);
  return cells.map((_, at) => used.size === 0 || used.has(at));
}

/** Whether a line cannot be a row: it has no value, not even a damaged one, and no missing value above a value. */
function canBeHeader(cells: readonly string[], next: readonly string[], isUsed: readonly boolean[]): boolean {
  const isAboveValue = next.map(isValueLike);
  // pandas writes its index as a first column without a name, and numbers the other unnamed columns from 0.
  const from = cells[0] === '' && isAboveValue.includes(true, 1) ? 1 : 0;
  if (from === 1 && cells.slice(1).every((cell, i) => cell === String(i))) return true;
  const isOfRow = (cell: string, i: number): boolean =>
    isValueLike(cell) || (i >= from && isAboveValue[i] === true && isMissing(cell.replaceAll(/\p{Cf}/gu, '')));
  if (cells.length === 0 || cells.some(isOfRow)) return false;
  // If only one column is used, no second value would reveal a row.
  const at = isUsed.indexOf(true);
  return isUsed.includes(true, at + 1) || isName(cells[at] as string, next[at] ?? '');
}

/** Whether text cannot be a damaged value of the column in which `below` follows it. */
function isName(text: string, below: string): boolean {
  const letters = text.replaceAll(/[^\p{L}#%]/gu, '').length;
  const digits = text.replaceAll(/\P{Nd}/gu, '').length;
  if (letters === 0 || /0x[0-9a-f]{4}|[0-9a-f]{16}|\d{9}/i.test(text)) return false;
  // A short name such as V1 may be a mistyped amount, but not a mistyped address.
  return letters > digits || (digits <= 4 && below.length >= 16);
}
