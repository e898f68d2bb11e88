/** Turns the samples of `zkraft bench circuits` into results, one for each circuit and measure. */
import type { Result } from '../harness/report.ts';
import { median, type Sample, significant, timingOf } from '../harness/statistics.ts';

/** The measures. All rows of a measure do the same work. */
export const MEASURES = {
  first: { title: 'first call', note: 'A first call is a whole process that computes the witness and the proof.' },
  repeat: { title: 'repeat call', note: 'A repeat call is a whole process with the cache that the first call left.' },
  wtns: { title: 'call with a finished witness', note: 'A call with a finished witness is a whole process.' },
  witness: { title: 'warm witness', note: 'A warm witness uses one thread, and is byte-identical to that of snarkjs.' },
  warm: { title: 'warm proof', note: 'A warm proof excludes the witness, and the key is already loaded.' },
  task: {
    title: 'warm task',
    note: 'A warm task is a witness and its proof. Ready is the time to prepare the prover.',
  },
} as const;
export type Measure = keyof typeof MEASURES;

/** zkraft and its baselines. The last two are zkraft without one of its optimizations. */
export type ProverName = 'zkraft' | 'snarkjs' | 'rapidsnark' | 'original calculator' | 'without tables';

/** A proof and its public signals, as a prover wrote them. */
export interface Claim {
  readonly proof?: unknown;
  readonly publicSignals?: unknown;
}

export interface CircuitSample extends Sample, Claim {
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
  /** Time that the process needed to open the files, start a prover and warm it. */
  readonly readyMs?: number;
}

export interface CircuitRun {
  readonly circuit: string;
  readonly constraints: number;
  readonly zkey_bytes: number;
  readonly threads: number;
}

export function circuitResult(run: CircuitRun, measure: Measure, all: readonly CircuitSample[]): Result {
  const samples = all.filter(({ measures }) => measures.includes(measure));
  const samplesOf = (prover: ProverName) => samples.filter((sample) => sample.prover === prover);
  const ours = samplesOf('zkraft');
  const rows = [...new Set<ProverName>(['zkraft', ...samples.map(({ prover }) => prover)])].flatMap((prover) => {
    const own = samplesOf(prover);
    if (own[0] === undefined) return [];
    const baseline = prover !== 'zkraft';
    const loads = own.flatMap((sample) => sample.loadMs ?? []);
    const figures = {
      ...timingOf(own, baseline && ours.length > 0 ? ours : undefined),
      key_load_ms: loads.length > 0 ? significant(median(loads)) : undefined,
      ready_ms: own[0].readyMs && significant(own[0].readyMs),
      runs: own.length,
    };
    return { name: own[0].name, baseline, figures };
  });
  return { title: `${MEASURES[measure].title} of ${run.circuit}`, params: { measure, ...run }, rows };
}
