/**
 * An on-disk cache of compiled circuits and keys, shared by all test files and kept between runs.
 *
 * A fixture is named after its own inputs, so an unrelated edit does not discard it. One process makes it, while the
 * others wait. It is safe to delete `.cache/fixtures` between test runs.
 */
import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { deserialize, serialize } from 'node:v8';
import type { Plugin } from 'esbuild';
import { lockDir, PACKAGE_ROOT, systemCodeOf, tryReadFile } from '../../src/common/index.ts';

const CACHE = join(PACKAGE_ROOT, '.cache', 'fixtures');
/** Several times as many as the tests use. The least recently used fixtures are removed. */
const FIXTURES_MAX = 1_000;
const LOCK_POLL_MS = 50;

let dependencies: string | undefined;
const codeDigests = new Map<string, Promise<string>>();

function digestOf(parts: readonly (string | Uint8Array)[]): string {
  const hash = createHash('sha256');
  for (const part of parts) hash.update(`${part.length}:`).update(part);
  return hash.digest('hex');
}

const digestFiles = (paths: readonly string[]): string =>
  digestOf(
    paths.map((path) => resolve(PACKAGE_ROOT, path)).map((path) => (existsSync(path) ? readFileSync(path) : '')),
  );

/**
 * Calls `use` while no other caller, in any process, holds the lock of `directory`. The lock of a killed process is
 * taken over. The runner's timeout for a test file bounds the wait.
 */
export async function withLock<T>(directory: string, use: () => Promise<T>): Promise<T> {
  mkdirSync(directory, { recursive: true });
  for (; ; await sleep(LOCK_POLL_MS)) {
    const lock = await lockDir(directory, { file: 'lock', field: 'directory', code: 'internal' }).catch((error) => {
      if (systemCodeOf(error) !== 'already_running') throw error;
    });
    if (lock) return await use().finally(lock.release);
  }
}

/** Returns a subdirectory of `parent` that exactly one successful call of `fill` has written. */
export async function makeOnce(parent: string, fill: (directory: string) => Promise<unknown>): Promise<string> {
  const [partial, complete] = [join(parent, 'partial'), join(parent, 'complete')];
  if (existsSync(complete)) return complete;
  await withLock(parent, async () => {
    if (existsSync(complete)) return;
    rmSync(partial, { recursive: true, force: true });
    mkdirSync(partial);
    await fill(partial);
    renameSync(partial, complete);
  });
  return complete;
}

/** Returns a digest of the versions in a lock file. zkraft's own does not count, so a release keeps the fixtures. */
export function dependenciesDigest(lock: { packages: Record<string, { version: string }> }): string {
  const installed = Object.entries(lock.packages).filter(([path]) => path.startsWith('node_modules/'));
  return digestOf(installed.map(([path, { version }]) => `${path}@${version}`));
}

/** Returns the directory of the cache for `key`, and marks it as used. */
function entryOf(key: unknown): string {
  dependencies ??= dependenciesDigest(JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package-lock.json'), 'utf8')));
  const entry = join(CACHE, digestOf([process.version, dependencies, JSON.stringify(key)]).slice(0, 32));
  if (mkdirSync(entry, { recursive: true }) === undefined) utimesSync(entry, new Date(), new Date());
  else removeOldEntries();
  return entry;
}

function removeOldEntries(): void {
  const newestFirst = readdirSync(CACHE)
    .map((name) => ({ name, usedMs: statSync(join(CACHE, name), { throwIfNoEntry: false })?.mtimeMs ?? 0 }))
    .sort((a, b) => b.usedMs - a.usedMs);
  for (const { name } of newestFirst.slice(FIXTURES_MAX)) rmSync(join(CACHE, name), { recursive: true, force: true });
}

/**
 * Returns the cached result of `create`, which must be serializable with `v8.serialize`. `key` must be JSON-serializable
 * and contain every input of `create`, including the `codeDigest` of the modules that it calls. The text of `create`
 * and the versions of Node and of the dependencies are added to it.
 */
export async function cachedFixture<T>(key: unknown, create: () => Promise<T>): Promise<T> {
  const directory = await cachedDirectory([key, String(create)], async (directory) =>
    writeFileSync(join(directory, 'value'), serialize(await create())),
  );
  return deserialize(readFileSync(join(directory, 'value'))) as T;
}

/** Like `cachedFixture`, but returns the directory that `fill` has written. Callers must not modify it. */
export function cachedDirectory(key: unknown, fill: (directory: string) => Promise<unknown>): Promise<string> {
  return makeOnce(entryOf([key, String(fill)]), fill);
}

/** Returns a digest of the templates in `circuits/`. */
export function circuitsDigest(): string {
  const paths = readdirSync(join(PACKAGE_ROOT, 'circuits'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.circom'))
    .sort();
  return digestOf([...paths, digestFiles(paths.map((path) => `circuits/${path}`))]);
}

/**
 * Returns a digest of the code that `module`, a path such as `src/prover/setup/compile.ts`, can run: its imports, its
 * threads and its kernels. Comments, types and white space do not count. It is taken from the build, which is what runs
 * even if a source is edited during a test.
 */
export function codeDigest(module: string): Promise<string> {
  const digest = codeDigests.get(module) ?? digestProgram(`dist/${module.replace(/\.ts$/, '.js')}`);
  codeDigests.set(module, digest);
  return digest;
}

/** Implements `codeDigest` for a JavaScript file. Bundles the program only if one of its files has changed. */
export async function digestProgram(file: string): Promise<string> {
  const memo = join(entryOf([file, String(digestProgram), String(FOLLOW_URLS.setup)]), 'digest.json');
  const known = JSON.parse(tryReadFile(memo) ?? '{ "inputs": [] }');
  if (known.inputsDigest === digestFiles(known.inputs)) return known.digest;
  const { build } = await import('esbuild');
  const { metafile, outputFiles } = await build({
    absWorkingDir: PACKAGE_ROOT,
    entryPoints: [file],
    outdir: 'unused',
    write: false,
    metafile: true,
    bundle: true,
    format: 'esm',
    platform: 'node',
    packages: 'external',
    loader: { '.wasm': 'file' },
    // A thread can call an export that no module imports.
    treeShaking: false,
    minifyWhitespace: true,
    legalComments: 'none',
    logLevel: 'silent',
    plugins: [FOLLOW_URLS],
  });
  const inputs = Object.keys(metafile.inputs);
  const digest = digestOf(outputFiles.map(({ contents }) => contents));
  writeFileSync(`${memo}.${process.pid}`, JSON.stringify({ inputs, inputsDigest: digestFiles(inputs), digest }));
  renameSync(`${memo}.${process.pid}`, memo);
  return digest;
}

/** Makes the bundler treat `new URL('./file.js', import.meta.url)` as an import. */
const FOLLOW_URLS: Plugin = {
  name: 'follow-urls',
  setup: (plugin) =>
    plugin.onLoad({ filter: /\.js$/ }, ({ path }) => ({
      contents: readFileSync(path, 'utf8').replaceAll(/new URL\((\S+\.\w+['`]), import\.meta\.url\)/g, 'import($1)'),
    })),
};
