/** Applies mutants to a temporary copy of the repository. The working tree is never modified. */
import { execFileSync } from 'node:child_process';
import {
  chmodSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { exitOnSignals, listTestFiles } from '../runner/run-file.ts';

export interface Edit {
  readonly file: string;
  /** Code that occurs exactly once in the file. A space matches any run of white space. */
  readonly find: string;
  readonly replace: string;
}

export interface Mutant {
  readonly id: string;
  readonly description: string;
  readonly edits: readonly Edit[];
}

const COPIED = [
  'bench',
  'circuits',
  'dist',
  'examples',
  'proto',
  'scripts',
  'src',
  'test',
  'package.json',
  'package-lock.json',
  'tsconfig.json',
  'tsconfig.build.json',
];

/** Returns the edited source. Throws unless `find` matches exactly once. */
export function applyEdit(source: string, { file, find, replace }: Edit): string {
  const parts = source.split(new RegExp(find.replaceAll(/[.*+?^${}()|[\]\\]/g, '\\$&').replaceAll(' ', '\\s+')));
  if (parts.length === 2) return parts.join(replace);
  throw new Error(
    `${file} contains "${find}" ${parts.length - 1} times, expected once. Update test/mutation/mutants.ts.`,
  );
}

/** Returns the test file that carries the mutant's tag. Throws unless exactly one file has the tag. */
export function testFileOf({ id }: Mutant): string {
  const tag = `[mutant:${id}]`;
  const files = listTestFiles(PACKAGE_ROOT).filter((path) => readFileSync(join(PACKAGE_ROOT, path)).includes(tag));
  if (files.length !== 1) throw new Error(`${files.length} test files contain ${tag}, expected one.`);
  return files[0] as string;
}

/** A built copy of the repository, which is deleted when the process exits. */
export class MutantCheckout {
  readonly root = realpathSync(mkdtempSync(join(tmpdir(), 'zkraft-mutant-')));
  #applied: readonly Edit[] = [];

  constructor() {
    exitOnSignals();
    process.on('exit', () => rmSync(this.root, { recursive: true, force: true }));
    chmodSync(this.root, 0o755);
    for (const path of COPIED) cpSync(join(PACKAGE_ROOT, path), join(this.root, path), { recursive: true });
    mkdirSync(join(this.root, '.cache'));
    for (const path of ['node_modules', '.cache/postgresql'])
      symlinkSync(join(PACKAGE_ROOT, path), join(this.root, path));
  }

  /** Reverts the previous mutant, applies the given mutant and rebuilds. */
  apply({ edits }: Mutant): void {
    for (const { file } of this.#applied) cpSync(join(PACKAGE_ROOT, file), join(this.root, file));
    this.#applied = edits;
    for (const edit of edits) {
      const path = join(this.root, edit.file);
      writeFileSync(path, applyEdit(readFileSync(path, 'utf8'), edit));
    }
    execFileSync(process.execPath, ['scripts/build.mjs'], { cwd: this.root, stdio: 'pipe' });
  }
}
