/** Makes text from files, names and responses harmless for a terminal. */

/** Controls (C0, DEL and C1), line and paragraph separators, and invisible characters such as bidirectional overrides. */
const UNPRINTABLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const SHORT_ESCAPES: Readonly<Record<string, string>> = { '\t': '\\t', '\n': '\\n', '\r': '\\r' };

const escapeUnit = (unit: string): string =>
  SHORT_ESCAPES[unit] ?? `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;

/**
 * Returns `text` as one line, with a JSON escape for each character that could control a terminal, start a line or hide
 * text. A line of JSON therefore keeps its value. Call this only where text is written out.
 */
export const printable = (text: string): string =>
  text.replace(UNPRINTABLE, (character) => character.split('').map(escapeUnit).join(''));

/** Applies `printable` to each line of a text whose line breaks are its own, such as JSON or a stack trace. */
export const printableLines = (text: string): string =>
  /[^\n -~]/.test(text) ? text.split('\n').map(printable).join('\n') : text;
