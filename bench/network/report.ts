/** The report of `zkraft bench network` and its text form. */
import type { Machine } from '../harness/machine.ts';
import { duration, table } from '../harness/report-text.ts';
import { type Spread, significant, spreadOf } from '../harness/statistics.ts';

/** The cost of one batch. `cpuMs` is keyed by process name, and is empty on systems other than Linux. */
export interface BatchSample {
  readonly wallMs: number;
  readonly cpuMs: Readonly<Record<string, number>>;
}

export interface Throughput {
  /** The batch size divided by the median duration of a batch. */
  readonly proofs_per_s: number;
  readonly batch_ms: Spread;
  /** The mean CPU time per proof during the measured batches, keyed by process name. */
  readonly cpu_ms_per_proof: Readonly<Record<string, number>>;
}

export interface NetworkReport {
  readonly bench: 'network';
  readonly machine: Machine;
  readonly node: string;
  readonly circuit: string;
  readonly threads: number;
  readonly batch: number;
  readonly runs: number;
  readonly local: Throughput;
  readonly network: Throughput;
  /** The network's throughput divided by the local library's. */
  readonly ratio: number;
}

export function throughputOf(samples: readonly BatchSample[], batch: number): Throughput {
  const batch_ms = spreadOf(samples.map(({ wallMs }) => significant(wallMs)));
  const perProof = (name: string): number =>
    significant(samples.reduce((sum, { cpuMs }) => sum + (cpuMs[name] ?? 0), 0) / (samples.length * batch));
  return {
    proofs_per_s: significant((1_000 * batch) / batch_ms.median),
    batch_ms,
    cpu_ms_per_proof: Object.fromEntries(Object.keys(samples[0]?.cpuMs ?? {}).map((name) => [name, perProof(name)])),
  };
}

export function networkReportLines(report: NetworkReport): string[] {
  const { machine, node, circuit, threads, batch, runs, local, network, ratio } = report;
  const row = (label: string, cell: (side: Throughput) => string) => [label, cell(local), cell(network)];
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}`,
    `${circuit}; proofs per batch: ${batch}; batches: ${runs}; prover threads: ${threads}`,
    '',
    ...table([
      ['', 'local library', 'network'],
      row('proofs/s', (side) => side.proofs_per_s.toFixed(2)),
      row('fastest batch', (side) => duration(side.batch_ms.min)),
      row('slowest batch', (side) => duration(side.batch_ms.max)),
      ...Object.keys(network.cpu_ms_per_proof).map((name) =>
        row(`${name}, CPU ms per proof`, (side) => side.cpu_ms_per_proof[name]?.toFixed(1) ?? ''),
      ),
    ]),
    '',
    `The network reaches ${(100 * ratio).toFixed(1)}% of the local library's throughput.`,
  ];
}
