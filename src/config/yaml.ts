/** Parses the YAML of settings files. They hold secrets, so an error gives a place and never the parser's own message. */
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { Document, LineCounter } from 'yaml';
import { ZkraftError } from '../common/index.ts';

/** Bounds the expansion of aliases, with which a small file could otherwise fill the memory. */
const ALIASES_MAX = 100;

/** Loads the YAML package on first use, because most commands run without a settings file. */
export const yaml = (): typeof import('yaml') => createRequire(import.meta.url)('yaml');

/** Returns the value of the YAML `text` of the file `path`, or null if it is empty. Throws `config_invalid`. */
export function parseYaml(text: string, path: string): unknown {
  const invalid = (problem: string, remedy: string) =>
    new ZkraftError('config_invalid', `${path} is not valid YAML: ${problem}`, { field: 'config', remedy });
  // YAML allows lines that end with CR, but the package would take them for one line, which can be a comment.
  const source = text.replace(/\r\n?/g, '\n');
  const lineCounter = new (yaml().LineCounter)();
  // The level 'silent' would also drop the error for a second document. `prettyErrors` and `uniqueKeys` take quadratic time.
  const options = { merge: true, logLevel: 'error', lineCounter, prettyErrors: false, uniqueKeys: false } as const;
  const document = yaml().parseDocument(source, options);
  // A warning can mean that a value was lost, as for a password that begins with `!`.
  const problem = document.errors[0] ?? findDuplicateKey(document) ?? document.warnings[0];
  if (problem !== undefined) {
    const { line, col } = lineCounter.linePos(Math.max(0, problem.pos[0]));
    throw invalid(
      `${problem.code.toLowerCase().replaceAll('_', ' ')} at line ${line}, column ${col}`,
      'indent with spaces, give each key once, and put a value with special characters in single quotes',
    );
  }
  const joined = findJoinedLine(document, source, lineCounter);
  if (joined !== undefined) {
    throw invalid(
      `line ${joined} continues the value above it`,
      'correct its indentation and put a space after its colon, or put a value of several lines in single quotes',
    );
  }
  let aliases = 0;
  yaml().visit(document, {
    Alias() {
      aliases += 1;
    },
  });
  if (aliases > ALIASES_MAX) throw invalid(`it has more than ${ALIASES_MAX} aliases`, 'replace some with their values');
  try {
    return document.toJS({ maxAliasCount: ALIASES_MAX });
  } catch {
    throw invalid(
      `an alias or a merge has no suitable anchor, or the aliases expand more than ${ALIASES_MAX} times`,
      'define each &anchor before its *alias, and put a value that begins with * in single quotes',
    );
  }
}

/** Returns the error that the package's option `uniqueKeys` would give. */
function findDuplicateKey(document: Document): { code: string; pos: readonly [number] } | undefined {
  const { isScalar, visit } = yaml();
  let found: number | undefined;
  visit(document, {
    Map(_, { items }) {
      const seen = new Set<unknown>();
      for (const { key } of items) {
        if (!isScalar(key)) continue;
        if (seen.has(key.value)) found ??= key.range?.[0] ?? 0;
        seen.add(key.value);
      }
    },
  });
  return found === undefined ? undefined : { code: 'DUPLICATE_KEY', pos: [found] };
}

/**
 * Returns the number of a line that YAML joins to the unquoted value above it. Such a line is a wrongly indented setting,
 * perhaps a secret, and later errors would quote it as part of a path or a name. The exception is the rest of a path that
 * exists, because the stored settings of a cluster can hold long paths that are folded at their spaces.
 */
function findJoinedLine(document: Document, text: string, lineCounter: LineCounter): number | undefined {
  let found: number | undefined;
  yaml().visit(document, {
    Scalar(_, { type, range, value }) {
      const [start = 0, end = 0] = range ?? [];
      if (type !== 'PLAIN' || !text.slice(start, end).includes('\n')) return undefined;
      const [throughLastSpace = ''] = /^.* [^/\\]*/.exec(String(value)) ?? [];
      if (existsSync(throughLastSpace)) return undefined;
      found = lineCounter.linePos(start).line + 1;
      return yaml().visit.BREAK;
    },
  });
  return found;
}
