/** The result of `bench raft` and its rendering as text tables. */
import { type LatencyFigures, rank } from '../harness/latencies.ts';
import type { Machine } from '../harness/machine.ts';

export interface LoadFigures {
  readonly perSecond: number;
  readonly latencyMs: LatencyFigures;
}

export interface GapFigures {
  readonly rounds: number;
  readonly p50_ms: number;
  readonly p90_ms: number;
  readonly p99_ms: number;
  readonly max_ms: number;
}

export interface RaftReport {
  readonly bench: 'raft';
  readonly machine: Machine;
  readonly node: string;
  /** Size of each command. */
  readonly command_bytes: number;
  readonly sequential: LoadFigures;
  readonly proposers_256: LoadFigures;
  readonly timeouts: readonly {
    readonly election_timeout_ms: number;
    /** Time from killing the leader to the next leader's first commit. */
    readonly failover: GapFigures;
    /** Time from the old leader's last commit to the new leader's first commit in a leadership transfer. */
    readonly transfer: GapFigures;
  }[];
}

/** Returns percentiles of the samples, rounded to milliseconds. */
export function gaps(samplesMs: readonly number[]): GapFigures {
  const sorted = [...samplesMs].sort((a, b) => a - b);
  const at = (part: number): number => Math.round(rank(sorted, part));
  return { rounds: sorted.length, p50_ms: at(0.5), p90_ms: at(0.9), p99_ms: at(0.99), max_ms: at(1) };
}

export function raftReportLines(report: RaftReport): string[] {
  const { machine, node, command_bytes, sequential, proposers_256, timeouts } = report;
  const load = (name: string, { perSecond, latencyMs: { p50, p95, p99, max } }: LoadFigures): string[] => [
    name,
    String(Math.round(perSecond)),
    ...[p50, p95, p99, max].map((value) => value.toFixed(value < 10 ? 2 : 0)),
  ];
  const gap = (name: string, { rounds, p50_ms, p90_ms, p99_ms, max_ms }: GapFigures): string[] => [
    name,
    ...[rounds, p50_ms, p90_ms, p99_ms, max_ms].map(String),
  ];
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}`,
    `raft: 3 processes, mutual TLS, a key-value map; each ${command_bytes}-byte write is stored durably on a majority of the nodes`,
    '',
    ...table([
      ['commits (latencies in ms)', 'commits/s', 'p50', 'p95', 'p99', 'max'],
      load('1 sequential proposer', sequential),
      load('256 concurrent proposers', proposers_256),
    ]),
    '',
    ...table([
      ['write outage (ms)', 'rounds', 'p50', 'p90', 'p99', 'max'],
      ...timeouts.flatMap(({ election_timeout_ms, failover, transfer }) => [
        gap(`leader killed, Raft timeout ${election_timeout_ms} ms`, failover),
        gap(`leader transfer, Raft timeout ${election_timeout_ms} ms`, transfer),
      ]),
    ]),
  ];
}

/** Formats rows with a left-aligned label and right-aligned values. */
function table(rows: readonly (readonly string[])[]): string[] {
  return rows.map(
    ([name = '', ...figures]) => `${name.padEnd(38)}${figures.map((cell) => cell.padStart(10)).join('')}`,
  );
}
