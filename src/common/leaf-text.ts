/** Parses the text of leaf files, for the command line and the console. */
import { ZkraftError } from './errors.ts';

/** An unvalidated leaf in a file. */
export interface RawLeaf {
  readonly leaf: string;
  readonly line?: number;
}

/**
 * Maximum number of unparsed characters carried from one file chunk to the next. The limit bounds memory use and far
 * exceeds the length of a leaf.
 */
const TEXT_CHARS_MAX = 4096;

/** An incremental parser that returns the complete leaves in each chunk. `last` is true at the end of the file. */
interface LeafParser {
  parse(text: string, last: boolean): RawLeaf[];
}

/**
 * Parses the chunks of a JSON array of strings, or of a text with one leaf per line, and yields the leaves in batches.
 * If `given` names no format, a leading `[` selects JSON. `name` identifies the file in errors.
 */
export async function* textLeaves(
  texts: AsyncIterable<string>,
  name: string,
  given?: 'json' | 'lines',
): AsyncGenerator<RawLeaf[], void> {
  const parserFor = (start: string): LeafParser => {
    const format = given ?? (start.trimStart().startsWith('[') ? 'json' : 'lines');
    return format === 'json' ? new JsonParser(name) : new LineParser(name);
  };
  let parser: LeafParser | undefined;
  let leadingSpace = '';
  for await (const text of texts) {
    if (parser !== undefined) yield parser.parse(text, false);
    else if (text.trim() === '') leadingSpace = carryOver(leadingSpace + text, name);
    else {
      parser = parserFor(text);
      // Include leading blank lines, so that line numbers are correct.
      yield parser.parse(leadingSpace + text, false);
    }
  }
  yield (parser ?? parserFor('')).parse('', true);
}

/**
 * Finds the CSV column that holds the leaves. `selected` is a header name or a number starting at 1, and is optional if
 * there is one column. Throws `file_invalid` if the first row has no such column.
 */
export function findLeafColumn(
  firstRow: readonly string[],
  selected: string | number | undefined,
  name: string,
): { index: number; hasHeader: boolean } {
  const column = String(selected ?? (firstRow.length === 1 ? 1 : 0));
  const isNumber = /^\d+$/.test(column);
  const index = isNumber ? Number(column) - 1 : firstRow.indexOf(column);
  const value = firstRow[index];
  if (value === undefined || (!isNumber && firstRow.lastIndexOf(column) !== index)) {
    const text = `select the column of ${name} that holds the leaves, by a name that occurs once in its first row or by a number from 1 to ${firstRow.length}`;
    throw new ZkraftError('file_invalid', text, { field: 'column' });
  }
  // A malformed number, such as hexadecimal digits without 0x, must be reported and not skipped as a header.
  return { index, hasHeader: !isNumber || (/^[\p{L}_]/u.test(value) && !/^[0-9a-f]{8,}$/i.test(value)) };
}

class LineParser implements LeafParser {
  readonly #name: string;
  #rest = '';
  #line = 0;

  constructor(name: string) {
    this.#name = name;
  }

  parse(text: string, last: boolean): RawLeaf[] {
    const lines = (this.#rest + text).split('\n');
    this.#rest = last ? '' : carryOver(lines.pop() ?? '', this.#name);
    const leaves: RawLeaf[] = [];
    for (const line of lines) {
      this.#line += 1;
      const leaf = line.trim();
      if (leaf !== '' && !leaf.startsWith('#')) leaves.push({ leaf, line: this.#line });
    }
    return leaves;
  }
}

/** A parser for one JSON array of strings. Escape sequences are not supported, because no leaf needs them. */
class JsonParser implements LeafParser {
  readonly #name: string;
  #rest = '';
  #next: 'open' | 'first' | 'value' | 'comma' | 'end' = 'open';
  #count = 0;

  constructor(name: string) {
    this.#name = name;
  }

  parse(text: string, last: boolean): RawLeaf[] {
    const all = this.#rest + text;
    const leaves: RawLeaf[] = [];
    let at = 0;
    for (; at < all.length; at++) {
      const c = all.charAt(at);
      if (c === ' ' || c === '\n' || c === '\r' || c === '\t') continue;
      if (c === '"' && (this.#next === 'first' || this.#next === 'value')) {
        const end = all.indexOf('"', at + 1);
        if (end < 0) break;
        leaves.push({ leaf: all.slice(at + 1, end) });
        this.#count += 1;
        this.#next = 'comma';
        at = end;
      } else this.#step(c);
    }
    this.#rest = carryOver(all.slice(at), this.#name);
    if (last && this.#next !== 'end') throw this.#syntaxError('it ends in the middle of the array');
    return leaves;
  }

  #step(c: string): void {
    if (c === '[' && this.#next === 'open') this.#next = 'first';
    else if (this.#next === 'open') throw this.#syntaxError('it does not start with [');
    else if (c === ',' && this.#next === 'comma') this.#next = 'value';
    else if (c === ']' && (this.#next === 'first' || this.#next === 'comma')) this.#next = 'end';
    else if (this.#next === 'first' || this.#next === 'value') {
      const field = `leaves[${this.#count}]`;
      const text = `${field} (${this.#name}) is not a string; write leaves as strings, such as "7"`;
      throw new ZkraftError('invalid_leaf', text, { field });
    } else throw this.#syntaxError(this.#next === 'end' ? 'unexpected text follows the array' : 'a comma is missing');
  }

  #syntaxError(reason: string): ZkraftError {
    const text = `${this.#name} is not a JSON array of strings: ${reason} (after ${this.#count} leaves)`;
    return new ZkraftError('file_invalid', text, { field: 'leaves' });
  }
}

/** Returns the text to carry over to the next chunk, or throws `file_invalid` if the text is too long. */
function carryOver(text: string, name: string): string {
  if (text.length <= TEXT_CHARS_MAX) return text;
  throw new ZkraftError('file_invalid', `${name} contains a line or value of more than ${TEXT_CHARS_MAX} characters`, {
    field: 'leaves',
  });
}
