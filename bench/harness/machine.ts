/** Describes the machine of a run, and detects other work that distorts the figures. */
import { arch, availableParallelism, cpus, platform, release, totalmem } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { readCgroupLimits } from '../../src/common/index.ts';
import { formatNumber, type Report, type Result } from './report.ts';

const PROBE_MS = 250;
/** An idle desktop stays below this share of its CPUs. */
const BUSY_PERCENT = 15;
/** Elapsed time over CPU time. Work that only computes stays at or below 1 on an idle machine. */
const STALL_RATIO = 1.5;
const REMEDY = 'Repeat the run on an idle machine.';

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

/**
 * Measures the percentage of all CPUs that other processes use. The benchmark's own child processes must have ended.
 * The load average would not do, because it includes the benchmark's last minute.
 */
export async function otherLoadPercent(): Promise<number> {
  const read = () => {
    const { user, system } = process.cpuUsage();
    const busyMs = cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys + times.irq, 0);
    return { othersMs: busyMs - (user + system) / 1000, atMs: performance.now() };
  };
  const before = read();
  await sleep(PROBE_MS);
  const after = read();
  const share = (after.othersMs - before.othersMs) / (after.atMs - before.atMs) / (cpus().length || 1);
  return 100 * Math.min(1, Math.max(0, share));
}

export const loadWarnings = (percent: number): string[] =>
  percent < BUSY_PERCENT ? [] : [`The machine was busy: other processes used ${percent}% of its CPUs. ${REMEDY}`];

/**
 * Warns if work that only computes had to wait. This also detects a CPU quota, other virtual machines, and load that
 * came and went during a step.
 */
export function stallWarnings(results: readonly Result[]): string[] {
  const ratios = results.flatMap(({ rows }) =>
    rows.map(({ figures: { wall_ms = 0, cpu_ms } }) => (cpu_ms ? wall_ms / cpu_ms : 0)),
  );
  const worst = Math.max(...ratios);
  if (worst < STALL_RATIO) return [];
  return [`The machine was busy: elapsed time was up to ${formatNumber(worst)} times the CPU time. ${REMEDY}`];
}
