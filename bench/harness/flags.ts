/** Declares and parses the flags of a benchmark. A parser throws a coded error that names the flag. */
import { statSync } from 'node:fs';
import { resolve } from 'node:path';
import { parseDurationMs, ZkraftError } from '../../src/common/index.ts';

export interface Option<Value> {
  /** Help text, including the default. */
  readonly describe: string;
  /** Flags that cannot be combined with this one. */
  readonly conflicts?: readonly string[];
  /** Parses the flag's value, which is undefined if the flag is absent. */
  parse(value: string | undefined, flag: string): Value;
}

export type OptionTable = Readonly<Record<string, Option<unknown>>>;
export type ValuesOf<Table extends OptionTable> = { readonly [Flag in keyof Table]: ReturnType<Table[Flag]['parse']> };
type Parser<Value> = (value: string, flag: string) => Value;

/** Maximum length of an ascending list. Each of its numbers adds a step to a benchmark. */
const STEPS_MAX = 8;
const RATES = { min: 0.001, max: 10_000 };
const DURATION_MS_MAX = 600 * 60_000;

/** Declares a flag with a default, which is written as on the command line. */
export const option = <Value>(
  describe: string,
  fallback: string | number | readonly string[],
  parse: Parser<Value>,
): Option<Value> => ({
  describe: `${describe} [default: ${fallback}]`,
  parse: (value, flag) => parse(value ?? String(fallback), flag),
});

/** Declares a flag that has no default, or whose default the benchmark chooses. */
export const optional = <Value>(describe: string, parse: Parser<Value>): Option<Value | undefined> => ({
  describe,
  parse: (value, flag) => (value === undefined ? undefined : parse(value, flag)),
});

export function parseFlags<Table extends OptionTable>(
  table: Table,
  flags: Readonly<Record<string, unknown>>,
): ValuesOf<Table> {
  for (const [flag, { conflicts }] of Object.entries(table)) {
    const other = flags[flag] !== undefined && conflicts?.find((name) => flags[name] !== undefined);
    if (other) throw usage(other, `does not apply with --${flag}`, 'remove one of them');
  }
  const values = Object.entries(table).map(([flag, { parse }]) => [flag, parse(flags[flag]?.toString(), flag)]);
  return Object.fromEntries(values);
}

export const usage = (flag: string, reason: string, remedy?: string): ZkraftError =>
  new ZkraftError('usage', `--${flag} ${reason}`, { field: flag, remedy });

export const text: Parser<string> = (value, flag) => {
  if (value === '') throw usage(flag, 'must not contain an empty value');
  return value;
};

export const count =
  (max: number, code: 'usage' | 'invalid_depth' = 'usage'): Parser<number> =>
  (value, flag) => {
    if (/^[1-9]\d*$/.test(value) && Number(value) <= max) return Number(value);
    throw new ZkraftError(code, `--${flag} must be an integer from 1 to ${max}; received ${value}`, { field: flag });
  };

/** Parses a name. An error describes the allowed names with `summary`. */
export const oneOf =
  <const Name extends string>(allowed: readonly Name[], summary = allowed.join(', ')): Parser<Name> =>
  (value, flag) => {
    const found = allowed.find((name) => name === value);
    if (found === undefined) throw usage(flag, `accepts only ${summary}; received ${value}`);
    return found;
  };

/** Parses a comma-separated list. */
export const list =
  <Value>(parse: Parser<Value>): Parser<Value[]> =>
  (value, flag) =>
    value.split(',').map((item) => parse(item.trim(), flag));

/** Parses a list of names, and returns them in the order of `allowed`. */
export const names =
  <const Name extends string>(allowed: readonly Name[], summary?: string): Parser<Name[]> =>
  (value, flag) => {
    const selected = list(oneOf(allowed, summary))(value, flag);
    return allowed.filter((name) => selected.includes(name));
  };

export const ascending =
  (max: number): Parser<number[]> =>
  (value, flag) => {
    const numbers = list(count(max))(value, flag);
    if (numbers.length <= STEPS_MAX && numbers.every((number, i) => number > (numbers[i - 1] ?? 0))) return numbers;
    throw usage(flag, `must list up to ${STEPS_MAX} integers in ascending order; received ${value}`);
  };

/** Parses different rates per second, which can be fractions, and returns them in ascending order. */
export const rates: Parser<number[]> = (value, flag) => {
  const numbers = list((item) => (/^\d*\.?\d+$/.test(item) ? Number(item) : 0))(value, flag);
  const areValid = numbers.every((number) => number >= RATES.min && number <= RATES.max);
  if (areValid && numbers.length <= STEPS_MAX) return [...new Set(numbers)].sort((a, b) => a - b);
  const allowed = `up to ${STEPS_MAX} numbers from ${RATES.min} to ${RATES.max}, such as 0.5,20`;
  throw usage(flag, `must list ${allowed}; received ${value}`);
};

/** Parses a positive duration, such as 500ms or 2s, as milliseconds. */
export const durationMs: Parser<number> = (value, flag) => {
  const ms = /^\d{1,6}(ms|s|m)$/.test(value) ? parseDurationMs(value) : 0;
  if (ms > 0 && ms <= DURATION_MS_MAX) return ms;
  throw usage(flag, `must be a whole number with a unit, from 1ms to 600m, such as 1500ms or 2s; received ${value}`);
};

/** Returns the absolute path of a file. */
export const existingFile: Parser<string> = (path, flag) => {
  if (statSync(path, { throwIfNoEntry: false })?.isFile()) return resolve(path);
  throw new ZkraftError('file_not_found', `--${flag} must be the path of a file; received ${path}`, { field: flag });
};
