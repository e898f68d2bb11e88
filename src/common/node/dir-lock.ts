/**
 * An exclusive lock in a directory, which holds between the containers of a host. Node has no flock(2).
 *
 * A process first adds a *claim*, an entry with a unique name, and then lists the directory. It holds the lock if no
 * other claim is alive. Of two processes, the one that lists later sees the other's claim, so they cannot both succeed.
 * No name is used twice, so the removal of a dead claim cannot remove a live one.
 *
 * "Directory locks" in docs/design/operations.md states what is guaranteed on each kind of file system.
 */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, lstatSync, openSync, readdirSync, renameSync, statSync, unlinkSync } from 'node:fs';
import { lutimes } from 'node:fs/promises';
import { createServer, type Server } from 'node:net';
import { dirname, join } from 'node:path';
// The global timers would fail in tests that run under jsdom: its `setInterval` returns a number, which has no `unref`.
import timers from 'node:timers';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ErrorCode } from '../core/error-table.ts';
import { messageOf, systemCodeOf, ZkraftError } from '../core/errors.ts';
import { sha256Hex } from './digest.ts';
import {
  isProcessAlive,
  kernelId,
  lacksDescriptors,
  openToAllUsers,
  pidNamespace,
  probeSocket,
  SOCKET_STAT,
  startTimeOf,
} from './processes.ts';

/** Interval at which a process updates the modification time of its claim. */
const REFRESH_MS = 2_000;
/** Time without a refresh after which a claim is dead, unless its socket or its PID shows that it is alive. */
const LEASE_MS = 30_000;
/** Time for which even an old claim is watched for a refresh, because the clock of its host may differ. */
const WATCH_MS = 5_000;
/** Time for which a process waits for others to withdraw the claims that they made after its own. */
const WITHDRAWAL_MS = 1_000;
const POLL_MS = 25;

/** Matches the end of a claim's name: its time and a random part, PID, start time, PID namespace and mount. */
const CLAIM = /^[0-9a-z]{9}[0-9a-f]{8}-([1-9]\d{0,8})-(\d*)-([0-9a-f]{10})-([0-9a-f]{10})$/;
/** Matches the name that a socket has until it is listening. */
const NEW_SOCKET = /^\.zkraft-[0-9a-f]{16}\.socket$/;

/** Stands for a PID namespace that has no name. Without /proc, Linux has namespaces that cannot be told apart. */
const UNNAMED_NAMESPACE = process.platform === 'linux' ? randomBytes(8).toString('hex') : '';

export interface DirLock {
  /**
   * Throws `already_running` if the lock has been lost. That happens if someone deletes the claim, or if a process on
   * another host takes over while this one is paused. Call it before a write that must not happen twice.
   */
  check(): void;
  /** Idempotent. The lock is also released when the process ends. */
  release(): void;
}

export interface DirLockOptions {
  /** Name of the lock. The name of each claim starts with it. */
  readonly file: string;
  /** Name of the setting or flag that specifies the directory. Errors report this name as their `field`. */
  readonly field: string;
  /** Error code for a claim that cannot be written. */
  readonly code: ErrorCode;
  /** Signal that cancels the wait for a holder on another host, which takes up to 30 s. */
  readonly signal?: AbortSignal | undefined;
}

export interface LockHolder {
  /** PID of the holder in its own PID namespace. */
  readonly pid: number;
  /** Whether the holder is in this PID namespace. If not, `pid` names an unrelated process here, or none. */
  readonly isLocal: boolean;
}

interface Claim extends LockHolder {
  readonly path: string;
  readonly startTime: string;
  /** Whether the claim was made through this mount of this kernel. A socket refuses connections through any other. */
  readonly isOnThisMount: boolean;
}

/** Locks `dir`. Rejects with `already_running` if a live process holds the lock, `cancelled`, or `options.code`. */
export async function lockDir(dir: string, options: DirLockOptions): Promise<DirLock> {
  let own: (DirLock & { readonly path: string }) | undefined;
  try {
    // Look before adding a claim. Otherwise, processes that keep retrying could block each other with their brief claims.
    const holder = await oldestRival(dir, options);
    if (holder !== undefined) throw lockedError(dir, holder, options.field);
    own = await addClaim(dir, options);
    let rival = await oldestRival(dir, options, own.path);
    // Of several simultaneous claims, all but the oldest are withdrawn. One that remains is the holder's.
    const deadlineMs = performance.now() + WITHDRAWAL_MS;
    while (rival !== undefined && rival.path > own.path && performance.now() < deadlineMs) {
      await sleep(POLL_MS);
      rival = await oldestRival(dir, options, own.path);
    }
    if (rival !== undefined) throw lockedError(dir, rival, options.field);
    own.check();
    removeAbandonedSockets(dir);
    return own;
  } catch (error) {
    own?.release();
    if (error instanceof ZkraftError) throw error;
    throw new ZkraftError(options.code, `the lock ${join(dir, options.file)} cannot be written: ${messageOf(error)}`, {
      field: options.field,
      cause: error,
      remedy: "check the directory's owner, mode and free space, and this process's umask and limit on open files",
    });
  }
}

/** Returns the holder for which `lockDir` would reject, after the same wait. Removes dead claims, but takes no lock. */
export async function confirmHolder(dir: string, options: DirLockOptions): Promise<LockHolder | undefined> {
  return readableClaims(dir, options.file).length === 0 ? undefined : await oldestRival(dir, options);
}

/** Returns a live process that holds the lock `file` in `dir` or is acquiring it. Changes nothing, and does not wait. */
export async function lockHolder(dir: string, file: string): Promise<LockHolder | undefined> {
  for (const claim of readableClaims(dir, file)) {
    if ((await isAlive(claim)) ?? isRecent(claim.path)) return claim;
  }
  return undefined;
}

/** Returns when the lock `file` in `dir` was last refreshed. A holder that was killed ended within 2 s of that time. */
export function lockRefreshedAt(dir: string, file: string): Date | undefined {
  const times = readableClaims(dir, file).flatMap(({ path }) => modifiedMs(path) ?? []);
  return times.length === 0 ? undefined : new Date(Math.max(...times));
}

/** Returns whether the directory entry `name` is a claim, dead or alive, for the lock `file`. */
export const isLockEntry = (name: string, file: string): boolean =>
  name.startsWith(`${file}.`) && CLAIM.test(name.slice(file.length + 1));

/** Like `lockHolder`, but a holder in another PID namespace counts as alive for exactly 30 s after its last refresh. */
export const lockHolderSync = (dir: string, file: string): LockHolder | undefined =>
  readableClaims(dir, file).find((claim) => (claim.isLocal ? isProcessOf(claim) : isRecent(claim.path)));

/** Names a holder for a message. */
export const describeHolder = ({ pid, isLocal }: LockHolder): string =>
  isLocal ? `process ${pid}` : `process ${pid} of another container or host`;

function lockedError(dir: string, holder: LockHolder, field: string): ZkraftError {
  const message = `${dir} is in use by ${describeHolder(holder)}: stop that process, or choose another directory`;
  return new ZkraftError('already_running', message, { field });
}

/** Returns the oldest live claim other than `ownPath`, and removes the dead claims before it. */
async function oldestRival(dir: string, options: DirLockOptions, ownPath?: string): Promise<Claim | undefined> {
  for (const claim of listClaims(dir, options.file)) {
    if (claim.path === ownPath) continue;
    if (await watch(claim, options.signal)) return claim;
    tryRemove(claim.path);
  }
  return undefined;
}

/**
 * Returns whether a claim is alive. If only its refreshes can show that, waits for one, or for the end of its lease.
 * A long wait is announced with a process warning, because many callers have neither a terminal nor a log.
 */
async function watch(claim: Claim, signal: AbortSignal | undefined): Promise<boolean> {
  const startMs = performance.now();
  const refreshedMs = modifiedMs(claim.path);
  let hasWarned = false;
  for (; !signal?.aborted; await sleep(POLL_MS)) {
    const verdict = await isAlive(claim);
    if (verdict !== undefined) return verdict;
    const latestMs = modifiedMs(claim.path);
    if (latestMs !== refreshedMs || latestMs === undefined) return latestMs !== undefined;
    const watchedMs = performance.now() - startMs;
    if (watchedMs >= (isRecent(claim.path) ? LEASE_MS : WATCH_MS)) return false;
    if (watchedMs >= WATCH_MS && !hasWarned) {
      hasWarned = true;
      const holder = `${describeHolder(claim)}, which has stopped refreshing its lock`;
      process.emitWarning(`${dirname(claim.path)} was in use by ${holder}; waiting up to ${LEASE_MS / 1_000} s in all`);
    }
  }
  throw new ZkraftError('cancelled', `the wait for the lock ${claim.path} was cancelled`);
}

/** Returns whether a claim is alive, or undefined if this kernel cannot tell. */
async function isAlive(claim: Claim): Promise<boolean | undefined> {
  const state = await probeSocket(claim.path);
  if (state === 'listening') return true;
  if (state === 'absent' || (state === 'refused' && claim.isOnThisMount)) return false;
  return claim.isLocal ? isProcessOf(claim) : undefined;
}

/** Returns whether the process of a local claim is running. The start time shows whether its PID has been reused. */
function isProcessOf({ pid, startTime }: Claim): boolean {
  const isReused = startTime !== '' && (startTimeOf(pid) ?? startTime) !== startTime;
  return isProcessAlive(pid) && !isReused;
}

function modifiedMs(path: string): number | undefined {
  const stats = lstatSync(path, { ...SOCKET_STAT, throwIfNoEntry: false });
  return stats && Number(stats.mtimeMs);
}

const isRecent = (path: string): boolean => Math.abs(Date.now() - (modifiedMs(path) ?? 0)) < LEASE_MS;

/** Returns digests that identify this process's PID namespace, and the mount of `dir`, among all hosts. */
function placeOf(dir: string): { namespace: string; mount: string } {
  const digest = (part: unknown): string => sha256Hex(`${kernelId()} ${part}`).slice(0, 10);
  return { namespace: digest(pidNamespace() ?? UNNAMED_NAMESPACE), mount: digest(statSync(dir).dev) };
}

/** Returns the claims for the lock `file`, oldest first. Throws the system error if `dir` cannot be listed. */
function listClaims(dir: string, file: string): Claim[] {
  const here = placeOf(dir);
  const names = readdirSync(dir).filter((name) => isLockEntry(name, file));
  return names.sort().map((name) => {
    const [, pid, startTime = '', namespace, mount] = CLAIM.exec(name.slice(file.length + 1)) ?? [];
    const place = { isLocal: namespace === here.namespace, isOnThisMount: mount === here.mount };
    return { path: join(dir, name), pid: Number(pid), startTime, ...place };
  });
}

function readableClaims(dir: string, file: string): Claim[] {
  try {
    return listClaims(dir, file);
  } catch (error) {
    if (['ENOENT', 'ENOTDIR', 'EACCES'].includes(systemCodeOf(error) as string)) return [];
    throw error;
  }
}

/** Adds this process's claim: a listening socket if possible, and otherwise an empty file. */
async function addClaim(dir: string, { file, field }: DirLockOptions): Promise<DirLock & { readonly path: string }> {
  const { namespace, mount } = placeOf(dir);
  const id = Date.now().toString(36).padStart(9, '0') + randomBytes(4).toString('hex');
  const path = join(dir, `${file}.${id}-${process.pid}-${startTimeOf(process.pid) ?? ''}-${namespace}-${mount}`);
  const server = pidNamespace() === undefined ? undefined : await listenAt(dir, path);
  if (server === undefined) closeSync(openSync(path, 'wx', 0o600));
  const timer = timers.setInterval(() => lutimes(path, new Date(), new Date()).catch(() => {}), REFRESH_MS).unref();
  return {
    path,
    check: () => {
      if (modifiedMs(path) !== undefined) return;
      const message = `this process has lost its lock on ${dir}: another one has taken over, or the lock was deleted`;
      throw new ZkraftError('already_running', message, { field, remedy: 'start again when no other process uses it' });
    },
    release: () => {
      timers.clearInterval(timer);
      tryRemove(path);
      server?.close();
    },
  };
}

/** Creates a listening socket at `path`, which is in `dir`. Returns undefined if the file system has no sockets. */
async function listenAt(dir: string, path: string): Promise<Server | undefined> {
  // Between bind and listen a socket refuses connections, and would be taken for a dead claim. So it is renamed afterwards.
  const name = `.zkraft-${randomBytes(8).toString('hex')}.socket`;
  const server = createServer((connection) => connection.destroy()).unref();
  const descriptor = openSync(dir, 'r');
  try {
    // The path of a socket is limited to 107 bytes. Without `exclusive`, the primary of a Node cluster would own the socket.
    server.listen({ path: `/proc/self/fd/${descriptor}/${name}`, exclusive: true });
    await once(server, 'listening');
    // A failed accept has no effect on the lock.
    server.on('error', () => {});
    openToAllUsers(join(dir, name));
    renameSync(join(dir, name), path);
    return server;
  } catch (error) {
    server.close();
    tryRemove(join(dir, name));
    if (lacksDescriptors(error)) throw error;
    return undefined;
  } finally {
    closeSync(descriptor);
  }
}

/** Removes the sockets of processes that were killed inside `listenAt`. */
function removeAbandonedSockets(dir: string): void {
  for (const name of readdirSync(dir)) {
    if (NEW_SOCKET.test(name) && !isRecent(join(dir, name))) tryRemove(join(dir, name));
  }
}

/** An entry that cannot be removed does no harm, because the next process also finds it dead. */
function tryRemove(path: string): void {
  try {
    unlinkSync(path);
  } catch {}
}
