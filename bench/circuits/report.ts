/** Turns the samples of `zkraft bench circuits` into results, one for each circuit and measure. */
import type { KernelChoice } from '../../src/prover/internal.ts';
import { stallWarnings } from '../harness/machine.ts';
import type { Findings, Headline, Result, Row } from '../harness/report.ts';
import { comparisonText, median, type Sample, significant, timingOf } from '../harness/statistics.ts';

/** The measures. All rows of a measure do the same work. */
export const MEASURES = {
  first: { title: 'first call', note: 'A first call is a whole process that computes the witness and the proof.' },
  repeat: { title: 'repeat call', note: 'A repeat call is a whole process with the cache that the first call left.' },
  wtns: { title: 'call with a finished witness', note: 'A call with a finished witness is a whole process.' },
  witness: { title: 'warm witness', note: 'A warm witness uses one thread, and is byte-identical to that of snarkjs.' },
  warm: { title: 'warm proof', note: 'A warm proof excludes the witness, and the key is already loaded.' },
  task: {
    title: 'warm task',
    note: 'A warm task is a witness and its proof in a running process that has the key loaded, as on a worker.',
  },
} as const;
export type Measure = keyof typeof MEASURES;

/** zkraft and its baselines. The last three are zkraft without one of its optimizations, or with a further kernel tier. */
export type ProverName =
  | 'zkraft'
  | 'snarkjs'
  | 'rapidsnark'
  | 'original calculator'
  | 'zkraft without tables'
  | `zkraft with ${KernelChoice}`;

/** Whether a prover's row comes first, in zkraft's colour. */
const isOurs = (prover: ProverName): boolean => prover.startsWith('zkraft');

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
  const provers = samples.map(({ prover }) => prover);
  const rows = [...new Set(['zkraft' as const, ...provers.filter(isOurs), ...provers])].flatMap((prover) => {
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
    return { name: own[0].name, baseline, figures };
  });
  return { title: `${MEASURES[measure].title} of ${run.circuit}`, params: { measure, ...run }, rows };
}

/** Builds the findings from the results of each circuit, which are in the order of `measures`. */
export function circuitFindings(node: string, measures: readonly Measure[], circuits: readonly Result[][]): Findings {
  const headlines = (circuits[0] ?? []).map(({ title, rows }) => ({
    subject: title,
    figure: comparisonText(rows.filter(({ baseline }, i) => i === 0 || baseline)),
  }));
  const summary = circuits.flatMap((results): Row[] => {
    const [task, first] = [results[measures.indexOf('task')], results[measures.indexOf('first')]];
    if (task?.rows[0]?.baseline !== false) return [];
    const speedupOf = (result?: Result) =>
      result?.rows.find(({ name }) => name.startsWith('snarkjs'))?.figures.ratio_wall;
    const taskMs = task.rows[0].figures.wall_ms;
    const figures = {
      warm_task_ms: taskMs,
      warm_task_speedup: speedupOf(task),
      proofs_per_s: taskMs && significant(1_000 / taskMs),
      first_call_ms: first?.rows[0]?.figures.wall_ms,
      first_call_speedup: speedupOf(first),
    };
    return [{ name: `${task.params.circuit}`, figures }];
  });
  const results = circuits.flat();
  const notes: string[] = measures.map((measure) => MEASURES[measure].note);
  if (summary.length > 0) {
    results.unshift({ title: 'summary for zkraft', params: {}, rows: summary });
    notes.push(
      "Speedup: snarkjs's time divided by zkraft's.",
      'Proofs/s: warm tasks, one at a time. To size a host, run zkraft bench worker.',
    );
  }
  return {
    node,
    headline: headlines[0] as Headline,
    beside: measures[0] === 'first' ? undefined : headlines[measures.indexOf('first')],
    results,
    notes,
    warnings: stallWarnings(results),
  };
}
