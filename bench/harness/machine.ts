/** Describes the machine of a run, and detects other work that distorts the figures. */
import { arch, availableParallelism, type CpuInfo, cpus, platform, release, totalmem } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { readCgroupLimits, tryReadFile } from '../../src/common/index.ts';
import { columnsOf, estimateIn, type Report, type Result, type Row } from './report.ts';
import { UNCERTAIN_FACTOR } from './statistics.ts';

const PROBE_MS = 250;
/** An idle desktop stays below this share of its CPUs. */
export const BUSY_PERCENT = 15;

/** Returns the hardware, reduced to the limits of this process's control groups. */
export function describeMachine(): Report['machine'] {
  const limits = readCgroupLimits();
  return {
    cpu: cpus()[0]?.model.trim() ?? 'unknown',
    cores: Math.min(availableParallelism(), limits.cpus),
    memory_gb: Number((Math.min(totalmem(), limits.memoryBytes) / 2 ** 30).toFixed(1)),
    platform: `${platform()}-${arch()}`,
    os_release: release(),
  };
}

/** Returns the CPUs on which this process may run. A container can be limited to a few of a large host's. */
export function allowedCpus(status = tryReadFile('/proc/self/status') ?? ''): CpuInfo[] {
  const list = /^Cpus_allowed_list:\s*(.+)/m.exec(status)?.[1] ?? `0-${cpus().length}`;
  const ranges = list.split(',').map((range) => range.split('-').map(Number));
  const allowed = cpus().filter((_, i) => ranges.some(([first = 0, last = first]) => first <= i && i <= last));
  return allowed.length > 0 ? allowed : cpus();
}

/**
 * Starts to measure the percentage of the allowed CPUs that other processes use, and returns a function that gives the
 * figure so far. Its argument is the CPU time that the benchmark's other processes used meanwhile. The load average
 * would not do, because it includes the benchmark itself.
 */
export function watchOtherLoad(): (ownCpuMs?: number) => number {
  const read = () => {
    const { user, system } = process.cpuUsage();
    const busyMs = allowedCpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys + times.irq, 0);
    return { othersMs: busyMs - (user + system) / 1000, atMs: performance.now() };
  };
  const before = read();
  return (ownCpuMs = 0) => {
    const after = read();
    // The system counts CPU time in ticks of 10 ms, so the figure of a very short time would be mostly rounding error.
    const elapsedMs = Math.max(PROBE_MS, after.atMs - before.atMs);
    const share = (after.othersMs - before.othersMs - ownCpuMs) / elapsedMs / (allowedCpus().length || 1);
    return 100 * Math.min(1, Math.max(0, share));
  };
}

/** Measures the load of other processes for a moment. The benchmark's own child processes must have ended. */
export async function probeOtherLoad(): Promise<number> {
  const load = watchOtherLoad();
  await sleep(PROBE_MS);
  return load();
}

/** Returns the highest load of other processes during any of the samples, or undefined if none measured it. */
export function peakOtherLoad(
  samples: readonly { readonly otherLoadPercent?: number | undefined }[],
): number | undefined {
  const loads = samples.flatMap(({ otherLoadPercent }) => otherLoadPercent ?? []);
  return loads.length > 0 ? Math.round(Math.max(...loads)) : undefined;
}

/** Returns the reason to doubt a run, if there is one: other load, or a summary whose main figure is uncertain. */
export function disturbanceWarnings(otherLoadPercent: number, summary: Result | undefined): string[] {
  if (otherLoadPercent >= BUSY_PERCENT)
    return [`other processes used up to ${otherLoadPercent}% of the CPUs. Repeat the run on an idle machine.`];
  const key = (summary && columnsOf(summary)[0]?.key) ?? '';
  const isUncertain = ({ figures }: Row): boolean => {
    const { value = 0, high = 0 } = estimateIn(figures, key) ?? {};
    return high > UNCERTAIN_FACTOR * value;
  };
  if (!summary?.rows.some(isUncertain)) return [];
  return ['the samples vary widely, so the figures are uncertain. Take more with --runs.'];
}
