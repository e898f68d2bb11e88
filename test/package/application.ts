/** An application in a temporary directory that depends on tarballs of this checkout's packages. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { PACKAGE_ROOT, VERSION } from '../../src/common/index.ts';
import { makeOnce } from '../support/fixture-cache.ts';

/** Time after which a process is assumed to hang. */
const HANG_TIMEOUT_MS = 480_000;

export type PackageName = 'zkraft' | '@zkraft/client' | '@zkraft/prover' | '@zkraft/snarkjs';

/** The Node.js executables with which to run installed packages. ZKRAFT_TEST_NODES adds others, separated by commas. */
export const NODES = [process.execPath, ...(process.env.ZKRAFT_TEST_NODES?.split(',') ?? [])];

export const NPM_FLAGS = ['--ignore-scripts', '--no-audit', '--no-fund', '--prefer-offline', '--loglevel=warn'];

/** Options that start a process as a normal user: `nobody` if the tests run as root, and otherwise the current user. */
export const NORMAL_USER = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : undefined;

export const tarballOf = (name: PackageName): string => `${name.replace('@', '').replace('/', '-')}-${VERSION}.tgz`;

export class Application {
  readonly directory = mkdtempSync(join(tmpdir(), 'zkraft-application-'));

  /** The packages of this checkout on which the application depends, by the name under which it imports them. */
  readonly #own: Readonly<Record<string, PackageName>>;

  /** The name `snarkjs` also gets an override: `new Application({ snarkjs: '@zkraft/snarkjs' })`. */
  constructor(own: Readonly<Record<string, PackageName>> = { zkraft: 'zkraft' }) {
    this.#own = own;
  }

  /** Installs the tarballs and `packages` with npm, which needs the registry. Returns npm's standard error. */
  async install(packages: readonly string[]): Promise<string> {
    await this.pack();
    return (await this.#execute('npm', ['install', ...NPM_FLAGS, ...packages])).stderr;
  }

  /**
   * Unpacks the tarballs. Instead of installing `packages` and the tarballs' dependencies, creates symbolic links to the
   * copies in this checkout. `node_modules/.bin` gets the tarballs' programs and the given `programs`.
   */
  async link(packages: readonly string[], programs: readonly string[] = []): Promise<void> {
    await this.pack();
    const names = new Set([...packages, ...programs.map((program) => `.bin/${program}`)]);
    mkdirSync(this.path('node_modules/.bin'), { recursive: true });
    for (const [name, own] of Object.entries(this.#own)) {
      const target = this.path(`node_modules/${name}`);
      mkdirSync(target, { recursive: true });
      await this.run('tar', ['-xzf', tarballOf(own), '-C', target, '--strip-components=1']);
      const {
        dependencies,
        optionalDependencies,
        bundleDependencies = [],
        bin = {},
      } = JSON.parse(readFileSync(join(target, 'package.json'), 'utf8'));
      for (const dependency of Object.keys({ ...dependencies, ...optionalDependencies }))
        if (!(dependency in this.#own || bundleDependencies.includes(dependency))) names.add(dependency);
      for (const [program, file] of Object.entries<string>(bin)) {
        chmodSync(join(target, file), 0o755);
        symlinkSync(join(target, file), this.path(`node_modules/.bin/${program}`));
      }
    }
    for (const name of names) {
      const link = this.path(`node_modules/${name}`);
      mkdirSync(dirname(link), { recursive: true });
      symlinkSync(join(PACKAGE_ROOT, 'node_modules', name), link);
    }
  }

  /** Returns the directories of the installed copies of the original snarkjs, under any name. */
  snarkjsCopies(): string[] {
    return readdirSync(this.path('node_modules'), { recursive: true, encoding: 'utf8' })
      .filter((path) => /^(.*node_modules\/)?[^/]+\/package\.json$/.test(path))
      .filter((path) => JSON.parse(readFileSync(this.path(`node_modules/${path}`), 'utf8')).name === 'snarkjs')
      .map(dirname);
  }

  /** Returns the files in `dist/` of the tarballs that refer to a source map which the package lacks. */
  filesWithoutTheirMaps(): string[] {
    return Object.keys(this.#own)
      .map((name) => this.path(`node_modules/${name}/dist`))
      .flatMap((dist) => readdirSync(dist, { recursive: true, encoding: 'utf8' }).map((path) => join(dist, path)))
      .filter((path) => {
        const map =
          /\.([cm]?js|css)$/.test(path) && /# sourceMappingURL=([\w.-]+)/.exec(readFileSync(path, 'utf8'))?.[1];
        return map && !existsSync(join(dirname(path), map));
      });
  }

  path(name: string): string {
    return join(this.directory, name);
  }

  /** Writes a file and returns its path. */
  write(name: string, contents: string | Uint8Array): string {
    writeFileSync(this.path(name), contents);
    return this.path(name);
  }

  /** Runs Node and returns its standard output. Rejects unless the process exits by itself with code 0. */
  node(...args: string[]): Promise<string> {
    return this.run(process.execPath, args);
  }

  /** Makes `NORMAL_USER` the owner of the application's files. */
  async giveToNormalUser(): Promise<void> {
    if (NORMAL_USER) await this.run('chown', ['-hR', `${NORMAL_USER.uid}:${NORMAL_USER.gid}`, '.']);
  }

  remove(): void {
    rmSync(this.directory, { recursive: true, force: true });
  }

  /** Runs a command, like `node`. */
  async run(command: string, args: readonly string[]): Promise<string> {
    return (await this.#execute(command, args)).stdout.trim();
  }

  /** Runs one of this checkout's tools on a tarball that was installed. */
  check(tool: 'attw' | 'publint', name: PackageName, ...flags: string[]): Promise<string> {
    return this.node(join(PACKAGE_ROOT, 'node_modules/.bin', tool), tarballOf(name), ...flags);
  }

  /** Rejects unless the types of a tarball that was installed are right in every module resolution mode. */
  async checkTypes(name: PackageName): Promise<void> {
    const check = (...flags: string[]) => this.check('attw', name, '--no-definitely-typed', ...flags);
    // The browser prover finds its files through `import.meta.url`, so it is only an ES module.
    const esmOnly = ({ zkraft: 'prover/browser', '@zkraft/prover': 'browser' } as Record<string, string>)[name];
    assert.match(await check(...(esmOnly ? ['--exclude-entrypoints', esmOnly] : [])), /No problems found/);
    if (esmOnly) await check('--ignore-rules', 'cjs-resolves-to-esm', '--entrypoints', esmOnly);
  }

  /** Writes the tarballs, and a package.json that depends on them. */
  async pack(): Promise<void> {
    const own = Object.values(this.#own);
    if (own.includes('zkraft'))
      await this.#packOnce(['zkraft'], 'npm', ['pack', PACKAGE_ROOT, '--ignore-scripts', '--silent']);
    if (own.some((name) => name !== 'zkraft'))
      await this.#packOnce(['@zkraft/client', '@zkraft/prover', '@zkraft/snarkjs'], process.execPath, [
        join(PACKAGE_ROOT, 'scripts/pack.mjs'),
      ]);
    const dependencies = Object.fromEntries(
      Object.entries(this.#own).map(([name, own]) => [name, `file:${this.path(tarballOf(own))}`]),
    );
    const overrides = 'snarkjs' in dependencies ? { snarkjs: '$snarkjs' } : {};
    this.write('package.json', JSON.stringify({ dependencies, overrides }));
  }

  /** Runs the command that packs `names`, once for all tests of this run. */
  async #packOnce(names: readonly PackageName[], command: string, args: readonly string[]): Promise<void> {
    const runDir = process.env.ZKRAFT_TEST_RUN_DIR;
    if (runDir === undefined) return void (await this.run(command, args));
    const shared = await makeOnce(join(runDir, names.map(tarballOf).join()), (directory) =>
      this.#execute(command, args, directory),
    );
    for (const file of names.map(tarballOf)) copyFileSync(join(shared, file), this.path(file));
  }

  #execute(command: string, args: readonly string[], cwd = this.directory) {
    const env = { ...process.env, ZKRAFT_THREADS: '2', FORCE_COLOR: '0' };
    const options = { cwd, env, timeout: HANG_TIMEOUT_MS };
    return promisify(execFile)(command, args, options).catch((error) => {
      throw new Error(`${error.message}${error.stdout}`);
    });
  }
}
