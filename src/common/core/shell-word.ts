/** Quotes the arguments of a command that a message recommends, so that a shell passes them on unchanged. */
import { printable } from './printable.ts';

/**
 * Quotes one word, if a POSIX shell or zsh would otherwise interpret it. A word with characters that `printable` would
 * replace gets their bytes as octal escapes in `$'...'`, which bash, zsh and POSIX.1-2024 define.
 */
export function shellWord(word: string): string {
  if (/^(?!=)[\w@%+=:,./-]+$/.test(word)) return word;
  if (printable(word) === word) return `'${word.replaceAll("'", `'\\''`)}'`;
  const octal = (byte: number): string => `\\${byte.toString(8).padStart(3, '0')}`;
  // An interactive bash can take `!` for a history expansion here.
  const escaped = [...word].map((character) =>
    printable(character) === character && !`'\\!`.includes(character)
      ? character
      : Array.from(new TextEncoder().encode(character), octal).join(''),
  );
  return `$'${escaped.join('')}'`;
}

/** Quotes a path, and keeps a program from taking it for an option or a home directory. */
export const shellPath = (path: string): string => shellWord(path.replace(/^[-~]/, './$&'));

/** Formats a flag with a value that is not a path. A value that looks like an option is attached with `=`. */
export const shellFlag = (name: string, value: string): string =>
  `--${name}${value.startsWith('-') ? '=' : ' '}${shellWord(value)}`;
