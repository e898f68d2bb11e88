/** `zkraft transition`: proves and verifies chains of appends and updates without a network. */
import { appendFile, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Argv, CommandModule } from 'yargs';
import { describeJsonError, ZkraftError } from '../../common/index.ts';
import type { ArtifactStore, LinkClaim, TransitionState, TreeEdit, VerificationKeyLike } from '../../prover/index.ts';
import { integerFlag } from '../gateway-calls.ts';
import { parseDepth, readBytes, readJson, writeJson, writeOut } from '../inputs.ts';
import { type LeafArgs, leafFileOf, leafFlags, leafPathOf } from '../leaf-flags.ts';
import { JSON_OPTION, settingsFlags, settingsOf, stringOption } from '../options.ts';
import { type CommandContext, run } from '../run.ts';

/** Size limit of `--chain`, which is enough for more than a million leaves. */
const CHAIN_BYTES_MAX = 256 * 1024 * 1024;

interface ProveArgs extends LeafArgs {
  readonly depth: string;
  readonly append?: string;
  readonly changes?: string;
  readonly sequence?: string;
  readonly circuits?: string;
  readonly threads?: string;
  readonly out: string;
  readonly json: boolean;
}

interface VerifyArgs {
  readonly chain: string;
  readonly depth?: string;
  readonly state?: string;
  readonly vkey?: string;
  readonly out?: string;
  readonly json: boolean;
}

const prove: CommandModule<object, ProveArgs> = {
  command: 'prove',
  describe: 'Apply changes to a tree and prove them with the keys in the data directory',
  builder: (yargs) =>
    leafFlags(settingsFlags(yargs, ['data']) as Argv<object>)
      .describe('leaves', 'File with the leaves of the tree before the changes [default: an empty tree]')
      .option('depth', { ...stringOption('Depth of the tree, 1 to 32'), demandOption: true })
      .option('append', { ...stringOption('File of leaves to append'), conflicts: 'changes' })
      .option(
        'changes',
        stringOption(
          'JSON array of {"type":"append","leaves"} and {"type":"update","updates":[{"leaf_index","leaf"}]}',
        ),
      )
      .option('sequence', stringOption('Number of leaves plus all earlier updates [default: the number of leaves]'))
      .option('circuits', stringOption('Comma-separated IDs of the circuits to use [default: all that have keys]'))
      .option('threads', stringOption('Number of threads, 0 to 64 [default: all cores]'))
      .option('out', {
        ...stringOption('Write the links, proofs and calldata to this file, as JSON Lines'),
        demandOption: true,
      })
      .option('json', JSON_OPTION)
      .example(
        '$0 transition prove --depth 20 --append examples/leaves.json --out chain.jsonl',
        'Prove a first append',
      ),
  handler: (argv) => run(argv.json, (context) => runProve(argv, context)),
};

const verify: CommandModule<object, VerifyArgs> = {
  command: 'verify',
  describe: 'Verify a chain of links and print the resulting state (exit code 3: invalid)',
  builder: (yargs) =>
    (settingsFlags(yargs, ['data']) as Argv<object>)
      .option('chain', {
        ...stringOption('JSON Lines file with one {"link","proof"} per line, in order'),
        demandOption: true,
      })
      .option('depth', { ...stringOption('Start from the empty tree of this depth'), conflicts: 'state' })
      .option('state', stringOption('Start from this state file, which an earlier --out wrote'))
      .option('vkey', stringOption('Comma-separated CIRCUIT_ID=FILE [default: the keys in the data directory]'))
      .option('out', stringOption('Write the resulting state to this JSON file'))
      .option('json', JSON_OPTION)
      .example('$0 transition verify --chain chain.jsonl --depth 20 --out state.json', 'Verify a first chain'),
  handler: (argv) => run(argv.json, (context) => runVerify(argv, context)),
};

export const transition: CommandModule = {
  command: 'transition',
  describe: 'Prove and verify changes of a Merkle tree locally',
  builder: (yargs) =>
    yargs
      .command(prove)
      .command(verify)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example(
        '$0 transition prove --depth 20 --append examples/leaves.json --out chain.jsonl',
        'Prove a first append',
      ),
  handler: () => {},
};

async function runProve(argv: ProveArgs, { terminal, signal }: CommandContext): Promise<number> {
  const depth = parseDepth(argv.depth, 'depth');
  const [sequence, threads] = [integerFlag(argv, 'sequence'), integerFlag(argv, 'threads')];
  const edits = await readEdits(argv);
  const { createProver, loadCircuit, MerkleTree, proveTransition, requireBuiltInCircuit } = await import(
    '../../prover/index.ts'
  );
  const artifacts = await localArtifacts(argv);
  const circuits =
    argv.circuits?.split(',').map((id) => requireBuiltInCircuit(id.trim(), 'circuits').circuitId) ??
    (await artifacts.circuits.list()).map(({ circuitId }) => circuitId);
  const progress = terminal.progress('Transition');
  const prover = await createProver(threads === undefined ? {} : { threads });
  try {
    progress.update(0, 'tree');
    const leaves = argv.leaves === undefined ? [] : await leafFileOf({ ...argv, leaves: argv.leaves });
    const tree = await MerkleTree.build({ leaves, depth, threads, signal });
    const planned = await tree.applyChanges(edits, { circuits, sequence, signal });
    const circuitOf = (circuitId: string) => loadCircuit(artifacts, circuitId, { signal });
    const out = await writeOut(argv.out, (path) => writeFile(path, ''));
    let position = 0;
    progress.update(0, `0 of ${planned.length} links`);
    for await (const { link, proof, publicSignals, calldata } of proveTransition(prover, planned, circuitOf, {
      signal,
    })) {
      const line = JSON.stringify({ position: position++, link, proof, public_signals: publicSignals, calldata });
      await writeOut(out, (path) => appendFile(path, `${line}\n`));
      progress.update(position / planned.length, `${position} of ${planned.length} links`);
    }
    progress.stop();
    const state = { depth, root: String(tree.root), size: tree.leafCount, sequence: tree.sequence };
    terminal.result({ success: true, links: position, state, out }, [
      `Proved ${position} links and wrote ${out}`,
      describeState(state),
    ]);
    return 0;
  } finally {
    progress.stop();
    await prover.close();
  }
}

async function runVerify(argv: VerifyArgs, { terminal, signal }: CommandContext): Promise<number> {
  const { createVerifier, emptyTransitionState, verifyTransition } = await import('../../prover/verifier/node.ts');
  if ((argv.depth ?? argv.state) === undefined) {
    throw new ZkraftError('usage', 'specify the state to start from: --depth for an empty tree, or --state');
  }
  // The casts are safe, because verifyTransition validates the state, the links and the keys.
  const initial =
    argv.depth === undefined
      ? ((await readJson(argv.state as string, 'state')) as TransitionState)
      : emptyTransitionState(parseDepth(argv.depth, 'depth'));
  const keys = await readKeys(argv);
  const lines = Buffer.from(await readBytes(argv.chain, 'chain', CHAIN_BYTES_MAX))
    .toString()
    .trimEnd()
    .split('\n');
  const progress = terminal.progress('Transition');
  async function* claims(): AsyncGenerator<LinkClaim> {
    for (const [i, line] of lines.entries()) {
      // Yield to the event loop, so that the process can handle signals.
      await nextTurn();
      signal.throwIfAborted();
      progress.update(i / lines.length, `${i} of ${lines.length} links`);
      yield parseLine(line, `line ${i + 1} of --chain ${argv.chain}`);
    }
  }
  const verifier = await createVerifier();
  const state = await verifyTransition(verifier, keys, initial, claims()).finally(() => {
    progress.stop();
    verifier.close();
  });
  if (argv.out !== undefined) await writeOut(argv.out, (path) => writeJson(path, state));
  terminal.result({ success: true, links: lines.length, state }, [
    `All ${lines.length} links verify.`,
    describeState(state),
  ]);
  return 0;
}

function parseLine(line: string, location: string): LinkClaim {
  try {
    return JSON.parse(line);
  } catch (thrown) {
    const message = `${location} is not JSON: ${describeJsonError(thrown)}; write one {"link","proof"} object per line`;
    throw new ZkraftError('file_invalid', message, { field: 'chain' });
  }
}

const describeState = ({ size, sequence, root }: TransitionState): string =>
  `Size ${size}, next sequence number ${sequence}, root ${root}`;

async function localArtifacts(argv: object): Promise<ArtifactStore> {
  const { openDirectoryArtifacts } = await import('../../prover/index.ts');
  return await openDirectoryArtifacts(
    resolve(settingsOf(argv as Record<string, unknown>).get('data.dir'), 'artifacts'),
  );
}

/** Reads `--append` or `--changes`. `MerkleTree.applyChanges` validates the result. */
async function readEdits({ append, changes }: ProveArgs): Promise<TreeEdit[]> {
  const { LeafFile } = await import('../../prover/index.ts');
  if (append !== undefined) {
    return [{ type: 'append', leaves: new LeafFile(leafPathOf(append), { name: `--append ${append}` }) }];
  }
  if (changes === undefined) throw new ZkraftError('usage', 'specify the changes with --append or --changes');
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
    const { blobs, circuits } = await localArtifacts(argv);
    for (const { circuitId, manifest } of await circuits.list()) {
      keys[circuitId] = JSON.parse(new TextDecoder().decode(await blobs.get(manifest.files.vkey.digest)));
    }
  }
  for (const entry of argv.vkey?.split(',') ?? []) {
    const [, circuitId, path] = /^([\w.-]+)=(.+)$/.exec(entry.trim()) ?? [];
    if (circuitId === undefined || path === undefined) {
      throw new ZkraftError('usage', `--vkey must be a list of CIRCUIT_ID=FILE, got ${entry}`, { field: 'vkey' });
    }
    keys[circuitId] = (await readJson(path, 'vkey')) as VerificationKeyLike;
  }
  return keys;
}
