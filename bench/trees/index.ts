/** `zkraft bench trees`: takes the selected measures of hashing and of stored trees. docs/performance.md describes the method. */
import { SPARSE_DEPTH_DEFAULT, SPARSE_ENTRIES_MAX } from '../../src/common/index.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import { count, usage } from '../harness/flags.ts';
import type { Findings } from '../harness/report.ts';
import type { Options } from '../options.ts';
import { measureBlocks } from './blocks.ts';
import { measureFollowing } from './follow.ts';
import { measureHashing } from './hash.ts';
import { progressOf, type TreesOptions } from './plan.ts';
import { measureStored } from './stored.ts';

const DEPTH = 20;
/** The measures that do not apply to each kind of tree. */
const LACKS = { fixed: ['library'], sparse: ['follow', 'blocks'] };

export async function trees(flags: Options<'trees'>, context: BenchContext): Promise<Findings> {
  const options = resolved(flags);
  const { measures } = options;
  if (measures.includes('blocks')) return await measureBlocks(options, context);
  const contextOf = progressOf(options, context);
  const stored = await measureStored(options, contextOf);
  const parts = stored ? [stored] : [];
  if (measures.includes('follow')) parts.push(await measureFollowing(options, contextOf('follow')));
  if (measures.includes('hash')) parts.push(await measureHashing(options, contextOf('hash')));
  return {
    simulated: parts.find(({ simulated }) => simulated)?.simulated,
    answers: parts.flatMap(({ answers }) => answers),
    results: parts.flatMap(({ results }) => results),
    notes: parts.flatMap(({ notes }) => notes),
  };
}

/** Chooses the depth, and throws `usage` or `invalid_depth` if the flags do not fit together. */
function resolved(flags: Options<'trees'>): TreesOptions {
  const { kind, measures } = flags;
  const unfit = measures.find((measure) => LACKS[kind].includes(measure));
  if (unfit) throw usage('measures', `cannot include ${unfit} with --kind ${kind}`);
  if (measures.includes('blocks') && (measures.length > 1 || flags.depth !== undefined))
    throw usage('measures', 'blocks uses a lean tree', 'omit the other measures and --depth');
  const isSparse = kind === 'sparse';
  const largest = Math.max(...flags.sizes);
  if (isSparse) count(Math.log2(SPARSE_ENTRIES_MAX))(String(largest), 'sizes');
  // At the least depth of a sparse tree, the probability that two random keys collide is 2^-20.
  const depthMin = isSparse ? 2 * largest + 20 : largest;
  const { depth = isSparse ? SPARSE_DEPTH_DEFAULT : Math.max(DEPTH, depthMin) } = flags;
  if (depth < depthMin) throw usage('depth', `must be at least ${depthMin} for these --sizes; received ${depth}`);
  if (!isSparse) count(32, 'invalid_depth')(String(depth), 'depth');
  return { ...flags, depth, sizes: flags.sizes.map((log) => 2 ** log), events: Math.min(flags.events, 2 ** depth) };
}
