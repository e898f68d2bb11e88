/**
 * Runs the embedded database: PGlite, a WebAssembly build of PostgreSQL, behind a Unix socket. It runs in a thread, so it
 * cannot outlive the process that holds the directory's locks. See "The embedded database" in docs/design/store.md.
 */
import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setFlagsFromString } from 'node:v8';
import { Worker } from 'node:worker_threads';
import { ClassicLevel } from 'classic-level';
import { lockDir, systemCodeOf, tryReadFile, ZkraftError } from '../../common/index.ts';
import { installServer } from '../../deploy/postgres-programs.ts';
import { EMBEDDED_ROLE, EMBEDDED_WAIT_MS } from '../../store/index.ts';
import { ownAccount } from './account.ts';
import type { ThreadMessage, ThreadOptions } from './embedded-thread.ts';
import { closeSocketDir, KIND_ENTRIES, LOCK, openDir, openSocketDir, restrictTo } from './layout.ts';
import { connectionString, socketFile } from './server-process.ts';

/** An abandoned transaction ends before the clients that wait for it give up. */
const IDLE_MS_MAX = EMBEDDED_WAIT_MS / 2;
/** Interval between vacuums and checkpoints. PGlite starts neither, so its tables and log would grow without limit. */
const MAINTENANCE_MS = 15_000;
/** Time limit for a clean shutdown. Without one, the next start replays the write-ahead log. */
const STOP_MS = 10_000;

export interface EmbeddedPostgresOptions extends Partial<Pick<ThreadOptions, 'idleMsMax' | 'maintenanceMs'>> {
  /** Directory for the database and the lock file. The directory is created if necessary. */
  readonly dir: string;
  /** Signal that cancels startup. It does not stop a running database. */
  readonly signal?: AbortSignal | undefined;
}

export interface EmbeddedPostgres {
  readonly connectionString: string;
  /** Promise that resolves when the database has stopped, with the error to report if that was not requested. */
  readonly exited: Promise<ZkraftError>;
  /** Disconnects the clients, shuts the database down and unlocks its directory. Idempotent. */
  stop(): Promise<void>;
}

/**
 * Starts the embedded database of `dir`, and creates it on first use. Rejects with `already_running`, `postgres_missing`,
 * `postgres_failed` or `cancelled`.
 */
export async function startEmbeddedPostgres(options: EmbeddedPostgresOptions): Promise<EmbeddedPostgres> {
  const { signal, idleMsMax = IDLE_MS_MAX, maintenanceMs = MAINTENANCE_MS } = options;
  const dir = openDir(options.dir);
  const home = join(dir, 'embedded');
  const data = join(dir, KIND_ENTRIES.embedded);
  const cleanups: (() => unknown)[] = [(await lockDir(dir, { ...LOCK, signal })).release];
  let stopping: Promise<void> | undefined;
  const stop = (): Promise<void> => {
    stopping ??= (async () => {
      for (const cleanup of cleanups.toReversed()) await cleanup();
    })();
    return stopping;
  };
  try {
    mkdirSync(home, { recursive: true, mode: 0o700 });
    restrictTo(ownAccount(), home);
    cleanups.push(await lockInKernel(home));
    const socketRecord = join(home, 'socket-dir');
    const socketDir = openSocketDir(home, ownAccount(), tryReadFile(socketRecord));
    cleanups.push(() => closeSocketDir(socketDir));
    writeFileSync(socketRecord, socketDir);
    const common = { socketPath: socketFile(socketDir), idleMsMax, maintenanceMs };
    if (!existsSync(data)) {
      // The rename makes creation atomic, and the end of the first thread releases the memory of initdb.
      const fresh = `${data}.new`;
      rmSync(fresh, { recursive: true, force: true });
      await withoutOptimizing(async () => (await startThread({ data: fresh, ...common }, signal)).stop());
      renameSync(fresh, data);
    }
    // PGlite would write a new database over files that it does not recognize.
    if (!existsSync(join(data, 'PG_VERSION'))) throw failure(data, 'the file PG_VERSION is missing');
    const thread = await startThread({ data, ...common }, signal);
    cleanups.push(thread.stop);
    return { connectionString: connectionString(socketDir, 'postgres', EMBEDDED_ROLE), exited: thread.exited, stop };
  } catch (error) {
    await stop();
    if (signal?.aborted) throw new ZkraftError('cancelled', 'PostgreSQL startup was cancelled', { cause: error });
    throw error instanceof ZkraftError ? error : failure(data, (error as Error).message);
  }
}

/**
 * Takes a lock that the operating system releases when this process ends, and returns a function that releases it
 * earlier. On a file system without sockets, a paused process loses the lock of `lockDir`, and PGlite would go on
 * writing when it resumes. Node has no such lock, but an empty LevelDB database does.
 */
async function lockInKernel(home: string): Promise<() => Promise<void>> {
  const lock = new ClassicLevel(join(home, 'lock'));
  await lock.open().catch((error: Error) => {
    if (systemCodeOf(error.cause) !== 'LEVEL_LOCKED') throw error.cause ?? error;
    const message = `${home} is in use by another process: stop that process, or choose another directory`;
    throw new ZkraftError('already_running', message, { field: LOCK.field });
  });
  return () => lock.close();
}

/**
 * Keeps V8 from optimizing the WebAssembly modules that any thread compiles during `work`. initdb ends too soon to profit,
 * and the optimizing compiler would take a third of the CPU time of a first start.
 */
async function withoutOptimizing(work: () => Promise<void>): Promise<void> {
  const flags = ['wasm-dynamic-tiering', 'wasm-tier-up'];
  for (const flag of flags) setFlagsFromString(`--no-${flag}`);
  try {
    await work();
  } finally {
    for (const flag of flags) setFlagsFromString(`--${flag}`);
  }
}

/** Resolves when the thread accepts connections. If it rejects, the thread has exited. */
async function startThread(options: ThreadOptions, signal: AbortSignal | undefined) {
  signal?.throwIfAborted();
  rmSync(options.socketPath, { force: true });
  const thread = new Worker(new URL('./embedded-thread.js', import.meta.url), { workerData: options });
  const terminate = (): void => void thread.terminate();
  let error: ZkraftError | undefined;
  thread.on('error', (thrown) => {
    error ??= systemCodeOf(thrown) === 'ERR_MODULE_NOT_FOUND' ? notInstalled() : failure(options.data, thrown?.message);
  });
  const exited = new Promise<ZkraftError>((resolve) => {
    thread.once('exit', () => resolve(error ?? failure(options.data, 'its thread has exited')));
  });
  signal?.addEventListener('abort', terminate);
  await new Promise<void>((resolve, reject) => {
    void exited.then(reject);
    thread.on('message', (message: ThreadMessage) => {
      if (message === 'ready') resolve();
      else error ??= failure(options.data, message.failure);
    });
  }).finally(() => signal?.removeEventListener('abort', terminate));
  thread.unref();
  const stop = async (): Promise<void> => {
    thread.ref();
    thread.postMessage('stop');
    const timer = setTimeout(terminate, STOP_MS);
    await exited;
    clearTimeout(timer);
  };
  return { exited, stop };
}

const failure = (data: string, reason: string): ZkraftError =>
  new ZkraftError(
    'postgres_failed',
    `the embedded database in ${data} has failed (${reason}): check the free disk space and start zkraft dev again`,
    { remedy: 'if the error remains, rename the zkraft data directory to start with an empty database' },
  );

const notInstalled = (): ZkraftError =>
  new ZkraftError(
    'postgres_missing',
    `the embedded database needs the optional package @electric-sql/pglite, which is not installed: run npm install --include=optional, use zkraft dev --database-url URL, or ${installServer()}`,
  );
