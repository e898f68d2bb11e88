/** Turns the samples of `zkraft bench circuits` into results, one for each circuit and measure. */
import type { Result } from '../harness/report.ts';
import { median, type Sample, significant, timingOf } from '../harness/statistics.ts';
import type { CIRCUIT_MEASURES } from '../options.ts';

export type Measure = (typeof CIRCUIT_MEASURES)[number];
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

export interface CircuitRun {
  readonly circuit: string;
  readonly constraints: number;
  readonly zkey_bytes: number;
  readonly threads: number;
  readonly runs: number;
}

export function circuitResult(run: CircuitRun, measure: Measure, samples: readonly ProofSample[]): Result {
  const samplesOf = (prover: ProverName) =>
    samples.filter((sample) => sample.prover === prover && sample.measures.includes(measure));
  const ours = samplesOf('zkraft');
  const rows = PROVERS.flatMap((prover) => {
    const own = samplesOf(prover);
    if (own[0] === undefined) return [];
    const baseline = prover !== 'zkraft';
    const timing = timingOf(own, baseline && ours.length > 0 ? ours : undefined);
    const loads = own.flatMap((sample) => sample.loadMs ?? []);
    const figures = {
      ...timing,
      memory_to_zkey: timing.peak_rss_mb && significant((timing.peak_rss_mb * 2 ** 20) / run.zkey_bytes, 3),
      key_load_ms: loads.length > 0 ? significant(median(loads)) : undefined,
    };
    return { name: own[0].name, baseline, figures };
  });
  return { title: `${MEASURE_TITLES[measure].toLowerCase()} of ${run.circuit}`, params: { measure, ...run }, rows };
}
