/**
 * Selects the warnings of `circom --inspect` that concern unconstrained signals in the author's own files.
 *
 * Most of these warnings name a template but no file. Template names are unique in a compilation, so the file is found
 * by searching the sources for the template's declaration.
 */

import { existsSync, realpathSync } from 'node:fs';
import { dirname, isAbsolute, relative, sep } from 'node:path';
import { LARGE_TEXT_BYTES_MAX, readTextFile } from '../../common/inputs/index.ts';

export interface CompilerWarning {
  /** Absolute path of the source file. */
  readonly file: string;
  /** Line of the statement or, if the compiler names none, of the template's declaration. Starts at 1. */
  readonly line: number;
  readonly message: string;
}

/** A warning in the compiler's output: its message, and the details up to the next empty line. */
export const WARNING = /^warning\[\w+\]: (.*)((?:\n.+)*)\n*/gm;

/** Matches comments and strings too, so that a declaration inside them is skipped. */
const DECLARATION = /\/\/.*|\/\*[\s\S]*?\*\/|"[^"]*"|\btemplate\s+(?:(?:custom|extern_c|parallel)\s+)*([\w$]+)/g;

/**
 * Returns those of `files` that are not in a library. A library is a directory that does not contain `mainFile`, and is
 * either among `includePaths` or named node_modules or circomlib.
 */
export function ownFiles(files: Iterable<string>, mainFile: string, includePaths: readonly string[]): string[] {
  const contains = (directory: string, file: string): boolean => {
    const path = relative(directory, file);
    return !isAbsolute(path) && !path.startsWith(`..${sep}`);
  };
  const real = (paths: Iterable<string>) => [...paths].filter(existsSync).map((path) => realpathSync(path));
  const main = realpathSync(mainFile);
  const libraries = real(includePaths).filter((directory) => !contains(directory, main));
  return real(files).filter(
    (file) =>
      !libraries.some((directory) => contains(directory, file)) &&
      !/(^|[\\/])(node_modules|circomlib)[\\/]/.test(relative(dirname(main), file)),
  );
}

/** Returns the warnings about `files`. A warning that several instances of a template share is returned once. */
export function selectWarnings(output: string, files: readonly string[]): CompilerWarning[] {
  const templates = new Map<string, Omit<CompilerWarning, 'message'>>();
  for (const file of files) {
    const text = readTextFile(file, LARGE_TEXT_BYTES_MAX);
    let line = 1;
    let counted = 0;
    for (const { 1: name, index } of text.matchAll(DECLARATION)) {
      line += text.slice(counted, index).split('\n').length - 1;
      counted = index;
      if (name !== undefined) templates.set(name, { file, line });
    }
  }
  const warnings = new Map<string, CompilerWarning>();
  const add = (warning: CompilerWarning) => warnings.set(JSON.stringify(warning), warning);
  for (const [, message = '', details = ''] of output.matchAll(WARNING)) {
    const [, name = '', problem] = /^In template "([\w$]+)[^"]*": (.*)/.exec(message) ?? [];
    const template = templates.get(name);
    if (template) add({ ...template, message: `In template ${name}: ${problem}` });
    // A warning about an assignment has a line, and a call trace that ends with the assignment's template.
    const assigning = message.includes('<--') && templates.get(/->([\w$]+)\s*$/.exec(details)?.[1] ?? '');
    if (assigning)
      add({ file: assigning.file, line: Number(/":(\d+):\d+$/m.exec(details)?.[1] ?? assigning.line), message });
  }
  return [...warnings.values()];
}
