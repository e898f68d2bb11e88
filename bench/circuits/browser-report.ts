/** Turns the samples of `zkraft bench circuits --browser` into a report. */
import type { Timings } from '../browser/timings.ts';
import type { Findings, Headline, Result, Row } from '../harness/report.ts';
import { comparisonText, median, type Sample, significant, timingOf } from '../harness/statistics.ts';
import type { BROWSER_MEASURES } from '../options.ts';
import type { CircuitRun } from './report.ts';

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
  readonly browser: string;
  readonly facts: Omit<CircuitRun, 'threads'>;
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

/** Returns a row for each prover that has samples. `figuresOf` also gets the samples of the other prover, if any. */
function rowsOf(
  samples: readonly BrowserSample[],
  figuresOf: (own: BrowserSample[], baseline: boolean, other: BrowserSample[]) => Row['figures'],
): Row[] {
  return (['zkraft', 'snarkjs'] as const).flatMap((prover) => {
    const own = samples.filter((sample) => sample.prover === prover);
    const other = samples.filter((sample) => sample.prover !== prover);
    const baseline = prover === 'snarkjs';
    return own[0] ? [{ name: own[0].name, baseline, figures: figuresOf(own, baseline, other) }] : [];
  });
}

function timeRows(measure: keyof typeof TIMES, samples: readonly BrowserSample[]): Row[] {
  const timeOf = ({ proofs }: BrowserSample): Sample => ({
    wallMs: median((measure === 'later' ? proofs.slice(1) : proofs.slice(0, 1)).map(({ wallMs }) => wallMs)),
  });
  return rowsOf(
    samples.filter(({ kind }) => kind === TIMES[measure].kind),
    (own, baseline, other) => ({
      ...timingOf(own.map(timeOf), baseline && other.length > 0 ? other.map(timeOf) : undefined),
      threads: own[0]?.threads,
      runs: own.length,
    }),
  );
}

function medianOf(values: readonly (number | undefined)[]): number | undefined {
  const known = values.filter((value) => value !== undefined);
  return known.length > 0 ? significant(median(known), 4) : undefined;
}

function costRows(samples: readonly BrowserSample[]): Row[] {
  return rowsOf(samples, (own, baseline, other) => {
    const [ownMb, otherMb] = [own, other].map((some) => medianOf(some.map(({ addedMb }) => addedMb)));
    const timed = own.filter(({ kind }) => kind !== 'memory');
    const counts = timed.flatMap(({ longTasks }) => longTasks ?? []);
    return {
      code_kb: significant(Math.max(...own.map(({ codeBytes }) => codeBytes)) / 1000, 4),
      longest_stall_ms: medianOf(timed.filter(({ kind }) => kind === timed[0]?.kind).map(({ stallMs }) => stallMs)),
      long_tasks: counts.length > 0 ? counts.reduce((sum, count) => sum + count) : undefined,
      added_memory_mb: ownMb,
      memory_ratio: !baseline && ownMb && otherMb ? significant(ownMb / otherMb, 3) : undefined,
    };
  });
}

export function browserFindings(measures: readonly Measure[], runs: readonly BrowserRun[]): Findings {
  const times = measures.filter((measure) => measure !== 'memory');
  const summary: Row[] = [];
  const results = runs.flatMap(({ browser, facts, samples }) => {
    const resultOf = (measure: string, title: string, rows: Row[]): Result => ({
      title: `${title} of ${facts.circuit} in ${browser}`,
      params: { measure, ...facts, browser },
      rows,
    });
    const timed = times.map((measure) => resultOf(measure, TIMES[measure].title, timeRows(measure, samples)));
    if (timed[0]?.rows[0]?.baseline === false) {
      const figures = timed.flatMap(({ params: { measure }, rows: [ours, theirs] }) => [
        [`${measure}_ms`, ours?.figures.wall_ms],
        [`${measure}_speedup`, theirs?.figures.ratio_wall],
      ]);
      summary.push({ name: `${facts.circuit}, ${browser.split(' ')[0]}`, figures: Object.fromEntries(figures) });
    }
    return [...timed, resultOf('costs', 'costs', costRows(samples))];
  });
  const [headline, beside] = results.slice(0, times.length).map(({ title, rows }) => ({
    subject: title,
    figure: comparisonText(rows),
  }));
  const [{ title, rows }] = results as [Result];
  const memory: Headline = {
    subject: title,
    figure: `${Math.round(rows[0]?.figures.added_memory_mb ?? 0)} MiB with ${rows[0]?.name}`,
  };
  return {
    headline: headline ?? memory,
    beside,
    results: summary.length > 0 ? [{ title: 'summary for zkraft', params: {}, rows: summary }, ...results] : results,
    notes: [
      "Each run uses a new browser without isolation headers. Every proof includes its witness, and zkraft's includes its verification.",
      ...measures.map((measure) => NOTES[measure]),
    ],
  };
}
