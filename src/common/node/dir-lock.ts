/**
 * An exclusive lock on a directory, implemented with a lock file because Node has no flock(2).
 *
 * The file records the holder's PID, boot ID and start time, so that a reused PID is not mistaken for the holder. A
 * stale file is renamed before it is deleted, because only one of several competing processes can succeed in renaming
 * it.
 */
import { randomUUID } from 'node:crypto';
import { closeSync, openSync, renameSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ErrorCode } from '../core/error-table.ts';
import { ZkraftError } from '../core/errors.ts';
import { processStatFields, tryReadFile } from './files.ts';

const ATTEMPTS_MAX = 40;
const RETRY_MS = 25;

export interface DirLock {
  release(): void;
}

export interface DirLockOptions {
  /** Name of the lock file. */
  readonly file: string;
  /** Name of the setting or flag that specifies the directory. Errors report this name as their `field`. */
  readonly field: string;
  /** Error code for a lock file that cannot be written. */
  readonly code: ErrorCode;
}

/** Locks `dir`. Rejects with `already_running` if a live process holds the lock. */
export async function lockDir(dir: string, options: DirLockOptions): Promise<DirLock> {
  const path = join(dir, options.file);
  const ownLock = JSON.stringify({ pid: process.pid, born: startTimeOf(process.pid), token: randomUUID() });
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    if (createExclusively(path, ownLock, options)) return { release: () => releaseIfHeld(path, ownLock) };
    const seen = tryReadFile(path);
    const holder = seen === undefined ? undefined : parseHolder(seen);
    if (holder && isAlive(holder)) {
      throw new ZkraftError(
        'already_running',
        `${dir} is in use by process ${holder.pid}: stop that process, or choose another directory`,
        { field: options.field },
      );
    }
    // Remove the lock file at once if its holder is dead. If the file cannot be parsed, another process may still be
    // writing the file, so remove the file only after `ATTEMPTS_MAX / 2` attempts to acquire the lock.
    if (seen !== undefined && (holder || attempt >= ATTEMPTS_MAX / 2)) removeStaleLock(path, seen, options);
    else await sleep(RETRY_MS);
  }
  throw new ZkraftError(
    'already_running',
    `could not acquire the lock ${path}: remove that file if no zkraft process uses this directory`,
    {
      field: options.field,
    },
  );
}

/** Returns the PID of the live process that holds the lock `file` in `dir`, if there is one. */
export function lockHolder(dir: string, file: string): number | undefined {
  const holder = parseHolder(tryReadFile(join(dir, file)) ?? '');
  return holder && isAlive(holder) ? holder.pid : undefined;
}

function createExclusively(path: string, text: string, options: DirLockOptions): boolean {
  try {
    const fd = openSync(path, 'wx', 0o600);
    try {
      writeSync(fd, text);
    } finally {
      closeSync(fd);
    }
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false;
    throw new ZkraftError(options.code, `the lock file ${path} cannot be written: ${(error as Error).message}`, {
      field: options.field,
      cause: error,
      remedy: "check the directory's owner, mode and free space, and this process's umask",
    });
  }
}

function removeStaleLock(path: string, seen: string, options: DirLockOptions): void {
  const tempPath = `${path}.${randomUUID()}`;
  try {
    renameSync(path, tempPath);
  } catch {
    return; // Another process removed the stale lock first.
  }
  // Another process may have created a valid lock between the read and the rename. If so, restore that lock.
  const moved = tryReadFile(tempPath);
  if (moved !== undefined && moved !== seen) createExclusively(path, moved, options);
  rmSync(tempPath, { force: true });
}

function releaseIfHeld(path: string, ownLock: string): void {
  if (tryReadFile(path) === ownLock) rmSync(path, { force: true });
}

interface Holder {
  readonly pid: number;
  /** Boot ID and start time of the process. Do not rename this field: it is a JSON key in the lock file. */
  readonly born: string | undefined;
}

function parseHolder(text: string): Holder | undefined {
  try {
    const { pid, born } = JSON.parse(text) as { pid?: unknown; born?: unknown };
    if (typeof pid !== 'number' || !Number.isSafeInteger(pid) || pid <= 0) return undefined;
    return { pid, born: typeof born === 'string' ? born : undefined };
  } catch {
    return undefined;
  }
}

function isAlive(holder: Holder): boolean {
  if (!isProcessAlive(holder.pid)) return false;
  const born = startTimeOf(holder.pid);
  return born === undefined || holder.born === undefined || born === holder.born;
}

/**
 * Returns the system's boot ID and the process's start time in clock ticks as one string, or undefined if they cannot
 * be read from /proc.
 */
function startTimeOf(pid: number): string | undefined {
  const bootId = tryReadFile('/proc/sys/kernel/random/boot_id');
  const startTime = processStatFields(pid)?.[19];
  return bootId === undefined || startTime === undefined ? undefined : `${bootId.trim()} ${startTime}`;
}

/** Returns whether a process is running. A zombie, which has exited but was not yet reaped, is not running. */
export function isProcessAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EPERM') return false;
  }
  // Linux reports state Z once the main thread has exited, but the other threads hold the files and ports until they exit.
  const fields = processStatFields(pid);
  return fields?.[0] !== 'Z' || Number(fields[17]) > 1;
}
