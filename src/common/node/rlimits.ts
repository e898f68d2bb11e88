/** Reads the resource limits of this process on Linux. */
import type { ReadTextFile } from './cgroup.ts';
import { tryReadFile } from './files.ts';

/** Returns a limit of getrlimit(2) by its name in /proc, or Infinity if there is none or the system has no /proc. */
export function softLimit(name: string, read: ReadTextFile = tryReadFile): number {
  const [, limit] = new RegExp(`^Max ${name} +(\\d+)`, 'm').exec(read('/proc/self/limits') ?? '') ?? [];
  return Number(limit ?? Number.POSITIVE_INFINITY);
}
