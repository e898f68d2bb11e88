/** Reads from Linux's /proc how much CPU time a process and its descendants have had, and how many threads want more. */
import { readdirSync } from 'node:fs';
import { tryReadFile } from '../common/index.ts';

export interface CpuUse {
  /** CPU time so far, including that of the descendants that have ended. */
  readonly cpuMs: number;
  /** Threads that are running or waiting for a CPU, other than this process's main thread. */
  readonly runnableThreads: number;
}

/** The unit of the times in /proc, which is 1 / USER_HZ. */
const TICK_MS = 10;

/** Returns undefined if the process has ended, or if the system does not list the children of a process. */
export function readCpuUse(pid = String(process.pid)): CpuUse | undefined {
  const children = tryReadFile(`/proc/${pid}/task/${pid}/children`);
  if (children === undefined) return undefined;
  const [utime = 0, stime = 0, cutime = 0, cstime = 0] = readStat(`/proc/${pid}`).slice(11, 15).map(Number);
  let cpuMs = TICK_MS * (utime + stime + cutime + cstime);
  // The main thread is always running while it reads its own state.
  const threads = listThreads(pid).filter((id) => id !== String(process.pid));
  let runnableThreads = threads.filter((id) => readStat(`/proc/${pid}/task/${id}`)[0] === 'R').length;
  for (const child of children.match(/\d+/g) ?? []) {
    const use = readCpuUse(child);
    cpuMs += use?.cpuMs ?? 0;
    runnableThreads += use?.runnableThreads ?? 0;
  }
  return { cpuMs, runnableThreads };
}

/** Returns the fields of proc_pid_stat(5) from `state` on. The name before it can contain spaces and parentheses. */
function readStat(directory: string): string[] {
  const text = tryReadFile(`${directory}/stat`) ?? '';
  return text.slice(text.lastIndexOf(')') + 2).split(' ');
}

function listThreads(pid: string): string[] {
  try {
    return readdirSync(`/proc/${pid}/task`);
  } catch {
    return [];
  }
}
