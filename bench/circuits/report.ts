/** Turns the samples of `zkraft bench circuits` into results, one for each circuit and measure. */
import type { KernelChoice } from '../../src/prover/internal.ts';
import { answersOf, type Measurement, resultOf, summaryOf } from '../harness/comparison.ts';
import { peakOtherLoad } from '../harness/machine.ts';
import type { Findings } from '../harness/report.ts';
import { median, roundsOf, type Sample, significant, timingOf } from '../harness/statistics.ts';

/** The measures. All rows of a measure do the same work. */
export const MEASURES = {
  first: { title: 'first call', note: 'A first call is a whole process that computes the witness and the proof.' },
  wtns: { title: 'call with a finished witness', note: 'A call with a finished witness is a whole process.' },
  witness: { title: 'warm witness', note: 'A warm witness uses one thread, and is byte-identical to that of snarkjs.' },
  task: {
    title: 'warm task',
    note: 'A warm task is a witness and its proof in a running process that has the key loaded, as on a worker.',
  },
} as const;
export type Measure = keyof typeof MEASURES;

/**
 * zkraft and what it is compared with. The last three are zkraft on the earlier version of the circuit, without its faster
 * witness calculator, and with a further kernel tier.
 */
export type ProverName =
  | 'zkraft'
  | 'snarkjs'
  | 'rapidsnark'
  | 'baseline'
  | 'original calculator'
  | `zkraft with ${KernelChoice}`;

const BASELINE_ROW = 'baseline version';

/** Whether a prover's row comes first, in zkraft's colour. */
const isOurs = (prover: ProverName): boolean => prover.startsWith('zkraft');

/** Returns the provers that have samples, zkraft first. */
function proversOf(samples: readonly CircuitSample[]): ProverName[] {
  const provers = samples.map(({ prover }) => prover);
  return [...new Set([...provers.filter(isOurs), ...provers])];
}

/** A proof and its public signals, as a prover wrote them. */
export interface Claim {
  readonly proof?: unknown;
  readonly publicSignals?: unknown;
}

export interface CircuitSample extends Sample, Claim {
  readonly prover: ProverName;
  /** The prover's name with its version, if the version is known. */
  readonly name: string;
  readonly measure: Measure;
  /** Time to load the proving key. Only `zkraft prove` reports this time. */
  readonly loadMs?: number;
  /** Time that the process needed to open the files, start a prover and warm it. */
  readonly readyMs?: number;
  readonly otherLoadPercent?: number | undefined;
}

export interface CircuitRun {
  readonly circuit: string;
  readonly constraints: number;
  readonly zkey_bytes: number;
  readonly threads: number;
}

/** The samples of one circuit. Those of each prover and measure are in the order of the rounds. */
export interface CircuitSamples {
  readonly run: CircuitRun;
  readonly samples: readonly CircuitSample[];
}

export function measurementOf({ run, samples: all }: CircuitSamples, measure: Measure): Measurement {
  const samples = all.filter((sample) => sample.measure === measure);
  const samplesOf = (prover: ProverName) => samples.filter((sample) => sample.prover === prover);
  const ours = samplesOf('zkraft');
  const rows = proversOf(samples).flatMap((prover) => {
    const own = samplesOf(prover);
    if (own[0] === undefined) return [];
    const baseline = !isOurs(prover);
    const loads = own.flatMap((sample) => sample.loadMs ?? []);
    const figures = {
      ...timingOf(own, prover !== 'zkraft' && ours.length > 0 ? ours : undefined),
      key_load_ms: loads.length > 0 ? significant(median(loads)) : undefined,
      ready_ms: own[0].readyMs && significant(own[0].readyMs),
      runs: own.length,
    };
    // Two rows can have the same kernel tier, to show the noise of the machine.
    const isRepeated = prover !== 'zkraft' && own[0].name === ours[0]?.name;
    const name = isRepeated ? `${own[0].name} again` : own[0].name;
    return { name: prover === 'baseline' ? BASELINE_ROW : name, baseline, figures, rounds: roundsOf(own) };
  });
  return { measure: MEASURES[measure].title, place: run.circuit, params: { measure, ...run }, rows };
}

export function circuitFindings(
  node: string,
  measures: readonly Measure[],
  circuits: readonly CircuitSamples[],
): Findings {
  const measurements = circuits.flatMap((circuit) => measures.map((measure) => measurementOf(circuit, measure)));
  const results = measurements.map(resultOf);
  return {
    node,
    // baseline.ts compares the versions of a circuit.
    answers: results.flatMap(({ rows, ...result }) => {
      const others = rows.filter(({ name }) => name !== BASELINE_ROW);
      return others.length === 1 && rows.length > 1 ? [] : answersOf({ ...result, rows: others });
    }),
    results: [summaryOf(measurements), ...results],
    notes: [...measures.map((measure) => MEASURES[measure].note), "Only zkraft's times include verifying the proof."],
    otherLoadPercent: peakOtherLoad(circuits.flatMap(({ samples }) => samples)),
  };
}
