/**
 * Chooses where the server's files and socket are stored, and records the choice in `<dir>/postgres.json`.
 *
 * The files are normally in `<dir>/server`. If the server's account cannot reach that path, the files go into an
 * external directory under /var/lib/zkraft or a temporary directory. The external directory has a random name that is
 * recorded only in postgres.json. If a user deletes `<dir>`, the next start therefore creates a new database instead of
 * pairing the old database with a new Raft log.
 */
import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, isAbsolute, join, resolve } from 'node:path';
import { replaceFileSync, sha256Hex, tryReadFile, ZkraftError } from '../../common/index.ts';
import { SYSTEM_ROOT } from '../../deploy/postgres-programs.ts';
import { type Account, canEnter, USE_ANOTHER_DATABASE } from './account.ts';
import { serverProcesses } from './orphans.ts';

export const RECORD_FILE = 'postgres.json';
/** Locked by the zkraft process that uses the directory's database. */
export const LOCK_FILE = 'postgres.lock';
export const LOCK = { file: LOCK_FILE, field: 'data_dir', code: 'postgres_failed' } as const;
/** For each kind of database, the entry of `<dir>` that exists once the network uses that kind. */
export const KIND_ENTRIES = { server: RECORD_FILE, embedded: 'embedded/data', external: 'external-database' } as const;
export type DatabaseKind = keyof typeof KIND_ENTRIES;
/**
 * Maximum length of the socket directory's path. A Unix socket path (sun_path) is limited to 104 bytes on macOS and 108
 * on Linux, and must also hold the socket's file name.
 */
const SOCKET_DIR_BYTES_MAX = 88;
const SOCKET_DIR_PREFIX = 'zkraft-pg-';

/** Contents of `<dir>/postgres.json`. */
export interface LayoutRecord {
  readonly version: 1;
  /**
   * Location of the server's files: an absolute path, or the string `server`, which means `<dir>/server`. The relative
   * form stays valid if `dir` is moved.
   */
  readonly place: string;
  readonly uid: number;
  readonly socket_dir?: string;
  readonly binaries?: string;
  readonly postgres_version?: string;
}

export interface Layout {
  readonly dir: string;
  /** Directory of the server's files. It has mode 0700 and is owned by the account that runs the server. */
  readonly serverDir: string;
  readonly data: string;
  /** Whether `serverDir` is inside `dir`. If not, `serverDir` needs its own lock. */
  readonly insideDir: boolean;
}

const INSIDE = 'server';
/**
 * Name of the file that records the path of `Layout.dir`. The file is written to the server directory, and only if that
 * directory is outside `Layout.dir`.
 */
const ORIGIN_FILE = 'origin';
const EXTERNAL_DIR_NAME = /^[0-9a-f]{12}-[0-9a-f]{12}$/;

/** Returns the kind of database that `dir` has, if any. */
export const storedKind = (dir: string): DatabaseKind | undefined =>
  (Object.keys(KIND_ENTRIES) as DatabaseKind[]).find((kind) => existsSync(join(dir, KIND_ENTRIES[kind])));

/** Creates `dir` if necessary, and returns its real path. */
export function openDir(dir: string): string {
  if (process.platform === 'win32') {
    throw new ZkraftError('postgres_missing', 'a local network needs Unix sockets: on Windows, run zkraft in WSL');
  }
  try {
    mkdirSync(dir, { recursive: true });
    return realpathSync(resolve(dir));
  } catch (error) {
    throw new ZkraftError(
      'postgres_failed',
      `could not create the data directory ${dir}: ${(error as Error).message}`,
      {
        field: 'data_dir',
        cause: error,
      },
    );
  }
}

export function readLayoutRecord(dir: string): LayoutRecord | undefined {
  const path = join(dir, RECORD_FILE);
  let text: string;
  try {
    text = readFileSync(path, 'utf8');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw new ZkraftError('postgres_failed', `${path} cannot be read: ${(error as Error).message}`, { cause: error });
  }
  try {
    const record = JSON.parse(text) as Partial<LayoutRecord>;
    const hasValidPath = record.place === INSIDE || (typeof record.place === 'string' && isAbsolute(record.place));
    if (record.version === 1 && hasValidPath && Number.isSafeInteger(record.uid)) return record as LayoutRecord;
  } catch {
    // The file is not valid JSON. The code below reports it as corrupt.
  }
  throw new ZkraftError(
    'postgres_failed',
    `${path} is corrupt: rename the zkraft data directory to start with an empty database`,
    { field: 'data_dir' },
  );
}

export function writeLayoutRecord(layout: Layout, record: Omit<LayoutRecord, 'version' | 'place'>): void {
  const path = join(layout.dir, RECORD_FILE);
  const full: LayoutRecord = { version: 1, place: layout.insideDir ? INSIDE : layout.serverDir, ...record };
  replaceFileSync(path, `${JSON.stringify(full, undefined, 2)}\n`, 0o644);
}

/** Returns the recorded layout, or creates a server directory owned by `account` if there is no record. */
export function chooseLayout(dir: string, account: Account, record: LayoutRecord | undefined): Layout {
  if (record) return recordedLayout(dir, account, record);
  const reasons: string[] = [];
  for (const root of [dir, SYSTEM_ROOT, ...tempRoots()]) {
    try {
      return newLayout(dir, root, account);
    } catch (error) {
      reasons.push(`${root}: ${(error as Error).message}`);
    }
  }
  throw new ZkraftError(
    'postgres_failed',
    `found no directory in which account ${account.name} can store the database`,
    {
      field: 'data_dir',
      remedy: `grant that account access to one of the listed directories, or ${USE_ANOTHER_DATABASE} (${reasons.join('; ')})`,
    },
  );
}

function recordedLayout(dir: string, account: Account, record: LayoutRecord): Layout {
  const insideDir = record.place === INSIDE;
  const serverDir = insideDir ? join(dir, INSIDE) : record.place;
  if (!existsSync(serverDir)) {
    throw new ZkraftError(
      'postgres_failed',
      `the database directory ${serverDir}, recorded in ${join(dir, RECORD_FILE)}, does not exist: restore that directory, or rename the zkraft data directory to start with an empty database`,
      { field: 'data_dir' },
    );
  }
  if (!canEnter(account, serverDir)) {
    throw new ZkraftError(
      'postgres_failed',
      `account ${account.name} can no longer access its database in ${serverDir}: restore search permission (chmod o+x) on the parent directories`,
      { field: 'data_dir' },
    );
  }
  return { dir, serverDir, data: join(serverDir, 'data'), insideDir };
}

function newLayout(dir: string, root: string, account: Account): Layout {
  const insideDir = root === dir;
  if (!insideDir && root === SYSTEM_ROOT) openSystemRoot();
  if (!insideDir) sweep(root);
  if (!canEnter(account, root)) throw new Error(`not accessible to ${account.name}`);
  const label = sha256Hex(dir).slice(0, 12);
  const serverDir = join(root, insideDir ? INSIDE : `${label}-${randomBytes(6).toString('hex')}`);
  mkdirSync(serverDir, { recursive: insideDir, mode: 0o700 });
  try {
    restrictTo(account, serverDir);
    if (!canEnter(account, serverDir))
      throw new Error('the account cannot enter the new directory; the file system may not support file ownership');
    if (!insideDir) writeFileSync(join(serverDir, ORIGIN_FILE), dir);
  } catch (error) {
    rmSync(serverDir, { recursive: true, force: true });
    throw error;
  }
  return { dir, serverDir, data: join(serverDir, 'data'), insideDir };
}

/**
 * Removes abandoned server directories under `root`.
 *
 * Each server directory records its origin: the `Layout.dir` for which it was created. An unused server directory is
 * abandoned if its origin was in a temporary location, such as /tmp, and no longer exists. An origin in any other
 * location may merely have been moved, so its server directory is kept.
 */
function sweep(root: string): void {
  for (const entry of readdirSync(root)) {
    if (!EXTERNAL_DIR_NAME.test(entry)) continue;
    const serverDir = join(root, entry);
    try {
      const origin = readFileSync(join(serverDir, ORIGIN_FILE), 'utf8');
      const disposable = tempRoots().some((temp) => origin.startsWith(`${temp}/`));
      if (!disposable || existsSync(origin) || serverProcesses(join(serverDir, 'data')).length > 0) continue;
      rmSync(serverDir, { recursive: true, force: true });
    } catch {
      // Skip a directory that cannot be inspected or removed. Such a directory may belong to another user or
      // application.
    }
  }
}

/** Makes `account` the owner of a directory and sets the directory's mode to 0700. */
export function restrictTo(account: Account, directory: string): void {
  if (account.switchesUser) chownSync(directory, account.uid, account.gid);
  chmodSync(directory, 0o700);
}

function tempRoots(): string[] {
  return [...new Set([tmpdir(), '/tmp', '/var/tmp'])]
    .filter((directory) => existsSync(directory))
    .map((f) => realpathSync(f));
}

/** Creates /var/lib/zkraft if it does not exist. Throws if another account owns it or can write to it. */
export function openSystemRoot(): void {
  mkdirSync(SYSTEM_ROOT, { recursive: true, mode: 0o755 });
  const { uid, mode } = statSync(SYSTEM_ROOT);
  if (uid !== process.getuid?.() || (mode & 0o022) !== 0)
    throw new Error(
      `${SYSTEM_ROOT} is owned or writable by another account; make this account the owner and set mode 0755`,
    );
}

/** Returns the socket directory that a server uses unless its path is too long. */
export const ownSocketDir = (serverDir: string): string => join(serverDir, 'socket');

/**
 * Creates a private directory whose path is short enough for a Unix socket. If the previous run used a temporary socket
 * directory, removes that directory first.
 */
export function openSocketDir(serverDir: string, account: Account, previous: string | undefined): string {
  if (previous !== undefined) closeSocketDir(previous);
  const inPlace = ownSocketDir(serverDir);
  if (Buffer.byteLength(inPlace) <= SOCKET_DIR_BYTES_MAX) {
    mkdirSync(inPlace, { recursive: true, mode: 0o700 });
    restrictTo(account, inPlace);
    return inPlace;
  }
  for (const root of tempRoots()) {
    if (Buffer.byteLength(root) > SOCKET_DIR_BYTES_MAX - SOCKET_DIR_PREFIX.length - 7 || !canEnter(account, root))
      continue;
    const created = mkdtempSync(join(root, SOCKET_DIR_PREFIX));
    restrictTo(account, created);
    return created;
  }
  throw new ZkraftError(
    'postgres_failed',
    `the path ${serverDir} is too long for a Unix socket, and no temporary directory is usable: choose a data directory with a shorter path`,
    { field: 'data_dir' },
  );
}

/** Removes a socket directory if it is temporary. A socket directory inside the server directory is kept. */
export function closeSocketDir(socketDir: string): void {
  if (basename(socketDir).startsWith(SOCKET_DIR_PREFIX)) rmSync(socketDir, { recursive: true, force: true });
}

/** Returns the PostgreSQL major version of the existing data, or undefined if no data exists. */
export function dataMajor(layout: Layout): number | undefined {
  const text = tryReadFile(join(layout.data, 'PG_VERSION'));
  return text === undefined ? undefined : Number.parseInt(text, 10);
}
