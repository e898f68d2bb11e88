/**
 * Compiles the source directories into `dist/`, which mirrors the repository, copies their assets and bundles the entry
 * points (see bundle.mjs). The dependencies must be installed; `npm run build` does that first, through run.mjs.
 *
 * The build is incremental and does not check types; `npm run typecheck` does.
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT = dirname(dirname(fileURLToPath(import.meta.url)));

const DIST = join(ROOT, 'dist');
const STAMP = join(DIST, '.zkraft-build');
const SOURCE_DIRECTORIES = ['src', 'bench', 'scripts', 'test'];

/**
 * Returns the SHA-256 of the names and contents of the files in `paths`. The paths are relative to the repository root.
 */
export function digestFiles(paths) {
  const hash = createHash('sha256');
  for (const path of paths) hash.update(`\0${path}\0`).update(readFileSync(join(ROOT, path)));
  return hash.digest('hex');
}

function listFiles(base) {
  return SOURCE_DIRECTORIES.map((name) => join(base, name))
    .filter((directory) => existsSync(directory))
    .flatMap((directory) => readdirSync(directory, { withFileTypes: true, recursive: true }))
    .filter((entry) => entry.isFile())
    .map((entry) => relative(base, join(entry.parentPath, entry.name)))
    .sort();
}

/** Brings `dist/` up to date. Writes nothing if no source has changed, and exits the process on a syntax error. */
export async function build() {
  const sources = new Set(listFiles(ROOT).filter((path) => !/\.md$|^bench.results/.test(path)));
  const digest = digestFiles(['package-lock.json', 'tsconfig.json', 'tsconfig.build.json', ...sources]);
  if (existsSync(STAMP) && readFileSync(STAMP, 'utf8') === digest) return;
  console.error('Building...');
  rmSync(STAMP, { force: true });
  for (const path of listFiles(DIST)) {
    if (!sources.has(path) && !sources.has(path.replace(/\.(js|js\.map|d\.ts)$/, '.ts'))) rmSync(join(DIST, path));
  }
  const args = ['node_modules/typescript/bin/tsc', '--project', 'tsconfig.build.json'];
  if (spawnSync(process.execPath, args, { cwd: ROOT, stdio: ['ignore', 2, 2] }).status !== 0) process.exit(1);
  for (const path of sources) {
    if (!/\.ts$|^src.console/.test(path)) cpSync(join(ROOT, path), join(DIST, path));
  }
  // Import the bundler only now, because run.mjs imports this module before installing the dependencies.
  const { bundle } = await import('./bundle.mjs');
  await bundle(DIST);
  writeFileSync(STAMP, digest);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await build();
