/** The `hash` measure of `bench trees`: Poseidon of two elements on one thread, beside circomlibjs if it is installed. */
import type { BenchContext } from '../harness/benchmark.ts';
import { estimateIn, type Findings } from '../harness/report.ts';
import { speedupText } from '../harness/statistics.ts';
import { compare, rowsOf, startContender } from '../prover/compare.ts';
import { PAIRS } from '../prover/hash/instance.ts';
import { installedName, timeText } from './report.ts';

/** With fewer launches, the interval is too wide to be of use. */
const LAUNCHES_MIN = 3;
const TURNS_PER_LAUNCH = 10;

export async function measureHashing(
  { runs }: { readonly runs: number },
  { signal, onProgress }: BenchContext,
): Promise<Findings> {
  const launches = Math.max(LAUNCHES_MIN, runs);
  const request = { params: {}, threads: 1, kernel: 'auto', circuitDir: '', warmUp: 8 * PAIRS } as const;
  const contenders = installedName('circomlibjs') ? ['hash', 'circomlibjs hash'] : ['hash'];
  const starts = contenders.map(
    (contender) => () => startContender({ ...request, contender }, process.execPath, signal),
  );
  // Most of a launch's time passes before its first turn, so only whole launches count as progress.
  const onRound = (fraction: number): void =>
    onProgress(Math.floor(fraction * launches) / launches, 'timing Poseidon hashes');
  onRound(0);
  const sides = await compare(starts, { launches, runs: TURNS_PER_LAUNCH, onRound });
  const rows = rowsOf(sides);
  const [own, baseline] = rows;
  const speedup = baseline && estimateIn(baseline.figures, 'ratio_wall');
  const comparison = speedup
    ? `, ${speedupText(speedup, baseline.name)}`
    : '. To compare, run "npm install circomlibjs@0.1.7" beside zkraft';
  const title = 'one Poseidon hash';
  return {
    answers: [{ subject: title, figure: timeText(own) + comparison }],
    results: [{ title, params: { threads: 1, launches }, rows }],
    notes: ['A hash has two inputs. zkraft hashes many pairs per call, as it does for a tree.'],
  };
}
