/** Builds a Merkle tree from a file, for `zkraft prove`, `zkraft submit` and the `zkraft trees` commands. */
import { checkRoot, parseElement, type Shape, ZkraftError, zeroLeafError } from '../../../common/index.ts';
import type { MerkleTree, ProverConfig, SparseMerkleTree } from '../../../prover/internal.ts';
import { parseDepth, parseThreads } from '../../framework/numbers.ts';
import type { CommandContext } from '../../framework/run.ts';
import { entryFileOf, type LeafArgs, leafFileOf, resultingRootOf } from './leaf-files.ts';

export interface LocalTreeArgs extends LeafArgs {
  readonly kind?: Shape['kind'];
  readonly 'zero-value'?: string | undefined;
  readonly depth?: string | undefined;
  readonly threads?: string | number | undefined;
}

/** Returns the shape that `--kind`, `--depth` and `--zero-value` give, without defaults. */
export function shapeOf({ kind, depth, 'zero-value': zeroValue, entries }: LocalTreeArgs): Shape {
  const implied = entries === undefined ? 'fixed' : 'sparse';
  return {
    kind: kind ?? ((depth ?? zeroValue) === undefined ? undefined : implied),
    depth: depth === undefined ? undefined : parseDepth(depth, 'depth', kind ?? implied),
    zeroValue: zeroValue === undefined ? undefined : parseElement(zeroValue, 'zero-value', 'usage'),
  };
}

/**
 * Builds the tree that the flags describe, shows the progress and checks the root. The file supplies
 * the defaults of the shape. Without `--leaves`, the tree is empty.
 */
export async function buildTree(
  argv: LocalTreeArgs,
  { terminal, signal }: CommandContext,
  kernel?: ProverConfig['kernel'],
): Promise<MerkleTree> {
  const shape = shapeOf(argv);
  const threads = parseThreads(argv.threads);
  const resultingRoot = resultingRootOf(argv);
  const { MerkleTree } = await import('../../../prover/internal.ts');
  let fractionRead = 0;
  const onRead = (bytes: number, bytesTotal: number): void => {
    fractionRead = bytes / bytesTotal;
  };
  const file =
    argv.leaves === undefined ? undefined : await leafFileOf(argv, terminal, onRead).open(0, shape.zeroValue);
  const progress = terminal.progress('Tree');
  const tree = await MerkleTree.build({
    leaves: file ? { open: async () => file } : [],
    ...shape,
    threads,
    kernel,
    signal,
    // The number of leaves is not known until the end of the file, so extrapolate from the part that has been read.
    onProgress: ({ leavesRead, leavesHashed }) =>
      progress.count(leavesHashed, Math.round(leavesRead / (fractionRead || 1)), 'leaves'),
  }).finally(progress.stop);
  if (file) checkRoot(file, { ...tree.shape, root: tree.root, size: tree.leafCount }, resultingRoot);
  return tree;
}

/** Builds the tree of `--entries`, shows the progress and checks the root. */
export async function buildSparseTree(
  argv: LocalTreeArgs,
  { terminal, signal }: CommandContext,
  kernel?: ProverConfig['kernel'],
): Promise<SparseMerkleTree> {
  const options = { depth: shapeOf(argv).depth, threads: parseThreads(argv.threads), kernel, signal };
  const resultingRoot = resultingRootOf(argv);
  const { SparseMerkleTree } = await import('../../../prover/internal.ts');
  const progress = terminal.progress('Tree');
  const tree = await SparseMerkleTree.build({
    ...options,
    entries: entryFileOf(argv, terminal),
    onProgress: ({ entriesHashed, entriesTotal }) => progress.count(entriesHashed, entriesTotal, 'entries'),
  }).finally(progress.stop);
  const file = { name: `--entries ${argv.entries}`, exported: {} };
  checkRoot(file, { ...tree.shape, root: tree.root, size: tree.size }, resultingRoot);
  return tree;
}

/** Builds the tree of `--leaves`, and checks that the built-in Merkle circuits can prove its leaves. */
export async function provableTree(...args: Parameters<typeof buildTree>): Promise<MerkleTree> {
  const tree = await buildTree(...args);
  const prover: typeof import('../../../prover/internal.ts') = await import('../../../prover/internal.ts');
  prover.checkProvableShape(tree.shape, 'leaves');
  if (tree.leafCount > 0) return tree;
  const message = `--leaves ${args[0].leaves} must contain at least one leaf`;
  throw new ZkraftError('invalid_leaves', message, { field: 'leaves' });
}

/**
 * Searches `tree` once for all `values`. Returns a function that gives the first index of one of them, or throws
 * `leaf_not_found` for `field`, or `invalid_leaf` for the zero value of a provable tree.
 */
export function leafFinder(tree: MerkleTree, values: readonly bigint[]): (leaf: bigint, field: string) => number {
  // V8 hashes only the low 64 bits of a bigint, which leaves may have in common.
  const wanted = new Set(values.map((leaf) => leaf.toString(16)));
  const found = new Map<string, number>();
  for (let index = 0; index < tree.leafCount && found.size < wanted.size; index++) {
    const leaf = tree.leaf(index).toString(16);
    if (wanted.has(leaf) && !found.has(leaf)) found.set(leaf, index);
  }
  return (leaf, field) => {
    if (leaf === 0n) throw zeroLeafError(field, 'invalid_leaf');
    const index = found.get(leaf.toString(16));
    if (index !== undefined) return index;
    const remedy = 'check the value; with --hash-columns, a leaf is the hash of its row, so give the row with --row';
    throw new ZkraftError('leaf_not_found', `${field} is not in --leaves`, { field, remedy });
  };
}
