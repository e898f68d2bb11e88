/**
 * Rejects the command lines that yargs accepts, but reads differently than they were meant. For example, it reads
 * `--dry-run=1` as false and `--to ""` as 0, and it drops a flag that lacks its value. The command would then do something
 * else than the user asked for, and exit with 0. The parsed values no longer show these mistakes, so the checks read the words.
 */
import { lstatSync } from 'node:fs';
import type { Argv } from 'yargs';
import { flagOf, SETTING_KEYS, SETTINGS } from '../../config/index.ts';
import { usageError } from './options.ts';

/**
 * The flags for which an empty value means "none", and can replace an earlier value. Any other empty value usually comes
 * from a shell variable that is not set.
 */
const MAY_BE_EMPTY = [
  ...['depths', 'description', 'gateway-names', 'public-inputs'],
  // An empty value of these two settings would select other data.
  ...SETTING_KEYS.filter((key) => key !== 'data.dir' && key !== 'database.url').map(flagOf),
];

/** The flags of the settings that are true or false. They take a value, but `--no-FLAG` sets them to false as it appears to. */
const BOOLEAN_SETTINGS = SETTING_KEYS.filter((key) => typeof SETTINGS[key].default === 'boolean').map(flagOf);

const UNSET_VARIABLE = 'if it comes from a shell variable, set that variable';

/** The part of yargs that its type declarations omit: the flags of the selected command, by type. */
interface Declarations {
  getOptions(): Readonly<Record<'array' | 'boolean' | 'number', readonly string[]>> & { readonly narg: object };
}

/**
 * Throws `usage` unless each of `words` has the effect that it appears to have. `parser` has selected a command, whose
 * positional arguments are named `positionals`, and `parsed` is its result. Errors quote no value, which can be private.
 */
export function checkArguments(
  words: readonly string[],
  parser: Argv,
  parsed: Readonly<Record<string, unknown>>,
  positionals: readonly string[],
): void {
  const types = (parser as Argv & Declarations).getOptions();
  const aliases = parser.parsed ? parser.parsed.aliases : {};
  const given: string[] = [];
  for (const [i, word] of words.entries()) {
    if (word === '--' && i < words.length - 1) {
      throw usageError('arguments after -- are not supported', undefined, 'omit --, and write a file -x as ./-x');
    }
    if (word === '' && !MAY_BE_EMPTY.some((flag) => words[i - 1] === `--${flag}`)) {
      throw usageError('an argument is empty', undefined, UNSET_VARIABLE);
    }
    if (/^(--[^=]+=)?~(\w*\/|$)/.test(word)) {
      throw usageError('a path begins with ~, which the shell has not expanded', undefined, 'write $HOME instead');
    }
    if (word === '-' && !words[i - 1]?.startsWith('--')) throw usageError('only the value of a flag can be -');
    const [, negation, flag = '', attached] = /^--(no-)?([^=]+)(?:=(.*))?$/s.exec(word) ?? [];
    // yargs reports an unknown flag.
    if (!Object.hasOwn(aliases, flag)) continue;
    if (types.boolean.includes(flag)) {
      if (attached === undefined || attached === 'true' || attached === 'false') continue;
      throw usageError(`--${flag} takes no value other than true or false`, flag, `write --${flag} or --no-${flag}`);
    }
    const isOptionalValue = flag === 'pool' && !Object.hasOwn(types.narg, flag);
    if (negation && (isOptionalValue || BOOLEAN_SETTINGS.includes(flag))) continue;
    if (negation) throw usageError(`--${flag} takes a value, so there is no --no-${flag}`, flag);
    const next = words[i + 1];
    const value = attached ?? (next?.startsWith('--') ? undefined : next);
    if (value === undefined) throw usageError(`--${flag} needs a value`, flag);
    if (value === '' && !MAY_BE_EMPTY.includes(flag)) throw usageError(`--${flag} is empty`, flag, UNSET_VARIABLE);
    if (types.number.includes(flag) && !/^-?\d+(\.\d+)?$/.test(value)) {
      throw usageError(`--${flag} must be a number`, flag);
    }
    // yargs also accepts a positional argument as a flag, and ignores that flag if the argument is present.
    if (positionals.includes(flag) && ![parsed[flag]].flat().includes(value)) {
      throw usageError(`--${flag} was given both as a flag and as an argument`, flag, 'give it only as an argument');
    }
    const names = [flag, ...(aliases[flag] ?? [])];
    const isRepeated = names.some((name) => given.includes(name));
    if (isRepeated && !names.some((name) => types.array.includes(name))) {
      throw usageError(`--${flag} was specified several times but is allowed only once`, flag);
    }
    given.push(flag);
  }
}

/**
 * Throws `usage` if an option is also the name of a file in the working directory. A pattern such as `*` has then probably
 * produced it, and whoever named the file would choose the key or the network, or get the exit code 0 of `--help`.
 */
export function checkFileNames(words: readonly string[]): void {
  if (!words.some((word) => /^-./s.test(word) && isEntry(word))) return;
  const message = 'an option is also the name of a file in the working directory, so a pattern may have produced it';
  throw usageError(message, undefined, 'write ./* in place of *, or rename the file whose name begins with -');
}

function isEntry(path: string): boolean {
  try {
    return Boolean(lstatSync(path));
  } catch {
    return false;
  }
}
