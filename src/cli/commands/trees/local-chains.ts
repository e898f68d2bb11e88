/** `zkraft trees prove` without a tree name, and `zkraft trees verify`: transition chains without a network. */
import { resolve } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Argv } from 'yargs';
import {
  describeJsonError,
  hasFields,
  plural,
  shellPath,
  THREADS_MAX,
  writeOutputs,
  ZkraftError,
} from '../../../common/index.ts';
import type { LinkClaim, TransitionState, TreeEdit, VerificationKeyLike } from '../../../prover/internal.ts';
import { type ArgsOf, defineCommand } from '../../framework/command.ts';
import { readJson, readProofLines } from '../../framework/inputs.ts';
import { parseDepth } from '../../framework/numbers.ts';
import {
  JSON_OPTION,
  requiredOption,
  settingsFlags,
  settingsOf,
  stringOption,
  usageError,
} from '../../framework/options.ts';
import { checkOut, jsonText } from '../../framework/outputs.ts';
import type { CommandContext } from '../../framework/run.ts';
import { integerFlag } from '../../shared/network/gateway-calls.ts';
import { existingArtifacts, proverConfig } from '../../shared/proofs/local-prover.ts';
import { CHAIN_OUTPUT } from '../../shared/proofs/proof-collector.ts';
import { LEAF_FLAGS, leafFlags, leafPathOf } from '../../shared/trees/leaf-files.ts';
import { buildTree } from '../../shared/trees/local-trees.ts';

/** The file of `trees verify`. */
const STATE_OUTPUT = { isEarlier: hasFields('depth', 'root', 'size', 'sequence') };

/** The flags that `localChainFlags` adds. */
export const LOCAL_CHAIN_FLAGS = [
  'depth',
  'append',
  'changes',
  ...LEAF_FLAGS,
  'sequence',
  'circuits',
  'threads',
  'data-dir',
];

export const localChainFlags = (yargs: Argv<object>) =>
  leafFlags(settingsFlags(yargs, ['data'], []), [])
    .describe('leaves', 'File with the leaves before the changes [default: an empty tree]')
    .option('depth', stringOption('Depth of the tree, 1 to 32'))
    .option('append', { ...stringOption('File of leaves to append'), conflicts: 'changes' })
    .option(
      'changes',
      stringOption('JSON array of {"type":"append","leaves"} and {"type":"update","updates":[{"leaf_index","leaf"}]}'),
    )
    .option('sequence', stringOption('Number of leaves plus all earlier updates [default: the number of leaves]'))
    .option('circuits', stringOption('Comma-separated IDs of the circuits to use [default: all that have keys]'))
    .option('threads', stringOption(`Number of threads, 0 to ${THREADS_MAX} [default: all cores]`));

type LocalChainArgs = ArgsOf<typeof localChainFlags> & { readonly out?: string | undefined };

const verifyFlags = (yargs: Argv<object>) =>
  (settingsFlags(yargs, ['data']) as Argv<object>)
    .option('chain', requiredOption('JSON Lines file with one {"link","proof"} per line, in order'))
    .option('depth', { ...stringOption('Start from the empty tree of this depth'), conflicts: 'state' })
    .option('state', stringOption('Start from this state file, which an earlier --out wrote'))
    .option('vkey', stringOption('Keys to trust, as comma-separated CIRCUIT_ID=FILE, in place of --data-dir'))
    .option('out', stringOption('Write the resulting state to this JSON file'))
    .option('json', JSON_OPTION)
    .example(
      '$0 trees verify --chain chain.jsonl --depth 20 --data-dir .zkraft --out state.json',
      'Verify a first chain with your own keys',
    );

type VerifyArgs = ArgsOf<typeof verifyFlags>;

export const verifyChain = defineCommand(
  'verify',
  'Verify a transition chain locally (exit code 3: invalid)',
  verifyFlags,
  runVerify,
);

/** Applies the changes to a local tree, and proves them with the keys in the data directory. */
export async function proveLocalChain(argv: LocalChainArgs, context: CommandContext): Promise<number> {
  const { terminal, signal } = context;
  if (argv.depth === undefined || argv.out === undefined) {
    const message = 'without a tree name, --depth and --out are required (see zkraft trees prove --help)';
    throw usageError(message, argv.depth === undefined ? 'depth' : 'out');
  }
  const sequence = integerFlag(argv, 'sequence');
  const config = proverConfig(argv, terminal);
  const edits = await readEdits(argv);
  const { createProver, loadCircuit, proveTransition, requireBuiltInCircuit } = await import(
    '../../../prover/internal.ts'
  );
  const artifacts = await existingArtifacts(argv);
  const circuits =
    argv.circuits?.split(',').map((id) => requireBuiltInCircuit(id.trim(), 'circuits').circuitId) ??
    (await artifacts.circuits.list()).map(({ circuitId }) => circuitId);
  await using prover = await createProver(config);
  const tree = await buildTree(argv, context, config.kernel);
  const planned = await tree.applyChanges(edits, { circuits, sequence, signal });
  if (planned.length === 0) {
    const flag = argv.append === undefined ? 'changes' : 'append';
    throw new ZkraftError('file_invalid', `--${flag} ${argv[flag]} has no change to prove`, { field: flag });
  }
  const circuitOf = (circuitId: string) => loadCircuit(artifacts, circuitId, { signal });
  const out = resolve(argv.out);
  const progress = terminal.progress('Proving');
  let position = 0;
  progress.count(0, planned.length, 'links');
  const proved = proveTransition(prover, planned, circuitOf, { signal });
  async function* lines(): AsyncGenerator<string> {
    for await (const { link, proof, publicSignals, calldata } of proved) {
      yield `${JSON.stringify({ position, link, proof, public_signals: publicSignals, calldata })}\n`;
      position += 1;
      progress.count(position, planned.length, 'links');
    }
  }
  await writeOutputs({ path: argv.out, ...CHAIN_OUTPUT, content: lines() });
  const state = { depth: tree.depth, root: String(tree.root), size: tree.leafCount, sequence: tree.sequence };
  terminal.result({ success: true, links: position, state, out }, [
    `Proved ${plural(position, 'link')} and wrote ${out}`,
    describeState(state),
  ]);
  return 0;
}

async function runVerify(argv: VerifyArgs, { terminal, signal }: CommandContext): Promise<void> {
  const { createVerifier, emptyTransitionState, verifyTransition } = await import('../../../prover/verifier/node.ts');
  if ((argv.depth ?? argv.state) === undefined) {
    throw usageError('specify the state to start from: --depth for an empty tree, or --state');
  }
  await checkOut({ path: argv.out, ...STATE_OUTPUT }, terminal);
  // The casts are safe, because verifyTransition validates the state, the links and the keys.
  const initial =
    argv.depth === undefined
      ? ((await readJson(argv.state as string, 'state')) as TransitionState)
      : emptyTransitionState(parseDepth(argv.depth, 'depth'));
  const keys = await readKeys(argv);
  const { builtInCircuit } = await import('../../../prover/internal.ts');
  let links = 0;
  const progress = terminal.progress('Verifying');
  async function* claims(): AsyncGenerator<LinkClaim> {
    for await (const { text, number, fraction } of readProofLines(argv.chain, 'chain')) {
      // Yield to the event loop, so that the process can handle signals.
      await nextTurn();
      signal.throwIfAborted();
      progress.update(fraction, plural(links, 'link'));
      const claim = parseLine(text, `line ${number} of --chain ${argv.chain}`);
      // A missing key says nothing about the chain, so it must not be reported as an invalid link.
      const id = builtInCircuit(String(claim?.link?.circuit_id))?.circuitId;
      if (id !== undefined && keys[id] === undefined) {
        const message = `there is no verification key for ${id}`;
        const remedy = `download it with zkraft circuits vkey ${id} > vk.json, and pass --vkey ${id}=vk.json`;
        throw usageError(message, 'vkey', remedy);
      }
      links += 1;
      yield claim;
    }
    if (links === 0) throw new ZkraftError('file_invalid', `--chain ${argv.chain} is empty`, { field: 'chain' });
  }
  const verifier = await createVerifier();
  const state = await verifyTransition(verifier, keys, initial, claims()).finally(() => verifier.close());
  progress.stop();
  if (argv.out !== undefined) await writeOutputs({ path: argv.out, ...STATE_OUTPUT, content: jsonText(state) });
  terminal.result({ success: true, links, state }, [`Verified ${plural(links, 'link')}.`, describeState(state)]);
}

function parseLine(line: string, location: string): LinkClaim {
  try {
    return JSON.parse(line);
  } catch (thrown) {
    const message = `${location} is not JSON: ${describeJsonError(thrown)}`;
    const remedy = `write one {"link","proof"} object per line`;
    throw new ZkraftError('file_invalid', message, { field: 'chain', remedy });
  }
}

const describeState = ({ size, sequence, root }: TransitionState): string =>
  `Size ${size}, next sequence number ${sequence}, root ${root}`;

/** Reads `--append` or `--changes`. `MerkleTree.applyChanges` validates the result. */
async function readEdits(argv: LocalChainArgs): Promise<TreeEdit[]> {
  const { append, changes, 'leaves-only': leavesOnly, 'allow-non-addresses': allowNonAddresses } = argv;
  const { LeafFile } = await import('../../../prover/internal.ts');
  if (append !== undefined) {
    return [
      {
        type: 'append',
        leaves: new LeafFile(leafPathOf(append), { name: `--append ${append}`, leavesOnly, allowNonAddresses }),
      },
    ];
  }
  if (changes === undefined) throw usageError('specify the changes with --append or --changes');
  const json = await readJson(changes, 'changes');
  if (!Array.isArray(json)) {
    throw new ZkraftError('file_invalid', `--changes ${changes} must contain a JSON array`, { field: 'changes' });
  }
  const rename = (update?: { leaf_index?: unknown }) => ({ ...update, leafIndex: update?.leaf_index });
  return json.map((change) =>
    Array.isArray(change?.updates) ? { ...change, updates: change.updates.map(rename) } : change,
  );
}

async function readKeys(argv: VerifyArgs): Promise<Record<string, VerificationKeyLike>> {
  const keys: Record<string, VerificationKeyLike> = {};
  if (argv.vkey === undefined) {
    // The default data directory is a hidden part of the working directory, which can have come with the chain.
    const settings = settingsOf(argv);
    if (settings.sourceOf('data.dir') === 'default') {
      const message = 'specify --vkey or --data-dir, because whoever chooses the keys can forge a chain';
      const remedy = `if you generated the keys in this directory yourself, add --data-dir ${shellPath(settings.get('data.dir'))}`;
      throw usageError(message, 'vkey', remedy);
    }
    const { blobs, circuits } = await existingArtifacts(argv);
    for (const { circuitId, manifest } of await circuits.list()) {
      keys[circuitId] = JSON.parse(new TextDecoder().decode(await blobs.get(manifest.files.vkey.digest)));
    }
  }
  for (const entry of argv.vkey?.split(',') ?? []) {
    const [, circuitId, path] = /^([\w.-]+)=(.+)$/.exec(entry.trim()) ?? [];
    if (circuitId === undefined || path === undefined) {
      throw usageError(`--vkey must be a list of CIRCUIT_ID=FILE, got ${entry}`, 'vkey');
    }
    keys[circuitId] = (await readJson(path, 'vkey')) as VerificationKeyLike;
  }
  return keys;
}
