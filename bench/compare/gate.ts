/**
 * The answers of a comparison of two versions, and the gate of `--fail-if-slower`.
 *
 * A gate that looks at its interval repeatedly, and stops when it can decide, would be wrong more often than the interval
 * says. A gate with a baseline therefore looks only after a few planned rounds, and divides its 5% chance of error among
 * those looks and the measures (Bonferroni). Saved reports are compared once, with an interval of 95% for each measure.
 */
import { formatBytes } from '../../src/common/index.ts';
import {
  type Answer,
  type CircuitIdentity,
  type Estimate,
  figuresOf,
  formatEstimate,
  formatNumber,
  type Gate,
  type Params,
  type Result,
} from '../harness/report.ts';
import { ALPHA, inverseOf } from '../harness/statistics.ts';

export type Clock = Gate['by'];

/** The new time of one measure, divided by the old one. */
export interface Slowdown {
  readonly subject: string;
  readonly by: Clock;
  readonly ratio: Estimate;
}

/** The rounds after which a gate looks. It looks once more at its time limit. */
export const LOOKS: readonly number[] = [4, 6, 9, 14, 21, 32, 48];

/** Returns the chance of error that each interval of a gate may have. */
export const gateAlpha = (measures: number, isRepeated: boolean): number =>
  ALPHA / measures / (isRepeated ? LOOKS.length + 1 : 1);

const CLOCK_NAMES: Readonly<Record<Clock, string>> = { cpu: 'CPU time', wall: 'elapsed time' };

/** Passes only if nothing is missing, and every measure has an interval of the time `by` wholly below the threshold. */
export function gateOf(slowdowns: readonly Slowdown[], thresholdPercent: number, by: Clock, isComplete = true): Gate {
  const limit = 1 + thresholdPercent / 100;
  const intervals = slowdowns.map((slowdown): Partial<Estimate> => (slowdown.by === by ? slowdown.ratio : {}));
  let verdict: Gate['verdict'] = 'undecided';
  if (intervals.some(({ low = 0 }) => low > limit)) verdict = 'failed';
  else if (isComplete && intervals.every(({ high = limit }) => high < limit)) verdict = 'passed';
  return { threshold_percent: thresholdPercent, by, verdict };
}

function slowdownText(ratio: Estimate): string {
  const { value, low = 0, high = Number.POSITIVE_INFINITY } = ratio;
  const isFaster = (ratio.high ?? value) < 1;
  const times = formatEstimate('time_ratio', isFaster ? inverseOf(ratio) : ratio);
  return `${times} times as ${isFaster ? 'fast' : 'slow'}${low > 1 || high < 1 ? '' : ' (inconclusive)'}`;
}

/** Returns the gate's answer, if there is a gate, and a line for each measure. `remedy` says how to get a decision. */
export function slowdownAnswers(slowdowns: readonly Slowdown[], gate: Gate | undefined, remedy: string): Answer[] {
  const lines = slowdowns.map(({ subject, by, ratio }) => ({
    subject,
    figure: `${slowdownText(ratio)}, in ${CLOCK_NAMES[by]}`,
  }));
  if (gate === undefined) return lines;
  const lacksClock = slowdowns.some(({ by }) => by !== gate.by);
  const figure = {
    passed: `passed; nothing is ${gate.threshold_percent}% slower`,
    failed: `failed; the slowdown is above ${gate.threshold_percent}%`,
    undecided: `undecided at ${gate.threshold_percent}%; ${lacksClock ? 'a measure has no interval of CPU time, so add --by wall' : remedy}`,
  }[gate.verdict];
  return [{ subject: 'gate', figure }, ...lines];
}

export const slowdownTable = (slowdowns: readonly Slowdown[], params: Params = {}): Result => ({
  title: 'new time over old',
  params,
  rows: slowdowns.map(({ subject, ratio }) => ({ name: subject, figures: figuresOf('time_ratio', ratio) })),
});

/** What a report says about a circuit. Those of 1.0.0-rc.4 have no digests. */
export type KnownCircuit = Partial<CircuitIdentity> & {
  readonly name: string;
  readonly peakRssMb?: number | undefined;
};

const FILES = { zkey_sha256: 'key', wasm_sha256: 'calculator', input_sha256: 'input' } as const;

/** Describes how the files, the size and the memory of a circuit have changed. `suffix` ends each subject. */
export function circuitChanges(before: KnownCircuit, after: KnownCircuit, suffix = ''): Answer[] {
  const change = (subject: string, key: 'constraints' | 'zkey_bytes' | 'peakRssMb', format: (n: number) => string) => {
    const [from, to] = [before[key], after[key]];
    if (!from || !to) return [];
    const percent = (100 * (to / from - 1)).toLocaleString('en', { maximumFractionDigits: 1, signDisplay: 'always' });
    const figure = from === to ? `${format(to)}, as before` : `${format(from)} to ${format(to)} (${percent}%)`;
    return [{ subject: subject + suffix, figure }];
  };
  return [
    ...change('constraints', 'constraints', (count) => count.toLocaleString('en')),
    ...change('key size', 'zkey_bytes', formatBytes),
    ...change('peak memory', 'peakRssMb', (mb) => `${formatNumber(mb)} MiB`),
    { subject: `changed files${suffix}`, figure: changedFiles(before, after) },
  ];
}

function changedFiles(before: KnownCircuit, after: KnownCircuit): string {
  if (!before.zkey_sha256 || !after.zkey_sha256) return 'unknown, because a report has no digests';
  const changed = Object.entries(FILES).filter(([key]) => Reflect.get(before, key) !== Reflect.get(after, key));
  return changed.map(([, name]) => name).join(', ') || 'none';
}
