/**
 * Stops a server orphaned by an earlier run, before a new server starts on the same data.
 *
 * After zkraft is killed, its PostgreSQL may still be running or shutting down, or may have left a stale PID file.
 * Server processes are identified by their name and working directory (the data directory) on Linux, and by their
 * command line elsewhere. A server in another container is never signalled, and is noticed only by its socket.
 */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync, realpathSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isInThisNamespace, probeSocket, tryReadFile, ZkraftError } from '../../common/index.ts';

const FAST_STOP_MS = 5_000;
const IMMEDIATE_STOP_MS = 3_000;
const KILL_MS = 3_000;
const POLL_MS = 25;

/** Returns the PID in postmaster.pid. The file exists while a server runs and remains after a crash. */
function readPostmasterPid(data: string): number | undefined {
  const pid = Number.parseInt(tryReadFile(join(data, 'postmaster.pid')) ?? '', 10);
  return Number.isSafeInteger(pid) && pid > 1 ? pid : undefined;
}

/**
 * Returns the PIDs of the PostgreSQL processes that use the directory `data`. On systems other than Linux, only the
 * main server process (the postmaster) is found.
 */
export function serverProcesses(data: string): number[] {
  let directory: string;
  try {
    directory = realpathSync(data);
  } catch {
    return [];
  }
  if (process.platform === 'linux') {
    return readdirSync('/proc')
      .filter((entry) => /^\d+$/.test(entry) && isServerProcess(entry, directory) && isInThisNamespace(Number(entry)))
      .map(Number);
  }
  const pid = readPostmasterPid(data);
  return pid !== undefined && commandLine(pid).includes('postgres') ? [pid] : [];
}

/**
 * Tests whether `pid` is a PostgreSQL process whose working directory is `directory`. The process name is checked
 * because a user's shell or editor can have the same working directory.
 */
function isServerProcess(pid: string, directory: string): boolean {
  try {
    return readlinkSync(`/proc/${pid}/cwd`) === directory && readFileSync(`/proc/${pid}/comm`, 'utf8') === 'postgres\n';
  } catch {
    return false;
  }
}

function commandLine(pid: number): string {
  try {
    return execFileSync('ps', ['-o', 'command=', '-p', String(pid)], {
      encoding: 'utf8',
      timeout: 5_000,
      stdio: 'pipe',
    });
  } catch {
    return '';
  }
}

/**
 * Stops any server that uses `data` (fast shutdown, immediate shutdown, then SIGKILL) and removes a stale PID file.
 * Rejects with `already_running` if a server remains, or if one in another container keeps listening on one of `sockets`.
 */
export async function stopOrphanedServer(data: string, sockets: readonly string[] = []): Promise<'none' | 'stopped'> {
  const outcome = await stopServer(data);
  for (const socketPath of sockets) await waitForForeignServer(data, socketPath);
  // Remove the stale PID file. Its PID may now belong to an unrelated process, which PostgreSQL would mistake for a
  // running server.
  if (readPostmasterPid(data) !== undefined) rmSync(join(data, 'postmaster.pid'), { force: true });
  return outcome;
}

/** PostgreSQL's own check for a running server uses PIDs and shared memory, which other containers do not share. */
async function waitForForeignServer(data: string, socketPath: string): Promise<void> {
  const endMs = performance.now() + FAST_STOP_MS;
  while ((await probeSocket(socketPath)) === 'listening') {
    if (performance.now() >= endMs) {
      const message = `a PostgreSQL server from an earlier run in another container still uses ${data}`;
      throw new ZkraftError('already_running', message, { field: 'data_dir', remedy: 'stop it there and retry' });
    }
    await sleep(POLL_MS);
  }
}

async function stopServer(data: string): Promise<'none' | 'stopped'> {
  let alive = serverProcesses(data);
  if (alive.length === 0) return 'none';
  const postmaster = readPostmasterPid(data);
  if (postmaster !== undefined && alive.includes(postmaster)) {
    // Send SIGCONT first, because a server that was paused by SIGSTOP cannot handle the shutdown signals.
    signalAll([postmaster], 'SIGCONT');
    signalAll([postmaster], 'SIGINT');
    if (await exitedWithin(data, FAST_STOP_MS)) return 'stopped';
    signalAll([postmaster], 'SIGQUIT');
    if (await exitedWithin(data, IMMEDIATE_STOP_MS)) return 'stopped';
  }
  alive = serverProcesses(data);
  signalAll(alive, 'SIGKILL');
  if (await exitedWithin(data, KILL_MS)) return 'stopped';
  throw new ZkraftError(
    'already_running',
    `could not stop a PostgreSQL server from an earlier run in ${data} (pid ${serverProcesses(data).join(', ')}): stop it manually and retry`,
    { field: 'data_dir' },
  );
}

export function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch {
      // The process has exited or belongs to another user. The caller checks whether the process is still running.
    }
  }
}

async function exitedWithin(data: string, limitMs: number): Promise<boolean> {
  const end = performance.now() + limitMs;
  while (serverProcesses(data).length > 0) {
    if (performance.now() >= end) return false;
    await sleep(POLL_MS);
  }
  return true;
}
