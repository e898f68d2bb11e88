/**
 * Keeps V8's compiled form of the CLI's CommonJS files in the user's cache directory. See "The code cache" in
 * docs/design/build.md. This module runs before all others, so it imports none.
 *
 * A cache file is the SHA-256 of its remainder, followed by a serialized `Entries`.
 */
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import { createRequire } from 'node:module';
import { homedir } from 'node:os';
import { dirname, isAbsolute, join, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cachedDataVersionTag, deserialize, serialize } from 'node:v8';
import { Script } from 'node:vm';
import { getEnvironmentData, isMainThread, setEnvironmentData, threadId } from 'node:worker_threads';

/** The compiled code of each source file, by its path, with the SHA-256 of the source. */
type Entries = Map<string, { readonly digest: string; readonly code: Uint8Array }>;

const BUNDLES = fileURLToPath(new URL('../../bundles/', import.meta.url));
const DIGEST_BYTES = 32;
/** Age at which a file is removed, so that those of earlier installations do not accumulate. */
const AGE_MS_MAX = 30 * 24 * 3_600_000;
/** The place of the digest of V8's flags in the header of its cached data. */
const FLAGS_FIELD = { from: 12, to: 16 };
/** Matches the names of cache files and their temporary files, which are all that this module may remove. */
const FILE_NAME = /^[0-9a-f]{16}-[a-z]+(\.\d+\.\d+)?$/;
const THREAD_FILE = 'zkraft.codeCache';

const sha256 = (data: string | Uint8Array): Buffer => createHash('sha256').update(data).digest();

/** Caches the code that this process loads from now on, in a file for the command `name`, and that of its threads. */
export function enableCodeCache(name: string): void {
  // Node applies source maps only to the code that it compiles itself.
  if (process.env.NODE_DISABLE_COMPILE_CACHE || process.env.NODE_V8_COVERAGE || process.sourceMapsEnabled) return;
  if (process.versions.bun || process.versions.deno) return;
  try {
    const { XDG_CACHE_HOME: home = '' } = process.env;
    const directory = join(isAbsolute(home) ? home : join(homedir(), '.cache'), 'zkraft', 'code');
    // With an empty HOME, the working directory could supply the code.
    if (!isAbsolute(directory)) return;
    const setting = [BUNDLES, process.version, process.arch, cachedDataVersionTag()].join();
    const prefix = join(directory, sha256(setting).toString('hex', 0, 8));
    const cache = cacheIn(`${prefix}-${name}`);
    // The name in a failed run may be a mistyped command.
    process.once('exit', (code) => code === 0 && cache.save());
    setEnvironmentData(THREAD_FILE, `${prefix}-thread`);
    // A thread pool makes its threads load these modules first.
    setEnvironmentData('zkraft.preload', [join(BUNDLES, 'code-cache.cjs')]);
  } catch {
    // The user has no home directory.
  }
}

/**
 * Makes `require` compile the `.cjs` files of zkraft and of packages, but not the user's own, with the cache in `file`.
 * `save` writes that file if it lacked some of them.
 */
function cacheIn(file: string, onLoaded?: () => void): { save(): void } {
  const entries = readEntries(file);
  const scripts = new Map<string, { readonly digest: string; readonly script: Script }>();
  const { extensions } = createRequire(import.meta.url);
  extensions['.cjs'] = (module, path) => {
    const source = fs.readFileSync(path, 'utf8');
    const isPackage = path.includes(`${sep}node_modules${sep}`) && !/^#!|\bimport\b/.test(source);
    if (!path.startsWith(BUNDLES) && !isPackage) return extensions['.js'](module, path);
    const digest = sha256(source).toString('hex');
    const entry = entries.get(path);
    const cachedData = entry?.digest === digest ? withCurrentFlags(entry.code) : undefined;
    // A script cannot import, so this module does that for our own bundles. They name only packages and absolute URLs.
    const body = source.replaceAll(/\bimport(?=\(\s*["_/])/g, '__open');
    const wrapped = `(function (exports, require, module, __filename, __dirname, __open) {${body}\n})`;
    const script = new Script(wrapped, { filename: path, cachedData });
    scripts.set(path, { digest, script });
    const { exports } = module;
    script
      .runInThisContext()
      .call(exports, exports, createRequire(path), module, path, dirname(path), (name: string) => import(name));
    onLoaded?.();
  };
  const save = (): void => {
    if ([...scripts].every(([path, { digest }]) => entries.get(path)?.digest === digest)) return;
    writeEntries(file, () => {
      for (const path of entries.keys()) if (!fs.existsSync(path)) entries.delete(path);
      for (const [path, { digest, script }] of scripts) entries.set(path, { digest, code: script.createCachedData() });
      return entries;
    });
  };
  return { save };
}

/**
 * V8 rejects code that it compiled under other flags. The name of a cache file covers the flags with which the process
 * started. Those that zkraft sets later concern WebAssembly and garbage collection, and do not change JavaScript's bytecode.
 */
function withCurrentFlags(code: Uint8Array): Uint8Array {
  code.set(new Script('').createCachedData().subarray(FLAGS_FIELD.from, FLAGS_FIELD.to), FLAGS_FIELD.from);
  return code;
}

/** Returns whether no other user can have written to a file. Windows has no such modes, and a private home directory. */
const isOwn = ({ uid, mode }: fs.Stats): boolean => !process.geteuid || (uid === process.geteuid() && !(mode & 0o022));

/** V8 runs cached code without validating it, so a file that is damaged or not the user's own counts as empty. */
function readEntries(file: string): Entries {
  let fd: number | undefined;
  try {
    fd = fs.openSync(file, fs.constants.O_RDONLY | fs.constants.O_NONBLOCK);
    const bytes = isOwn(fs.fstatSync(fd)) ? fs.readFileSync(fd) : Buffer.alloc(0);
    const content = bytes.subarray(DIGEST_BYTES);
    return sha256(content).equals(bytes.subarray(0, DIGEST_BYTES)) ? deserialize(content) : new Map();
  } catch {
    return new Map();
  } finally {
    if (fd !== undefined) fs.closeSync(fd);
  }
}

/** Does nothing if the home directory is missing, cannot be written, or is that of another user, as under `sudo`. */
function writeEntries(file: string, getEntries: () => Entries): void {
  const directory = dirname(file);
  const temporary = `${file}.${process.pid}.${threadId}`;
  try {
    const caches = join(directory, '..', '..');
    const { uid } = fs.statSync(fs.existsSync(caches) ? caches : dirname(caches));
    if (process.geteuid && uid !== process.geteuid()) return;
    fs.mkdirSync(directory, { recursive: true, mode: 0o700 });
    for (const name of fs.readdirSync(directory)) {
      const path = join(directory, name);
      if (FILE_NAME.test(name) && Date.now() - fs.lstatSync(path).mtimeMs > AGE_MS_MAX) fs.rmSync(path);
    }
    fs.writeFileSync(temporary, '', { flag: 'wx', mode: 0o600 });
    const content = serialize(getEntries());
    fs.writeFileSync(temporary, Buffer.concat([sha256(content), content]));
    fs.renameSync(temporary, file);
  } catch {
    // A temporary file that remains is removed with the old files.
  }
}

// A thread is terminated without notice, so it saves its code as soon as that has loaded.
const threadFile = isMainThread ? undefined : getEnvironmentData(THREAD_FILE);
if (typeof threadFile === 'string') {
  const cache = cacheIn(threadFile, () => cache.save());
}
