/** The JSON and text reports of `zkraft bench circuits`. */
import type { Sample } from '../harness/contender.ts';
import type { Machine } from '../harness/machine.ts';
import { type Figures, figuresOf } from '../harness/report.ts';
import { duration } from '../harness/report-text.ts';
import { significant, spreadOf } from '../harness/statistics.ts';

export const MEASURES = ['first', 'repeat', 'warm'] as const;
export type Measure = (typeof MEASURES)[number];
export const MEASURE_TITLES: Readonly<Record<Measure, string>> = {
  first: 'First call',
  repeat: 'Repeat call',
  warm: 'Warm proof',
};

export const PROVERS = ['zkraft', 'snarkjs', 'rapidsnark'] as const;
export type ProverName = (typeof PROVERS)[number];

export const RAPIDSNARK_NOTE = 'rapidsnark is always measured as a whole process that reads a finished witness.';

export interface ProofSample extends Sample {
  readonly prover: ProverName;
  /** The prover's name with its version, if the version is known. */
  readonly name: string;
  /**
   * The measures that include this sample. If a prover has no disk cache, its first and repeat calls do the same work,
   * so one sample counts for both.
   */
  readonly measures: readonly Measure[];
  /** Time to load the proving key. Only `zkraft prove` reports this time. */
  readonly loadMs?: number;
}

export interface ProverFigures extends Figures {
  /** This prover's median time divided by zkraft's. */
  readonly ratio_wall?: number;
  /** Peak memory divided by the size of the zkey file. */
  readonly peak_rss_over_zkey: number | null;
  readonly load_ms?: number;
  readonly load_us_per_constraint?: number;
}

export interface CircuitSize {
  readonly circuit: string;
  readonly constraints: number;
  readonly zkey_bytes: number;
}

export type CircuitResult = CircuitSize & Partial<Record<Measure, Partial<Record<ProverName, ProverFigures>>>>;

export interface CircuitsReport {
  readonly machine: Machine;
  readonly node: string;
  readonly threads: number;
  readonly runs: number;
  readonly results: readonly CircuitResult[];
}

const MIB = 2 ** 20;

export function circuitResult(
  size: CircuitSize,
  measures: readonly Measure[],
  samples: readonly ProofSample[],
): CircuitResult {
  const result: CircuitResult = { ...size };
  for (const measure of measures) {
    const byProver: CircuitResult[Measure] = {};
    for (const prover of PROVERS) {
      const selected = samples.filter((sample) => sample.prover === prover && sample.measures.includes(measure));
      if (selected[0] === undefined) continue;
      const figures = figuresOf({ name: selected[0].name, operations: 1, standIn: false }, selected);
      const loads = selected.flatMap((sample) => sample.loadMs ?? []);
      const loadMs = loads.length > 0 ? significant(spreadOf(loads).median) : undefined;
      byProver[prover] = {
        ...figures,
        ...(byProver.zkraft ? { ratio_wall: significant(figures.wall_ms / byProver.zkraft.wall_ms, 3) } : {}),
        peak_rss_over_zkey: figures.peak_rss_mb && significant((figures.peak_rss_mb * MIB) / size.zkey_bytes, 3),
        ...(loadMs === undefined
          ? {}
          : { load_ms: loadMs, load_us_per_constraint: significant((1000 * loadMs) / size.constraints, 3) }),
      };
    }
    result[measure] = byProver;
  }
  return result;
}

export function circuitsReportLines({ machine, node, threads, runs, results }: CircuitsReport): string[] {
  const hasRapidsnark = results.some((result) => MEASURES.some((measure) => result[measure]?.rapidsnark));
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}, threads: ${threads}, runs: ${runs}`,
    ...results.flatMap(resultLines),
    '',
    "A ratio is a prover's time divided by zkraft's. Calls include witness generation; warm proofs exclude it.",
    ...(hasRapidsnark ? [RAPIDSNARK_NOTE] : []),
  ];
}

const COLUMN_WIDTHS = [11, 10, 7, 17, 6, 23];

function resultLines(result: CircuitResult): string[] {
  const rows = MEASURES.flatMap((measure) =>
    Object.entries(result[measure] ?? {}).map(([prover, figures], i) => [
      i === 0 ? MEASURE_TITLES[measure] : '',
      prover,
      duration(figures.wall_ms),
      `${duration(figures.spread.wall_ms.min)} - ${duration(figures.spread.wall_ms.max)}`,
      `${figures.ratio_wall ?? ''}`,
      figures.peak_rss_mb === null ? '' : `${figures.peak_rss_mb} MiB (${figures.peak_rss_over_zkey} x zkey)`,
      figures.load_ms === undefined ? '' : `${figures.load_us_per_constraint} us/constraint`,
    ]),
  );
  return [
    '',
    `${result.circuit}: ${result.constraints.toLocaleString('en')} constraints, zkey of ${significant(result.zkey_bytes / MIB, 3)} MiB`,
    ...[['', 'Prover', 'Median', 'Range', 'Ratio', 'Peak memory', 'Key load'], ...rows].map((row) =>
      row
        .map((cell, i) => `  ${cell.padEnd(COLUMN_WIDTHS[i] ?? 0)}`)
        .join('')
        .trimEnd(),
    ),
  ];
}
