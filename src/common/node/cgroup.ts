/**
 * Reads the CPU and memory limits that Linux control groups (v1 or v2) impose on this process.
 *
 * In a container, `os.totalmem()` and `os.cpus()` describe the host, so a process that sizes its thread pools and
 * caches from those values can be killed for exceeding its memory limit. The limits of all ancestor groups also apply,
 * so the lowest limit is the effective one.
 */
import { totalmem } from 'node:os';
import { tryReadFile } from './files.ts';

/** Returns the text of a file, or undefined if the file cannot be read. */
export type ReadTextFile = (path: string) => string | undefined;

export interface CgroupLimits {
  /** CPU quota in cores, possibly fractional. Infinity if there is no quota. */
  readonly cpus: number;
  /** Memory limit. Infinity if there is no limit. */
  readonly memoryBytes: number;
  /** Limit on processes and threads. Infinity if there is no limit. */
  readonly pids: number;
}

const MOUNT = '/sys/fs/cgroup';
/** Memory limits of this size or more count as unlimited. cgroup v1 reports "no limit" as a value close to 2^63. */
const UNLIMITED_BYTES = 2 ** 60;

/** Returns the effective limits. A missing or malformed file counts as no limit. */
export function readCgroupLimits(read: ReadTextFile = tryReadFile): CgroupLimits {
  let cpus = Number.POSITIVE_INFINITY;
  let memoryBytes = Number.POSITIVE_INFINITY;
  let pids = Number.POSITIVE_INFINITY;
  for (const { version, path } of groupsAndAncestors(read('/proc/self/cgroup') ?? '')) {
    const [quota, period] =
      version === 2
        ? (read(`${MOUNT}${path}/cpu.max`) ?? '').split(' ')
        : [read(`${MOUNT}/cpu${path}/cpu.cfs_quota_us`), read(`${MOUNT}/cpu${path}/cpu.cfs_period_us`)];
    const cores = parseLimit(quota) / parseLimit(period);
    if (cores > 0 && cores < cpus) cpus = cores;
    // Above memory.high (systemd's MemoryHigh), the kernel does not kill a process, but throttles it heavily.
    const memoryFiles =
      version === 2 ? [`${path}/memory.max`, `${path}/memory.high`] : [`/memory${path}/memory.limit_in_bytes`];
    for (const file of memoryFiles) {
      const bytes = parseLimit(read(MOUNT + file));
      if (bytes > 0 && bytes < UNLIMITED_BYTES) memoryBytes = Math.min(memoryBytes, bytes);
    }
    const pidsMax = parseLimit(read(`${MOUNT}${version === 2 ? '' : '/pids'}${path}/pids.max`));
    if (pidsMax < pids) pids = pidsMax;
  }
  return { cpus, memoryBytes, pids };
}

/** Returns the memory of this process's container, or of the machine if that is less. */
export const availableMemoryBytes = (): number => Math.min(totalmem(), readCgroupLimits().memoryBytes);

/**
 * Parses /proc/self/cgroup (`0::/path` for v2, `N:controllers:/path` for v1) and yields each group that can limit CPU
 * or memory, with its ancestors. The empty path denotes the group at the mount point, which in a container is usually
 * the container's own group.
 */
function* groupsAndAncestors(text: string): Generator<{ version: 1 | 2; path: string }> {
  for (const [, id, controllers = '', path = ''] of text.matchAll(/^(\d+):([^:\n]*):(\/.*)$/gm)) {
    const version = id === '0' && controllers === '' ? 2 : 1;
    if (version === 1 && !controllers.split(',').some((name) => name === 'memory' || name === 'cpu')) continue;
    const parts = path.replace(/\/$/, '').split('/');
    for (let length = 1; length <= parts.length; length++) yield { version, path: parts.slice(0, length).join('/') };
  }
}

/** Parses an unsigned integer. Returns NaN for any other text, including `max` and `-1`, which mean "no limit". */
const parseLimit = (text = ''): number => (/^\d+$/.test(text.trim()) ? Number(text) : Number.NaN);
