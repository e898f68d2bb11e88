/** Reads the CPU and memory usage of processes from /proc. No figures are available on systems other than Linux. */
import { readdirSync } from 'node:fs';
import { processStatFields, tryReadFile } from '../../src/common/index.ts';

export interface Usage {
  /** User and system CPU time of all threads since the process started. */
  readonly cpuMs: number;
  readonly rssMb: number;
  /** Peak resident set size. */
  readonly peakRssMb: number;
}

/** Unit of CPU times in proc(5). It is 10 ms on every Linux platform that Node supports. */
const TICK_MS = 10;
const PARENT = 1;
/** Indices of the CPU time fields in the result of `processStatFields`: the process's own time and that of reaped children. */
const OWN_TICKS = [11, 12] as const;
const CHILDREN_TICKS = [13, 14] as const;

const cpuMsIn = (fields: readonly string[] | undefined, indices: readonly number[]): number =>
  TICK_MS * indices.reduce((sum, i) => sum + Number(fields?.[i] ?? 0), 0);

export const mainThreadCpuMs = (pid: number): number => cpuMsIn(processStatFields(`${pid}/task/${pid}`), OWN_TICKS);

/** Returns a process's usage, or `undefined` if the process or /proc does not exist. */
export function usageOf(pid: number, includeExitedChildren = false): Usage | undefined {
  const fields = processStatFields(pid);
  if (fields === undefined) return undefined;
  const cpuMs = cpuMsIn(fields, OWN_TICKS) + (includeExitedChildren ? cpuMsIn(fields, CHILDREN_TICKS) : 0);
  const status = tryReadFile(`/proc/${pid}/status`) ?? '';
  const megabytes = (name: string): number =>
    Number(new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(status)?.[1]) / 1024;
  return { cpuMs, rssMb: megabytes('VmRSS'), peakRssMb: megabytes('VmHWM') };
}

/**
 * Returns the combined usage of a process and its children, such as the PostgreSQL server and its backends. Memory is
 * the parent's RSS plus each child's private pages, so shared memory counts at most once. `peakRssMb` is also set to
 * this current total.
 */
export function usageWithChildren(pid: number): Usage | undefined {
  const parent = usageOf(pid, true);
  if (parent === undefined) return undefined;
  let { cpuMs, rssMb } = parent;
  for (const child of childrenOf(pid)) {
    const usage = usageOf(child);
    if (usage === undefined) continue;
    cpuMs += usage.cpuMs;
    rssMb += privateMb(child);
  }
  return { cpuMs, rssMb, peakRssMb: rssMb };
}

export const parentOf = (pid: number): number | undefined => {
  const parent = Number(processStatFields(pid)?.[PARENT]);
  return Number.isInteger(parent) ? parent : undefined;
};

/** Returns the PIDs of a process's direct children. */
export function childrenOf(pid: number): number[] {
  try {
    return readdirSync('/proc')
      .filter((name) => /^\d+$/.test(name))
      .map(Number)
      .filter((candidate) => parentOf(candidate) === pid);
  } catch {
    return [];
  }
}

function privateMb(pid: number): number {
  const text = tryReadFile(`/proc/${pid}/smaps_rollup`) ?? '';
  const kilobytes = [...text.matchAll(/^Private_\w+:\s+(\d+) kB/gm)].reduce((sum, [, kb]) => sum + Number(kb), 0);
  return kilobytes / 1024;
}
