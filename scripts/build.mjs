/**
 * Compiles the source directories into `dist/`, which mirrors the repository, copies their assets, bundles the entry
 * points (see bundle.mjs), compiles the native addon and declares the libraries' types. The dependencies must be
 * installed; `npm run build` does that first, through run.mjs.
 *
 * The build repeats only the steps whose inputs have changed (see docs/design/build.md). It does not check types;
 * `npm run typecheck` does. Paths are relative to the repository root.
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';

export const ROOT = dirname(dirname(fileURLToPath(import.meta.url)));

export const ADDON = 'dist/src/prover/kernels/binaries/native.node';

const ADDON_GENERATOR = 'kernels/native';
const STATE = 'dist/.zkraft-build';
const SOURCE_DIRECTORIES = ['src', 'bench', 'kernels', 'scripts', 'test', 'examples'];
const NOT_SOURCE = /\.md$|^bench\/results\/|^examples\/(?!.*\.ts$)/;

/** The inputs of every step. The lock file stands for the contents of node_modules. */
const CONFIGURATION = [
  'package.json',
  'package-lock.json',
  'tsconfig.json',
  'tsconfig.build.json',
  'scripts/build.mjs',
  'scripts/bundle.mjs',
];

/** The subsystems whose type declarations the libraries use. */
const DECLARED_SUBSYSTEMS = ['src/client/', 'src/common/', 'src/prover/', 'src/testing/'];

/** Returns the SHA-256 of the names and contents of the files in `paths`. */
export function digestFiles(paths) {
  const hash = createHash('sha256');
  for (const path of paths) hash.update(`\0${path}\0`).update(readFileSync(`${ROOT}/${path}`));
  return hash.digest('hex');
}

/** Lists the files below `directory`, except hidden ones, such as an editor's swap files. */
function listFiles(directory) {
  if (!existsSync(join(ROOT, directory))) return [];
  return readdirSync(join(ROOT, directory), { withFileTypes: true }).flatMap((entry) => {
    if (entry.name.startsWith('.') || entry.name === 'node_modules') return [];
    const path = `${directory}/${entry.name}`;
    if (entry.isDirectory()) return listFiles(path);
    return entry.isFile() ? path : [];
  });
}

/** Returns the files that compiling or copying a source file writes. */
function outputsOf(path) {
  if (/^src\/console\/|^bench\/browser\/page\/|\.d\.ts$/.test(path)) return [];
  return path.endsWith('.ts') ? ['js', 'js.map'].map((end) => `dist/${path.slice(0, -2)}${end}`) : [`dist/${path}`];
}

/** Runs the compiler on `files`, and returns the lines of its output. Exits the process on a syntax error. */
function tsc(files, compilerOptions) {
  const path = join(ROOT, `dist/.tsconfig-${process.pid}.json`);
  const project = { extends: '../tsconfig.build.json', compilerOptions, include: [] };
  writeFileSync(path, JSON.stringify({ ...project, files: files.map((file) => `../${file}`) }));
  const args = ['node_modules/typescript/bin/tsc', '--project', path];
  const options = { cwd: ROOT, encoding: 'utf8', stdio: ['ignore', 'pipe', 2], maxBuffer: 2 ** 26 };
  const { status, stdout } = spawnSync(process.execPath, args, options);
  rmSync(path);
  if (status === 0) return stdout.trim().split('\n');
  console.error(stdout.replaceAll(/^\/.*\n/gm, ''));
  process.exit(1);
}

/** Writes declarations beside the compiled modules, and a copy for the CommonJS bundles. */
function declare(sources) {
  const isDeclared = (path) => path.endsWith('.ts') && DECLARED_SUBSYSTEMS.some((start) => path.startsWith(start));
  const files = sources.filter(isDeclared);
  const read = tsc(files, { declaration: true, emitDeclarationOnly: true, listFiles: true });
  const outputs = [];
  for (const file of files.filter((path) => !path.endsWith('.d.ts'))) {
    const declaration = `dist/${file.replace(/\.ts$/, '.d.ts')}`;
    const copy = declaration.replace('dist/src/', 'dist/bundles/types/');
    cpSync(join(ROOT, declaration), join(ROOT, copy));
    outputs.push(declaration, copy);
  }
  return { inputs: [...DECLARED_SUBSYSTEMS, ...read.map((path) => relative(ROOT, path))], outputs };
}

/** Compiles the native addon if this machine can, and otherwise says why not. Throws only if the compilation fails in CI. */
async function compileAddon() {
  function skip(reason, inputs = []) {
    console.error(`The optional native addon was not built: ${reason}`);
    return { inputs, outputs: [] };
  }
  if (process.platform !== 'linux' || process.arch !== 'x64') return skip('it is only for Linux on x64.');
  const [compiler] = (process.env.CC || 'cc').trim().split(/\s+/);
  if (spawnSync(compiler, ['--version']).error) {
    return skip(`the C compiler "${compiler}" was not found. To add the addon, install one and run "npm run build".`);
  }
  const read = tsc([`${ADDON_GENERATOR}/build.ts`], { noEmit: true, listFiles: true });
  const inputs = [`${ADDON_GENERATOR}/`, ...read.map((path) => relative(ROOT, path))];
  try {
    const { buildAddon } = await import(pathToFileURL(join(ROOT, 'dist', ADDON_GENERATOR, 'build.js')));
    buildAddon(join(ROOT, ADDON));
    return { inputs, outputs: [ADDON] };
  } catch (error) {
    rmSync(join(ROOT, ADDON), { force: true });
    if (process.env.CI === 'true') throw error;
    return skip(`its compilation failed. To try again, run "npm run build".\n${error.message}`, inputs);
  }
}

/**
 * Returns the record of what `dist/` contains: the digest of each file in `sources`, and the `inputs` and `outputs` of
 * each step in `steps`. An input that ends with a slash stands for all sources in that directory.
 */
function readState() {
  const configuration = digestFiles(CONFIGURATION);
  try {
    const state = JSON.parse(readFileSync(join(ROOT, STATE), 'utf8'));
    if (state.configuration === configuration) return state;
  } catch {
    // Without a readable record, everything is built.
  }
  return { configuration, sources: {}, steps: {} };
}

/**
 * Brings `dist/` up to date. Writes nothing if no source has changed, and exits the process on a syntax error. Without
 * `declarations`, outdated type declarations are removed instead of being written again. An addon that could not be
 * built is tried again only with `retryAddon`, or after an edit of its sources.
 */
export async function build({ declarations = true, retryAddon = false } = {}) {
  const state = readState();
  const save = () => writeFileSync(join(ROOT, STATE), JSON.stringify(state));
  const sources = SOURCE_DIRECTORIES.flatMap(listFiles).filter((path) => !NOT_SOURCE.test(path));
  const digests = Object.fromEntries(sources.map((path) => [path, digestFiles([path])]));
  const existing = new Set(listFiles('dist'));
  const isMissing = (path) => !existing.has(path);
  const changed = Object.keys({ ...state.sources, ...digests }).filter(
    (path) => state.sources[path] !== digests[path] || outputsOf(path).some(isMissing),
  );
  const affected = changed.flatMap((path) => [path, ...outputsOf(path)]);
  const isAffected = (input) =>
    affected.some((path) => (input.endsWith('/') ? path.startsWith(input) : path === input));
  const outdated = Object.entries(state.steps).filter(
    ([name, { inputs, outputs }]) =>
      inputs.some(isAffected) || outputs.some(isMissing) || (retryAddon && name === 'addon' && outputs.length === 0),
  );
  if (state.isComplete && changed.length === 0 && outdated.length === 0) return;

  console.error('Building...');
  // Forget the outputs before overwriting them, so that the next build completes one that fails or is killed.
  for (const path of changed) delete state.sources[path];
  for (const [name] of outdated) delete state.steps[name];
  state.isComplete = false;
  mkdirSync(join(ROOT, 'dist'), { recursive: true });
  save();
  // A bundle must not find the compiled form of a deleted module.
  const compiled = new Set(sources.flatMap(outputsOf));
  const kept = new Set(Object.values(state.steps).flatMap(({ outputs }) => outputs));
  for (const path of existing) if (!compiled.has(path) && !kept.has(path)) rmSync(join(ROOT, path), { force: true });

  const edited = changed.filter((path) => path in digests && outputsOf(path).length > 0);
  const modules = edited.filter((path) => path.endsWith('.ts'));
  // With `isolatedModules`, the JavaScript of a module does not depend on the modules that it imports.
  if (modules.length > 0) tsc(modules, { noResolve: true, types: [] });
  for (const path of edited) if (!path.endsWith('.ts')) cpSync(join(ROOT, path), join(ROOT, 'dist', path));
  state.sources = digests;

  async function step(name, run) {
    if (name in state.steps) return;
    const { inputs, outputs } = await run();
    const own = inputs.filter((path) => !path.includes('node_modules/') && !CONFIGURATION.includes(path));
    const unknown = own.find((path) => !(path.endsWith('/') || path in digests || compiled.has(path)));
    if (unknown) throw new Error(`The build step ${name} reads ${unknown}, which is not in a source directory.`);
    state.steps[name] = { inputs: own, outputs };
  }
  // Import the bundler only now, because run.mjs imports this module before installing the dependencies.
  const { bundle } = await import('./bundle.mjs');
  await bundle(ROOT, step);
  await step('addon', compileAddon);
  if (declarations) await step('declarations', () => declare(sources));
  state.isComplete = declarations;
  save();
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await build();
