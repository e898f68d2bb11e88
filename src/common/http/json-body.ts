/**
 * Strict JSON parser for request bodies (RFC 8259).
 *
 * The parser rejects input that different parsers interpret differently: invalid UTF-8, duplicate keys and the key
 * `__proto__`. It also limits the nesting depth and the number of keys and values.
 *
 * A quick scan of brackets, strings and commas checks the keys and the limits before `JSON.parse` runs. The scan does
 * not validate the grammar.
 */
import { describeJsonError, ZkraftError } from '../core/errors.ts';

/**
 * Limits on the number of keys in one object and on the number of values in one body. These limits bound the time for
 * which parsing blocks the event loop.
 */
export interface JsonLimits {
  readonly keysMax: number;
  readonly valuesMax: number;
}

/**
 * A route's limit on the length of the list in its body. A list that is too long can exceed the limit on bytes or on
 * values before the schema sees it, so those errors state this limit too.
 */
export interface ListLimit {
  readonly rule: string;
  readonly remedy: string;
}

const DEFAULT_LIMITS: JsonLimits = { keysMax: 256, valuesMax: 50_000 };

/**
 * Parses a request body. Throws `invalid_json` for bad encoding or syntax, and `invalid_request` for a duplicate key, a
 * forbidden key or an exceeded limit. `onCounted` receives the number of values before they are built, and may throw.
 */
export function parseJsonBody(
  bytes: Uint8Array,
  depthMax: number,
  { jsonLimits = DEFAULT_LIMITS, listLimit }: { readonly jsonLimits?: JsonLimits; readonly listLimit?: ListLimit },
  onCounted?: (values: number) => void,
): unknown {
  if (bytes.length === 0)
    throw new ZkraftError('invalid_json', 'the request body is empty', { remedy: 'send a JSON object' });
  let text: string;
  try {
    text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    throw new ZkraftError('invalid_json', 'the request body is not valid UTF-8');
  }
  const values = scan(text, depthMax, jsonLimits, listLimit);
  onCounted?.(values);
  try {
    return JSON.parse(text);
  } catch (thrown) {
    throw new ZkraftError('invalid_json', `the request body is not valid JSON: ${describeJsonError(thrown)}`);
  }
}

/** Returns the approximate number of values. */
function scan(text: string, depthMax: number, { keysMax, valuesMax }: JsonLimits, listLimit?: ListLimit): number {
  // One entry per open bracket: the keys seen so far for an object, undefined for an array.
  const open: (Set<string> | undefined)[] = [];
  let keyNext = false;
  let values = 0;
  const count = (): void => {
    values += 1;
    if (values > valuesMax) {
      const { rule, remedy } = listLimit ?? { rule: `the limit is ${valuesMax} values`, remedy: 'split the request' };
      throw new ZkraftError('invalid_request', `the request body has too many values: ${rule}`, { remedy });
    }
  };
  for (let at = 0; at < text.length; at += 1) {
    switch (text.charCodeAt(at)) {
      case 0x7b: // {
      case 0x5b: {
        // [
        const isObject = text.charCodeAt(at) === 0x7b;
        count();
        open.push(isObject ? new Set() : undefined);
        keyNext = isObject;
        if (open.length > depthMax) {
          throw new ZkraftError(
            'invalid_request',
            `the JSON in the request body is nested deeper than ${depthMax} levels`,
          );
        }
        break;
      }
      case 0x7d: // }
      case 0x5d: // ]
        open.pop();
        keyNext = false;
        break;
      case 0x2c: // ,
        count();
        keyNext = open.at(-1) !== undefined;
        break;
      case 0x22: {
        // "
        const end = stringEnd(text, at);
        if (end < 0) return values;
        if (keyNext) checkKey(text.slice(at, end + 1), open.at(-1), keysMax);
        keyNext = false;
        at = end;
        break;
      }
    }
  }
  return values;
}

/** Returns the index of the first unescaped quote after `start`, or -1 if the string is unterminated. */
function stringEnd(text: string, start: number): number {
  let end = text.indexOf('"', start + 1);
  while (end >= 0) {
    let slashes = 0;
    while (text.charCodeAt(end - 1 - slashes) === 0x5c) slashes += 1;
    if (slashes % 2 === 0) return end;
    end = text.indexOf('"', end + 1);
  }
  return -1;
}

function checkKey(quoted: string, seen: Set<string> | undefined, keysMax: number): void {
  const key = quoted.includes('\\') ? unescaped(quoted) : quoted.slice(1, -1);
  if (key === '__proto__')
    throw new ZkraftError('invalid_request', 'the key "__proto__" is not allowed in a request body');
  if (seen?.has(key)) {
    const shown = JSON.stringify(key.slice(0, 64));
    throw new ZkraftError('invalid_request', `the request body contains the duplicate key ${shown}`);
  }
  if (seen && seen.size >= keysMax) {
    throw new ZkraftError(
      'invalid_request',
      `an object in the request body has more than ${keysMax} keys, which is the limit`,
    );
  }
  seen?.add(key);
}

function unescaped(quoted: string): string {
  try {
    return JSON.parse(quoted) as string;
  } catch {
    // Return the malformed string unchanged. `JSON.parse` reports the error when it parses the full body.
    return quoted;
  }
}
