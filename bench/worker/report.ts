/** Turns the steps of `zkraft bench worker` into one table for each circuit, and a recommendation. */
import { plural } from '../../src/common/index.ts';
import { type Figures, type Findings, formatNumber, type Params } from '../harness/report.ts';

/** The two settings that the benchmark varies. */
export interface Setup {
  readonly backend: string;
  readonly threads: number;
}

export interface Step extends Setup {
  readonly figures: Figures & { readonly proofs_per_s: number };
}

export interface CircuitSteps {
  readonly params: Params & { readonly circuit: string };
  readonly steps: Step[];
}

/** More threads cost memory, so a smaller gain than this does not justify them. */
const TOLERANCE_PERCENT = 5;

const NOTES = [
  'Proofs/s, Loaded: the rate, and the median time of a task, with one task in progress for each thread. Alone: the time of a task on an idle worker.',
  'A task is a witness, its proof and the verification, for a registered circuit whose key is loaded. Batches of similar inputs and built-in circuits can be faster. The network is not included.',
  `The recommendation has the fewest threads within ${TOLERANCE_PERCENT}% of the best rate. On a host that has not joined a network, add --join TOKEN.`,
];

export const nameOf = ({ backend, threads }: Setup): string => `${backend}, ${plural(threads, 'thread')}`;

/** Builds the findings. Every circuit must have a step. */
export function workerFindings(circuits: readonly CircuitSteps[]): Findings {
  const { params, steps } = circuits[0] as CircuitSteps;
  // The geometric mean gives slow and fast circuits the same weight. A setup that lacks a circuit scores 0.
  const scoreOf = (setup: Setup): number =>
    circuits.reduce((product, circuit) => {
      const rate = circuit.steps.find((step) => nameOf(step) === nameOf(setup))?.figures.proofs_per_s ?? 0;
      return product * rate ** (1 / circuits.length);
    }, 1);
  const enough = Math.max(...steps.map(scoreOf)) * (1 - TOLERANCE_PERCENT / 100);
  const best = steps
    .filter((step) => scoreOf(step) >= enough)
    .sort((a, b) => a.threads - b.threads || scoreOf(b) - scoreOf(a))[0] as Step;
  return {
    headline: {
      subject: `throughput of ${params.circuit} with the recommended command`,
      figure: `${formatNumber(best.figures.proofs_per_s)} proofs/s`,
    },
    results: circuits.map((circuit) => ({
      title: `a worker that proves ${circuit.params.circuit}`,
      params: circuit.params,
      axis: 'threads',
      rows: circuit.steps.map((step) => ({
        name: nameOf(step),
        series: step.backend,
        figures: { ...step.figures, threads: step.threads },
      })),
    })),
    notes: NOTES,
    command: `zkraft worker --threads ${best.threads} --backend ${best.backend}`,
  };
}
