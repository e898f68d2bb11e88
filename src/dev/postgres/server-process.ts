/**
 * Initializes, starts and stops the PostgreSQL server process.
 *
 * The server uses trust authentication and listens only on a Unix socket in a directory with mode 0700. The server runs
 * in its own POSIX session, so that Ctrl-C reaches only zkraft, which stops its services before the server. A
 * watchdog shell reads a pipe from this process; if this process dies, the pipe closes and the shell stops the server.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { closeSync, existsSync, mkdirSync, openSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { backoffMs, type Logger, tryReadFile, withTimeout, ZkraftError } from '../../common/index.ts';
import { runOn, sql } from '../../store/index.ts';
import { type Account, spawnIdentity, USE_ANOTHER_DATABASE } from './account.ts';
import type { Binaries } from './binaries.ts';
import { signalAll, stopOrphanedServer } from './orphans.ts';

const SUPERUSER = 'zkraft';
const DATABASE = 'zkraft';
/** Port number that appears in the name of the Unix socket file. The server opens no TCP port. */
const PORT = 5432;
const READY_MS = 60_000;
const READY_POLL_MS = 40;
const STOP_FAST_MS = 5_000;
const STOP_IMMEDIATE_MS = 3_000;
const LOG_TAIL_CHARS = 2_000;
const LOG_BYTES_MAX = 8 * 1024 * 1024;
const RESTARTS_MAX = 8;
const RESTART_BACKOFF = { initialMs: 50, capMs: 2_000 };
const STABLE_UPTIME_MS = 10_000;

/**
 * Server settings. By default, fsync, full_page_writes and synchronous_commit are all on, so that accepted tasks
 * survive power loss. The option `durable: false` turns off fsync and full_page_writes.
 */
const SETTINGS: Readonly<Record<string, string>> = {
  listen_addresses: '',
  port: String(PORT),
  unix_socket_permissions: '0700',
  max_connections: '200',
  shared_buffers: '64MB',
  synchronous_commit: 'on',
  fsync: 'on',
  max_wal_size: '512MB',
  jit: 'off',
  // Use GMT, which equals UTC, because PostgreSQL needs no time zone file for GMT.
  timezone: 'GMT',
  log_timezone: 'GMT',
  logging_collector: 'off',
  log_destination: 'stderr',
  // Do not log failed statements or rows, because both can contain private Merkle leaves.
  log_min_error_statement: 'panic',
  log_error_verbosity: 'terse',
  lc_messages: 'C',
};

const WATCHDOG = `read -r _; [ "$(head -n 1 "$1" 2>/dev/null)" = "$0" ] && kill -INT "$0"`;

export interface ServerProcess {
  readonly pid: number;
  /** Promise that resolves when the server exits for any reason, with a description of that exit. */
  readonly exited: Promise<string>;
  stop(): Promise<void>;
}

export interface ServerOptions {
  readonly binaries: Binaries;
  readonly account: Account;
  readonly data: string;
  readonly socketDir: string;
  readonly logFile: string;
  /** Whether initdb and the server use fsync. */
  readonly durable: boolean;
  readonly signal?: AbortSignal | undefined;
}

export const socketFile = (socketDir: string): string => join(socketDir, `.s.PGSQL.${PORT}`);

export function connectionString(socketDir: string, database = DATABASE, role = SUPERUSER): string {
  return `postgresql://${role}@/${database}?host=${encodeURIComponent(socketDir)}&port=${PORT}`;
}

/**
 * Creates an empty database cluster in `data` atomically. Rejects with `postgres_failed`, or with the reason of
 * the signal. No initdb process remains in either case.
 */
export async function initializeCluster(options: ServerOptions): Promise<void> {
  await removeUnfinished(options.data);
  const fresh = `${options.data}.${randomUUID()}`;
  const flags = ['--auth=trust', '--encoding=UTF8', '--locale=C', '--no-instructions', '--data-checksums'];
  if (!options.durable) flags.push('--no-sync');
  const log = openLog(options.logFile);
  try {
    const child = spawn(
      join(options.binaries.bin, 'initdb'),
      [`--pgdata=${fresh}`, `--username=${SUPERUSER}`, ...flags],
      childOptions(options, log),
    );
    // Kill the process group, because initdb has child processes.
    const kill = (): void => {
      if (child.pid !== undefined) signalAll([-child.pid], 'SIGKILL');
    };
    options.signal?.addEventListener('abort', kill, { once: true });
    const ended = await new Promise<number | string | null>((resolve) => {
      child.once('error', (error) => resolve(error.message));
      child.once('exit', (code, signal) => resolve(signal ?? code));
    });
    options.signal?.removeEventListener('abort', kill);
    options.signal?.throwIfAborted();
    if (ended !== 0) throw failure(options, `initdb failed (exit code, signal or error: ${ended})`);
  } catch (error) {
    await removeUnfinished(options.data);
    throw error;
  } finally {
    closeSync(log);
  }
  renameSync(fresh, options.data);
}

/** Removes the directories of interrupted initdb runs, after stopping any processes that still use them. */
async function removeUnfinished(data: string): Promise<void> {
  for (const entry of readdirSync(dirname(data))) {
    if (!entry.startsWith(`${basename(data)}.`)) continue;
    const unfinished = join(dirname(data), entry);
    await stopOrphanedServer(unfinished);
    rmSync(unfinished, { recursive: true, force: true, maxRetries: 3 });
  }
}

/**
 * Starts the server and resolves once the `zkraft` database accepts queries. Rejects with `postgres_failed` or
 * the reason of the signal.
 */
export async function startServer(options: ServerOptions): Promise<ServerProcess> {
  // Remove the socket's lock file. It may name a killed server that is still a zombie, or a reused PID, and PostgreSQL
  // would mistake either for a running server. The caller has stopped any real one.
  rmSync(`${socketFile(options.socketDir)}.lock`, { force: true });
  const log = openLog(options.logFile);
  const settings = {
    ...SETTINGS,
    ...(options.durable ? {} : { fsync: 'off', full_page_writes: 'off' }),
    unix_socket_directories: quoteList(options.socketDir),
  };
  const flags = Object.entries(settings).flatMap(([name, value]) => ['-c', `${name}=${value}`]);
  let child: ChildProcess;
  try {
    child = spawn(join(options.binaries.bin, 'postgres'), ['-D', options.data, ...flags], childOptions(options, log));
  } finally {
    closeSync(log);
  }
  let ended: string | undefined;
  const exited = new Promise<string>((resolve) => {
    child.once('error', (error) => {
      ended = error.message;
      resolve(ended);
    });
    child.once('exit', (code, signal) => {
      ended = `PostgreSQL exited with ${signal ?? `code ${code}`}`;
      resolve(ended);
    });
  });
  const pid = child.pid ?? 0;
  // Let this process exit even if the caller never calls stop(). The watchdog then stops the server.
  child.unref();
  const watchdog = pid > 0 ? startWatchdog(options, pid) : undefined;
  void exited.then(() => watchdog?.dismiss());

  let stopping: Promise<void> | undefined;
  const stop = (): Promise<void> => {
    stopping ??= stopChild(child, exited, () => ended !== undefined, options.data);
    return stopping;
  };
  try {
    await waitReady(options, () => ended);
  } catch (error) {
    await stop();
    throw error;
  }
  return { pid, exited, stop };
}

/**
 * Starts the server, and starts it again on the same socket whenever it exits. `exited` resolves after `stop`, or
 * after `RESTARTS_MAX` restarts that each failed or were followed by another exit within `STABLE_UPTIME_MS`.
 */
export async function startSupervisedServer(options: ServerOptions, logger: Logger): Promise<ServerProcess> {
  let server = await startServer(options);
  const stopping = new AbortController();
  const { signal } = stopping;
  const supervise = async (): Promise<string> => {
    for (let restarts = 0; ; restarts += 1) {
      const startedMs = performance.now();
      const reason = `${await server.exited}${lastFatalError(options.logFile)}`;
      if (performance.now() - startedMs > STABLE_UPTIME_MS) restarts = 0;
      if (signal.aborted || restarts >= RESTARTS_MAX) return reason;
      logger.warn({ log: options.logFile }, `the private PostgreSQL server will be restarted: ${reason}`);
      try {
        await server.stop();
        await sleep(backoffMs(restarts, RESTART_BACKOFF), undefined, { signal });
        server = await startServer({ ...options, signal });
        if (signal.aborted) await server.stop();
      } catch (error) {
        if (!signal.aborted) logger.error({ err: error }, 'could not restart the private PostgreSQL server');
      }
    }
  };
  const exited = supervise();
  return {
    get pid() {
      return server.pid;
    },
    exited,
    stop: async () => {
      stopping.abort();
      await server.stop();
      await exited;
    },
  };
}

function childOptions(options: ServerOptions, log: number) {
  return {
    // Start in /, because the server's account may have no access to this process's working directory.
    cwd: '/',
    detached: true,
    stdio: ['ignore', log, log] as ['ignore', number, number],
    env: { PATH: process.env.PATH ?? '/usr/bin:/bin', LC_ALL: 'C', TZ: 'UTC' },
    ...spawnIdentity(options.account),
  };
}

function quoteList(path: string): string {
  return `"${path.replaceAll('"', '""')}"`;
}

function startWatchdog(options: ServerOptions, pid: number): { dismiss(): void } {
  const shell = spawn('/bin/sh', ['-c', WATCHDOG, String(pid), join(options.data, 'postmaster.pid')], {
    cwd: '/',
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
    ...spawnIdentity(options.account),
  });
  // If the watchdog shell cannot start, continue without it. If the server is later orphaned, the next run of zkraft
  // stops that server.
  shell.on('error', () => {});
  shell.stdin.on('error', () => {});
  shell.unref();
  (shell.stdin as unknown as { unref?: () => void }).unref?.();
  return { dismiss: () => shell.kill('SIGKILL') };
}

async function waitReady(options: ServerOptions, ended: () => string | undefined): Promise<void> {
  const end = performance.now() + READY_MS;
  let last = 'its socket was not created';
  while (performance.now() < end) {
    options.signal?.throwIfAborted();
    const reason = ended();
    if (reason !== undefined) throw failure(options, reason);
    if (existsSync(socketFile(options.socketDir))) {
      try {
        await ensureDatabase(options.socketDir);
        return;
      } catch (error) {
        last = (error as Error).message;
      }
    }
    await sleep(READY_POLL_MS);
  }
  throw failure(options, `PostgreSQL was not ready within ${READY_MS / 1000} s (${last})`);
}

async function ensureDatabase(socketDir: string): Promise<void> {
  const client = new Client({
    connectionString: connectionString(socketDir, 'postgres'),
    connectionTimeoutMillis: 5_000,
    ssl: false,
  });
  // A connection error also rejects the running query, so the event needs no handling.
  client.on('error', () => {});
  try {
    await client.connect();
    const found = await runOn(client)(sql`SELECT 1 FROM pg_database WHERE datname = ${DATABASE}`);
    if (found.length === 0) await client.query(`CREATE DATABASE ${DATABASE}`);
  } finally {
    await client.end().catch(() => {});
  }
}

async function stopChild(
  child: ChildProcess,
  exited: Promise<unknown>,
  hasExited: () => boolean,
  data: string,
): Promise<void> {
  for (const [signal, limitMs] of [
    ['SIGINT', STOP_FAST_MS],
    ['SIGQUIT', STOP_IMMEDIATE_MS],
    ['SIGKILL', STOP_IMMEDIATE_MS],
  ] as const) {
    if (hasExited()) break;
    child.kill('SIGCONT');
    child.kill(signal);
    // The timer keeps the event loop alive. The child process handle does not, because `startServer` calls `unref`.
    await withTimeout(exited, limitMs, () => new Error('timeout')).catch(() => {});
  }
  // Stop any remaining backend processes, which can outlive a main server process that was killed with SIGKILL.
  await stopOrphanedServer(data);
}

function openLog(path: string): number {
  mkdirSync(dirname(path), { recursive: true });
  if ((statSync(path, { throwIfNoEntry: false })?.size ?? 0) > LOG_BYTES_MAX) renameSync(path, `${path}.1`);
  return openSync(path, 'a', 0o600);
}

/** Quotes the last fatal error among the final lines of the server's log, as the end of a sentence, if there is one. */
function lastFatalError(logFile: string): string {
  const lines = tryReadFile(logFile)?.slice(-LOG_TAIL_CHARS).split('\n') ?? [];
  const line = lines.findLast((text) => /\b(FATAL|PANIC): /.test(text));
  return line === undefined ? '' : ` (the last fatal error in its log is "${line}")`;
}

function failure(options: ServerOptions, reason: string): ZkraftError {
  const tail = tryReadFile(options.logFile)?.slice(-LOG_TAIL_CHARS).trim() ?? '(no log)';
  const remedy = tail.includes('could not look up effective user ID')
    ? `this process runs under a user ID that has no name: add an entry for that ID to /etc/passwd, or ${USE_ANOTHER_DATABASE}`
    : `see ${options.logFile}, or ${USE_ANOTHER_DATABASE}`;
  return new ZkraftError('postgres_failed', [
    `${reason}; ${remedy}. The PostgreSQL log ends with:`,
    ...tail.split('\n'),
  ]);
}
