/** Applies mutants to a temporary copy of the repository. The working tree is never modified. */
import { execFile } from 'node:child_process';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { promisify } from 'node:util';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { listTestFiles } from '../runner/run-file.ts';
import { fixtureDirectory } from '../support/fixture-cache.ts';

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

const BUNDLE = "import { bundle } from './scripts/bundle.mjs'; await bundle(process.cwd() + '/dist');";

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
  /** The text of the bundles, in which a comment names each included module. */
  readonly #bundles: string;

  constructor() {
    process.on('exit', () => rmSync(this.root, { recursive: true, force: true }));
    chmodSync(this.root, 0o755);
    for (const path of COPIED) cpSync(join(PACKAGE_ROOT, path), this.#path(path), { recursive: true });
    // Fixtures that mutated code creates must stay out of the working tree's cache, so this one is a copy.
    cpSync(fixtureDirectory(), this.#path(relative(PACKAGE_ROOT, fixtureDirectory())), { recursive: true });
    for (const path of ['node_modules', '.cache/postgresql', '.cache/seaweedfs'])
      symlinkSync(join(PACKAGE_ROOT, path), this.#path(path));
    this.#bundles = readdirSync(this.#path('dist/bundles'))
      .filter((name) => name.endsWith('.cjs'))
      .map((name) => readFileSync(this.#path(`dist/bundles/${name}`), 'utf8'))
      .join('');
  }

  /** Calls `use` while the mutant is applied. Only the edited files are compiled, and bundled if a bundle has them. */
  async withMutant<T>({ edits }: Mutant, use: () => Promise<T>): Promise<T> {
    const files = [...new Set(edits.map(({ file }) => file))];
    const modules = files.filter((file) => file.endsWith('.ts'));
    const compiled = modules.map((file) => file.replace(/\.ts$/, '.js'));
    const assets = files.filter((file) => !modules.includes(file) && existsSync(this.#path(`dist/${file}`)));
    const isBundled = compiled.some((file) => this.#bundles.includes(`// ${file}\n`));
    const outputs = [...compiled, ...compiled.map((file) => `${file}.map`), ...assets].map((file) => `dist/${file}`);
    const originals = new Map([...files, ...outputs].map((path) => [path, readFileSync(this.#path(path))]));
    const restore = (paths: Iterable<string>): void => {
      for (const path of paths) writeFileSync(this.#path(path), originals.get(path) as Buffer);
    };
    if (isBundled) renameSync(this.#path('dist/bundles'), this.#path('bundles'));
    try {
      for (const edit of edits)
        writeFileSync(this.#path(edit.file), applyEdit(readFileSync(this.#path(edit.file), 'utf8'), edit));
      for (const file of assets) cpSync(this.#path(file), this.#path(`dist/${file}`));
      if (modules.length > 0) await this.#compile(modules);
      if (isBundled) await this.#node('--input-type=module', '--eval', BUNDLE);
      // Only the compiled modules run. With their sources restored, the cached keys and circuits remain valid.
      restore(modules);
      return await use();
    } finally {
      restore(originals.keys());
      if (isBundled) {
        rmSync(this.#path('dist/bundles'), { recursive: true, force: true });
        renameSync(this.#path('bundles'), this.#path('dist/bundles'));
      }
    }
  }

  async #compile(files: readonly string[]): Promise<void> {
    const compilerOptions = { noResolve: true, incremental: false, declaration: false, types: [] };
    const project = { extends: './tsconfig.build.json', compilerOptions, files, include: [] };
    writeFileSync(this.#path('tsconfig.mutant.json'), JSON.stringify(project));
    await this.#node('node_modules/typescript/bin/tsc', '--project', 'tsconfig.mutant.json');
  }

  async #node(...args: string[]): Promise<void> {
    await promisify(execFile)(process.execPath, args, { cwd: this.root });
  }

  #path(path: string): string {
    return join(this.root, path);
  }
}
