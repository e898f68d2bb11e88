/** An application in a temporary directory that depends on the `npm pack` tarball of this checkout. */
import { execFile } from 'node:child_process';
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

/** Time after which a process is assumed to hang. */
const HANG_TIMEOUT_MS = 480_000;

export class Application {
  readonly directory = mkdtempSync(join(tmpdir(), 'zkraft-application-'));

  #tarball = '';

  /** Installs the tarball and `packages` with npm, which needs the registry. Returns npm's standard error. */
  async install(packages: readonly string[]): Promise<string> {
    const flags = ['--ignore-scripts', '--no-audit', '--no-fund', '--prefer-offline', '--loglevel=warn'];
    return (await this.#execute('npm', ['install', ...flags, await this.#pack(), ...packages])).stderr;
  }

  /**
   * Unpacks the tarball. Instead of installing `packages` and the tarball's dependencies, creates symbolic links to the
   * copies in this checkout. `node_modules/.bin` gets `zkraft` and the given `programs`.
   */
  async link(packages: readonly string[], programs: readonly string[] = []): Promise<void> {
    const target = this.path('node_modules/zkraft');
    mkdirSync(target, { recursive: true });
    await this.run('tar', ['-xzf', await this.#pack(), '-C', target, '--strip-components=1']);
    const { dependencies, bin } = JSON.parse(readFileSync(join(target, 'package.json'), 'utf8'));
    for (const name of new Set([...Object.keys(dependencies), ...packages, ...programs.map((p) => `.bin/${p}`)])) {
      const link = this.path(`node_modules/${name}`);
      mkdirSync(dirname(link), { recursive: true });
      symlinkSync(join(PACKAGE_ROOT, 'node_modules', name), link);
    }
    mkdirSync(this.path('node_modules/.bin'), { recursive: true });
    chmodSync(join(target, bin.zkraft), 0o755);
    symlinkSync(join(target, bin.zkraft), this.path('node_modules/.bin/zkraft'));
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

  remove(): void {
    rmSync(this.directory, { recursive: true, force: true });
  }

  /** Runs a command, like `node`. */
  async run(command: string, args: readonly string[]): Promise<string> {
    return (await this.#execute(command, args)).stdout.trim();
  }

  /** Runs one of this checkout's tools on the tarball that was installed. */
  check(tool: 'attw' | 'publint', ...flags: string[]): Promise<string> {
    return this.node(join(PACKAGE_ROOT, 'node_modules/.bin', tool), this.#tarball, ...flags);
  }

  async #pack(): Promise<string> {
    this.write('package.json', '{}');
    this.#tarball = this.path(await this.run('npm', ['pack', PACKAGE_ROOT, '--ignore-scripts', '--silent']));
    return this.#tarball;
  }

  #execute(command: string, args: readonly string[]) {
    const env = { ...process.env, ZKRAFT_THREADS: '2', FORCE_COLOR: '0' };
    const options = { cwd: this.directory, env, timeout: HANG_TIMEOUT_MS };
    return promisify(execFile)(command, args, options).catch((error) => {
      throw new Error(`${error.message}${error.stdout}`);
    });
  }
}
