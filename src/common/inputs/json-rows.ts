/** Parses JSON and JSON Lines without losing the digits of numbers. Only a top-level object is read into memory. */
import { ADDRESS, isComment, isEmptyLine, startsWithValue } from './cell-kinds.ts';
import { invalid, isRecord, linesOf, type OnRead, type ParsedRow, type RowFile, textsOf } from './row-source.ts';

/** Limits on the JSON that is parsed at once: a top-level object, or one element of a top-level array. */
const JSON_CHARS_MAX = 2 ** 28;
const JSON_VALUES_MAX = 2 ** 24;
/** Maximum number of members and nested values in one row. Each needs far more memory than its text. */
const ROW_PARTS_MAX = 2 ** 19;
/** A JSON string, or the start of one. A loop over its escapes could overflow the stack. */
const STRING = /"[^"\\]*"|".*?(?<!\\)(?:\\\\)*"|".*/.source;
const STRING_OR_NUMBER = new RegExp(`${STRING}|-?\\d[\\d.eE+-]*`, 'gs');
const SEVERAL_VALUES = "if it is a series of values, as jq '.[]' writes, convert it to JSON Lines with jq -c .";

/** Parses JSON Lines. Skips empty lines and comments, and passes the line of a comment that may be a row to `onCommentedOut`. */
export async function* parseJsonLines(
  file: RowFile,
  onCommentedOut: (line: number) => void,
  onRead?: OnRead,
): AsyncGenerator<ParsedRow[], void> {
  let line = 0;
  for await (const lines of linesOf(file, onRead)) {
    const rows: ParsedRow[] = [];
    for (const untrimmed of lines) {
      line += 1;
      const text = untrimmed.trim();
      if (startsWithValue(text) || /^#\s*[[{]/.test(text)) onCommentedOut(line);
      if (isEmptyLine(text) || isComment(text)) continue;
      const value = tryParse(quoteNumbers(text));
      if (value === undefined) {
        throw invalid(file, `looks like JSON Lines, but line ${line} is not valid JSON`, 'correct or delete that line');
      }
      rows.push({ value, line });
    }
    yield rows;
  }
}

/** Parses a JSON array of any length. */
export async function* parseArray(file: RowFile, onRead?: OnRead): AsyncGenerator<ParsedRow[], void> {
  let count = 0;
  const lines: number[] = [];
  for await (const text of scan(file, lines, onRead)) {
    const values = tryParse(text) as unknown[] | undefined;
    if (values === undefined) {
      const where = count === 0 ? '' : ` after element ${count - 1}`;
      throw invalid(file, `looks like a JSON array, but is truncated or has a syntax error${where}`, SEVERAL_VALUES);
    }
    const rows = values.slice(count === 0 ? 0 : 1).map((value, i) => ({ value, elementLine: lines[i] }));
    lines.splice(0, rows.length);
    count += rows.length;
    yield rows;
  }
}

/** Reads a file that holds one JSON object. */
export async function readDocument(file: RowFile): Promise<Record<string, unknown>> {
  for await (const text of scan(file)) {
    const document = tryParse(text);
    if (!isRecord(document)) break;
    walk(text, document, file);
    return document;
  }
  throw invalid(file, 'is not a valid JSON array or object; it may be truncated', SEVERAL_VALUES);
}

/**
 * Yields the text of a file with its numbers in quotes, and enforces the limits before anything is parsed. With `lines`, the
 * file is an array. It is then cut into shorter ones, and `lines` receives the line on which each element starts. In all but
 * the first, a null stands for the earlier elements, so that a stray comma remains an error.
 */
async function* scan(file: RowFile, lines?: number[], onRead?: OnRead): AsyncGenerator<string, void> {
  let [quoted, rest, previous] = ['', '', ''];
  let [line, depth, values, rowParts, stringStart] = [1, 0, 0, 0, 0];
  /** The depth inside the outermost open array, whose elements are rows. */
  let listDepth = Number.POSITIVE_INFINITY;
  let [inString, isEscaped, isBeforeElement] = [false, false, false];
  for await (const text of textsOf(file, onRead)) {
    /** The last comma between values, and the last between elements. */
    let [comma, cut] = [-1, -1];
    for (let i = 0; i < text.length && rowParts <= ROW_PARTS_MAX; i++) {
      const c = text[i] as string;
      if (c === '\r' || (c === '\n' && previous !== '\r')) line += 1;
      previous = c;
      if (isBeforeElement && c > ' ') {
        lines?.push(line);
        isBeforeElement = false;
      }
      if (isEscaped) isEscaped = false;
      else if (inString) {
        inString = c !== '"';
        isEscaped = c === '\\';
      } else if (c === '"') {
        inString = true;
        stringStart = i;
        // In a map, a key with the length of an address starts a row.
      } else if (c === ':') rowParts = depth < listDepth && i - stringStart > 42 ? 0 : rowParts + 1;
      else if (c === '[' || c === '{') {
        depth += 1;
        rowParts += 1;
        values += 1;
        if (c === '[') listDepth = Math.min(listDepth, depth);
        isBeforeElement = depth === 1;
      } else if (c === ']' || c === '}') {
        if (depth === listDepth) listDepth = Number.POSITIVE_INFINITY;
        depth -= 1;
      } else if (c === ',') {
        comma = i;
        values += 1;
        // The elements of a row that is an array do not count, because it may be a level of a tree.
        rowParts = depth === listDepth ? 0 : rowParts + Number(depth > listDepth + 1);
        isBeforeElement = depth === 1;
        if (isBeforeElement && lines) cut = i;
      }
    }
    stringStart -= text.length;
    if (rowParts > ROW_PARTS_MAX) {
      const problem = `has a row with more than ${ROW_PARTS_MAX} members and nested values, in line ${line}`;
      throw invalid(file, problem, 'remove the data that you do not use from that row');
    }
    // Quoting a long text at once would need a hundred times its size.
    const end = cut >= 0 ? cut : comma;
    if (end >= 0) quoted += quoteNumbers(rest + text.slice(0, end));
    rest = end >= 0 ? text.slice(end) : rest + text;
    if (values > JSON_VALUES_MAX || quoted.length + rest.length > JSON_CHARS_MAX) {
      const problem = `has a JSON object or nested array of more than ${JSON_CHARS_MAX / 2 ** 20} MiB or ${JSON_VALUES_MAX} values`;
      throw invalid(file, problem, 'convert it to JSON Lines or CSV');
    }
    if (cut < 0) continue;
    yield `${quoted}]`;
    [quoted, values] = ['[null', 0];
  }
  yield quoted + quoteNumbers(rest);
}

const memberLines = new WeakMap<object, number[]>();

/** Returns the line on which each member starts, for an array or a map that can be the list in a result of `readDocument`. */
export const linesOfMembers = (container: object): readonly number[] | undefined => memberLines.get(container);

/**
 * Walks through a valid JSON text and its value together, and records the lines of members, except inside the later rows of
 * a list. Throws if an object repeats a key, because `JSON.parse` has kept only the last value.
 */
function walk(text: string, document: object, file: RowFile): void {
  const open: { value?: Record<string, object>; lines?: number[]; key?: string; keys?: Map<string, number> }[] = [];
  let line = 1;
  for (const [token] of text.matchAll(new RegExp(`${STRING}|[[{,]\\s*|[\\]}]|\\s+`, 'gs'))) {
    const parent = open.at(-1);
    if (token[0] !== '"') line += token.match(/\r\n?|\n/g)?.length ?? 0;
    if (token[0] === '"' && parent?.keys && parent.key === undefined) {
      const key: string = token.includes('\\') ? JSON.parse(token) : token.slice(1, -1);
      const name = ADDRESS.test(key) ? key.toLowerCase() : key;
      if (parent.keys.has(name)) {
        const problem = `has a JSON object whose members ${parent.keys.get(name)} and ${parent.keys.size}, numbered from 0, have the same key`;
        throw invalid(file, problem, 'keep one of them, or write the rows as an array or as CSV');
      }
      parent.keys.set(name, parent.keys.size);
      parent.key = key;
    } else if (token === ']' || token === '}') open.pop();
    else if (token[0] === ',' && parent) {
      parent.lines?.push(line);
      parent.key = undefined;
    } else if (token[0] === '[' || token[0] === '{') {
      const isEntered = parent?.key !== undefined && !ADDRESS.test(parent.key);
      const value = (parent ? isEntered && parent.value?.[parent.key as string] : document) as
        | Record<string, object>
        | false;
      const frame = {
        ...(value && { value, lines: [line] }),
        ...(token[0] === '{' ? { keys: new Map() } : { key: '0' }),
      };
      if (value && typeof value === 'object') memberLines.set(value, frame.lines as number[]);
      open.push(frame);
    }
  }
}

/** Puts the numbers of JSON text in quotes. The text must not begin inside a string. */
export const quoteNumbers = (text: string): string =>
  /(^|[[:,])\s*-?\d/.test(text)
    ? text.replace(STRING_OR_NUMBER, (token) => (token[0] === '"' ? token : `"${token}"`))
    : text;

/** Returns undefined for invalid JSON. The parser's message can quote private values. */
export function tryParse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
