/** Parses JSON and JSON Lines without losing the digits of numbers. Only a top-level object is read into memory. */
import { isComment, isEmptyLine, startsWithValue } from './cell-kinds.ts';
import { invalid, isRecord, linesOf, type OnRead, type ParsedRow, type RowFile, textsOf } from './row-source.ts';

/** Maximum length of JSON that is parsed at once: a top-level object, or one element of a top-level array. */
const JSON_CHARS_MAX = 2 ** 28;
export const ADDRESS = /^0x[0-9a-f]{40}$/i;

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
      const value = parseExactly(text);
      if (value === undefined) {
        throw invalid(file, `looks like JSON Lines, but line ${line} is not valid JSON`, 'correct or delete that line');
      }
      rows.push({ value, line });
    }
    yield rows;
  }
}

/** Reads a file that holds one JSON object. */
export async function readDocument(file: RowFile): Promise<Record<string, unknown>> {
  let text = '';
  for await (const more of textsOf(file)) text = boundedJson(text + more, file);
  const document = parseExactly(text);
  if (!isRecord(document)) throw invalid(file, 'is not a valid JSON array or object; it may be truncated');
  checkKeysDiffer(text, file);
  recordLines(text, document);
  return document;
}

const memberLines = new WeakMap<object, number[]>();

/** Returns the line on which each member starts, for an array or a map that can be the list in a result of `readDocument`. */
export const linesOfMembers = (container: object): readonly number[] | undefined => memberLines.get(container);

/** Walks through a valid JSON text and its value together. It does not enter the rows of a list, other than the first. */
function recordLines(text: string, document: object): void {
  /** For each open array or object, its value and lines if they are recorded, and the key of its current member. */
  const open: { value?: Record<string, object>; lines?: number[]; key?: string }[] = [];
  let line = 1;
  for (const [token, string] of text.matchAll(/("[^"\\]*(?:\\.[^"\\]*)*")|[[{,]\s*|[\]}]|\s+/g)) {
    const parent = open.at(-1);
    if (string !== undefined) {
      if (parent?.value && !Array.isArray(parent.value)) parent.key ??= JSON.parse(string);
      continue;
    }
    line += token.match(/\r\n?|\n/g)?.length ?? 0;
    if (token === ']' || token === '}') open.pop();
    if (token[0] === ',' && parent?.lines) {
      parent.lines.push(line);
      parent.key = undefined;
    }
    if (token[0] !== '[' && token[0] !== '{') continue;
    const key = Array.isArray(parent?.value) && parent.lines?.length === 1 ? '0' : parent?.key;
    const isEntered = key !== undefined && !ADDRESS.test(key);
    const value = (parent ? isEntered && parent.value?.[key] : document) as Record<string, object> | false;
    const lines = [line];
    if (value) memberLines.set(value, lines);
    open.push(value ? { value, lines } : {});
  }
}

/** Throws if an object of a valid JSON text repeats a key, because `JSON.parse` would keep only the last value. */
function checkKeysDiffer(text: string, file: RowFile): void {
  const open: Map<string, number>[] = [];
  for (const [token, key] of text.matchAll(/"([^"\\]*(?:\\.[^"\\]*)*)"(?:\s*:)?|[{}]/g)) {
    if (token === '{') open.push(new Map());
    if (token === '}') open.pop();
    if (key === undefined || !token.endsWith(':')) continue;
    const plain: string = key.includes('\\') ? JSON.parse(`"${key}"`) : key;
    const name = ADDRESS.test(plain) ? plain.toLowerCase() : plain;
    const seen = open.at(-1) as Map<string, number>;
    if (seen.has(name)) {
      const problem = `has a JSON object whose members ${seen.get(name)} and ${seen.size}, numbered from 0, have the same key`;
      throw invalid(file, problem, 'keep one of them, or write the rows as an array or as CSV');
    }
    seen.set(name, seen.size);
  }
}

/** Parses a JSON array of any length, by cutting it after the last complete element of each chunk. */
export async function* parseArray(file: RowFile, onRead?: OnRead): AsyncGenerator<ParsedRow[], void> {
  let pending = '';
  let count = 0;
  /** The lines on which the elements start that have not been parsed yet. */
  const lines: number[] = [];
  function parse(text: string): ParsedRow[] {
    const values = parseExactly(text) as unknown[] | undefined;
    if (values === undefined) {
      const where = count === 0 ? '' : ` after element ${count - 1}`;
      throw invalid(file, `looks like a JSON array, but is truncated or has a syntax error${where}`);
    }
    const rows = values.slice(count === 0 ? 0 : 1).map((value, i) => ({ value, elementLine: lines[i] }));
    lines.splice(0, rows.length);
    count += rows.length;
    return rows;
  }
  let depth = 0;
  let inString = false;
  let isEscaped = false;
  let line = 1;
  let previous = '';
  let isBeforeElement = false;
  for await (const text of textsOf(file, onRead)) {
    let cut = -1;
    for (let i = 0; i < text.length; i++) {
      const c = text[i] as string;
      if (c === '\r' || (c === '\n' && previous !== '\r')) line += 1;
      previous = c;
      if (isBeforeElement && c > ' ') {
        lines.push(line);
        isBeforeElement = false;
      }
      if (isEscaped) isEscaped = false;
      else if (c === '"') inString = !inString;
      else if (inString) isEscaped = c === '\\';
      else if (c === '[' || c === '{') depth += 1;
      else if (c === ']' || c === '}') depth -= 1;
      else if (c === ',' && depth === 1) cut = i;
      isBeforeElement ||= depth === 1 && !inString && (c === '[' || c === ',');
    }
    if (cut >= 0) yield parse(`${pending}${text.slice(0, cut)}]`);
    // The placeholder stands for the earlier elements, so that a stray comma remains an error.
    pending = cut >= 0 ? `[null${text.slice(cut)}` : boundedJson(pending + text, file);
  }
  yield parse(pending);
}

function boundedJson(text: string, file: RowFile): string {
  if (text.length <= JSON_CHARS_MAX) return text;
  const limit = `${JSON_CHARS_MAX / 2 ** 20} MiB`;
  throw invalid(file, `has a JSON object or nested array of more than ${limit}`, 'convert it to JSON Lines or CSV');
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"?|-?\d[\d.eE+-]*/g;

/** Parses JSON and returns its numbers as strings. Returns undefined for invalid JSON. */
export function parseExactly(text: string): unknown {
  const quote = (token: string): string => (token.startsWith('"') ? token : `"${token}"`);
  try {
    return JSON.parse(/(^|[[:,])\s*-?\d/.test(text) ? text.replace(STRING_OR_NUMBER, quote) : text);
  } catch {
    return undefined;
  }
}
