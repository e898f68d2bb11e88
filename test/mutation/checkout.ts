/** Applies mutants to a temporary copy of the repository. The working tree is never modified. */
import { execFile } from 'node:child_process';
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
import { promisify } from 'node:util';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { listTestFiles } from '../runner/run-file.ts';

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
  'kernels',
  'proto',
  'scripts',
  'src',
  'test',
  'package.json',
  'package-lock.json',
  'tsconfig.json',
  'tsconfig.build.json',
];

const BUILD = "import { build } from './scripts/build.mjs'; await build({ declarations: false });";

let testSources: readonly (readonly [path: string, text: string])[] | undefined;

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
  testSources ??= listTestFiles(PACKAGE_ROOT).map((path) => [path, readFileSync(join(PACKAGE_ROOT, path), 'utf8')]);
  const files = testSources.flatMap(([path, text]) => (text.includes(tag) ? [path] : []));
  if (files.length !== 1) throw new Error(`${files.length} test files contain ${tag}, expected one.`);
  return files[0] as string;
}

/** A built copy of the repository, which is deleted when the process exits. */
export class MutantCheckout {
  readonly root = realpathSync(mkdtempSync(join(tmpdir(), 'zkraft-mutant-')));

  constructor() {
    process.on('exit', () => rmSync(this.root, { recursive: true, force: true }));
    chmodSync(this.root, 0o755);
    for (const path of COPIED) cpSync(join(PACKAGE_ROOT, path), this.#path(path), { recursive: true });
    // The fixtures can be shared, because the key of each includes the code that makes it.
    for (const path of [this.#path('.cache'), join(PACKAGE_ROOT, '.cache/fixtures')])
      mkdirSync(path, { recursive: true });
    for (const path of ['node_modules', '.cache/fixtures', '.cache/postgresql', '.cache/seaweedfs'])
      symlinkSync(join(PACKAGE_ROOT, path), this.#path(path));
  }

  /** Calls `use` while the mutant is applied and built. Afterwards, the build keeps the mutant until the next call. */
  async withMutant<T>({ edits }: Mutant, use: () => Promise<T>): Promise<T> {
    const originals = new Map(edits.map(({ file }) => [file, readFileSync(this.#path(file))]));
    try {
      for (const edit of edits)
        writeFileSync(this.#path(edit.file), applyEdit(readFileSync(this.#path(edit.file), 'utf8'), edit));
      await this.#build();
      return await use();
    } finally {
      for (const [file, contents] of originals) writeFileSync(this.#path(file), contents);
    }
  }

  async #build(): Promise<void> {
    await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', BUILD], { cwd: this.root });
  }

  #path(path: string): string {
    return join(this.root, path);
  }
}
