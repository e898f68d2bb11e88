/**
 * Keeps proving keys on disk in the form that other provers expect: without folded points, and named after their SHA-256.
 * See docs/design/prover.md#backends.
 *
 * Several processes can share the directory. Each use of a key holds a lock named `KEY.ID.lock`. A process that
 * evicts keys first takes `EVICTION_LOCK` and then reads those locks, and a user first takes its own lock and then waits
 * for `EVICTION_LOCK`, so at least one of them sees the other.
 */
import { randomUUID } from 'node:crypto';
import { constants, existsSync, lstatSync, readdirSync, rmSync } from 'node:fs';
import { access, lstat, lutimes, rename, stat, symlink, unlink } from 'node:fs/promises';
import { basename, join, resolve } from 'node:path';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { messageOf, ZkraftError } from '../../../common/core/index.ts';
import {
  digestChunks,
  diskFailure,
  fileDigest,
  lockDir,
  lockHolder,
  makePrivateDirectory,
  replaceFile,
  sha256Hex,
} from '../../../common/node/index.ts';
import {
  containerHeader,
  isOnDisk,
  locateSections,
  readChunks,
  sectionHeader,
  ZKEY_FORMAT,
  ZKEY_SECTION_IDS,
  type ZkeyFile,
} from '../../formats/index.ts';
import { throwIfAborted } from '../../threads/errors.ts';
import { unlessAborted } from '../../threads/executor.ts';
import type { WarmOptions } from '../../types.ts';
import type { BackendContext } from '../backend.ts';
import type { SharedCircuit } from '../shared-circuits.ts';

const CHUNK_BYTES = 2 ** 20;
const EVICTION_LOCK = 'eviction';
const EVICTION_POLL_MS = 25;
const LOCK = { field: 'data.dir', code: 'storage_unavailable' } as const;
/** Matches the lock of a use and its partly written key. The groups are the names of the lock and of the key. */
const FILE_OF_USE = /^((.+\.zkey)\.[\w-]+\.lock)/;

interface StandardFile {
  readonly name: string;
  readonly bytes: number;
}

export class StandardKeys {
  readonly #settings: BackendContext['settings'];
  readonly #temporaryDirectory: () => Promise<string>;
  /** The file of each circuit's key, by the circuit's digest, least recently used first. */
  readonly #files = new Map<string, StandardFile>();
  /** For each circuit whose key is being prepared, a promise that resolves when that has ended. */
  readonly #preparations = new Map<string, Promise<unknown>>();
  #cacheDir: string | undefined;

  /** `temporaryDirectory` returns the private directory to use if `cacheDir` is unset or unusable. */
  constructor(settings: BackendContext['settings'], temporaryDirectory: () => Promise<string>) {
    this.#settings = settings;
    this.#temporaryDirectory = temporaryDirectory;
    this.#cacheDir = settings.cacheDir;
  }

  /** Digests of the circuits whose keys were used recently, least recently used first. */
  get circuits(): readonly string[] {
    return [...this.#files.keys()];
  }

  /** Calls `work` with the path of the circuit's standard key. No process evicts the key until `work` has ended. */
  async use<T>(circuit: SharedCircuit, options: WarmOptions, work: (path: string) => Promise<T>): Promise<T> {
    const { digest } = circuit;
    const kept = this.circuits.filter((other) => other !== digest && options.background?.kept.has(other));
    if (kept.length >= this.#settings.circuitsMax)
      throw new ZkraftError('overloaded', `the prover already keeps ${kept.length} keys that are in use`);
    while (this.#preparations.has(digest)) {
      await unlessAborted(this.#preparations.get(digest) as Promise<unknown>, options.signal);
    }
    const preparing = this.#prepare(circuit, options).finally(() => this.#preparations.delete(digest));
    this.#preparations.set(digest, Promise.allSettled([preparing]));
    const { path, release } = await preparing;
    return await work(path).finally(release);
  }

  /** Locks the circuit's key, and creates it if it is missing or damaged. */
  async #prepare({ digest, key }: SharedCircuit, options: WarmOptions): Promise<{ path: string; release(): void }> {
    const directory = await this.#directory();
    const { name, bytes } = this.#files.get(digest) ?? (await describeStandard(key, options));
    // A blob of an artifact store never changes, and its store keeps it while the circuit is in use. Any other file can
    // be overwritten, so it is copied. A link is named after its target too, because another store may remove its blob.
    const blob = isOnDisk(key.file) && `${basename(key.file.path)}.zkey` === name ? key.file.path : undefined;
    const path = join(directory, blob ? `${basename(blob)}-${sha256Hex(blob).slice(0, 8)}.zkey` : name);
    const lock = `${basename(path)}.${randomUUID()}.lock`;
    const { release } = await lockDir(directory, { file: lock, ...LOCK });
    try {
      while ((await lockHolder(directory, EVICTION_LOCK)) !== undefined) {
        await unlessAborted(sleep(EVICTION_POLL_MS), options.signal);
      }
      // The program's failure with a damaged key would look like a fault of the witness.
      const isFirstUse = !this.#files.has(digest);
      const isMissing = !existsSync(path);
      const isDamaged = !isMissing && !(await isIntact(path, bytes, isFirstUse && !blob, options));
      if (isDamaged && blob) {
        const remedy = 'check the disk, delete that file and restart';
        throw new ZkraftError(LOCK.code, `the key ${blob} was damaged after it was loaded`, { remedy });
      }
      if (isDamaged) this.#settings.onWarning?.(`the copy of a key in ${path} is damaged, and is written again`);
      if (isMissing || isDamaged) {
        await evict(directory, this.#settings.circuitsMax);
        const partial = join(directory, `${lock}.partial`);
        await (blob ? symlink(blob, partial) : replaceFile(partial, standardChunks(key, options, 0.5)));
        await rename(partial, path);
      }
      await lutimes(path, new Date(), new Date());
    } catch (error) {
      release();
      throw diskFailure(error, path, LOCK.code);
    }
    this.#files.delete(digest);
    this.#files.set(digest, { name, bytes });
    for (const oldest of this.circuits) {
      const isKept = oldest === digest || options.background?.kept.has(oldest);
      if (this.#files.size > this.#settings.circuitsMax && !isKept) this.#files.delete(oldest);
    }
    return { path, release };
  }

  /** Creates the directory, which the user may delete at any time, and returns its absolute path. */
  async #directory(): Promise<string> {
    if (this.#cacheDir === undefined) return await this.#temporaryDirectory();
    const directory = resolve(this.#cacheDir, 'standard-keys');
    try {
      await makePrivateDirectory(directory);
      // Whoever can replace a key can make the proofs reveal their witnesses.
      const { uid, mode } = await lstat(directory);
      if (process.getuid && (uid !== process.getuid() || (mode & 0o022) !== 0)) {
        throw new Error('it is a link, or another user can write to it');
      }
      await access(directory, constants.W_OK);
      return directory;
    } catch (error) {
      this.#cacheDir = undefined;
      this.#settings.onWarning?.(
        `${directory} cannot be used (${messageOf(error)}), so the keys for zkp.command are kept in TMPDIR; remove that directory or choose another data.dir`,
      );
      return await this.#temporaryDirectory();
    }
  }
}

/** Yields the key's file without its folded points. Each chunk overwrites the previous one. The pass is half of a load. */
async function* standardChunks(
  { file }: ZkeyFile,
  { signal, onProgress, background }: WarmOptions,
  fractionBefore: number,
): AsyncGenerator<Uint8Array> {
  const sections = [...locateSections(file, ZKEY_FORMAT)].filter(([id]) => id !== ZKEY_SECTION_IDS.folded);
  yield containerHeader(ZKEY_FORMAT, sections.length);
  let doneBytes = 0;
  for (const [id, range] of sections) {
    yield sectionHeader(id, range.length);
    for (const chunk of readChunks(file, range, CHUNK_BYTES)) {
      const startMs = performance.now();
      yield chunk;
      await background?.giveWay(performance.now() - startMs);
      doneBytes += chunk.length;
      onProgress?.('load', fractionBefore + doneBytes / file.length / 2);
      await setImmediate();
      throwIfAborted(signal);
    }
  }
}

/** Checks the size of a stored key, and with `checksDigest`, also that its content matches its name. */
async function isIntact(path: string, bytes: number, checksDigest: boolean, { signal }: WarmOptions): Promise<boolean> {
  if ((await stat(path)).size !== bytes) return false;
  if (!checksDigest) return true;
  const digest = await fileDigest(path, signal).finally(() => throwIfAborted(signal));
  return basename(path) === `${digest}.zkey`;
}

async function describeStandard(key: ZkeyFile, options: WarmOptions): Promise<StandardFile> {
  const { bytes, sha256 } = await digestChunks(standardChunks(key, options, 0));
  return { name: `${sha256}.zkey`, bytes };
}

/** Removes all but the `idleMax` most recently used idle keys, and the files that killed processes have left. */
async function evict(directory: string, idleMax: number): Promise<void> {
  const lock = await lockDir(directory, { file: EVICTION_LOCK, ...LOCK }).catch((error) => {
    if (ZkraftError.from(error).code !== 'already_running') throw error;
  });
  if (!lock) return;
  try {
    const names = readdirSync(directory);
    const used = new Set<string | undefined>();
    for (const name of names) {
      const [, useLock, key] = FILE_OF_USE.exec(name) ?? [];
      if (useLock === undefined) continue;
      if ((await lockHolder(directory, useLock)) !== undefined) used.add(key);
      else await unlink(join(directory, name)).catch(() => {});
    }
    const idle = names
      .filter((name) => name.endsWith('.zkey') && !used.has(name))
      .map((name) => ({ name, usedAtMs: lstatSync(join(directory, name)).mtimeMs }))
      .sort((a, b) => b.usedAtMs - a.usedAtMs);
    for (const { name } of idle.slice(idleMax)) rmSync(join(directory, name), { force: true });
  } finally {
    lock.release();
  }
}
