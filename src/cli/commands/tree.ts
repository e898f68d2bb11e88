/** `zkraft tree`: builds a Merkle tree locally from a file of leaves and prints the root or a Merkle path. */
import { writeFile } from 'node:fs/promises';
import type { Argv, CommandModule } from 'yargs';
import { parseElement, ZkraftError } from '../../common/index.ts';
import type { MerkleTree } from '../../prover/index.ts';
import { parseIndex, writeOut } from '../inputs.ts';
import { type LeafArgs, leafFileOf, leafFlags } from '../leaf-flags.ts';
import { JSON_OPTION, stringOption } from '../options.ts';
import { type CommandContext, run } from '../run.ts';

interface Args extends LeafArgs {
  readonly leaves: string;
  readonly kind?: 'fixed' | 'lean';
  readonly 'zero-value'?: string;
  readonly depth?: string;
  readonly threads?: string;
  readonly out?: string;
  readonly json: boolean;
}

interface PathArgs extends Args {
  readonly index: string;
}

const common = <T>(yargs: Argv<T>) =>
  leafFlags(yargs)
    .demandOption('leaves')
    .option('kind', {
      ...stringOption('Tree kind: fixed depth with padding, or LeanIMT as in Semaphore v4 [default: fixed]'),
      choices: ['fixed', 'lean'] as const,
    })
    .option(
      'depth',
      stringOption('Depth of a fixed tree [default: the smallest of 8, 16, 20, 32 that holds all leaves]'),
    )
    .option('zero-value', stringOption('Value of the unused positions of a fixed tree [default: 0]'))
    .option('threads', stringOption('Number of hashing threads, 0 to 64; 0 uses the main thread [default: all cores]'))
    .option('out', stringOption('Write the JSON result to this file'))
    .option('json', JSON_OPTION);

const build: CommandModule<object, Args> = {
  command: 'build',
  describe: 'Build a tree and print its leaf count, depth, root and build time',
  builder: (yargs) =>
    common(yargs).example('$0 tree build --leaves examples/leaves.json --depth 20', 'Build a tree of depth 20'),
  handler: (argv) =>
    run(argv.json, async (context) => {
      const startedMs = performance.now();
      const tree = await buildTree(argv, context);
      const seconds = (performance.now() - startedMs) / 1000;
      const value = { success: true, ...summaryOf(tree), seconds: Number(seconds.toFixed(3)) };
      await printResult(argv, context, value, [
        `${tree.leafCount} leaves, depth ${tree.depth}, in ${seconds.toFixed(2)} s`,
        `Root: ${tree.root}`,
      ]);
      return 0;
    }),
};

const root: CommandModule<object, Args> = {
  command: 'root',
  describe: 'Print the root of a tree',
  builder: (yargs) =>
    common(yargs).example('$0 tree root --leaves examples/leaves.json --depth 20', 'Print only the root, in decimal'),
  handler: (argv) =>
    run(argv.json, async (context) => {
      const tree = await buildTree(argv, context);
      await printResult(argv, context, { success: true, ...summaryOf(tree) }, [tree.root.toString()]);
      return 0;
    }),
};

const path: CommandModule<object, PathArgs> = {
  command: 'path',
  describe: 'Print the Merkle path of a leaf as JSON',
  builder: (yargs) =>
    common(yargs)
      .option('index', { ...stringOption('Zero-based index of the leaf'), demandOption: true })
      .example(
        '$0 tree path --leaves examples/leaves.json --index 3 --out path.json',
        'Save a path for prove --path or submit --path',
      ),
  handler: (argv) =>
    run(argv.json, async (context) => {
      const index = parseIndex(argv.index, 'index');
      const tree = await buildTree(argv, context);
      const { pathToJson } = await import('../../prover/index.ts');
      const value = { success: true, ...summaryOf(tree), ...pathToJson(tree.path(index)) };
      await printResult(argv, context, value, JSON.stringify(value, null, 2).split('\n'));
      return 0;
    }),
};

export const tree: CommandModule = {
  command: 'tree',
  describe: 'Compute roots and paths of Merkle trees with up to 2^24 leaves',
  builder: (yargs) =>
    yargs
      .command(build)
      .command(root)
      .command(path)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example('$0 tree root --leaves examples/leaves.json', 'Print the root of the example tree'),
  handler: () => {},
};

const summaryOf = ({ shape, depth, leafCount, root }: MerkleTree) => ({
  kind: shape.kind,
  depth,
  ...(shape.kind === 'fixed' && shape.zeroValue !== 0n ? { zero_value: shape.zeroValue.toString() } : {}),
  leaf_count: leafCount,
  root: root.toString(),
});

async function buildTree(argv: Args, { terminal, signal }: CommandContext): Promise<MerkleTree> {
  const depth = parseInteger(argv.depth, 'depth', 'invalid_depth', 'from 1 to 32');
  const threads = parseInteger(argv.threads, 'threads', 'usage', 'from 0 to 64');
  const zeroValue = parseElement(argv['zero-value'] ?? '0', 'zero-value', 'usage');
  const { MerkleTree } = await import('../../prover/index.ts');
  let fraction = 0;
  const leaves = await leafFileOf(argv, (bytes, bytesTotal) => {
    fraction = bytes / bytesTotal;
  });
  const progress = terminal.progress('Tree');
  try {
    return await MerkleTree.build({
      leaves,
      kind: argv.kind,
      depth,
      zeroValue,
      threads,
      signal,
      // The total number of leaves is not known yet. Estimate progress as the fraction of the file that has been read,
      // times the ratio of leaves hashed to leaves read.
      onProgress: ({ leavesRead, leavesHashed }) =>
        progress.update(fraction * (leavesHashed / Math.max(1, leavesRead)), `${leavesHashed} leaves`),
    });
  } finally {
    progress.stop();
  }
}

function parseInteger(
  text: string | undefined,
  flag: string,
  code: 'usage' | 'invalid_depth',
  range: string,
): number | undefined {
  if (text === undefined) return undefined;
  if (/^\d{1,3}$/.test(text)) return Number(text);
  throw new ZkraftError(code, `--${flag} must be an integer ${range}, got ${text}`, { field: flag });
}

async function printResult(
  { out }: Args,
  { terminal }: CommandContext,
  value: Readonly<Record<string, unknown>>,
  lines: readonly string[],
): Promise<void> {
  // A Merkle path contains private leaves, so a new path file is readable only by its owner.
  const options = 'leaf' in value ? { mode: 0o600 } : {};
  if (out !== undefined) await writeOut(out, (path) => writeFile(path, `${JSON.stringify(value, null, 2)}\n`, options));
  terminal.result(value, lines);
}
