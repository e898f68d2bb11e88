/** Turns the samples of `zkraft bench circuits --browser` into a report. */
import type { Browser } from '../browser/launch.ts';
import { proofMs, type Timings } from '../browser/timings.ts';
import { answersOf, type Measurement, resultOf, summaryOf } from '../harness/comparison.ts';
import {
  type Answer,
  type Estimate,
  estimateIn,
  type Findings,
  figuresOf,
  formatEstimate,
  type Result,
  type Row,
} from '../harness/report.ts';
import { median, ratioOf, roundsOf, significant, sum, timingOf } from '../harness/statistics.ts';
import type { BROWSER_MEASURES } from '../options.ts';

type Measure = (typeof BROWSER_MEASURES)[number];

/** What one browser process did. */
export interface BrowserSample extends Timings {
  /** A `cold` sample gives the first and the later proofs. The times of a `memory` sample are not used. */
  readonly kind: 'cold' | 'warmed' | 'memory';
  readonly prover: 'zkraft' | 'snarkjs';
  /** The prover's name with its version. */
  readonly name: string;
  /** The gzipped size of the library's files that the browser downloaded. */
  readonly codeBytes: number;
  readonly addedMb: number | undefined;
}

/** The samples of one circuit in one browser. */
export interface BrowserRun {
  readonly browser: Pick<Browser, 'product' | 'title'>;
  readonly facts: { readonly circuit: string; readonly constraints: number; readonly zkey_bytes: number };
  /** The samples of each prover and kind are in the order of their rounds. */
  readonly samples: readonly BrowserSample[];
}

const TIMES = {
  later: { title: 'later proof', kind: 'cold' },
  first: { title: 'first proof', kind: 'cold' },
  warmed: { title: 'warmed proof', kind: 'warmed' },
} as const;

const NOTES: Readonly<Record<Measure, string>> = {
  later: 'A later proof is the median of up to four that follow the first, with the files loaded.',
  first: 'A first proof includes loading the library and fetching all files from the loopback address.',
  warmed:
    'A warmed proof is the first after prover.warm. For snarkjs, the library, its curve and the files are loaded before.',
  memory:
    "Added memory: the peak growth of Chromium's processes (PSS without files) over up to five proofs, in runs that are not timed. Memory ratio: zkraft's over snarkjs's.",
};

/** Returns a row for each prover that has samples. `summarize` also gets the samples of the other prover, if any. */
function rowsOf(
  samples: readonly BrowserSample[],
  summarize: (own: BrowserSample[], baseline: boolean, other: BrowserSample[]) => Pick<Row, 'figures' | 'rounds'>,
): Row[] {
  return (['zkraft', 'snarkjs'] as const).flatMap((prover) => {
    const own = samples.filter((sample) => sample.prover === prover);
    const other = samples.filter((sample) => sample.prover !== prover);
    const baseline = prover === 'snarkjs';
    return own[0] ? [{ name: own[0].name, baseline, ...summarize(own, baseline, other) }] : [];
  });
}

function timeRows(measure: keyof typeof TIMES, samples: readonly BrowserSample[]): Row[] {
  const timeOf = (sample: BrowserSample) => ({ wallMs: proofMs(sample, measure === 'later' ? 'later' : 'first') });
  return rowsOf(
    samples.filter(({ kind }) => kind === TIMES[measure].kind),
    (own, baseline, other) => ({
      figures: {
        ...timingOf(own.map(timeOf), baseline && other.length > 0 ? other.map(timeOf) : undefined),
        threads: own[0]?.threads,
        runs: own.length,
      },
      rounds: roundsOf(own.map(timeOf)),
    }),
  );
}

function medianOf(values: readonly (number | undefined)[]): number | undefined {
  const known = values.filter((value) => value !== undefined);
  return known.length > 0 ? significant(median(known), 4) : undefined;
}

/** Returns the ratio of two provers' added memory, unless a sample is missing or shows no growth. */
function memoryRatioOf(...provers: (readonly BrowserSample[])[]): Estimate | undefined {
  const [own = [], other = []] = provers.map((samples) => samples.flatMap(({ addedMb }) => addedMb ?? []));
  const isComparable = [own, other].every((sizes) => sizes.length > 0 && sizes.every((mb) => mb > 0));
  return isComparable ? ratioOf(own, other) : undefined;
}

function costRows(samples: readonly BrowserSample[]): Row[] {
  return rowsOf(samples, (own, baseline, other) => {
    const timed = own.filter(({ kind }) => kind !== 'memory');
    const counts = timed.flatMap(({ longTasks }) => longTasks ?? []);
    const memoryRatio = baseline ? undefined : memoryRatioOf(own, other);
    const figures = {
      code_kb: significant(Math.max(...own.map(({ codeBytes }) => codeBytes)) / 1000, 4),
      longest_stall_ms: medianOf(timed.filter(({ kind }) => kind === timed[0]?.kind).map(({ stallMs }) => stallMs)),
      long_tasks: counts.length > 0 ? sum(counts) : undefined,
      added_memory_mb: medianOf(own.map(({ addedMb }) => addedMb)),
      ...(memoryRatio && figuresOf('memory_ratio', memoryRatio)),
    };
    return { figures };
  });
}

/** Returns no answer for a result without the added memory. */
function memoryAnswers({ title, rows: [first] }: Result): Answer[] {
  const [addedMb, ratio] = ['added_memory_mb', 'memory_ratio'].map((key) => first && estimateIn(first.figures, key));
  if (addedMb === undefined) return [];
  const comparison = ratio ? `, ${formatEstimate('ratio', ratio)} times as much as snarkjs` : '';
  return [{ subject: title, figure: `${first?.name} adds ${formatEstimate('_mb', addedMb)}${comparison}` }];
}

function tablesOf(measures: readonly Measure[], { browser, facts, samples }: BrowserRun): Measurement[] {
  const tableOf = (measure: string, title: string, rows: Row[]): Measurement => ({
    measure: title,
    place: `${facts.circuit} in ${browser.product}`,
    params: { measure, ...facts, browser: browser.title },
    rows,
  });
  const times = measures.filter((measure) => measure !== 'memory');
  return [
    ...times.map((measure) => tableOf(measure, TIMES[measure].title, timeRows(measure, samples))),
    tableOf('costs', 'costs', costRows(samples)),
  ];
}

export function browserFindings(measures: readonly Measure[], runs: readonly BrowserRun[]): Findings {
  const measurements = runs.flatMap((run) => tablesOf(measures, run));
  const results = measurements.map(resultOf);
  const summary = summaryOf(measurements);
  return {
    answers: results.flatMap((result) => [...answersOf(result), ...memoryAnswers(result)]),
    results: summary.rows.length > 0 ? [summary, ...results] : results,
    notes: [
      "Each run uses a new browser without isolation headers. Every proof includes its witness, and zkraft's includes its verification.",
      ...measures.map((measure) => NOTES[measure]),
    ],
  };
}
