/** Compares a circuit with an earlier version that took its turns in the same rounds. */
import {
  circuitChanges,
  gateAlpha,
  gateOf,
  LOOKS,
  type Slowdown,
  slowdownAnswers,
  slowdownTable,
} from '../compare/gate.ts';
import type { CircuitIdentity, Findings } from '../harness/report.ts';
import { ALPHA, ratioOf } from '../harness/statistics.ts';
import type { Options } from '../options.ts';
import { type CircuitSample, MEASURES, type Measure, type ProverName } from './report.ts';

type GateOptions = Pick<Options<'circuits'>, 'by' | 'fail-if-slower' | 'runs'>;

const samplesOf = (samples: readonly CircuitSample[], prover: ProverName, measure: Measure): CircuitSample[] =>
  samples.filter((sample) => sample.prover === prover && sample.measure === measure);

/** Returns the slowdown of each measure, and the gate's verdict. A measure without CPU times has its elapsed times. */
function judge(samples: readonly CircuitSample[], measures: readonly Measure[], options: GateOptions) {
  const { 'fail-if-slower': thresholdPercent, runs } = options;
  const alpha = thresholdPercent === undefined ? ALPHA : gateAlpha(measures.length, runs === undefined);
  const slowdowns = measures.map((measure): Slowdown => {
    const sides = [samplesOf(samples, 'zkraft', measure), samplesOf(samples, 'baseline', measure)];
    const by = sides.flat().every(({ cpuMs }) => cpuMs) ? options.by : 'wall';
    const [now = [], old = []] = sides.map((own) => own.map((sample) => sample[`${by}Ms`] as number));
    return { subject: MEASURES[measure].title, by, ratio: ratioOf(now, old, alpha) };
  });
  const gate = thresholdPercent === undefined ? undefined : gateOf(slowdowns, thresholdPercent, options.by);
  return { slowdowns, gate, alpha };
}

/** Returns whether a gate may stop after this many rounds: it has decided, or lacks the time that it judges by. */
export function isDecided(
  samples: readonly CircuitSample[],
  rounds: number,
  measures: readonly Measure[],
  options: GateOptions,
): boolean {
  if (!LOOKS.includes(rounds)) return false;
  const { slowdowns, gate } = judge(samples, measures, options);
  return gate?.verdict !== 'undecided' || slowdowns.some(({ by }) => by !== options.by);
}

/** Puts the comparison of the two versions before the other answers and tables of `findings`. */
export function withBaseline(
  findings: Findings,
  [before, after]: readonly [CircuitIdentity, CircuitIdentity],
  samples: readonly CircuitSample[],
  measures: readonly Measure[],
  options: GateOptions,
): Findings {
  const { slowdowns, gate, alpha } = judge(samples, measures, options);
  const peakOf = (prover: ProverName): number =>
    Math.max(...samples.map((sample) => (sample.prover === prover && sample.peakRssMb) || 0));
  const remedy = options.runs === undefined ? 'raise --time-limit, or use a quieter machine' : 'omit --runs';
  const table = slowdownTable(slowdowns, {
    by: options.by,
    confidence_percent: Number((100 * (1 - alpha)).toFixed(1)),
  });
  const note =
    "The gate's intervals are wider than usual, so that all its looks and measures together have 95% confidence.";
  return {
    ...findings,
    circuits: [after, { ...before, baseline: true }],
    gate,
    answers: [
      ...slowdownAnswers(slowdowns, gate, remedy),
      ...circuitChanges({ ...before, peakRssMb: peakOf('baseline') }, { ...after, peakRssMb: peakOf('zkraft') }),
      ...findings.answers,
    ],
    results: [table, ...findings.results],
    notes: alpha < ALPHA ? [note, ...findings.notes] : findings.notes,
  };
}
