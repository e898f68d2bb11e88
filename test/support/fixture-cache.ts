/**
 * An on-disk cache of compiled circuits and keys, shared by all test files and kept between runs.
 *
 * The directory is named after a digest of Node's version, package-lock.json and the code in circuits/ and src/prover/,
 * so a change to any of them invalidates the cache. It is safe to delete `.cache/fixtures` between test runs.
 */
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { deserialize, serialize } from 'node:v8';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

const CACHE = join(PACKAGE_ROOT, '.cache', 'fixtures');
const GENERATIONS_KEPT = 4;

let directory: string | undefined;

/** Returns the cache directory for the current sources, and creates it if necessary. */
export function fixtureDirectory(): string {
  if (directory !== undefined) return directory;
  const hash = createHash('sha256')
    .update(process.version)
    .update(readFileSync(join(PACKAGE_ROOT, 'package-lock.json')));
  for (const input of ['circuits', 'src/prover']) {
    for (const path of readdirSync(join(PACKAGE_ROOT, input), { recursive: true, encoding: 'utf8' }).sort()) {
      if (/\.(circom|ts|wasm)$/.test(path)) hash.update(path).update(readFileSync(join(PACKAGE_ROOT, input, path)));
    }
  }
  directory = join(CACHE, hash.digest('hex').slice(0, 16));
  if (mkdirSync(directory, { recursive: true }) !== undefined) removeOldGenerations();
  return directory;
}

/**
 * Returns the cached result of `create`, which is called on a cache miss. `key` must be JSON-serializable and contain
 * every input of `create`, and the result must be serializable with `v8.serialize`. Processes that miss the cache at
 * the same time each use their own result.
 */
export async function cachedFixture<T>(key: unknown, create: () => Promise<T>): Promise<T> {
  const file = join(fixtureDirectory(), createHash('sha256').update(JSON.stringify(key)).digest('hex'));
  if (existsSync(file)) return deserialize(readFileSync(file)) as T;
  const value = await create();
  writeFileSync(`${file}.${process.pid}`, serialize(value));
  renameSync(`${file}.${process.pid}`, file);
  return value;
}

function removeOldGenerations(): void {
  const modifiedMs = (path: string): number => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const newestFirst = readdirSync(CACHE)
    .map((name) => join(CACHE, name))
    .sort((a, b) => modifiedMs(b) - modifiedMs(a));
  for (const path of newestFirst.slice(GENERATIONS_KEPT)) rmSync(path, { recursive: true, force: true });
}
