/**
 * Implements `Disk` in a directory. The directory holds the small files, `end.mark`, and a `log/` subdirectory with the
 * LevelDB database.
 *
 * LevelDB's lock file excludes other processes. During crash recovery, LevelDB rewrites its files and silently drops
 * damaged write-ahead log records. The checks in `batch-record.ts` and `end-mark.ts` detect such losses.
 */
import { existsSync } from 'node:fs';
import { type FileHandle, mkdir, open, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ClassicLevel } from 'classic-level';
import { makePrivateDirectory, ZkraftError } from '../../common/index.ts';
import type { Disk, DiskPut, KeyRange } from './disk.ts';
import { syncDir, writeFileDurably } from './durable-files.ts';
import { MARK_BYTES, MARK_SLOT_BYTES } from './end-mark.ts';
import { checkTables } from './level-preflight.ts';

const LEVELDB_DIRECTORY = 'log';
const MARK_FILE = 'end.mark';
/** Bytes of keys and values that an iterator fetches from LevelDB at a time. */
const SCAN_HIGH_WATER_BYTES = 256 * 1024;

type Level = ClassicLevel<string, Uint8Array>;

export class LevelDisk implements Disk {
  readonly location: string;
  #level: Level | undefined;
  #mark: FileHandle | undefined;

  constructor(dir: string) {
    this.location = dir;
  }

  async isEmpty(): Promise<boolean> {
    return !existsSync(join(this.location, LEVELDB_DIRECTORY)) && !existsSync(join(this.location, MARK_FILE));
  }

  async open(mayCreate: boolean): Promise<void> {
    await makePrivateDirectory(this.location);
    const directory = join(this.location, LEVELDB_DIRECTORY);
    if (!mayCreate && !existsSync(directory)) {
      throw new ZkraftError('log_corrupt', `the subdirectory ${LEVELDB_DIRECTORY}/ is missing`);
    }
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await checkTables(directory);
    // Disable compression, because `checkTables` can read only uncompressed blocks. Proofs and digests would not
    // compress anyway.
    const level: Level = new ClassicLevel<string, Uint8Array>(directory, {
      keyEncoding: 'utf8',
      valueEncoding: 'view',
      createIfMissing: mayCreate,
      compression: false,
    });
    try {
      await level.open();
    } catch (error) {
      throw this.#openFailure(error);
    }
    this.#level = level;
    try {
      await syncDir(this.location);
      const path = join(this.location, MARK_FILE);
      if (existsSync(path)) this.#mark = await open(path, 'r+');
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  async readFile(name: string): Promise<Uint8Array | undefined> {
    const path = join(this.location, name);
    return existsSync(path) ? await readFile(path) : undefined;
  }

  writeFile(name: string, bytes: Uint8Array): Promise<void> {
    return writeFileDurably(join(this.location, name), bytes);
  }

  get(key: string): Uint8Array | undefined {
    return this.#db.getSync(key);
  }

  async *scan(range: KeyRange): AsyncIterable<readonly [string, Uint8Array]> {
    yield* this.#db.iterator({ ...range, highWaterMarkBytes: SCAN_HIGH_WATER_BYTES });
  }

  async write(puts: readonly DiskPut[]): Promise<void> {
    // Build the batch incrementally. Passing an array to `batch` is slower, because `batch` then copies each operation.
    const batch = this.#db.batch();
    for (const { key, value } of puts) {
      if (value === undefined) batch.del(key);
      else batch.put(key, value);
    }
    await batch.write({ sync: true });
  }

  async clear(range: KeyRange): Promise<void> {
    const db = this.#db;
    await db.clear(range);
    // LevelDB keeps deleted entries in its table files until it compacts them, and maps those files into memory. Left
    // to its own schedule, it holds tens of megabytes of deleted entries on disk and in the resident set.
    if (db.status === 'open') await db.compactRange(range.gte, range.lt);
  }

  async readMarks(): Promise<readonly [Uint8Array, Uint8Array] | undefined> {
    const mark = this.#mark;
    if (mark === undefined) return undefined;
    const read = async (slot: number): Promise<Uint8Array> => {
      const bytes = new Uint8Array(MARK_BYTES);
      const { bytesRead } = await mark.read(bytes, 0, MARK_BYTES, slot * MARK_SLOT_BYTES);
      return bytes.subarray(0, bytesRead);
    };
    return [await read(0), await read(1)];
  }

  async writeMark(slot: 0 | 1, bytes: Uint8Array, sync: boolean): Promise<void> {
    if (this.#mark === undefined) {
      this.#mark = await open(join(this.location, MARK_FILE), 'w+', 0o600);
      await syncDir(this.location);
    }
    const { bytesWritten } = await this.#mark.write(bytes, 0, bytes.length, slot * MARK_SLOT_BYTES);
    if (bytesWritten !== bytes.length)
      throw new Error(`incomplete write to ${MARK_FILE}: wrote ${bytesWritten} of ${bytes.length} bytes`);
    if (sync) await this.#mark.sync();
  }

  async close(): Promise<void> {
    const level = this.#level;
    const mark = this.#mark;
    this.#level = undefined;
    this.#mark = undefined;
    await mark?.close();
    await level?.close();
  }

  get #db(): Level {
    if (this.#level === undefined) throw new ZkraftError('internal', 'the log storage is not open');
    return this.#level;
  }

  #openFailure(error: unknown): Error {
    const cause = error instanceof Error ? error.cause : undefined;
    const code = cause instanceof Error && 'code' in cause ? cause.code : undefined;
    if (code !== 'LEVEL_LOCKED')
      return new Error(cause instanceof Error ? cause.message : String(error), { cause: error });
    return new ZkraftError('already_running', `${this.location} is in use by another process`, {
      field: 'raft_dir',
      cause: error,
      remedy: 'stop that process or use a different Raft directory',
    });
  }
}
