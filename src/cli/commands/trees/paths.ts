/** `zkraft trees root`, `path` and `lookup`: print a root or a Merkle path, of a stored tree or of a file. */
import { resolve } from 'node:path';
import type { Argv } from 'yargs';
import { checkSynced, hasFields, hasJson, writeOutputs, ZkraftError } from '../../../common/index.ts';
import type { MerkleTree, SparseMerkleTree } from '../../../prover/internal.ts';
import { defineCommand } from '../../framework/command.ts';
import { parseIndex } from '../../framework/numbers.ts';
import { keyOption, rowOption, stringOption, usageError } from '../../framework/options.ts';
import { checkOut, jsonText } from '../../framework/outputs.ts';
import type { CommandContext } from '../../framework/run.ts';
import { connect, gatewayCommand, integerFlag } from '../../shared/network/gateway-calls.ts';
import { ENTRY_FLAGS, entryFlags, LEAF_FLAGS, leafFlags } from '../../shared/trees/leaf-files.ts';
import { buildSparseTree, buildTree, type LocalTreeArgs } from '../../shared/trees/local-trees.ts';
import { readKey } from '../../shared/trees/member-flags.ts';
import { withMember } from '../../shared/trees/members.ts';
import { LEAF_OPTION, optionalTreeArgument, ROOT_OPTION, tagOption, treeArgument, VERSION_OPTION } from './flags.ts';

const PATH_OUT_OPTION = stringOption('Write the path to this file, for zkraft prove --path or zkraft submit --path');

interface OutputArgs extends LocalTreeArgs {
  readonly out?: string | undefined;
}

/** The file of `trees root`, for a local tree (with `seconds`) or a stored one. */
const ROOT_OUTPUT = {
  isEarlier: hasJson((saved) =>
    [
      ['root', 'kind', 'depth', 'seconds'],
      ['root', 'size', 'version', 'created_at'],
    ].some((names) => names.every((name) => name in saved)),
  ),
};

/** The file of `trees path` and `trees lookup`. */
const PATH_OUTPUT = { isEarlier: hasFields('success', 'root', 'siblings'), isPrivate: true };

const POSITION_OPTIONS = {
  index: { ...stringOption('Zero-based index of the leaf'), conflicts: 'entries' },
  key: keyOption('Key in a sparse tree, present or absent', 'index', 'leaves'),
};
type PositionArgs = Record<keyof typeof POSITION_OPTIONS, string | undefined>;

/** Returns the index of a leaf as a number, or a key as a bigint. */
async function positionOf({ index, key }: PositionArgs, context: CommandContext): Promise<number | bigint> {
  if (key !== undefined) return await readKey(key, context);
  if (index !== undefined) return parseIndex(index, 'index');
  throw usageError('specify --index or, for a sparse tree, --key', 'index');
}

/** The flags that `localTreeFlags` adds. */
const LOCAL_TREE_FLAGS = [...LEAF_FLAGS, ...ENTRY_FLAGS, 'depth', 'zero-value', 'threads'];

const localTreeFlags = <T>(yargs: Argv<T>) =>
  entryFlags(leafFlags(yargs), 'Fixed depth (default), LeanIMT as in Semaphore v4, or sparse (default with --entries)')
    .option('depth', stringOption('Depth [default: the smallest of 8, 16, 20, 32 that fits; sparse: 64]'))
    .option('zero-value', stringOption('Value of the unused positions of a fixed tree [default: 0]'))
    .option('threads', stringOption('Hashing threads; 0 uses the main thread [default: all cores]'));

/** Adds the flags of `root` and `path`, which take either a tree name or a file. */
const storedOrLocalTree = (yargs: Argv<object>, ...stored: string[]) =>
  optionalTreeArgument(localTreeFlags(yargs), ['tree-version', 'tag', ...stored], LOCAL_TREE_FLAGS)
    .option('tree-version', VERSION_OPTION)
    .option('tag', tagOption('tree-version', ...stored))
    .showHidden('help-all', 'Show help including advanced options')
    .hide('threads')
    .hide('value-column')
    .check(({ tree, leaves, entries }) => {
      if ((tree ?? leaves ?? entries) !== undefined) return true;
      throw usageError('specify the name of a stored tree, or a file with --leaves or --entries', 'leaves');
    });

export const root = defineCommand(
  'root [tree]',
  'Print the root of a stored tree or of a file',
  (yargs) =>
    storedOrLocalTree(yargs)
      .option('out', stringOption('Also write the JSON result to this file'))
      .example('$0 trees root members', 'Print the current root of a stored tree')
      .example(
        '$0 trees root --leaves examples/leaves.json --depth 20 --json',
        'Add the leaf count and the build time',
      ),
  async (argv, context) => {
    const { tree } = argv;
    await checkOut({ path: argv.out, ...ROOT_OUTPUT }, context.terminal);
    if (tree === undefined) return await printLocalRoot(argv, context);
    const client = await connect(argv, context.signal);
    const version = integerFlag(argv, 'tree-version');
    const found =
      version === undefined ? await client.getTree(tree, { tag: argv.tag }) : await client.treeVersion(tree, version);
    checkSynced({ tree_id: tree, name: null, ...found });
    await printRoot(found, argv.out, context);
  },
);

export const path = defineCommand(
  'path [tree]',
  'Print the Merkle path of a leaf or a key as JSON',
  (yargs) =>
    storedOrLocalTree(yargs, 'root')
      .option('root', ROOT_OPTION)
      .options(POSITION_OPTIONS)
      .option('out', PATH_OUT_OPTION)
      .example('$0 trees path members --index 3 --out path.json', 'Save the path of leaf 3 of a stored tree')
      .example('$0 trees path --leaves examples/leaves.json --index 3', 'Compute a path locally'),
  async (argv, context) => {
    const { tree } = argv;
    await checkOut({ path: argv.out, ...PATH_OUTPUT }, context.terminal);
    if (tree === undefined) return await printLocalPath(argv, context);
    const at = await positionOf(argv, context);
    const client = await connect(argv, context.signal);
    const options = {
      version: integerFlag(argv, 'tree-version'),
      root: argv.root,
      tag: argv.tag,
    };
    const found = await (typeof at === 'number'
      ? client.treePath(tree, at, options)
      : client.lookupKey(tree, at, options));
    await printPath(found, argv.out, context);
  },
);

export const lookup = gatewayCommand(
  'lookup <tree>',
  'Print the path of a leaf by its value, or of a key, as JSON',
  (yargs) =>
    treeArgument(yargs)
      .option('leaf', LEAF_OPTION)
      .option('row', rowOption('key'))
      .option('key', keyOption('Key in a sparse tree, present or absent', 'leaf'))
      .option('tree-version', VERSION_OPTION)
      .option('tag', tagOption('tree-version', 'root'))
      .option('root', ROOT_OPTION)
      .option('out', PATH_OUT_OPTION)
      .example('$0 trees lookup members < leaf.txt', 'Find the first leaf with this value')
      .example('$0 trees lookup denied --key - < key.txt', 'Show whether a sparse tree has a key'),
  async (argv, context) => {
    const { client } = context;
    await checkOut({ path: argv.out, ...PATH_OUTPUT }, context.terminal);
    const options = { version: integerFlag(argv, 'tree-version'), root: argv.root, tag: argv.tag };
    const found =
      argv.key === undefined
        ? await withMember(argv, context, (leaf) => client.lookupLeaf(argv.tree, leaf, options))
        : await client.lookupKey(argv.tree, await readKey(argv.key, context), options);
    await printPath(found, argv.out, context);
  },
);

/** Implements `zkraft trees root` for a file. Only the root goes to standard output, so that a script can capture it. */
async function printLocalRoot(argv: OutputArgs, context: CommandContext): Promise<undefined> {
  const startedMs = performance.now();
  const tree = await (argv.entries === undefined ? buildTree : buildSparseTree)(argv, context);
  const seconds = Number(((performance.now() - startedMs) / 1000).toFixed(3));
  await printRoot({ success: true, ...summaryOf(tree), seconds }, argv.out, context);
}

/** Implements `zkraft trees path` for a file. */
async function printLocalPath(argv: OutputArgs & PositionArgs, context: CommandContext): Promise<undefined> {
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
async function printRoot<Result extends { readonly root: string | null }>(
  result: Result,
  out: string | undefined,
  { terminal }: CommandContext,
): Promise<void> {
  if (result.root === null) throw new ZkraftError('forbidden', 'the root of this tree requires the leaves scope');
  if (out !== undefined) await writeOutputs({ path: out, ...ROOT_OUTPUT, content: jsonText(result, 2) });
  terminal.result(result, [result.root]);
}

/** Prints the JSON of a Merkle path, or writes it to the file `out` instead, because it contains a private leaf. */
async function printPath(path: object, out: string | undefined, { terminal }: CommandContext): Promise<void> {
  const json = JSON.stringify(path, null, 2);
  if (out === undefined) return terminal.document(path, json);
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
