/** Compares single operations of zkraft with a baseline in warm processes. `contender-process.ts` lists the contenders. */
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { answersOf } from '../harness/comparison.ts';
import type { Findings, Params, Result } from '../harness/report.ts';
import { compare, rowsOf, startContender } from '../prover/compare.ts';
import type { ContenderName } from './contender-process.ts';
import type { InternalOptions } from './options.ts';

export interface Case {
  /** The operation whose time is reported. */
  readonly title: string;
  readonly params: Params;
  readonly sides: readonly [ours: ContenderName, baseline: ContenderName];
  /** Minimum number of untimed operations, which give V8 time to optimize the hot code in the background. */
  readonly warmUp: number;
}

const SCRIPT = new URL('./contender-process.js', import.meta.url);

/** Measures every case. `circuitDir` has the files of the circuit that the contenders read. */
export async function measure(
  cases: readonly Case[],
  {
    runs,
    launches,
    threads,
    node = process.execPath,
  }: Pick<InternalOptions<'verify'>, 'runs' | 'launches' | 'threads' | 'node'>,
  context: BenchContext,
  circuitDir: string,
): Promise<Findings> {
  const results: Result[] = [];
  let version: string | undefined;
  for (const { title, params, sides, warmUp } of cases) {
    const { onProgress, signal } = partOf(context, results.length, cases.length);
    const onRound = (fraction: number): void => onProgress(fraction, `timing ${title}`);
    onRound(0);
    const request = { params, threads, kernel: 'auto', circuitDir, warmUp } as const;
    const starts = sides.map((contender) => () => startContender({ ...request, contender }, node, signal, SCRIPT));
    const measured = await compare(starts, { launches, runs, onRound });
    version = measured[0]?.ready.node;
    results.push({ title, params: { ...params, launches, runs }, rows: rowsOf(measured) });
  }
  return { ...(version && { node: version }), answers: results.flatMap(answersOf), results, notes: [] };
}
