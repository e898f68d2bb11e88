/** Reads from Linux's /proc how much CPU time a process and its descendants have had, and how many threads want more. */
import { readdirSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { processStatFields, tryReadFile } from '../../common/index.ts';

export interface CpuUse {
  /** CPU time so far, including that of the descendants that have ended. */
  readonly cpuMs: number;
  /** Threads that are running or waiting for a CPU, other than this process's main thread. */
  readonly runnableThreads: number;
}

/** The unit of the times in /proc, which is 1 / USER_HZ. */
const TICK_MS = 10;

/**
 * Returns undefined if the process has ended, or if the system does not list the children of a process. External provers
 * can have thousands of threads, each of which costs a read, so the count stops at `runnableMax`.
 */
export function readCpuUse(pid = process.pid, runnableMax = availableParallelism()): CpuUse | undefined {
  const children = tryReadFile(`/proc/${pid}/task/${pid}/children`);
  if (children === undefined) return undefined;
  const [utime = 0, stime = 0, cutime = 0, cstime = 0] = processStatFields(pid)?.slice(11, 15).map(Number) ?? [];
  let cpuMs = TICK_MS * (utime + stime + cutime + cstime);
  let runnableThreads = 0;
  for (const id of listThreads(pid)) {
    if (runnableThreads >= runnableMax) break;
    // The main thread is always running while it reads its own state.
    if (id !== process.pid && processStatFields(`${pid}/task/${id}`)?.[0] === 'R') runnableThreads += 1;
  }
  for (const child of children.match(/\d+/g) ?? []) {
    const use = readCpuUse(Number(child), runnableMax - runnableThreads);
    cpuMs += use?.cpuMs ?? 0;
    runnableThreads += use?.runnableThreads ?? 0;
  }
  return { cpuMs, runnableThreads };
}

function listThreads(pid: number): number[] {
  try {
    return readdirSync(`/proc/${pid}/task`).map(Number);
  } catch {
    return [];
  }
}
