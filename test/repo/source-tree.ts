/** Lists source files and their imports for the repository checks. */

import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

export interface Import {
  readonly specifier: string;
  /** True for `import()`, `require()` and `new URL()`, and false for a static import. */
  readonly dynamic: boolean;
  /** True for `import type` and `export type`, which the compiler removes. */
  readonly typeOnly: boolean;
  /**
   * Path of the imported file relative to the repository root, or undefined if the specifier is not a relative path.
   */
  readonly target: string | undefined;
}

export interface SourceFile {
  /** Path relative to the repository root, with forward slashes. */
  readonly path: string;
  readonly text: string;
  readonly imports: readonly Import[];
}

export function filesUnder(directory: string, suffix = ''): string[] {
  return readdirSync(join(PACKAGE_ROOT, directory), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name.endsWith(suffix))
    .map((entry) => relative(PACKAGE_ROOT, join(entry.parentPath, entry.name)).replaceAll('\\', '/'))
    .filter((path) => !path.includes('node_modules/'))
    .sort();
}

export const read = (path: string): string => readFileSync(join(PACKAGE_ROOT, path), 'utf8');

/** Returns the hand-written TypeScript files in `directories`, which defaults to the directories of shipped code. */
export function sourceFiles(directories: readonly string[] = ['src', 'bench']): SourceFile[] {
  return directories
    .flatMap((directory) => [...filesUnder(directory, '.ts'), ...filesUnder(directory, '.tsx')])
    .filter((path) => !path.includes('/gen/') && !path.endsWith('.d.ts'))
    .map((path) => {
      const text = read(path);
      return { path, text, imports: importsOf(path, text) };
    });
}

export const withoutComments = (text: string): string =>
  text.replaceAll(/\/\*[\s\S]*?\*\//g, '').replaceAll(/^\s*\/\/.*$/gm, '');

export function importsOf(path: string, text: string): Import[] {
  const code = withoutComments(text);
  const found: Import[] = [];
  const add = (specifier: string, dynamic: boolean, typeOnly: boolean): void => {
    const target = specifier.startsWith('.')
      ? relative(PACKAGE_ROOT, resolve(PACKAGE_ROOT, dirname(path), specifier)).replaceAll('\\', '/')
      : undefined;
    found.push({ specifier, dynamic, typeOnly, target });
  };
  for (const match of code.matchAll(/^(?:import|export)\s+(type\s)?[^'";]*?from\s+'([^']+)'/gm))
    add(match[2] as string, false, match[1] !== undefined);
  for (const match of code.matchAll(/^import\s+'([^']+)'/gm)) add(match[1] as string, false, false);
  for (const match of code.matchAll(/\bimport\(\s*'([^']+)'/g)) add(match[1] as string, true, false);
  for (const match of code.matchAll(/\brequire(?:\.resolve)?\(\s*'([^']+)'/g)) add(match[1] as string, true, false);
  for (const match of code.matchAll(/new URL\(\s*[`']([^'`$]+)/g)) add(match[1] as string, true, false);
  return found;
}

/** Returns the package name of an import specifier: `@scope/name` for `@scope/name/x`. */
export const packageOf = (specifier: string): string =>
  specifier
    .split('/')
    .slice(0, specifier.startsWith('@') ? 2 : 1)
    .join('/');
