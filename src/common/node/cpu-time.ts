/** The CPU time of the current thread. */
import { tryReadFile } from './files.ts';

type ThreadUsage = () => { readonly user: number; readonly system: number };

/** Returns this thread's CPU time in milliseconds, from Node or from Linux's /proc. Falls back to wall-clock time. */
export function threadCpuMs(): number {
  const usage = (process as { threadCpuUsage?: ThreadUsage }).threadCpuUsage?.();
  if (usage !== undefined) return (usage.user + usage.system) / 1_000;
  const ns = Number.parseInt(tryReadFile('/proc/thread-self/schedstat') ?? '', 10);
  return Number.isFinite(ns) ? ns / 1e6 : performance.now();
}

/**
 * Starts a stopwatch of this thread's CPU time, and returns the function that reads it in milliseconds. Where
 * `threadCpuMs` falls back to wall-clock time, the CPU time of the whole process bounds the result.
 */
export function startCpuStopwatch(): () => number {
  // Read the process's time first. On Linux, that updates the thread's, which otherwise advances only at scheduler ticks.
  const processBefore = process.cpuUsage();
  const threadBeforeMs = threadCpuMs();
  return () => {
    const { user, system } = process.cpuUsage(processBefore);
    return Math.min((user + system) / 1_000, threadCpuMs() - threadBeforeMs);
  };
}
