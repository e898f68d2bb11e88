/** Temporary directories in memory, for tests in which a slow fsync must not cause an election. */
import { existsSync, mkdtempSync, statfsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const MEMORY_ROOT = '/dev/shm';

/**
 * Creates a directory in /dev/shm if /dev/shm has `freeBytesMin` bytes free, and otherwise in the usual temporary
 * directory.
 */
export function memoryDirectory(prefix: string, freeBytesMin = 2 ** 25): string {
  const stats = existsSync(MEMORY_ROOT) ? statfsSync(MEMORY_ROOT) : undefined;
  const hasRoom = stats !== undefined && stats.bavail * stats.bsize >= freeBytesMin;
  return mkdtempSync(join(hasRoom ? MEMORY_ROOT : tmpdir(), prefix));
}
