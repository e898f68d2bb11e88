/** The result of `bench cluster` and its rendering as text tables. */
import type { LatencyFigures } from '../harness/latencies.ts';
import type { Machine } from '../harness/machine.ts';
import { table } from '../harness/report-text.ts';
import type { Percentiles } from './database.ts';

export interface ProcessFigures {
  readonly name: string;
  readonly cpuUsPerTask: number;
  readonly rssMb: number;
  readonly peakRssMb: number;
}

export interface StepFigures {
  readonly workers: number;
  readonly historyRows?: number;
  /** Fixed submission rate. Absent when maximum throughput was measured. */
  readonly offeredPerSecond?: number;
  /** Rate at which proofs were accepted. */
  readonly tasksPerSecond: number;
  readonly submitMs: LatencyFigures;
  readonly assignMs: Percentiles;
  readonly totalMs: Percentiles;
  readonly processes: readonly ProcessFigures[];
}

export interface FailoverFigures {
  readonly responses: Readonly<Record<string, number>>;
  readonly submitMs: LatencyFigures;
  readonly totalMs: Percentiles;
  /** The longest interval between two consecutive task completions. */
  readonly longestGapMs: number;
}

export interface MemorySample {
  readonly tasks: number;
  readonly tasksPerSecond: number;
  readonly rssMb: Readonly<Record<string, number>>;
}

export interface ClusterReport {
  readonly bench: 'cluster';
  readonly machine: Machine;
  readonly node: string;
  readonly seconds: number;
  readonly by_workers: readonly StepFigures[];
  readonly at_rate: StepFigures;
  readonly failover: FailoverFigures;
  readonly by_history: readonly StepFigures[];
  readonly long_run: readonly MemorySample[];
}

export function clusterReportLines(report: ClusterReport): string[] {
  const { machine, node, by_workers, at_rate, failover, by_history, long_run } = report;
  const stepRow = (name: string, { tasksPerSecond, submitMs, assignMs, totalMs }: StepFigures): string[] => [
    name,
    tasksPerSecond.toFixed(0),
    ...[submitMs.p50, submitMs.p99, assignMs.p50, assignMs.p99, totalMs.p50, totalMs.p99].map(ms),
  ];
  const steps = [
    ...by_workers.map((figures) => stepRow(`max rate, ${figures.workers} workers`, figures)),
    stepRow(`${at_rate.offeredPerSecond} tasks/s offered`, at_rate),
    ...by_history.map((figures) => stepRow(`max rate, ${figures.historyRows} rows of history`, figures)),
  ];
  const last = by_history.at(-1) ?? by_workers.at(-1) ?? at_rate;
  const responses = Object.entries(failover.responses).map(([status, count]) => `${count} x ${status}`);
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}`,
    'cluster: gateway, PostgreSQL, 3 coordinators, mutual TLS; precomputed proofs, each verified and stored durably',
    '',
    ...table([['', 'tasks/s', 'submit p50', 'p99 ms', 'assign p50', 'p99 ms', 'total p50', 'p99 ms'], ...steps]),
    '',
    `leader killed under a load of ${at_rate.offeredPerSecond} tasks/s: no proof accepted for ${failover.longestGapMs} ms, submit ` +
      `responses ${responses.join(', ')}, submit p99 ${ms(failover.submitMs.p99)} ms, max ${ms(failover.submitMs.max)} ms`,
    '',
    ...table([
      [`max rate, ${last.workers} workers`, 'CPU us/task', 'RSS MiB', 'peak MiB'],
      ...last.processes.map(({ name, cpuUsPerTask, rssMb, peakRssMb }) => [
        name,
        ...[cpuUsPerTask, rssMb, peakRssMb].map((value) => value.toFixed(0)),
      ]),
    ]),
    ...(long_run.length === 0
      ? []
      : [
          '',
          ...table([
            ['long run (RSS in MiB per process)', 'tasks/s', ...Object.keys(long_run[0]?.rssMb ?? {})],
            ...long_run.map(({ tasks, tasksPerSecond, rssMb }) => [
              `after ${tasks} tasks`,
              tasksPerSecond.toFixed(0),
              ...Object.values(rssMb).map(String),
            ]),
          ]),
        ]),
  ];
}

const ms = (value: number): string => value.toFixed(value < 10 ? 1 : 0);
