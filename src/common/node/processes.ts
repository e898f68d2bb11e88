/**
 * Finds out whether other processes are alive.
 *
 * A PID means something only in one PID namespace, and each container has its own. A Unix socket in a shared directory
 * accepts connections from every container of its host for as long as its process lives.
 */
import { once } from 'node:events';
import { chmodSync, closeSync, constants, fstatSync, openSync, readlinkSync } from 'node:fs';
import { connect } from 'node:net';
import { hostname } from 'node:os';
import { systemCodeOf } from '../core/errors.ts';
import { processStatFields, tryReadFile } from './files.ts';

/** Linux's flag for a descriptor that only names a file. It can open a socket. Node does not define it. */
const O_PATH = 0o10000000;

/**
 * The options for a synchronous `stat` of anything that can be a socket or a pipe, such as a standard stream or a file
 * that a setting names. Node keeps the last ordinary result in a shared array, and while that describes a socket or a pipe,
 * its module loader stops resolving symbolic links. Packages that pnpm has installed then fail to load. The functions of
 * `node:fs/promises` do not use that array.
 */
export const SOCKET_STAT = { bigint: true } as const;

function tryReadLink(path: string): string | undefined {
  try {
    return readlinkSync(path);
  } catch {
    return undefined;
  }
}

/**
 * Returns the boot ID, which the containers of a host share. Other systems than Linux have none, and their host name
 * can change with the network, so all of them count as one host.
 */
export const kernelId = (): string =>
  process.platform === 'linux' ? (tryReadFile('/proc/sys/kernel/random/boot_id') ?? hostname()) : process.platform;

export const lacksDescriptors = (error: unknown): boolean =>
  ['EMFILE', 'ENFILE'].includes(systemCodeOf(error) as string);

/** Returns the name of this process's PID namespace, or undefined on a system without Linux's /proc. */
export const pidNamespace = (): string | undefined => tryReadLink('/proc/self/ns/pid');

/** Returns whether /proc numbers processes as this process does. It does not if another namespace has mounted it. */
const hasOwnProc = (): boolean => tryReadLink('/proc/self') === String(process.pid);

/** Returns whether /proc/PID describes the process that a signal to `pid` would reach, and it is in this namespace. */
export const isInThisNamespace = (pid: number): boolean =>
  hasOwnProc() && tryReadLink(`/proc/${pid}/ns/pid`) === pidNamespace();

const statFields = (pid: number): string[] | undefined => (hasOwnProc() ? processStatFields(pid) : undefined);

/** Returns the time at which a process started, in clock ticks since the boot, if /proc gives it. */
export const startTimeOf = (pid: number): string | undefined => statFields(pid)?.[19];

/** Returns whether a process is running. A zombie, which has exited but was not yet reaped, is not running. */
export function isProcessAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
  } catch (error) {
    if (systemCodeOf(error) !== 'EPERM') return false;
  }
  // Linux reports state Z once the main thread has exited, but the other threads hold the files and ports until they exit.
  const fields = statFields(pid);
  return fields?.[0] !== 'Z' || Number(fields[17]) > 1;
}

/**
 * Returns a descriptor of the Unix socket `path`, or undefined if `path` is something else or the system is not Linux.
 * Throws the system error.
 */
function openSocketFile(path: string): number | undefined {
  if (pidNamespace() === undefined) return undefined;
  const descriptor = openSync(path, O_PATH | constants.O_NOFOLLOW);
  if (fstatSync(descriptor, SOCKET_STAT).isSocket()) return descriptor;
  closeSync(descriptor);
  return undefined;
}

/**
 * Connects to the Unix socket `path`, which may have any length, and returns what that shows:
 * - `listening`: its process is alive, but may be paused.
 * - `refused`: its process has ended, or has created it on another host or through another mount.
 * - `absent`: the file does not exist.
 * - `unknown`: the file is not a socket, the system is not Linux, or there was another error.
 *
 * Rejects with the system error if this process has no free descriptor.
 */
export async function probeSocket(path: string): Promise<'listening' | 'refused' | 'absent' | 'unknown'> {
  let descriptor: number | undefined;
  try {
    descriptor = openSocketFile(path);
    if (descriptor === undefined) return 'unknown';
    const connection = connect(`/proc/self/fd/${descriptor}`);
    await once(connection, 'connect');
    connection.destroy();
    return 'listening';
  } catch (error) {
    if (lacksDescriptors(error)) throw error;
    const code = systemCodeOf(error);
    // A paused process accepts nothing, so its backlog fills up.
    if (code === 'EAGAIN') return 'listening';
    if (code === 'ECONNREFUSED') return 'refused';
    return code === 'ENOENT' && descriptor === undefined ? 'absent' : 'unknown';
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

/** Lets every user connect to the socket `path`, without following a link. Throws if that fails, or it is no socket. */
export function openToAllUsers(path: string): void {
  const descriptor = openSocketFile(path);
  if (descriptor === undefined) throw new Error(`${path} is not a socket`);
  try {
    chmodSync(`/proc/self/fd/${descriptor}`, 0o666);
  } finally {
    closeSync(descriptor);
  }
}
