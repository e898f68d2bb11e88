/** Builds a Merkle tree from a file, for `zkraft prove` and the `zkraft trees` commands that need no network. */
import { resolve } from 'node:path';
import type { Argv } from 'yargs';
import {
  checkExportedShape,
  checkRoot,
  hasFields,
  hasJson,
  parseElement,
  type Shape,
  writeOutputs,
  ZkraftError,
} from '../../../common/index.ts';
import type { MerkleTree, ProverConfig, SparseMerkleTree } from '../../../prover/internal.ts';
import { jsonText, parseDepth, parseIndex, parseThreads, readKey } from '../../framework/inputs.ts';
import { keyOption, stringOption, usageError } from '../../framework/options.ts';
import type { CommandContext } from '../../framework/run.ts';
import {
  ENTRY_FLAGS,
  entryFileOf,
  entryFlags,
  LEAF_FLAGS,
  type LeafArgs,
  leafFileOf,
  leafFlags,
  resultingRootOf,
} from './leaf-files.ts';

export interface LocalTreeArgs extends LeafArgs {
  readonly kind?: Shape['kind'];
  readonly 'zero-value'?: string | undefined;
  readonly depth?: string | undefined;
  readonly threads?: string | number | undefined;
}

interface OutputArgs extends LocalTreeArgs {
  readonly out?: string | undefined;
}

/** The file of `trees root`, for a local tree (with `seconds`) or a stored one. */
export const ROOT_OUTPUT = {
  isEarlier: hasJson((saved) =>
    [
      ['root', 'kind', 'depth', 'seconds'],
      ['root', 'size', 'version', 'created_at'],
    ].some((names) => names.every((name) => name in saved)),
  ),
};

/** The file of `trees path` and `trees lookup`. */
export const PATH_OUTPUT = { isEarlier: hasFields('success', 'root', 'siblings'), isPrivate: true };

export const POSITION_OPTIONS = {
  index: { ...stringOption('Zero-based index of the leaf'), conflicts: 'entries' },
  key: keyOption('Key in a sparse tree, present or absent', 'index', 'leaves'),
};
type PositionArgs = Record<keyof typeof POSITION_OPTIONS, string | undefined>;

/** Returns the index of a leaf as a number, or a key as a bigint. */
export async function positionOf({ index, key }: PositionArgs, context: CommandContext): Promise<number | bigint> {
  if (key !== undefined) return await readKey(key, context);
  if (index !== undefined) return parseIndex(index, 'index');
  throw usageError('specify --index or, for a sparse tree, --key', 'index');
}

/** The flags that `localTreeFlags` adds. */
export const LOCAL_TREE_FLAGS = [...LEAF_FLAGS, ...ENTRY_FLAGS, 'depth', 'zero-value', 'threads'];

export const localTreeFlags = <T>(yargs: Argv<T>) =>
  entryFlags(leafFlags(yargs), 'Fixed depth (default), LeanIMT as in Semaphore v4, or sparse (default with --entries)')
    .option('depth', stringOption('Depth [default: the smallest of 8, 16, 20, 32 that fits; sparse: 64]'))
    .option('zero-value', stringOption('Value of the unused positions of a fixed tree [default: 0]'))
    .option('threads', stringOption('Hashing threads; 0 uses the main thread [default: all cores]'));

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
 * Builds the tree that the flags describe, shows the progress and checks the root. The export of a tree library supplies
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
  const file = argv.leaves === undefined ? undefined : await leafFileOf(argv, terminal, onRead).open();
  if (file) checkExportedShape(file, shape);
  const exported = file?.exported ?? {};
  const progress = terminal.progress('Tree');
  const tree = await MerkleTree.build({
    leaves: file ? { open: async () => file } : [],
    // An export that shows no kind is a full tree, which has the same root as a lean tree.
    kind: shape.kind ?? exported.kind ?? (exported.root === undefined ? 'fixed' : 'lean'),
    depth: shape.depth ?? exported.depth,
    zeroValue: shape.zeroValue ?? exported.zeroValue,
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
  if ((resultingRoot ?? tree.root) === tree.root) return tree;
  const message = `the ${tree.size} entries of --entries ${argv.entries} have the root ${tree.root}, which differs from --resulting-root. Check the columns, and that no row is missing`;
  throw new ZkraftError('tree_root_mismatch', message, { field: 'resulting_root' });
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
 * `leaf_not_found` for `field`.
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
    const index = found.get(leaf.toString(16));
    if (index !== undefined) return index;
    const remedy = 'check the value; with --hash-columns, a leaf is the hash of its row, so give the row with --row';
    throw new ZkraftError('leaf_not_found', `${field} is not in --leaves`, { field, remedy });
  };
}

/** Implements `zkraft trees root` for a file. Only the root goes to standard output, so that a script can capture it. */
export async function printLocalRoot(argv: OutputArgs, context: CommandContext): Promise<undefined> {
  const startedMs = performance.now();
  const tree = await (argv.entries === undefined ? buildTree : buildSparseTree)(argv, context);
  const seconds = Number(((performance.now() - startedMs) / 1000).toFixed(3));
  await printRoot({ success: true, ...summaryOf(tree), seconds }, argv.out, context);
}

/** Implements `zkraft trees path` for a file. */
export async function printLocalPath(argv: OutputArgs & PositionArgs, context: CommandContext): Promise<undefined> {
  const at = await positionOf(argv, context);
  const { pathToJson, sparsePathToJson } = await import('../../../prover/internal.ts');
  const found =
    typeof at === 'number'
      ? await buildTree(argv, context).then((tree) => ({ ...summaryOf(tree), ...pathToJson(tree.path(at)) }))
      : await buildSparseTree(argv, context).then(async (tree) => ({
          ...summaryOf(tree),
          ...sparsePathToJson(await tree.lookup(at)),
        }));
  await printPath({ success: true, ...found }, argv.out, context);
}

/** Prints the root of a local or stored tree, and writes the whole `result` to the file `out`. */
export async function printRoot<Result extends { readonly root: string | null }>(
  result: Result,
  out: string | undefined,
  { terminal }: CommandContext,
): Promise<void> {
  if (result.root === null) throw new ZkraftError('forbidden', 'the root of this tree requires the leaves scope');
  if (out !== undefined) await writeOutputs({ path: out, ...ROOT_OUTPUT, content: jsonText(result, 2) });
  terminal.result(result, [result.root]);
}

/** Prints the JSON of a Merkle path, or writes it to the file `out` instead, because it contains a private leaf. */
export async function printPath(path: object, out: string | undefined, { terminal }: CommandContext): Promise<void> {
  const json = JSON.stringify(path, null, 2);
  if (out === undefined) return terminal.result(path, [json]);
  await writeOutputs({ path: out, ...PATH_OUTPUT, content: `${json}\n` });
  const file = resolve(out);
  const version = 'version' in path ? path.version : undefined;
  terminal.result({ success: true, version, out: file }, [
    `Wrote the path${version === undefined ? '' : ` at version ${version}`} to ${file}.`,
  ]);
}

function summaryOf(tree: MerkleTree | SparseMerkleTree) {
  const { shape, depth, root } = tree;
  return {
    kind: shape.kind,
    depth,
    ...(shape.kind === 'fixed' && shape.zeroValue !== 0n ? { zero_value: shape.zeroValue.toString() } : {}),
    ...('size' in tree ? { size: tree.size } : { leaf_count: tree.leafCount }),
    root: root.toString(),
  };
}
