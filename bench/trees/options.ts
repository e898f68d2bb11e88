/** Validates the flags of `zkraft bench trees`. */
import { parseAscending } from '../cluster/options.ts';
import { type BenchFlags, DEPTH_MAX, parseCount, parseNames, parseRuns, parseThreads, usage } from '../options.ts';

const MEASURES = ['local', 'path', 'update', 'task', 'queue'] as const;

export interface TreesOptions {
  /** Leaf counts in ascending order. */
  readonly sizes: readonly number[];
  readonly depth: number;
  /** The measurements to take in addition to the import. */
  readonly measures: readonly (typeof MEASURES)[number][];
  readonly runs: number;
  /** Number of items in the `queue` measure. */
  readonly batch: number;
  /** Number of prover threads in the worker. */
  readonly threads: number;
}

const DEFAULTS = { sizes: '10,15,20', depth: 20, runs: 3, batch: 200 } as const;
const LOG_SIZE_MAX = 24;
const BATCH_MAX = 1_000;

/** Applies defaults to the flags. Throws `invalid_depth` for a depth outside 1 to 32, and `usage` for other errors. */
export function parseTreesOptions(flags: BenchFlags & Partial<Record<'sizes' | 'measures', string>>): TreesOptions {
  for (const flag of ['trees', 'kernel', 'launches', 'node'] as const) {
    if (flags[flag] !== undefined) throw usage(flag, 'does not apply to bench trees; remove the flag');
  }
  const logSizes = parseAscending('sizes', flags.sizes ?? DEFAULTS.sizes, LOG_SIZE_MAX);
  const depthMin = Math.max(...logSizes);
  const depth = parseCount('depth', flags.depth, DEPTH_MAX, 'invalid_depth') ?? Math.max(DEFAULTS.depth, depthMin);
  if (depth < depthMin) throw usage('depth', `must be at least ${depthMin}, the largest of --sizes; received ${depth}`);
  return {
    sizes: logSizes.map((log) => 2 ** log),
    depth,
    measures: parseNames('measures', flags.measures, MEASURES),
    runs: parseRuns(flags.runs) ?? DEFAULTS.runs,
    batch: parseCount('batch', flags.batch, BATCH_MAX) ?? DEFAULTS.batch,
    threads: parseThreads(flags.threads),
  };
}
