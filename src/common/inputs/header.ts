/**
 * Finds the header and the delimiter of CSV or a plain list, from its first lines.
 *
 * If the caller names columns, the header is the first line that has them all. Otherwise a plain list has no header, and
 * a line of CSV is one only if it cannot be a row. A doubtful line is read as a row, so that an error names it.
 */
import { isComment, isEmptyLine, isEnsName, isFormulaError, isMissing, isNumeral, isValueLike } from './cell-kinds.ts';
import { DELIMITERS, type Dialect, hasOddQuotes, splitRecords } from './delimited.ts';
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
  readonly names?: readonly string[];
  readonly skipped?: Skipped;
}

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

/** Throws `file_invalid` if a line above the header may be a row. `isCsv` says that a single column is CSV too. */
export async function readHead(file: RowFile, options: HeaderOptions, isCsv: boolean): Promise<Head> {
  const candidates = await readCandidates(file);
  const named = await findByNames(candidates, options);
  // If every line begins with #, that may be the rank of each row.
  const records = candidates.filter(({ text }) => !isComment(text.trim()));
  const delimiter = named?.delimiter ?? findDelimiter(records.length > 0 ? records : candidates);
  const isList = delimiter === undefined && !isCsv && !records[0]?.text.includes('"');
  const header = named ?? (isList ? undefined : await findByContent(candidates, delimiter, options));
  if (header === undefined) {
    const dialect = {
      delimiter: isList ? undefined : (delimiter ?? ','),
      isTable: delimiter !== undefined,
      linesBefore: 0,
    };
    if (isList || options.selectors === undefined) return dialect;
    return { ...dialect, names: await namesInComment(candidates, dialect.delimiter as string) };
  }
  const isTable = header.cells.length > 1;
  const titles = candidates.filter(
    ({ text, line }) => line < header.line && !isComment(text.trim(), isTable ? header.delimiter : undefined),
  );
  const used = usedColumns(header.cells, options);
  for (const title of titles) {
    const cells = await cellsOf(title, header.delimiter);
    if (!mayBeRow(cells, used)) continue;
    const problem = `has values in line ${title.line}, above its header in line ${header.line}`;
    throw invalid(file, problem, 'move that line below the header if it is a row, and otherwise delete it');
  }
  const isUsed = new Set(used);
  const lines = titles.map(({ line }) => line);
  const asTitles = lines.length > 1 ? `, and lines ${lines.join(', ')} as titles` : `, and line ${lines} as a title`;
  const report = `${file.name}: line ${header.line} was read as the header${lines.length > 0 ? asTitles : ''}`;
  return {
    delimiter: header.delimiter,
    isTable,
    linesBefore: header.lastLine,
    names: header.cells,
    isUsed: header.cells.map((_, at) => isUsed.has(at)),
    skipped: { report, headerLine: header.line, isCertain: named !== undefined && lines.length === 0 },
  };
}

/** Returns the cells of a first line such as `# a,b`, which numpy writes. A stored job's digest covers these names. */
async function namesInComment(
  [first, ...rest]: readonly Candidate[],
  delimiter: string,
): Promise<string[] | undefined> {
  const next = rest.find(({ text }) => !isComment(text.trim(), delimiter));
  if (first === undefined || next === undefined || !isComment(first.text.trim(), delimiter)) return undefined;
  const names = await cellsOf(first, delimiter);
  return names.length === (await cellsOf(next, delimiter)).length && !names.some(isValueLike) ? names : undefined;
}

/** Whether a line above the header identifies a member, or has numbers in all used columns. A title can have a number too. */
function mayBeRow(cells: readonly string[], used: readonly number[]): boolean {
  const isMember = (cell = ''): boolean =>
    (isNumeral(cell) && /x/i.test(cell)) || isEnsName(cell) || isFormulaError(cell);
  return [0, ...used].some((at) => isMember(cells[at])) || used.every((at) => isNumeral(cells[at] ?? ''));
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
  candidates: readonly Candidate[],
  { selectors = [], usualNames = [], headerLine }: HeaderOptions,
): Promise<Header | undefined> {
  if (headerLine !== undefined) {
    const at = candidates.findIndex(({ line }) => line === headerLine);
    const chosen = candidates[at];
    const delimiter = findDelimiter(candidates.slice(at), 0) ?? ',';
    return chosen && { ...chosen, delimiter, cells: await cellsOf(chosen, delimiter) };
  }
  const names = selectors.filter((selector) => !isNumber(selector)).map((name) => foldName(String(name)));
  const anyOf = selectors.length > 0 ? names : usualNames.filter((name) => !isNumber(name)).map(foldName);
  // A header can begin with #, but a comment can list the names too.
  const rank = ({ text }: Candidate): number => Number(isComment(text.trim()));
  for (const candidate of [...candidates].sort((a, b) => rank(a) - rank(b))) {
    const folded = foldName(candidate.text.replaceAll('""', '"'));
    if (!anyOf.some((name) => folded.includes(name))) continue;
    const matches: Header[] = [];
    for (const delimiter of DELIMITERS) {
      const cells = await cellsOf(candidate, delimiter);
      const found = new Set(cells.map(foldName));
      const has = (name: string): boolean => found.has(name);
      if (anyOf.some(has) && names.every(has)) matches.push({ ...candidate, delimiter, cells });
    }
    // A single column counts as separated by commas.
    const match = matches.find(({ cells, delimiter }) => cells.length > 1 || delimiter === ',');
    if (match) return match;
  }
  return undefined;
}

const unquote = (text: string): string => text.replaceAll(/"[^"]*"/g, '');

const hasValue = ({ text }: Candidate): boolean =>
  text.split(/[,;\t]/).some((cell) => isValueLike(cell.replaceAll('"', '').trim()));

/** Returns the delimiter of the first row with a value. If it has several, the one that best fits the rows around it. */
function findDelimiter(
  records: readonly Candidate[],
  first = Math.max(0, records.findIndex(hasValue)),
): string | undefined {
  const texts = records.map(({ text }) => unquote(text));
  function score(delimiter: string): number {
    const widths = texts.map((text) => text.split(delimiter).length);
    const cells = texts[first]?.split(delimiter) ?? [];
    if (cells.length < 2) return 0;
    // Among delimiters that fit equally well, prefer one that separates a number.
    const hasNumber = cells.some(isNumeral);
    return (
      2 * widths.slice(Math.max(0, first - 1)).filter((width) => width === cells.length).length + Number(hasNumber)
    );
  }
  const scores = DELIMITERS.map(score);
  const best = Math.max(...scores);
  return best === 0 ? undefined : DELIMITERS[scores.indexOf(best)];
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
  const hasSeveralCells = ({ text }: Candidate): boolean =>
    text.split(delimiter).filter((cell) => !isEmptyLine(cell)).length > 1;
  const at = Math.max(0, lead.findIndex(hasSeveralCells));
  const [header, next] = records.slice(at, at + 2);
  if (header === undefined) return undefined;
  const cells = await cellsOf(header, delimiter);
  const isHeader = canBeHeader(cells, next ? await cellsOf(next, delimiter) : [], usedColumns(cells, options));
  return isHeader ? { ...header, delimiter, cells } : undefined;
}

/** Returns the positions, from 0, of the columns that the caller will read, as far as they are known. */
function usedColumns(cells: readonly string[], { selectors = [], usualNames = [] }: HeaderOptions): number[] {
  const names = cells.map(foldName);
  const positions = (selectors.length > 0 ? selectors : usualNames)
    .map((selector) => (isNumber(selector) ? Number(selector) - 1 : names.indexOf(foldName(String(selector)))))
    .filter((at) => at >= 0 && at < cells.length);
  return positions.length > 0 ? positions : cells.map((_, at) => at);
}

/** Whether a line cannot be a row: it has no value, not even a damaged one, and no missing value above a value. */
function canBeHeader(cells: readonly string[], next: readonly string[], used: readonly number[]): boolean {
  const isAboveValue = next.map(isValueLike);
  // pandas writes its index as a first column without a name, and numbers the other unnamed columns from 0.
  const from = cells[0] === '' && isAboveValue.includes(true, 1) ? 1 : 0;
  if (from === 1 && cells.slice(1).every((cell, i) => cell === String(i))) return true;
  const isOfRow = (cell: string, i: number): boolean =>
    isValueLike(cell) || (i >= from && isAboveValue[i] === true && isMissing(cell.replaceAll(/\p{Cf}/gu, '')));
  if (cells.length === 0 || cells.some(isOfRow)) return false;
  // If only one column is used, no second value would reveal a row.
  const [at = 0, ...others] = used;
  return others.length > 0 || isName(cells[at] as string, next[at] ?? '');
}

/** Whether text cannot be a damaged value of the column in which `below` follows it. */
function isName(text: string, below: string): boolean {
  const letters = text.replaceAll(/[^\p{L}#%]/gu, '').length;
  const digits = text.replaceAll(/\P{Nd}/gu, '').length;
  if (letters === 0 || /0x[0-9a-f]{4}|[0-9a-f]{16}|\d{9}/i.test(text)) return false;
  // A short name such as V1 may be a mistyped amount, but not a mistyped address.
  return letters > digits || (digits <= 4 && below.length >= 16);
}
