/** Parses the YAML of settings files. They hold secrets, so an error gives a place and never the parser's own message. */
import { createRequire } from 'node:module';
import { ZkraftError } from '../common/index.ts';

/** Bounds the expansion of aliases, with which a small file could otherwise fill the memory. */
const ALIASES_MAX = 100;

/** Loads the YAML package on first use, because most commands run without a settings file. */
export const yaml = (): typeof import('yaml') => createRequire(import.meta.url)('yaml');

/** Returns the value of the YAML `text` of the file `path`, or null if it is empty. Throws `config_invalid`. */
export function parseYaml(text: string, path: string): unknown {
  const invalid = (problem: string, remedy: string) =>
    new ZkraftError('config_invalid', `${path} is not valid YAML: ${problem}`, { field: 'config', remedy });
  // The level 'silent' would also drop the error for a second document.
  const document = yaml().parseDocument(text, { merge: true, logLevel: 'error' });
  // A warning can mean that a value was lost, as for a password that begins with `!`.
  const [problem] = [...document.errors, ...document.warnings];
  if (problem !== undefined) {
    const [{ line, col }] = problem.linePos ?? [{ line: 1, col: 1 }];
    throw invalid(
      `${problem.code.toLowerCase().replaceAll('_', ' ')} at line ${line}, column ${col}`,
      'indent with spaces, give each key once, and put a value with special characters in single quotes',
    );
  }
  try {
    return document.toJS({ maxAliasCount: ALIASES_MAX });
  } catch {
    throw invalid(
      `an alias or a merge has no suitable anchor, or the aliases expand more than ${ALIASES_MAX} times`,
      'define each &anchor before its *alias, and put a value that begins with * in single quotes',
    );
  }
}
