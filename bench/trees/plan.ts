/** The steps of `bench trees`, and each step's share of the progress. */
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { sum } from '../harness/statistics.ts';
import type { Options } from '../options.ts';

/** The flags with their defaults, and with `sizes` as numbers of leaves or entries. */
export type TreesOptions = Options<'trees'> & { readonly depth: number };
export type Step = 'cluster' | Exclude<TreesOptions['measures'][number], 'local' | 'library' | 'blocks'>;

/** Whether a measure needs imported trees. */
export const needsTrees = ({ measures }: TreesOptions): boolean =>
  measures.some((measure) => measure !== 'hash' && measure !== 'follow');

/** Roughly the seconds that one import takes on two cores. */
export const importSeconds = (size: number, { kind }: TreesOptions): number =>
  0.8 + size / (kind === 'sparse' ? 18_000 : 45_000);

/** Returns a function that gives the context of a step. */
export function progressOf(options: TreesOptions, context: BenchContext): (step: Step) => BenchContext {
  const { kind, sizes, measures, runs, events } = options;
  const builders = 1 + measures.filter((measure) => measure === 'local' || measure === 'library').length;
  // Rough times on two cores, in the order of a run.
  const seconds: Record<Step, number> = {
    cluster: 8,
    import: runs * builders * sum(sizes.map((size) => importSeconds(size, options))),
    path: runs * sizes.length * (kind === 'sparse' ? 2 : 1),
    update: (runs + 4) * sizes.length,
    follow: 8 + 2 * runs * (1 + events / 20_000),
    hash: 4 * runs,
  };
  const steps = Object.keys(seconds) as Step[];
  const isTaken = (step: Step) =>
    step === 'cluster' || step === 'import' ? needsTrees(options) : measures.includes(step);
  const weights = steps.map((step) => (isTaken(step) ? seconds[step] : 0));
  return (step) => partOf(context, steps.indexOf(step), weights);
}
