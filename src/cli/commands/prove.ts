/** `zkraft prove`: generates proofs locally, for Merkle leaves or for any circom circuit. */

import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setFlagsFromString } from 'node:v8';
import type { Argv } from 'yargs';
import {
  AbortScope,
  addsNothing,
  bindLeafItems,
  checkOutputs,
  describeBackend,
  type FileContent,
  formatMs,
  hasJson,
  itemHeaderOf,
  parseDurationMs,
  parseRanges,
  parseTreeValue,
  passes,
  plural,
  type Range,
  type Replaceable,
  setupStatusOf,
  shellPath,
  startsLike,
  writeOutputs,
  ZkraftError,
} from '../../common/index.ts';
import { BACKEND_CHOICES } from '../../prover/backends/registry.ts';
import type {
  BatchItem,
  CircuitArtifacts,
  CircuitInput,
  MerkleItem,
  MerklePath,
  MerkleTree,
  PinnedCircuit,
  ProveOptions,
  ProveResult,
  Prover,
  ProveTimings,
  SparsePath,
} from '../../prover/internal.ts';
import { type ArgsOf, defineCommand } from '../framework/command.ts';
import { readJson } from '../framework/inputs.ts';
import { parseIndex } from '../framework/numbers.ts';
import {
  ALLOW_INSECURE_KEY_OPTION,
  INSECURE_KEY_WARNING,
  JSON_OPTION,
  keyOption,
  numberOption,
  requiredOption,
  rowOption,
  SKIP_REMOVED_OPTION,
  settingsFlags,
  stringOption,
  usageError,
} from '../framework/options.ts';
import { isInput, jsonText, makeOutDirectory } from '../framework/outputs.ts';
import type { CommandContext } from '../framework/run.ts';
import { plainPath } from '../shared/keys/key-files.ts';
import { failedRowPrinter, RESTART_OPTION, reportJob } from '../shared/proofs/job-report.ts';
import { localArtifacts, proverConfig } from '../shared/proofs/local-prover.ts';
import { PROOF_INFO } from '../shared/proofs/saved-proofs.ts';
import { addressOptionsOf, entryFlags, leafFlags, memberColumnsOf, reportSkipped } from '../shared/trees/leaf-files.ts';
import { buildSparseTree, leafFinder, provableTree } from '../shared/trees/local-trees.ts';
import { readKey, readMember } from '../shared/trees/member-flags.ts';
import { indicesText, removedIndicesError } from '../shared/trees/members.ts';

const proveFlags = (yargs: Argv<object>) =>
  entryFlags(
    leafFlags(settingsFlags(yargs, ['data', 'zkp.command', 'zkp.kernel']) as Argv<object>),
    'Kind of the tree [default: sparse with --entries]',
  )
    .option('out', requiredOption('Output directory for the proof and verification key'))
    .option('backend', {
      choices: BACKEND_CHOICES,
      describe: 'Prover backend; auto means wasm, and webgpu is experimental [default: the setting zkp.backend]',
    })
    .option('timeout', stringOption('Time limit, such as 5m. Key generation counts only with --indices and --items'))
    .option('leaf', stringOption('Value of the leaf to prove; - reads standard input'))
    .option('row', { ...rowOption('index', 'indices', 'items'), implies: 'leaves' })
    .option('index', stringOption('Zero-based index of the leaf to prove'))
    .option('indices', stringOption('Leaf indices to prove as a batch, such as "0..255", "3,7,9" or "all"'))
    .option('skip-removed', SKIP_REMOVED_OPTION)
    .option('items', stringOption('File of items, or of members with the columns of --leaves: a job'))
    .option('restart', { ...RESTART_OPTION, implies: 'items' })
    .option('key', keyOption('Key to prove present or absent', 'leaves', 'index', 'path', 'zkey', 'input'))
    .option('path', stringOption('Output of "zkraft trees path --json" for a leaf or a key'))
    .option('bundle', {
      type: 'boolean',
      default: false,
      describe: 'With --indices, write one proofs.json that includes the verification key, instead of proofs.ndjson',
    })
    .option('depth', stringOption('Depth [default: the smallest of 8, 16, 20, 32 that fits; sparse: 64]'))
    .option('external-hash', stringOption('Public field element that binds the proof to one context'))
    .option('circuit', stringOption('Built-in circuit to prove with --input, such as merkle-20'))
    .option('zkey', stringOption('Groth16 key of a custom circuit: plain, gzip, Brotli or chunk'))
    .option('wasm', stringOption('Witness calculator of the custom circuit (circom 2)'))
    .option('input', stringOption("JSON file of the circuit's inputs, by signal name"))
    .option('wtns', stringOption('Witness file of the custom circuit, instead of --wasm and --input'))
    .option('debug', {
      type: 'boolean',
      describe: "Print the circuit's log() output, which can be private",
      implies: 'wasm',
    })
    .option('allow-insecure-key', ALLOW_INSECURE_KEY_OPTION)
    .option('threads', numberOption('Proving threads [default: one per CPU]'))
    .option('json', JSON_OPTION)
    .hide('kind')
    .hide('value-column')
    .hide('backend')
    .hide('timeout')
    .hide('bundle')
    .hide('skip-removed')
    .hide('debug')
    .hide('restart')
    .hide('allow-insecure-key')
    .example(
      '$0 prove --leaves examples/leaves.json --index 3 --out ./proof',
      'Prove one leaf, generating keys if needed',
    )
    .example('$0 prove --leaves leaves.txt --items items.csv --out ./job', 'Prove each item with its own external hash')
    .example('$0 prove --zkey c.zkey --wasm c.wasm --input in.json --out ./proof', 'Prove a custom circuit')
    .conflicts('leaves', ['zkey', 'wasm', 'input', 'wtns'])
    .conflicts('index', ['zkey', 'wasm', 'input', 'wtns', 'indices'])
    .conflicts('indices', ['zkey', 'wasm', 'input', 'wtns'])
    .conflicts('zkey', ['depth', 'external-hash'])
    .conflicts('wtns', ['wasm', 'input'])
    .conflicts('circuit', ['zkey', 'wasm', 'wtns', 'depth', 'external-hash'])
    .implies('circuit', 'input')
    .conflicts('items', ['index', 'indices'])
    .conflicts('path', ['leaves', 'index', 'depth', 'zkey', 'wasm', 'input', 'wtns'])
    .implies({ entries: 'key', key: 'entries' })
    .conflicts('leaf', ['index', 'indices', 'items'])
    .implies('leaf', 'leaves')
    .implies('items', 'leaves')
    .implies('indices', 'leaves');

type Args = ArgsOf<typeof proveFlags>;

export const prove = defineCommand(
  'prove',
  'Prove Merkle membership or any circom circuit locally',
  proveFlags,
  async (argv, context) => {
    const { indices, items } = argv;
    if (argv.bundle && indices === undefined) {
      throw usageError('--bundle requires --indices', 'bundle', 'add --indices or omit --bundle');
    }
    if (items === undefined) await checkProofFiles(argv, context);
    if (indices !== undefined) return await withTimeout(argv, context, (timed) => proveIndices(argv, indices, timed));
    if (items !== undefined) return await withTimeout(argv, context, (timed) => proveItems(argv, items, timed));
    const hasInput = [argv.zkey, argv.wasm, argv.input, argv.wtns].some((path) => path !== undefined);
    const timeoutMs = timeoutOf(argv);
    const { createProver } = await import('../../prover/create-prover.ts');
    // The prover's threads start while this thread opens the circuit. If they cannot, key generation stops.
    const config = proverConfig(argv, context.terminal);
    const starting = createProver(config);
    const scope = new AbortScope(context.signal);
    starting.catch((error) => scope.abort(error));
    const preparing = (hasInput ? circuitProof : merkleProof)(argv, { ...context, signal: scope.signal });
    await Promise.allSettled([preparing]).finally(() => scope.release());
    await using prover = await starting;
    const { circuit, start } = await preparing;
    const tests = await checkProofFiles(argv, context, circuit);
    const progress = context.terminal.progress('Proving');
    optimizeLess();
    const result = await start(prover, {
      timeoutMs,
      signal: context.signal,
      onProgress: (phase, fraction) =>
        progress.update(fraction, phase === 'load' ? 'loading the key' : 'computing the proof'),
      onStage: (stage) => stage === 'prove' && progress.update(0, 'computing the proof'),
    });
    // The threads end while the files are written. `await using` waits for that, and reports a failure.
    prover.close().catch(() => {});
    const { exportedKey } = await import('../../prover/artifacts/index.ts');
    // The result is the same without the kernels, which may be unavailable or lack the address space for a second memory.
    const key = await exportedKey(circuit.verificationKey, config.kernel).catch(() => circuit.verificationKey);
    const out = await writeProofFiles(argv.out, tests, {
      'verification_key.json': jsonText(key),
      [`${PROOF_INFO}.json`]: jsonText({ circuit_id: circuit.circuitId }),
      'proof.json': jsonText(result.proof),
      'public.json': jsonText(result.publicSignals),
    });
    const time = formatMs(result.timings.witnessMs + result.timings.proveMs);
    context.terminal.result(
      {
        success: true,
        out,
        circuit_id: circuit.circuitId,
        public_signals: result.publicSignals,
        backend: result.backend,
        kernel: prover.kernel,
        timings_ms: rounded(result.timings),
      },
      [
        `Proved and verified (${circuit.circuitId}, ${describeBackend([result.backend], prover.kernel)}, ${time}).`,
        `Public signals: ${result.publicSignals.join(', ')}`,
        `Written to ${out}: proof.json, public.json, ${PROOF_INFO}.json, verification_key.json`,
        `Check: zkraft verify ${shellPath(argv.out)} --saved-keys${argv['allow-insecure-key'] ? ' --allow-insecure-key' : ''}`,
      ],
    );
    return 0;
  },
);

/**
 * Makes V8 optimize only code that runs for long. For a small circuit, it would spend a tenth of the command on a witness
 * calculator and on loops that have ended by then. Call this after the threads have started, which a flag would slow, and
 * after the kernels have been compiled, so that they keep the default.
 */
function optimizeLess(): void {
  setFlagsFromString('--wasm-tiering-budget=50000000');
  // Later versions have no such flag, and are less eager.
  if (process.versions.v8.startsWith('11.')) setFlagsFromString('--interrupt-budget=700000');
}

const timeoutOf = ({ timeout }: Args): number | undefined =>
  timeout === undefined ? undefined : parseDurationMs(timeout, 'timeout');

/** Runs `body` with a signal that also aborts when `--timeout` expires. */
async function withTimeout(
  { timeout }: Args,
  context: CommandContext,
  body: (context: CommandContext) => Promise<number>,
): Promise<number> {
  if (timeout === undefined) return await body(context);
  const expiry = new AbortScope(context.signal, parseDurationMs(timeout, 'timeout'));
  try {
    return await body({ ...context, signal: expiry.signal });
  } catch (error) {
    if (!expiry.isTimedOut || context.signal.aborted) throw error;
    throw new ZkraftError('prover_timeout', `the batch took longer than ${timeout}`, {
      field: 'timeout',
      remedy: 'increase --timeout',
    });
  } finally {
    expiry.release();
  }
}

/** A circuit and the call that proves it. */
interface PreparedProof {
  readonly circuit: CircuitArtifacts;
  readonly start: (prover: Prover, options: ProveOptions) => Promise<ProveResult>;
}

async function merkleProof(argv: Args, context: CommandContext): Promise<PreparedProof> {
  const { checkProvableLeaf, merkleCircuitId, sparseCircuitId, sparseInput } = await import('../../prover/internal.ts');
  const externalHash = externalHashOf(argv);
  // Validate the input before the slow key generation.
  const path = await pathOf(argv, context);
  if ('key' in path) {
    const circuit = await loadBuiltIn(argv, sparseCircuitId(path.siblings.length), context);
    return { circuit, start: (prover, options) => prover.prove(circuit, sparseInput(path, externalHash), options) };
  }
  checkProvableLeaf(path.leaf);
  const circuit = await loadBuiltIn(argv, merkleCircuitId(path.siblings.length), context);
  return { circuit, start: (prover, options) => prover.proveMerkle(circuit, { path, externalHash }, options) };
}

const externalHashOf = (argv: Args): bigint =>
  parseTreeValue(argv['external-hash'] ?? '0', 'external-hash', 'invalid_external_hash');

/** Reads the Merkle path from the `--path` file, or computes it from the `--leaves` or `--entries` file. */
async function pathOf(argv: Args, context: CommandContext): Promise<MerklePath | SparsePath> {
  if (argv.path !== undefined) {
    const { pathFromJson, sparsePathFromJson } = await import('../../prover/internal.ts');
    const json = await readJson(argv.path, 'path');
    return sparsePathFromJson(json) ?? pathFromJson(json);
  }
  if (argv.key !== undefined) {
    const key = await readKey(argv.key, context);
    return await (await buildSparseTree(argv, context, proverConfig(argv, context.terminal).kernel)).lookup(key);
  }
  if ((argv.leaf ?? argv.row) !== undefined) {
    const { leaf } = await readMember(argv, context);
    const tree = await provableTree(argv, context, proverConfig(argv, context.terminal).kernel);
    return tree.path(leafFinder(tree, [leaf])(leaf, argv.row === undefined ? '--leaf' : '--row'));
  }
  if (argv.leaves === undefined || argv.index === undefined) {
    const message =
      'specify --leaves with --leaf, --row, --index, --indices or --items; or --entries with --key; or --path; or --circuit with --input; or --zkey with either --wasm and --input or --wtns';
    throw usageError(message, argv.leaves === undefined ? 'leaves' : 'index');
  }
  const leafIndex = parseIndex(argv.index, 'index');
  return (await provableTree(argv, context, proverConfig(argv, context.terminal).kernel)).path(leafIndex);
}

/** Loads a built-in circuit from the data directory, and generates its keys first if necessary. */
async function loadBuiltIn(
  argv: Args,
  circuitId: string,
  { terminal, signal }: CommandContext,
): Promise<CircuitArtifacts & PinnedCircuit> {
  const { loadCircuit, setUpCircuit } = await import('../../prover/internal.ts');
  const artifacts = await localArtifacts(argv);
  const progress = terminal.progress(`Keys for ${circuitId}`);
  const onProgress = (stage: string, fraction: number) => progress.update(fraction, stage);
  const pinned = await setUpCircuit({ circuitId, artifacts, signal, onProgress }).finally(progress.stop);
  return { manifest: pinned.manifest, ...(await loadCircuit(artifacts, pinned)) };
}

/** Prepares the proof of `--input` or `--wtns`, for a built-in circuit or for the circuit in `--zkey`. */
async function circuitProof(argv: Args, context: CommandContext): Promise<PreparedProof> {
  const { circuit: circuitId, wtns } = argv;
  if (circuitId !== undefined) {
    const { requireBuiltInCircuit } = await import('../../prover/internal.ts');
    // Validate the arguments before the slow key generation.
    requireBuiltInCircuit(circuitId, 'circuit');
    const input = await readInput(argv.input as string);
    const circuit = await loadBuiltIn(argv, circuitId, context);
    return { circuit, start: (prover, options) => prover.prove(circuit, input, options) };
  }
  const circuit = await openCustomCircuit(argv, context);
  if (wtns !== undefined) return { circuit, start: (prover, options) => prover.proveWitness(circuit, wtns, options) };
  const input = await readInput(argv.input as string);
  if (argv.debug) {
    const { readCircuitLog } = await import('../../prover/internal.ts');
    await readCircuitLog(circuit.wasm as Uint8Array, input, {
      onLine: (line) => context.terminal.tell(line),
      signal: context.signal,
      timeoutMs: timeoutOf(argv),
    });
  }
  return { circuit, start: (prover, options) => prover.prove(circuit, input, options) };
}

async function openCustomCircuit(argv: Args, context: CommandContext): Promise<CircuitArtifacts> {
  const { zkey, wasm, wtns, 'allow-insecure-key': allowInsecureKey } = argv;
  for (const flag of wtns === undefined ? (['zkey', 'wasm', 'input'] as const) : (['zkey'] as const)) {
    if (argv[flag] !== undefined) continue;
    const message = `--${flag} is missing; a custom circuit needs --zkey with either --wasm and --input or --wtns, and the output of zkraft trees path needs only --path`;
    throw usageError(message, flag);
  }
  if (allowInsecureKey) context.terminal.warn(INSECURE_KEY_WARNING);
  const { circuitFromFiles } = await import('../../prover/artifacts/index.ts');
  return await circuitFromFiles({
    wasm: wasm && (await plainPath(wasm, 'wasm', context)),
    zkey: await plainPath(zkey as string, 'zkey', context),
    allowInsecureKey,
  });
}

async function readInput(file: string): Promise<CircuitInput> {
  const input = await readJson(file, 'input');
  if (input === null || typeof input !== 'object' || Array.isArray(input)) {
    throw new ZkraftError('invalid_input', '--input must contain a JSON object that maps signal names to values', {
      field: 'input',
    });
  }
  if (!('success' in input)) return input as CircuitInput;
  const { merkleInput, pathFromJson, sparseInput, sparsePathFromJson } = await import('../../prover/internal.ts');
  // A saved path or lookup stands for the signals of its built-in circuit, as exported by `circuits export`.
  const lookup = sparsePathFromJson(input);
  if (lookup) return sparseInput(lookup, 0n);
  const isPath = ['leaf_index', 'siblings', 'path_indices'].every((name) => name in input);
  const path = isPath ? pathFromJson(input) : undefined;
  return path ? merkleInput({ ...path, externalHash: 0n, path }) : (input as CircuitInput);
}

/** The files with proofs that a form of the command writes, and how each begins. */
function proofFilesOf({ indices, bundle }: Args): Record<string, RegExp> {
  if (indices === undefined) return { 'proof.json': /^\{\s*"pi_a"/, 'public.json': /^\[[\s\d",]*(\]\s*)?$/ };
  const bundled = /^\{"circuit_id":"merkle-\d+","merkle_root"/;
  return bundle ? { 'proofs.json': bundled } : { 'proofs.ndjson': /^\{"leaf_index":\d+,"(proof|error)"/ };
}

/**
 * Rejects if the command would replace anything but proofs for the same key, which can be generated again. Without
 * `circuit`, whose keys can take long to generate, any key counts as the same. Returns the test of each file.
 */
async function checkProofFiles(
  argv: Args,
  { terminal }: CommandContext,
  circuit?: CircuitArtifacts,
): Promise<Record<string, Replaceable>> {
  const isSameKey = hasJson((key) => 'IC' in key && addsNothing(key, circuit?.verificationKey ?? key));
  const hasKey = await passes(isSameKey, join(argv.out, 'verification_key.json'));
  const inputs = [argv.leaves, argv.entries, argv.input, argv.path];
  const files: Record<string, Replaceable> = {};
  for (const [name, start] of Object.entries(proofFilesOf(argv))) {
    files[name] = async (path) => hasKey && (await startsLike(start)(path)) && !(await isInput(path, inputs));
  }
  const info = argv.indices === undefined && { [`${PROOF_INFO}.json`]: startsLike(/^\{\s*"circuit_id": "[^"]*"\s*\}/) };
  const tests = { 'verification_key.json': isSameKey, ...files, ...info };
  await checkOutputs(argv.out, tests);
  const replaced = Object.keys(files).filter((name) => existsSync(join(argv.out, name)));
  if (circuit && replaced.length > 0) terminal.note(`Replacing the earlier ${replaced.join(' and ')} in ${argv.out}`);
  return tests;
}

/** Writes `files` to the directory `out` together, and returns its absolute path. */
async function writeProofFiles(
  out: string,
  tests: Record<string, Replaceable>,
  files: Record<string, FileContent>,
): Promise<string> {
  const dir = await makeOutDirectory(out);
  await writeOutputs(
    ...Object.entries(files).map(([name, content]) => ({ path: join(dir, name), isEarlier: tests[name], content })),
  );
  return dir;
}

/** Warns of proofs that another form of the command left in `dir`, because a job's restart can replace their key. */
function warnOfOtherProofs(dir: string, { terminal }: CommandContext): void {
  const names = ['proof.json', 'proofs.json', 'proofs.ndjson'];
  const others = names.filter((name) => existsSync(join(dir, name)));
  if (others.length === 0) return;
  terminal.warn(
    `${dir} still holds ${others.join(' and ')} from an earlier command, but verification_key.json is now the key for results.jsonl; give each command its own --out`,
  );
}

/** Rounds timings to 0.1 ms. */
const rounded = (timings: ProveTimings): Record<string, number> =>
  Object.fromEntries(Object.entries(timings).map(([stage, ms]) => [stage, Math.round(ms * 10) / 10]));

/**
 * Reads `--items`, builds the tree and finds each item's leaf in it. Rejects with the line of the first item that cannot be
 * proved. `selection` is empty or describes the flags that made items of the rows.
 */
async function readLocalItems(argv: Args, file: string, context: CommandContext) {
  const { terminal, signal } = context;
  const { checkLeafIndex, checkProvableLeaf, hashRows } = await import('../../prover/internal.ts');
  const { checkRows } = await import('../../client/job/rows.ts');
  const externalHash = argv['external-hash'] === undefined ? undefined : externalHashOf(argv);
  // The job's directory records these options.
  const options = { ...memberColumnsOf(argv), externalHash };
  const itemOptions = { ...options, isForLeaves: true };
  const rows = await checkRows(file, 'items', (table) => bindLeafItems(table, itemOptions), {
    header: itemHeaderOf(itemOptions),
    onSkipped: (report, isCertain) => reportSkipped(terminal, { report, isCertain }),
    signal,
    ...addressOptionsOf(argv, terminal),
  });
  const tree = await provableTree(argv, context, proverConfig(argv, terminal).kernel);
  /** For each row, the field that selects its member, and the member's index or leaf. */
  const members: { field: string; at: number | bigint; externalHash: bigint }[] = [];
  const progress = terminal.progress('Items');
  for await (const { item } of rows.read(Array.from({ length: rows.count }, (_, row) => row))) {
    signal.throwIfAborted();
    const { external_hash: externalHash } = item;
    if ('leaf_index' in item) members.push({ field: 'leaf_index', at: item.leaf_index, externalHash });
    else if ('leaf' in item) members.push({ field: 'leaf', at: item.leaf, externalHash });
    else members.push({ field: 'row', at: (await hashRows(item.row, item.row.length))[0] as bigint, externalHash });
    progress.count(members.length, rows.count, 'rows');
  }
  progress.stop();
  const indexOf = leafFinder(
    tree,
    members.flatMap(({ at }) => (typeof at === 'bigint' ? at : [])),
  );
  const items = members.map(({ field: name, at, externalHash }, row): MerkleItem => {
    const field = `items[${row}].${name}`;
    try {
      const leafIndex = typeof at === 'bigint' ? indexOf(at, field) : at;
      checkLeafIndex(leafIndex, tree.leafCount, field);
      checkProvableLeaf(tree.leaf(leafIndex), field);
      return { leafIndex, externalHash };
    } catch (thrown) {
      throw rows.errorAt(row, thrown);
    }
  });
  return { rows, tree, items, options };
}

/**
 * Proves the items in the `--items` file as a resumable job, and appends each result to the job's results file. Returns
 * the exit code: 0 if every item has a proof, otherwise 1.
 */
async function proveItems(argv: Args, file: string, context: CommandContext): Promise<number> {
  const { terminal, signal } = context;
  const { createProver, merkleCircuitId } = await import('../../prover/internal.ts');
  const { JobDirectory } = await import('../../client/job/resumable-directory.ts');
  const { rows, tree, items, options } = await readLocalItems(argv, file, context);
  function* itemsAt(positions: readonly number[]): Generator<MerkleItem> {
    for (const position of positions) yield items[position] as MerkleItem;
  }
  const circuit = await loadBuiltIn(argv, merkleCircuitId(tree.depth), context);
  const out = resolve(argv.out);
  const root = String(tree.root);
  const version = {
    circuit_id: circuit.circuitId,
    circuit_version: circuit.digest,
    ...setupStatusOf(circuit.manifest),
    verification_key_id: circuit.manifest.files.vkey.digest,
  };
  // A job on a network also pins `request`, so neither kind of job can resume the other.
  const requestWith = (fields: object): string => {
    const flags = Object.entries(fields).filter(([, value]) => value !== undefined);
    return [circuit.circuitId, `root ${root}`, ...flags.map(([name, value]) => `${name} ${value}`)].join(', ');
  };
  const pins = { rows: rows.digest, request: requestWith(options), ...version };
  const job = await JobDirectory.open(out, items.length, pins, {
    restart: argv.restart ?? false,
    // Items that select their own members ignore the columns of the leaves, and 1.0.0-rc.3 did not record those.
    equivalentRequest: requestWith({ externalHash: options.externalHash }),
    key: async () => circuit.verificationKey,
    rows,
    onRowFailed: failedRowPrinter(terminal, file),
    signal,
  });
  const resumed = job.proved;
  if (resumed > 0) terminal.note(`Resuming: an earlier run proved ${resumed} of ${plural(items.length, 'item')}.`);
  const startedMs = performance.now();
  const progress = terminal.progress('Proving');
  try {
    await using prover = await createProver(proverConfig(argv, context.terminal));
    await job.saveKey(circuit.verificationKey);
    progress.count(resumed, items.length, 'proofs');
    await job.run(async ({ rows: numbers, done, append }) => {
      const batch = { tree, items: itemsAt(numbers.slice(done)) };
      for await (const item of prover.proveMerkleBatch(circuit, batch, { signal })) {
        append('error' in item ? { code: item.error.code, error: item.error.message } : item.result);
        progress.count(job.proved, items.length, 'proofs');
      }
    });
  } finally {
    job.close();
  }
  const seconds = Math.round(performance.now() - startedMs) / 1000;
  const kept = job.proved - job.provedNow;
  const { isCorrectable } = job;
  const summary = { ...job, total: items.length, kept, isCorrectable, circuit: version, trees: [], warnings: [] };
  const fields = { out, file: 'results.jsonl', merkle_root: root, resumed, failed: job.failed.length, seconds };
  warnOfOtherProofs(out, context);
  return reportJob(terminal, summary, fields, []);
}

interface Counts {
  proved: number;
  failed: number;
  additions: number;
  additionsAlone: number;
}

/**
 * Proves several leaves of one tree (`--indices`). Proofs are streamed to disk, so memory use does not grow with the
 * number of proofs. Returns the exit code: 0 if every leaf was proved, otherwise 1.
 */
async function proveIndices(argv: Args, selection: string, context: CommandContext): Promise<number> {
  const { terminal, signal } = context;
  const { createProver, merkleCircuitId } = await import('../../prover/internal.ts');
  const externalHash = externalHashOf(argv);
  const ranges = selection === 'all' ? undefined : parseRanges(selection, 'indices');
  const tree = await provableTree(argv, context, proverConfig(argv, context.terminal).kernel);
  let count = 0;
  const removed: number[] = [];
  for (const leafIndex of selectedIndices(tree, ranges)) {
    if (tree.leaf(leafIndex) !== 0n) count += 1;
    else if (ranges !== undefined) removed.push(leafIndex);
  }
  if (removed.length > 0) {
    if (!argv['skip-removed'] || count === 0) throw removedIndicesError(removed, count === 0);
    terminal.warn(`the batch skips ${indicesText(removed)}, where the tree has no member.`);
  }
  if (count === 0) {
    const message = `--leaves ${argv.leaves} has no leaf other than 0, so there is nothing to prove`;
    throw new ZkraftError('invalid_leaves', message, { field: 'leaves' });
  }
  const circuit = await loadBuiltIn(argv, merkleCircuitId(tree.depth), context);
  const tests = await checkProofFiles(argv, context, circuit);
  const progress = terminal.progress('Proving');
  await using prover = await createProver(proverConfig(argv, context.terminal));
  progress.count(0, count, 'proofs');
  const startedMs = performance.now();
  const counts: Counts = { proved: 0, failed: 0, additions: 0, additionsAlone: 0 };
  const items = prover.proveMerkleBatch(
    circuit,
    { tree, items: selectedItems(tree, ranges, externalHash) },
    { signal },
  );
  const selected = selectedItems(tree, ranges, externalHash);
  async function* lines(): AsyncGenerator<string> {
    for await (const item of items) {
      const { leafIndex } = selected.next().value as MerkleItem;
      tally(counts, item);
      progress.count(counts.proved + counts.failed, count, 'proofs');
      yield JSON.stringify(lineOf(leafIndex, item));
    }
  }
  const head = { circuit_id: circuit.circuitId, merkle_root: tree.root.toString(), external_hash: `${externalHash}` };
  const file = argv.bundle ? 'proofs.json' : 'proofs.ndjson';
  const written = await writeProofFiles(argv.out, tests, {
    'verification_key.json': jsonText(circuit.verificationKey),
    [file]: argv.bundle ? asBundle({ ...head, verification_key: circuit.verificationKey }, lines()) : asLines(lines()),
  });
  const seconds = (performance.now() - startedMs) / 1000;
  const proved = `${counts.proved} of ${plural(count, 'leaf', 'leaves')}`;
  terminal.result(
    {
      success: counts.failed === 0,
      out: written,
      file,
      ...head,
      proved: counts.proved,
      failed: counts.failed,
      seconds: Number(seconds.toFixed(3)),
      additions: counts.additions,
      additions_alone: counts.additionsAlone,
    },
    [
      `Proved and verified ${proved} (${circuit.circuitId}) in ${formatMs(1_000 * seconds)}.`,
      `Written to ${written}: ${file}, verification_key.json`,
    ],
  );
  return counts.failed === 0 ? 0 : 1;
}

/** Yields each index in `ranges`, or else in the tree. */
function* selectedIndices(tree: MerkleTree, ranges: readonly Range[] | undefined): Generator<number> {
  for (const { from, to } of ranges ?? [{ from: 0, to: tree.leafCount - 1 }]) {
    for (let leafIndex = from; leafIndex <= to; leafIndex++) yield leafIndex;
  }
}

/** Yields an item for each selected leaf that was not removed. */
function* selectedItems(
  tree: MerkleTree,
  ranges: readonly Range[] | undefined,
  externalHash: bigint,
): Generator<MerkleItem> {
  for (const leafIndex of selectedIndices(tree, ranges)) {
    if (tree.leaf(leafIndex) !== 0n) yield { leafIndex, externalHash };
  }
}

function tally(counts: Counts, item: BatchItem): void {
  if ('error' in item) {
    counts.failed += 1;
    return;
  }
  counts.proved += 1;
  counts.additions += item.result.sharing?.additions ?? 0;
  counts.additionsAlone += item.result.sharing?.additionsAlone ?? 0;
}

const lineOf = (leafIndex: number, item: BatchItem) =>
  'error' in item
    ? { leaf_index: leafIndex, error: item.error.message, code: item.error.code }
    : { leaf_index: leafIndex, proof: item.result.proof, public_signals: item.result.publicSignals };

async function* asLines(lines: AsyncIterable<string>): AsyncGenerator<string> {
  for await (const line of lines) yield `${line}\n`;
}

async function* asBundle(head: object, lines: AsyncIterable<string>): AsyncGenerator<string> {
  yield `${JSON.stringify(head).slice(0, -1)},"proofs":[`;
  let separator = '\n';
  for await (const line of lines) {
    yield separator + line;
    separator = ',\n';
  }
  yield '\n]}\n';
}
