/** The default thread count, and validation of configured thread counts. */
import { availableParallelism } from 'node:os';
import { type ErrorCode, THREADS_MAX, ZkraftError } from '../../common/core/index.ts';
import { readCgroupLimits } from '../../common/node/index.ts';

/** Throws an error with `code` unless `threads` is an integer from 0 to `THREADS_MAX`. */
export function checkThreads(threads: number, code: ErrorCode = 'config_invalid'): void {
  if (Number.isInteger(threads) && threads >= 0 && threads <= THREADS_MAX) return;
  const text = `threads is ${threads}; it must be an integer from 0 to ${THREADS_MAX}`;
  throw new ZkraftError(code, text, { field: 'threads' });
}

/**
 * Returns the number of CPUs available to this process, at most `THREADS_MAX`. A fractional cgroup CPU quota is rounded
 * up, so that the threads can use the whole quota.
 */
export function allowedThreads(): number {
  return Math.min(THREADS_MAX, availableParallelism(), Math.ceil(readCgroupLimits().cpus));
}
